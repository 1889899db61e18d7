//! The consumer of a mirror or source ends with it, even if its origin is down at the time.

use serde_json::{Value, json};

use crate::cluster::server_name;
use crate::message::{ACCOUNT, Message};
use crate::testbed::Testbed;
use crate::time::SECOND;

fn on(server: usize) -> Value {
    json!({"tags": [server_name(server)]})
}

fn create_reader(bed: &mut Testbed, kind: &str) -> Value {
    let origin = if kind == "mirror" { json!({"name": "Q"}) } else { json!([{"name": "Q"}]) };
    bed.create_stream("R", 1, json!({"subjects": [], kind: origin, "placement": on(0)}))
}

/// The work queue `Q` on server 2, with a worker for `Q.data` and the reader `R`.
fn queue_with_reader(kind: &str) -> (Testbed, Value) {
    let mut bed = Testbed::new(3);
    bed.create_stream("Q", 1, json!({"retention": "workqueue", "placement": on(2)}));
    let worker = json!({"durable_name": "w", "ack_policy": "explicit", "filter_subject": "Q.data"});
    bed.api(0, ACCOUNT, "CONSUMER.CREATE.Q.w", json!({"stream_name": "Q", "config": worker}));
    let config = create_reader(&mut bed, kind);
    bed.run_for(2 * SECOND);
    assert_eq!(state(&mut bed)["consumer_count"], 2);
    (bed, config)
}

fn state(bed: &mut Testbed) -> Value {
    bed.api(0, ACCOUNT, "STREAM.INFO.Q", "")["state"].take()
}

#[test]
fn the_consumer_goes_when_the_origin_returns_and_only_finished_jobs_go_with_it() {
    for kind in ["mirror", "sources"] {
        let (mut bed, mut config) = queue_with_reader(kind);
        bed.stop(2);
        config[kind].take();
        let (request, body) =
            if kind == "mirror" { ("DELETE", String::new()) } else { ("UPDATE", config.to_string()) };
        assert_eq!(bed.api(0, ACCOUNT, &format!("STREAM.{request}.R"), body)["error"], Value::Null);
        // The next meta leader has to continue.
        let leader = bed.meta_leader(0).unwrap();
        bed.run_for(30 * SECOND);
        bed.kill(leader);
        bed.start(leader);
        bed.start(2);
        assert!(bed.run_until(10 * SECOND, |bed| state(bed)["consumer_count"] == 2));

        for subject in ["Q.unclaimed", "Q.data", "Q.data", "Q.data"] {
            let ticket = bed.send(0, ACCOUNT, Message::new(subject, "x"));
            bed.wait(ticket);
        }
        let pull = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.Q.w", 2);
        assert!(bed.run_until(SECOND, |bed| bed.answers(pull).len() == 2));
        let ack = bed.answers(pull)[1].message.reply.clone().unwrap();
        let ticket = bed.send(0, ACCOUNT, Message::new(ack, "+ACK"));
        bed.wait(ticket);
        assert_eq!(state(&mut bed)["messages"], 4);

        assert!(bed.run_until(70 * SECOND, |bed| state(bed)["consumer_count"] == 1), "{kind}");
        let kept = bed.replicas("Q").remove(&2).unwrap().contents.unwrap().messages;
        assert_eq!(Vec::from_iter(kept.into_keys()), [1, 2, 4]);
    }
}

#[test]
fn a_mirror_that_is_created_again_keeps_its_consumer() {
    let (mut bed, _) = queue_with_reader("mirror");
    let created = |bed: &mut Testbed| {
        let list = bed.api(0, ACCOUNT, "CONSUMER.LIST.Q", "");
        list["consumers"][0]["created"].as_str().map(str::to_owned)
    };
    let before = created(&mut bed);
    bed.stop(2);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.DELETE.R", "")["success"], true);
    bed.run_for(30 * SECOND);
    create_reader(&mut bed, "mirror");
    bed.run_for(5 * SECOND);
    bed.start(2);
    bed.run_for(120 * SECOND);
    assert_eq!((created(&mut bed), &state(&mut bed)["consumer_count"]), (before, &json!(2)));
}
