//! The jobs in the stores of earlier cluster versions keep their state.
//!
//! Commit ea42f0d wrote `cluster-version7.tar.gz`, and `cluster-held6.tar.gz` on the stores of version 6 under a hold. It did so in
//! two rounds. The first ended in a clean stop, so it is in checkpoints. In the second, only `n2` stopped cleanly.
//!
//! Both have the work queue `JOBS` with five jobs. Three are finished, the third in the second round. Its source `LAGGING` is
//! full with the first. In version 6 the consumer `first` still exists, and in version 7 only its former filter.
//!
//! Version 7 also has a schedule that no consumer of the interest stream `PLANS` reads, and the work queue `TENANTS`. Each of its
//! jobs has its fairness key as its payload. A key rule holds back `paused`, `retry` waits 50 years after a NAK, and `dead` is a
//! letter in `DEAD`. The letters `early` and `late` were replayed, one in each round.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{JetStreamCluster, recovers};

use super::myelin;
use super::upgrade::start_held;
use crate::jetstream::old_stores::unpack;
use crate::jetstream::replay::expect;

/// Waits until a stream has so many messages.
async fn await_messages(cluster: &JetStreamCluster, stream: &str, count: u64) {
    recovers(&format!("{stream} has {count} messages"), async || {
        let info = cluster.try_api(0, &format!("STREAM.INFO.{stream}"), &Value::Null).await?;
        if info["state"]["messages"] == count { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
}

async fn put_consumer(cluster: &JetStreamCluster, stream: &str, config: &Value) {
    let path = format!("CONSUMER.CREATE.{stream}.{}", config["durable_name"].as_str().unwrap());
    cluster.api(0, &path, &json!({"stream_name": stream, "config": config})).await;
}

/// Finishes so many jobs, requires that no further one is ready, and returns their sorted payloads.
async fn work(cluster: &JetStreamCluster, stream: &str, consumer: &str, count: usize) -> Vec<String> {
    cluster.await_replicas(0, stream).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    let jobs = js.fetch_wait(stream, consumer, count).await;
    for job in &jobs {
        js.ack(job).await;
    }
    assert!(js.fetch(stream, consumer, 1).await.is_empty());
    let mut payloads = Vec::from_iter(jobs.into_iter().map(|job| job.payload));
    payloads.sort();
    payloads
}

#[tokio::test]
async fn a_queue_with_a_lagging_source_repeats_no_finished_job_and_drops_no_other() {
    // Whether the consumer is deleted before the source catches up, or after that.
    for (fixture, deletions) in [("held6", [true, false]), ("held6", [false, true]), ("version7", [false; 2])]
    {
        let stores = unpack(&format!("cluster-{fixture}.tar.gz"));
        let cluster = start_held(&myelin(), stores.path(), 3).await;
        cluster.await_healthy().await;
        if deletions[0] {
            cluster.api(0, "CONSUMER.DELETE.JOBS.first", &Value::Null).await;
        }
        let mut lagging = cluster.api(0, "STREAM.INFO.LAGGING", &Value::Null).await;
        lagging["config"]["max_msgs"] = json!(-1);
        cluster.api(0, "STREAM.UPDATE.LAGGING", &lagging["config"]).await;
        await_messages(&cluster, "LAGGING", 5).await;
        await_messages(&cluster, "JOBS", 2).await;
        if deletions[1] {
            cluster.api(0, "CONSUMER.DELETE.JOBS.first", &Value::Null).await;
        }
        put_consumer(&cluster, "JOBS", &json!({"durable_name": "next", "ack_policy": "explicit"})).await;
        assert_eq!(work(&cluster, "JOBS", "next", 2).await, ["4", "5"], "{fixture}");
        await_messages(&cluster, "JOBS", 0).await;
        cluster.assert_same_digest("JOBS", &cluster.await_replicas(0, "JOBS").await).await;
    }
}

#[tokio::test]
async fn stores_of_version_7_keep_their_key_rules_retries_letters_replays_and_schedules() {
    let stores = unpack("cluster-version7.tar.gz");
    let cluster = start_held(&myelin(), stores.path(), 3).await;
    cluster.await_healthy().await;
    await_messages(&cluster, "PLANS", 1).await;
    await_messages(&cluster, "DEAD", 1).await;
    assert_eq!(work(&cluster, "TENANTS", "w", 2).await, ["early", "late"]);

    let mut info = cluster.api(0, "CONSUMER.INFO.TENANTS.w", &Value::Null).await;
    assert_eq!(info["config"]["key_rules"], "paused running=0");
    info["config"]["key_rules"] = json!("paused running=1");
    info["config"]["metadata"] = Value::Null;
    put_consumer(&cluster, "TENANTS", &info["config"]).await;
    expect(&cluster[0], "replay DEAD --fairness-key dead", 0, "1 dead letter replayed").await;
    assert_eq!(work(&cluster, "TENANTS", "w", 2).await, ["dead", "paused"]);
    // The retry is left.
    await_messages(&cluster, "TENANTS", 1).await;
    cluster.assert_same_digest("TENANTS", &cluster.await_replicas(0, "TENANTS").await).await;
}
