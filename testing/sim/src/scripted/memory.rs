//! A replicated memory stream that has lost its quorum.

use serde_json::json;

use super::testbed::Testbed;
use crate::cluster::Outage;
use crate::time::SECOND;

/// Only the leader and one follower have the messages. The follower restarts, and the meta leader hears only the
/// replica that is behind.
#[test]
fn a_server_that_only_another_replica_hears_is_awaited() {
    let mut bed = Testbed::new(5);
    bed.create_stream("S", 3, json!({"storage": "memory"}));
    let meta_leader = bed.meta_leader(0).unwrap();
    let mut servers = Vec::from_iter(bed.replicas("S").into_keys());
    servers.sort_by_key(|server| *server == meta_leader);
    let (leader, follower) = (servers[0], servers[1]);
    bed.move_leader("S", leader);
    for other in (0..5).filter(|other| ![leader, follower].contains(other)) {
        bed.world().break_link(leader, other, Outage::Closed);
    }
    for _ in 0..12 {
        let ticket = bed.publish(leader, "S", 10);
        bed.run_for(SECOND);
        assert!(bed.acked(ticket).is_some());
    }
    bed.kill(follower);
    bed.start(follower);
    bed.run_for(60 * SECOND);
    bed.world().repair_links();
    bed.run_for(15 * SECOND);
    assert_eq!(Vec::from_iter(bed.replicas("S").values().map(|image| image.messages)), [12; 3]);
}

#[test]
fn a_removed_account_is_freed_unless_it_has_streams() {
    let mut bed = Testbed::new(1);
    bed.create_stream("S", 1, json!({}));
    let original = engine::Settings::clone(&bed.engine(0).settings());
    for number in 0..20 {
        let mut settings = original.clone();
        settings.accounts[0].name = number.to_string();
        bed.engine(0).reload(settings);
        bed.run_for(SECOND);
    }
    let names =
        Vec::from_iter(bed.engine(0).directory().entries().iter().map(|entry| entry.name.to_string()));
    assert_eq!(names, ["19", "APP", "OTHER", "SYS"]);
    bed.engine(0).reload(original);
    bed.run_for(SECOND);
    let ticket = bed.publish(0, "S", 1);
    assert_eq!(bed.wait(ticket)["seq"], 1);
}
