//! Replication over slow links.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::json;

use super::testbed::{KIB, MIB, Testbed, Ticket};
use crate::cluster::{DiskSpeed, LinkSpeed, Outage};
use crate::time::{MILLISECOND, SECOND};

/// Creates an R3 stream for each of these leaders.
fn create_streams(bed: &mut Testbed, leaders: &[usize]) -> Vec<String> {
    let names = Vec::from_iter((0..leaders.len()).map(|number| format!("S{number}")));
    for (name, leader) in names.iter().zip(leaders) {
        bed.create_stream(name, 3, json!({}));
        bed.move_leader(name, *leader);
    }
    names
}

fn count_acked(bed: &Testbed, tickets: &[Ticket]) -> usize {
    tickets.iter().filter(|ticket| bed.acked(**ticket).is_some()).count()
}

fn await_acks(bed: &mut Testbed, tickets: &[Ticket], limit: u64) {
    let is_acked = bed.run_until(limit, |bed| count_acked(bed, tickets) == tickets.len());
    assert!(is_acked, "{} of {} are acknowledged", count_acked(bed, tickets), tickets.len());
}

#[test]
fn an_entry_that_takes_many_election_timeouts_is_sent_once_and_delays_no_other_stream() {
    let mut bed = Testbed::new(3);
    create_streams(&mut bed, &[0, 0]);
    bed.world().set_links(LinkSpeed::megabits(1));
    let (elections, before) = (bed.elections(), bed.world().carried(0, 1));
    let large = bed.publish(0, "S0", 900 * KIB);
    bed.run_for(3 * SECOND);
    let small = bed.publish(0, "S1", 100);
    await_acks(&mut bed, &[small], SECOND);
    await_acks(&mut bed, &[large], 5 * SECOND);
    assert!(bed.acked(large).unwrap() > 7 * SECOND);
    assert!(bed.world().carried(0, 1) - before < 1000 * KIB as u64);
    assert_eq!(bed.elections(), elections);
}

#[test]
fn a_link_that_slows_down_under_a_wide_window_causes_no_election() {
    let mut bed = Testbed::new(3);
    create_streams(&mut bed, &[0]);
    let burst = |bed: &mut Testbed| Vec::from_iter((0..12).map(|_| bed.publish(0, "S0", MIB / 4)));
    for _ in 0..2 {
        let tickets = burst(&mut bed);
        await_acks(&mut bed, &tickets, SECOND);
    }
    bed.world().set_links(LinkSpeed::megabits(4));
    let (elections, tickets) = (bed.elections(), burst(&mut bed));
    await_acks(&mut bed, &tickets, 8 * SECOND);
    assert_eq!(bed.elections(), elections);
}

#[test]
fn links_that_are_offered_twice_their_capacity_in_both_directions_stay_useful() {
    const BYTES: usize = 25_000;
    let mut bed = Testbed::new(3);
    let leaders = [0, 1, 2, 0, 1, 2];
    let names = create_streams(&mut bed, &leaders);
    bed.world().set_links(LinkSpeed { latency: 5 * MILLISECOND, ..LinkSpeed::megabits(2) });
    let (elections, mut tickets) = (bed.elections(), Vec::new());
    for _ in 0..60 {
        tickets.extend(names.iter().zip(leaders).map(|(name, via)| bed.publish(via, name, BYTES)));
        bed.run_for(100 * MILLISECOND);
    }
    // Each link carries 3 MB, which takes 12 s.
    await_acks(&mut bed, &tickets, 8 * SECOND);
    assert_eq!(bed.elections(), elections);
}

#[test]
fn many_streams_on_an_overloaded_link_commit_at_its_pace() {
    const BYTES: usize = 16 * KIB;
    let mut bed = Testbed::new(3);
    let names = create_streams(&mut bed, &[0; 16]);
    bed.world().set_links(LinkSpeed::megabits(4));
    let (mut streams, mut tickets, mut acked) = (names.iter().cycle(), Vec::new(), Vec::new());
    for _ in 0..8 {
        // Four times the link's rate, for two seconds.
        for name in streams.by_ref().take(250) {
            tickets.push(bed.publish(0, name, BYTES));
            bed.run_for(8 * MILLISECOND);
        }
        acked.push(count_acked(&bed, &tickets));
    }
    // The link carries 61 messages in that time.
    assert!(acked.windows(2).all(|counts| counts[1] - counts[0] >= 40), "{acked:?}");
    assert!(acked[7] - acked[0] >= 7 * 55, "{acked:?}");
}

#[test]
fn failover_takes_a_few_round_trips_however_long_they_are() {
    for round_trip in [300, 600, 1800].map(|millis| millis * MILLISECOND) {
        let mut bed = Testbed::new(3);
        let names = create_streams(&mut bed, &[0; 10]);
        bed.world().set_links(LinkSpeed { latency: round_trip / 2, ..LinkSpeed::megabits(100) });
        for _ in 0..40 {
            names.iter().for_each(|name| _ = bed.publish(0, name, 10));
            bed.run_for(300 * MILLISECOND);
        }
        bed.kill(0);
        let killed_at = bed.now();
        let mut leaderless = names;
        let have_leaders = |bed: &mut Testbed| {
            leaderless.retain(|name| bed.leader(name).is_none());
            leaderless.is_empty()
        };
        assert!(bed.run_until(60 * SECOND, have_leaders));
        let elapsed = bed.now() - killed_at;
        assert!(elapsed < SECOND + 7 * round_trip, "{elapsed} ns at a round trip of {round_trip} ns");
    }
}

#[test]
fn balancing_does_not_overshoot_when_heartbeats_are_late() {
    let mut bed = Testbed::new(3);
    bed.kill(2);
    let names = Vec::from_iter((0..10).map(|number| format!("S{number}")));
    names.iter().for_each(|name| _ = bed.create_stream(name, 2, json!({})));
    bed.stop(1);
    bed.start(1);
    bed.run_for(5 * SECOND);
    let led_by_n0 = |bed: &mut Testbed| names.iter().filter(|name| bed.leader(name) == Some(0)).count();
    let (before, elections) = (led_by_n0(&mut bed), bed.elections());
    assert!(before.abs_diff(5) >= 2, "{before}");
    bed.world().set_links(LinkSpeed { latency: 900 * MILLISECOND, ..LinkSpeed::megabits(100) });
    bed.run_for(60 * SECOND);
    assert_eq!((led_by_n0(&mut bed), bed.elections() - elections), (5, before.abs_diff(5) as u64));
}

#[test]
fn a_leader_is_elected_and_stays_when_a_round_trip_exceeds_the_election_timeout() {
    let mut bed = Testbed::new(3);
    create_streams(&mut bed, &[0]);
    for millis in [200, 400, 800, 1200] {
        bed.world().set_links(LinkSpeed { latency: millis * MILLISECOND, ..LinkSpeed::UNLIMITED });
        bed.run_for(3 * SECOND);
    }
    bed.kill(0);
    assert!(bed.run_until(30 * SECOND, |bed| bed.leader("S0").is_some()));
    let leader = bed.leader("S0").unwrap();
    for _ in 0..5 {
        let ticket = bed.publish(leader, "S0", 100);
        await_acks(&mut bed, &[ticket], 3 * SECOND);
    }
}

/// The time from the moment at which a busy leader's server goes silent until another server leads.
fn failover_millis(election_timeout: Duration) -> u64 {
    let mut bed = Testbed::with(3, 1, move |_, settings| settings.election_timeout = election_timeout);
    create_streams(&mut bed, &[0]);
    let ticket = bed.publish(0, "S0", 100);
    await_acks(&mut bed, &[ticket], SECOND);
    for other in [1, 2] {
        bed.world().break_link(0, other, Outage::Silent);
        bed.world().break_link(other, 0, Outage::Silent);
    }
    let start = bed.now();
    assert!(bed.run_until(20 * SECOND, |bed| bed.leader("S0").is_some_and(|leader| leader != 0)));
    (bed.now() - start) / MILLISECOND
}

#[test]
fn failover_takes_the_configured_election_timeout() {
    let [default, raised] = [1, 5].map(|seconds| failover_millis(Duration::from_secs(seconds)));
    assert!((900..2000).contains(&default), "{default}");
    assert!((4900..8000).contains(&raised), "{raised}");
}

#[test]
fn followers_whose_shards_are_blocked_do_not_depose_their_leader() {
    let mut bed = Testbed::new(3);
    create_streams(&mut bed, &[0]);
    let (elections, until) = (bed.elections(), bed.now() + 5 * SECOND);
    for follower in [1, 2] {
        bed.cluster.servers[follower].process.as_mut().unwrap().shards_blocked_until = until;
    }
    let ticket = bed.publish(0, "S0", 100);
    await_acks(&mut bed, &[ticket], 6 * SECOND);
    assert!(bed.acked(ticket).unwrap() >= 4 * SECOND);
    assert_eq!(bed.elections(), elections);
}

/// Wipes server 2 and starts it behind links of this speed. Returns the time until `is_done`, and the bytes that it
/// has received a while later.
fn refill(bed: &mut Testbed, speed: LinkSpeed, is_done: impl FnMut(&mut Testbed) -> bool) -> (u64, usize) {
    bed.wipe(2);
    let carried = |bed: &Testbed| [0, 1].map(|from| bed.world().carried(from, 2)).iter().sum::<u64>();
    [0, 1].into_iter().for_each(|other| bed.world().set_link(other, 2, speed));
    let (start, before) = (bed.now(), carried(bed));
    bed.start(2);
    assert!(bed.run_until(60 * SECOND, is_done), "the server does not catch up");
    let time = bed.now() - start;
    bed.run_for(10 * SECOND);
    (time, (carried(bed) - before) as usize)
}

#[test]
fn fifty_snapshots_wait_their_turn_and_are_sent_once() {
    const BYTES: usize = 100 * KIB;
    let mut bed = Testbed::new(3);
    for name in create_streams(&mut bed, &[0; 50]) {
        let ticket = bed.publish(0, &name, BYTES);
        await_acks(&mut bed, &[ticket], SECOND);
    }
    let is_done = |bed: &mut Testbed| bed.engine(2).counters().snapshots.load(Relaxed) == 50;
    // Eight snapshots at a time take over 6 s on this link.
    let (time, bytes) = refill(&mut bed, LinkSpeed::megabits(1), is_done);
    assert!(bytes < 50 * BYTES * 5 / 4 && time < 52 * SECOND, "{bytes} bytes in {time} ns");
}

#[test]
fn a_catalogue_that_takes_many_seconds_is_sent_once() {
    const BYTES: usize = 100 * KIB;
    let mut bed = Testbed::new(3);
    for number in 0..8 {
        let fields = json!({"metadata": {"padding": "x".repeat(BYTES)}});
        bed.create_stream(&format!("S{number}"), 1, fields);
    }
    let (_, bytes) = refill(&mut bed, LinkSpeed::megabits(1), |bed| bed.engine(2).cluster().is_meta_voter);
    assert!((8 * BYTES..12 * BYTES).contains(&bytes), "{bytes}");
}

#[test]
fn one_election_suffices_when_every_sync_exceeds_the_election_timeout() {
    let mut bed = Testbed::new(3);
    create_streams(&mut bed, &[0]);
    (0..3).for_each(|server| bed.world().hardware[server].disk = DiskSpeed::syncing_in(2500 * MILLISECOND));
    for _ in 0..4 {
        let ticket = bed.publish(0, "S0", 100);
        await_acks(&mut bed, &[ticket], 10 * SECOND);
    }
    let term = |bed: &mut Testbed| bed.replicas("S0")[&1].status.raft.unwrap().term;
    let before = term(&mut bed);
    bed.kill(0);
    assert!(bed.run_until(20 * SECOND, |bed| bed.leader("S0").is_some()));
    assert_eq!(term(&mut bed), before + 1);
}
