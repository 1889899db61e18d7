//! Imports into a staged stream: the parts of an unfinished one, and the job record of a work queue.

use api::jetstream::staging::Import;
use api::jetstream::stream::{Storage, StreamConfig};
use jetstream::Request;
use jetstream::effect::Effect;
use jetstream::limits::{AccountLimits, TierLimits};
use jetstream::stream::backup;
use serde_json::{Value, json};

use crate::stream::harness::Bench;
use crate::stream::tenants::Tenants;

const SECOND: i64 = 1_000_000_000;
const PART: usize = 1000;

fn staged() -> Bench {
    Bench::with(r#""metadata":{"_myelin.staged":"1"}"#)
}

/// Sends one of ten parts, and returns the error code of the answer.
fn send_part(bench: &mut Bench, number: usize) -> Option<u32> {
    let part = Import::Part { id: 1, offset: number * PART, total: 10 * PART, text: " ".repeat(PART) };
    bench.request(Request::Import { import: Box::new(part), payload_max: 1 << 20 });
    match &bench.settle()[..] {
        [Effect::Reply(_, answer)] => answer.as_ref().err().map(|error| error.err_code.into()),
        other => panic!("{other:?}"),
    }
}

/// Bytes of working memory and of the account's storage.
fn charged(bench: &Bench) -> (u64, u64) {
    let limits = &bench.world.limits;
    (
        limits.server_usage.memory.charged.get(budget::Purpose::Clients),
        limits.account_usage.used(Storage::File),
    )
}

#[test]
fn parts_are_charged_until_they_have_been_idle() {
    let mut bench = staged();
    for number in 0..3 {
        assert_eq!(send_part(&mut bench, number), None);
        bench.pass(9 * SECOND);
    }
    assert_eq!(charged(&bench), (3000, 3000));
    bench.pass(SECOND);
    assert_eq!((charged(&bench), send_part(&mut bench, 3)), ((0, 0), Some(10062)));
}

#[test]
fn parts_of_all_streams_share_the_limits() {
    for (storage_bytes_max, waiting_bytes_max, code) in [(1500, u64::MAX, 10002), (-1, 1500, 10062)] {
        let (mut first, mut second) = (staged(), staged());
        let limits = &mut first.world.limits;
        limits.account = AccountLimits::Flat(TierLimits { storage_bytes_max, ..TierLimits::default() });
        limits.server.waiting_bytes_max = waiting_bytes_max;
        second.world.limits = limits.clone();
        assert_eq!([send_part(&mut first, 0), send_part(&mut second, 0)], [None, Some(code)]);
        first.stream.follow(&mut first.world, &mut first.effects);
        assert_eq!((charged(&first), send_part(&mut second, 0)), ((0, 0), None));
    }
}

/// The job record of a queue whose worker has finished the job 1, and was deleted before that was copied.
fn job_record() -> Vec<u8> {
    let mut queue = Tenants::new(json!({}), &[]);
    let config = serde_json::from_value(copier()).unwrap();
    let action = Default::default();
    queue.request(Request::CreateConsumer { config, action, pedantic: false, if_new: None }).unwrap();
    queue.publish("a", 2);
    let jobs = queue.fetch(1);
    queue.answer(&jobs, "+ACK");
    queue.request(Request::DeleteConsumer { consumer: "c".into() }).unwrap();
    backup::extras(&queue.bench.stream).jobs
}

fn copier() -> Value {
    json!({"name": "m", "direct": true, "sourcing": true, "deliver_subject": "i"})
}

fn import(bench: &mut Bench, import: Import) -> Result<(), String> {
    bench.request(Request::Import { import: Box::new(import), payload_max: 1 << 20 });
    let answer = |effect| if let Effect::Reply(_, answer) = effect { Some(answer) } else { None };
    bench.settle().into_iter().find_map(answer).unwrap().map(drop).map_err(|error| error.description)
}

#[test]
fn only_a_work_queue_imports_a_valid_job_record() {
    for (retention, record, refusal) in [
        ("workqueue", Vec::new(), "the job record is malformed"),
        ("limits", job_record(), "only a work queue"),
    ] {
        let mut bench =
            Bench::with(&format!(r#""retention":"{retention}","metadata":{{"_myelin.staged":"1"}}"#));
        let error = import(&mut bench, Import::JobRecord(record)).unwrap_err();
        assert!(error.contains(refusal), "{error}");
    }
}

#[test]
fn an_imported_job_record_outlasts_a_restart_and_removes_nothing_until_the_queue_is_active() {
    let mut bench = Bench::with(r#""retention":"workqueue","metadata":{"_myelin.staged":"1"}"#);
    let (time, parse) = ("2026-01-01T00:00:00Z", |import| serde_json::from_value(import).unwrap());
    let messages = [1, 2].map(|seq| json!({"subject": "s.a.1", "seq": seq, "time": time}));
    import(&mut bench, parse(json!({"append": {"after": 0, "messages": messages}}))).unwrap();
    import(&mut bench, Import::JobRecord(job_record())).unwrap();
    bench.checkpoint();
    bench.restart();
    assert_eq!(backup::extras(&bench.stream).jobs, job_record());

    let copier =
        json!({"consumer": {"config": copier(), "created": time, "stream_seq": 0, "consumer_seq": 0}});
    for change in [copier.clone(), json!({"remove_consumer": "m"}), copier] {
        import(&mut bench, parse(change)).unwrap();
    }
    let config = Box::new(StreamConfig { metadata: Default::default(), ..bench.config.clone() });
    bench.request(Request::UpdateStream { config, version: 0 });
    bench.settle();
    assert_eq!(bench.stream.state().messages, 2);
    // The finished job was kept only for the copy.
    bench.request(Request::DeleteConsumer { consumer: "m".into() });
    bench.settle();
    assert_eq!((bench.stream.state().messages, bench.stream.state().first_sequence), (1, 2));
}
