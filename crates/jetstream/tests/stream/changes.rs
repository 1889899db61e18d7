//! Requests that change a stream count for the very next message.

use api::jetstream::request::Purge;
use bytes::Bytes;
use jetstream::Request;

use crate::harness::{Bench, block};

#[test]
fn a_counter_begins_anew_behind_a_purge_in_flight() {
    let mut bench = Bench::with(r#""allow_msg_counter":true"#);
    bench.publish("s.a", block(&["Nats-Incr: +100"]), Bytes::new(), None);
    bench.request(Request::Purge(Purge::default()));
    bench.publish("s.a", block(&["Nats-Incr: +1"]), Bytes::new(), None);
    bench.settle();
    assert_eq!(bench.stream.store().load(2).unwrap().unwrap().payload, r#"{"val":"1"}"#);
}
