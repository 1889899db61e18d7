//! An edit of a source copies no message twice, and skips none.

use serde_json::{Value, json};

use crate::source::network::{Network, SECOND};

fn config(sources: &Value) -> String {
    json!({"name": "S", "subjects": ["s"], "sources": sources}).to_string()
}

fn filtered(filter: &str) -> Value {
    json!([{"name": "O", "filter_subject": filter}])
}

/// The origin has `us1`, `eu1` and `eu2`. The sources have copied theirs, and workers have finished those.
fn finished(retention: &str, sources: &Value) -> Network {
    let mut net = Network::new(1);
    net.create(&json!({"name": "O", "subjects": ["o.*"], "retention": retention}).to_string());
    publish(&mut net, &["us1", "eu1", "eu2"]);
    net.create(&config(sources));
    assert_eq!(finish(&mut net), ["eu1", "eu2"]);
    net
}

fn publish(net: &mut Network, bodies: &[&str]) {
    for body in bodies {
        net.pass(SECOND);
        net.publish("O", &format!("o.{}", &body[..2]), &[], body);
    }
}

/// Removes the messages that arrive within a minute, and returns them.
fn finish(net: &mut Network) -> Vec<String> {
    net.pass(60 * SECOND);
    let bodies = net.bodies("S");
    net.messages("S").into_iter().for_each(|message| net.remove("S", message.sequence));
    bodies
}

#[test]
fn an_edit_copies_only_the_messages_that_the_stream_has_not_had() {
    let transformed = json!([{"name": "O", "subject_transforms": [{"src": "o.eu", "dest": "new"}]}]);
    let split = json!([{"name": "O", "filter_subject": "o.us"}, {"name": "O", "filter_subject": "o.eu"}]);
    let edits: [(&[Value], &[&str]); 7] = [
        (&[filtered("o.*")], &["us1", "eu3"]),
        (&[filtered("")], &["us1", "eu3"]),
        (&[filtered("o.us")], &["us1"]),
        (&[transformed], &["eu3"]),
        (&[json!([]), filtered("o.eu")], &["eu3"]),
        (&[json!([]), filtered("o.none"), filtered("o.>")], &["us1", "eu3"]),
        (&[filtered("o.*"), split], &["us1", "eu3"]),
    ];
    for ((steps, expected), restores) in edits.iter().flat_map(|edit| [(edit, false), (edit, true)]) {
        let mut net = finished("limits", &filtered("o.eu"));
        let mut copied = Vec::new();
        for sources in *steps {
            net.update(&config(sources));
            if restores {
                let archive = net.archive("S");
                net.restore(&config(sources), &archive);
            }
            copied.extend(finish(&mut net));
        }
        publish(&mut net, &["eu3"]);
        copied.extend(finish(&mut net));
        assert_eq!(copied, *expected, "{steps:?}, restored: {restores}");
    }
}

#[test]
fn an_edit_after_a_restore_skips_nothing_of_a_recreated_origin() {
    let mut net = finished("limits", &filtered("o.eu"));
    let archive = net.archive("S");
    net.delete("S");
    net.delete("O");
    net.create(r#"{"name": "O", "subjects": ["o.*"]}"#);
    publish(&mut net, &["us2", "us3"]);
    net.create(&config(&json!([])));
    net.restore(&config(&filtered("o.eu")), &archive);
    net.pass(SECOND);
    net.publish("S", "s", &[], "own");
    net.update(&config(&filtered("o.*")));
    assert_eq!(finish(&mut net), ["own", "us2", "us3"]);
}

#[test]
fn the_next_leader_knows_what_a_removed_source_has_copied() {
    let mut net = finished("limits", &filtered("o.eu"));
    net.update(&config(&json!([])));
    net.restart("S");
    net.update(&config(&filtered("o.*")));
    net.restart("S");
    assert_eq!(finish(&mut net), ["us1"]);
}

#[test]
fn a_work_queue_loses_no_job_to_a_wider_filter() {
    let mut net = finished("workqueue", &filtered("o.eu"));
    net.update(&config(&json!([])));
    net.update(&config(&filtered("o.*")));
    assert_eq!(finish(&mut net), ["us1"]);
}

#[test]
fn a_message_that_arrives_during_the_update_is_copied_once() {
    let mut net = finished("limits", &filtered("o.eu"));
    net.held.insert("S".to_owned());
    net.update(&config(&filtered("o.*")));
    publish(&mut net, &["eu3"]);
    net.held.clear();
    net.settle();
    assert_eq!(finish(&mut net), ["us1", "eu3"]);
}

#[test]
fn a_message_that_arrives_between_two_updates_is_copied_once() {
    let mut net = finished("limits", &filtered("o.eu"));
    net.held.insert("S".to_owned());
    net.update(&config(&filtered("o.eu")));
    let first = net.take_entry("S");
    net.update(&config(&filtered("o.*")));
    net.commit("S", &first);
    publish(&mut net, &["eu3"]);
    net.held.clear();
    net.settle();
    assert_eq!(finish(&mut net), ["us1", "eu3"]);
}

#[test]
fn an_edit_keeps_the_position_of_a_source_with_a_start_but_adding_it_again_does_not() {
    let from_second = |filter: &str| json!([{"name": "O", "filter_subject": filter, "opt_start_seq": 2}]);
    let mut net = finished("limits", &from_second("o.eu"));
    net.update(&config(&from_second("o.*")));
    assert_eq!(finish(&mut net), [""; 0]);
    net.update(&config(&json!([])));
    net.update(&config(&from_second("o.*")));
    assert_eq!(finish(&mut net), ["eu1", "eu2"]);
}

#[test]
fn a_recreated_origin_is_read_from_its_start_after_an_edit() {
    for filter in ["o.eu", "o.*"] {
        let mut net = finished("limits", &filtered("o.eu"));
        net.update(&config(&json!([])));
        net.delete("O");
        net.create(r#"{"name":"O","subjects":["o.*"]}"#);
        publish(&mut net, &["eu3"]);
        net.update(&config(&filtered(filter)));
        assert_eq!(finish(&mut net), ["eu3"], "{filter}");
    }
}

#[test]
fn an_origin_that_has_gone_back_loses_no_new_message_to_an_edit() {
    let mut net = Network::new(1);
    net.create(r#"{"name":"O","subjects":["o.*"]}"#);
    let image = net.image("O");
    publish(&mut net, &["eu1"]);
    net.create(&config(&filtered("o.*")));
    assert_eq!(finish(&mut net), ["eu1"]);
    net.update(&config(&json!([])));
    net.roll_back("O", image);
    publish(&mut net, &["eu2", "eu3"]);
    net.update(&config(&filtered("o.eu")));
    assert_eq!(finish(&mut net), ["eu2", "eu3"]);
}
