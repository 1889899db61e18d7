//! Copies of a cluster's volumes that run with the same backup URL.

use store::disk::fault::FaultDisk;

use super::*;

/// Makes the bucket look as if its last writer had stopped before its first claim.
pub(super) fn delete_claims(backups: &Backups) {
    backups.store.lock().contents.objects.lock().retain(|key, _| !key.contains("/claims/"));
}

/// A running cluster whose stream `S` has the message `shared`, and snapshots of its volumes.
fn original(backups: &Backups, size: usize, replicas: usize) -> (Testbed, Vec<FaultDisk>) {
    let mut bed = Testbed::with_backups(size, 1, backups);
    bed.create_stream("S", replicas as _, json!({}));
    add(&mut bed, "shared");
    let copies = bed.cluster.servers.iter().map(|server| server.disk.fork(1)).collect();
    (bed, copies)
}

/// Starts some of the copies on other machines.
fn start_clone(backups: &Backups, original: &Testbed, copies: Vec<FaultDisk>, started: &[usize]) -> Testbed {
    let mut bed = Testbed::with_backups(copies.len(), 2, backups);
    bed.run_for(original.now() - bed.now());
    for (server, copy) in copies.into_iter().enumerate() {
        bed.kill(server);
        bed.cluster.servers[server].disk = copy;
    }
    started.iter().for_each(|server| bed.start(*server));
    bed.run_for(3 * INTERVAL);
    bed
}

fn add(bed: &mut Testbed, body: &str) {
    publish(bed, "S", body);
    bed.run_for(3 * INTERVAL);
}

fn directory(bed: &mut Testbed) -> Value {
    info(bed)["cluster_id"].take()
}

/// The messages that a restore of `S` brings back, or why it fails.
fn restored(bed: &mut Testbed, source: Option<&Value>) -> Result<Vec<String>, String> {
    let name = format!("COPY{}", bed.now());
    let mut request = json!({"id": name, "streams": [{"account": ACCOUNT, "name": "S", "as": name}]});
    source.into_iter().for_each(|id| request["source_cluster_id"] = id.clone());
    let answer = finish(bed, "RESTORE", &request);
    if answer["state"] != "completed" {
        return Err(answer.to_string());
    }
    Ok(messages(bed, &name).iter().map(|message| crate::message::text(&message.payload)).collect())
}

#[test]
fn a_clone_leaves_the_directory_to_an_original_that_has_written_since_the_copy() {
    for size in [1, 3] {
        let backups = backups();
        let (mut live, copies) = original(&backups, size, size);
        add(&mut live, "live");
        let (id, before) = (directory(&mut live), objects(&backups));
        let mut clone = start_clone(&backups, &live, copies, &Vec::from_iter(0..size));
        clone.api(0, ACCOUNT, "STREAM.PURGE.S", "");
        add(&mut clone, "test");
        clone.run_for(3 * RETENTION);
        let (moved, mut after) = (directory(&mut clone), objects(&backups));
        after.retain(|key, _| !key.starts_with(moved.as_str().unwrap()));
        assert_eq!(after, before);
        assert_eq!(restored(&mut live, None).unwrap(), ["shared", "live"]);
        assert_eq!(directory(&mut live), id);

        // The clone cannot know that it is no rollback.
        let question = restored(&mut clone, None).unwrap_err();
        assert!([&id, &moved].iter().all(|id| question.contains(id.as_str().unwrap())), "{question}");
        assert_eq!(restored(&mut clone, Some(&moved)).unwrap(), ["test"]);
        assert_eq!(restored(&mut clone, Some(&id)).unwrap(), ["shared", "live"]);
        (0..size).for_each(|server| clone.kill(server));
        (0..size).for_each(|server| clone.start(server));
        clone.run_for(3 * INTERVAL);
        assert_eq!(directory(&mut clone), moved);
    }
}

#[test]
fn an_idle_original_whose_directory_a_clone_has_taken_restores_only_its_own_messages() {
    for size in [1, 3] {
        let backups = backups();
        let (mut live, copies) = original(&backups, size, size);
        let id = directory(&mut live);
        let mut clone = start_clone(&backups, &live, copies, &Vec::from_iter(0..size));
        add(&mut clone, "test");
        assert_eq!(directory(&mut clone), id);
        // The request makes the original move, which may be done before its last repetition.
        match restored(&mut live, None) {
            Ok(messages) => assert_eq!(messages, ["shared"]),
            Err(refusal) => assert!(refusal.contains("another writer has claimed"), "{refusal}"),
        }
        live.run_for(clone.now().saturating_sub(live.now()));
        add(&mut live, "live");
        let moved = directory(&mut live);
        assert!(moved != id && moved.as_str().unwrap()[..8] == id.as_str().unwrap()[..8], "{moved} {id}");
        assert_eq!(restored(&mut live, None).unwrap(), ["shared", "live"]);
        assert_eq!(restored(&mut live, Some(&id)).unwrap(), ["shared", "test"]);
    }
}

#[test]
fn the_copy_of_one_volume_writes_nothing() {
    let backups = backups();
    let (mut live, copies) = original(&backups, 3, 1);
    let (holder, before) = (live.leader("S").unwrap(), objects(&backups));
    let mut clone = start_clone(&backups, &live, copies, &[holder]);
    let ticket = clone.send(holder, ACCOUNT, Message::new("S.data", "test"));
    assert_eq!(clone.wait(ticket)["seq"], 2);
    clone.run_for(3 * RETENTION);
    assert_eq!(objects(&backups), before);
}

#[test]
fn restarts_elections_and_outages_of_the_bucket_move_no_backup() {
    let backups = backups();
    let (mut bed, _) = original(&backups, 3, 3);
    let id = directory(&mut bed);
    for round in 0..12 {
        set_conditions(&backups, MILLISECOND, [0, 50, 100][round / 4]);
        publish(&mut bed, "S", "more");
        bed.run_for(round as u64 * SECOND);
        bed.kill(round % 3);
        bed.run_for(INTERVAL);
        bed.start(round % 3);
        bed.run_for(INTERVAL);
    }
    set_conditions(&backups, MILLISECOND, 0);
    add(&mut bed, "last");
    assert_eq!((directory(&mut bed), restored(&mut bed, None).unwrap().len()), (id, 14));
    assert!((1..=16).contains(&claims(&backups)));
}

fn claims(backups: &Backups) -> usize {
    objects(backups).keys().filter(|key| key.contains("/claims/")).count()
}

#[test]
fn claims_do_not_pile_up_even_if_the_bucket_refuses_deletes() {
    for (refuses_deletes, most) in [(false, 16), (true, 34)] {
        let backups = Backups { retention: Duration::from_secs(8 * 3600), ..backups() };
        backups.store.lock().refuses_deletes = refuses_deletes;
        let (mut bed, _) = original(&backups, 1, 1);
        let counts = Vec::from_iter((0..60).map(|_| {
            add(&mut bed, "more");
            claims(&backups)
        }));
        assert!(counts.iter().all(|count| (1..=most).contains(count)), "{counts:?}");
        assert_eq!(restored(&mut bed, None).unwrap().len(), 61);
    }
}
