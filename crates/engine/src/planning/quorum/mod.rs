//! The policy for founding a cluster, and for continuing a Raft group that has lost its quorum.
//!
//! The catalogue and the streams share it. A group continues by starting a new *epoch* from one copy. That happens
//! without a request only if the copy is provably complete, or if no store that may hold more can return.
//!
//! The policy uses no timers and no history. A survivor cannot tell whether two servers were away, or served without it before they
//! lost their stores; see `docs/decisions/0016-lost-majority.md`.

#[cfg(test)]
mod model;
#[cfg(test)]
mod replica_model;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::catalogue::{ReplicaId, Rescue};

/// The end of a memory replica's log at a clean stop. It has acknowledged no later entry under that id.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct FinalLog {
    pub(crate) replica: ReplicaId,
    /// Epoch, last term and last index. `None` if it was empty.
    pub(crate) end: Option<(u32, u64, u64)>,
}

/// What is known about one voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Voter {
    /// It has every entry that it has acknowledged, and could lead.
    Sound,
    /// It has those entries, but cannot lead until it is repaired.
    Intact,
    /// It runs under its id, but may lack entries.
    Damaged,
    /// It has those entries, but has lost its id while its store was missing.
    Returned,
    /// It has lost its entries in a clean restart, and had none that the best copy lacks. That copy is a voter's.
    Vouching,
    /// Its store has lost entries, so it has given up its id.
    Reset,
    /// Its server runs with another store.
    Missing,
    /// Its server does not answer.
    Offline,
}

impl Voter {
    fn can_vote(self) -> bool {
        matches!(self, Self::Sound | Self::Intact | Self::Damaged)
    }

    fn may_vote(self) -> bool {
        self.can_vote() || self == Self::Offline
    }

    fn is_complete(self) -> bool {
        matches!(self, Self::Sound | Self::Intact | Self::Returned)
    }
}

/// What the group's data was promised to survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Medium {
    /// Nothing that a majority does not survive.
    Memory,
    /// A restart of its servers, but not their replacement.
    Ephemeral,
    /// Both. A missing store may return.
    Persistent,
}

/// A replica that a new epoch could start from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<Id, Log> {
    pub(crate) id: Id,
    /// The greatest is the best. `None` if it has no data.
    pub(crate) log: Option<Log>,
    /// It has every entry that it has acknowledged.
    pub(crate) is_complete: bool,
}

/// The facts about a group without a leader.
#[derive(Debug, Clone)]
pub(crate) struct Group<Id, Log> {
    /// One set, two during a membership change, and none if no replica knows the voters.
    pub(crate) voters: Vec<Vec<Voter>>,
    pub(crate) candidates: Vec<Candidate<Id, Log>>,
    /// Half of the voters share a member with every majority, so they have all that their epoch has committed. That is
    /// enough unless another epoch may have begun, or one of them may still serve with the other half.
    pub(crate) is_half_enough: bool,
    /// A server that may have a copy has not reported.
    pub(crate) awaits_server: bool,
    /// A server runs with another store than the one that had its replica, or with an older copy of that store.
    pub(crate) has_missing_store: bool,
    /// An administrator has removed a replica's server while it was offline, and so has given up its copy.
    pub(crate) has_removed_server: bool,
    pub(crate) medium: Medium,
    /// It is configured with one replica.
    pub(crate) is_unreplicated: bool,
    /// What an administrator has allowed.
    pub(crate) rescue: Rescue,
}

/// What a group without a leader does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict<Id> {
    /// Raft can elect a leader.
    Elect,
    /// It waits for a server that is offline.
    AwaitServer,
    /// Its servers cannot form a quorum with the stores that they have. That needs an administrator.
    AwaitStores,
    /// It starts a new epoch.
    Continue { from: Id, may_lose: bool },
}

impl<Id: Copy, Log: Ord + Copy> Group<Id, Log> {
    pub(crate) fn decide(&self) -> Verdict<Id> {
        // The reports may date from an election that has ended since, so even a forced rescue leaves a sound majority alone.
        let is_forced = self.rescue == Rescue::Forced;
        if self.has_majority(|voter| if is_forced { voter == Voter::Sound } else { voter.can_vote() }) {
            return Verdict::Elect;
        }
        let is_proven = self.is_best_copy_proven();
        let is_lossless = is_proven || self.is_half_enough && self.has_half(Voter::is_complete);
        let may_continue = is_proven || !self.awaits_server && (is_lossless || self.may_lose());
        let candidates = self.candidates.iter().filter(|own| own.is_complete || !is_lossless);
        match candidates.max_by_key(|own| (own.log, own.is_complete)) {
            Some(best) if may_continue => Verdict::Continue { from: best.id, may_lose: !is_lossless },
            _ if self.awaits_server && (self.voters.is_empty() || self.may_elect_later()) => {
                Verdict::AwaitServer
            }
            _ => Verdict::AwaitStores,
        }
    }

    /// Whether the catalogue is given up for another cluster, which the successors of its missing stores have founded.
    /// Those servers never join this one, so it could not heal.
    pub(crate) fn gives_way(&self) -> bool {
        self.medium == Medium::Ephemeral && self.has_missing_store && !self.may_elect_later()
    }

    /// Whether the best copy has every committed entry, whatever the offline servers hold. A majority of the voters
    /// must have nothing that it lacks, and the other voters must be too few to commit without it before they are fenced.
    fn is_best_copy_proven(&self) -> bool {
        let others = |set: &[Voter]| set.iter().filter(|voter| voter.may_vote()).count().saturating_sub(1);
        self.voters.iter().any(|set| set.contains(&Voter::Vouching) && 2 * others(set) <= set.len())
            && self.has_majority(|voter| voter.is_complete() || voter == Voter::Vouching)
    }

    /// Whether acknowledged data may be given up, once no server is awaited.
    fn may_lose(&self) -> bool {
        let has_lost_stores = self.has_missing_store || self.candidates.iter().all(|own| own.log.is_none());
        self.rescue != Rescue::No
            || self.medium == Medium::Memory
            || self.medium == Medium::Ephemeral && has_lost_stores
            || !self.has_missing_store && (self.is_unreplicated || self.has_removed_server)
    }

    fn may_elect_later(&self) -> bool {
        self.has_majority(Voter::may_vote)
    }

    fn has_majority(&self, counts: impl Fn(Voter) -> bool) -> bool {
        self.has_share(counts, usize::gt)
    }

    fn has_half(&self, counts: impl Fn(Voter) -> bool) -> bool {
        self.has_share(counts, usize::ge)
    }

    /// Whether enough voters count in each set. `is_enough` compares twice their number with the size of the set.
    fn has_share(&self, counts: impl Fn(Voter) -> bool, is_enough: fn(&usize, &usize) -> bool) -> bool {
        let count = |set: &[Voter]| set.iter().filter(|voter| counts(**voter)).count();
        !self.voters.is_empty() && self.voters.iter().all(|set| is_enough(&(2 * count(set)), &set.len()))
    }
}

/// What another server of the cluster has said about its catalogue.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PeerCatalogue {
    pub(crate) epoch: u32,
    /// The version of its list of servers, if that shows this server's store as replaced.
    pub(crate) replaced_in: Option<u32>,
}

impl PeerCatalogue {
    /// Whether a group may have continued without this server, whose own catalogue has this epoch and version. It must
    /// then serve nothing: the cluster would set aside whatever it acknowledged.
    pub(crate) fn supersedes(&self, epoch: u32, version: u32) -> bool {
        self.epoch > epoch || self.replaced_in.is_some_and(|replaced_in| replaced_in > version)
    }
}

/// What an empty server reaches.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reach {
    /// Its configured routes, without those that lead to itself.
    pub(crate) routes: usize,
    /// How many of them are connected.
    pub(crate) reached: usize,
    /// The configured routes that lead to itself.
    pub(crate) own_routes: usize,
    /// The JetStream servers of its own cluster that are connected.
    pub(crate) peers: usize,
    /// It hears another server without a cluster, through any link.
    pub(crate) hears_empty_server: bool,
    /// Servers that its routes do not name have had time to connect.
    pub(crate) has_waited: bool,
}

impl Reach {
    /// Whether the configured servers are connected. Any missing one may hold an existing cluster.
    pub(crate) fn is_complete(&self) -> bool {
        let Self { routes, reached, own_routes, peers, hears_empty_server, has_waited } = *self;
        if routes == 0 {
            // A route to itself shows that there are others, as for a seed. Only a server without routes is alone.
            return peers > 0 || has_waited && (own_routes == 0 || hears_empty_server);
        }
        // A server may be unable to dial its own address, as behind a NAT. So as on nats-server, it is enough if there
        // are as many servers as routes.
        let is_majority = 2 * (reached + 1) > routes + 1;
        reached >= routes || has_waited && is_majority && peers.max(reached) + 1 >= routes + own_routes
    }
}
