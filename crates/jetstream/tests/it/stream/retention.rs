//! Acks, resets and updates of consumers remove no message or option that is still needed.

use api::jetstream::consumer::ConsumerAction;
use bytes::{Bytes, BytesMut};
use jetstream::Request;
use jetstream::command::{Command, commands};
use jetstream::effect::Effect;
use jetstream::request::{HealthDetail, Response};
use jetstream::stream::{Incoming, Input};
use serde_json::{Value, json};

use crate::stream::harness::{Bench, block};

const SECOND: i64 = 1_000_000_000;

pub(crate) fn request(bench: &mut Bench, request: Request) -> Result<(), u16> {
    bench.request(request);
    let answer = bench.settle().into_iter().find_map(|effect| match effect {
        Effect::Reply(_, answer) => Some(answer.as_ref().map(|_| ()).map_err(|error| error.err_code)),
        _ => None,
    });
    answer.unwrap()
}

pub(crate) fn put(bench: &mut Bench, config: Value) -> Result<(), u16> {
    let config = serde_json::from_value(config).unwrap();
    request(
        bench,
        Request::CreateConsumer { config, action: ConsumerAction::default(), pedantic: false, if_new: None },
    )
}

pub(crate) fn put_worker(bench: &mut Bench, mut config: Value) -> Result<(), u16> {
    (config["durable_name"], config["ack_policy"]) = ("c".into(), "explicit".into());
    put(bench, config)
}

/// Asks for a consumer as a source does.
pub(crate) fn put_source(bench: &mut Bench, inbox: &str) -> Result<(), u16> {
    put(
        bench,
        json!({"name": "m", "direct": true, "sourcing": true, "deliver_subject": inbox, "filter_subject": "s.*"}),
    )
}

/// A stream with the worker `c` and three messages.
fn filled(retention: &str) -> Bench {
    let mut bench = Bench::with(&format!(r#""retention":"{retention}""#));
    put_worker(&mut bench, json!({})).unwrap();
    (0..3).for_each(|_| bench.publish("s.x", Bytes::new(), Bytes::new(), None));
    bench.settle();
    bench
}

/// The ack subjects of the messages that `c` delivers now.
pub(crate) fn fetch(bench: &mut Bench) -> Vec<Bytes> {
    bench.pull(r#"{"batch":10,"no_wait":true}"#);
    let replies = bench.settle().into_iter().filter_map(|effect| match effect {
        Effect::Deliver(message) if message.to == "p" => Some(message.reply),
        _ => None,
    });
    replies.collect()
}

fn ack_as_worker(bench: &mut Bench) {
    let jobs = fetch(bench);
    assert_eq!(jobs.len(), 3);
    jobs.iter().for_each(|job| bench.ack(job, None, b""));
    bench.settle();
}

pub(crate) fn ack_as_source(bench: &mut Bench) {
    let inbox = bench.stream.consumer("m").unwrap().config().deliver_subject.clone().into_bytes();
    bench.world.interest.insert(inbox.clone());
    bench.stream.step(&mut bench.world, &mut bench.effects, Input::Interest(&inbox));
    let reply = bench.pass(2 * SECOND).into_iter().find_map(|effect| match effect {
        Effect::Send(request) => request.reply,
        _ => None,
    });
    let last = format!("Nats-Last-Stream: {}", bench.stream.state().last_sequence);
    let (subject, headers) = (reply.unwrap(), block(&[&last]));
    let answer = Incoming { subject: &subject, reply: None, headers: &headers, payload: b"" };
    bench.stream.step(&mut bench.world, &mut bench.effects, Input::FlowControl(answer));
    bench.settle();
}

#[test]
fn a_work_queue_keeps_a_message_until_its_worker_and_its_source_have_it() {
    for [first, second] in [[ack_as_source, ack_as_worker], [ack_as_worker, ack_as_source]] {
        let mut bench = filled("workqueue");
        put_source(&mut bench, "inbox").unwrap();
        first(&mut bench);
        assert_eq!((bench.stream.state().messages, bench.replayed().state().messages), (3, 3));
        bench.stream.follow(&mut bench.world, &mut bench.effects);
        bench.stream.lead(&mut bench.world, &mut bench.effects);
        bench.settle();
        bench.world.interest.remove(&b"inbox"[..]);
        put_source(&mut bench, "again").unwrap();
        second(&mut bench);
        assert_eq!((bench.stream.state().messages, bench.replayed().state().messages), (0, 0));
        let mut logged = bench.log.iter().flat_map(|(_, entry)| commands(entry));
        assert!(logged.any(|command| matches!(command, Ok(Command::QueueConsumer { .. }))));
    }
}

/// How many messages the worker reports as given up.
fn exhausted(bench: &mut Bench) -> u64 {
    let info = Box::new(Request::ConsumerInfo { consumer: "c".into() });
    bench.request(Request::WithHealth(info, HealthDetail::Own));
    let count = bench.settle().into_iter().find_map(|effect| match effect {
        Effect::Reply(_, Ok(Response::Consumer(info))) => Some(info.health?.exhausted.count),
        _ => None,
    });
    count.unwrap()
}

#[test]
fn only_jobs_that_ran_out_of_deliveries_count_as_exhausted() {
    let mut bench = filled("workqueue");
    put_worker(&mut bench, json!({"max_deliver": 1})).unwrap();
    put_source(&mut bench, "inbox").unwrap();
    let jobs = fetch(&mut bench);
    jobs[..2].iter().for_each(|job| bench.ack(job, None, b""));
    bench.settle();
    assert_eq!(exhausted(&mut bench), 0);
    bench.ack(&jobs[2], None, b"-NAK");
    fetch(&mut bench);
    assert_eq!(exhausted(&mut bench), 1);
}

/// Restarts on the log as it would be before cluster version 7, which has no record of finished jobs.
pub(super) fn restart_without_job_record(bench: &mut Bench) {
    for (_, entry) in &mut bench.log {
        let mut kept = BytesMut::new();
        let others = commands(entry).map(Result::unwrap).filter(|own| !matches!(own, Command::RecordJobs));
        others.for_each(|own| own.encode(&mut kept));
        *entry = kept.freeze();
    }
    bench.restart();
}

/// Such a log has an ack that another consumer still waits for as an exhaustion, and any other ack removes its message.
#[test]
fn the_acks_in_a_log_from_before_version_4_keep_their_meaning() {
    let mut bench = filled("workqueue");
    put_source(&mut bench, "inbox").unwrap();
    assert_eq!(fetch(&mut bench).len(), 3);
    let logged = bench.log.iter().flat_map(|(_, entry)| commands(entry)).flatten();
    let mut ids =
        logged.filter_map(|own| if let Command::CreateConsumer { id, .. } = own { Some(id) } else { None });
    let id = ids.next().unwrap();
    drop(ids);
    // After the header, message 1 is redelivered for the 2^32 - 1st time and exhausted, and message 2 is acknowledged.
    let (bytes, mut entry) = (b"\x01\0\0\x02\x01\0\xff\xff\xff\xff\x0f\x06\x01\x03\x02\x01", BytesMut::new());
    Command::Consumer { id, bytes }.encode(&mut entry);
    bench.log.push((bench.stream.applied() + 1, entry.freeze()));
    restart_without_job_record(&mut bench);
    assert_eq!((bench.stream.state().messages, exhausted(&mut bench)), (2, 0));
    request(&mut bench, Request::DeleteConsumer { consumer: "m".into() }).unwrap();
    assert_eq!((bench.stream.state().messages, bench.stream.state().first_sequence), (1, 3));
}

#[test]
fn a_source_whose_filter_overlaps_a_workers_can_reconnect() {
    let mut bench = filled("workqueue");
    assert_eq!(["first", "second"].map(|inbox| put_source(&mut bench, inbox)), [Ok(()); 2]);
}

#[test]
fn a_reset_beyond_the_end_removes_nothing() {
    let reset = |sequence| Request::ResetConsumer { consumer: "c".into(), sequence };
    let mut bench = filled("interest");
    request(&mut bench, reset(5)).unwrap();
    put_worker(&mut bench, json!({"max_ack_pending": 7})).unwrap();
    request(&mut bench, Request::PauseConsumer { consumer: "c".into(), until: api::Time::ZERO }).unwrap();
    request(&mut bench, reset(1)).unwrap();
    assert_eq!((fetch(&mut bench).len(), bench.replayed().state().messages), (3, 3));
    request(&mut bench, reset(4)).unwrap();
    assert_eq!(bench.stream.state().messages, 0);
}

#[test]
fn only_an_update_that_drops_a_filter_searches_for_messages_to_remove() {
    let mut bench = filled("interest");
    for (filters, searches, left) in [
        (json!(["s.x"]), true, 3),
        (json!(["s.y", "s.x"]), false, 3),
        (json!(["s.y", "s.z"]), true, 0),
        (json!([]), false, 0),
    ] {
        let earlier = bench.log.len();
        put_worker(&mut bench, json!({"filter_subjects": filters})).unwrap();
        let mut logged = bench.log[earlier..].iter().flat_map(|(_, entry)| commands(entry));
        assert_eq!(
            logged.any(|command| matches!(command, Ok(Command::UpdateConsumer { .. }))),
            searches,
            "{filters}"
        );
        assert_eq!(bench.stream.state().messages, left, "{filters}");
    }
}

#[test]
fn an_update_removes_an_extension_only_if_it_says_so() {
    let (dead, limit) = ("myelin.dev/dead-letter-subject", "myelin.dev/max-ack-pending-per-subject");
    let ordered = json!({"ordering_key": "subject"});
    for (created, mut update, key, [on, off], code) in [
        (json!({"dead_letter_subject": "d"}), json!({}), dead, ["d", ""], 20_001),
        (json!({"metadata": {dead: "d"}}), json!({}), dead, ["d", ""], 20_001),
        (json!({"max_ack_pending_per_subject": 1}), json!({}), limit, ["1", "0"], 20_004),
        (json!({"ordering_key": "subject", "metadata": {limit: "5"}}), ordered, limit, ["5", "0"], 20_004),
    ] {
        let mut bench = filled("limits");
        request(&mut bench, Request::DeleteConsumer { consumer: "c".into() }).unwrap();
        put_worker(&mut bench, created).unwrap();
        let omitting = update.clone();
        assert_eq!(put_worker(&mut bench, omitting.clone()), Err(code));
        for (value, answer) in [(on, Err(code)), (off, Ok(()))] {
            update["metadata"] = json!({key: value});
            put_worker(&mut bench, update.clone()).unwrap();
            let config = bench.stream.consumers().next().unwrap().config();
            assert_eq!(config.metadata.contains_key(key), value == on);
            assert_eq!(put_worker(&mut bench, omitting.clone()), answer);
        }
    }
}

#[test]
fn the_key_of_a_deadline_has_no_effect_where_it_cannot_have_one() {
    let mut bench = filled("limits");
    let deadline = |bench: &mut Bench, text: &str| {
        put_worker(bench, json!({"metadata": {"myelin.dev/deadline": text}}))?;
        let config = bench.stream.consumer("c").unwrap().config();
        assert_eq!(config.metadata["myelin.dev/deadline"], text);
        Ok(config.deadline.0 / SECOND)
    };
    assert_eq!(
        ["friday", "5ms", "5m", "friday", "5ms"].map(|text| deadline(&mut bench, text)),
        [Ok(0), Ok(0), Ok(300), Err(20_008), Err(20_008)]
    );
}

#[test]
fn deleting_a_reader_removes_the_jobs_that_it_held_but_not_those_that_a_reset_has_skipped() {
    for reset_to in [None, Some(3), Some(9)] {
        let mut bench = filled("workqueue");
        put_source(&mut bench, "inbox").unwrap();
        if let Some(sequence) = reset_to {
            ack_as_source(&mut bench);
            request(&mut bench, Request::ResetConsumer { consumer: "c".into(), sequence }).unwrap();
        } else {
            ack_as_worker(&mut bench);
        }
        request(&mut bench, Request::DeleteConsumer { consumer: "m".into() }).unwrap();
        assert_eq!(bench.stream.state().messages, if reset_to.is_some() { 3 } else { 0 }, "{reset_to:?}");
    }
}

#[test]
fn a_wider_filter_gets_the_unfinished_jobs_of_a_deleted_worker_but_none_that_only_waits_for_a_source() {
    let mut bench = Bench::with(r#""retention":"workqueue""#);
    put_source(&mut bench, "inbox").unwrap();
    put_worker(&mut bench, json!({"filter_subject": "s.x"})).unwrap();
    put(&mut bench, json!({"durable_name": "other", "ack_policy": "explicit", "filter_subject": "s.y"}))
        .unwrap();
    ["s.x", "s.x", "s.x", "s.y"]
        .into_iter()
        .for_each(|subject| bench.publish(subject, Bytes::new(), Bytes::new(), None));
    bench.settle();
    fetch(&mut bench)[..2].iter().for_each(|job| bench.ack(job, None, b""));
    let reply = Bytes::from_static(b"p");
    let pull = Incoming { subject: b"", reply: Some(&reply), headers: b"", payload: b"1" };
    bench.stream.step(&mut bench.world, &mut bench.effects, Input::Pull("other", pull));
    bench.settle();
    assert_eq!(bench.stream.consumer("other").unwrap().delivered().stream, 4);

    request(&mut bench, Request::DeleteConsumer { consumer: "c".into() }).unwrap();
    put(&mut bench, json!({"durable_name": "other", "ack_policy": "explicit", "filter_subject": "s.*"}))
        .unwrap();
    let other = bench.stream.consumer("other").unwrap();
    assert_eq!([1, 2, 3].map(|job| other.needs(job, b"s.x")), [false, false, true]);
    assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
}
