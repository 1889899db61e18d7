//! Direct gets while a server is offline.

use serde_json::json;
use testkit::jetstream_cluster::{ACCOUNTS, CONFIG, JetStreamCluster, recovers};
use testkit::{Server, Signal, Target, Wire};

async fn start() -> JetStreamCluster {
    let myelin = Target::myelin();
    JetStreamCluster::start_with(&myelin, 3, |at| format!("{CONFIG}{ACCOUNTS}server_tags: n{at}")).await
}

async fn request(server: &Server, subject: &str, body: &str) -> Result<serde_json::Value, String> {
    let asked = async { Wire::login(server.client_addr(), None).await?.request(subject, "", body).await };
    asked.await.map_err(|error| error.to_string())
}

/// Waits until 30 gets in a row are answered, which a choice between a live and a dead server would not allow.
async fn await_reads(server: &Server) {
    let started = std::time::Instant::now();
    recovers("every get is answered", async || {
        for _ in 0..30 {
            assert_eq!(request(server, "$JS.API.DIRECT.GET.S.key", "").await?, 7);
        }
        Ok(())
    })
    .await;
    assert!(started.elapsed().as_secs() < 45, "gets worked only after the routes had timed out");
}

#[tokio::test]
async fn gets_avoid_a_leader_that_has_gone_silent() {
    let cluster = start().await;
    let config = json!({"name": "S", "subjects": ["key"], "num_replicas": 3, "allow_direct": true});
    cluster.api(0, "STREAM.CREATE.S", &config).await;
    cluster.move_leader("S", 0).await;
    request(&cluster[0], "key", "7").await.unwrap();
    for at in [1, 2] {
        await_reads(&cluster[at]).await;
    }
    cluster[0].signal(Signal::STOP);
    for at in [1, 2] {
        await_reads(&cluster[at]).await;
    }
}

#[tokio::test]
async fn a_mirror_answers_while_its_origin_is_down() {
    for signal in [Signal::KILL, Signal::STOP] {
        let cluster = start().await;
        let origin =
            json!({"name": "S", "subjects": ["key"], "allow_direct": true, "placement": {"tags": ["n0"]}});
        cluster.api(0, "STREAM.CREATE.S", &origin).await;
        request(&cluster[0], "key", "7").await.unwrap();
        let mirror = json!({"name": "M", "mirror": {"name": "S"}, "mirror_direct": true, "placement": {"tags": ["n1"]}});
        cluster.api(1, "STREAM.CREATE.M", &mirror).await;
        recovers("the mirror has the key", async || {
            cluster.try_api(1, "STREAM.MSG.GET.M", &json!({"seq": 1})).await
        })
        .await;
        cluster[0].signal(signal);
        for at in [1, 2] {
            await_reads(&cluster[at]).await;
        }
    }
}

#[tokio::test]
async fn a_mirror_answers_as_soon_as_its_origin_is_deleted() {
    let cluster = start().await;
    let origin =
        json!({"name": "S", "subjects": ["key"], "allow_direct": true, "placement": {"tags": ["n0"]}});
    cluster.api(0, "STREAM.CREATE.S", &origin).await;
    request(&cluster[0], "key", "7").await.unwrap();
    let mirror =
        json!({"name": "M", "mirror": {"name": "S"}, "mirror_direct": true, "placement": {"tags": ["n1"]}});
    cluster.api(1, "STREAM.CREATE.M", &mirror).await;
    let read_mirror = async || cluster.try_api(1, "STREAM.MSG.GET.M", &json!({"seq": 1})).await;
    recovers("the mirror has the key", read_mirror).await;
    cluster.api(1, "STREAM.DELETE.S", &serde_json::Value::Null).await;
    // The answer to a later change shows that the mirror has seen the deletion.
    cluster.api(1, "STREAM.CREATE.T", &json!({"name": "T", "placement": {"tags": ["n1"]}})).await;
    recovers("the mirror answers a later request", read_mirror).await;
    assert_eq!(request(&cluster[1], "$JS.API.DIRECT.GET.S.key", "").await, Ok(7.into()));
}
