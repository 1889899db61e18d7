//! The stream `O` goes back and uses its sequences again. `S` sources it, and `M` mirrors it.

use serde_json::{Value, json};
use store::disk::fault::FaultDisk;

use crate::cluster::server_name;
use crate::message::{ACCOUNT, Message, text};
use crate::testbed::Testbed;
use crate::time::SECOND;

fn on(server: usize) -> Value {
    json!({"tags": [server_name(server)]})
}

fn create_readers(bed: &mut Testbed, server: usize) {
    bed.create_stream("S", 1, json!({"sources": [{"name": "O"}], "placement": on(server)}));
    bed.create_stream("M", 1, json!({"subjects": [], "mirror": {"name": "O"}, "placement": on(server)}));
    bed.run_for(SECOND);
}

/// Publishes one message per letter.
fn publish(bed: &mut Testbed, via: usize, letters: &str) {
    for letter in letters.chars() {
        let ticket = bed.send(via, ACCOUNT, Message::new("O.data", letter));
        assert!(bed.wait(ticket)["seq"].is_u64(), "{letter} is not stored");
    }
    bed.run_for(2 * SECOND);
}

fn letters(bed: &mut Testbed, stream: &str) -> String {
    let leader = bed.replicas(stream).into_values().find(|image| image.is_leading).expect("a leader");
    leader.contents.unwrap().messages.values().map(|message| text(&message.payload)).collect()
}

/// `shared` is the sequence that the error of a stopped mirror names.
#[track_caller]
fn assert_readers(bed: &mut Testbed, source: &str, mirror: &str, shared: Option<u64>) {
    // Longer than the longest pause between two requests.
    bed.run_for(70 * SECOND);
    assert_eq!([letters(bed, "S"), letters(bed, "M")], [source, mirror]);
    let via = bed.leader("M").unwrap();
    let error = bed.api(via, ACCOUNT, "STREAM.INFO.M", "")["mirror"]["error"].take();
    match shared {
        Some(shared) => assert!(error.to_string().contains(&format!("sequences up to {shared} ")), "{error}"),
        None => assert_eq!(error, Value::Null),
    }
}

/// `O` has one replica, on server 2.
fn unreplicated() -> Testbed {
    let mut bed = Testbed::new(3);
    bed.create_stream("O", 1, json!({"placement": on(2)}));
    publish(&mut bed, 0, "ab");
    bed
}

/// Restarts server 2 with this disk or an empty one, and returns the one that it had.
fn swap_disk(bed: &mut Testbed, disk: Option<FaultDisk>) -> FaultDisk {
    let old = bed.wipe(2);
    if let Some(disk) = disk {
        bed.cluster.servers[2].disk = disk;
    }
    bed.run_for(5 * SECOND);
    bed.start(2);
    bed.rescue_stream("O");
    bed.run_for(20 * SECOND);
    old
}

#[test]
fn readers_continue_each_time_that_a_missing_volume_returns() {
    let mut bed = unreplicated();
    create_readers(&mut bed, 0);
    let volume = swap_disk(&mut bed, None);
    assert_readers(&mut bed, "ab", "ab", Some(0));
    swap_disk(&mut bed, Some(volume));
    publish(&mut bed, 0, "c");
    assert_readers(&mut bed, "abc", "abc", None);

    let volume = swap_disk(&mut bed, None);
    publish(&mut bed, 0, "wxyz");
    assert_readers(&mut bed, "abcwxyz", "abc", Some(0));
    bed.stop(0);
    bed.start(0);
    swap_disk(&mut bed, Some(volume));
    publish(&mut bed, 0, "d");
    assert_readers(&mut bed, "abcwxyzd", "abcd", None);
}

#[test]
fn readers_notice_a_rollback_to_a_history_that_they_have_never_read() {
    let mut bed = unreplicated();
    let copies = [1, 2].map(|seed| bed.cluster.servers[2].disk.fork(seed));
    let [first, second] = copies.map(Some);
    publish(&mut bed, 0, "c");
    swap_disk(&mut bed, first);
    create_readers(&mut bed, 0);
    publish(&mut bed, 0, "d");
    swap_disk(&mut bed, second);
    publish(&mut bed, 0, "ef");
    assert_readers(&mut bed, "abdef", "abd", Some(2));

    assert_eq!(bed.api(0, ACCOUNT, "STREAM.DELETE.M", "")["success"], true);
    bed.create_stream("M", 1, json!({"subjects": [], "mirror": {"name": "O"}}));
    assert_readers(&mut bed, "abdef", "abef", None);
}

#[test]
fn a_rescue_stops_only_a_mirror_that_has_the_lost_messages() {
    for (retention, lost) in [("limits", "cd"), ("limits", ""), ("interest", "cd"), ("interest", "")] {
        let mut bed = Testbed::new(5);
        bed.create_stream("O", 3, json!({"retention": retention}));
        let hosts = Vec::from_iter(bed.replicas("O").into_keys());
        let other = (0..5).find(|server| !hosts.contains(server)).unwrap();
        bed.move_leader("O", hosts[0]);
        create_readers(&mut bed, other);
        publish(&mut bed, other, "ab");
        bed.stop(hosts[2]);
        publish(&mut bed, other, lost);
        hosts[..2].iter().for_each(|server| bed.kill(*server));
        bed.start(hosts[2]);
        bed.run_for(5 * SECOND);
        assert_eq!(bed.api(other, ACCOUNT, "STREAM.RESCUE.O", "")["error"], Value::Null);
        assert!(bed.run_until(20 * SECOND, |bed| bed.leader("O").is_some()));
        publish(&mut bed, other, "xyz");
        // The readers must also know their places after a restart, and under a leader that has copied the history.
        hosts[..2].iter().for_each(|server| bed.start(*server));
        bed.run_for(20 * SECOND);
        bed.stop(other);
        assert_eq!(bed.api(hosts[2], ACCOUNT, "STREAM.LEADER.STEPDOWN.O", "")["success"], true);
        bed.start(other);
        match lost {
            "" => assert_readers(&mut bed, "abxyz", "abxyz", None),
            _ => assert_readers(&mut bed, "abcdxyz", "abcd", Some(2)),
        }
    }
}

/// Server 1 has the first side of the fork, and server 2 the second.
#[test]
fn only_the_readers_of_the_losing_side_of_a_fork_go_back() {
    for (readers, first, second, source, mirror, shared) in [
        (2, "cde", "x", "abxcde", "abx", Some(2)),
        (1, "c", "xyz", "abcxyz", "abc", Some(2)),
        (2, "c", "xyz", "abxyz", "abxyz", None),
        (2, "cde", "", "abcde", "abcde", None),
    ] {
        let mut bed = Testbed::new(3);
        bed.create_stream("O", 3, json!({}));
        create_readers(&mut bed, readers);
        publish(&mut bed, 0, "ab");
        [2, 0].into_iter().for_each(|server| bed.kill(server));
        let copy = bed.cluster.servers[0].disk.fork(1);
        bed.start(0);
        bed.run_for(20 * SECOND);
        publish(&mut bed, 0, first);
        [1, 0].into_iter().for_each(|server| bed.kill(server));
        bed.cluster.servers[0].disk = copy;
        [0, 2].into_iter().for_each(|server| bed.start(server));
        bed.run_for(20 * SECOND);
        publish(&mut bed, 0, second);
        bed.start(1);
        assert_readers(&mut bed, source, mirror, shared);
    }
}

#[test]
fn the_readers_of_a_mirror_continue_after_it_has_fetched_its_messages_again() {
    let mut bed = Testbed::new(3);
    bed.create_stream("ROOT", 1, json!({"subjects": ["O.>"], "placement": on(1)}));
    bed.create_stream("O", 1, json!({"subjects": [], "mirror": {"name": "ROOT"}, "placement": on(2)}));
    create_readers(&mut bed, 0);
    publish(&mut bed, 0, "ab");
    swap_disk(&mut bed, None);
    publish(&mut bed, 0, "c");
    assert_readers(&mut bed, "abc", "abc", None);
}
