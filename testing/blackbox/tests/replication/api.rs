//! The cluster API: placement, stepdown, moves, server removal and limits across servers.

use serde_json::{Value, json};
use testkit::jetstream_cluster::{ACCOUNT, ACCOUNTS, CONFIG, JetStreamCluster, recovers};
use testkit::{Client, Target};

pub(super) fn myelin() -> Target {
    Target::myelin()
}

/// Servers tagged with their name and with the zones 0, 1, 2, 0 and so on.
async fn tagged(size: usize) -> JetStreamCluster {
    JetStreamCluster::start_with(&myelin(), size, |at| {
        let jetstream = "jetstream { store_dir: \"%DIR%/js\", unique_tag: \"az:\" }";
        format!("{jetstream}\n{ACCOUNTS}server_tags: [\"n{at}\", \"az:{}\"]", at % 3)
    })
    .await
}

fn config(name: &str, replicas: u8, tags: &[&str]) -> Value {
    let placement = (!tags.is_empty()).then(|| json!({"tags": tags}));
    json!({"name": name, "storage": "file", "num_replicas": replicas, "placement": placement})
}

/// Waits for a refusal with this code, and returns its description.
pub(super) async fn refusal(code: u64, request: impl AsyncFn() -> Result<Value, String>) -> String {
    recovers(&format!("error {code}"), async || {
        let text = request().await.expect_err("the request must be refused");
        let error = serde_json::from_str::<Value>(&text).map_err(|_| text.clone())?["error"].take();
        if error["err_code"] == code {
            Ok(error["description"].as_str().unwrap().to_owned())
        } else {
            Err(text)
        }
    })
    .await
}

/// Stores a stream's first message, exactly once.
pub(super) async fn publish(cluster: &JetStreamCluster, via: usize, subject: &str) {
    recovers("the message is stored", async || {
        let mut wire = testkit::Wire::login(cluster[via].client_addr(), None).await.unwrap();
        let headers = testkit::jetstream::headers(&[("Nats-Msg-Id", "only")]);
        let ack = wire.request(subject, &headers, "data").await.map_err(|error| error.to_string())?;
        if ack["seq"] == 1 { Ok(()) } else { Err(ack.to_string()) }
    })
    .await;
}

/// Waits until exactly these servers hold the stream `S`, each with its one message.
pub(super) async fn await_holders(cluster: &JetStreamCluster, expected: &[usize]) {
    recovers(&format!("servers {expected:?} hold the stream"), async || {
        let mut holders = Vec::new();
        for (at, server) in cluster.servers().iter().enumerate() {
            holders.extend((server.get_json("/jsz").await["messages"] == 1).then_some(at));
        }
        if holders == expected { Ok(()) } else { Err(format!("{holders:?}")) }
    })
    .await;
}

/// Waits until n2 leads two streams. It asks monitoring, because requests would keep the streams awake, and only
/// idle streams move.
pub(super) async fn await_balance(cluster: &JetStreamCluster) {
    recovers("n2 leads two streams", async || {
        let jsz = cluster[2].get_json("/jsz?streams=true").await;
        let streams = jsz["account_details"][0]["stream_detail"].as_array().ok_or_else(|| jsz.to_string())?;
        let led = streams.iter().filter(|stream| stream["cluster"]["leader"] == "n2").count();
        if led == 2 { Ok(()) } else { Err(led.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn placement_follows_tags_and_zones() {
    let cluster = tagged(4).await;
    cluster.api(0, "STREAM.CREATE.S", &config("S", 3, &["!n0"])).await;
    publish(&cluster, 0, "S").await;
    await_holders(&cluster, &[1, 2, 3]).await;
    for (replicas, tags, reason) in
        [(4, &[][..], "server tag not unique"), (1, &["gpu"], "tags not matched ['gpu']")]
    {
        let text = refusal(10005, async || {
            cluster.try_api(1, "STREAM.CREATE.T", &config("T", replicas, tags)).await
        })
        .await;
        assert_eq!(text, format!("no suitable peers for placement, {reason}"));
    }
    refusal(10123, async || cluster.try_api(0, "STREAM.UPDATE.S", &config("S", 1, &["n0"])).await).await;
    cluster.api(2, "STREAM.UPDATE.S", &config("S", 3, &["!n3"])).await;
    await_holders(&cluster, &[0, 1, 2]).await;
}

#[tokio::test]
async fn replicas_move_by_peer_removal_evacuation_and_server_removal() {
    let cluster = tagged(4).await;
    cluster.api(0, "STREAM.CREATE.S", &config("S", 3, &["!n3"])).await;
    cluster.api(0, "STREAM.UPDATE.S", &config("S", 3, &[])).await;
    publish(&cluster, 3, "S").await;
    let remove = async |peer| cluster.try_api(1, "STREAM.PEER.REMOVE.S", &json!({"peer": peer})).await;
    refusal(10040, async || remove("n3").await).await;
    // No other server is in its zone.
    refusal(10075, async || remove("n1").await).await;
    cluster.move_leader("S", 0).await;
    recovers("n0 is removed", async || remove("n0").await).await;
    await_holders(&cluster, &[1, 2, 3]).await;
    let system = async |subject: &str, body| {
        recovers(subject, async || cluster.try_system_api(2, subject, &body).await).await;
    };
    system(&format!("ACCOUNT.STREAM.MOVE.{ACCOUNT}.S"), json!({"server": "n3"})).await;
    await_holders(&cluster, &[0, 1, 2]).await;
    system("SERVER.EVACUATE", json!({"peer": "n0"})).await;
    await_holders(&cluster, &[1, 2, 3]).await;
    refusal(10044, async || cluster.try_system_api(1, "SERVER.REMOVE", &json!({"peer": "n9"})).await).await;
    system("SERVER.REMOVE", json!({"peer": "n1"})).await;
    await_holders(&cluster, &[2, 3]).await;
    cluster[2]
        .await_json("/jsz", "three servers remain", |jsz| jsz["meta_cluster"]["cluster_size"] == 3)
        .await;
}

#[tokio::test]
async fn a_move_needs_no_server_name_and_works_in_the_account_of_the_stream() {
    let cluster = tagged(3).await;
    cluster.api(0, "STREAM.CREATE.S", &config("S", 1, &["n0"])).await;
    cluster.api(0, "STREAM.UPDATE.S", &config("S", 1, &[])).await;
    publish(&cluster, 1, "S").await;
    let subject = format!("ACCOUNT.STREAM.MOVE.{ACCOUNT}.S");
    let moving = recovers("the system account moves the stream", async || {
        cluster.try_system_api(2, &subject, &json!({"tags": ["n1"]})).await
    })
    .await;
    assert_eq!((&moving["state"]["messages"], &moving["cluster"]["name"]), (&json!(1), &json!("c1")));
    await_holders(&cluster, &[1]).await;
    cluster.api(0, &subject, &json!({"tags": ["n2"]})).await;
    await_holders(&cluster, &[2]).await;
    let cancel = format!("ACCOUNT.STREAM.CANCEL_MOVE.{ACCOUNT}.S");
    refusal(10129, async || cluster.try_api(0, &cancel, &Value::Null).await).await;
    let refused = cluster.try_system_api(0, &cancel, &Value::Null).await.unwrap_err();
    assert!(refused.contains("stream_cancel_move_response"), "{refused}");
    let rescue = cluster.try_system_api(0, "META.RESCUE", &json!({"quorum_needed": 9})).await.unwrap_err();
    assert!(rescue.contains("10224") && rescue.contains(r#""server":"n"#), "{rescue}");
}

#[tokio::test]
async fn an_account_pays_for_every_replica_and_cannot_move_foreign_streams() {
    let accounts = "accounts { A { jetstream: { max_file: 1000 }, users: [{user: a, password: a}] }, \
                    B { jetstream: true, users: [{user: b, password: b}] } }\nno_auth_user: a";
    let cluster = JetStreamCluster::start_with(&myelin(), 2, |_| format!("{CONFIG}{accounts}")).await;
    let sized = |replicas: u8| json!({"name": "S", "max_bytes": 600, "num_replicas": replicas});
    refusal(10047, async || cluster.try_api(0, "STREAM.CREATE.S", &sized(2)).await).await;
    cluster.api(0, "STREAM.CREATE.S", &sized(1)).await;
    refusal(10047, async || cluster.try_api(0, "STREAM.UPDATE.S", &sized(2)).await).await;
    let host = cluster.stream_leader(0, "S").await;
    let mut other = Client::user(&cluster[cluster.meta_leader(0).await], "b", "b").await;
    other.subscribe("reply.*", "1").await;
    for (subject, reply) in [("MOVE.A.S", "a"), ("CANCEL_MOVE.A.S", "a"), ("MOVE.B.S", "b")] {
        other.send(format!("PUB $JS.API.ACCOUNT.STREAM.{subject} reply.{reply} 2\r\n{{}}\r\n")).await;
    }
    let answer = other.message().await;
    assert!(answer.subject == "reply.b" && answer.payload.contains("10059"), "{answer:?}");
    assert_eq!(cluster.await_replicas(0, "S").await, [host]);
}

#[tokio::test]
async fn consumers_report_their_own_replicas_and_leader() {
    let cluster = tagged(3).await;
    let stream = cluster.api(0, "STREAM.CREATE.S", &config("S", 3, &[])).await;
    let mut listener = Client::ready(&cluster[cluster.stream_leader(0, "S").await]).await;
    listener.subscribe("$JS.EVENT.ADVISORY.CONSUMER.LEADER_ELECTED.>", "1").await;
    listener.flush().await;
    let create = async |name: &str, replicas: u8| {
        let config = json!({"durable_name": name, "num_replicas": replicas, "mem_storage": true});
        let body = json!({"stream_name": "S", "config": config});
        cluster.api(1, &format!("CONSUMER.CREATE.S.{name}"), &body).await["cluster"].take()
    };
    let (single, double) = (create("one", 1).await, create("two", 2).await);
    assert_eq!(single, json!({"name": "c1", "leader": single["leader"]}));
    assert!(double["raft_group"].as_str().unwrap().starts_with("C-R2M-"), "{double}");
    for group in [&stream["cluster"], &double] {
        assert_eq!((&group["system_account"], &group["traffic_account"]), (&json!(true), &json!("$SYS")));
    }
    let elected: Value = serde_json::from_str(&listener.message().await.payload).unwrap();
    assert_eq!((&elected["consumer"], elected["replicas"].as_array().unwrap().len()), (&json!("two"), 2));
    for (code, path, peer) in [
        (10075, "REMOVE.S.two", "n0"),
        (10075, "EVACUATE.S.two", "n0"),
        (10040, "REMOVE.S.two", "n9"),
        (10014, "REMOVE.S.none", "n0"),
        (10059, "REMOVE.T.two", "n0"),
    ] {
        let subject = format!("CONSUMER.PEER.{path}");
        refusal(code, async || cluster.try_api(2, &subject, &json!({"peer": peer})).await).await;
    }
}

#[tokio::test]
async fn a_new_stream_waits_for_missing_servers_before_it_is_refused() {
    let cluster = tagged(2).await;
    let asked = std::time::Instant::now();
    refusal(10005, async || cluster.try_api(0, "STREAM.CREATE.S", &config("S", 3, &[])).await).await;
    assert!(asked.elapsed().as_millis() >= 1500, "a server that was still joining had no time");
}

#[tokio::test]
async fn membership_changes_with_one_server_down() {
    let mut cluster = tagged(3).await;
    cluster.api(0, "STREAM.CREATE.S", &config("S", 2, &["!n2"])).await;
    cluster.api(0, "STREAM.CREATE.T", &config("T", 1, &["n0"])).await;
    publish(&cluster, 1, "S").await;
    refusal(10129, async || cluster.try_api(1, "STREAM.CANCEL_MOVE.S", &Value::Null).await).await;
    cluster[2].kill().await;
    let scaling = cluster.api(1, "STREAM.UPDATE.S", &config("S", 3, &[])).await;
    assert_eq!(scaling["cluster"]["desired"]["origin"]["replicas"], 2, "{scaling}");
    let cancelled = cluster.api(1, "STREAM.CANCEL_MOVE.S", &Value::Null).await;
    assert_eq!(cancelled["type"], "io.nats.jetstream.api.v1.stream_cancel_move_response");
    assert_eq!(
        (&cancelled["config"]["num_replicas"], &cancelled["state"]["messages"]),
        (&json!(2), &json!(1))
    );
    assert_eq!(cluster.await_replicas(1, "S").await.len(), 2);
    // The second replica votes, and so can lead, without waiting for the third.
    cluster.api(1, "STREAM.UPDATE.T", &config("T", 3, &[])).await;
    cluster.move_leader("T", 1).await;
    let remove = async || cluster.try_system_api(0, "SERVER.REMOVE", &json!({"peer": "n1"})).await;
    assert!(refusal(10005, remove).await.contains("1 of 2 servers are online"));
    cluster[2].restart().await;
    await_holders(&cluster, &[0, 1]).await;
    assert_eq!(cluster.await_replicas(1, "T").await.len(), 3);
}

#[tokio::test]
async fn a_stream_on_a_stopped_server_is_offline_and_keeps_its_data() {
    let mut cluster = tagged(3).await;
    cluster.api(0, "STREAM.CREATE.S", &config("S", 1, &["n2"])).await;
    cluster.api(0, "STREAM.CREATE.T", &config("T", 1, &["n1"])).await;
    publish(&cluster, 0, "S").await;
    recovers("the account's usage includes other servers", async || {
        let info = cluster.try_api(0, "INFO", &Value::Null).await?;
        if info["storage"] != 0 && info["streams"] == 2 { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
    cluster[2].kill().await;
    for via in [0, 1] {
        refusal(10118, async || cluster.try_api(via, "STREAM.INFO.S", &Value::Null).await).await;
    }
    refusal(10118, async || cluster.try_api(0, "STREAM.UPDATE.S", &config("S", 3, &[])).await).await;
    refusal(10119, async || cluster.try_api(0, "CONSUMER.INFO.S.c", &Value::Null).await).await;
    let subject = format!("ACCOUNT.STREAM.MOVE.{ACCOUNT}.S");
    refusal(10118, async || cluster.try_system_api(0, &subject, &json!({"server": "n2"})).await).await;
    let list = cluster.api(0, "STREAM.LIST", &Value::Null).await;
    assert_eq!((&list["missing"], &list["streams"][0]["config"]["name"]), (&json!(["S"]), &json!("T")));
    cluster[2].restart().await;
    assert_eq!(cluster.api(0, "STREAM.INFO.S", &Value::Null).await["state"]["messages"], 1);
}

#[tokio::test]
async fn leaders_step_down_to_the_preferred_server() {
    let cluster = tagged(3).await;
    cluster.api(0, "STREAM.CREATE.S", &config("S", 3, &[])).await;
    let prefer = |at: usize| json!({"placement": {"preferred": format!("n{at}")}});
    let text =
        refusal(10005, async || cluster.try_api(0, "STREAM.LEADER.STEPDOWN.S", &prefer(9)).await).await;
    assert_eq!(text, "preferred server \"n9\" not known");
    let next = (cluster.stream_leader(0, "S").await + 1) % 3;
    let mut listener = Client::ready(&cluster[next]).await;
    listener.subscribe("$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.S", "1").await;
    listener.flush().await;
    cluster.move_leader("S", next).await;
    while !listener.next().await.text().contains(&format!("\"leader\":\"n{next}\"")) {}
    let next = (cluster.meta_leader(0).await + 1) % 3;
    recovers("the preferred server is the meta leader", async || {
        match cluster.try_system_api(0, "META.LEADER.STEPDOWN", &prefer(next)).await {
            Err(error) if error.contains("is already leader") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

#[tokio::test]
async fn a_restarted_server_gets_its_share_of_the_leaders_back() {
    let mut cluster = tagged(3).await;
    let names = ["A", "B", "C", "D", "E", "F"];
    for name in names {
        cluster.api(0, &format!("STREAM.CREATE.{name}"), &config(name, 3, &[])).await;
    }
    cluster[2].stop().await;
    for name in names {
        assert_ne!(cluster.stream_leader(0, name).await, 2);
    }
    cluster[2].restart().await;
    await_balance(&cluster).await;
}
