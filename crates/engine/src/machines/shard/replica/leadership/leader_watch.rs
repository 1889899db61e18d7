//! What a replica has seen of its group's leader, sampled once per maintenance round.

use multiraft::Status;
use store::Timestamp;

#[derive(Debug, Default)]
pub(in crate::machines::shard) struct LeaderWatch {
    /// The commit index at the last two rounds, older first.
    commits: [u64; 2],
    /// When the leader last changed.
    since: Timestamp,
    leaderless_rounds: u32,
}

impl LeaderWatch {
    pub(super) fn leader_changed(&mut self, status: &Status, now: Timestamp) {
        *self = Self { commits: [known_commit(status); 2], since: now, leaderless_rounds: 0 };
    }

    pub(super) fn end_round(&mut self, status: Option<Status>) {
        match status.filter(|status| status.leader.is_some()) {
            Some(status) => self.commits = [self.commits[1], known_commit(&status)],
            None => self.leaderless_rounds = self.leaderless_rounds.saturating_add(1),
        }
    }

    /// A commit index of one to two rounds ago. A replica that has reached it is current, even under load.
    pub(crate) fn recent_commit(&self) -> u64 {
        self.commits[0]
    }

    /// Whether the commit index has been `index` for two rounds.
    pub(crate) fn is_idle_at(&self, index: u64) -> bool {
        self.commits == [index; 2]
    }

    pub(crate) fn since(&self) -> Timestamp {
        self.since
    }

    pub(crate) fn leaderless_rounds(&self) -> u32 {
        self.leaderless_rounds
    }
}

fn known_commit(status: &Status) -> u64 {
    status.leader_commit.max(status.commit)
}
