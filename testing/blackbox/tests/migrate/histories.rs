//! Myelin as the source, with state that nats-server does not have.

use super::*;
use crate::jetstream::snapshot;

async fn sides() -> Sides {
    let servers = [jetstream::server(&myelin()).await, jetstream::server(&myelin()).await];
    Sides { old: JetStream::connect(&servers[0]).await, new: JetStream::connect(&servers[1]).await, servers }
}

#[tokio::test]
async fn after_a_restore_a_source_keeps_its_place_and_a_stopped_mirror_is_an_obstacle() {
    let mut sides = sides().await;
    let old = &mut sides.old;
    old.stream(json!({"name": "O"})).await;
    old.stream(json!({"name": "S", "sources": [{"name": "O"}]})).await;
    old.stream(json!({"name": "M", "mirror": {"name": "O"}})).await;
    fill(old, "O", 2).await;
    let copy = snapshot::take(old, "O", json!({})).await;
    fill(old, "O", 1).await;
    for name in ["S", "M"] {
        await_messages(old, name, 3).await;
    }
    old.ok("STREAM.DELETE.O", Value::Null).await;
    snapshot::put(old, "O", &copy, 4096).await;
    sides.servers[0].stop().await;
    sides.servers[0].restart().await;
    let mut old = JetStream::connect(&sides.servers[0]).await;
    old.until("STREAM.INFO.M", "it has stopped", |info| info["mirror"]["error"]["err_code"] == 10029).await;
    old.until("STREAM.INFO.S", "it has gone back", |info| info["sources"][0]["seq"] == 2).await;

    assert_has(&sides.migrate(&["--dry-run"]).expect(1).await, "M: its mirror has stopped");
    sides.migrate(&["--cutover", "--exclude", "M"]).expect(0).await;
    sides.new.publish("O", "new").await;
    let info =
        sides.new.until("STREAM.INFO.S", "it has caught up", |info| info["sources"][0]["seq"] == 3).await;
    assert_eq!(info["state"]["messages"], 4);
}

#[tokio::test]
async fn a_pending_dead_letter_is_an_obstacle_until_it_is_stored() {
    let mut sides = sides().await;
    sides.old.stream(json!({"name": "W"})).await;
    let config = json!({"durable_name": "w", "ack_policy": "explicit", "dead_letter_subject": "DEAD"});
    sides.old.consumer("W", config).await;
    fill(&mut sides.old, "W", 1).await;
    let job = sides.old.fetch_wait("W", "w", 1).await.remove(0);
    sides.old.request(jetstream::ack_subject(&job), "", "+TERM").await;
    assert_has(&sides.migrate(&["--cutover"]).expect(1).await, "consumer \"w\" has 1 pending dead letters");
    sides.old.stream(json!({"name": "DEAD"})).await;
    sides.old.until("CONSUMER.INFO.W.w", "it is stored", |info| info["dead_letters"]["stored"] == 1).await;
    let delete = "$JS.API.STREAM.MSG.DELETE.DEAD";
    crate::jetstream::replay::request(&mut sides.old, delete, "replay", json!({"end_seq": 1})).await;
    assert_has(&sides.migrate(&["--cutover"]).expect(1).await, "has 1 replayed dead letters");
    let job = sides.old.fetch_wait("W", "w", 1).await.remove(0);
    sides.old.ack_with(&job, "+TERM").await;
    sides.old.until("CONSUMER.INFO.W.w", "it is stored", |info| info["dead_letters"]["stored"] == 2).await;
    sides.cut_over().await;
    assert_eq!(sequences(&mut sides.new, "DEAD").await, [2]);
}
