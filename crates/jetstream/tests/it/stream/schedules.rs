//! Many schedules in checkpoints and purges.

use bytes::Bytes;
use jetstream::Request;
use store::stream::Meter;

use crate::stream::harness::{Bench, block};

const SCHEDULES: u64 = 400;
const SECOND: i64 = 1_000_000_000;

fn schedule(bench: &mut Bench, number: u64) {
    let headers = block(&["Nats-Schedule: @at 2026-01-01T00:00:01Z", "Nats-Schedule-Target: s.fired"]);
    bench.publish(&format!("s.{number}"), headers, Bytes::new(), None);
    bench.settle();
}

fn filled() -> Bench {
    let config = r#"{"name":"S","subjects":["s.>"],"allow_msg_schedules":true,"allow_rollup_hdrs":true}"#;
    let mut bench = Bench::new(serde_json::from_str(config).unwrap());
    (1..=SCHEDULES).for_each(|number| schedule(&mut bench, number));
    bench
}

#[test]
fn schedules_survive_changes_between_restarts() {
    let mut bench = filled();
    bench.checkpoint();
    for number in [1, 200, SCHEDULES + 1] {
        bench.restart();
        schedule(&mut bench, number);
        bench.checkpoint();
        assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
    }
    bench.restart();
    bench.pass(2 * SECOND);
    assert_eq!(bench.stream.store().subject_state(b"s.fired").unwrap().messages, SCHEDULES + 1);
}

#[test]
fn a_purge_ends_exactly_the_schedules_of_its_messages() {
    for (request, kept) in [("{}", 0), (r#"{"seq":301}"#, 100), (r#"{"keep":1}"#, 1)] {
        let mut bench = filled();
        bench.checkpoint();
        bench.world.limits.server.turn_work = 7 * Meter::ITEM;
        bench.request(Request::Purge(serde_json::from_str(request).unwrap()));
        bench.settle();
        bench.world.limits.server.turn_work = u64::MAX;
        assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
        bench.checkpoint();
        bench.restart();
        assert_eq!(jetstream::stream::backup::extras(&bench.stream).schedules.unwrap().len() as u64, kept);
        bench.pass(2 * SECOND);
        assert_eq!(bench.stream.state().messages, kept);
    }
}
