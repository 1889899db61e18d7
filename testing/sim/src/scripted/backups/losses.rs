//! The restore without a time of a stream that has lost messages in a fault.

use super::*;

/// `S` has these settings and messages. Its only replica is on the third server.
fn filled(backups: &Backups, mut fields: Value, ttls: &[Option<&str>]) -> Testbed {
    let mut bed = Testbed::with_backups(3, 1, backups);
    fields["placement"] = json!({"tags": [crate::cluster::server_name(2)]});
    bed.create_stream("S", 1, fields);
    for ttl in ttls {
        let mut message = Message::new("S.data", "qwertyuiop");
        ttl.iter().for_each(|ttl| message.add_header("Nats-TTL", ttl));
        let ticket = bed.send(0, ACCOUNT, message);
        assert!(bed.wait(ticket)["seq"].is_u64());
    }
    bed.run_for(2 * INTERVAL);
    bed
}

fn replace_disk(bed: &mut Testbed) {
    bed.wipe(2);
    bed.start(2);
    bed.rescue_stream("S");
    bed.run_for(2 * INTERVAL);
}

fn add(bed: &mut Testbed, count: usize) {
    (0..count).for_each(|_| _ = publish(bed, "S", "new"));
    bed.run_for(2 * INTERVAL);
}

fn create_worker(bed: &mut Testbed) {
    let request = json!({"stream_name": "S", "config": {"durable_name": "worker", "ack_policy": "explicit"}});
    assert!(bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.worker", request)["config"].is_object());
}

/// Acknowledges all jobs, and returns their number.
fn work(bed: &mut Testbed) -> usize {
    let pull =
        bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.worker", json!({"batch": 99, "expires": SECOND}));
    bed.run_for(2 * SECOND);
    let replies = Vec::from_iter(bed.answers(pull).iter().filter_map(|job| job.message.reply.clone()));
    for reply in &replies {
        let ack = bed.send(0, ACCOUNT, Message::new(reply, "+ACK"));
        bed.wait(ack);
    }
    replies.len()
}

/// A single server whose backup has 20 messages of `S`, of which the disk has just damaged one.
fn with_flipped_bit(backups: &Backups, fields: Value, is_running: bool) -> Testbed {
    let mut bed = Testbed::with_backups(1, 1, backups);
    bed.create_stream("S", 1, fields);
    create_worker(&mut bed);
    // A running server has the end of the block in memory.
    let padding = "x".repeat(if is_running { 32 * KIB } else { 0 });
    (0..20).for_each(|number| _ = publish(&mut bed, "S", &format!("old {number:02}{padding}")));
    bed.run_for(2 * INTERVAL);
    bed.stop(0);
    if is_running {
        bed.start(0);
        bed.run_for(2 * INTERVAL);
    }
    let disk = &bed.cluster.servers[0].disk;
    let block = disk.files().into_iter().find(|file| file.ends_with("1.blk")).unwrap();
    let offset = disk.read(&block).unwrap().windows(6).position(|bytes| bytes == b"old 01").unwrap();
    disk.flip_bit(&block, 8 * offset as u64);
    if !is_running {
        bed.start(0);
    }
    bed
}

/// The messages in the default restore, and in the one other point that it names.
fn restored_and_named(bed: &mut Testbed) -> (usize, usize) {
    let (count, message) = restore_copy(bed, "DEFAULT", None);
    let [_, other] = times(&message)[..] else { panic!("{message:?} does not name two points") };
    (count, restore_copy(bed, "NAMED", Some(other)).0)
}

#[test]
fn finished_jobs_are_no_loss_however_the_damage_is_found() {
    for (is_running, is_forgotten) in [(false, false), (true, false), (false, true)] {
        for waiting in [0, 4] {
            let backups = backups();
            let mut bed = with_flipped_bit(&backups, json!({"retention": "workqueue"}), is_running);
            set_conditions(&backups, MILLISECOND, 100);
            assert_eq!(work(&mut bed), 19);
            add(&mut bed, waiting);
            if is_forgotten {
                bed.stop(0);
                bed.start(0);
            }
            set_conditions(&backups, MILLISECOND, 0);
            bed.run_for(3 * RETENTION);
            assert_eq!(restored_and_named(&mut bed), (waiting, 20), "{is_running} {is_forgotten}");
        }
    }
}

#[test]
fn purged_messages_are_no_loss() {
    let backups = backups();
    let mut bed = with_flipped_bit(&backups, json!({}), false);
    set_conditions(&backups, MILLISECOND, 100);
    assert_eq!(work(&mut bed), 19);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.PURGE.S", "")["success"], true);
    set_conditions(&backups, MILLISECOND, 0);
    bed.run_for(3 * INTERVAL);
    assert_eq!(restored_and_named(&mut bed), (0, 20));
}

#[test]
fn the_earlier_point_is_used_only_while_the_loss_is_the_only_difference() {
    type Change = fn(&mut Testbed);
    let update: Change = |bed| {
        let mut config = bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["config"].take();
        config["description"] = json!("changed");
        assert!(bed.api(0, ACCOUNT, "STREAM.UPDATE.S", config)["config"].is_object());
    };
    for (change, count) in [(update, 0), (create_worker, 0), (|bed| add(bed, 2), 2)] {
        let mut bed = filled(&backups(), json!({}), &[None; 3]);
        (0..2).for_each(|_| replace_disk(&mut bed));
        bed.run_for(3 * RETENTION);
        assert_eq!(restored_and_named(&mut bed), (3, 0));
        change(&mut bed);
        bed.run_for(2 * INTERVAL);
        assert_eq!(offered(&mut bed), [count, 3]);
    }
}

#[test]
fn an_outgrown_point_is_kept_and_named_until_it_is_deleted() {
    let backups = backups();
    let mut bed = filled(&backups, json!({}), &[None; 3]);
    replace_disk(&mut bed);
    add(&mut bed, 4);
    bed.run_for(3 * RETENTION);
    assert_eq!(restored_and_named(&mut bed), (4, 3));
    bed.api(0, ACCOUNT, "STREAM.DELETE.NAMED", "");
    let points = objects(&backups).into_keys().filter(|key| key.contains(".S.") && key.contains("/point."));
    backups.store.lock().contents.objects.lock().remove(&points.min().unwrap());
    bed.run_for(3 * RETENTION);
    assert!(!has_text(&backups, "qwertyuiop"));
    assert_eq!(restore_copy(&mut bed, "LATER", None), (4, String::new()));
}

#[test]
fn each_of_several_losses_keeps_its_point() {
    let mut bed = filled(&backups(), json!({}), &[None; 5]);
    for count in [3, 1] {
        replace_disk(&mut bed);
        add(&mut bed, count);
    }
    bed.run_for(3 * RETENTION);
    assert_eq!(offered(&mut bed), [1, 3, 5]);
}

#[test]
fn expired_messages_are_no_loss() {
    let with_ttls = json!({"allow_msg_ttl": true, "max_age": 3 * RETENTION});
    for (fields, ttl, outlives) in [
        (json!({"max_age": 3 * RETENTION}), None, false),
        (json!({"allow_msg_ttl": true}), Some("3m"), false),
        (with_ttls.clone(), Some("86400"), false),
        (with_ttls, Some("never"), true),
    ] {
        let backups = backups();
        let mut bed = filled(&backups, fields, &[ttl; 3]);
        replace_disk(&mut bed);
        add(&mut bed, 1);
        assert_eq!(offered(&mut bed), [1, 3], "{ttl:?}");
        bed.run_for(6 * RETENTION);
        add(&mut bed, 1);
        assert_eq!(has_text(&backups, "qwertyuiop"), outlives, "{ttl:?}");
        match outlives {
            true => assert_eq!(offered(&mut bed), [1, 3]),
            false => assert_eq!(restore_copy(&mut bed, "COPY", None).1, "", "{ttl:?}"),
        }
    }
}

#[test]
fn only_the_unexpired_part_of_a_loss_competes() {
    let mut bed = filled(&backups(), json!({"allow_msg_ttl": true}), &[None, Some("3m"), Some("3m")]);
    replace_disk(&mut bed);
    add(&mut bed, 2);
    assert_eq!(offered(&mut bed), [2, 3]);
    bed.run_for(3 * RETENTION);
    assert_eq!(restored_and_named(&mut bed), (2, 3));
}

#[test]
fn messages_that_a_limit_would_have_removed_are_no_loss() {
    for fields in [json!({"max_msgs": 3}), json!({"max_bytes": 200})] {
        let backups = backups();
        let mut bed = filled(&backups, fields, &[None; 3]);
        replace_disk(&mut bed);
        add(&mut bed, 9);
        bed.run_for(3 * RETENTION);
        assert!(!has_text(&backups, "qwertyuiop"));
        assert_eq!(restore_copy(&mut bed, "COPY", None).1, "");
    }
}

#[test]
fn a_mirror_has_not_refetched_the_messages_of_an_origin_that_was_emptied_too() {
    let mut bed = Testbed::with_backups(3, 1, &backups());
    let placement = json!({"tags": [crate::cluster::server_name(2)]});
    bed.create_stream("O", 1, json!({"placement": placement}));
    bed.create_stream("S", 1, json!({"placement": placement, "subjects": [], "mirror": {"name": "O"}}));
    let fill = |bed: &mut Testbed, count| {
        (0..count).for_each(|_| _ = publish(bed, "O", "data"));
        bed.run_for(3 * INTERVAL);
    };
    fill(&mut bed, 3);
    replace_disk(&mut bed);
    bed.rescue_stream("O");
    fill(&mut bed, 2);
    assert_eq!(offered(&mut bed), [2, 3]);
    fill(&mut bed, 2);
    assert_eq!(restored_and_named(&mut bed), (4, 3));
}

#[test]
fn a_later_first_sequence_hides_no_loss() {
    let mut bed = filled(&backups(), json!({}), &[None; 3]);
    replace_disk(&mut bed);
    let mut config = bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["config"].take();
    config["first_seq"] = json!(40);
    assert!(bed.api(0, ACCOUNT, "STREAM.UPDATE.S", config)["config"].is_object());
    add(&mut bed, 1);
    assert_eq!(offered(&mut bed), [1, 3]);
}

#[test]
fn a_rollback_that_no_witness_or_claim_shows_is_weighed_like_any_other() {
    let backups = backups();
    let mut bed = Testbed::with_backups(1, 1, &backups);
    bed.create_stream("S", 1, json!({}));
    add(&mut bed, 1);
    bed.stop(0);
    let copy = bed.cluster.servers[0].disk.fork(1);
    bed.start(0);
    add(&mut bed, 4);
    bed.kill(0);
    bed.cluster.servers[0].disk = copy;
    clones::delete_claims(&backups);
    bed.start(0);
    bed.run_for(2 * INTERVAL);
    add(&mut bed, 3);
    assert_eq!(offered(&mut bed), [4, 5]);
    add(&mut bed, 1);
    assert_eq!(restored_and_named(&mut bed), (5, 5));
}

/// Without its checkpoint, the stream assigns all messages to its first history, as if the lost one had returned.
#[test]
fn a_loss_keeps_its_point_after_the_stream_has_lost_its_lineage() {
    let mut bed = Testbed::with_backups(1, 1, &backups());
    bed.create_stream("S", 1, json!({}));
    add(&mut bed, 2);
    publish(&mut bed, "S", "qwertyuiop");
    bed.run_for(2 * INTERVAL);
    bed.create_stream("LATER", 1, json!({}));
    bed.kill(0);
    let disk = &bed.cluster.servers[0].disk;
    let segment =
        disk.files().into_iter().find(|file| file.extension().is_some_and(|own| own == "wal")).unwrap();
    let offset = disk.read(&segment).unwrap().windows(10).position(|bytes| bytes == b"qwertyuiop").unwrap();
    assert!(disk.flip_bit(&segment, 8 * offset as u64));
    bed.start(0);
    bed.run_for(2 * INTERVAL);
    assert_eq!(messages(&mut bed, "S").len(), 2);
    add(&mut bed, 3);

    bed.stop(0);
    let disk = &bed.cluster.servers[0].disk;
    let checkpoint = disk.files().into_iter().find(|file| file.ends_with("checkpoint")).unwrap();
    assert!(disk.alter(&checkpoint, |bytes| bytes.fill(0xee)));
    bed.start(0);
    assert!(bed.engine(0).health().faults().iter().any(|report| &*report.stream == "S"));
    bed.run_for(3 * RETENTION);
    let (count, message) = restore_copy(&mut bed, "DEFAULT", None);
    let oldest = times(&message).last().copied();
    assert_eq!((count, restore_copy(&mut bed, "OLDEST", oldest).0), (5, 3), "{message}");
    assert_eq!(messages(&mut bed, "OLDEST")[2].payload, "qwertyuiop");
}

#[test]
fn a_bootstrap_restores_the_other_streams_and_asks_about_this_one() {
    let backups = backups();
    let (mut old, _) = emptied(&backups);
    old.create_stream("OTHER", 3, json!({}));
    let source = finish(&mut old, "CREATE", &json!({"name": "b"}))["cluster_id"].take();
    for (seed, newest, state) in [(2, false, "failed"), (3, true, "completed")] {
        let mut new = Testbed::with_backups(3, seed, &backups);
        let mut request =
            json!({"id": "r", "bootstrap": true, "newest": newest, "source_cluster_id": source});
        let answer = finish(&mut new, "RESTORE", &request);
        assert_eq!((&answer["state"], &answer["time"]), (&json!(state), &Value::Null), "{answer}");
        assert_eq!(new.api(0, ACCOUNT, "STREAM.NAMES", "")["streams"], json!(["OTHER"]));
        assert_eq!(answer["omitted"][0]["name"] == "S", newest, "{answer}");

        let mut choice = restore_of("r", "S");
        choice["source_cluster_id"] = source.clone();
        choice["time"] = json!(times(answer["message"].as_str().unwrap())[1]);
        assert_eq!(finish(&mut new, "RESTORE", &choice)["state"], "completed");
        assert_eq!(messages(&mut new, "S").len(), 3);
        request["newest"] = json!(false);
        assert_eq!(finish(&mut new, "RESTORE", &request)["streams_done"], 2);
    }
}
