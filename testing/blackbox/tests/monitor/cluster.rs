//! Monitoring of a JetStream cluster, over HTTP, the system account and the official CLI.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{JetStreamCluster, recovers};
use testkit::{Server, Target, tools};

use crate::system::await_system_routes;
use crate::target;

/// Three servers with an R3 stream `S`, its consumer `C`, one message, and an R1 stream.
async fn populated(target: &Target) -> JetStreamCluster {
    let cluster = JetStreamCluster::start(target, 3).await;
    await_system_routes(cluster.servers(), "sys").await;
    let mut js = JetStream::connect(&cluster[0]).await;
    js.stream(json!({"name": "S", "num_replicas": 3})).await;
    js.stream(json!({"name": "SINGLE"})).await;
    js.consumer("S", json!({"durable_name": "C", "ack_policy": "explicit"})).await;
    js.publish("S", "x").await;
    for server in cluster.servers() {
        server
            .await_json("/jsz", "the replica is complete", |jsz| {
                jsz["messages"] == 1 && jsz["consumers"] == 1
            })
            .await;
    }
    cluster.await_healthy().await;
    cluster
}

#[tokio::test]
async fn jsz_varz_and_statsz_describe_the_meta_group_and_the_local_replicas() {
    let cluster = populated(&target()).await;
    let leader = cluster.meta_leader(0).await;
    let (mut streams, mut led, mut listed) = (0, 0, 0);
    for (at, server) in cluster.servers().iter().enumerate() {
        let jsz = server.get_json("/jsz?consumers=true&raft=true").await;
        let subject = format!("$SYS.REQ.SERVER.{}.STATSZ", jsz["server_id"].as_str().unwrap());
        let statsz = system_request(server, &subject, "").await;
        let varz = server.get_json("/varz").await;
        for meta in [&jsz["meta_cluster"], &varz["jetstream"]["meta"], &statsz["statsz"]["jetstream"]["meta"]]
        {
            assert_eq!(
                json!([meta["name"], meta["leader"], meta["cluster_size"]]),
                json!(["c1", format!("n{leader}"), 3])
            );
        }
        assert_eq!(jsz["meta_cluster"]["replicas"].as_array().map(Vec::len), Some(2));
        let stream = jsz["account_details"][0]["stream_detail"]
            .as_array()
            .unwrap()
            .iter()
            .find(|stream| stream["name"] == "S")
            .unwrap();
        assert!(stream["stream_raft_group"].as_str().unwrap().starts_with("S-R3F-"), "{stream}");
        assert_eq!(stream["consumer_raft_groups"][0]["name"], "C");
        streams += jsz["streams"].as_i64().unwrap();
        led += jsz["streams_leader"].as_i64().unwrap_or(0);
        let own = server.get_json("/jsz?streams=true&stream-leader-only=true").await;
        listed += own["account_details"][0]["stream_detail"].as_array().map_or(0, Vec::len);
        assert_eq!(server.get("/jsz?leader-only=true").await.status, if at == leader { 200 } else { 400 });
        let only = system_request(server, "$SYS.REQ.SERVER.PING.JSZ", r#"{"leader_only":true}"#).await;
        assert_eq!(only["server"]["name"], format!("n{leader}"));
    }
    assert_eq!((streams, led, listed), (4, 2, 2));
}

async fn system_request(server: &Server, subject: &str, body: &str) -> Value {
    let mut system = JetStream::user(server, "sys", "sys").await;
    serde_json::from_str(&system.request(subject, "", body).await.payload).unwrap()
}

#[tokio::test]
async fn raftz_shows_the_groups_of_an_account() {
    let cluster = populated(&target()).await;
    let info = cluster.api(0, "STREAM.INFO.S", &Value::Null).await;
    let name = info["cluster"]["raft_group"].as_str().unwrap();
    for (at, server) in cluster.servers().iter().enumerate() {
        let raftz = server.get_json(&format!("/raftz?acc=%24G&group={name}")).await;
        let group = &raftz["$G"][name];
        let leads = info["cluster"]["leader"] == format!("n{at}");
        assert_eq!(
            json!([group["state"], group["size"], group["quorum_needed"]]),
            json!([if leads { "LEADER" } else { "FOLLOWER" }, 3, 2])
        );
        assert_eq!(group["leader"] == group["id"], leads);
        assert_eq!(group["peers"].as_object().unwrap().len(), 2);
    }
    let raftz = system_request(&cluster[0], "$SYS.REQ.SERVER.PING.RAFTZ", "").await;
    assert_eq!(raftz["data"].as_object().unwrap().values().next().unwrap()["_meta_"]["size"], 3);
    assert_eq!(cluster[0].get_json("/raftz?group=other").await, json!({}));
    assert_eq!(crate::monitored("").await.get("/raftz").await.status, 404);
}

async fn await_metrics(server: &Server, expected: &[(&str, u32)]) {
    for (name, value) in expected {
        recovers(name, async || {
            let body = server.get("/metrics").await.body;
            let line = body
                .lines()
                .find(|line| line.starts_with(&format!("myelin_jetstream_{name}{{")))
                .unwrap_or("absent");
            if line.ends_with(&format!(" {value}")) { Ok(()) } else { Err(line.to_owned()) }
        })
        .await;
    }
}

#[tokio::test]
async fn health_and_metrics_follow_the_loss_and_return_of_a_quorum() {
    let mut cluster = populated(&Target::myelin()).await;
    let leader = cluster.stream_leader(0, "S").await;
    let [first, second] = [1, 2].map(|step| (leader + step) % 3);
    await_metrics(&cluster[leader], &[("has_meta_leader", 1), ("leaderships", 1), ("lagging_replicas", 0)])
        .await;
    await_metrics(&cluster[leader], &[("clock_skew_seconds", 0)]).await;
    assert_eq!(cluster[leader].get_json("/jsz?faults=true").await["faults"]["quarantined"], json!([]));
    assert!(cluster[leader].get_json("/jsz?faults=true").await["problems"].is_array());
    assert_eq!(cluster[leader].get_json("/jsz").await.get("faults"), None);
    let follower = cluster[first].get("/metrics").await.body;
    assert!(
        follower.contains(&format!(r#"stream_name="S",stream_leader="n{leader}",is_stream_leader="false""#))
    );
    cluster[first].kill().await;
    await_metrics(&cluster[leader], &[("servers_online", 2), ("lagging_replicas", 1)]).await;
    cluster[second].kill().await;
    await_metrics(&cluster[leader], &[("has_meta_leader", 0), ("leaderless_groups", 1)]).await;
    for (query, status, text) in [
        ("", 503, "has not established contact with a meta leader"),
        ("js-meta-only=true", 503, "meta leader"),
        ("details=true", 503, "is not current: group node unhealthy"),
        ("js-enabled-only=true", 200, "ok"),
        ("js-server-only=true", 200, "ok"),
    ] {
        let health = cluster[leader].get(&format!("/healthz?{query}")).await;
        assert!(health.status == status && health.body.contains(text), "{query}: {}", health.body);
    }
    cluster[first].restart().await;
    cluster[second].restart().await;
    cluster.await_healthy().await;
}

#[tokio::test]
async fn the_official_cli_reports_and_steps_down() {
    let Some(tool) = tools::nats() else { return };
    let cluster = populated(&target()).await;
    for (user, line, expected) in [
        (
            "sys:sys@",
            "server report jetstream 3",
            &["JetStream Summary", "RAFT Meta Group", "n0", "n1", "n2"][..],
        ),
        ("sys:sys@", "server list 3", &["c1", "n0", "n1", "n2"]),
        ("", "stream report", &["SINGLE", "n0", "n1", "n2"]),
        ("", "stream cluster step-down S --force", &["New leader elected"]),
        ("", "consumer cluster step-down S C --force", &["New leader elected"]),
        ("sys:sys@", "server cluster step-down --force", &["New leader elected"]),
    ] {
        let mut command = tokio::process::Command::from(tools::nats_command(&tool, cluster[0].dir()));
        let url = format!("nats://{user}{}", cluster[0].client_addr());
        let output =
            command.args(["--timeout", "30s", "-s", &url]).args(line.split(' ')).output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() && expected.iter().all(|word| text.contains(word)), "{line}: {text}");
        cluster.await_healthy().await;
    }
}
