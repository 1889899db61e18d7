//! Killed, paused, partitioned and restarted servers whose stores stay intact.

use serde_json::json;
use testkit::Signal;
use testkit::workload::{REGISTER, STREAMS};

use super::{assert_counted, common_leader, loaded};

#[tokio::test]
async fn the_leader_is_killed() {
    let (mut cluster, load) = loaded("file").await;
    let leader = common_leader(&cluster, &load).await;
    cluster[leader].kill().await;
    load.await_progress().await;
    cluster[leader].restart().await;
    load.verify(&cluster).await;
}

#[tokio::test]
async fn all_servers_are_killed_and_the_leader_returns_last() {
    let (mut cluster, load) = loaded("file").await;
    let leader = common_leader(&cluster, &load).await;
    cluster.kill_all().await;
    cluster[(leader + 1) % 3].restart().await;
    cluster[(leader + 2) % 3].restart().await;
    load.await_progress().await;
    cluster[leader].restart().await;
    load.verify(&cluster).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_the_leader_is_paused() {
    let (cluster, load) = loaded("file").await;
    let leader = common_leader(&cluster, &load).await;
    cluster[leader].signal(Signal::STOP);
    load.await_progress().await;
    cluster[leader].signal(Signal::CONT);
    load.verify(&cluster).await;
}

#[tokio::test]
async fn the_leader_is_partitioned_with_its_clients() {
    let (cluster, load) = loaded("file").await;
    let leader = common_leader(&cluster, &load).await;
    cluster.isolate(leader);
    load.await_progress().await;
    cluster[leader].await_json("/routez", "it has no routes", |routez| routez["num_routes"] == 0).await;
    cluster.heal();
    load.verify(&cluster).await;
}

#[tokio::test]
async fn a_follower_is_partitioned_with_its_clients_while_leaders_step_down() {
    let (cluster, load) = loaded("file").await;
    let leader = common_leader(&cluster, &load).await;
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.isolate(follower);
    cluster[follower].await_json("/routez", "it has no routes", |routez| routez["num_routes"] == 0).await;
    for successor in [other, leader] {
        cluster.move_leader(REGISTER, successor).await;
        // This request waits seconds for a leader, during which the follower's clients keep reading.
        let get = json!({"last_by_subj": "REGISTER.key"});
        cluster.try_api(follower, "STREAM.MSG.GET.REGISTER", &get).await.unwrap_err();
        load.await_progress().await;
    }
    cluster.heal();
    load.verify(&cluster).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_servers_are_restarted_in_turn() {
    restart_in_turn("file", Signal::TERM).await;
}

#[tokio::test]
async fn servers_with_memory_streams_are_killed_in_turn() {
    restart_in_turn("memory", Signal::KILL).await;
}

async fn restart_in_turn(storage: &'static str, signal: Signal) {
    let (mut cluster, load) = loaded(storage).await;
    for at in 0..3 {
        cluster[at].signal(signal);
        cluster[at].await_exit().await;
        load.await_progress().await;
        cluster[at].restart().await;
        cluster.await_healthy().await;
        for stream in STREAMS {
            cluster.await_replicas(at, stream).await;
        }
    }
    load.verify(&cluster).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_follower_misses_more_than_the_wal_holds() {
    let (mut cluster, load) = loaded("file").await;
    cluster[2].kill().await;
    load.fill(&cluster[0], 1, true).await;
    load.fill(&cluster[0], 32, false).await;
    cluster[2].restart().await;
    load.verify(&cluster).await;
    assert_counted(&cluster[2], "snapshots_installed").await;
}
