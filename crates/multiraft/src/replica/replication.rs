//! The leader's appends and heartbeats, with flow control, and the responses to them.

use raft::ProgressState;
use raft::eraftpb::MessageType;

use super::state::{Follower, Replica};
use crate::config::Shared;
use crate::log::measure;
use crate::message::{Kind, Message, flag};
use crate::output::Output;
use crate::types::{Entry, PeerId};

/// Why a leader sends a follower no further entries in this turn.
enum Pause {
    /// The follower has everything, is being probed, or has to acknowledge earlier appends.
    Follower,
    /// The network has no room.
    Network,
    /// The entry at this index has to be read from the WAL.
    Read(u64),
}

impl Replica {
    /// The progress of a member.
    pub(super) fn tracked(&self, peer: PeerId) -> &raft::Progress {
        self.raft.prs().get(peer.0).unwrap_or_else(|| panic!("member {} is not tracked", peer.0))
    }

    fn tracked_mut(&mut self, peer: PeerId) -> &mut raft::Progress {
        self.raft.mut_prs().get_mut(peer.0).unwrap_or_else(|| panic!("member {} is not tracked", peer.0))
    }

    /// Sends every follower the messages it is due. `supplied` holds entries that were read from the WAL.
    pub(super) fn replicate(&mut self, shared: &Shared, supplied: &[Entry]) {
        let needs_held_voters = self.needs_held_voters();
        let Some(mut leadership) = self.leadership.take() else { return };
        for follower in &mut leadership.followers {
            let is_needed = needs_held_voters && self.membership.is_voter(follower.id);
            if follower.flags & flag::FORGOT == 0 && (follower.flags & flag::HELD == 0 || is_needed) {
                self.rewind_to_log_start(follower);
                match self.send_entries(shared, follower, supplied) {
                    Pause::Follower => self.probe(shared, follower),
                    Pause::Read(first)
                        if !leadership.has_read_failed && !leadership.requested.contains(&first) =>
                    {
                        leadership.requested.extend(self.request_entries(shared, follower, first));
                    }
                    Pause::Read(_) | Pause::Network => {}
                }
            }
            // While entries are uncommitted, a later message will carry the commit index anyway.
            let is_commit_due = follower.sent_commit < self.commit().min(leadership.announced)
                && self.commit() == self.log().last()
                && self.sent_through(follower.id) == self.commit();
            if follower.needs_heartbeat || is_commit_due {
                let kind = if std::mem::take(&mut follower.needs_heartbeat) {
                    Kind::Heartbeat
                } else {
                    Kind::Commit
                };
                let heartbeat = Message { round: leadership.round, ..self.heartbeat(follower.id, kind) };
                follower.sent_commit = heartbeat.commit;
                self.effects.messages.push(heartbeat);
            }
        }
        self.leadership = Some(leadership);
    }

    /// Tells the followers as soon as the entries so far have committed.
    pub(crate) fn announce_commit(&mut self) {
        let last = self.log().last();
        self.leadership.iter_mut().for_each(|leadership| leadership.announced = last);
    }

    /// Whether voters wait for a snapshot while this leader has committed nothing in its term. It may not know how far
    /// the log is committed, so its snapshot can be missing or too old until they have stored its first entry.
    fn needs_held_voters(&self) -> bool {
        self.followers().iter().any(|follower| follower.flags & flag::HELD != 0)
            && self.log().term_at(self.commit()) != Some(self.raft.term)
    }

    /// Asks the owner for entries, once the network has reserved room for them. Returns `first` if it did.
    fn request_entries(&mut self, shared: &Shared, follower: &mut Follower, first: u64) -> Option<u64> {
        let (last, bytes_max) = (self.log().first_cached() - 1, append_bytes_max(shared, follower));
        follower.has_reservation = shared.network.reserve(follower.id.node(), self.group, bytes_max);
        follower.has_reservation.then(|| {
            self.effects.events.push(Output::NeedEntries { group: self.group, first, last, bytes_max });
            first
        })
    }

    /// The size of the cache once the entries up to `applied` are applied. A follower that falls behind the cache waits for
    /// the leader's WAL between any two appends, so the cache grows for a follower that is just a little late.
    pub(super) fn cache_bytes(&self, shared: &Shared, applied: u64) -> u64 {
        let is_late = |follower: &Follower| {
            let progress = self.tracked(follower.id);
            progress.state == ProgressState::Replicate
                && progress.next_idx <= applied
                && !shared.is_down(follower.id)
        };
        let limit =
            if self.followers().iter().any(is_late) { u64::MAX } else { shared.config.limits.tail_bytes_max };
        shared.tail_bytes.min(limit)
    }

    /// The last index that a follower has, unless messages were lost.
    fn sent_through(&self, peer: PeerId) -> u64 {
        let progress = self.tracked(peer);
        if progress.state == ProgressState::Replicate { progress.next_idx - 1 } else { progress.matched }
    }

    pub(super) fn heartbeat(&self, to: PeerId, kind: Kind) -> Message {
        let (index, commit) = (self.tracked(to).matched, self.commit().min(self.sent_through(to)));
        let [log_term, commit_term] = [index, commit].map(|index| self.log().term_at(index).unwrap_or(0));
        Message { index, log_term, commit, commit_term, hint: self.commit(), ..self.message(to, kind) }
    }

    /// Probes at the start of the log if the follower's next entry has been compacted.
    fn rewind_to_log_start(&mut self, follower: &mut Follower) {
        let start = self.log().start().index;
        let progress = self.tracked_mut(follower.id);
        if progress.next_idx <= start {
            // The follower may have more than it has acknowledged.
            progress.become_probe();
            progress.next_idx = start + 1;
            follower.window.clear();
            follower.needs_probe |= !follower.is_behind_log;
        }
    }

    /// Sends an append without payload if one is due, to find where the follower's log ends. It waits while the
    /// network holds earlier appends of the group, which are late and not lost.
    fn probe(&mut self, shared: &Shared, follower: &mut Follower) {
        if follower.needs_probe && shared.network.admit(follower.id.node(), self.group, 0) {
            // Including a new leader's empty entry saves a round trip after each election.
            let next = self.tracked(follower.id).next_idx;
            let first = self.log().cached_from(next).and_then(|mut entries| entries.next());
            let entries = first.filter(|entry| entry.payload.is_empty()).cloned().into_iter().collect();
            self.send_append(follower, next, entries);
        }
    }

    /// Fills the follower's window.
    fn send_entries(&mut self, shared: &Shared, follower: &mut Follower, supplied: &[Entry]) -> Pause {
        let limits = &shared.config.limits;
        loop {
            let progress = self.tracked(follower.id);
            let next = progress.next_idx;
            if progress.state != ProgressState::Replicate
                || next > self.log().last()
                || follower.window.len() >= limits.appends_max
                || follower.window.iter().map(|(_, bytes)| bytes).sum::<u64>() >= limits.window_bytes_max
            {
                return Pause::Follower;
            }
            let (entries, bytes) = if let Some(cached) = self.log().cached_from(next) {
                take_within(cached, append_bytes_max(shared, follower))
            } else if let Ok(offset) = supplied.binary_search_by_key(&next, |entry| entry.index) {
                take_within(supplied[offset..].iter(), append_bytes_max(shared, follower))
            } else {
                return Pause::Read(next);
            };
            if !std::mem::take(&mut follower.has_reservation)
                && !shared.network.admit(follower.id.node(), self.group, bytes)
            {
                return Pause::Network;
            }
            let last = next + entries.len() as u64 - 1;
            self.tracked_mut(follower.id).optimistic_update(last);
            follower.window.push_back((last, bytes));
            self.send_append(follower, next, entries);
        }
    }

    fn send_append(&mut self, follower: &mut Follower, next: u64, entries: Vec<Entry>) {
        let (index, commit) = (next - 1, self.commit());
        // Any append finds a gap in the follower's log.
        follower.needs_probe = false;
        follower.sent_commit = commit.min(index + entries.len() as u64);
        let log_term = self.log().term_at(index).unwrap_or(0);
        // A pipelined append can be rejected merely because it overtook another.
        let is_last_resort =
            index == self.log().start().index && self.tracked(follower.id).state == ProgressState::Probe;
        let flags = if is_last_resort { flag::LOG_START } else { 0 };
        let append =
            Message { index, log_term, commit, flags, entries, ..self.message(follower.id, Kind::Append) };
        self.effects.messages.push(append);
    }

    /// Handles the answer to `NeedEntries`. Returns false if the entries are not from this log.
    pub(crate) fn supply(&mut self, shared: &Shared, first: u64, entries: &[Entry]) -> bool {
        let is_valid = entries.iter().zip(first..).all(|(entry, index)| {
            entry.index == index
                && (index <= self.log().start().index || self.log().term_at(index) == Some(entry.term))
        });
        // The read of an earlier leadership can end late, and be of another history.
        let Some(leadership) = self.leadership.as_mut().filter(|own| own.requested.contains(&first)) else {
            return is_valid;
        };
        leadership.requested.retain(|requested| *requested != first);
        leadership.has_read_failed |= !is_valid || entries.is_empty();
        if is_valid {
            self.replicate(shared, entries);
        }
        is_valid
    }

    pub(super) fn on_response(&mut self, message: Message) -> bool {
        if message.term > self.raft.term {
            self.become_follower(message.term, None);
        }
        let (peer, last) = (message.from, self.log().last());
        let leadership = self.leadership.as_mut().filter(|_| message.term == self.raft.term);
        let Some(follower) = leadership.and_then(|leadership| leadership.follower_mut(peer)) else {
            return true;
        };
        if message.index > last {
            return false;
        }
        if message.has(flag::FORGOT) && follower.flags & flag::FORGOT == 0 {
            self.effects.events.push(Output::Forgot { group: self.group, peer });
        }
        follower.flags = (message.flags & !flag::REJECT) | (follower.flags & flag::FORGOT);
        if follower.flags & flag::FORGOT != 0 {
            // It may have forgotten a vote as well, so it confirms nothing.
            return true;
        }
        follower.silent_ticks = 0;
        let is_held = message.has(flag::HELD);
        if !is_held {
            follower.reported_commit = follower.reported_commit.max(message.commit);
        }
        if message.kind == Kind::AppendResponse {
            self.on_append_response(message);
        } else {
            follower.round = follower.round.max(message.round);
            follower.needs_probe |= std::mem::take(&mut follower.is_stalled);
            // A held voter may be behind the log, or of a release that appends nothing while held. A new leader's
            // snapshot would then stay too old. Every leader has all entries that earlier ones committed.
            if is_held && self.log().term_at(message.commit).is_some_and(|term| term < self.raft.term) {
                self.raft.raft_log.commit_to(message.commit);
            }
        }
        true
    }

    fn on_append_response(&mut self, message: Message) {
        let (peer, index, is_rejected) = (message.from, message.index, message.has(flag::REJECT));
        let start = self.log().start().index;
        let before = (self.tracked(peer).state, self.tracked(peer).next_idx);
        self.step_raft(MessageType::MsgAppendResponse, message);
        let follower = self.leadership.as_mut().and_then(|leadership| leadership.follower_mut(peer));
        let (Some(follower), Some(progress)) = (follower, self.raft.mut_prs().get_mut(peer.0)) else {
            return;
        };
        if is_rejected {
            // raft-rs 0.7 lets a delayed rejection move `next_idx` to or below `matched` (tikv/raft-rs#557).
            progress.next_idx = progress.next_idx.max(progress.matched + 1);
            if (progress.state, progress.next_idx) != before {
                follower.window.clear();
                follower.is_behind_log = before.0 == ProgressState::Probe && index <= start;
                follower.needs_probe = !follower.is_behind_log;
            }
            return;
        }
        // raft-rs ends probing only when `matched` grows, which an empty probe need not achieve.
        if progress.state == ProgressState::Probe && index + 1 == progress.next_idx {
            progress.become_replicate();
        }
        follower.is_behind_log &= index < start;
        follower.is_stalled = false;
        // A probe that waited for the network is not needed once the follower acknowledges again.
        follower.needs_probe &= progress.state != ProgressState::Replicate;
        while follower.window.front().is_some_and(|(last, _)| *last <= index) {
            follower.window.pop_front();
        }
    }
}

fn append_bytes_max(shared: &Shared, follower: &Follower) -> u64 {
    let limit = shared.config.limits.append_bytes_max;
    shared.network.append_bytes_max(follower.id.node()).map_or(limit, |bytes| bytes.min(limit))
}

fn take_within<'a>(entries: impl Iterator<Item = &'a Entry> + Clone, bytes_max: u64) -> (Vec<Entry>, u64) {
    let (count, bytes) = measure(entries.clone(), bytes_max);
    (entries.take(count).cloned().collect(), bytes)
}
