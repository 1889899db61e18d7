//! Timers that take seconds on a real server: stalled snapshots and restores, and expiry across a restart.

use std::path::Path;

use serde_json::{Value, json};
use store::disk::Disk;

use super::testbed::{Testbed, Ticket};
use crate::message::{ACCOUNT, Message};
use crate::random::Random;
use crate::time::SECOND;

/// A second less and a second more than the time for which a transfer waits for its client.
const IN_TIME: u64 = 4 * SECOND;
const TOO_LATE: u64 = 6 * SECOND;

/// One server with the stream `S`, whose messages do not compress.
fn with_noise() -> Testbed {
    let (mut bed, mut random) = (Testbed::new(1), Random::new(1));
    bed.create_stream("S", 1, json!({}));
    for sequence in 1..=8_u64 {
        let noise: String = (0..50_000).map(|_| char::from(b'!' + random.below(90) as u8)).collect();
        let ticket = bed.send(0, ACCOUNT, Message::new("S.data", noise));
        assert_eq!(bed.wait(ticket)["seq"], sequence);
    }
    bed
}

fn stream_directories(bed: &Testbed) -> usize {
    bed.cluster.servers[0].disk.list(Path::new("/store/streams")).unwrap_or_default().len()
}

/// Sends a chunk of a restore, and runs for a while.
fn send_chunk(bed: &mut Testbed, subject: &str, chunk: &[u8], then: u64) -> Ticket {
    let ticket = bed.send(0, ACCOUNT, Message { body: chunk.to_vec().into(), ..Message::new(subject, "") });
    bed.run_for(then);
    ticket
}

#[test]
fn a_snapshot_ends_when_its_receiver_stops_acknowledging() {
    let mut bed = with_noise();
    let (chunks, inbox) = bed.inbox();
    let request = json!({"deliver_subject": inbox, "chunk_size": 1024, "window_size": 3000});
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.SNAPSHOT.S", request)["state"]["messages"], 8);
    bed.run_for(IN_TIME);
    assert_eq!(bed.answers(chunks).len(), 2);

    let ack = bed.answers(chunks)[1].message.reply.clone().unwrap();
    bed.world().publish(0, ACCOUNT, Message::new(ack, ""));
    bed.run_for(IN_TIME);
    assert_eq!(bed.answers(chunks).len(), 3, "an ack frees one chunk and restarts the timer");

    bed.run_for(TOO_LATE - IN_TIME);
    assert_eq!(bed.answers(chunks).len(), 4);
    assert_eq!(bed.answers(chunks)[3].message.headers, "NATS/1.0 408 No Flow Response\r\n\r\n");
}

#[test]
fn a_restore_ends_and_leaves_nothing_when_its_client_stops_sending() {
    let mut bed = with_noise();
    let (chunks, inbox) = bed.inbox();
    let head = bed.api(0, ACCOUNT, "STREAM.SNAPSHOT.S", json!({"deliver_subject": inbox}));
    let has_ended =
        |bed: &mut Testbed| bed.answers(chunks).last().is_some_and(|own| own.message.body.is_empty());
    assert!(bed.run_until(10 * SECOND, has_ended), "the snapshot does not end");
    let archive: Vec<u8> =
        bed.answers(chunks).iter().flat_map(|own| own.message.body.iter().copied()).collect();
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.DELETE.S", "")["success"], true);
    assert!(bed.run_until(10 * SECOND, |bed| stream_directories(bed) == 0), "the stream's files stay");

    let request = json!({"config": head["config"], "state": head["state"]});
    let offer = bed.api(0, ACCOUNT, "STREAM.RESTORE.S", &request);
    let subject = offer["deliver_subject"].as_str().unwrap();
    // Each chunk restarts the timer.
    let (start, rest) = archive.split_at(archive.len() - 1);
    for chunk in start.chunks(start.len().div_ceil(3)) {
        let ticket = send_chunk(&mut bed, subject, chunk, IN_TIME);
        let answers = bed.answers(ticket);
        assert!(answers.len() == 1 && answers[0].message.body.is_empty(), "{answers:?}");
    }
    assert_eq!(stream_directories(&bed), 1);

    bed.run_for(TOO_LATE - IN_TIME);
    let late = send_chunk(&mut bed, subject, rest, SECOND);
    assert!(bed.answers(late).is_empty(), "{:?}", bed.answers(late));
    assert_eq!(stream_directories(&bed), 0);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["error"]["err_code"], 10059);
    assert!(bed.api(0, ACCOUNT, "STREAM.RESTORE.S", request)["deliver_subject"].is_string());
}

/// The sequence of a subject's last message in `S`, and whether it has a payload, which a delete marker has not.
fn last_message(bed: &mut Testbed, subject: &str) -> (Option<u64>, bool) {
    let answer = bed.api(0, ACCOUNT, "STREAM.MSG.GET.S", json!({"last_by_subj": subject}));
    (answer["message"]["seq"].as_u64(), answer["message"]["data"] != Value::Null)
}

#[test]
fn messages_expire_whether_the_server_runs_or_not() {
    for kills in [false, true] {
        let mut bed = Testbed::new(1);
        let markers = json!({
            "max_msgs_per_subject": 1, "allow_msg_ttl": true, "allow_rollup_hdrs": true,
            "subject_delete_marker_ttl": 600 * SECOND,
        });
        bed.create_stream("S", 1, markers);
        bed.create_stream("A", 1, json!({"max_age": 20 * SECOND}));
        let published = bed.now();
        for (subject, ttl) in [("S.down", "20s"), ("S.running", "40s"), ("S.kept", "1h")] {
            let mut message = Message::new(subject, "x");
            message.add_header("Nats-TTL", ttl);
            let ticket = bed.send(0, ACCOUNT, message);
            assert!(bed.wait(ticket)["seq"].is_u64());
        }
        let ticket = bed.publish(0, "A", 1);
        assert_eq!(bed.wait(ticket)["seq"], 1);
        if kills {
            bed.kill(0);
        } else {
            bed.stop(0);
        }
        let disk = &bed.cluster.servers[0].disk;
        for index in disk.files().iter().filter(|path| path.to_string_lossy().ends_with(".idx")) {
            assert!(disk.vanish(index));
        }
        let run_to = |bed: &mut Testbed, seconds: u64| bed.run_for(published + seconds * SECOND - bed.now());

        run_to(&mut bed, 25);
        bed.start(0);
        run_to(&mut bed, 38);
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.A", "")["state"]["messages"], 0);
        assert_eq!(last_message(&mut bed, "S.down"), (Some(4), false));
        assert_eq!(last_message(&mut bed, "S.running"), (Some(2), true));

        run_to(&mut bed, 43);
        assert_eq!(last_message(&mut bed, "S.running"), (Some(5), false));
        assert_eq!(last_message(&mut bed, "S.kept"), (Some(3), true));
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["state"]["messages"], 3);
    }
}
