//! Imports into a staged stream: the parts of an unfinished one, and the former filters of a work queue.

use api::jetstream::staging::Import;
use api::jetstream::stream::{Storage, StreamConfig};
use jetstream::effect::Effect;
use jetstream::limits::{AccountLimits, TierLimits};
use jetstream::stream::backup;
use jetstream::{ClusterVersion, Request};
use serde_json::{Value, json};

use crate::stream::harness::Bench;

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

#[test]
fn only_a_work_queue_of_the_current_version_imports_valid_former_filters() {
    let (current, previous) = (ClusterVersion::LATEST, ClusterVersion::LATEST.minimum());
    for (retention, version, filter, refusal) in [
        ("workqueue", current, "s.*", None),
        ("workqueue", current, "s..x", Some("the former filter \"s..x\" is not a valid subject")),
        ("workqueue", previous, "s.*", Some("finalize the upgrade")),
        ("limits", current, "s.*", Some("only a work queue")),
    ] {
        let mut bench =
            Bench::with(&format!(r#""retention":"{retention}","metadata":{{"_myelin.staged":"1"}}"#));
        bench.world.limits.cluster_version.set(version);
        let import = Box::new(Import::FormerFilters(vec![filter.to_owned()]));
        bench.request(Request::Import { import, payload_max: 1 << 20 });
        match (&bench.settle()[..], refusal) {
            ([.., Effect::Reply(_, Ok(_))], None) => {}
            ([Effect::Reply(_, Err(error))], Some(text)) if error.description.contains(text) => {}
            other => panic!("{retention}, {filter}: {other:?}"),
        }
    }
}

#[test]
fn a_queue_with_former_filters_finds_its_finished_jobs_when_it_becomes_active() {
    let mut bench = Bench::with(r#""retention":"workqueue","metadata":{"_myelin.staged":"1"}"#);
    let import = |bench: &mut Bench, import: Value| {
        bench.request(Request::Import {
            import: serde_json::from_value(import).unwrap(),
            payload_max: 1 << 20,
        });
        assert!(bench.settle().iter().any(|effect| matches!(effect, Effect::Reply(_, Ok(_)))));
    };
    let time = "2026-01-01T00:00:00Z";
    let messages = [1, 2].map(|seq| json!({"subject": "s.x", "seq": seq, "time": time}));
    import(&mut bench, json!({"append": {"after": 0, "messages": messages}}));
    import(&mut bench, json!({"former_filters": ["s.former"]}));
    bench.checkpoint();
    bench.restart();
    let entry = backup::extras(&bench.stream).encode_with(&Default::default()).unwrap();
    assert_eq!(backup::former_filters(&entry).unwrap(), ["s.former"]);

    let worker = json!({"durable_name": "c", "ack_policy": "explicit"});
    let copier = json!({"name": "m", "direct": true, "sourcing": true, "deliver_subject": "i"});
    for (config, done) in [(worker, 1), (copier, 0)] {
        let consumer = json!({"config": config, "created": time, "stream_seq": done, "consumer_seq": done});
        import(&mut bench, json!({"consumer": consumer}));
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
