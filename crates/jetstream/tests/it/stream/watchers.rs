//! The initial values of `last_per_subject` consumers take little memory, and listing them does not stop the stream.

use api::ApiError;
use api::jetstream::consumer::{ConsumerAction, ConsumerInfo, DeliverPolicy};
use budget::Purpose;
use bytes::Bytes;
use jetstream::consumer::AckSubject;
use jetstream::effect::Effect;
use jetstream::stream::backup::Image;
use jetstream::stream::{Input, Setting};
use jetstream::{Outside, Request, Response};
use store::stream::Meter;
use store::stream::{Filter, work};

use crate::stream::harness::{Bench, World, block};

const STEP: u64 = 10;
/// A consumer as a key-value watch creates it, and one whose state every replica keeps.
const ORDERED: &str = r#""ack_policy":"none","mem_storage":true,"inactive_threshold":3600000000000"#;
const DURABLE: &str = r#""ack_policy":"explicit","max_ack_pending":-1,"durable_name":"NAME""#;

fn put(bench: &mut Bench, key: u64) {
    bench.publish(&format!("s.{}.{key}", key % 2), Bytes::new(), Bytes::new(), None);
}

/// A bucket in which every third key has been written twice.
fn bucket(history: u64, keys: u64) -> Bench {
    let mut bench = Bench::with(&format!(r#""allow_rollup_hdrs":true,"max_msgs_per_subject":{history}"#));
    (0..keys).chain((0..keys).step_by(3)).for_each(|key| put(&mut bench, key));
    bench.settle();
    bench.world.limits.server.turn_work = STEP * Meter::ITEM;
    bench
}

fn set_history(bench: &mut Bench, history: i64) {
    let mut config = Box::new(bench.config.clone());
    config.max_msgs_per_subject = history;
    bench.request(Request::UpdateStream { config, version: 0 });
}

fn request_watch(bench: &mut Bench, name: &str, filter: &str, kind: &str) {
    let kind = kind.replace("NAME", name);
    let config = format!(
        r#"{{"name":"{name}","deliver_policy":"last_per_subject","filter_subject":"{filter}",{kind}}}"#
    );
    let config = serde_json::from_str(&config).unwrap();
    bench.request(Request::CreateConsumer {
        config,
        action: ConsumerAction::default(),
        pedantic: false,
        if_new: None,
    });
}

fn answers(effects: Vec<Effect>) -> Vec<Result<Box<ConsumerInfo>, ApiError>> {
    let answer = |effect| match effect {
        Effect::Reply(_, Ok(Response::Consumer(info) | Response::Reset { info, .. })) => Some(Ok(info)),
        Effect::Reply(_, Err(error)) => Some(Err(error)),
        _ => None,
    };
    effects.into_iter().filter_map(answer).collect()
}

fn watch(bench: &mut Bench, name: &str, filter: &str, kind: &str) -> Result<Box<ConsumerInfo>, ApiError> {
    request_watch(bench, name, filter, kind);
    answers(bench.settle()).pop().unwrap()
}

/// The sequence and `num_pending` of the next deliveries of the consumer `c`.
fn read(bench: &mut Bench, batch: u64) -> Vec<(u64, Bytes)> {
    bench.pull(&format!(r#"{{"batch":{batch},"no_wait":true}}"#));
    let delivery = |effect| {
        let Effect::Deliver(delivery) = effect else { return None };
        let pending = delivery.reply.slice_ref(delivery.reply.rsplit(|byte| *byte == b'.').next()?);
        Some((AckSubject::parse(&delivery.reply)?.tokens?.stream_sequence, pending))
    };
    bench.settle().into_iter().filter_map(delivery).collect()
}

fn read_all(bench: &mut Bench) -> Vec<u64> {
    read(bench, 100_000).into_iter().map(|(sequence, _)| sequence).collect()
}

fn last_values(bench: &Bench, filter: &str) -> Vec<u64> {
    bench.stream.store().last_per_subject(&Filter::one(filter), u64::MAX, usize::MAX).unwrap().unwrap()
}

fn saved_bytes(bench: &Bench) -> usize {
    bench.stream.view().items().values().map(Bytes::len).sum()
}

fn charged(world: &World) -> u64 {
    world.limits.server_usage.memory.charged.get(Purpose::Clients)
}

/// Runs one turn, and commits its proposal.
fn turn(bench: &mut Bench) -> Vec<Effect> {
    bench.stream.continue_apply(&mut bench.world, &mut bench.effects);
    bench.stream.poll(&mut bench.world, &mut bench.effects, true);
    bench.held.extend(Some(bench.effects.take_entry()).filter(|entry| !entry.is_empty()));
    bench.commit();
    bench.effects.queue.drain(..).collect()
}

/// Writes, deletes or purges something.
fn change(bench: &mut Bench, keys: u64) {
    let (key, stored) = (bench.world.random() % keys, bench.stream.state());
    let subject = format!("s.{}.{key}", key % 2);
    let purge = |request: String| Request::Purge(serde_json::from_str(&request).unwrap());
    match bench.world.random() / 1_000 % 12 {
        0..=2 => {
            let sequence = bench.stream.store().subject_state(subject.as_bytes()).map_or(1, |own| own.last);
            bench.request(Request::DeleteMessage { sequence, erase: false });
        }
        3 => bench.request(purge(format!(r#"{{"filter":"{subject}"}}"#))),
        4 => bench.request(purge(format!(r#"{{"seq":{}}}"#, stored.first_sequence + 2))),
        5 => bench.publish(&subject, block(&["Nats-Rollup: sub"]), Bytes::new(), None),
        _ => put(bench, key),
    }
}

/// A replica that lists in the command, as earlier releases do, has the same state.
fn assert_replicas_agree(bench: &mut Bench) {
    let step = std::mem::replace(&mut bench.world.limits.server.turn_work, u64::MAX);
    assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
    bench.world.limits.server.turn_work = step;
}

#[test]
fn one_message_per_subject_needs_no_list_whatever_the_limit() {
    // The history before and after an update, whether a key is written then, and whether a list is needed.
    for (before, after, writes, is_listed) in [
        (1, 1, true, false),
        (1, 5, false, false),
        (1, 5, true, true),
        (5, 1, true, false),
        (5, 2, false, true),
    ] {
        let mut bench = bucket(before, 2_000);
        let saved = saved_bytes(&bench);
        set_history(&mut bench, after);
        writes.then(|| put(&mut bench, 7));
        let info = watch(&mut bench, "c", "s.1.*", DURABLE).unwrap();
        let expected = last_values(&bench, "s.1.*");
        assert_eq!((info.num_pending, info.delivered.stream_seq), (1_000, expected[0] - 1));
        let config = info.config.unwrap();
        assert_eq!((config.deliver_policy, config.opt_start_seq), (DeliverPolicy::LastPerSubject, 0));
        assert_eq!(saved_bytes(&bench) > saved + 1_000, is_listed, "history {before}, then {after}");
        assert_replicas_agree(&mut bench);
        assert_eq!(read_all(&mut bench), expected);
    }
}

#[test]
fn clients_see_the_same_wherever_the_list_is() {
    let observe = |history, kind, filter, seed, step| {
        let mut bench = bucket(history, 60);
        (bench.world.limits.server.turn_work, bench.world.random) = (step, seed);
        let mut seen = vec![format!("{:?}", watch(&mut bench, "c", filter, kind))];
        for round in 0..25 {
            if round == 3 && seed % 2 == 0 {
                seen.push(format!("{:?}", watch(&mut bench, "c", "s.0.*", kind)));
            }
            if round == 5 && seed % 3 == 0 {
                set_history(&mut bench, 3 - history as i64);
            }
            for _ in 0..3 {
                change(&mut bench, 70);
                bench.settle();
            }
            seen.push(format!("{:?}", read(&mut bench, 2)));
            bench.request(Request::ConsumerInfo { consumer: "c".into() });
            seen.push(format!("{:?}", answers(bench.settle())));
        }
        assert_replicas_agree(&mut bench);
        seen
    };
    for (seed, filter) in (1..=6).flat_map(|seed| [(seed, "s.>"), (seed, "s.0.*")]) {
        for (history, kind) in [(1, ORDERED), (1, DURABLE), (2, ORDERED), (2, DURABLE)] {
            let [short, long] = [u64::MAX, STEP].map(|step| observe(history, kind, filter, seed, step));
            for (short, long) in short.iter().zip(&long) {
                assert_eq!(short, long, "seed {seed}, history {history}, {filter}, {kind}");
            }
        }
    }
}

#[test]
fn the_stream_changes_while_its_subjects_are_listed() {
    for (seed, kind) in (1..=10).flat_map(|seed| [(seed, ORDERED), (seed, DURABLE)]) {
        let mut bench = bucket(3, 300);
        bench.world.random = seed;
        request_watch(&mut bench, "c", "s.>", kind);
        let mut turns = 0;
        while bench.stream.consumers().next().is_none() {
            (0..2).for_each(|_| change(&mut bench, 330));
            turn(&mut bench);
            turns += 1;
        }
        assert!(turns > 20, "{turns}");
        bench.settle();
        assert_replicas_agree(&mut bench);
        let delivered = read_all(&mut bench);
        assert!(last_values(&bench, "s.>").iter().all(|last| delivered.contains(last)), "seed {seed}");
        assert!(delivered.len() as u64 <= bench.stream.state().subjects + 2, "seed {seed}");
    }
}

#[test]
fn a_watcher_is_created_while_other_consumers_change_in_every_turn() {
    let mut bench = bucket(5, 300);
    request_watch(&mut bench, "c", "s.>", ORDERED);
    let is_created = (0..100).any(|number| {
        let config = format!(r#"{{"durable_name":"other{number}","ack_policy":"explicit"}}"#);
        let config = serde_json::from_str(&config).unwrap();
        bench.request(Request::CreateConsumer {
            config,
            action: ConsumerAction::default(),
            pedantic: false,
            if_new: None,
        });
        answers(turn(&mut bench)).into_iter().any(|info| info.unwrap().name == "c")
    });
    assert!(is_created);
    bench.settle();
    assert_eq!(read_all(&mut bench), last_values(&bench, "s.>"));
}

#[test]
fn a_removal_that_is_pending_at_the_end_of_a_listing_uncovers_an_older_value() {
    for (turns, kind) in (0..40).flat_map(|turns| [(turns, ORDERED), (turns, DURABLE)]) {
        // The first message is superseded by the one that is deleted.
        let mut bench = bucket(5, 300);
        let sequence = bench.stream.store().subject_state(b"s.0.0").unwrap().last;
        request_watch(&mut bench, "c", "s.>", kind);
        (0..turns).for_each(|_| drop(turn(&mut bench)));
        if bench.stream.consumers().next().is_some() {
            assert!(turns > 20, "{turns}");
            continue;
        }
        bench.request(Request::DeleteMessage { sequence, erase: false });
        bench.settle();
        assert_eq!(read_all(&mut bench), last_values(&bench, "s.>"), "after {turns} turns");
    }
}

#[test]
fn puts_are_acknowledged_in_every_turn_of_a_listing() {
    for kind in [ORDERED, DURABLE] {
        let mut bench = bucket(5, 300);
        request_watch(&mut bench, "c", "s.>", kind);
        for _ in 0..40 {
            bench.publish("s.0.0", Bytes::new(), Bytes::new(), Some("ack"));
            let is_ack = |effect: &Effect| matches!(effect, Effect::Send(send) if send.subject == "ack");
            assert!(turn(&mut bench).iter().any(is_ack) && !bench.stream.is_applying());
        }
        assert_eq!(bench.stream.consumers().count(), 1);
    }
}

#[test]
#[cfg(debug_assertions)]
fn further_watchers_with_the_same_filter_do_not_list_again() {
    let (mut bench, mut follower) = (bucket(5, 2_000), None);
    for (name, filter, lists) in [("a", "s.>", true), ("b", "s.>", false), ("c", "s.*.*", true)] {
        put(&mut bench, 1);
        watch(&mut bench, &format!("{name}-key"), "s.0.2", DURABLE).unwrap();
        let follower = follower.get_or_insert_with(|| bench.replayed());
        let before = work::total();
        assert_eq!(watch(&mut bench, name, filter, DURABLE).unwrap().num_pending, 2_000);
        let led = work::total();
        let applied = follower.applied();
        for (index, entry) in bench.log.iter().filter(|(index, _)| *index > applied) {
            follower.apply(&mut bench.world, &mut Default::default(), *index, entry);
        }
        assert_eq!([led - before >= 2_000, work::total() - led >= 2_000], [lists; 2], "{name}");
        assert_eq!(follower.view().digest(), bench.stream.view().digest());
    }
}

#[test]
fn waiting_watchers_are_answered_in_order_or_refused_at_a_stop() {
    let mut bench = bucket(5, 100);
    for (name, filter) in [("a", "s.0.*"), ("b", "s.1.*"), ("c", "s.0.2"), ("d", "s.0.*")] {
        request_watch(&mut bench, name, filter, ORDERED);
    }
    let infos = answers(bench.settle()).into_iter().map(Result::unwrap);
    let served = Vec::from_iter(infos.map(|info| format!("{} {}", info.name, info.num_pending)));
    assert_eq!(served, ["a 50", "b 50", "c 1", "d 50"]);
    request_watch(&mut bench, "e", "s.>", ORDERED);
    assert!(bench.stream.view().has_in_flight());
    bench.stream.step(&mut bench.world, &mut bench.effects, Input::Stop("test"));
    assert!(matches!(answers(bench.effects.queue.drain(..).collect())[..], [Err(_)]));
}

#[test]
fn only_a_consumer_that_ends_with_its_leader_keeps_its_list_out_of_checkpoints() {
    for (kind, is_replicated, is_saved) in
        [(ORDERED, false, false), (ORDERED, true, true), (DURABLE, false, true)]
    {
        let mut bench = bucket(5, 2_000);
        bench.stream.set(Setting::Replicated(is_replicated));
        let saved = saved_bytes(&bench);
        watch(&mut bench, "c", "s.>", kind).unwrap();
        assert_eq!(saved_bytes(&bench) > saved + 1_000, is_saved);
        // A backup lists no value, and has a restore do that only for a saved list.
        let mut encoded = Vec::new();
        bench.stream.consumers().for_each(|consumer| consumer.encode_working_state(&mut encoded));
        let document = Image::new(&mut bench.stream, true).unwrap().consumer_entry(0, 1).unwrap().payload;
        let has_end = String::from_utf8_lossy(&document).contains("up_to");
        assert_eq!((encoded.len() < 1_000, has_end), (true, is_saved));
    }
}

#[test]
fn a_list_is_charged_on_every_replica_until_it_is_read() {
    let mut bench = bucket(5, 3_000);
    watch(&mut bench, "c", "s.>", DURABLE).unwrap();
    let own = charged(&bench.world);
    assert!(own > 5 * 3_000, "{own}");
    // A follower that applies the command, and one that opens a checkpoint.
    for _ in 0..2 {
        let mut follower = bench.replayed();
        follower.settle(&bench.world);
        assert_eq!(charged(&bench.world), 2 * own);
        bench.checkpoint();
    }
    bench.request(Request::DeleteConsumer { consumer: "c".into() });
    bench.settle();
    assert_eq!(charged(&bench.world), 0);
}

#[test]
fn a_list_on_the_leader_is_charged_until_it_is_read() {
    // The values lie in two chunks of the set, which together are above the free size.
    let mut bench = Bench::with(r#""max_msgs_per_subject":5,"first_seq":62000"#);
    (0..7_000).flat_map(|key| [key, key]).for_each(|key| put(&mut bench, key));
    bench.settle();
    bench.world.limits.server.turn_work = 1_000 * Meter::ITEM;
    watch(&mut bench, "c", "s.>", ORDERED).unwrap();
    assert!((11_000..13_000).contains(&charged(&bench.world)), "{}", charged(&bench.world));
    assert_eq!((read_all(&mut bench).len(), charged(&bench.world)), (7_000, 0));
}

#[test]
fn a_list_costs_what_differs_from_all_keys() {
    let [small, large] = [2_000, 20_000].map(|keys| {
        let mut bench = Bench::with(r#""max_msgs_per_subject":5"#);
        (0..keys).chain((0..keys).step_by(keys as usize / 100)).for_each(|key| put(&mut bench, key));
        bench.settle();
        let saved = saved_bytes(&bench);
        watch(&mut bench, "c", "s.>", DURABLE).unwrap();
        let cost = charged(&bench.world) + (saved_bytes(&bench) - saved) as u64;
        bench.checkpoint();
        assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
        assert_eq!(read_all(&mut bench).len() as u64, keys);
        cost
    });
    assert!(small > 0 && large < small * 3 / 2, "{small} and {large} bytes");
}

#[test]
fn a_list_that_does_not_fit_is_refused_before_it_is_proposed() {
    let mut bench = bucket(5, 3_000);
    bench.world.limits.server.waiting_bytes_max = 100_000;
    let served =
        (0..10).take_while(|number| watch(&mut bench, &format!("w{number}"), "s.>", DURABLE).is_ok());
    assert_eq!(served.count(), 3);
    let entries = bench.log.len();
    let error = watch(&mut bench, "c", "s.>", DURABLE).unwrap_err();
    assert!(error.err_code == 10023 && error.description.contains("use a narrower filter"), "{error:?}");
    bench.request(Request::ResetConsumer { consumer: "w0".into(), sequence: 0 });
    assert_eq!(answers(bench.settle()).pop().unwrap().unwrap_err().err_code, 10023);
    assert_eq!(bench.log.len(), entries);

    // A small list is never refused.
    bench.world.limits.server.waiting_bytes_max = 1;
    watch(&mut bench, "key", "s.0.2", DURABLE).unwrap();
    bench.request(Request::ResetConsumer { consumer: "key".into(), sequence: 0 });
    answers(bench.settle()).pop().unwrap().unwrap();

    bench.world.limits.server.waiting_bytes_max = 100_000;
    bench.request(Request::DeleteConsumer { consumer: "w0".into() });
    assert_eq!(watch(&mut bench, "c", "s.>", DURABLE).unwrap().num_pending, 3_000);
}

#[test]
fn a_durable_in_memory_returns_without_a_list() {
    let mut bench = bucket(1, 9_000);
    watch(&mut bench, "c", "s.>", &format!(r#"{DURABLE},"mem_storage":true"#)).unwrap();
    bench.restart();
    bench.settle();
    assert!(saved_bytes(&bench) < 9_000);
    assert_eq!(read_all(&mut bench), last_values(&bench, "s.>"));
}
