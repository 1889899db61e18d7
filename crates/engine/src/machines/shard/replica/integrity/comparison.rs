//! The leader's side of the digest checks: what to check next, and which replicas differ.
//!
//! Every check covers the state, the newest messages, and the next part of a sweep over all messages. The digest
//! of a majority is right. If all voters have answered and there is no majority, the leader's digest is.
//!
//! A sweep starts again with a new leader, when a server comes online, and after each scrub. In a large stream, a new
//! leader first finishes the interrupted one. A follower that
//! differs from the leader is not reported as `current`, and is not chosen in a stepdown.

use store::stream::State;

use crate::catalogue::ReplicaId;
use crate::peer::frame::{Check, Checked};

/// Changes with the content of a digest, including `View::digest`. Replicas ignore checks of other versions.
pub(super) const DIGEST_VERSION: u8 = 1;
/// Messages in each of the two ranges of a check.
pub(super) const RANGE_MESSAGES: u64 = 256;
/// A range also ends after this many bytes.
pub(super) const RANGE_BYTES: u64 = 256 << 10;
/// Rounds for which a check waits for a follower that lags.
const ANSWER_ROUNDS: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// It is in `Agenda::unchecked`.
    pub(super) is_queued: bool,
    running: Option<Box<Running>>,
    sweep: Sweep,
    /// Whether the sweep continues an earlier leader's. `None` before the first round.
    is_inherited: Option<bool>,
    /// The applied index at the last round, and the index of the last check that all replicas passed.
    seen_index: u64,
    verified_index: u64,
    /// Rounds to skip, because the stream's digest is expensive.
    pause_rounds: u32,
    /// Replicas that differ from the leader, while it is not known which copy is wrong.
    suspects: Vec<ReplicaId>,
    /// A complete check has failed to tell which copy is wrong.
    is_undecided: bool,
    /// Replicas with a wrong copy, until the catalogue has replaced them.
    diverged: Vec<ReplicaId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sweep {
    From(u64),
    Done,
}

impl Default for Sweep {
    fn default() -> Self {
        Self::From(0)
    }
}

#[derive(Debug)]
struct Running {
    check: Check,
    rounds: u32,
    /// The leader comes first.
    asked: Vec<ReplicaId>,
    answers: Vec<(ReplicaId, Option<Checked>)>,
}

/// What a leader does in its turn.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing until the stream changes.
    Rest,
    Wait,
    Ask(Check),
}

/// The leader's replica at the start of a round.
#[derive(Debug, Clone, Copy)]
pub(super) struct Progress {
    pub(super) epoch: u32,
    pub(super) applied: u64,
    /// The index of the last entry in its log.
    pub(super) last: u64,
    pub(super) state: State,
}

impl Comparison {
    /// Decides the step of this round. `members` are the replicas that can answer, the leader first.
    pub(super) fn advance(&mut self, progress: Progress, members: Vec<ReplicaId>) -> Step {
        let Progress { epoch, applied, last, state } = progress;
        let is_idle = std::mem::replace(&mut self.seen_index, applied) == applied && last == applied;
        if let Some(running) = &mut self.running {
            running.rounds += 1;
            let is_unreachable = is_idle && running.check.index > applied;
            if running.rounds < ANSWER_ROUNDS && !is_unreachable {
                return Step::Wait;
            }
        }
        self.running = None;
        let is_verified = is_idle && self.verified_index == applied && self.sweep == Sweep::Done;
        if self.diverged.is_empty() && (is_verified || members.len() < 2) {
            return Step::Rest;
        }
        if self.pause_rounds > 0 {
            self.pause_rounds -= 1;
            return Step::Wait;
        }
        let message_bytes = (state.bytes / state.messages.max(1)).max(1);
        let newest = (RANGE_BYTES / message_bytes).clamp(1, RANGE_MESSAGES);
        let check = Check {
            version: DIGEST_VERSION,
            epoch,
            // On a busy stream, only an entry that does not exist yet is still ahead of every replica.
            index: if is_idle { applied } else { last + 1 },
            newest_from: (state.last_sequence + 1).saturating_sub(newest),
            sweep_from: if let Sweep::From(sequence) = self.sweep { Some(sequence) } else { None },
        };
        self.running = Some(Box::new(Running { check, rounds: 0, asked: members, answers: Vec::new() }));
        Step::Ask(check)
    }

    /// Takes an answer. Returns the replicas that it shows to have a wrong copy.
    pub(super) fn record(
        &mut self,
        check: Check,
        answer: (ReplicaId, Option<Checked>),
        voters: &[ReplicaId],
    ) -> Vec<ReplicaId> {
        let Some(running) = self.running.as_mut().filter(|running| running.awaits(check, answer.0)) else {
            return Vec::new();
        };
        running.answers.push(answer);
        let mut wrong = running.wrong_copies(voters);
        wrong.retain(|id| !self.diverged.contains(id));
        self.diverged.extend(&wrong);
        let differing = running.own().map(|own| running.differing_from(own.digest)).unwrap_or_default();
        let has_mismatch = !differing.is_empty();
        self.suspects.extend(Vec::from_iter(differing.into_iter().filter(|id| !self.suspects.contains(id))));
        match self.running.take_if(|running| running.answers.len() == running.asked.len()) {
            Some(_) if has_mismatch => self.is_undecided |= self.diverged.is_empty(),
            Some(running) => self.pass(&running),
            None => {}
        }
        wrong
    }

    fn pass(&mut self, running: &Running) {
        let Some(own) = running.own() else { return };
        self.pause_rounds = running.digests().map(|(_, checked)| checked.pause_rounds).max().unwrap_or(0);
        if running.digests().count() == running.asked.len() {
            self.verified_index = running.check.index;
        }
        // A replica that never answers must not keep the others from being compared.
        if running.digests().count() > 1 && running.check.sweep_from.is_some() {
            let next =
                own.sweep_next.or_else(|| (self.is_inherited.replace(false) == Some(true)).then_some(0));
            self.sweep = next.map_or(Sweep::Done, Sweep::From);
        }
    }

    /// Makes a new leader's sweep begin at `bookmark`.
    pub(super) fn inherit(&mut self, bookmark: u64) {
        if self.is_inherited.is_none() {
            (self.sweep, self.is_inherited) = (Sweep::From(bookmark), Some(bookmark > 0));
        }
    }

    /// Compares all messages again.
    pub(super) fn restart_sweep(&mut self) {
        if self.sweep == Sweep::Done {
            self.sweep = Sweep::default();
        }
    }

    /// Forgets the replicas that have left the group.
    pub(super) fn retain_members(&mut self, replicas: &[ReplicaId]) {
        self.suspects.retain(|id| replicas.contains(id));
        self.diverged.retain(|id| replicas.contains(id));
        self.is_undecided &= !self.suspects.is_empty();
    }

    pub(super) fn is_undecided(&self) -> bool {
        self.is_undecided
    }

    pub(super) fn diverged(&self) -> &[ReplicaId] {
        &self.diverged
    }

    /// The replicas that differ from the leader, whichever copy is wrong.
    pub(super) fn differing(&self) -> &[ReplicaId] {
        &self.suspects
    }
}

impl Running {
    fn awaits(&self, check: Check, id: ReplicaId) -> bool {
        self.check == check && self.asked.contains(&id) && self.answers.iter().all(|(own, _)| *own != id)
    }

    fn digests(&self) -> impl Iterator<Item = (ReplicaId, Checked)> {
        self.answers.iter().filter_map(|(id, checked)| Some((*id, (*checked)?)))
    }

    fn own(&self) -> Option<Checked> {
        self.digests().find(|(id, _)| Some(id) == self.asked.first()).map(|(_, checked)| checked)
    }

    fn differing_from(&self, digest: u64) -> Vec<ReplicaId> {
        self.digests().filter(|(_, checked)| checked.digest != digest).map(|(id, _)| id).collect()
    }

    fn wrong_copies(&self, voters: &[ReplicaId]) -> Vec<ReplicaId> {
        let votes =
            || self.digests().filter(|(id, _)| voters.contains(id)).map(|(_, checked)| checked.digest);
        let has_majority = |digest: &u64| 2 * votes().filter(|own| own == digest).count() > voters.len();
        match (votes().find(has_majority), self.own()) {
            (Some(digest), _) => self.differing_from(digest),
            // One at a time, so that the group keeps its quorum.
            (None, Some(own)) if votes().count() == voters.len() => {
                self.differing_from(own.digest).into_iter().min().into_iter().collect()
            }
            (None, _) => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(count: usize) -> Vec<ReplicaId> {
        (1..=count as u64).map(ReplicaId).collect()
    }

    fn idle() -> Progress {
        Progress { epoch: 0, applied: 0, last: 0, state: State::default() }
    }

    /// The wrong and the differing replicas, after the first voters have answered with these digests.
    fn judge(voters: usize, digests: &[u64]) -> (Vec<u64>, Vec<u64>) {
        let mut comparison = Comparison::default();
        let Step::Ask(check) = comparison.advance(idle(), ids(digests.len())) else { panic!("no check") };
        for (id, digest) in ids(voters).into_iter().zip(digests) {
            let checked = Checked { digest: *digest, sweep_next: None, pause_rounds: 0 };
            comparison.record(check, (id, Some(checked)), &ids(voters));
        }
        let numbers = |ids: &[ReplicaId]| ids.iter().map(|id| id.0).collect();
        (numbers(comparison.diverged()), numbers(comparison.differing()))
    }

    #[test]
    fn the_majority_is_right_even_against_the_leader() {
        assert_eq!(judge(3, &[7, 7, 7]), (vec![], vec![]));
        assert_eq!(judge(3, &[7, 8, 7]), (vec![2], vec![2]));
        assert_eq!(judge(3, &[8, 7, 7]).0, [1]);
        assert_eq!(judge(5, &[7, 8, 7, 9, 7]).0, [2, 4]);
    }

    #[test]
    fn no_copy_is_given_up_while_a_missing_voter_could_decide() {
        assert_eq!(judge(3, &[7, 8]), (vec![], vec![2]));
        assert_eq!(judge(5, &[7, 7, 8, 8]), (vec![], vec![3, 4]));
    }

    #[test]
    fn without_a_majority_the_leader_replaces_one_follower_at_a_time() {
        assert_eq!(judge(2, &[7, 8]).0, [2]);
        assert_eq!(judge(3, &[7, 8, 9]), (vec![2], vec![2, 3]));
    }

    #[test]
    fn an_idle_stream_rests_after_its_sweep() {
        let mut comparison = Comparison::default();
        for (from, sweep_next) in [(0, Some(300)), (300, None)] {
            let Step::Ask(check) = comparison.advance(idle(), ids(2)) else { panic!("no check") };
            assert_eq!((check.sweep_from, comparison.advance(idle(), ids(2))), (Some(from), Step::Wait));
            for id in ids(2) {
                comparison.record(
                    check,
                    (id, Some(Checked { digest: 7, sweep_next, pause_rounds: 0 })),
                    &ids(2),
                );
            }
        }
        assert_eq!(comparison.advance(idle(), ids(2)), Step::Rest);
    }
}
