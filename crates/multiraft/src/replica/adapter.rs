//! Conversions between this crate's types and those of raft-rs.

use bytes::Bytes;
use raft::eraftpb::{self, ConfChangeSingle, ConfChangeType, EntryType, MessageType};
use raft::{
    CAMPAIGN_TRANSFER, Changer, GetEntriesContext, ProgressTracker, RaftState, Storage, StorageError,
};

use crate::log::Log;
use crate::membership::Membership;
use crate::message::{Kind, Message, flag};
use crate::types::{Entry, GroupId, PeerId};

impl Storage for Log {
    /// The replica sets term, vote and membership after construction.
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::default())
    }

    /// Serves the search for unapplied membership changes, which has no size limit. Reads for appends are the
    /// ones that may be deferred, and they always are: the replica builds appends itself.
    fn entries(
        &self,
        low: u64,
        high: u64,
        _: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        if context.can_async() {
            return Err(StorageError::LogTemporarilyUnavailable.into());
        }
        let entries = self.cached_from(low).ok_or(StorageError::Compacted)?;
        Ok(entries.take((high - low) as usize).cloned().map(entry_to_raft).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        self.term_at(index).ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.start().index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Followers fetch snapshots outside Raft.
    fn snapshot(&self, _: u64, _: u64) -> raft::Result<eraftpb::Snapshot> {
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}

fn entry_to_raft(entry: Entry) -> eraftpb::Entry {
    let Entry { index, term, payload, is_membership } = entry;
    let entry_type = if is_membership { EntryType::EntryConfChangeV2 } else { EntryType::EntryNormal };
    eraftpb::Entry { index, term, entry_type, data: payload, ..eraftpb::Entry::default() }
}

pub(super) fn entry_from_raft(entry: eraftpb::Entry) -> Entry {
    let is_membership = entry.entry_type == EntryType::EntryConfChangeV2;
    Entry { index: entry.index, term: entry.term, payload: entry.data, is_membership }
}

pub(super) fn message_to_raft(msg_type: MessageType, message: Message) -> eraftpb::Message {
    eraftpb::Message {
        msg_type,
        to: message.to.0,
        from: message.from.0,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.has(flag::REJECT),
        reject_hint: message.hint,
        context: if message.has(flag::TRANSFER) {
            Bytes::from_static(CAMPAIGN_TRANSFER)
        } else {
            Bytes::new()
        },
        entries: message.entries.into_iter().map(entry_to_raft).collect(),
        ..eraftpb::Message::default()
    }
}

/// Returns `None` for the kinds that the replica builds itself.
pub(super) fn message_from_raft(group: GroupId, message: &eraftpb::Message) -> Option<Message> {
    let kind = match message.msg_type {
        MessageType::MsgAppendResponse => Kind::AppendResponse,
        MessageType::MsgRequestVote => Kind::Vote,
        MessageType::MsgRequestVoteResponse => Kind::VoteResponse,
        MessageType::MsgRequestPreVote => Kind::PreVote,
        MessageType::MsgRequestPreVoteResponse => Kind::PreVoteResponse,
        _ => return None,
    };
    let reject = if message.reject { flag::REJECT } else { 0 };
    let transfer = if message.context == CAMPAIGN_TRANSFER { flag::TRANSFER } else { 0 };
    Some(Message {
        group,
        from: PeerId(message.from),
        to: PeerId(message.to),
        kind,
        flags: reject | transfer,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        commit: message.commit,
        commit_term: message.commit_term,
        hint: message.reject_hint,
        ..Message::default()
    })
}

/// Builds the progress tracker of a membership. Every member is probed at `next_index`.
pub(super) fn tracker_of(membership: &Membership, next_index: u64) -> raft::Result<ProgressTracker> {
    let changes = |change_type, peers: &[PeerId]| -> Vec<ConfChangeSingle> {
        let change = |peer: &PeerId| ConfChangeSingle { change_type, node_id: peer.0, ..Default::default() };
        peers.iter().map(change).collect()
    };
    let mut tracker = ProgressTracker::new(1);
    let base = if membership.is_joint() { &membership.outgoing } else { &membership.voters };
    let voters = changes(ConfChangeType::AddNode, base);
    let learners = changes(ConfChangeType::AddLearnerNode, &membership.learners);
    // A simple change may add only one voter.
    for step in voters.chunks(1).chain([&learners[..]]).filter(|step| !step.is_empty()) {
        let (config, added) = Changer::new(&tracker).simple(step)?;
        tracker.apply_conf(config, added, next_index);
    }
    if membership.is_joint() {
        let mut swap = changes(ConfChangeType::RemoveNode, base);
        swap.extend(changes(ConfChangeType::AddNode, &membership.voters));
        let (config, added) = Changer::new(&tracker).enter_joint(false, &swap)?;
        tracker.apply_conf(config, added, next_index);
    }
    Ok(tracker)
}
