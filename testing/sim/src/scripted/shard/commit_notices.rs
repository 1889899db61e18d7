//! When followers learn of a commit, and what that costs.

use serde_json::json;

use crate::cluster::DiskSpeed;
use crate::message::ACCOUNT;
use crate::scripted::testbed::Testbed;
use crate::time::{MILLISECOND, SECOND};

/// The stream `S` on three servers, led by n0.
fn stream(allow_direct: bool) -> Testbed {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({"allow_direct": allow_direct}));
    bed.move_leader("S", 0);
    bed.run_for(5 * SECOND);
    bed
}

fn put(bed: &mut Testbed, bytes: usize) {
    let ticket = bed.publish(0, "S", bytes);
    while bed.answers(ticket).is_empty() {
        bed.run_for(MILLISECOND);
    }
    assert!(bed.acked(ticket).is_some());
}

#[test]
fn the_last_replica_returns_a_put_from_just_before_the_crash() {
    // A tick, which also tells the followers, can fall into only one of these runs.
    for (puts, offset) in [(1, 0), (1, 30), (10, 60)] {
        let mut bed = stream(true);
        bed.run_for(offset * MILLISECOND);
        (1..=puts).for_each(|bytes| put(&mut bed, bytes));
        bed.run_for(10 * MILLISECOND);
        (0..2).for_each(|server| bed.kill(server));
        bed.run_for(5 * SECOND);
        let get = bed.send_api(2, ACCOUNT, "DIRECT.GET.S.S.data", "");
        bed.wait(get);
        assert_eq!(bed.answers(get)[0].message.body.len(), puts, "{offset} ms later");
    }
}

/// The bytes that a follower gets for 1,000 publishes, each of which waits for the ack of the one before.
fn traffic(allow_direct: bool, sync: u64) -> u64 {
    let mut bed = stream(allow_direct);
    bed.world().hardware.iter_mut().for_each(|own| own.disk = DiskSpeed::syncing_in(sync));
    let before = bed.world().carried(0, 1);
    (0..1000).for_each(|_| put(&mut bed, 1));
    bed.world().carried(0, 1) - before
}

#[test]
fn a_busy_stream_sends_no_notice_per_publish() {
    for sync in [MILLISECOND, 20 * MILLISECOND] {
        let (with_notices, without) = (traffic(true, sync), traffic(false, sync));
        assert!(with_notices * 100 <= without * 102, "{with_notices} bytes instead of {without}");
    }
}
