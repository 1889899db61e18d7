//! Stores below the minimum cluster version. A server that supports a lower version acts as the release of that version.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use jetstream::ClusterVersion;
use serde_json::{Value, json};
use store::disk::fault::Loss;

use super::testbed::Testbed;
use crate::cluster::server_name;
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::SECOND;

const THIS: ClusterVersion = ClusterVersion::LATEST;
const LAST: ClusterVersion = THIS.minimum();
const OLDER: ClusterVersion = LAST.minimum();

/// Servers of an older release, with one message in the stream `S` on all of them, and one in an R1 stream on each.
fn older(servers: usize) -> Testbed {
    let mut bed = Testbed::with(servers, 1, |config, _| config.supported_version = OLDER);
    bed.create_stream("S", servers, json!({}));
    assert_eq!(publish(&mut bed, 0, "S"), 1);
    for server in 0..servers {
        let name = server_name(server);
        let placement = (servers > 1).then(|| json!({"tags": [name]}));
        bed.create_stream(&name, 1, json!({"placement": placement}));
        assert_eq!(publish(&mut bed, 0, &name), 1);
    }
    bed.run_for(SECOND);
    bed
}

/// The sequence of a new message, or null.
fn publish(bed: &mut Testbed, via: usize, stream: &str) -> Value {
    let ticket = bed.publish(via, stream, 1);
    bed.wait(ticket)["seq"].take()
}

/// Makes the next start of a server run this release, under a hold.
fn install(bed: &mut Testbed, server: usize, release: ClusterVersion) {
    bed.cluster.servers[server].configure = Some(Arc::new(move |config, settings| {
        config.supported_version = release;
        (settings.tags, settings.finalize_upgrade_after) = (vec![server_name(server)], None);
    }));
}

fn start_as(bed: &mut Testbed, server: usize, release: ClusterVersion) {
    install(bed, server, release);
    bed.start(server);
}

fn restart_as(bed: &mut Testbed, server: usize, release: ClusterVersion) {
    bed.stop(server);
    start_as(bed, server, release);
    bed.run_for(10 * SECOND);
}

fn version(bed: &Testbed, server: usize) -> ClusterVersion {
    ClusterVersion(bed.engine(server).cluster().upgrade.cluster_version)
}

fn stream_files(bed: &Testbed, server: usize) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let disk = &bed.cluster.servers[server].disk;
    let files = disk.files().into_iter().filter(|file| file.iter().any(|part| part == "streams"));
    files.map(|file| (file.clone(), disk.read(&file))).collect()
}

/// Requires that a server has opened no stream, and gives this reason.
fn assert_waits(bed: &mut Testbed, server: usize, reason: &str) {
    assert_eq!(version(bed, server), OLDER);
    assert!(bed.images(false).iter().all(|image| image.server != server));
    let problems = bed.engine(server).cluster().problems.clone();
    assert!(
        problems.iter().any(|own| own.contains("opens no stream") && own.contains(reason)),
        "{problems:?}"
    );
}

/// Requires that these servers have the minimum version and their one message.
fn assert_open(bed: &mut Testbed, servers: &[usize]) {
    for server in servers {
        assert_eq!(version(bed, *server), LAST);
        assert_eq!(publish(bed, *server, &server_name(*server)), 2);
    }
    assert_eq!(publish(bed, servers[0], "S"), 2);
    assert!(bed.problems().iter().all(|own| !own.contains("opens no stream")));
}

#[test]
fn a_single_store_is_finalized_before_it_serves_wherever_the_power_fails() {
    for change in 1.. {
        let mut bed = older(1);
        bed.kill(0);
        install(&mut bed, 0, THIS);
        bed.cluster.servers[0].disk.crash_at(change);
        // The power may fail before or after the start returns.
        let _ = bed.cluster.servers[0].start();
        bed.run_for(SECOND);
        let has_survived = bed.cluster.servers[0].engine().is_some();
        bed.kill(0);
        bed.cluster.servers[0].disk.crash(Loss::Everything);
        bed.start(0);
        assert_open(&mut bed, &[0]);
        if has_survived {
            return assert!(change > 1);
        }
    }
}

#[test]
fn a_stopped_cluster_opens_once_a_majority_has_started() {
    let mut bed = older(3);
    (0..3).for_each(|server| bed.stop(server));
    let files = stream_files(&bed, 0);
    start_as(&mut bed, 0, THIS);
    bed.run_for(60 * SECOND);
    assert_waits(&mut bed, 0, "takes a majority");
    assert!(!files.is_empty() && stream_files(&bed, 0) == files);
    start_as(&mut bed, 1, THIS);
    bed.run_for(10 * SECOND);
    assert_open(&mut bed, &[0, 1]);
}

#[test]
fn a_cluster_opens_whole_wherever_the_power_fails_during_its_finalization() {
    for change in 1..40 {
        let mut bed = older(3);
        (0..3).for_each(|server| bed.kill(server));
        (0..3).for_each(|server| start_as(&mut bed, server, THIS));
        bed.cluster.servers.iter().for_each(|server| server.disk.crash_at(change));
        bed.run_for(5 * SECOND);
        for server in 0..3 {
            bed.kill(server);
            bed.cluster.servers[server].disk.crash(Loss::Everything);
        }
        (0..3).for_each(|server| bed.start(server));
        bed.run_for(10 * SECOND);
        assert_open(&mut bed, &[0, 1, 2]);
    }
}

#[test]
fn a_rescue_finalizes_without_a_majority() {
    let mut bed = older(3);
    (0..3).for_each(|server| bed.stop(server));
    start_as(&mut bed, 0, THIS);
    bed.run_for(10 * SECOND);
    assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}))["error"], Value::Null);
    bed.run_for(10 * SECOND);
    assert_eq!((version(&bed, 0), publish(&mut bed, 0, &server_name(0))), (LAST, json!(2)));
}

#[test]
fn a_stream_that_a_rescue_has_dropped_is_set_aside_by_a_server_that_had_not_opened_it() {
    let mut bed = older(3);
    bed.stop(0);
    bed.run_for(10 * SECOND);
    bed.create_stream("LATE", 1, json!({"placement": {"tags": [server_name(1)]}}));
    assert_eq!(publish(&mut bed, 1, "LATE"), 1);
    (1..3).for_each(|server| bed.stop(server));
    start_as(&mut bed, 0, THIS);
    bed.run_for(10 * SECOND);
    assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}))["error"], Value::Null);
    start_as(&mut bed, 1, THIS);
    bed.run_for(30 * SECOND);
    assert_eq!(bed.set_aside(1), [("LATE".to_owned(), vec!["x".into()])]);
    assert_eq!((version(&bed, 1), publish(&mut bed, 1, &server_name(1))), (LAST, json!(2)));
}

#[test]
fn a_leader_of_the_last_release_grants_the_minimum_once_all_servers_are_online() {
    let mut bed = older(5);
    (0..5).for_each(|server| restart_as(&mut bed, server, LAST));
    let leader = bed.meta_leader(0).unwrap();
    let (new, offline) = ((leader + 1) % 5, (leader + 2) % 5);
    bed.stop(offline);
    restart_as(&mut bed, new, THIS);
    assert_eq!(bed.meta_leader(new), Some(leader));
    assert_waits(&mut bed, new, "start or remove the servers that are offline");
    bed.start(offline);
    bed.run_for(10 * SECOND);
    assert_open(&mut bed, &[0, 1, 2, 3, 4]);
    restart_as(&mut bed, new, LAST);
    assert_eq!(publish(&mut bed, new, &server_name(new)), 3);
}

#[test]
fn a_request_for_the_minimum_does_not_finalize_the_latest_version() {
    let mut bed = older(3);
    (0..3).for_each(|server| bed.stop(server));
    (0..3).for_each(|server| start_as(&mut bed, server, THIS));
    bed.run_for(10 * SECOND);
    for (body, expected) in [(json!({"version": LAST}), LAST), (json!({}), THIS)] {
        assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "META.UPGRADE.FINALIZE", body)["error"], Value::Null);
        bed.run_for(SECOND);
        assert_eq!(version(&bed, 0), expected);
    }
}

#[test]
fn a_server_beside_an_older_release_waits_and_can_return_to_it() {
    let mut bed = older(3);
    bed.stop(2);
    let files = stream_files(&bed, 2);
    start_as(&mut bed, 2, THIS);
    bed.run_for(60 * SECOND);
    assert_waits(&mut bed, 2, "first, or stop all servers");
    assert!(stream_files(&bed, 2) == files);
    assert_eq!((version(&bed, 0), publish(&mut bed, 0, "S")), (OLDER, json!(2)));
    restart_as(&mut bed, 2, OLDER);
    assert_eq!(publish(&mut bed, 2, &server_name(2)), 2);
}

#[test]
fn a_majority_beside_an_older_release_finalizes_and_refuses_that() {
    let mut bed = older(3);
    (1..3).for_each(|server| restart_as(&mut bed, server, THIS));
    assert_open(&mut bed, &[1, 2]);
    assert_eq!(version(&bed, 0), OLDER);
    assert!(bed.engine(0).cluster().problems.iter().any(|own| own.contains("upgrade that server")));
    restart_as(&mut bed, 0, THIS);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.n0", "")["state"]["messages"], 1);
}
