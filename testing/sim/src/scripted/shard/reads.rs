//! Reads with large answers, or of messages that are not cached, delay no other stream.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use crate::message::{ACCOUNT, Message};
use crate::scripted::testbed::{KIB, Testbed};
use crate::time::{MILLISECOND, SECOND};

const READS: usize = 200;

#[test]
fn a_burst_of_gets_is_answered_in_steps() {
    for (servers, path) in [(1, "STREAM.MSG.GET.LARGE"), (3, "STREAM.MSG.GET.LARGE"), (3, "DIRECT.GET.LARGE")]
    {
        let mut bed = Testbed::new(servers);
        bed.create_stream("LARGE", servers, json!({"allow_direct": true}));
        bed.create_stream("OTHER", servers, json!({"storage": "memory"}));
        for stream in ["LARGE", "OTHER"].into_iter().filter(|_| servers > 1) {
            bed.move_leader(stream, 0);
        }
        let stored = bed.publish(0, "LARGE", 256 * KIB);
        assert_eq!(bed.wait(stored)["seq"], 1);
        bed.run_for(SECOND);
        // Sending all answers takes over a second.
        bed.world().hardware[0].cpu.kibibyte = 25 * MILLISECOND / 1000;
        let reads = Vec::from_iter((0..READS).map(|_| bed.send_api(0, ACCOUNT, path, json!({"seq": 1}))));
        let mut longest = 0;
        while bed.answers(reads[READS - 1]).is_empty() {
            let ticket = bed.publish(0, "OTHER", 10);
            bed.wait(ticket);
            longest = longest.max(bed.acked(ticket).unwrap());
        }
        assert!(bed.answers(reads[READS - 1])[0].latency > SECOND, "{path}");
        assert!(longest < 300 * MILLISECOND, "{path} on {servers} servers: {longest} ns");
        assert!(reads.iter().all(|read| bed.answers(*read)[0].message.body.len() >= 256 * KIB), "{path}");
    }
}

#[test]
fn reads_from_a_slow_disk_overlap_and_delay_no_other_stream() {
    const LATENCY: u64 = 50 * MILLISECOND;
    const MESSAGES: usize = 24;
    let gets = Vec::from_iter((1..=MESSAGES).rev().map(|seq| json!({"seq": seq})));
    for (path, requests) in [
        ("DIRECT.GET.OLD", gets.clone()),
        ("STREAM.MSG.GET.OLD", gets),
        ("DIRECT.GET.OLD", vec![json!({"seq": 1, "batch": MESSAGES})]),
        ("CONSUMER.MSG.NEXT.OLD.C", vec![json!({"batch": MESSAGES, "no_wait": true})]),
    ] {
        let mut bed = Testbed::new(1);
        bed.create_stream("OLD", 1, json!({"allow_direct": true}));
        bed.create_stream("OTHER", 1, json!({}));
        (0..MESSAGES).for_each(|_| _ = bed.publish(0, "OLD", 200 * KIB));
        bed.run_for(SECOND);
        bed.stop(0);
        bed.start(0);
        bed.api(
            0,
            ACCOUNT,
            "CONSUMER.CREATE.OLD.C",
            json!({"stream_name": "OLD", "config": {"durable_name": "C"}}),
        );
        bed.world().hardware[0].read_latency = LATENCY;
        let (began, reads) =
            (bed.now(), Vec::from_iter(requests.iter().map(|body| bed.send_api(0, ACCOUNT, path, body))));
        let received = |bed: &Testbed| {
            reads
                .iter()
                .flat_map(|read| bed.answers(*read))
                .filter(|own| own.message.body.len() >= 200 * KIB)
                .count()
        };
        let rounds = if requests.len() > 1 { MESSAGES / 2 } else { 2 * MESSAGES };
        while received(&bed) < MESSAGES {
            let ticket = bed.publish(0, "OTHER", 10);
            bed.wait(ticket);
            assert!(bed.acked(ticket).unwrap() < LATENCY / 5, "{path}");
            assert!(bed.now() < began + rounds as u64 * LATENCY, "{path}");
        }
        assert!(bed.now() > began + 4 * LATENCY, "{path}");
    }
}

#[test]
fn copying_and_verifying_a_stream_on_a_slow_disk_delays_no_other_stream() {
    const LATENCY: u64 = 20 * MILLISECOND;
    let mut bed = Testbed::new(3);
    let placement = json!({"placement": {"tags": ["n0"]}});
    bed.create_stream("OTHER", 1, placement.clone());
    bed.create_stream("OLD", 1, placement);
    (0..40).for_each(|_| _ = bed.publish(0, "OLD", 200 * KIB));
    bed.run_for(10 * SECOND);
    bed.world().hardware[0].read_latency = LATENCY;
    bed.send_api(0, ACCOUNT, "STREAM.UPDATE.OLD", json!({"name": "OLD", "num_replicas": 3}));
    let mut latencies = Vec::new();
    while bed.engine(1).counters().snapshots.load(Relaxed) == 0 {
        let ticket = bed.publish(0, "OTHER", 10);
        bed.wait(ticket);
        latencies.extend(bed.acked(ticket));
        assert!(latencies.len() < 10_000, "no snapshot was installed");
    }
    // The scrub and the digests follow.
    for _ in 0..1000 {
        let ticket = bed.publish(0, "OTHER", 10);
        bed.wait(ticket);
        latencies.extend(bed.acked(ticket));
        bed.run_for(LATENCY / 4);
    }
    assert_eq!(latencies.iter().enumerate().find(|(_, own)| **own > LATENCY / 2), None);
}

#[test]
fn a_get_that_waits_for_the_disk_does_not_see_a_later_write() {
    let gets = [json!({"last_by_subj": "key"}), json!({"multi_last": ["key"]})];
    for (get, write) in gets.iter().flat_map(|get| [(get, "key"), (get, "$JS.API.STREAM.PURGE.KV")]) {
        let mut bed = Testbed::new(1);
        bed.create_stream(
            "KV",
            1,
            json!({"subjects": ["key", "other"], "allow_direct": true, "max_msgs_per_subject": 1}),
        );
        for (key, value) in [("other", "x".repeat(200 * KIB)), ("key", "old".to_owned())] {
            let stored = bed.send(0, ACCOUNT, Message::new(key, value));
            bed.wait(stored);
        }
        bed.stop(0);
        bed.start(0);
        bed.run_for(10 * SECOND);
        bed.world().hardware[0].read_latency = 50 * MILLISECOND;
        let read = bed.send_api(0, ACCOUNT, "DIRECT.GET.KV", get);
        bed.run_for(MILLISECOND);
        assert!(bed.answers(read).is_empty());
        bed.send(0, ACCOUNT, Message::new(write, "{}"));
        bed.run_for(SECOND);
        assert_eq!(&bed.answers(read)[0].message.body[..], b"old", "{get} before {write}");
    }
}
