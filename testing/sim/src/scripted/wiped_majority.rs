//! A cluster whose majority returns with empty stores.

use std::sync::Arc;

use serde_json::json;
use store::disk::fault::FaultDisk;

use super::testbed::Testbed;
use crate::message::ACCOUNT;
use crate::time::SECOND;

/// Stopped servers with a stream on all of them, the cluster's id, and the disks that the first `wiped` have lost.
fn stopped(servers: usize, wiped: usize) -> (Testbed, u64, Vec<FaultDisk>) {
    let mut bed = Testbed::new(servers);
    bed.create_stream("S", servers, json!({}));
    let ticket = bed.publish(0, "S", 1);
    bed.wait(ticket);
    bed.run_for(2 * SECOND);
    let id = bed.engine(0).cluster().id;
    (wiped..servers).for_each(|server| bed.kill(server));
    let disks = (0..wiped).map(|server| bed.wipe(server)).collect();
    (bed, id, disks)
}

fn assert_whole(bed: &mut Testbed, servers: usize, id: u64) {
    for server in 0..servers {
        let view = bed.engine(server).cluster();
        assert_eq!((view.id, view.size, view.meta.problem), (id, servers, None), "n{server}");
    }
    let copies = bed.replicas("S").into_values().map(|image| image.contents.unwrap().messages.len());
    assert_eq!(Vec::from_iter(copies), vec![1; servers]);
}

#[test]
fn empty_servers_wait_for_the_last_one_and_continue_from_the_remaining_stores() {
    for (servers, wiped) in [(2, 1), (3, 2), (5, 3), (5, 4)] {
        let (mut bed, id, _) = stopped(servers, wiped);
        (0..servers - 1).for_each(|server| bed.start(server));
        bed.run_for(30 * SECOND);
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.CREATE.T", json!({"name": "T"}))["error"]["err_code"], 10008);
        bed.start(servers - 1);
        bed.run_for(15 * SECOND);
        assert_whole(&mut bed, servers, id);
    }
}

#[test]
fn a_pinned_cluster_waits_for_its_real_stores() {
    let (mut bed, id, disks) = stopped(3, 2);
    bed.cluster.servers[2].configure = Some(Arc::new(move |_, settings| settings.cluster_id = Some(id)));
    (0..3).for_each(|server| bed.start(server));
    bed.run_for(30 * SECOND);
    assert_eq!(bed.meta_leader(2), None);
    for (server, disk) in disks.into_iter().enumerate() {
        bed.kill(server);
        bed.cluster.servers[server].disk = disk;
        bed.start(server);
    }
    bed.run_for(15 * SECOND);
    assert_whole(&mut bed, 3, id);
}

#[test]
fn the_real_stores_can_return_one_at_a_time_after_the_rescue() {
    let (mut bed, id, disks) = stopped(3, 2);
    (0..3).for_each(|server| bed.start(server));
    bed.run_for(15 * SECOND);
    for (server, disk) in disks.into_iter().enumerate() {
        bed.kill(server);
        bed.cluster.servers[server].disk = disk;
        bed.start(server);
        bed.run_for(15 * SECOND);
    }
    assert_whole(&mut bed, 3, id);
}
