//! Decides whether a stream's leader hands over without a client's request, and to which replica.
//!
//! The most urgent reason for which there is a successor wins. A handover that only improves the service never goes to a
//! server with a more urgent fault than it leaves behind, so two reasons cannot pass a leadership back and forth.
//!
//! Stepdowns and balancing avoid servers with a full or much slower disk. A stepdown request without a
//! placement passes the leadership to the replicas in turn.

use multiraft::NodeId;

use crate::base::disk_state::DiskState;
use crate::catalogue::ReplicaId;

/// During these repair attempts, a damaged leader hands over. Before them a repair is quicker. After them all
/// replicas may be damaged, and one has to lead.
pub(crate) const DAMAGED_ATTEMPTS: std::ops::RangeInclusive<u32> = 3..=10;
/// Handovers of a stream whose account is not loaded here. They are limited because no server may have it.
const UNRESOLVED_HANDOVERS_MAX: u8 = 5;

/// Why a leader hands over, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    Shutdown,
    Removed,
    Damaged,
    UnresolvedAccount,
    LeafnodeDown,
    BadDisk,
    Balance,
}

/// A voter that could take over.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Candidate {
    pub(crate) id: ReplicaId,
    /// The account's leafnode remote is down on its server.
    pub(crate) is_unlinked: bool,
    pub(crate) is_current: bool,
    pub(crate) disk: DiskState,
    /// Replicated streams that its server leads.
    pub(crate) leaders: u64,
}

impl Candidate {
    /// Orders candidates from best to worst.
    pub(crate) fn rank(&self, tie_breaker: u64) -> impl Ord + use<> {
        (self.is_unlinked, !self.is_current, self.disk.rank(), tie_breaker, self.id)
    }
}

/// The meta leader's request for a handover that evens out the counts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BalanceRequest {
    pub(crate) to: NodeId,
    pub(crate) only_if_idle: bool,
}

/// The state of a leader and its server.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Situation {
    pub(crate) is_shutting_down: bool,
    /// It is not among the group's new voters.
    pub(crate) is_removed: bool,
    pub(crate) repair_attempts: u32,
    /// The resolver has not loaded its account.
    pub(crate) is_unresolved: bool,
    /// Handovers for that reason since a server last came online.
    pub(crate) unresolved_handovers: u8,
    pub(crate) is_unlinked: bool,
    pub(crate) disk: DiskState,
    /// The disk is full or stays slow, and a quorum has much better ones. With fewer, every commit would still
    /// need a bad one.
    pub(crate) has_bad_disk: bool,
    pub(crate) balance: Option<BalanceRequest>,
    pub(crate) is_idle: bool,
    /// A stepdown request has chosen it, or the stream is moving.
    pub(crate) is_pinned: bool,
}

pub(crate) fn plan(own: &Situation, candidates: &[Candidate]) -> Option<(Reason, ReplicaId)> {
    let keeps_link = |to: &Candidate| own.is_unlinked || !to.is_unlinked;
    let balance = own.balance.filter(|request| !own.is_pinned && (own.is_idle || !request.only_if_idle));
    let best = |reason, helps: &dyn Fn(&Candidate) -> bool| {
        candidates
            .iter()
            .filter(|to| helps(to))
            .min_by_key(|to| to.rank(to.leaders))
            .map(|to| (reason, to.id))
    };
    let is_unresolved = own.is_unresolved && own.unresolved_handovers < UNRESOLVED_HANDOVERS_MAX;
    let ranked = [
        best(Reason::Shutdown, &|_| own.is_shutting_down),
        best(Reason::Removed, &|_| own.is_removed),
        best(Reason::Damaged, &|_| DAMAGED_ATTEMPTS.contains(&own.repair_attempts)),
        best(Reason::UnresolvedAccount, &|_| is_unresolved),
        best(Reason::LeafnodeDown, &|to| own.is_unlinked && !to.is_unlinked),
        best(Reason::BadDisk, &|to| {
            own.has_bad_disk && own.disk.is_much_worse_than(to.disk) && keeps_link(to)
        }),
        best(Reason::Balance, &|to| {
            let is_fit = to.is_current && !to.is_unlinked && !to.disk.is_much_worse_than(own.disk);
            is_fit && balance.is_some_and(|request| request.to == to.id.node())
        }),
    ];
    ranked.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: DiskState = DiskState { is_full: true, sync_micros: 0 };

    fn on(node: u32) -> Candidate {
        Candidate { id: ReplicaId::new(NodeId(node), 0), is_current: true, ..Candidate::default() }
    }

    fn reason(own: Situation, to: Candidate) -> Option<Reason> {
        plan(&own, &[to]).map(|(reason, _)| reason)
    }

    #[test]
    fn a_leader_that_has_to_go_chooses_the_fittest_and_then_the_least_loaded_voter() {
        let own = Situation { is_shutting_down: true, is_unlinked: true, ..Situation::default() };
        let voters = [
            Candidate { disk: FULL, ..on(2) },
            Candidate { leaders: 9, ..on(3) },
            Candidate { leaders: 8, ..on(4) },
        ];
        assert_eq!(plan(&own, &voters), Some((Reason::Shutdown, on(4).id)));
        assert_eq!(plan(&own, &voters[..1]), Some((Reason::Shutdown, on(2).id)));
        assert_eq!(plan(&Situation::default(), &voters), None);
    }

    #[test]
    fn a_full_disk_does_not_undo_a_handover_for_a_leafnode() {
        let unlinked = Situation { is_unlinked: true, ..Situation::default() };
        let full = Situation { disk: FULL, has_bad_disk: true, ..Situation::default() };
        assert_eq!(reason(unlinked, Candidate { disk: FULL, ..on(2) }), Some(Reason::LeafnodeDown));
        assert_eq!(reason(full, Candidate { is_unlinked: true, ..on(1) }), None);
        assert_eq!(reason(full, on(1)), Some(Reason::BadDisk));
    }

    #[test]
    fn faults_that_every_replica_may_have_cause_a_limited_number_of_handovers() {
        let damaged = |repair_attempts| reason(Situation { repair_attempts, ..Situation::default() }, on(2));
        assert_eq!([2, 3, 10, 11].map(damaged), [None, Some(Reason::Damaged), Some(Reason::Damaged), None]);
        let own = Situation { is_unresolved: true, ..Situation::default() };
        let unresolved = |unresolved_handovers| reason(Situation { unresolved_handovers, ..own }, on(2));
        assert_eq!([4, 5].map(unresolved), [Some(Reason::UnresolvedAccount), None]);
    }

    #[test]
    fn balancing_yields_to_requests_clients_and_faults() {
        let request = |only_if_idle| Some(BalanceRequest { to: NodeId(2), only_if_idle });
        let own = Situation { balance: request(false), ..Situation::default() };
        assert_eq!(reason(own, on(2)), Some(Reason::Balance));
        assert_eq!(reason(Situation { is_pinned: true, ..own }, on(2)), None);
        assert_eq!(reason(Situation { balance: request(true), ..own }, on(2)), None);
        for unfit in [on(3), Candidate { disk: FULL, ..on(2) }, Candidate { is_current: false, ..on(2) }] {
            assert_eq!(reason(own, unfit), None);
        }
    }
}
