//! The simulated links, disks, processors and clocks have the effect that their settings state.

use serde_json::json;

use super::testbed::{KIB, MIB, Testbed};
use crate::cluster::{CpuCost, DiskSpeed, LinkSpeed};
use crate::time::{EPOCH, MILLISECOND, SECOND};

/// The milliseconds until a publish to stream `S` is acknowledged.
fn ack_millis(bed: &mut Testbed, via: usize, bytes: usize) -> u64 {
    let ticket = bed.publish(via, "S", bytes);
    let answer = bed.wait(ticket);
    bed.acked(ticket).unwrap_or_else(|| panic!("{answer}")) / MILLISECOND
}

fn with_stream(servers: usize) -> Testbed {
    let mut bed = Testbed::new(servers);
    bed.create_stream("S", servers, json!({}));
    bed.move_leader("S", 0);
    bed.run_for(SECOND);
    bed
}

#[test]
fn messages_and_frames_take_the_time_of_their_link() {
    let mut bed = with_stream(3);
    // Opens the windows, which would otherwise add to the time.
    ack_millis(&mut bed, 0, 512 * KIB);
    bed.run_for(SECOND);
    let (elections, before) = (bed.elections(), bed.world().carried(0, 2));
    bed.world().set_links(LinkSpeed { latency: 20 * MILLISECOND, ..LinkSpeed::megabits(8) });
    let at_leader = ack_millis(&mut bed, 0, 100_000);
    assert!((140..150).contains(&at_leader), "{at_leader}");
    let at_follower = ack_millis(&mut bed, 1, 100_000);
    assert!((260..275).contains(&at_follower), "{at_follower}");
    let carried = bed.world().carried(0, 2) - before;
    assert!((200_000..210_000).contains(&carried), "{carried}");
    assert_eq!(bed.elections(), elections);
}

#[test]
fn an_ack_waits_for_the_sync_and_for_the_bytes_before_it() {
    let mut bed = with_stream(1);
    bed.world().hardware[0].disk = DiskSpeed::syncing_in(30 * MILLISECOND);
    let latency = ack_millis(&mut bed, 0, KIB);
    assert!((30..35).contains(&latency), "{latency}");
    bed.world().hardware[0].disk.bytes_per_second = MIB as u64;
    let tickets = Vec::from_iter((0..4).map(|_| {
        bed.run_for(10 * MILLISECOND);
        bed.publish(0, "S", MIB / 4)
    }));
    bed.wait(tickets[3]);
    let latency = bed.acked(tickets[3]).unwrap() / MILLISECOND;
    assert!((250..2500).contains(&latency), "{latency}");
}

#[test]
fn work_takes_the_time_of_the_processor() {
    let mut bed = with_stream(1);
    assert!(ack_millis(&mut bed, 0, 100 * KIB) < 5);
    bed.world().hardware[0].cpu = CpuCost { kibibyte: MILLISECOND, ..CpuCost::FREE };
    let tickets = [(); 2].map(|()| {
        bed.run_for(10 * MILLISECOND);
        bed.publish(0, "S", 100 * KIB)
    });
    bed.wait(tickets[1]);
    assert!(bed.acked(tickets[1]).unwrap() >= 90 * MILLISECOND);
}

#[test]
fn a_full_volume_refuses_messages_until_it_grows() {
    let mut bed = with_stream(1);
    bed.leave_free(0, MIB);
    bed.kill(0);
    bed.start(0);
    let ticket = bed.publish(0, "S", KIB);
    assert_eq!(bed.wait(ticket)["error"]["err_code"], 10023);
    bed.leave_free(0, 100 * MIB);
    bed.run_for(SECOND);
    ack_millis(&mut bed, 0, KIB);
}

#[test]
fn a_single_server_stamps_messages_by_its_own_clock() {
    let mut bed = with_stream(1);
    bed.world().step_clock(0, 60 * SECOND as i64);
    ack_millis(&mut bed, 0, KIB);
    let stamp = bed.replicas("S")[&0].contents.as_ref().unwrap().messages[&1].timestamp.0 as u64;
    assert_eq!((stamp - EPOCH - bed.now()).div_ceil(SECOND), 60);
}

#[test]
fn seven_servers_form_one_cluster_and_refill_a_wiped_one() {
    let mut bed = Testbed::new(7);
    bed.create_stream("S", 3, json!({}));
    ack_millis(&mut bed, 0, KIB);
    let victim = bed.leader("S").unwrap();
    bed.wipe(victim);
    bed.start(victim);
    let is_whole = |bed: &mut Testbed| {
        let copies = bed.replicas("S").into_values().filter_map(|image| image.contents);
        copies.filter(|contents| contents.last_sequence == 1).count() == 3
    };
    assert!(bed.run_until(30 * SECOND, is_whole));
    assert!(bed.meta_leader(victim).is_some());
}
