//! Origins that use their sequences again, and do not check receipts, as on nats-server.

use crate::source::network::{Network, SECOND};

const MIRROR: &str = r#"{"name":"R","mirror":{"name":"O"}}"#;
const SOURCE: &str = r#"{"name":"R","sources":[{"name":"O"}]}"#;

fn origin(retention: &str) -> String {
    format!(r#"{{"name":"O","subjects":["o"],"retention":"{retention}"}}"#)
}

/// Publishes one message per letter.
fn publish(net: &mut Network, letters: &str) {
    for letter in letters.chars() {
        net.pass(SECOND / 1000);
        net.publish("O", "o", &[], &letter.to_string());
    }
}

/// What the origin and the reader have once nothing changes any more.
fn letters(net: &mut Network) -> [String; 2] {
    net.pass(90 * SECOND);
    ["O", "R"].map(|stream| net.bodies(stream).concat())
}

/// The reader has `abcd`. The origin returns to a time when it had removed `a` and held `b`, and gets `new`.
fn rolled_back(retention: &str, reader: &str, restarts_reader: bool, new: &str) -> Network {
    let mut net = Network::new(1);
    net.create(&origin(retention));
    net.create(reader);
    net.pass(SECOND);
    publish(&mut net, "a");
    net.pass(5 * SECOND);
    publish(&mut net, "b");
    let image = net.image("O");
    publish(&mut net, "cd");
    assert_eq!(letters(&mut net), ["", "abcd"]);
    net.loss = 1;
    net.roll_back("O", image);
    if restarts_reader {
        net.restart("R");
    }
    publish(&mut net, new);
    net.loss = 0;
    net
}

#[test]
fn a_source_copies_the_new_messages_under_old_sequences_and_no_old_one_twice() {
    for (retention, restarts) in [("workqueue", false), ("workqueue", true), ("interest", true)] {
        for new in ["", "x", "xy", "xyz"] {
            let mut net = rolled_back(retention, SOURCE, restarts, new);
            assert_eq!(letters(&mut net), [String::new(), format!("abcd{new}")], "{retention} {restarts}");
        }
    }
}

#[test]
fn a_mirror_stops_and_the_origin_keeps_the_new_messages_even_if_the_mirror_is_empty() {
    for is_emptied in [false, true] {
        let mut net = rolled_back("interest", MIRROR, true, "xyz");
        (1..=4).filter(|_| is_emptied).for_each(|sequence| net.remove("R", sequence));
        let [kept, _] = letters(&mut net);
        assert!(kept.ends_with("xyz"), "{kept}");
        assert!(net.mirror("R").error.is_some());
    }
}

#[test]
fn a_recreated_interest_stream_keeps_its_messages_for_a_mirror_that_is_ahead() {
    let mut net = Network::new(1);
    net.create(&origin("interest"));
    net.create(MIRROR);
    net.pass(SECOND);
    publish(&mut net, "abcd");
    net.pass(5 * SECOND);
    net.delete("O");
    net.create(&origin("interest"));
    net.pass(60 * SECOND);
    publish(&mut net, "xy");
    assert_eq!(letters(&mut net), ["xy", "abcd"]);
}

#[test]
fn a_configured_start_beyond_the_end_still_skips_the_messages_before_it() {
    for reader in [MIRROR, SOURCE] {
        let mut net = Network::new(1);
        net.create(&origin("interest"));
        net.create(&reader.replace(r#""O""#, r#""O","opt_start_seq":3"#));
        net.pass(SECOND);
        publish(&mut net, "abcd");
        assert_eq!(letters(&mut net), ["", "cd"], "{reader}");
    }
}
