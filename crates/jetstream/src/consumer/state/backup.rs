//! A consumer in a stream backup, in the JSON format of nats-server.
//!
//! That format holds less than a checkpoint. Parked messages are written as pending but never delivered, so
//! nats-server delivers them too. If they are very many, nats-server's fields end before the first of them, so that it repeats
//! jobs but loses none, and an extension has the exact state. The initial values of a `last_per_subject` consumer can be millions, so a restore
//! lists them again.

use std::collections::BTreeMap;

use api::jetstream::consumer::{AckPolicy, ConsumerConfig, DeliverPolicy};
use api::jetstream::stream::SEQUENCE_MAX;
use codec::Reader;
use store::Timestamp;
use store::stream::{Error as StoreError, StreamStore};

use super::definition::Definition;
use super::job::{Event, JobState};
use super::listing::Listing;
use super::passed::Passed;
use super::progress::{Cause, DeadLetterLog, PARKED_LISTED_MAX, Pending, Position, State, clean};
use super::replays::{ALIAS, Replays};
use super::sequences::Sequences;
use crate::snapshot::document::{
    ConsumerDocument, ConsumerState, DeadLetters, Pair, PendingDeadLetter, PendingMessage,
};

/// The delivery time of a parked message in a backup.
const NEVER_DELIVERED: Timestamp = Timestamp(0);
/// The delivery time of an imported message. Its worker is on another system, so it is due at once.
const LONG_AGO: Timestamp = Timestamp(1);

/// A consumer's state in a backup is inconsistent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DocumentError {
    /// The ack floor is above the last delivery.
    #[error("bad ack floor for consumer")]
    Floor,
    /// The replayed jobs cannot be read, or the consumer lacks explicit acks or a dead-letter subject.
    #[error("bad replayed dead letters")]
    Replays,
    /// The parked messages cannot be read.
    #[error("bad held-back messages")]
    Parked,
    /// A pending message lies behind the last delivery.
    #[error("bad pending entry, sequence [{sequence}] out of range")]
    Pending {
        /// Its sequence.
        sequence: u64,
    },
}

/// The number of parked messages that further documents may list. Documents that are in memory together share one.
#[derive(Debug)]
pub struct ListingRoom(usize);

impl Default for ListingRoom {
    fn default() -> Self {
        Self(PARKED_LISTED_MAX)
    }
}

impl ListingRoom {
    fn take(&mut self, count: usize) -> bool {
        self.0.checked_sub(count).map(|left| self.0 = left).is_some()
    }
}

/// The consumer as if the stream ended at `last`. `floor` is the reported ack floor, which can lag behind
/// the state.
pub(crate) fn document(
    config: &ConsumerConfig,
    state: &State,
    floor: Position,
    last: u64,
    room: &mut ListingRoom,
) -> ConsumerDocument {
    let mut passed = Vec::new();
    state.passed.iter().for_each(|own| own.encode(&mut passed));
    let state = match state.parked.first().filter(|_| !room.take(state.parked.len())) {
        None => listed(state, &state.parked, floor, last),
        Some(first) => {
            let mut exact = listed(state, &Sequences::default(), floor, last);
            state.parked.encode(&mut exact.held_back);
            let before = listed(state, &state.parked, floor, last.min(first - 1));
            ConsumerState { exact: Some(Box::new(exact)), ..before }
        }
    };
    ConsumerDocument { config: Some(config.clone()), state: Some(ConsumerState { passed, ..state }) }
}

impl ConsumerState {
    /// The deliveries that are no longer pending, whichever way the parked messages are written.
    pub fn finished_deliveries(&self) -> u64 {
        let state = self.exact.as_deref().unwrap_or(self);
        let delivered = state.pending.values().filter(|own| own.timestamp != NEVER_DELIVERED.0);
        state.delivered.consumer_seq.saturating_sub(delivered.count() as u64)
    }
}

/// The state up to `last`, with `parked` among the pending messages.
fn listed(state: &State, parked: &Sequences, floor: Position, last: u64) -> ConsumerState {
    let pair =
        |position: Position| Pair { consumer_seq: position.consumer, stream_seq: position.stream.min(last) };
    let waiting = state.pending.range(..=last).map(|(sequence, pending)| {
        (*sequence, PendingMessage { sequence: pending.position, timestamp: pending.at.0 })
    });
    let mut pending: BTreeMap<u64, PendingMessage> = waiting.collect();
    for sequence in parked.range(0..=last) {
        let again = PendingMessage { sequence: state.delivered.consumer, timestamp: NEVER_DELIVERED.0 };
        pending.entry(sequence).or_insert(again);
    }
    let counts = state.pending.iter().map(|(sequence, pending)| (*sequence, pending.count));
    let given_up = state.exhausted.iter().map(|(sequence, count)| (*sequence, *count));
    let again =
        counts.filter(|(_, count)| *count > 1).chain(given_up).filter(|(sequence, _)| *sequence <= last);
    let redelivered = again.map(|(sequence, count)| (sequence, u64::from(count) - 1)).collect();
    let dead_letters = state.dead_letters.as_ref().map(|log| log.document(last));
    let (delivered, ack_floor) = (pair(state.delivered), pair(floor));
    let last_per_subject_up_to = state.initial.as_ref().map(|initial| initial.up_to.min(last));
    ConsumerState {
        delivered,
        ack_floor,
        pending,
        redelivered,
        dead_letters,
        last_per_subject_up_to,
        ..ConsumerState::default()
    }
}

/// Restores a consumer whose configuration has been validated, in a stream that holds `first` to `last`.
pub(crate) fn read(
    config: &ConsumerConfig,
    document: &ConsumerState,
    (first, last): (u64, u64),
) -> Result<State, DocumentError> {
    let ConsumerState { delivered, ack_floor, pending, redelivered, dead_letters, held_back, .. } =
        document.exact.as_deref().unwrap_or(document);
    if ack_floor.consumer_seq > delivered.consumer_seq || ack_floor.stream_seq > delivered.stream_seq {
        return Err(DocumentError::Floor);
    }
    // A start beyond the end still waits for that sequence.
    let before_start = config.opt_start_seq.saturating_sub(1);
    let is_waiting = config.deliver_policy == DeliverPolicy::ByStartSequence && before_start > last;
    let stream = if is_waiting { before_start } else { delivered.stream_seq.min(last) };
    let position = Position { consumer: delivered.consumer_seq, stream };
    let mut state = State { delivered: position, applied: position.stream, ..State::default() };
    let deliveries = |sequence: &u64| {
        redelivered
            .get(sequence)
            .map_or(1, |again| u32::try_from(*again).unwrap_or(u32::MAX).saturating_add(1))
    };
    if config.ack_policy != AckPolicy::None {
        for (sequence, message) in pending.range(first..=last.max(first)) {
            if *sequence > position.stream || message.sequence > position.consumer {
                return Err(DocumentError::Pending { sequence: *sequence });
            }
            let (at, count) = (Timestamp(message.timestamp), deliveries(sequence));
            // As pending messages, the parked ones would all be redelivered at once, whatever their keys.
            if at == NEVER_DELIVERED && count == 1 && config.ack_policy == AckPolicy::Explicit {
                state.parked.insert(*sequence);
            } else {
                state.redelivered += u64::from(count > 1);
                state.pending.insert(*sequence, Pending::new(message.sequence, at, count));
            }
        }
    }
    if !held_back.is_empty() && config.ack_policy == AckPolicy::Explicit {
        let parked = Sequences::decode(&mut Reader::new(held_back)).ok_or(DocumentError::Parked)?;
        let stored = parked.range(first.max(1)..=position.stream);
        state.parked.extend(stored.filter(|sequence| !state.pending.contains_key(sequence)));
    }
    if !document.passed.is_empty() {
        let mut passed = Passed::decode(&mut Reader::new(&document.passed)).ok_or(DocumentError::Parked)?;
        passed.truncate(last);
        state.passed = Some(Box::new(passed));
    }
    for sequence in redelivered.keys().filter(|own| (first..=position.stream).contains(*own)) {
        if state.state_of(*sequence) == JobState::Absent {
            state.exhausted.insert(*sequence, deliveries(sequence));
        }
    }
    if let Some(dead_letters) = dead_letters {
        // The counter must have room to grow.
        state.dead_letters.get_or_insert_default().stored = dead_letters.stored.min(SEQUENCE_MAX);
        for (sequence, PendingDeadLetter { terminated }) in &dead_letters.pending {
            let cause = terminated.as_ref().map_or(Cause::MaxDeliver, |text| Cause::Terminated(clean(text)));
            state.apply(*sequence, &Event::GiveUp(cause));
        }
        if !dead_letters.replays.is_empty() {
            let replays = Replays::decode(&mut Reader::new(&dead_letters.replays));
            let is_possible = |own: &Replays| {
                config.ack_policy == AckPolicy::Explicit
                    && (own.jobs().is_empty() || !config.dead_letter_subject.is_empty())
            };
            state.adopt_replays(replays.filter(is_possible).ok_or(DocumentError::Replays)?);
        }
    }
    Ok(state)
}

/// Adds the stored ones among the messages of an imported consumer, each with its delivery count.
pub(crate) fn import_unfinished(
    state: &mut State,
    store: &dyn StreamStore,
    pending: &BTreeMap<u64, u32>,
    exhausted: &BTreeMap<u64, u32>,
) -> Result<(), StoreError> {
    let delivered = pending.values().filter(|count| **count > 0).count() as u64;
    let mut position = state.delivered.consumer.saturating_sub(delivered);
    state.delivered.consumer = position + delivered;
    for (&sequence, &count) in pending.iter().chain(exhausted) {
        if store.subject_of(sequence)?.is_none() {
            continue;
        }
        if exhausted.contains_key(&sequence) {
            state.exhausted.insert(sequence, count);
        } else if count == 0 {
            state.parked.insert(sequence);
        } else {
            position += 1;
            state.redelivered += u64::from(count > 1);
            state.pending.insert(sequence, Pending::new(position, LONG_AGO, count));
        }
    }
    Ok(())
}

/// Forgets the messages that the restore has left out, such as expired ones, and lists the initial values up to `up_to` again.
pub(crate) fn finish(
    definition: &Definition,
    state: &mut State,
    store: &dyn StreamStore,
    up_to: Option<u64>,
) -> Result<(), StoreError> {
    let mut missing = Vec::new();
    for sequence in state.held(0..=ALIAS - 1) {
        missing.extend(store.subject_of(sequence)?.is_none().then_some(sequence));
    }
    missing.into_iter().for_each(|sequence| _ = state.apply(sequence, &Event::Remove));
    let (next, up_to) =
        (state.delivered.stream.saturating_add(1), up_to.unwrap_or(0).min(store.state().last_sequence));
    if definition.config.deliver_policy == DeliverPolicy::LastPerSubject && next <= up_to {
        let mut listing = Listing::new(&definition.settings.filter, next..=up_to);
        listing.complete(store)?;
        state.initial = listing.initial_values(up_to).map(Box::new);
    }
    Ok(())
}

impl DeadLetterLog {
    fn document(&self, last: u64) -> DeadLetters {
        let pending = self.open.range(..=last).map(|(sequence, cause)| {
            let terminated = match cause {
                Cause::MaxDeliver => None,
                Cause::Terminated(reason) => Some(reason.to_string()),
            };
            (*sequence, PendingDeadLetter { terminated })
        });
        let mut replays = Vec::new();
        if !self.replays.is_unused() {
            self.replays.encode(&mut replays);
        }
        DeadLetters { stored: self.stored, pending: pending.collect(), replays }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::state::job::Await;

    fn config() -> ConsumerConfig {
        ConsumerConfig {
            durable_name: "C".into(),
            name: "C".into(),
            ack_policy: AckPolicy::Explicit,
            max_deliver: 3,
            ..ConsumerConfig::default()
        }
    }

    fn document(config: &ConsumerConfig, state: &State, floor: Position, last: u64) -> ConsumerDocument {
        super::document(config, state, floor, last, &mut ListingRoom::default())
    }

    fn consumer() -> State {
        let document = ConsumerState {
            delivered: Pair { consumer_seq: 9, stream_seq: 20 },
            ack_floor: Pair { consumer_seq: 2, stream_seq: 11 },
            pending: [(12, 3, 100), (15, 5, 300)]
                .map(|(sequence, number, timestamp)| {
                    (sequence, PendingMessage { sequence: number, timestamp })
                })
                .into(),
            redelivered: [(15, 1), (13, 2), (3, 7)].into(),
            ..ConsumerState::default()
        };
        read(&config(), &document, (10, 30)).unwrap()
    }

    #[test]
    fn documents_that_share_their_room_list_only_so_many_parked_messages_and_lose_none() {
        let (mut consumer, mut room) = (consumer(), ListingRoom(7));
        consumer.parked.extend([16, 17, 19]);
        for listed in [5, 5, 2, 2] {
            let state = super::document(&config(), &consumer, consumer.floor(), 30, &mut room).state.unwrap();
            assert_eq!((state.pending.len(), state.finished_deliveries()), (listed, 7));
            assert_eq!(read(&config(), &state, (10, 30)).unwrap(), consumer);
        }
    }

    #[test]
    fn a_backup_survives_a_round_trip() {
        let consumer = consumer();
        assert_eq!(consumer.floor(), Position { consumer: 2, stream: 11 });
        assert_eq!((consumer.redelivered, &*consumer.exhausted), (1, &[(13, 3)].into()));
        let document = document(&config(), &consumer, consumer.floor(), 30);
        let again = read(&config(), document.state.as_ref().unwrap(), (10, 30)).unwrap();
        assert_eq!(again, consumer);
        let json = serde_json::to_string(&document.state).unwrap();
        assert_eq!(
            json,
            r#"{"delivered":{"consumer_seq":9,"stream_seq":20},"ack_floor":{"consumer_seq":2,"stream_seq":11},"pending":{"12":{"Sequence":3,"Timestamp":100},"15":{"Sequence":5,"Timestamp":300}},"redelivered":{"13":2,"15":1}}"#
        );
    }

    #[test]
    fn messages_after_the_end_of_the_backup_are_left_out() {
        let state = document(&config(), &consumer(), Position { consumer: 2, stream: 11 }, 13).state.unwrap();
        assert_eq!((state.delivered.stream_seq, state.pending.len()), (13, 1));
        assert_eq!(state.redelivered, [(13, 2)].into());
    }

    #[test]
    fn a_start_beyond_the_end_of_the_backup_is_kept() {
        let config =
            ConsumerConfig { deliver_policy: DeliverPolicy::ByStartSequence, opt_start_seq: 500, ..config() };
        let end = Pair { consumer_seq: 0, stream_seq: 30 };
        let document = ConsumerState { delivered: end, ack_floor: end, ..ConsumerState::default() };
        let consumer = read(&config, &document, (10, 30)).unwrap();
        assert_eq!(consumer, State::starting_at(500, None));
    }

    #[test]
    fn parked_messages_are_backed_up_as_pending() {
        let mut consumer = consumer();
        consumer.apply(21, &Event::Park { is_stored: true });
        let state = document(&config(), &consumer, Position { consumer: 2, stream: 11 }, 30).state.unwrap();
        assert_eq!(state.pending[&21], PendingMessage { sequence: 9, timestamp: 0 });
    }

    #[test]
    fn with_very_many_parked_messages_only_the_extension_passes_them() {
        let (mut consumer, last) = (consumer(), 200_000);
        (21..last).for_each(|sequence| _ = consumer.apply(sequence, &Event::Park { is_stored: true }));
        consumer.apply(500, &Event::Deliver(Pending::new(10, Timestamp(7), 1), Await::Ack));
        let mut state = document(&config(), &consumer, consumer.floor(), last).state.unwrap();
        assert!(serde_json::to_vec(&state).unwrap().len() < 50_000);
        consumer.applied = last - 1;
        assert_eq!(read(&config(), &state, (10, last)).unwrap(), consumer);
        state.exact = None;
        let repeating = read(&config(), &state, (10, last)).unwrap();
        assert!((1..=last).all(|own| repeating.needs(own, false) == consumer.needs(own, false)));
    }

    #[test]
    fn a_message_that_failed_its_only_delivery_is_still_needed_after_a_restore() {
        let mut consumer = consumer();
        consumer.apply(12, &Event::Exhaust);
        let backup = document(&config(), &consumer, consumer.floor(), 30).state.unwrap();
        assert_eq!(*read(&config(), &backup, (10, 30)).unwrap().exhausted, [(12, 1), (13, 3)].into());
    }

    #[test]
    fn contradictions_are_refused() {
        let refused = |change: fn(&mut ConsumerState)| {
            let mut document =
                document(&config(), &consumer(), Position { consumer: 2, stream: 11 }, 30).state.unwrap();
            change(&mut document);
            read(&config(), &document, (10, 30)).unwrap_err()
        };
        assert_eq!(refused(|state| state.ack_floor.stream_seq = 21), DocumentError::Floor);
        assert_eq!(refused(|state| state.ack_floor.consumer_seq = 10), DocumentError::Floor);
        fn put(state: &mut ConsumerState, sequence: u64, message: PendingMessage) {
            state.pending.insert(sequence, message);
        }
        assert_eq!(
            refused(|state| put(state, 14, PendingMessage { sequence: 10, timestamp: 0 })),
            DocumentError::Pending { sequence: 14 }
        );
        assert_eq!(
            refused(|state| put(state, 21, PendingMessage { sequence: 9, timestamp: 0 })),
            DocumentError::Pending { sequence: 21 }
        );
    }
}
