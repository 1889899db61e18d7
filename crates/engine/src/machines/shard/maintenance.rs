//! A clustered shard's periodic work, in rounds of one second.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::balance::{self, Balancer};
use super::context::Context;
use super::disk_watch::DiskWatch;
use super::replica::{Replica, Stage};
use super::replicas::Replicas;
use super::scrub::Scrub;

const ROUND: Duration = Duration::from_secs(1);
/// Rounds between advisories about a stream without a quorum.
const QUORUM_LOST_ROUNDS: u32 = 10;
/// Rounds without a leader after which elections count as blocked.
const STUCK_ROUNDS: u32 = 6;
/// Rounds between complete usage reports, which make up for lost ones.
const USAGE_ROUNDS: u32 = 30;
/// Streams per round that compare their replicas.
const CHECKS_PER_ROUND: usize = 16;
/// Leaders are balanced during these rounds after a server has come online. At other times they stay where
/// an administrator has put them.
const BALANCE_ROUNDS: Range<u32> = 10..300;

#[derive(Default)]
pub(super) struct Maintenance {
    due: Duration,
    /// Rounds since a server came online.
    rounds: u32,
    balancer: Balancer,
    disk_watch: DiskWatch,
    scrub: Scrub,
}

impl Maintenance {
    pub(super) fn due(&self) -> Duration {
        self.due
    }

    pub(super) fn peer_came_online(&mut self) {
        (self.rounds, self.balancer) = Default::default();
    }

    /// Runs a round if one is due. `shard` is the number of the shard.
    pub(super) fn run(&mut self, replicas: &mut Replicas, shard: usize) {
        let cx = &replicas.cx;
        if !cx.shared.config.clustered || cx.now.monotonic < self.due {
            return;
        }
        self.due = cx.now.monotonic + ROUND;
        cx.shared.shard_loads[shard].rounds.fetch_add(1, Relaxed);
        self.rounds = self.rounds.wrapping_add(1);
        replicas.for_each(Replica::needs_maintenance, |replica, cx| self.maintain(replica, cx));
        if self.rounds % USAGE_ROUNDS == 2 {
            let leaders = replicas.select(|replica| replica.stage().is_leader());
            replicas.cx.agenda.usage.extend(leaders);
        }
        // The shards take turns to balance, so that each sees the effect of the others.
        let has_turn = self.rounds as usize % replicas.cx.shared.shards.len() == shard;
        if replicas.cx.shared.is_leaving.load(Relaxed) {
            balance::hand_over_all(replicas);
        } else if BALANCE_ROUNDS.contains(&self.rounds) && has_turn {
            self.balancer.balance(replicas);
        }
        balance::hand_over_unlinked(replicas);
        self.disk_watch.run(replicas);
        self.scrub.advance(replicas);
        self.compare_replicas(replicas);
    }

    fn compare_replicas(&self, replicas: &mut Replicas) {
        // A returning server may have an old or foreign history.
        if self.rounds == 1 {
            replicas.for_each(|replica| replica.stage().is_leader(), Replica::restart_comparison);
        }
        let unchecked = &mut replicas.cx.agenda.unchecked;
        for group in Vec::from_iter(unchecked.drain(..unchecked.len().min(CHECKS_PER_ROUND))) {
            replicas.with(group, Replica::advance_comparison);
        }
    }

    fn maintain(&mut self, replica: &mut Replica, cx: &mut Context) {
        let leaderless_rounds = replica.maintain(cx);
        match replica.stage() {
            Stage::Leading => self.balancer.hand_over_unresolved(replica, cx),
            Stage::Following
                if leaderless_rounds > 0 && leaderless_rounds.is_multiple_of(QUORUM_LOST_ROUNDS) =>
            {
                replica.announce_quorum_lost(cx);
            }
            // The other server may only just have returned.
            Stage::Installing if leaderless_rounds.min(self.rounds) >= STUCK_ROUNDS => {
                unblock_election(replica, cx);
            }
            _ => {}
        }
    }
}

/// A replica that waits for a snapshot cannot campaign, yet refuses its vote to a shorter log. With two voters
/// that blocks every election. The other one has all committed entries, so this one gives up its id.
/// During a membership change it does so only after such a refusal, since a new epoch then needs more replicas.
fn unblock_election(replica: &mut Replica, cx: &mut Context) {
    let view = cx.shared.cluster.load();
    let is_one_of_two = cx.raft.membership(replica.group).is_some_and(|members| {
        members.voters.len() == 2
            && !members.is_joint()
            && members.voters.iter().all(|peer| view.is_online(peer.node()))
    });
    if is_one_of_two || cx.raft.status(replica.group).is_some_and(|status| status.blocks_election) {
        replica.retire(cx);
    }
}
