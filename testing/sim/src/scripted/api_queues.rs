//! API requests under overload: recent ones are answered in time, and no change of a burst is lost.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use super::testbed::{Testbed, Ticket};
use crate::message::ACCOUNT;
use crate::time::{MILLISECOND, SECOND};

/// A cluster whose meta leader confirms about 1,000 requests per second, and that leader.
fn slow_cluster() -> (Testbed, usize) {
    let mut bed = Testbed::new(3);
    bed.world().conditions.network_delay = 250 * MILLISECOND;
    bed.run_for(5 * SECOND);
    let leader = bed.meta_leader(0).unwrap();
    (bed, leader)
}

/// Deletions of streams that do not exist. Each needs a round trip of the meta leader.
fn send_deletes(bed: &mut Testbed, via: usize, prefix: &str, count: usize) -> Vec<Ticket> {
    (0..count)
        .map(|number| bed.send_api(via, ACCOUNT, &format!("STREAM.DELETE.{prefix}-{number}"), ""))
        .collect()
}

fn is_served(bed: &Testbed, ticket: Ticket) -> bool {
    bed.answers(ticket).first().is_some_and(|answer| answer.json()["error"]["err_code"] == 10059)
}

#[test]
fn overload_of_the_meta_leader_does_not_reduce_its_useful_rate() {
    let (mut bed, leader) = slow_cluster();
    let mut tickets = Vec::new();
    for round in 0..80 {
        tickets.extend(send_deletes(&mut bed, leader, &round.to_string(), 300));
        bed.run_for(100 * MILLISECOND);
    }
    bed.run_for(2 * SECOND);
    // The queue is full during the last two seconds.
    let is_useful = |own: &&Ticket| is_served(&bed, **own) && bed.answers(**own)[0].latency < 2 * SECOND;
    let useful = tickets[18_000..].iter().filter(is_useful).count();
    assert!(useful > 1000, "{useful} of the last 6,000 requests were answered in time");
}

#[test]
fn a_long_burst_of_changes_is_served_whole_and_each_stream_keeps_its_order() {
    let (mut bed, leader) = slow_cluster();
    let mut burst = send_deletes(&mut bed, leader, "early", 6000);
    let created = bed.send_api(leader, ACCOUNT, "STREAM.CREATE.S", json!({"name": "S"}));
    // These are decided one at a time, which takes longer than any timeout.
    burst.extend((0..60).map(|_| bed.send_api(leader, ACCOUNT, "STREAM.DELETE.NONE", "")));
    bed.run_for(2 * SECOND);
    let deleted = bed.send_api(leader, ACCOUNT, "STREAM.DELETE.S", "");
    let recent = bed.send_api(leader, ACCOUNT, "STREAM.DELETE.OTHER", "");
    bed.run_for(60 * SECOND);
    assert!(burst.iter().all(|ticket| is_served(&bed, *ticket)));
    assert!(bed.answers(burst[6059])[0].latency > 10 * SECOND);
    assert!(is_served(&bed, recent) && bed.answers(recent)[0].latency < 2 * SECOND);
    assert_eq!(bed.answers(created).len(), 1);
    assert_eq!(bed.answers(deleted)[0].json()["success"], true);
}

#[test]
fn a_forwarded_read_that_has_waited_too_long_is_dropped() {
    let mut bed = Testbed::new(3);
    bed.world().conditions.network_delay = 50 * MILLISECOND;
    let leader = bed.meta_leader(0).unwrap();
    let burst: Vec<_> = (0..500).map(|_| bed.send_api(leader, ACCOUNT, "STREAM.DELETE.NONE", "")).collect();
    let via = (leader + 1) % 3;
    let stale = bed.send_api(via, ACCOUNT, "STREAM.NAMES", "");
    bed.run_for(3 * SECOND);
    assert!(bed.api(via, ACCOUNT, "STREAM.NAMES", "")["total"].is_u64());
    bed.run_for(60 * SECOND);
    assert!(burst.iter().all(|ticket| is_served(&bed, *ticket)));
    assert!(bed.answers(stale).is_empty());
    assert_eq!(bed.engine(leader).counters().dropped_requests.load(Relaxed), 1);
}
