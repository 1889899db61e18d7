//! Pulls, acks and direct gets for a stream that takes long to open after a start.

use std::time::Duration;

use serde_json::{Value, json};

use super::testbed::{Testbed, Ticket};
use crate::cluster::server_name;
use crate::message::{ACCOUNT, Message};
use crate::time::SECOND;

const STREAMS: [&str; 6] = ["A", "B", "C", "D", "E", "F"];

/// Restarts server 0 with slow openings. Each stream has the jobs `1`, which is running, and `2`. Returns one that is still
/// opening, and the ack subject of its running job.
fn restarted(servers: usize) -> (Testbed, &'static str, String) {
    let mut bed = Testbed::with(servers, 1, |config, _| {
        (config.recovery_patience, config.domain) = (Duration::ZERO, Some("d".to_owned()))
    });
    let acks = STREAMS.map(|stream| {
        let tags = Vec::from_iter((servers > 1).then(|| server_name(0)));
        let subjects = [format!("{stream}.>"), format!("$KV.{stream}.>")];
        bed.create_stream(
            stream,
            1,
            json!({"subjects": subjects, "allow_direct": true, "placement": {"tags": tags}}),
        );
        let config = json!({"durable_name": "W", "ack_policy": "explicit", "ack_wait": 600 * SECOND});
        bed.api(
            0,
            ACCOUNT,
            &format!("CONSUMER.CREATE.{stream}.W"),
            json!({"stream_name": stream, "config": config}),
        );
        for job in ["1", "2"] {
            let stored = bed.send(0, ACCOUNT, Message::new(format!("{stream}.job"), job));
            assert!(bed.wait(stored)["seq"].is_u64());
        }
        let first = pull(&mut bed, 0, stream, &json!({"batch": 1}));
        assert_eq!(bed.wait(first), 1);
        bed.answers(first)[0].message.reply.clone().unwrap()
    });
    bed.stop(0);
    bed.world().conditions.job_delay = 2 * SECOND;
    bed.start(0);
    bed.run_for(SECOND / 10);
    let (_, name) = bed.engine(0).health().find_recovering(|_, _| true).unwrap();
    let at = STREAMS.iter().position(|own| **own == *name).unwrap();
    (bed, STREAMS[at], acks[at].clone())
}

fn pull(bed: &mut Testbed, via: usize, stream: &str, request: &Value) -> Ticket {
    bed.send_api(via, ACCOUNT, &format!("CONSUMER.MSG.NEXT.{stream}.W"), request)
}

/// The status code of each answer, or its body.
fn answers(bed: &Testbed, ticket: Ticket) -> Vec<String> {
    let shown = |message: &Message| match message.headers.strip_prefix("NATS/1.0 ") {
        Some(status) => status[..3].to_owned(),
        None => String::from_utf8_lossy(&message.body).into_owned(),
    };
    bed.answers(ticket).iter().map(|answer| shown(&answer.message)).collect()
}

#[test]
fn they_wait_until_the_stream_is_open() {
    for servers in [1, 3] {
        let (mut bed, stream, ack) = restarted(servers);
        let next = pull(&mut bed, 0, stream, &json!({"batch": 2, "expires": 20 * SECOND}));
        let get = bed.send_api(0, ACCOUNT, &format!("DIRECT.GET.{stream}.{stream}.job"), "");
        let confirmed = bed.send(0, ACCOUNT, Message::new(ack, "+ACK"));
        bed.run_for(21 * SECOND);
        let all = [next, get, confirmed].map(|ticket| answers(&bed, ticket));
        assert_eq!(all, [vec!["2", "408"], vec!["2"], vec![""]], "{servers} servers");
        // The wait counts towards the pull's time.
        assert!((20 * SECOND..20 * SECOND + SECOND / 10).contains(&bed.answers(next)[1].latency));
        let info = bed.api(0, ACCOUNT, &format!("CONSUMER.INFO.{stream}.W"), "");
        assert_eq!(info["ack_floor"]["stream_seq"], 1, "{info}");
    }
}

#[test]
fn a_put_under_the_domain_prefix_waits_too() {
    let (mut bed, stream, _) = restarted(3);
    let put = bed.send(0, ACCOUNT, Message::new(format!("$JS.d.API.$KV.{stream}.key"), "value"));
    bed.run_for(21 * SECOND);
    assert!(answers(&bed, put).concat().contains(r#""seq":3"#), "{:?}", answers(&bed, put));
}

#[test]
fn a_pull_gets_heartbeats_and_expires_meanwhile() {
    let (mut bed, ..) = restarted(1);
    let request = json!({"batch": 7, "expires": SECOND / 5, "idle_heartbeat": SECOND / 20});
    let pulls = STREAMS.map(|stream| pull(&mut bed, 0, stream, &request));
    bed.run_for(SECOND / 3);
    let (_, stream) = bed.engine(0).health().find_recovering(|_, _| true).unwrap();
    let expired = pulls[STREAMS.iter().position(|own| **own == *stream).unwrap()];
    let statuses = answers(&bed, expired);
    assert!(statuses.starts_with(&["100".into()]) && statuses.ends_with(&["408".into()]), "{statuses:?}");
    assert_eq!(bed.answers(expired).last().unwrap().message.header("Nats-Pending-Messages"), Some("7"));
    bed.run_for(10 * SECOND);
    assert_eq!(answers(&bed, expired), statuses);
}
