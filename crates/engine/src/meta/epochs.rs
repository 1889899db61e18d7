//! Decides whether a stream without a quorum starts a new epoch, and from which replica.

use api::jetstream::stream::Storage;
use store::stream::Damage;

use super::Meta;
use crate::advisory;
use crate::catalogue::{Asset, Assignment, ReplicaId, Rescue};
use crate::frame::Survivor;
use crate::health::{Fault, Report};

impl Meta {
    /// Starts a new epoch if every replica that can return has reported, and the rules allow it.
    pub(super) fn refound(&mut self, asset: &Asset) -> Option<Assignment> {
        let (leader, view) = (self.leader.as_ref()?, self.shared.cluster.load());
        let assignment = &asset.assignment;
        let may_return =
            |id: &&ReplicaId| view.is_online(id.node()) || leader.overlay.servers.is_active(id.node());
        let reports = assignment.replicas.iter().filter(may_return).map(|id| {
            let (_, version, survivor) = leader.stranded.get(&(asset.group, *id))?;
            (*version == assignment.version).then_some((*id, survivor))
        });
        let reports: Vec<_> = reports.collect::<Option<_>>()?;
        let is_only_copy = assignment.replicas.len() == 1 && asset.config.num_replicas <= 1;
        // These streams never promised to survive what has happened.
        let allowed = match assignment.rescue {
            Rescue::No if is_only_copy || asset.config.storage == Storage::Memory => Rescue::IfMajorityLost,
            rescue => rescue,
        };
        let (id, survivor) = choose_survivor(&reports, allowed)?;
        let mut next = assignment.refound(id.node());
        let outcome = if survivor.log.is_some() {
            format!("continues from the copy on server {:?}", view.server_name(id.node()))
        } else {
            next.emptied = self.now.wall.0;
            "restarts empty".to_owned()
        };
        let damage = Damage::somewhere(format!("it has permanently lost its quorum, and {outcome}"));
        let report = Report::new(&asset.account, &asset.config.name, Fault::Damaged(damage));
        tracing::warn!("{report}");
        advisory::fault(&self.shared, &mut *self.outgoing, report);
        Some(next)
    }
}

/// The replica that a new epoch starts from, or `None` if the group has to wait.
fn choose_survivor<'a>(
    reports: &[(ReplicaId, &'a Survivor)],
    allowed: Rescue,
) -> Option<(ReplicaId, &'a Survivor)> {
    let members = reports.iter().map(|(_, survivor)| survivor).filter(|survivor| !survivor.voters.is_empty());
    let voter_sets =
        members.max_by_key(|survivor| survivor.membership_index).map_or(&[][..], |own| &own.voters);
    let count = |voters: &[ReplicaId], only_intact: bool| {
        reports
            .iter()
            .filter(|(id, survivor)| voters.contains(id) && (survivor.is_intact || !only_intact))
            .count()
    };
    let has_members = !voter_sets.is_empty();
    let can_elect = has_members && voter_sets.iter().all(|voters| 2 * count(voters, false) > voters.len());
    // Half of the voters are no majority, but they share a member with every majority.
    let is_lossless = has_members && voter_sets.iter().all(|voters| 2 * count(voters, true) >= voters.len());
    let may_refound = match allowed {
        Rescue::No => !can_elect && is_lossless,
        Rescue::IfMajorityLost => !can_elect,
        Rescue::Forced => true,
    };
    let candidates =
        reports.iter().filter(|(_, survivor)| may_refound && (survivor.is_intact || !is_lossless));
    candidates.max_by_key(|(_, survivor)| (survivor.log, survivor.is_intact)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replicas 1 to `voters` were the voters. Those in `intact` remain, with these last indexes.
    fn choose(voters: u64, intact: &[u64], allowed: Rescue) -> Option<u64> {
        let voter = |index: &u64| Survivor {
            log: Some((0, 1, *index)),
            is_intact: true,
            voters: vec![(1..=voters).map(ReplicaId).collect()],
            membership_index: 0,
        };
        let (survivors, wiped): (Vec<_>, _) = (intact.iter().map(voter).collect(), Survivor::default());
        let reports: Vec<_> = (1..).map(ReplicaId).zip(&survivors).chain([(ReplicaId(99), &wiped)]).collect();
        choose_survivor(&reports, allowed).map(|(id, _)| id.0)
    }

    #[test]
    fn a_group_that_can_elect_is_left_alone() {
        assert_eq!(choose(3, &[5, 7], Rescue::IfMajorityLost), None);
        assert_eq!(choose(3, &[5, 7], Rescue::Forced), Some(2));
    }

    #[test]
    fn a_possible_loss_needs_permission() {
        assert_eq!(choose(5, &[7, 5], Rescue::No), None);
        assert_eq!(choose(5, &[7, 5], Rescue::IfMajorityLost), Some(1));
        assert_eq!(choose(3, &[], Rescue::No), None);
        assert_eq!(choose(3, &[], Rescue::IfMajorityLost), Some(99));
    }

    #[test]
    fn half_of_the_voters_continue_without_permission() {
        assert_eq!(choose(2, &[5], Rescue::No), Some(1));
        assert_eq!(choose(4, &[5, 7], Rescue::No), Some(2));
    }
}
