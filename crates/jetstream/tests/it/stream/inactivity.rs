//! When `inactive_threshold` deletes a consumer.

use api::jetstream::consumer::ConsumerAction;
use bytes::Bytes;
use jetstream::Request;
use jetstream::stream::Input;

use crate::stream::harness::{Bench, START};

const SECOND: i64 = 1_000_000_000;
const FIRST_DELIVERY: &[u8] = b"$JS.ACK.S.c.1.1.1.0.0";

/// One message, and a consumer with a threshold of 5 s and an ack wait of 30 s.
fn bench(deliver_subject: &str) -> Bench {
    let mut bench = Bench::with(r#""max_msgs":-1"#);
    bench.publish("s.a", Bytes::new(), Bytes::new(), None);
    let config = format!(r#"{{"name":"c","ack_policy":"explicit","deliver_subject":"{deliver_subject}"}}"#);
    bench.request(Request::CreateConsumer {
        config: serde_json::from_str(&config).unwrap(),
        action: ConsumerAction::default(),
        pedantic: false,
        if_new: None,
    });
    bench.settle();
    bench
}

/// Checks that the consumer is deleted at this second, plus up to one second of jitter.
fn assert_deleted_at(bench: &mut Bench, second: i64) {
    bench.pass(START + second * SECOND - 1 - bench.world.now);
    assert!(bench.stream.consumer("c").is_some(), "deleted early");
    bench.pass(SECOND + 1);
    assert!(bench.stream.consumer("c").is_none(), "not deleted");
}

#[test]
fn the_threshold_starts_when_the_last_ack_wait_ends() {
    let mut bench = bench("");
    bench.pull("1");
    assert_deleted_at(&mut bench, 35);
}

#[test]
fn an_answer_moves_the_end_of_the_ack_wait() {
    for (answer, second) in [("+ACK", 15), ("+WPI", 45), ("-NAK 60s", 75)] {
        let mut bench = bench("");
        bench.pull("1");
        bench.pass(10 * SECOND);
        bench.ack(FIRST_DELIVERY, None, answer.as_bytes());
        assert_deleted_at(&mut bench, second);
    }
}

#[test]
fn the_threshold_starts_when_the_last_request_expires() {
    let mut bench = bench("");
    bench.pull(r#"{"batch":2,"expires":9000000000}"#);
    bench.settle();
    bench.ack(FIRST_DELIVERY, None, b"");
    assert_deleted_at(&mut bench, 14);
}

#[test]
fn an_ack_keeps_a_push_consumer_without_subscriber() {
    let mut bench = bench("p");
    bench.world.interest.clear();
    bench.stream.step(&mut bench.world, &mut bench.effects, Input::Interest(b"p"));
    bench.pass(4 * SECOND);
    bench.ack(FIRST_DELIVERY, None, b"");
    assert_deleted_at(&mut bench, 9);
}

#[test]
fn a_forward_step_of_the_clock_restarts_the_threshold() {
    let mut bench = bench("");
    bench.world.now += 3600 * SECOND;
    assert_deleted_at(&mut bench, 3605);
}
