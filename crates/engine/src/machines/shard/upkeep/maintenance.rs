//! A shard's periodic work, in rounds of one second. On a standalone server, that is only the scrub.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::scrub::Scrub;
use crate::base::disk_state::DiskTrouble;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::{Occasion, Replica, Stage};
use crate::machines::shard::replicas::Replicas;
use crate::planning::leadership::Reason;

const ROUND: Duration = Duration::from_secs(1);
/// Rounds between advisories about a stream without a quorum.
const QUORUM_LOST_ROUNDS: u32 = 10;
/// Rounds without a leader after which elections count as blocked.
const STUCK_ROUNDS: u32 = 6;
/// Rounds between complete usage reports, which make up for lost ones.
const USAGE_ROUNDS: u32 = 30;
/// Streams per round that compare their replicas.
const CHECKS_PER_ROUND: usize = 16;
const DISK_HANDOVERS_PER_ROUND: usize = 256;

#[derive(Default)]
pub(crate) struct Maintenance {
    due: Duration,
    /// Rounds since a server came online.
    rounds: u32,
    disk_trouble: DiskTrouble,
    scrub: Scrub,
}

impl Maintenance {
    pub(crate) fn due(&self) -> Duration {
        if self.scrub.is_paused { Duration::ZERO } else { self.due }
    }

    pub(crate) fn peer_came_online(&mut self) {
        self.rounds = 0;
    }

    /// Runs a round if one is due. `shard` is the number of the shard.
    pub(crate) fn run(&mut self, replicas: &mut Replicas, shard: usize) {
        let cx = &replicas.cx;
        if cx.now.monotonic < self.due {
            return self.scrub.advance(replicas);
        }
        self.due = cx.now.monotonic + ROUND;
        if !cx.shared.config.clustered {
            self.scrub.begin_round(replicas);
            self.due = self.due.max(self.scrub.idle_until());
            return self.scrub.advance(replicas);
        }
        cx.shared.mailboxes.shards.loads[shard].rounds.fetch_add(1, Relaxed);
        self.rounds = self.rounds.wrapping_add(1);
        replicas.for_each(Replica::needs_maintenance, |replica, cx| self.maintain(replica, cx));
        if self.rounds % USAGE_ROUNDS == 2 {
            let leaders = replicas.select(|replica| replica.local.stage().is_leader());
            replicas.cx.agenda.usage.extend(leaders);
        }
        if self.rounds == 1 {
            replicas.for_each(
                |replica| replica.local.is_replicated(),
                |replica, cx| {
                    replica.leadership.peer_came_online();
                    // A returning server may have an old or foreign history.
                    replica.integrity.restart_comparison(&replica.local, cx);
                },
            );
        }
        self.review_leaders(replicas);
        self.scrub.begin_round(replicas);
        self.scrub.advance(replicas);
        Self::compare_replicas(replicas);
    }

    fn review_leaders(&mut self, replicas: &mut Replicas) {
        let shared = &replicas.cx.shared;
        let (disk, view) = (shared.disk_state(), shared.cluster.load());
        let has_disk_trouble = self.disk_trouble.lasts(disk, shared.wal.syncs.load(Relaxed));
        let concerns_all = has_disk_trouble
            || shared.cluster.is_leaving()
            || view.servers.get(&view.node).is_some_and(|own| !own.unlinked_accounts.is_empty());
        let is_due = |replica: &Replica| {
            replica.local.stage() == Stage::Leading && (concerns_all || replica.needs_maintenance())
        };
        let mut count = 0;
        replicas.for_each(is_due, |replica, cx| {
            let may_leave_disk = has_disk_trouble && count < DISK_HANDOVERS_PER_ROUND;
            let occasion = if may_leave_disk { Occasion::DiskTrouble } else { Occasion::Change };
            count += usize::from(replica.review_leadership(cx, occasion) == Some(Reason::BadDisk));
        });
        if count > 0 {
            let reason = if disk.is_full {
                "full or cannot open files"
            } else {
                "much slower than those of its peers"
            };
            tracing::warn!(
                "JetStream is handing over {count} streams, because this server's disk is {reason}"
            );
        }
    }

    fn compare_replicas(replicas: &mut Replicas) {
        let unchecked = &mut replicas.cx.agenda.unchecked;
        for group in Vec::from_iter(unchecked.drain(..unchecked.len().min(CHECKS_PER_ROUND))) {
            replicas.with(group, |replica, cx| replica.integrity.advance_comparison(&mut replica.local, cx));
        }
    }

    fn maintain(&self, replica: &mut Replica, cx: &mut Context) {
        let leaderless_rounds = replica.maintain(cx);
        match replica.local.stage() {
            Stage::Following
                if leaderless_rounds > 0 && leaderless_rounds.is_multiple_of(QUORUM_LOST_ROUNDS) =>
            {
                replica.reporter().announce_quorum_lost(cx);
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
    let is_one_of_two = cx.raft.membership(replica.local.group).is_some_and(|members| {
        members.voters.len() == 2
            && !members.is_joint()
            && members.voters.iter().all(|peer| view.is_online(peer.node()))
    });
    if is_one_of_two || cx.raft.status(replica.local.group).is_some_and(|status| status.blocks_election) {
        replica.retire(cx);
    }
}
