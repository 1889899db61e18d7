//! The name of a source's consumer depends on whether its stream has another source of the same name.

use serde_json::{Value, json};

use crate::cluster::server_name;
use crate::message::{ACCOUNT, Message};
use crate::testbed::Testbed;
use crate::time::SECOND;

const BACKLOG: u64 = 5;

fn on(server: usize) -> Value {
    json!({"tags": [server_name(server)]})
}

fn sources(subjects: &[&str]) -> Value {
    subjects.iter().map(|subject| json!({"name": "O", "filter_subject": subject})).collect()
}

fn consumers(bed: &mut Testbed) -> Vec<Value> {
    let list = bed.api(0, ACCOUNT, "CONSUMER.LIST.O", "");
    let all = list["consumers"].as_array().unwrap().iter();
    all.filter(|own| own["config"]["filter_subject"] == "O.a").map(|own| own["name"].clone()).collect()
}

fn messages(bed: &mut Testbed, stream: &str) -> Value {
    bed.api(0, ACCOUNT, &format!("STREAM.INFO.{stream}"), "")["state"]["messages"].take()
}

/// Changes the sources of `R` while the interest stream `O` keeps messages for the one that stays. Returns the names of
/// that source's consumers before and after.
fn update_beside_backlog(bed: &mut Testbed, before: &[&str], after: &[&str]) -> [Vec<Value>; 2] {
    bed.create_stream("O", 1, json!({"retention": "interest", "placement": on(2)}));
    // It refuses further messages, so they wait in the origin.
    let fields = json!({"subjects": [], "sources": sources(before), "placement": on(0), "max_msgs": 1, "discard": "new"});
    let mut config = bed.create_stream("R", 1, fields);
    bed.run_for(3 * SECOND);
    for _ in 0..BACKLOG {
        let ticket = bed.send(0, ACCOUNT, Message::new("O.a", "x"));
        assert!(bed.wait(ticket)["seq"].is_u64());
    }
    let earlier = consumers(bed);
    config["sources"] = sources(after);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.UPDATE.R", &config)["error"], Value::Null);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.CREATE.R", &config)["error"], Value::Null);
    bed.run_for(70 * SECOND);
    config["max_msgs"] = (-1).into();
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.UPDATE.R", &config)["error"], Value::Null);
    assert!(bed.run_until(70 * SECOND, |bed| messages(bed, "R") == BACKLOG && messages(bed, "O") == 0));
    [earlier, consumers(bed)]
}

#[test]
fn a_source_keeps_its_backlog_when_a_namesake_comes_or_goes() {
    let (one, two) = (&["O.a"][..], &["O.a", "O.b"][..]);
    for (before, after) in [(one, two), (two, one)] {
        let mut bed = Testbed::new(3);
        let [earlier, later] = update_beside_backlog(&mut bed, before, after);
        assert_eq!((earlier.len(), later.len()), (1, 1));
        assert_eq!(earlier, later);
        bed.api(0, ACCOUNT, "STREAM.DELETE.R", "");
        assert!(bed.run_until(10 * SECOND, |bed| consumers(bed).is_empty()));
    }
}
