//! The replicated state of a consumer: its position, and the messages that are pending, parked or given up.
//!
//! Checkpoints of the first release hold the leader's working copy, so replay may repeat changes that they
//! already contain. Every change is therefore idempotent.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use store::Timestamp;
use store::stream::{Error, Message, StreamStore};

use super::exhausted::{ACKED_AND_KEPT, Exhausted};
use super::passed::{Advance, Passed};
use super::replays::{ALIAS, Job, Replays, Signer, is_alias};
use super::sequences::Sequences;
use crate::consumer::subjects::AckTokens;

/// Checkpoints and backups list up to this many parked messages. More are saved as a compressed set.
pub(crate) const PARKED_LISTED_MAX: usize = 1 << 17;
/// A client's reason for a termination is truncated to this length.
const REASON_BYTES_MAX: usize = 256;

/// A position as a consumer sequence and a stream sequence.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// The consumer sequence, which counts deliveries from 1.
    pub consumer: u64,
    /// The stream sequence.
    pub stream: u64,
}

/// A delivered message that is not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pending {
    /// The consumer sequence of its first delivery.
    pub(crate) position: u64,
    /// When its ack wait began.
    pub(crate) at: Timestamp,
    /// How often it was delivered.
    pub(crate) count: u32,
    pub(crate) holder: Holder,
}

/// Who has a pending message. The committed state knows only [`Self::UNKNOWN`] and [`Self::RETRY`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Holder(pub(crate) u32);

impl Holder {
    /// Its worker has disconnected, or an earlier leader has delivered it.
    pub(crate) const UNKNOWN: Self = Self(0);
    /// Its attempt has failed, and it waits for the next.
    pub(crate) const RETRY: Self = Self(1);
    /// Its next attempt waits for a worker.
    pub(crate) const DUE: Self = Self(2);
    /// It runs on a connection that this leader does not know. Higher numbers stand for known ones.
    pub(crate) const ANONYMOUS: Self = Self(3);
}

impl Pending {
    /// An entry whose holder is not known.
    pub(crate) fn new(position: u64, at: Timestamp, count: u32) -> Self {
        Self { position, at, count, holder: Holder::UNKNOWN }
    }
}

/// The last message of each subject when a `last_per_subject` consumer was created. Later messages follow in
/// order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct InitialValues {
    /// Those that are not delivered yet. With ack policy `none`, those whose delivery is not applied yet.
    pub(crate) sequences: Sequences,
    /// Last sequence of the stream at that time.
    pub(crate) up_to: u64,
}

/// Why a message was given up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Cause {
    MaxDeliver,
    /// A client terminated it, with this reason.
    Terminated(Box<str>),
}

/// Makes a client's reason fit for a header value.
pub(crate) fn clean(reason: &str) -> Box<str> {
    let end = reason.floor_char_boundary(REASON_BYTES_MAX);
    let printable = |letter: char| if letter.is_control() { ' ' } else { letter };
    reason[..end].chars().map(printable).collect::<String>().trim().into()
}

/// The replicated state of a consumer's dead letters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DeadLetterLog {
    /// Pending messages that are given up, and whose dead letter is not confirmed.
    pub(crate) open: BTreeMap<u64, Cause>,
    /// Dead letters that were stored since the consumer was created or reset.
    pub(crate) stored: u64,
    pub(crate) replays: Replays,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct State {
    /// The last delivery.
    pub(crate) delivered: Position,
    pub(crate) pending: BTreeMap<u64, Pending>,
    /// The number of pending messages that were delivered more than once.
    pub(crate) redelivered: u64,
    /// Messages that have reached `max_deliver`, with their delivery count. The stream keeps them until they
    /// are acknowledged or removed.
    pub(crate) exhausted: Exhausted,
    /// Undelivered messages that the position has passed: those that wait for their ordering key or for the turn of their
    /// fairness key, and replayed jobs.
    pub(crate) parked: Sequences,
    /// Acknowledged before the command was applied. Only checkpoints of the first release fill this set.
    pub(crate) unapplied: BTreeSet<u64>,
    /// With ack policy `none`, the stream sequence of the last applied delivery.
    pub(crate) applied: u64,
    pub(crate) initial: Option<Box<InitialValues>>,
    /// `None` until the first dead letter.
    pub(crate) dead_letters: Option<Box<DeadLetterLog>>,
    /// `None` until the leader logs that it is needed.
    pub(crate) passed: Option<Box<Passed>>,
    /// Counts resets. Commands of an earlier generation are ignored.
    pub(crate) generation: u64,
}

impl State {
    /// A consumer that will deliver messages from `start` on.
    pub(crate) fn starting_at(start: u64, initial: Option<InitialValues>) -> Self {
        let position = Position { consumer: 0, stream: start.saturating_sub(1) };
        Self {
            delivered: position,
            applied: position.stream,
            initial: initial.map(Box::new),
            ..Self::default()
        }
    }

    /// With ack policy `none`, records that the deliveries up to this message are applied.
    pub(crate) fn apply_delivery(&mut self, sequence: u64) {
        self.applied = self.applied.max(sequence);
        self.skip_initial(sequence);
    }

    /// New messages begin after this one.
    pub(super) fn pass(&mut self, sequence: u64) {
        self.delivered.stream = self.delivered.stream.max(sequence);
        self.skip_initial(sequence);
    }

    /// Drops the initial values up to this sequence.
    fn skip_initial(&mut self, sequence: u64) {
        let Some(initial) = &mut self.initial else { return };
        initial.sequences.remove_up_to(sequence);
        if sequence >= initial.up_to {
            self.initial = None;
        }
    }

    /// The highest sequence up to `last` that an ack-all reaches with `count` pending and `count` exhausted messages.
    pub(crate) fn ack_step_end(&self, last: u64, count: u64) -> u64 {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        if self.pending.len().max(self.exhausted.len()) <= count {
            return last;
        }
        let pending = self.pending.range(..=last).nth(count).map(|(sequence, _)| sequence);
        let exhausted = self.exhausted.range(..=last).nth(count).map(|(sequence, _)| sequence);
        pending.into_iter().chain(exhausted).min().map_or(last, |beyond| beyond.saturating_sub(1))
    }

    /// Why a message waits for its dead letter, if it does.
    pub(crate) fn given_up(&self, sequence: u64) -> Option<&Cause> {
        self.dead_letters.as_ref()?.open.get(&sequence)
    }

    pub(crate) fn is_given_up(&self, sequence: u64) -> bool {
        self.given_up(sequence).is_some()
    }

    /// Whether any dead letter is unconfirmed.
    pub(crate) fn has_dead_letters(&self) -> bool {
        self.dead_letters.as_ref().is_some_and(|dead_letters| !dead_letters.open.is_empty())
    }

    #[inline]
    pub(crate) fn replays(&self) -> Option<&Replays> {
        self.dead_letters.as_ref().map(|log| &log.replays)
    }

    /// The replayed job with this alias.
    #[inline]
    pub(crate) fn replayed(&self, alias: u64) -> Option<&Job> {
        self.replays()?.jobs().get(&alias)
    }

    pub(crate) fn has_replayed_jobs(&self) -> bool {
        self.replays().is_some_and(|replays| !replays.jobs().is_empty())
    }

    pub(crate) fn replay_epoch(&self) -> u64 {
        self.replays().map_or(0, |replays| replays.epoch)
    }

    /// A message that the state refers to: a replayed job, or else what `load` reads from the stream.
    pub(crate) fn message(
        &self,
        sequence: u64,
        load: impl FnOnce() -> Result<Option<Message>, Error>,
    ) -> Result<Option<Message>, Error> {
        if is_alias(sequence) { Ok(self.replayed(sequence).map(|job| job.message.clone())) } else { load() }
    }

    /// The alias of the replayed job that an ack is for. A late answer to the original's delivery is not.
    #[inline]
    pub(crate) fn alias_of(&self, ack: AckTokens) -> Option<u64> {
        let alias = ALIAS | ack.stream_sequence;
        self.replayed(alias)?;
        let is_meant = match self.pending.get(&alias) {
            Some(pending) => pending.position <= ack.consumer_sequence,
            None => !self.pending.contains_key(&ack.stream_sequence),
        };
        is_meant.then_some(alias)
    }

    /// Takes over the replays from before a reset or a restore. Their jobs wait for a first delivery again.
    pub(crate) fn adopt_replays(&mut self, replays: Replays) {
        if !replays.is_unused() {
            self.parked.extend(replays.jobs().keys().copied());
            self.dead_letters.get_or_insert_default().replays = replays;
        }
    }

    /// The key for its dead letters, which it gets with the first one.
    pub(crate) fn signer(&self) -> Option<Signer> {
        self.replays()?.signer
    }

    pub(crate) fn set_signer(&mut self, signer: Signer) {
        self.dead_letters.get_or_insert_default().replays.signer = Some(signer);
    }

    /// The highest sequence whose dead letter may lack a signature.
    pub(crate) fn unsigned_up_to(&self, store: &dyn StreamStore) -> u64 {
        let log = self.dead_letters.as_deref();
        // A reset forgets the count of dead letters.
        let has_written =
            self.generation > 0 || self.has_dead_letters() || log.is_some_and(|log| log.stored > 0);
        match self.signer() {
            Some(signer) => signer.unsigned_up_to,
            None if has_written => store.state().last_sequence,
            None => 0,
        }
    }

    /// The reported number of redelivered messages. As on nats-server it includes exhausted ones, unless
    /// `max_deliver` is one.
    pub(crate) fn num_redelivered(&self, deliver_max: u32) -> u64 {
        let exhausted =
            if deliver_max == 1 { self.exhausted.redelivered() } else { self.exhausted.unacked() };
        self.redelivered + exhausted as u64
    }

    /// The ack floor. It follows from the unfinished messages, so it does not depend on the order of the
    /// acks.
    pub(crate) fn floor(&self) -> Position {
        let mut floor = match self.pending.first_key_value().filter(|(first, _)| !is_alias(**first)) {
            Some((sequence, pending)) => {
                Position { consumer: pending.position.saturating_sub(1), stream: sequence - 1 }
            }
            None => self.delivered,
        };
        if let Some(first) = self.parked.first() {
            floor.stream = floor.stream.min(first - 1);
        }
        floor
    }

    /// Whether the stream must keep a matching message. `is_unacknowledged` stands for ack policy `none`.
    pub(crate) fn needs(&self, sequence: u64, is_unacknowledged: bool) -> bool {
        if sequence > if is_unacknowledged { self.applied } else { self.delivered.stream } {
            let initial = self.initial.as_ref().filter(|initial| sequence <= initial.up_to);
            return initial.is_none_or(|initial| initial.sequences.contains(sequence));
        }
        !is_unacknowledged
            && (self.pending.contains_key(&sequence)
                || self.exhausted.get(&sequence).is_some_and(|count| *count != ACKED_AND_KEPT)
                || self.parked.contains(sequence)
                || self.unapplied.contains(&sequence))
    }

    /// Whether a job that the position has passed is unfinished, whatever its subject.
    pub(crate) fn holds(&self, job: u64) -> bool {
        job <= self.delivered.stream && self.needs(job, false)
    }

    /// The pending jobs of a work queue that it has delivered under an earlier filter.
    pub(crate) fn left_over(&self) -> impl Iterator<Item = u64> {
        self.pending.keys().copied().take_while(|_| self.shares_queue()).filter(|job| self.has_taken(*job))
    }

    pub(crate) fn has_taken(&self, job: u64) -> bool {
        self.shares_queue() && self.passed.as_ref().is_some_and(|passed| passed.taken.contains(job))
    }

    /// Whether it is a work queue's consumer whose jobs may have moved to or from another.
    #[inline]
    pub(crate) fn shares_queue(&self) -> bool {
        self.passed.as_ref().is_some_and(|passed| passed.advance == Advance::Never)
    }

    /// The memory of its sets of sequences.
    #[inline]
    pub(crate) fn set_bytes(&self) -> usize {
        self.parked.bytes() + self.passed.as_ref().map_or(0, |passed| passed.taken.bytes())
    }

    /// Whether the state refers to any message.
    pub(crate) fn is_holding(&self) -> bool {
        let Self { pending, exhausted, parked, unapplied, initial, .. } = self;
        let open = [pending.is_empty(), exhausted.is_empty(), parked.is_empty(), unapplied.is_empty()];
        open.contains(&false) || initial.is_some()
    }

    /// The messages in a range that the state refers to, in no order.
    pub(crate) fn held(&self, range: RangeInclusive<u64>) -> impl Iterator<Item = u64> {
        let Self { pending, exhausted, parked, unapplied, initial, .. } = self;
        let (first, last) = range.into_inner();
        let pending = pending.range(first..=last).map(|(sequence, _)| sequence);
        let exhausted = exhausted.range(first..=last).map(|(sequence, _)| sequence);
        let initial = initial.iter().flat_map(move |initial| initial.sequences.range(first..=last));
        let listed = pending.chain(exhausted).chain(unapplied.range(first..=last)).copied();
        listed.chain(parked.range(first..=last)).chain(initial)
    }

    /// The first message that the state refers to.
    pub(crate) fn first_held(&self) -> Option<u64> {
        let Self { pending, exhausted, parked, unapplied, initial, .. } = self;
        let listed = [pending.keys().next(), exhausted.keys().next(), unapplied.first()];
        let initial = initial.as_ref().and_then(|initial| initial.sequences.first());
        listed.into_iter().flatten().copied().chain(parked.first()).chain(initial).min()
    }

    /// Whether a message is among those from which the initial values were chosen.
    pub(crate) fn is_initial(&self, sequence: u64) -> bool {
        self.initial.as_ref().is_some_and(|initial| sequence <= initial.up_to)
    }

    /// Whether the state may refer to this message.
    pub(crate) fn covers(&self, sequence: u64) -> bool {
        sequence <= self.delivered.stream || self.is_initial(sequence)
    }

    /// All messages up to this one left the stream. The cost does not depend on the later ones.
    pub(crate) fn purge(&mut self, up_to: u64) {
        let Self { pending, exhausted, parked, unapplied, dead_letters, .. } = self;
        let purged = pending.extract_if(..=up_to, |_, _| true);
        self.redelivered -= purged.filter(|(_, pending)| pending.count > 1).count() as u64;
        exhausted.remove_up_to(up_to);
        parked.remove_up_to(up_to);
        unapplied.extract_if(..=up_to, |_| true).for_each(drop);
        self.passed.iter_mut().for_each(|passed| passed.taken.remove_up_to(up_to));
        if let Some(dead_letters) = dead_letters {
            dead_letters.open.extract_if(..=up_to, |_, _| true).for_each(drop);
        }
        self.applied = self.applied.max(up_to);
        self.pass(up_to);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::state::job::{Await, Event};

    const AT: Timestamp = Timestamp(5);

    fn delivered(sequences: &[u64]) -> State {
        let mut state = State::starting_at(1, None);
        for (index, sequence) in sequences.iter().enumerate() {
            state.apply(*sequence, &Event::Deliver(Pending::new(index as u64 + 1, AT, 1), Await::Ack));
        }
        state
    }

    #[test]
    fn reasons_fit_into_a_header() {
        assert_eq!(&*clean(" a\r\nb: c\u{0} "), "a  b: c");
        assert_eq!(clean(&"ä".repeat(200)).len(), REASON_BYTES_MAX);
        assert_eq!(clean(&format!("a{}", "ä".repeat(200))).len(), REASON_BYTES_MAX - 1);
    }

    #[test]
    fn floor_stops_below_the_first_pending_message() {
        let mut state = delivered(&[2, 5, 9]);
        state.apply(5, &Event::Ack);
        assert_eq!(state.floor(), Position { consumer: 0, stream: 1 });
        state.apply(2, &Event::Ack);
        assert_eq!(state.floor(), Position { consumer: 2, stream: 8 });
        state.apply(9, &Event::Ack);
        assert_eq!(state.floor(), Position { consumer: 3, stream: 9 });
    }

    #[test]
    fn a_repeated_delivery_command_changes_nothing() {
        let mut state = delivered(&[1, 2]);
        state.apply(1, &Event::Ack);
        let before = state.clone();
        state.apply(1, &Event::Deliver(Pending::new(1, AT, 1), Await::Ack));
        state.apply(2, &Event::Deliver(Pending::new(2, AT, 1), Await::Ack));
        assert_eq!(state, before);
    }

    #[test]
    fn parked_message_holds_the_floor_and_is_delivered_later() {
        let mut state = delivered(&[1]);
        state.apply(2, &Event::Park { is_stored: true });
        state.apply(3, &Event::Deliver(Pending::new(2, AT, 1), Await::Ack));
        state.apply(1, &Event::Ack);
        state.apply(3, &Event::Ack);
        assert_eq!(state.floor().stream, 1);
        state.apply(2, &Event::Deliver(Pending::new(3, AT, 1), Await::Ack));
        assert!(state.pending.contains_key(&2) && state.parked.is_empty());
        assert_eq!(state.delivered, Position { consumer: 3, stream: 3 });
    }

    #[test]
    fn given_up_messages_stay_pending_until_their_letter_is_stored_once() {
        let mut state = delivered(&[1, 2, 3]);
        assert!(
            state.apply(2, &Event::GiveUp(Cause::MaxDeliver)).is_some()
                && state.apply(2, &Event::GiveUp(Cause::Terminated("x".into()))).is_none()
        );
        assert!(state.apply(4, &Event::GiveUp(Cause::MaxDeliver)).is_none());
        assert!(state.apply(3, &Event::GiveUp(Cause::MaxDeliver)).is_some());
        assert_eq!((state.given_up(2), state.pending.len()), (Some(&Cause::MaxDeliver), 3));
        state.apply(2, &Event::Ack);
        state.apply(3, &Event::DeadLetter);
        let stored = |state: &State| state.dead_letters.as_ref().map(|dead_letters| dead_letters.stored);
        assert_eq!((stored(&state), state.has_dead_letters(), state.floor().stream), (Some(1), false, 0));
        let mut state = delivered(&[1]);
        state.apply(1, &Event::GiveUp(Cause::MaxDeliver));
        state.purge(1);
        assert!(!state.has_dead_letters());
    }

    #[test]
    fn exhausted_messages_are_remembered_until_they_are_removed() {
        let mut state = delivered(&[1, 2]);
        state.apply(1, &Event::Redeliver(Pending::new(3, AT, 2)));
        assert_eq!(state.num_redelivered(2), 1);
        assert!(state.apply(1, &Event::Exhaust).is_some());
        assert_eq!((state.redelivered, state.num_redelivered(1), state.floor().stream), (0, 1, 1));
        state.apply(1, &Event::Remove);
        assert_eq!(state.num_redelivered(2), 0);
    }
}
