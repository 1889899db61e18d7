//! The commands that the leader has proposed and not yet applied, in log order.
//!
//! Validation counts them as if they were applied. Most streams never look up a pending subject, so that index is
//! built on first use and dropped when the queue is empty.

use std::cell::OnceCell;
use std::collections::VecDeque;

use budget::Permit;
use bytes::Bytes;
use hashbrown::HashMap;
use store::Timestamp;

use super::counter::Counter;
use super::pub_ack::Ack;
use crate::effect::release_if_small;
use crate::request::{Request, Response, Token};
use crate::stream::state::IdDigest;

/// A proposed command, with the client to answer when it is applied.
#[derive(Debug)]
pub(super) enum PendingCommand {
    Message(PendingMessage),
    /// A command that may remove messages: a purge, deletion, expiry or stream update.
    Removal(Option<Token>),
    /// One of the consecutive deletions of a request. The last has its token.
    Deletion(Option<Token>),
    /// A mirror skips sequences.
    Skip,
    /// A command that creates, changes or deletes a consumer.
    ConsumerChange(Option<Token>),
    /// A consumer update that pauses it until this time.
    ConsumerPause(Token, api::Time),
    /// A command that requests need not wait for: a consumer's progress, or the initial configuration.
    Background,
    /// The progress of a fast batch, with the length of its command.
    BatchProgress(usize),
    /// Not a command, but a request that must see the commands before it.
    Request(Token, Box<(Request, Permit)>),
    /// Not a command, but the answer to an update that must reflect the commands before it.
    UpdateReply(UpdateReply),
    /// Not a command, but an answer that holds once the commands before it have committed.
    Reply(Token, Box<Response>),
}

impl PendingCommand {
    /// The client of an entry that only waits for the commands before it.
    fn waiting_client(&self) -> Option<Token> {
        match self {
            Self::Request(token, _)
            | Self::Reply(token, _)
            | Self::UpdateReply(UpdateReply { token, .. }) => Some(*token),
            _ => None,
        }
    }
}

/// The answer to an update that is applied.
#[derive(Debug)]
pub(super) struct UpdateReply {
    pub(super) token: Token,
    pub(super) updated_at: Timestamp,
}

#[derive(Debug)]
pub(super) struct PendingMessage {
    pub(super) sequence: u64,
    pub(super) subject: Bytes,
    /// Its stored size.
    pub(super) size: u64,
    /// Applying it removes other messages.
    pub(super) removes: bool,
    pub(super) id: Option<IdDigest>,
    pub(super) ack: Ack,
}

/// The pending messages of one subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PendingSubject {
    pub(super) last: u64,
    pub(super) messages: u64,
}

/// The queue, with totals over its entries.
#[derive(Debug, Default)]
pub(super) struct PendingCommands {
    queue: VecDeque<PendingCommand>,
    last_sequence: u64,
    last_message: u64,
    messages: u64,
    bytes: u64,
    removals: usize,
    consumer_changes: usize,
    background: usize,
    requests: usize,
    /// The number of entries up to the last one with acks that remove messages.
    acks_end: usize,
    subjects: OnceCell<HashMap<Bytes, PendingSubject>>,
    /// The sequence of each pending message id.
    ids: HashMap<IdDigest, u64>,
    /// The sequence and value of each counter's newest pending message.
    counters: HashMap<Bytes, (u64, Counter)>,
    /// The sequences of pending delete markers, each with that of the message it replaces.
    markers: VecDeque<(u64, u64)>,
}

impl PendingCommands {
    /// An empty queue for a store with this last sequence.
    pub(super) fn new(last_sequence: u64) -> Self {
        Self { last_sequence, ..Self::default() }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The store's last sequence once all pending commands are applied.
    #[inline]
    pub(super) fn last_sequence(&self) -> u64 {
        self.last_sequence
    }

    /// Records that a pending command uses up the sequences up to this one.
    pub(super) fn skip_to(&mut self, sequence: u64) {
        self.last_sequence = self.last_sequence.max(sequence);
    }

    pub(super) fn messages(&self) -> u64 {
        self.messages
    }

    /// The stored size of the pending messages.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The sequence of the newest pending message.
    pub(super) fn last_message(&self) -> Option<u64> {
        (self.messages > 0).then_some(self.last_message)
    }

    pub(super) fn requests(&self) -> usize {
        self.requests
    }

    #[inline]
    pub(super) fn has_removals(&self) -> bool {
        self.removals > 0
    }

    /// Notes that the newest commands may have acks that remove messages.
    pub(super) fn note_removing_acks(&mut self) {
        self.acks_end = self.queue.len();
    }

    pub(super) fn has_removing_acks(&self) -> bool {
        self.acks_end > 0
    }

    pub(super) fn has_consumer_changes(&self) -> bool {
        self.consumer_changes > 0
    }

    /// Whether a command is pending that requests must wait for.
    #[inline]
    pub(super) fn has_changes(&self) -> bool {
        self.queue.len() > self.background + self.requests
    }

    /// Whether a client waits for any entry of the queue.
    #[inline]
    pub(super) fn is_awaited(&self) -> bool {
        self.queue.len() > self.background
    }

    /// The sequence of the pending message with this id.
    pub(super) fn find_id(&self, id: IdDigest) -> Option<u64> {
        self.ids.get(&id).copied()
    }

    pub(super) fn id_count(&self) -> usize {
        self.ids.len()
    }

    /// The newest pending value of a counter.
    pub(super) fn counter(&self, subject: &[u8]) -> Option<&Counter> {
        self.counters.get(subject).map(|(_, counter)| counter)
    }

    pub(super) fn set_counter(&mut self, subject: Bytes, sequence: u64, counter: Counter) {
        self.counters.insert(subject, (sequence, counter));
    }

    pub(super) fn note_marker(&mut self, marker: u64, replaced: u64) {
        self.markers.push_back((marker, replaced));
    }

    /// The message that the oldest pending message replaces, if that has this sequence and is a delete marker.
    pub(super) fn replaced_by(&self, sequence: u64) -> Option<u64> {
        self.markers.front().filter(|(marker, _)| *marker == sequence).map(|(_, replaced)| *replaced)
    }

    pub(super) fn subject(&self, literal: &[u8]) -> Option<PendingSubject> {
        if self.messages == 0 {
            return None;
        }
        let subjects = self.subjects.get_or_init(|| {
            let mut subjects = HashMap::new();
            self.iter_messages().for_each(|message| index(&mut subjects, message));
            subjects
        });
        subjects.get(literal).copied()
    }

    /// The sequence of the newest pending message that matches a pattern.
    pub(super) fn last_matching(&self, pattern: &[u8]) -> Option<u64> {
        let found = self.iter_messages().rfind(|message| subject::matches(&message.subject, pattern));
        found.map(|message| message.sequence)
    }

    pub(super) fn iter_messages(&self) -> impl DoubleEndedIterator<Item = &PendingMessage> {
        self.queue.iter().filter_map(|command| match command {
            PendingCommand::Message(message) => Some(message),
            _ => None,
        })
    }

    #[inline]
    pub(super) fn push(&mut self, command: PendingCommand) {
        match &command {
            PendingCommand::Message(message) => {
                assert!(
                    message.sequence > self.last_sequence,
                    "sequence {} assigned twice",
                    message.sequence
                );
                (self.last_sequence, self.last_message) = (message.sequence, message.sequence);
                self.messages += 1;
                self.bytes += message.size;
                self.removals += usize::from(message.removes);
                if let Some(id) = message.id {
                    self.ids.insert(id, message.sequence);
                }
                if let Some(subjects) = self.subjects.get_mut() {
                    index(subjects, message);
                }
            }
            PendingCommand::Removal(_) | PendingCommand::Deletion(_) => self.removals += 1,
            PendingCommand::Skip => {}
            PendingCommand::ConsumerChange(_) | PendingCommand::ConsumerPause(..) => {
                self.consumer_changes += 1
            }
            PendingCommand::Background | PendingCommand::BatchProgress(_) => self.background += 1,
            PendingCommand::Request(..) | PendingCommand::UpdateReply(_) | PendingCommand::Reply(..) => {
                self.requests += 1
            }
        }
        self.queue.push_back(command);
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<PendingCommand> {
        let command = self.queue.pop_front()?;
        self.acks_end = self.acks_end.saturating_sub(1);
        match &command {
            PendingCommand::Message(message) => self.forget(message),
            PendingCommand::Removal(_) | PendingCommand::Deletion(_) => self.removals -= 1,
            PendingCommand::Skip => {}
            PendingCommand::ConsumerChange(_) | PendingCommand::ConsumerPause(..) => {
                self.consumer_changes -= 1
            }
            PendingCommand::Background | PendingCommand::BatchProgress(_) => self.background -= 1,
            PendingCommand::Request(..) | PendingCommand::UpdateReply(_) | PendingCommand::Reply(..) => {
                self.requests -= 1
            }
        }
        if self.queue.is_empty() {
            self.subjects.take();
            release_if_small(&mut self.queue);
        }
        Some(command)
    }

    pub(super) fn has_spare_capacity(&self) -> bool {
        self.queue.is_empty() && self.queue.capacity() > 0
    }

    pub(super) fn shrink(&mut self) {
        self.queue.shrink_to_fit();
        self.ids.shrink_to_fit();
        self.counters.shrink_to_fit();
        self.markers.shrink_to_fit();
    }

    /// Removes the newest entry if it is the progress of a fast batch, and returns the length of its command.
    pub(super) fn retract_batch_progress(&mut self) -> Option<usize> {
        let &PendingCommand::BatchProgress(length) = self.queue.back()? else { return None };
        self.queue.pop_back();
        self.background -= 1;
        Some(length)
    }

    #[inline]
    fn forget(&mut self, message: &PendingMessage) {
        self.messages -= 1;
        self.bytes -= message.size;
        self.removals -= usize::from(message.removes);
        self.markers.pop_front_if(|(marker, _)| *marker == message.sequence);
        if let Some(id) = &message.id {
            self.ids.remove(id);
        }
        if self.counters.get(&message.subject).is_some_and(|(newest, _)| *newest == message.sequence) {
            self.counters.remove(&message.subject);
        }
        if let Some(subjects) = self.subjects.get_mut()
            && let Some(subject) = subjects.get_mut(&message.subject)
        {
            subject.messages -= 1;
            if subject.messages == 0 {
                subjects.remove(&message.subject);
            }
        }
    }

    /// Pops the oldest entry if it is no command, which means that all commands before it are applied.
    #[inline]
    pub(super) fn pop_request(&mut self) -> Option<PendingCommand> {
        if self.requests == 0 {
            return None;
        }
        self.queue.front()?.waiting_client()?;
        self.pop()
    }

    /// Removes all waiting requests.
    pub(super) fn take_requests(&mut self) -> Vec<Token> {
        let mut tokens = Vec::with_capacity(std::mem::take(&mut self.requests));
        self.queue.retain(|command| {
            let Some(token) = command.waiting_client() else { return true };
            tokens.push(token);
            false
        });
        self.acks_end = self.acks_end.min(self.queue.len());
        tokens
    }
}

fn index(subjects: &mut HashMap<Bytes, PendingSubject>, message: &PendingMessage) {
    if let Some(subject) = subjects.get_mut(&message.subject) {
        *subject = PendingSubject { last: message.sequence, messages: subject.messages + 1 };
    } else {
        subjects.insert(message.subject.clone(), PendingSubject { last: message.sequence, messages: 1 });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(sequence: u64, subject: &'static str) -> PendingCommand {
        let (subject, id) = (Bytes::from_static(subject.as_bytes()), Some(IdDigest::of(&[sequence as u8])));
        let removes = sequence == 3;
        PendingCommand::Message(PendingMessage { sequence, subject, size: 10, removes, id, ack: Ack::None })
    }

    #[test]
    fn totals_and_indexes_follow_the_queue() {
        let subject = |last, messages| Some(PendingSubject { last, messages });
        let mut pending = PendingCommands::new(0);
        pending.push(message(1, "a"));
        pending.push(message(2, "b"));
        assert_eq!((pending.subject(b"a"), pending.subject(b"c")), (subject(1, 1), None));
        pending.push(message(3, "a"));
        assert_eq!(pending.subject(b"a"), subject(3, 2));
        assert_eq!((pending.last_matching(b"*"), pending.last_matching(b"b")), (Some(3), Some(2)));
        assert!(pending.has_removals());
        pending.pop();
        assert_eq!(pending.subject(b"a"), subject(3, 1));
        assert_eq!([1, 2].map(|id| pending.find_id(IdDigest::of(&[id]))), [None, Some(2)]);
        pending.push(PendingCommand::Removal(None));
        pending.pop();
        pending.pop();
        assert!(pending.has_removals() && pending.messages() == 0 && pending.bytes() == 0);
        pending.pop();
        assert!(!pending.has_removals() && pending.pop().is_none());
        assert_eq!((pending.last_sequence(), pending.id_count()), (3, 0));
    }
}
