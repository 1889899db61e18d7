//! Fields and pages on which the `nats` CLI, the Prometheus exporter and dashboards rely.

use serde_json::{Value, json};
use testkit::certs::Authority;
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster};
use testkit::jwt::{Key, Operator};
use testkit::{Builder, Client, Network, Server, Site, Target, before_expiry};

use crate::{monitored, target};

const ACCOUNTS: &str = "accounts {
    A { users: [{user: a, password: a}], exports: [{service: work}] }
    B { users: [{user: b, password: b}], imports: [{service: {account: A, subject: work}, to: job}] }
    $SYS { users: [{user: sys, password: sys}] } }\n";

fn list<'a>(document: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    document[name].as_array().into_iter().flatten()
}

async fn ask(server: &Server, page: &str, body: &str) -> Value {
    let mut system = JetStream::user(server, "sys", "sys").await;
    let subject = format!("$SYS.REQ.SERVER.PING.{page}");
    serde_json::from_str(&system.request(&subject, "", body).await.payload).unwrap()
}

#[tokio::test]
async fn the_sum_over_servers_counts_each_backlog_once_and_every_group_has_its_own_name() {
    let cluster = JetStreamCluster::start(&target(), 3).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    for (name, replicas) in [("S", 3), ("ONE", 1), ("TWO", 1)] {
        js.stream(json!({"name": name, "num_replicas": replicas})).await;
    }
    for (name, replicas) in [("C", 3), ("D", 3), ("SINGLE", 1)] {
        js.consumer("S", json!({"durable_name": name, "ack_policy": "explicit", "num_replicas": replicas}))
            .await;
    }
    js.publish("S", "x").await;
    let (mut pending, mut groups) = (0, Vec::new());
    for server in cluster.servers() {
        let is_complete = |jsz: &Value| jsz["messages"] == 1 && jsz["consumers"].as_u64() >= Some(2);
        let jsz = server.await_json("/jsz?consumers=1&raft=1", "the replica is complete", is_complete).await;
        for stream in list(&jsz["account_details"][0], "stream_detail") {
            pending +=
                list(stream, "consumer_detail").map(|own| own["num_pending"].as_u64().unwrap()).sum::<u64>();
            let consumers = list(stream, "consumer_raft_groups").map(|own| &own["raft_group"]);
            groups.extend(
                consumers.chain([&stream["stream_raft_group"]]).map(|name| name.as_str().unwrap().to_owned()),
            );
        }
        let has_size = |jsz: &Value| jsz["meta_cluster"]["snapshot"]["pending_size"].as_u64() > Some(0);
        server.await_json("/jsz", "the meta log has a size", has_size).await;
    }
    groups.sort();
    let copies: Vec<_> = groups.chunk_by(|a, b| a == b).map(|same| (&same[0][..5], same.len())).collect();
    assert_eq!(copies, [("C-R1F", 1), ("C-R3F", 3), ("C-R3F", 3), ("S-R1F", 1), ("S-R1F", 1), ("S-R3F", 3)]);
    assert_eq!(pending, 3);
    let raftz = cluster[0].get_json("/raftz").await;
    let meta = &raftz.as_object().unwrap().values().next().unwrap()["_meta_"];
    assert!(meta["system_account"] == true && meta["wal"]["bytes"].as_u64() > Some(0), "{meta}");
}

#[tokio::test]
async fn the_last_server_of_a_cluster_lists_all_members() {
    let mut cluster = JetStreamCluster::start(&target(), 3).await;
    cluster.await_healthy().await;
    cluster[1].kill().await;
    cluster[2].kill().await;
    let is_alone = |jsz: &Value| jsz["meta_cluster"].get("leader").is_none();
    let jsz = cluster[0].await_json("/jsz", "there is no leader", is_alone).await;
    assert_eq!(list(&jsz["meta_cluster"], "replicas").count(), 3, "{jsz}");
}

#[tokio::test]
async fn replication_traffic_is_listed_beside_the_routes() {
    let cluster = JetStreamCluster::start(&Target::myelin(), 2).await;
    let is_connected = |routez: &Value| routez["num_routes"] == 4 && list(routez, "replication").count() == 1;
    for server in cluster.servers() {
        server.await_json("/routez", "all connections are open", is_connected).await;
    }
    let mut js = JetStream::connect(&cluster[0]).await;
    js.stream(json!({"name": "S", "num_replicas": 2})).await;
    js.publish("S", &"x".repeat(100_000)).await;
    let leader = cluster.stream_leader(0, "S").await;
    for (at, counter) in [(leader, "out_bytes"), (1 - leader, "in_bytes")] {
        // The sender counts a frame after it has queued it.
        let is_counted = |routez: &Value| routez["replication"][0][counter].as_u64() >= Some(100_000);
        cluster[at].await_json("/routez", "the message is counted", is_counted).await;
    }
}

#[tokio::test]
async fn an_account_has_the_name_of_its_jwt_and_is_unavailable_once_that_expires() {
    let (operator, key) = (Operator::default(), Key::account());
    let (config, server, _js) = before_expiry(async |exp| {
        let claims = json!({"name": "APP", "exp": exp, "nats": {"limits": {"disk_storage": -1}}});
        let config = operator.memory_config(&[&operator.account(&key, claims)]);
        let server = monitored(&format!("{CONFIG}{config}")).await;
        let mut js = JetStream::over(key.issue_user(json!({})).connect(&server).await).await;
        js.stream(json!({"name": "S"})).await;
        let jsz = server.get_json("/jsz?accounts=1").await;
        let account = &jsz["account_details"][0];
        assert_eq!(json!([account["name"], account["id"]]), json!(["APP", key.public()]));
        (config, server, js)
    })
    .await;
    let varz = server.get_json("/varz").await;
    assert!(config.contains(varz["trusted_operators_jwt"][0].as_str().unwrap()));
    assert_eq!(varz["trusted_operators_claim"][0]["sub"], operator.key.public());
    let path = format!("/healthz?account={}", key.public());
    let health = testkit::jetstream_cluster::recovers("the account expires", async || {
        let health = server.get(&path).await;
        if health.status == 503 { Ok(health.json()) } else { Err(health.body) }
    })
    .await;
    assert_eq!(health["error"], format!("JetStream account '{}' is expired", key.public()));
    assert_eq!(server.get("/healthz").await.status, 200);
}

#[tokio::test]
async fn a_leafnode_is_a_connection_with_subscriptions_and_names_itself_as_its_cluster() {
    let network = Network::start(vec![
        Site::new("hub", [&target()]).top(ACCOUNTS).hub(""),
        Site::new("edge", [&target()])
            .top("accounts { $SYS { users: [{user: sys, password: sys}] } }")
            .leaf_of("hub", "a:a@", ""),
    ])
    .await;
    let (hub, edge) = (&network["hub"][0], &network["edge"][0]);
    let mut client = Client::ready(edge).await;
    client.subscribe("orders", "1").await;
    for path in ["/connz?auth=1&subs=1", "/connz?auth=1&subs=1&acc=A&filter_subject=orders"] {
        let is_subscribed =
            |connz: &Value| list(&connz["connections"][0], "subscriptions_list").any(|own| own == "orders");
        let connz = hub.await_json(path, "the leafnode has subscribed", is_subscribed).await;
        let leaf = &connz["connections"][0];
        assert_eq!(json!([connz["total"], leaf["kind"], leaf["account"]]), json!([1, "Leafnode", "A"]));
    }
    let server = ask(edge, "VARZ", "").await["server"].take();
    assert_eq!(json!([server["cluster"], server["feature_flags"]["js_ack_fc_v2"]]), json!(["edge-0", false]));
}

#[tokio::test]
async fn routez_shows_the_permissions_of_the_peer() {
    let block = |rest: &str| format!("cluster {{ name: c, listen: \"127.0.0.1:-1\", {rest} }}");
    let restricted = monitored(&block("permissions { import: foo, export { deny: bar } }")).await;
    let server = monitored(&block(&format!("routes: [\"nats://{}\"]", restricted.cluster_addr()))).await;
    let routez = server.await_json("/routez", "a route", |routez| routez["num_routes"] != 0).await;
    let route = &routez["routes"][0];
    assert_eq!(json!([route["import"], route["export"]]), json!([{"allow": ["foo"]}, {"deny": ["bar"]}]));
}

#[tokio::test]
async fn gatewayz_lists_accounts_without_subscriptions() {
    let site = |name| Site::new(name, [&target()]).top(ACCOUNTS).gateway("");
    let network = Network::start(vec![site("east"), site("west")]).await;
    let names = |remote: &Value| {
        let mut names: Vec<_> = list(remote, "accounts").map(|own| own["name"].to_string()).collect();
        names.sort();
        names.concat()
    };
    let has_all = |page: &Value| {
        [&page["outbound_gateways"]["west"], &page["inbound_gateways"]["west"][0]].map(names)
            == [r#""$G""$SYS""A""B""#; 2]
    };
    network["east"][0].await_json("/gatewayz?accs=1", "all accounts are listed", has_all).await;
}

#[tokio::test]
async fn subsz_counts_matches_and_lists_service_imports() {
    let server = monitored(ACCOUNTS).await;
    let before = server.get_json("/subsz?acc=B").await["num_matches"].as_u64().unwrap();
    let mut client = Client::user(&server, "b", "b").await;
    client.publish("a", "").await;
    client.flush().await;
    let subsz = server.get_json("/subsz?acc=B&subs=1").await;
    assert_eq!(subsz["num_matches"], before + 1);
    assert_eq!(subsz["total"], subsz["num_subscriptions"]);
    assert!(list(&subsz, "subscriptions_list").any(|own| own["subject"] == "job"), "{subsz}");
}

#[tokio::test]
async fn a_client_counts_during_its_tls_handshake_and_trusted_proxies_are_shown() {
    let key = Key::user().public();
    let config = format!(
        "tls {{ cert_file: \"%DIR%/server-cert.pem\", key_file: \"%DIR%/server-key.pem\", timeout: 600 }}
        proxies {{ trusted: [{{key: {key}}}] }}"
    );
    let identity = Authority::new("ca").server("server");
    let server =
        Builder::new(&target()).identity("server", &identity).config(config).monitoring().start().await;
    let client = Client::open(server.client_addr()).await;
    let varz = server.await_json("/varz", "the client counts", |varz| varz["connections"] == 1).await;
    assert_eq!(varz["proxies"], json!({"trusted": [{"key": key}]}));
    assert_eq!(server.get_json("/connz").await["connections"][0]["cid"], client.info()["client_id"]);
    drop(client);
    server.await_json("/varz", "the client has left", |varz| varz["connections"] == 0).await;
}

#[tokio::test]
async fn the_pages_about_the_runtime_answer() {
    let server = monitored(&format!("{CONFIG}{ACCOUNTS}")).await;
    assert_eq!(server.get("/stacksz").await.status, 200);
    assert!(server.get_json("/debug/vars").await["memstats"].is_object());
    assert!(ask(&server, "EXPVARZ", "").await["data"]["memstats"].is_object());
    // nats-server has this queue only in a cluster.
    let api =
        if target().is_myelin() { json!({"Routed JS API Requests": {"pending": 0}}) } else { json!({}) };
    assert_eq!(server.get_json("/ipqueuesz?all=1&queues=API%20Requests").await, api);
    assert_eq!(ask(&server, "IPQUEUESZ", r#"{"all": true, "filter": "API Requests"}"#).await["data"], api);
    assert_eq!(ask(&server, "IPQUEUESZ", r#"{"filter": "API Requests"}"#).await["data"], json!({}));
    let profile = ask(&server, "PROFILEZ", r#"{"name": "heap"}"#).await;
    assert_eq!(profile["data"]["error"].as_str().unwrap().contains("not supported"), target().is_myelin());
}
