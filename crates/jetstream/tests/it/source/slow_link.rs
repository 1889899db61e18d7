//! Mirrors and sources behind a link of finite bandwidth: slow is not taken for dead, and dead is still noticed.

use api::jetstream::consumer::ConsumerAction;
use jetstream::Request;

use crate::source::link::Link;
use crate::source::network::{Network, SECOND};

const KIB: u64 = 1 << 10;
const MESSAGE_BYTES: u64 = 32 * KIB;
const MIRROR: &str = r#"{"name":"R","mirror":{"name":"O0"}}"#;
const SOURCE: &str = r#"{"name":"R","sources":[{"name":"O0"}]}"#;
const CONFIGURED: &str =
    r#"{"name":"R","sources":[{"name":"O0","consumer":{"name":"D","deliver_subject":"d"}}]}"#;

/// Streams `O0`, `O1`, .. behind a link.
fn origins(count: u64, messages: u64, retention: &str, bytes_per_second: u64) -> Network {
    let mut net = Network::new(1);
    let body = "x".repeat(MESSAGE_BYTES as usize);
    for number in 0..count {
        let name = format!("O{number}");
        net.create(&format!(r#"{{"name":"{name}","subjects":["{name}"],"retention":"{retention}"}}"#));
        (0..messages).for_each(|_| net.publish(&name, &name, &[], &body));
    }
    net.link = Some(Link::new(bytes_per_second));
    net
}

fn create_mirrors(net: &mut Network, count: u64) {
    for number in 0..count {
        net.create(&format!(r#"{{"name":"M{number}","mirror":{{"name":"O{number}"}}}}"#));
    }
}

fn create_durable(net: &mut Network) {
    let config = r#"{"durable_name":"D","name":"D","deliver_subject":"d","ack_policy":"flow_control",
        "idle_heartbeat":1000000000,"flow_control":true,"max_ack_pending":1000}"#;
    let config = serde_json::from_str(config).unwrap();
    net.request(
        "O0",
        Request::CreateConsumer { config, action: ConsumerAction::default(), pedantic: false, if_new: None },
    );
}

fn occupy(net: &mut Network, seconds: i64) {
    let now = net.now();
    net.link.as_mut().unwrap().occupy(now, seconds * SECOND);
}

/// Gives the readers 1.25 times the time that the link needs for their messages, so 80 % of it must be useful.
fn assert_copied(net: &mut Network, readers: &[String], messages: u64, bytes_per_second: u64) {
    let useful = messages * MESSAGE_BYTES;
    for _ in 0..useful * 5 / 4 / bytes_per_second {
        net.pass(SECOND);
        for info in readers.iter().map(|name| net.info(name)) {
            info.mirror.iter().chain(&info.sources).for_each(|source| assert_eq!(source.error, None));
        }
    }
    let stored: u64 = readers.iter().map(|name| net.stream(name).state().messages).sum();
    let carried = net.link.as_ref().unwrap().carried_bytes;
    assert_eq!(stored, messages, "after {carried} bytes on the link");
    assert!(useful * 100 >= carried * 95, "{useful} of {carried} bytes were useful");
}

#[test]
fn mirrors_that_share_a_link_keep_their_first_consumers() {
    for retention in ["limits", "workqueue"] {
        for (count, rate) in [(4, 500 * KIB), (12, 2_560 * KIB), (12, 100 * KIB)] {
            let mut net = origins(count, 160, retention, rate);
            create_mirrors(&mut net, count);
            let readers = Vec::from_iter((0..count).map(|number| format!("M{number}")));
            assert_copied(&mut net, &readers, count * 160, rate);
            assert_eq!(net.consumer_requests() as u64, count, "{count} mirrors at {rate} B/s");
        }
    }
}

#[test]
fn sources_that_share_a_link_keep_their_first_consumers() {
    let mut net = origins(8, 160, "limits", 500 * KIB);
    let sources = Vec::from_iter((0..8).map(|number| format!(r#"{{"name":"O{number}"}}"#)));
    net.create(&format!(r#"{{"name":"R","sources":[{}]}}"#, sources.join(",")));
    assert_copied(&mut net, &["R".to_owned()], 8 * 160, 500 * KIB);
    assert_eq!(net.consumer_requests(), 8);
}

#[test]
fn a_message_may_take_longer_than_any_timeout() {
    let mut net = origins(1, 3, "limits", KIB / 2);
    net.create(MIRROR);
    net.pass(230 * SECOND);
    assert_eq!((net.stream("R").state().messages, net.consumer_requests()), (3, 1));
}

#[test]
fn other_traffic_may_delay_the_response_and_the_deliveries_for_minutes() {
    for reader in [MIRROR, SOURCE, CONFIGURED] {
        let mut net = origins(1, 10, "limits", 500 * KIB);
        create_durable(&mut net);
        occupy(&mut net, 120);
        net.create(reader);
        net.pass(125 * SECOND);
        assert_eq!(net.stream("R").state().messages, 10, "{reader}");
        occupy(&mut net, 120);
        net.publish("O0", "O0", &[], "late");
        net.pass(125 * SECOND);
        assert_eq!((net.stream("R").state().messages, net.consumer_requests()), (11, 1), "{reader}");
        assert!(net.requests.len() <= 40, "{reader}: {} requests in four minutes", net.requests.len());
    }
}

#[test]
fn a_lost_consumer_is_replaced_once_the_queue_has_drained() {
    for reader in [MIRROR, SOURCE] {
        let mut net = origins(1, 1, "limits", 500 * KIB);
        net.create(reader);
        net.pass(3 * SECOND);
        occupy(&mut net, 30);
        net.loss = 1;
        net.restart("O0");
        net.loss = 0;
        net.publish("O0", "O0", &[], "new");
        net.pass(29 * SECOND);
        assert_eq!(net.consumer_requests(), 1, "{reader}");
        net.pass(2 * SECOND);
        assert_eq!((net.stream("R").state().messages, net.consumer_requests()), (2, 2), "{reader}");
    }
}

#[test]
fn the_origin_keeps_the_queue_of_the_link_short() {
    let mut net = origins(4, 400, "limits", 500 * KIB);
    create_mirrors(&mut net, 4);
    // The first windows take 16 seconds.
    net.pass(40 * SECOND);
    for _ in 0..50 {
        net.pass(SECOND);
        let delay = net.link.as_ref().unwrap().delay(net.now());
        assert!(delay < 5 * SECOND, "messages wait for {delay} ns");
    }
    assert!(net.link.as_ref().unwrap().carried_bytes > 85 * 500 * KIB);
}

#[test]
fn a_full_stream_fetches_the_refused_message_less_and_less_often() {
    let mut net = origins(1, 3, "limits", 500 * KIB);
    net.create(r#"{"name":"R","sources":[{"name":"O0"}],"discard":"new","max_msgs":1}"#);
    net.pass(100 * SECOND);
    assert!(net.consumer_requests() <= 12, "{} consumers", net.consumer_requests());
    net.remove("R", 1);
    net.pass(11 * SECOND);
    assert_eq!(net.stream("R").state().last_sequence, 2);
}

#[test]
fn a_stall_is_reported_while_flow_control_responses_are_lost() {
    let mut net = origins(1, 100, "limits", 2_560 * KIB);
    net.loses_flow_control = true;
    net.create(MIRROR);
    net.pass(10 * SECOND);
    assert_eq!(net.mirror("R").error.map(|error| error.err_code), Some(10228));
    net.loses_flow_control = false;
    net.pass(5 * SECOND);
    assert_eq!((net.mirror("R").error, net.stream("R").state().messages), (None, 100));
}
