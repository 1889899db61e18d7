//! A WAL that has lost an entry, but has later ones.

use serde_json::{Value, json};

use crate::message::{ACCOUNT, Message};
use crate::scripted::testbed::Testbed;
use crate::time::SECOND;

fn publish(bed: &mut Testbed, sequences: impl IntoIterator<Item = u64>) {
    for sequence in sequences {
        let ticket = bed.send(0, ACCOUNT, Message::new("S.data", format!("<message {sequence}>")));
        assert_eq!(bed.wait(ticket)["seq"], sequence);
    }
}

/// Kills a server, and damages the last WAL entry with this text.
fn damage(bed: &mut Testbed, server: usize, text: &str) {
    damage_match(bed, server, text, 0);
}

/// The same for the entry that this many others with the text follow.
fn damage_match(bed: &mut Testbed, server: usize, text: &str, later: usize) {
    bed.kill(server);
    let disk = &bed.cluster.servers[server].disk;
    let mut segments = disk.files().into_iter().filter(|file| file.to_string_lossy().ends_with(".wal"));
    let found = segments.find_map(|file| {
        let bytes = disk.read(&file)?;
        Some(((0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes())).nth_back(later)?, file))
    });
    let (at, file) = found.expect("the entry");
    assert!(disk.flip_bit(&file, 8 * at as u64));
}

/// Starts `n0`, and returns the sequences that it has.
fn recover(bed: &mut Testbed) -> Vec<u64> {
    bed.start(0);
    bed.run_for(20 * SECOND);
    bed.replicas("S").remove(&0).and_then(|image| image.contents).unwrap().messages.into_keys().collect()
}

fn state(bed: &mut Testbed) -> Value {
    bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["state"].take()
}

#[test]
fn an_only_copy_loses_only_the_damaged_message() {
    for servers in [1, 3] {
        let mut bed = Testbed::new(servers);
        bed.create_stream("S", 1, json!({"placement": {"tags": ["n0"]}}));
        publish(&mut bed, 1..=6);
        bed.api(0, ACCOUNT, "STREAM.MSG.DELETE.S", json!({"seq": 5, "no_erase": true}));
        bed.api(
            0,
            ACCOUNT,
            "CONSUMER.CREATE.S.c",
            json!({"stream_name": "S", "config": {"durable_name": "c"}}),
        );
        damage(&mut bed, 0, "<message 3>");
        assert_eq!(recover(&mut bed), [1, 2, 4, 6]);
        assert_eq!(state(&mut bed)["lost"]["msgs"], json!([3]));
        assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.INFO.S.c", "")["num_pending"], 4);
        publish(&mut bed, [7]);
        bed.cluster.servers[0].cut_power();
        assert_eq!(recover(&mut bed), [1, 2, 4, 6, 7]);
    }
}

#[test]
fn a_lost_update_does_not_bring_the_old_limit_back() {
    for (lost, expected) in [("\"max_msgs\":3", [3, 4, 5]), ("<message 4>", [2, 3, 5])] {
        let mut bed = Testbed::new(1);
        let mut config = bed.create_stream("S", 1, json!({"max_msgs": 1}));
        publish(&mut bed, [1]);
        config["max_msgs"] = 3.into();
        bed.api(0, ACCOUNT, "STREAM.UPDATE.S", &config);
        publish(&mut bed, 2..=5);
        damage(&mut bed, 0, lost);
        assert_eq!(recover(&mut bed), expected);
    }
}

#[test]
fn an_interest_stream_keeps_the_messages_of_a_lost_consumer() {
    let mut bed = Testbed::new(1);
    bed.create_stream("S", 1, json!({"retention": "interest"}));
    let consumer =
        json!({"stream_name": "S", "config": {"durable_name": "worker", "ack_policy": "explicit"}});
    bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.worker", &consumer);
    publish(&mut bed, 1..=3);
    damage(&mut bed, 0, "worker");
    assert_eq!(recover(&mut bed), [1, 2, 3]);
}

#[test]
fn finished_jobs_do_not_return_to_displace_an_unfinished_one() {
    let mut bed = Testbed::new(1);
    bed.create_stream("S", 1, json!({"retention": "workqueue", "max_msgs": 2}));
    let consumer = json!({"stream_name": "S", "config": {"durable_name": "c", "ack_policy": "explicit"}});
    bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.c", &consumer);
    for sequence in 1..=5 {
        publish(&mut bed, [sequence]);
        let pull = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.c", json!({"batch": 1}));
        bed.run_for(SECOND / 10);
        if sequence > 1 {
            let ack = bed.answers(pull)[0].message.reply.clone().unwrap();
            bed.send(0, ACCOUNT, Message::new(ack, "+ACK"));
            bed.run_for(SECOND / 10);
        }
    }
    damage(&mut bed, 0, "<message 2>");
    assert_eq!(recover(&mut bed), [1]);
    publish(&mut bed, [6]);
    assert_eq!(state(&mut bed)["first_seq"], 1);
}

#[test]
fn a_source_gets_the_message_that_reuses_a_lost_sequence() {
    let mut bed = Testbed::new(1);
    bed.create_stream("S", 1, json!({}));
    bed.create_stream("COPY", 1, json!({"sources": [{"name": "S"}]}));
    publish(&mut bed, 1..=3);
    bed.run_for(5 * SECOND);
    bed.create_stream("LATER", 1, json!({}));
    damage_match(&mut bed, 0, "<message 3>", 1);
    assert_eq!(recover(&mut bed), [1, 2]);
    publish(&mut bed, [3]);
    bed.run_for(20 * SECOND);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.COPY", "")["state"]["messages"], 4);
}

/// Only the two damaged replicas have the messages from 4 on.
#[test]
fn a_rescue_keeps_the_messages_behind_a_hole_or_sets_them_aside() {
    for (damaged, in_stream) in [([1, 2], 3), ([2, 5], 5)] {
        let mut bed = Testbed::new(3);
        bed.create_stream("S", 3, json!({}));
        bed.move_leader("S", 0);
        publish(&mut bed, 1..=3);
        bed.run_for(SECOND);
        bed.stop(2);
        publish(&mut bed, 4..=6);
        bed.run_for(5 * SECOND);
        (0..2).for_each(|server| damage(&mut bed, server, &format!("<message {}>", damaged[server])));
        (0..3).for_each(|server| bed.start(server));
        bed.run_for(20 * SECOND);
        if bed.meta_leader(2).is_none() {
            bed.api(2, crate::message::SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
        } else {
            bed.api(2, ACCOUNT, "STREAM.RESCUE.S", "");
        }
        bed.run_for(20 * SECOND);
        assert_eq!(state(&mut bed)["messages"], in_stream);
        assert_eq!(Vec::from_iter(bed.set_aside(0).iter().map(|(_, messages)| messages.len())), [5]);
    }
}
