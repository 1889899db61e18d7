//! Consumers within their stream: which commands are urgent, checkpoints, and notifications.

use api::jetstream::consumer::ConsumerAction;
use bytes::Bytes;
use jetstream::Request;
use jetstream::effect::Effect;
use jetstream::stream::Input;

use crate::stream::bounds::answers_with;
use crate::stream::harness::Bench;

fn bench(stream: &str) -> Bench {
    let mut bench = Bench::new(serde_json::from_str(stream).unwrap());
    bench.settle();
    bench
}

pub(crate) fn create(bench: &mut Bench, config: &str) {
    let config = serde_json::from_str(config).unwrap();
    bench.request(Request::CreateConsumer {
        config,
        action: ConsumerAction::default(),
        pedantic: false,
        if_new: None,
    });
    bench.settle();
}

/// Delivers two messages through a push consumer, and returns their ack subjects.
fn delivered(bench: &mut Bench) -> [Bytes; 2] {
    delivered_by(bench, r#"{"durable_name":"c","ack_policy":"explicit","deliver_subject":"p"}"#)
}

fn delivered_by(bench: &mut Bench, consumer: &str) -> [Bytes; 2] {
    create(bench, consumer);
    bench.publish("s", Bytes::new(), Bytes::from_static(b"x"), None);
    bench.publish("s", Bytes::new(), Bytes::from_static(b"y"), None);
    let effects = bench.settle();
    let replies = effects.into_iter().filter_map(|effect| match effect {
        Effect::Deliver(deliver) => Some(deliver.reply),
        _ => None,
    });
    <[Bytes; 2]>::try_from(replies.collect::<Vec<_>>()).unwrap()
}

#[test]
fn only_commands_with_a_waiting_client_are_urgent() {
    let mut limits = bench(r#"{"name":"S","subjects":["s"],"storage":"file","num_replicas":1}"#);
    let [first, second] = delivered(&mut limits);
    let mut awaited = |act: &dyn Fn(&mut Bench)| {
        limits.effects.awaited = false;
        act(&mut limits);
        limits.settle();
        limits.effects.awaited
    };
    assert!(!awaited(&|bench| bench.ack(&first, None, b"")));
    assert!(!awaited(&|bench| bench.ack(&second, None, b"-NAK")));
    assert!(awaited(&|bench| bench.ack(&second, Some(&Bytes::from_static(b"r")), b"+ACK")));
    assert!(awaited(&|bench| bench.publish("s", Bytes::new(), Bytes::new(), Some("r"))));
    assert!(awaited(&|bench| bench.request(Request::DeleteConsumer { consumer: "c".into() })));
}

#[test]
fn confirming_a_repeated_ack_makes_its_pending_command_urgent() {
    let mut limits = bench(r#"{"name":"S","subjects":["s"],"storage":"file","num_replicas":1}"#);
    let [first, _] = delivered(&mut limits);
    (limits.holding, limits.effects.awaited) = (true, false);
    limits.ack(&first, None, b"");
    limits.settle();
    assert!(!limits.effects.awaited);
    limits.ack(&first, Some(&Bytes::from_static(b"r")), b"");
    limits.settle();
    assert!(limits.effects.awaited);
}

#[test]
fn acks_that_remove_messages_are_urgent() {
    let mut queue =
        bench(r#"{"name":"S","subjects":["s"],"storage":"file","num_replicas":1,"retention":"workqueue"}"#);
    let [first, _] = delivered(&mut queue);
    queue.effects.awaited = false;
    queue.ack(&first, None, b"");
    queue.settle();
    assert!(queue.effects.awaited);
}

#[test]
fn a_stopped_stream_neither_records_nor_confirms_acks() {
    let mut limits = bench(r#"{"name":"S","subjects":["s"],"storage":"file","num_replicas":1}"#);
    let [first, second] = delivered(&mut limits);
    limits.stream.step(&mut limits.world, &mut limits.effects, Input::Stop("disk is gone"));
    let (confirmation, proposed) = (Bytes::from_static(b"r"), limits.log.len());
    // A repeated ack is not confirmed either, since the first was never stored.
    for ack in [&first, &second, &first, &second] {
        limits.ack(ack, Some(&confirmation), b"");
        let effects = limits.settle();
        let is_told = |effect: &Effect| matches!(effect, Effect::Send(send) if send.subject == confirmation);
        assert!(!effects.iter().any(is_told), "{effects:?}");
    }
    assert_eq!(limits.log.len(), proposed);
}

#[test]
fn a_checkpoint_removes_deleted_consumers() {
    let mut bench = bench(r#"{"name":"S","subjects":["s"],"storage":"file","num_replicas":1}"#);
    create(&mut bench, r#"{"durable_name":"saved","ack_policy":"explicit"}"#);
    create(&mut bench, r#"{"durable_name":"kept","ack_policy":"explicit"}"#);
    bench.checkpoint();
    create(&mut bench, r#"{"durable_name":"brief","ack_policy":"explicit"}"#);
    for name in ["saved", "brief"] {
        bench.request(Request::DeleteConsumer { consumer: name.into() });
        bench.settle();
    }
    bench.checkpoint();
    bench.restart();
    assert_eq!(bench.stream.consumers().map(|consumer| consumer.name()).collect::<Vec<_>>(), ["kept"]);
}

#[test]
fn a_consumer_is_notified_of_removals_under_its_earlier_filter() {
    for restart in [false, true] {
        let mut bench = bench(r#"{"name":"S","subjects":["s.*"],"storage":"file","num_replicas":1}"#);
        // Enough consumers for the trie to be used.
        for number in 0..10 {
            create(&mut bench, &format!(r#"{{"durable_name":"c{number}","filter_subject":"s.other"}}"#));
        }
        let config = |filter| {
            format!(
                r#"{{"durable_name":"c","ack_policy":"explicit","deliver_subject":"p","filter_subject":"{filter}"}}"#
            )
        };
        create(&mut bench, &config("s.1"));
        bench.publish("s.1", Bytes::new(), Bytes::from_static(b"x"), None);
        bench.settle();
        create(&mut bench, &config("s.2"));
        if restart {
            bench.checkpoint();
            bench.restart();
            bench.settle();
        }
        let floor = |bench: &Bench| bench.stream.consumer("c").unwrap().ack_floor().stream;
        assert_eq!(floor(&bench), 0);
        bench.request(Request::DeleteMessage { sequence: 1, erase: false });
        bench.settle();
        assert_eq!(floor(&bench), 1, "restart: {restart}");
    }
}

#[test]
fn waiting_consumers_get_a_message_among_many_idle_ones() {
    for waiting in [3_usize, 60] {
        let mut bench = bench(r#"{"name":"S","subjects":["s.*"],"storage":"file","num_replicas":1}"#);
        for number in 0..waiting {
            let filter = if number % 2 == 0 { "s.*" } else { "s.x" };
            let config = format!(
                r#"{{"durable_name":"w{number}","ack_policy":"explicit","deliver_subject":"p{number}","filter_subject":"{filter}"}}"#
            );
            bench.world.interest.insert(format!("p{number}").into_bytes());
            create(&mut bench, &config);
            create(&mut bench, &format!(r#"{{"durable_name":"i{number}","ack_policy":"explicit"}}"#));
        }
        let mut receivers = |subject: &str| {
            bench.publish(subject, Bytes::new(), Bytes::new(), None);
            let delivered = |effect: &Effect| matches!(effect, Effect::Deliver(_));
            bench.settle().iter().filter(|effect| delivered(effect)).count()
        };
        assert_eq!([receivers("s.x"), receivers("s.y")], [waiting, waiting.div_ceil(2)]);
    }
}

const IN_MEMORY: &str =
    r#"{"durable_name":"c","ack_policy":"explicit","deliver_subject":"p","mem_storage":true}"#;

#[test]
fn a_restart_keeps_the_acks_and_unacknowledged_messages_of_a_memory_consumer() {
    for retention in ["workqueue", "interest"] {
        let mut bench = Bench::with(&format!(r#""retention":"{retention}""#));
        let [first, _] = delivered_by(&mut bench, IN_MEMORY);
        bench.checkpoint();
        bench.ack(&first, None, b"");
        bench.settle();
        bench.restart();
        bench.settle();
        let state = bench.stream.state();
        assert_eq!((state.first_sequence, state.messages, bench.stream.consumers().count()), (2, 1, 1));
    }
}

#[test]
fn a_memory_consumer_keeps_its_state_on_the_last_member_of_a_replicated_stream() {
    for (replicas, floor) in [(1, 0), (3, 1)] {
        let mut bench = bench(&format!(r#"{{"name":"S","subjects":["s"],"num_replicas":{replicas}}}"#));
        let [first, _] = delivered_by(&mut bench, IN_MEMORY);
        bench.ack(&first, None, b"");
        bench.settle();
        bench.restart();
        bench.settle();
        let floors = bench.stream.consumers().map(|consumer| consumer.ack_floor().stream);
        assert_eq!(Vec::from_iter(floors), [floor], "{replicas} replicas");
    }
}

#[test]
fn a_deleted_consumer_stays_deleted_when_a_memory_consumer_reuses_its_name() {
    let mut bench = Bench::with(r#""retention":"limits""#);
    delivered(&mut bench);
    bench.checkpoint();
    bench.request(Request::DeleteConsumer { consumer: "c".into() });
    create(&mut bench, IN_MEMORY);
    bench.checkpoint();
    bench.restart();
    bench.settle();
    let configs = bench.stream.consumers().map(|consumer| consumer.config().mem_storage);
    assert_eq!(Vec::from_iter(configs), [true]);
}

#[test]
fn an_interest_stream_drops_messages_before_the_start_of_its_consumers() {
    let mut bench = Bench::with(r#""retention":"interest""#);
    let late = r#"{"durable_name":"c","ack_policy":"explicit","deliver_policy":"by_start_sequence","opt_start_seq":4}"#;
    create(&mut bench, late);
    (0..5).for_each(|_| bench.publish("s.a", Bytes::new(), Bytes::new(), None));
    bench.settle();
    assert_eq!((bench.stream.state().first_sequence, bench.stream.state().messages), (4, 2));
}

#[test]
fn a_waiting_pull_survives_a_handover_unless_the_importer_does_not_lead() {
    for leads in [true, false] {
        let mut bench = Bench::with(r#""retention":"limits""#);
        create(&mut bench, r#"{"durable_name":"c","ack_policy":"explicit"}"#);
        bench.pull("1");
        let handover = bench.stream.export_handover(&mut bench.world, &mut bench.effects);
        let mut effects = bench.settle();
        bench.stream.follow(&mut bench.world, &mut bench.effects);
        if leads {
            bench.stream.lead(&mut bench.world, &mut bench.effects);
        }
        bench.stream.import_handover(&mut bench.world, &mut bench.effects, &handover).unwrap();
        bench.publish("s.a", Bytes::new(), Bytes::new(), None);
        effects.extend(bench.settle());
        let deliveries = effects.iter().filter(|effect| matches!(effect, Effect::Deliver(_))).count();
        assert_eq!((deliveries, answers_with(&effects, "409")), if leads { (1, 0) } else { (0, 1) });
    }
}

#[test]
fn a_message_held_under_an_earlier_filter_goes_with_its_consumer() {
    let consumer = || "c".into();
    for request in [
        Request::DeleteConsumer { consumer: consumer() },
        Request::ResetConsumer { consumer: consumer(), sequence: 0 },
    ] {
        let mut bench = Bench::with(r#""retention":"interest""#);
        let config = |filter| {
            format!(
                r#"{{"durable_name":"c","ack_policy":"explicit","dead_letter_subject":"dead","filter_subject":"{filter}"}}"#
            )
        };
        create(&mut bench, &config("s.old"));
        bench.publish("s.old", Bytes::new(), Bytes::new(), None);
        bench.pull("1");
        for effect in bench.settle() {
            if let Effect::Deliver(delivery) = effect {
                bench.ack(&delivery.reply, None, b"+TERM");
            }
        }
        create(&mut bench, &config("s.new"));
        assert_eq!(bench.stream.state().messages, 1);
        // One entry has to do it, because the leader may fail before it proposes another.
        bench.holding = true;
        bench.request(request);
        bench.settle();
        bench.commit();
        bench.settle();
        assert_eq!(bench.stream.state().messages, 0);
        assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
    }
}
