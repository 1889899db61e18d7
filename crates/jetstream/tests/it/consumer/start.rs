//! The start of a `last_per_subject` consumer is found in bounded steps, and does not depend on their size.

use std::sync::Arc;

use api::jetstream::consumer::{ConsumerConfig, DeliverPolicy};
use api::jetstream::stream::Retention;
use jetstream::consumer::{AckSubject, Consumer, RemoveReason, Start};
use jetstream::outside::Outside;
use store::Timestamp;
use store::stream::{Filter, StreamStore};

use crate::consumer::harness::{Entry, Harness, Replica, START, World, in_step};

const MESSAGES: u64 = 600;

fn watcher(filters: &[&str]) -> ConsumerConfig {
    ConsumerConfig {
        deliver_policy: DeliverPolicy::LastPerSubject,
        filter_subjects: filters.iter().map(|filter| (*filter).to_owned()).collect(),
        max_waiting: 1,
        ..ConsumerConfig::default()
    }
}

/// A bucket with history and deleted revisions, written before the consumer was created.
fn bucket(config: &ConsumerConfig) -> Harness {
    let mut world = World::new(3);
    let mut log = Vec::new();
    for _ in 0..MESSAGES {
        let group = ["a", "a.1", "ab", "b", "b.*"][(world.random() % 5) as usize];
        let subject = format!("{group}.{}", world.random() % 40).into();
        log.push(Entry::Append {
            subject,
            headers: "".into(),
            payload: Vec::new(),
            at: Timestamp(START - 1),
        });
    }
    let remove = |_| Entry::Remove { sequence: 1 + world.random() % MESSAGES, reason: RemoveReason::Deleted };
    log.extend((0..100).map(remove));
    Harness::new(1, Retention::Limits, config, log)
}

/// Takes all steps and returns their number.
fn search(start: &mut Start, store: &dyn StreamStore, items: u64) -> u64 {
    (1..10_000).find(|_| in_step(store, items, |store| start.step(store)).unwrap()).unwrap()
}

fn delivered(harness: &mut Harness) -> Vec<u64> {
    harness.pull("in", r#"{"batch":1000,"no_wait":true}"#);
    harness.settle();
    let sequence = |reply: &[u8]| AckSubject::parse(reply).unwrap().tokens.unwrap().stream_sequence;
    harness.deliveries().iter().map(|delivery| sequence(&delivery.reply)).collect()
}

#[test]
fn steps_of_any_size_find_the_last_message_of_each_subject() {
    let filters: [&[&str]; 7] = [
        &[],
        &["a.>"],
        &["*.7"],
        &["a.1"],
        &["a.1", "a.10", "a.1.*", "b.*"],
        &["a.*", "a.>", "a.3"],
        &["c.>"],
    ];
    for (filters, allowance) in filters.into_iter().flat_map(|one| [1, 7, 10_000].map(|size| (one, size))) {
        let config = watcher(filters);
        let mut harness = bucket(&config);
        let replica = &mut harness.replica;
        let expected = replica.store.last_per_subject(replica.consumer.filter(), MESSAGES, usize::MAX);
        let expected = expected.unwrap().unwrap();
        let mut start = Start::new(&replica.store, &config).unwrap();
        assert!(search(&mut start, &replica.store, allowance) >= expected.len() as u64 / allowance);
        replica.consumer = Consumer::started("c".into(), Arc::new(config), Timestamp(START), &start);
        assert_eq!(replica.consumer.delivered().stream, expected.first().map_or(MESSAGES, |first| first - 1));
        harness.with(|consumer, ctx| consumer.lead(ctx));
        assert_eq!(delivered(&mut harness), expected, "{filters:?} in steps of {allowance}");

        let mut start = harness.replica.consumer.begin_reset(&harness.replica.store, 500).unwrap();
        search(&mut start, &harness.replica.store, allowance);
        harness.with(|consumer, ctx| consumer.finish_reset(ctx, start));
        let later = Vec::from_iter(expected.into_iter().filter(|sequence| *sequence >= 500));
        // With nothing listed, a reset consumer delivers every later message.
        if !later.is_empty() {
            assert_eq!(delivered(&mut harness), later, "{filters:?} in steps of {allowance}");
        }
    }
}

#[test]
fn a_narrow_filter_does_not_pay_for_the_other_subjects() {
    let config = watcher(&["a.1", "ab.2", "a.1.>"]);
    let store = bucket(&config).replica.store;
    assert!(store.state().subjects > 150);
    assert_eq!(search(&mut Start::new(&store, &config).unwrap(), &store, 42), 1);
}

#[test]
fn a_new_filter_is_applied_to_the_undelivered_messages_in_steps() {
    let mut harness = bucket(&watcher(&[]));
    harness.pull("in", "20");
    harness.turn();
    assert_eq!(harness.deliveries().len(), 20);
    let Replica { consumer, store, .. } = &harness.replica;
    let mut expected = store.last_per_subject(&Filter::one("b.>"), MESSAGES, usize::MAX).unwrap().unwrap();
    expected.retain(|sequence| *sequence > consumer.delivered().stream);
    let mut update = consumer.begin_update(watcher(&["b.>"]).into());
    let steps = (1..1_000).find(|_| in_step(store, 10, |store| update.step(store)).unwrap());
    assert_eq!(steps, Some(store.state().subjects.div_ceil(10)));
    harness.with(|consumer, ctx| consumer.finish_update(ctx, update));
    assert_eq!(delivered(&mut harness), expected);
}
