//! Single rules that the scripts and models do not cover.

use std::time::Duration;

use api::duration::Nanos;
use api::jetstream::consumer::{AckPolicy, ConsumerConfig, DeliverPolicy};
use api::jetstream::stream::Retention;
use jetstream::consumer::{Consumer, FormatError, Leader, RemoveReason, StateError};
use jetstream::effect::Effect;
use store::stream::Meter;

use crate::consumer::harness::{Entry, Harness, Replica, World};

fn explicit() -> ConsumerConfig {
    ConsumerConfig {
        durable_name: "c".into(),
        ack_policy: AckPolicy::Explicit,
        ack_wait: Nanos::from_secs(1),
        max_waiting: 512,
        ..ConsumerConfig::default()
    }
}

fn filled(config: &ConsumerConfig, messages: u64) -> Harness {
    let empty = Harness::new(1, Retention::WorkQueue, config, Vec::new());
    let log = (0..messages).map(|_| empty.append_entry("a", b"x")).collect();
    Harness::new(1, Retention::WorkQueue, config, log)
}

fn sent_to(effects: &[Effect], to: &str) -> usize {
    let matches = |effect: &&Effect| matches!(effect, Effect::Send(send) if send.subject == to.as_bytes());
    effects.iter().filter(matches).count()
}

#[test]
fn confirmation_waits_for_the_command() {
    let mut harness = filled(&explicit(), 1);
    harness.pull("in", "1");
    harness.settle();
    let reply = harness.deliveries().remove(0).reply;
    harness.ack(&reply, b"+ACK", Some("sure"));
    harness.ack(&reply, b"+ACK", Some("sure"));
    harness.turn();
    assert_eq!(sent_to(&harness.effects(), "sure"), 0);
    assert!(harness.replica.consumer.needs(1, b"a"));
    // A repeated ack also waits for the command in flight.
    harness.ack(&reply, b"+ACK", Some("sure"));
    harness.turn();
    assert_eq!(sent_to(&harness.effects(), "sure"), 0);
    harness.apply_all();
    assert_eq!(sent_to(&harness.effects(), "sure"), 3);
    assert!(!harness.replica.consumer.needs(1, b"a"));
    assert!(harness.replica.acked.contains(&1));
    harness.ack(&reply, b"+ACK", Some("sure"));
    assert_eq!(sent_to(&harness.effects(), "sure"), 1);
}

#[test]
fn a_backup_counts_the_dead_letters_that_its_leader_has_stored() {
    let mut harness = filled(&ConsumerConfig { dead_letter_subject: "dead".into(), ..explicit() }, 1);
    harness.pull("in", "1");
    harness.settle();
    let reply = harness.deliveries().remove(0).reply;
    for (subject, body) in [(&reply[..], &b"+TERM"[..]), CONFIRMATION] {
        harness.ack(subject, body, None);
        harness.settle();
    }
    let consumer = &harness.replica.consumer;
    let letters = consumer.document(consumer.ack_floor(), 1).state.unwrap().dead_letters.unwrap();
    assert_eq!((letters.stored, letters.pending.len()), (1, 0));
}

/// Retention must not depend on uncommitted deliveries, which followers do not know.
#[test]
fn without_acks_a_message_is_needed_until_its_delivery_is_applied() {
    let config = ConsumerConfig {
        durable_name: "c".into(),
        deliver_policy: DeliverPolicy::LastPerSubject,
        max_waiting: 512,
        ..ConsumerConfig::default()
    };
    let empty = Harness::new(1, Retention::Interest, &config, Vec::new());
    let log = ["b", "a", "a", "a"].map(|subject| empty.append_entry(subject, b"x")).to_vec();
    for delivered in ["1", "2"] {
        let mut harness = Harness::new(1, Retention::Interest, &config, log.clone());
        let needs =
            |harness: &Harness| [1, 2, 3, 4].map(|sequence| harness.replica.consumer.needs(sequence, b"a"));
        assert_eq!(needs(&harness), [true, false, false, true]);
        harness.pull("in", delivered);
        harness.turn();
        assert_eq!(harness.deliveries().len().to_string(), delivered);
        assert_eq!(needs(&harness), [true, false, false, true]);
        harness.apply_all();
        assert_eq!(needs(&harness), [false, false, false, delivered == "1"]);
    }
}

#[test]
fn an_uncommitted_ack_in_a_released_checkpoint_is_proposed_again() {
    let mut harness = filled(&explicit(), 3);
    harness.replica.consumer = Consumer::restore(&released_state()).unwrap();
    harness.with(|consumer, ctx| consumer.lead(ctx));
    assert!(harness.replica.consumer.needs(2, b"a"));
    harness.settle();
    assert!(harness.replica.acked.contains(&2) && !harness.replica.consumer.needs(2, b"a"));
    assert!(harness.replica.consumer.needs(3, b"a"));
}

#[test]
fn budget_bounds_a_turn_and_says_that_more_is_left() {
    let mut harness = filled(&explicit(), 10);
    harness.budget = 4 * Meter::cost_of_message(0);
    harness.pull("in", "10");
    assert!(harness.turn());
    assert_eq!(harness.deliveries().len(), 4);
    assert!(harness.turn());
    assert!(!harness.turn());
    assert_eq!(harness.deliveries().len(), 6);
    harness.budget = 1;
    assert!(!harness.turn());
}

#[test]
fn a_new_leader_indexes_the_keys_of_held_messages_within_the_budget_of_each_turn() {
    const BUDGET: u64 = 10;
    for (ordering_key, messages) in
        [("subject", 100), ("subject", 1_000), ("tokens:1", 100), ("header:Id", 100)]
    {
        let config = ConsumerConfig {
            ordering_key: ordering_key.into(),
            max_ack_pending_per_subject: 1,
            ..explicit()
        };
        let mut harness = filled(&config, messages);
        harness.pull("first", "2");
        harness.settle();
        assert_eq!(harness.deliveries().len(), 1);
        harness.with(|consumer, ctx| consumer.step_down(ctx));
        harness.with(|consumer, ctx| consumer.lead(ctx));
        harness.budget = BUDGET * Meter::cost_of_message(0);
        harness.pull("next", "2");
        let full_turns = std::iter::repeat_with(|| harness.turn()).take_while(|has_more| *has_more).count();
        assert_eq!(full_turns as u64, messages / BUDGET, "{ordering_key}");
        harness.settle();
        assert!(harness.deliveries().is_empty(), "the key is still busy");
        harness.ack(b"$JS.ACK.S.c.1.1.1.0.0", b"+ACK", None);
        harness.settle();
        assert_eq!(harness.deliveries().len(), 1);
    }
}

#[test]
fn one_command_a_turn_however_many_messages() {
    let mut harness = filled(&explicit(), 1_000);
    harness.pull("in", "1000");
    harness.turn();
    let commands: Vec<usize> = harness
        .log
        .iter()
        .filter_map(|entry| if let Entry::Command(command) = entry { Some(command.len()) } else { None })
        .collect();
    assert_eq!(commands.len(), 1);
    assert!(commands[0] < 32, "{} bytes for a run of deliveries", commands[0]);
}

#[test]
fn idle_consumer_is_small() {
    assert!(size_of::<Consumer>() <= 640, "{}", size_of::<Consumer>());
}

#[test]
fn acknowledged_messages_leave_no_deadlines() {
    let mut harness = filled(&explicit(), 0);
    for _ in 0..50 {
        for _ in 0..200 {
            let entry = harness.append_entry("a", b"x");
            harness.log.push(entry);
        }
        harness.apply_all();
        harness.pull("in", "200");
        harness.settle();
        for deliver in harness.deliveries() {
            harness.ack(&deliver.reply, b"", None);
        }
        harness.settle();
    }
    // Only stale deadlines are left, and they expire with the ack wait.
    harness.advance(Duration::from_secs(2));
    assert_eq!(harness.replica.consumer.leader().and_then(Leader::poll_timeout), None);
}

#[test]
fn acknowledgements_from_the_last_to_the_first_all_count() {
    const MESSAGES: u64 = 100_000;
    let config = ConsumerConfig { max_ack_pending: -1, ..explicit() };
    let mut harness = filled(&config, MESSAGES);
    harness.pull("in", &MESSAGES.to_string());
    harness.settle();
    let mut replies: Vec<_> = harness.deliveries().into_iter().map(|deliver| deliver.reply).collect();
    replies.reverse();
    for reply in &replies {
        harness.ack(reply, b"", None);
    }
    harness.settle();
    assert_eq!(harness.replica.consumer.ack_floor().stream, MESSAGES);
    assert_eq!(harness.replica.acked.len() as u64, MESSAGES);
}

/// A consumer with something in every part of its state.
fn busy() -> Harness {
    let mut harness = filled(&ConsumerConfig { max_deliver: 2, ..explicit() }, 9);
    harness.pull("in", "3");
    harness.settle();
    harness.ack(b"$JS.ACK.S.c.1.1.1.0.0", b"-NAK", None);
    harness.pull("in", "1");
    harness.settle();
    harness.ack(b"$JS.ACK.S.c.2.1.4.0.0", b"-NAK", None);
    harness.ack(b"$JS.ACK.S.c.1.2.2.0.0", b"+ACK", None);
    harness.turn();
    harness
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A state of version 1, which must stay readable.
const STATE_1: &str = "01016380c0a8ca9a3aa6017b2264757261626c655f6e616d65223a2263222c2264656c697665725f706f6c6963\
    79223a22616c6c222c2261636b5f706f6c696379223a226578706c69636974222c2261636b5f77616974223a31\
    3030303030303030302c226d61785f64656c69766572223a322c227265706c61795f706f6c696379223a22696e\
    7374616e74222c226d61785f77616974696e67223a3531322c226e756d5f7265706c69636173223a307d040300\
    0001030680c0a8ca9a3a0101010200010200";

#[test]
fn states_survive_a_round_trip_and_damage_is_detected() {
    let state = busy().replica.state();
    let restored = Consumer::restore(&state).unwrap();
    let mut again = Vec::new();
    restored.encode_state(&mut again);
    assert_eq!(hex(&state), hex(&again));
    let metadata = [("Key".to_owned(), "v".repeat(130_000))].into();
    let large = filled(&ConsumerConfig { metadata, ..explicit() }, 0).replica;
    assert_eq!(Consumer::restore(&large.state()).unwrap().config(), large.consumer.config());
    for length in 0..state.len() {
        assert!(Consumer::restore(&state[..length]).is_err(), "cut at {length}");
    }
    let mut longer = state.clone();
    longer.push(0);
    assert!(matches!(Consumer::restore(&longer), Err(StateError::Format(FormatError::Damaged { .. }))));
    let mut newer = state;
    newer[0] = 6;
    assert!(matches!(
        Consumer::restore(&newer),
        Err(StateError::Format(FormatError::Version { found: 6, .. }))
    ));
}

fn released_state() -> Vec<u8> {
    (0..STATE_1.len() / 2)
        .map(|index| u8::from_str_radix(&STATE_1[2 * index..2 * index + 2], 16).unwrap())
        .collect()
}

#[test]
fn states_of_version_1_stay_readable() {
    let bytes = released_state();
    let restored = Consumer::restore(&bytes).unwrap();
    assert_eq!((restored.name(), restored.config().durable_name.as_str()), ("c", "c"));
    assert_eq!(restored.delivered().consumer, 4);
    assert_eq!(restored.ack_floor().stream, 2);
    let mut encoded = Vec::new();
    restored.encode_state(&mut encoded);
    assert_eq!(hex(&encoded), STATE_1);
}

#[test]
fn replicas_agree_on_a_message_that_is_removed_while_it_is_being_parked() {
    let config = ConsumerConfig { max_ack_pending_per_subject: 1, ..explicit() };
    let mut harness = filled(&config, 2);
    let before = harness.log.clone();
    harness.log.push(Entry::Remove { sequence: 2, reason: RemoveReason::Deleted });
    harness.pull("in", "2");
    harness.turn();
    harness.apply_all();
    assert_eq!(harness.replica.consumer.delivered().stream, 2);
    let mut world = World::new(0);
    let mut replica = Replica::new(harness.retention, &config, &before);
    for entry in &harness.log[before.len()..] {
        replica.apply(&mut world, entry, false);
    }
    assert_eq!(hex(&replica.state()), hex(&harness.replica.state()));
}

#[test]
fn an_ack_for_exhausted_and_removed_messages_moves_the_floor_of_replicas() {
    let config = ConsumerConfig { ack_policy: AckPolicy::All, max_deliver: 1, ..explicit() };
    let mut harness = filled(&config, 2);
    let before = harness.log.clone();
    harness.pull("in", "3");
    harness.settle();
    let reply = harness.deliveries().remove(1).reply;
    harness.advance(Duration::from_secs(2));
    harness.log.extend([1, 2].map(|sequence| Entry::Remove { sequence, reason: RemoveReason::Limits }));
    harness.settle();
    assert_eq!(harness.replica.consumer.ack_floor().stream, 0);
    harness.ack(&reply, b"+ACK", None);
    harness.settle();
    let (mut world, mut replica) = (World::new(0), Replica::new(harness.retention, &config, &before));
    for entry in &harness.log[before.len()..] {
        replica.apply(&mut world, entry, false);
    }
    assert_eq!([harness.replica.consumer.ack_floor().stream, replica.consumer.ack_floor().stream], [2, 2]);
}

/// The subject and body with which a stream confirms the dead letter of the first message.
const CONFIRMATION: (&[u8], &[u8]) = (b"$JS.ACK.S.c.0.1.1.0.0", br#"{"stream":"D","seq":1,"kept":true}"#);

/// One terminated message whose dead letter is in flight.
fn given_up() -> (ConsumerConfig, Harness) {
    let config = ConsumerConfig { dead_letter_subject: "dead".into(), ..explicit() };
    let mut harness = filled(&config, 1);
    harness.pull("in", "1");
    harness.settle();
    let reply = harness.deliveries().remove(0).reply;
    harness.ack(&reply, b"+TERM no", None);
    harness.settle();
    (config, harness)
}

#[test]
fn a_checkpoint_keeps_a_dead_letter_until_its_confirmation_is_applied() {
    for (subject, body) in [(&b"$JS.ACK.S.c.1.1.1.0.0"[..], &b"+ACK"[..]), CONFIRMATION] {
        let (config, mut harness) = given_up();
        let open = hex(&harness.replica.state());
        harness.ack(subject, body, None);
        harness.turn();
        // The stream keeps the message until the commit, so a consumer restored from a checkpoint must keep
        // it too.
        assert_eq!(hex(&harness.replica.state()), open);
        let restored = Consumer::restore(&harness.replica.state()).unwrap();
        assert_eq!((restored.delivered().stream, restored.ack_floor().stream), (1, 0));
        harness.apply_all();
        assert_ne!(hex(&harness.replica.state()), open);
        let mut world = World::new(0);
        let mut replica = Replica::new(harness.retention, &config, &harness.log[..1]);
        harness.log[1..].iter().for_each(|entry| replica.apply(&mut world, entry, false));
        assert_eq!(hex(&replica.state()), hex(&harness.replica.state()));
    }
}

#[test]
fn a_stepdown_discards_an_uncommitted_dead_letter_confirmation() {
    let (config, mut harness) = given_up();
    let open = hex(&harness.replica.state());
    harness.ack(b"$JS.ACK.S.c.1.1.1.0.0", b"+ACK", None);
    harness.turn();
    harness.with(|consumer, ctx| consumer.step_down(ctx));
    assert_eq!(hex(&harness.replica.state()), open);
    // The command in flight commits under the next leader.
    let entry = harness.log[harness.replica.applied].clone();
    harness.replica.apply(&mut harness.world, &entry, false);
    let mut world = World::new(0);
    let mut replica = Replica::new(harness.retention, &config, &harness.log[..1]);
    harness.log[1..].iter().for_each(|entry| replica.apply(&mut world, entry, false));
    assert_eq!(hex(&replica.state()), hex(&harness.replica.state()));
}

/// A crash has lost the delivery of a message, and the filter has changed since.
#[test]
fn a_termination_that_cannot_produce_its_dead_letter_is_not_confirmed() {
    let config = ConsumerConfig { dead_letter_subject: "dead".into(), ..explicit() };
    let letters = |filter: &str| ConsumerConfig { filter_subject: filter.into(), ..config.clone() };
    let empty = Harness::new(1, Retention::Limits, &config, Vec::new());
    let log: Vec<Entry> = ["a", "b"].map(|subject| empty.append_entry(subject, b"x")).into();
    for is_remembered in [true, false] {
        let mut harness = Harness::new(1, Retention::Limits, &letters("a"), log.clone());
        harness.pull("in", "1");
        harness.turn();
        let reply = harness.deliveries().remove(0).reply;
        if !is_remembered {
            harness = Harness::new(1, Retention::Limits, &letters("a"), log.clone());
        }
        harness.log.push(Entry::Update(letters("b").into()));
        harness.apply_all();
        harness.pull("in", "1");
        harness.settle();
        assert_eq!(harness.deliveries().len(), 1);
        harness.ack(&reply, b"+TERM", Some("sure"));
        harness.settle();
        let effects = harness.effects();
        let told = usize::from(is_remembered);
        assert_eq!((sent_to(&effects, "sure"), sent_to(&effects, "dead")), (told, told));
    }
}

#[test]
fn removal_of_a_message_that_was_given_up_goes_into_the_next_checkpoint() {
    let mut harness = filled(&ConsumerConfig { max_deliver: 1, ..explicit() }, 1);
    harness.pull("in", "1");
    harness.settle();
    harness.ack(b"$JS.ACK.S.c.1.1.1.0.0", b"-NAK", None);
    harness.settle();
    let before = harness.replica.state();
    harness.replica.consumer.take_dirty();
    harness.log.push(Entry::Remove { sequence: 1, reason: RemoveReason::Deleted });
    harness.apply_all();
    assert_ne!(hex(&harness.replica.state()), hex(&before));
    assert!(harness.replica.consumer.take_dirty());
}
