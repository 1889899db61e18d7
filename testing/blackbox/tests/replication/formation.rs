//! How servers form a cluster, and the setups that must not form one.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, CONFIG, JetStreamCluster, recovers};
use testkit::{Builder, Client, ReservedPort, Signal};

use super::api::{await_holders, myelin, publish};

async fn await_health_error(cluster: &JetStreamCluster, at: usize, text: &str) {
    recovers(text, async || {
        let health = cluster[at].get("/healthz?details=true").await;
        if health.body.contains(text) { Ok(()) } else { Err(health.body) }
    })
    .await;
}

/// The refusal of a request that waits for a leader first. That takes almost as long as `try_api` allows.
async fn late_refusal(cluster: &JetStreamCluster, at: usize, subject: &str) -> String {
    JetStream::connect(&cluster[at]).await.api(subject, &Value::Null).await["error"].to_string()
}

/// Two servers that ran standalone and are then routed. Those in `populated` have the stream `S`.
async fn formerly_standalone(populated: &[usize]) -> JetStreamCluster {
    let mut cluster = JetStreamCluster::plan(2).await;
    for at in 0..2 {
        cluster.add(&myelin(), ACCOUNTS).await;
        cluster[at].stop().await;
    }
    for at in 0..2 {
        // A cluster block without routes makes each found its own cluster.
        let listen = cluster[at].cluster_addr();
        cluster[at].write_config(&format!(
            "server_name: n{at}\n{CONFIG}{ACCOUNTS}cluster {{ name: c1, listen: \"{listen}\" }}"
        ));
        cluster[at].restart().await;
        assert_eq!(cluster.meta_leader(at).await, at);
        if populated.contains(&at) {
            cluster.api(at, "STREAM.CREATE.S", &json!({"name": "S"})).await;
            publish(&cluster, at, "S").await;
        }
    }
    cluster[0].stop().await;
    let routed = cluster.config(0, &format!("{CONFIG}{ACCOUNTS}"));
    cluster[0].write_config(&routed);
    cluster[0].restart().await;
    cluster
}

#[tokio::test]
async fn two_populated_stores_never_merge() {
    let cluster = formerly_standalone(&[0, 1]).await;
    for at in 0..2 {
        await_health_error(&cluster, at, "clusters never merge").await;
    }
    await_holders(&cluster, &[0, 1]).await;
    // The restarted server may not lead its stream yet.
    let fenced: usize = recovers("exactly one server is healthy", async || {
        match [cluster[0].get("/healthz").await.status, cluster[1].get("/healthz").await.status] {
            [503, 200] => Ok(0),
            [200, 503] => Ok(1),
            statuses => Err(format!("{statuses:?}")),
        }
    })
    .await;
    let error = late_refusal(&cluster, fenced, "STREAM.INFO.S").await;
    assert!(error.contains("clusters never merge"), "{error}");
    assert_eq!(JetStream::connect(&cluster[fenced]).await.publish_with("S", &[], "").await["seq"], 2);
    await_holders(&cluster, &[fenced]).await;
}

#[tokio::test]
async fn an_unreplicated_stream_waits_until_its_store_is_taken_back() {
    let mut cluster = JetStreamCluster::start(&myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S"})).await;
    publish(&cluster, 0, "S").await;
    let at = cluster.stream_leader(0, "S").await;
    let (store, aside) = (cluster.store_dir(at), cluster[at].dir().join("aside"));
    cluster[at].stop().await;
    std::fs::rename(&store, &aside).unwrap();
    cluster[at].restart().await;
    await_health_error(&cluster, at, "request $JS.API.STREAM.RESCUE.S ").await;
    assert_eq!(cluster[at].get("/healthz").await.status, 503);
    cluster[at].stop().await;
    std::fs::remove_dir_all(&store).unwrap();
    std::fs::rename(&aside, &store).unwrap();
    let mut listener = Client::user(&cluster[(at + 1) % 3], "sys", "sys").await;
    listener.subscribe("$JS.EVENT.ADVISORY.STREAM.DAMAGED.S", "1").await;
    cluster[at].restart().await;
    let advisory = listener.message().await.payload;
    assert!(advisory.contains("continues from the copy") && !advisory.contains("lacks"), "{advisory}");
    cluster.await_healthy().await;
    recovers("the stream has its message again", async || {
        let info = cluster.try_api(at, "STREAM.INFO.S", &Value::Null).await?;
        if info["state"]["messages"] == 1 { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
    // Apart from its cluster, a store can be backed up.
    cluster.isolate(at);
    cluster[at].stop().await;
    cluster[at].restart().await;
    assert_eq!(cluster.api(at, "STREAM.INFO.S", &Value::Null).await["state"]["messages"], 1);
}

#[tokio::test]
async fn the_process_of_a_replaced_store_does_not_displace_its_replacement() {
    let cluster = JetStreamCluster::start(&myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    cluster[2].signal(Signal::STOP);
    let config = cluster.config(2, &format!("server_tags: [new]\n{CONFIG}{ACCOUNTS}"));
    let mut replacement = Builder::new(&myelin()).config(config).monitoring().start().await;
    cluster.api(0, "STREAM.CREATE.ONE", &json!({"name": "ONE", "placement": {"tags": ["new"]}})).await;
    publish(&cluster, 0, "ONE").await;

    replacement.stop().await;
    cluster[2].signal(Signal::CONT);
    await_health_error(&cluster, 2, "another store has replaced this one").await;
    replacement.restart().await;
    for at in 0..2 {
        assert_eq!(cluster.api(at, "STREAM.INFO.ONE", &Value::Null).await["state"]["messages"], 1);
    }
    let named = json!(["a second server named \"n2\" runs at 127.0.0.1"]);
    let is_named = |jsz: &Value| jsz["faults"]["duplicate_servers"] == named;
    cluster[cluster.meta_leader(0).await]
        .await_json("/jsz?faults=true", "the duplicate is named", is_named)
        .await;
}

#[tokio::test]
async fn a_cluster_without_streams_gives_way() {
    let cluster = formerly_standalone(&[1]).await;
    cluster.await_healthy().await;
    cluster.api(0, "STREAM.UPDATE.S", &json!({"name": "S", "storage": "file", "num_replicas": 2})).await;
    await_holders(&cluster, &[0, 1]).await;
}

#[tokio::test]
async fn one_jetstream_server_serves_the_clients_of_servers_without_it() {
    let mut cluster = JetStreamCluster::plan(2).await;
    cluster.add(&myelin(), ACCOUNTS).await;
    cluster.add(&myelin(), &format!("{CONFIG}{ACCOUNTS}")).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S"})).await;
    publish(&cluster, 0, "S").await;
    await_holders(&cluster, &[1]).await;
}

#[tokio::test]
async fn a_new_server_names_the_routes_that_it_waits_for() {
    let mut cluster = JetStreamCluster::plan(2).await;
    cluster.add(&myelin(), &format!("{CONFIG}{ACCOUNTS}")).await;
    let cause = "reaches 0 of its 1 configured routes";
    cluster[0].await_log(cause).await;
    let health = cluster[0].get("/healthz").await;
    assert_eq!(health.status, 503);
    assert!(
        health.body.contains(cause) && health.body.contains("start the other servers"),
        "{}",
        health.body
    );
    let error = late_refusal(&cluster, 0, "INFO").await;
    assert!(error.contains(cause), "{error}");
    cluster.add(&myelin(), &format!("{CONFIG}{ACCOUNTS}")).await;
    cluster.await_healthy().await;
    assert!(!cluster[0].get("/healthz?details=true").await.body.contains("configured routes"));
}

/// Plans three servers, and starts two. With `lists_itself`, each also has a route to its own address.
async fn two_of_three(lists_itself: bool) -> JetStreamCluster {
    let mut cluster = JetStreamCluster::plan(3).await;
    for at in 0..2 {
        cluster.add(&myelin(), &format!("{CONFIG}{ACCOUNTS}")).await;
        if lists_itself {
            let own = format!("routes: [\"nats-route://{}\", ", cluster[at].cluster_addr());
            let config = cluster.config(at, &format!("{CONFIG}{ACCOUNTS}")).replace("routes: [", &own);
            cluster[at].stop().await;
            cluster[at].write_config(&config);
        }
    }
    cluster
}

#[tokio::test]
async fn a_new_cluster_waits_for_every_server_in_its_routes() {
    let mut cluster = two_of_three(true).await;
    for at in 0..2 {
        cluster[at].restart().await;
    }
    for at in 0..2 {
        await_health_error(&cluster, at, "reaches 1 of its 2 configured routes").await;
    }
    cluster.add(&myelin(), &format!("{CONFIG}{ACCOUNTS}")).await;
    cluster.await_healthy().await;
}

#[tokio::test]
async fn one_unreachable_route_counts_as_the_servers_own_address() {
    two_of_three(false).await.await_healthy().await;
}

/// A configuration in which `ROUTE` stands for the routes.
fn seed_config(name: &str) -> String {
    let listen = "listen: \"127.0.0.1:%CLUSTER_PORT%\"";
    format!("server_name: {name}\n{CONFIG}{ACCOUNTS}cluster {{ name: c1, {listen}, routes: [ROUTE] }}\n")
}

/// An empty server whose only route leads to itself.
async fn routed_to_itself(options: &str) -> JetStreamCluster {
    let config = seed_config("n0").replace("ROUTE", "\"nats://127.0.0.1:%CLUSTER_PORT%\"") + options;
    let mut cluster = JetStreamCluster::plan(0).await;
    cluster.adopt(Builder::new(&myelin()).config(config).monitoring().start().await);
    cluster
}

async fn empty_seed() -> JetStreamCluster {
    let cluster = routed_to_itself("").await;
    await_health_error(&cluster, 0, "its configured routes lead only to itself").await;
    cluster
}

#[tokio::test]
async fn an_empty_seed_founds_a_cluster_only_with_another_server() {
    let mut cluster = empty_seed().await;
    // The manual names the narrower check for a seed that its peers wait for.
    for (query, passes) in [("", false), ("js-enabled-only=true", true)] {
        let url = format!("http://{}/healthz?{query}", cluster[0].monitoring_addr());
        let check =
            tokio::process::Command::new(testkit::broker()).args(["healthcheck", &url]).output().await;
        assert_eq!(check.unwrap().status.success(), passes, "{url}");
    }
    let other = seed_config("n1").replace("ROUTE", &format!("\"nats://{}\"", cluster[0].cluster_addr()));
    cluster.adopt(Builder::new(&myelin()).config(other).monitoring().start().await);
    cluster.await_healthy().await;
}

#[tokio::test]
async fn an_empty_seed_without_its_routes_is_a_cluster_of_one() {
    let mut cluster = empty_seed().await;
    cluster[0].reload(&seed_config("n0").replace("ROUTE", "")).await.unwrap();
    cluster.await_healthy().await;
}

/// The operator of 2ffffd4 gives a single server a route to itself.
#[tokio::test]
async fn an_empty_server_that_the_operator_lists_alone_is_a_cluster_of_one() {
    routed_to_itself("server_metadata { k8s-config-hash: a1 }").await.await_healthy().await;
}

#[tokio::test]
async fn an_empty_server_rejoins_its_cluster_while_their_hub_is_unreachable() {
    let (hub_port, mut cluster) = (ReservedPort::any(), JetStreamCluster::plan(3).await);
    let accounts = "accounts { SYS { users: [{user: sys, password: sys}] } }\nsystem_account: SYS\n";
    let jetstream = |domain| format!("jetstream {{ store_dir: \"%DIR%/js\", domain: {domain} }}\n{accounts}");
    let address = format!("127.0.0.1:{}", hub_port.number());
    let hub = format!("{}leafnodes {{ listen: {address:?} }}", jetstream("hub"));
    let mut hub = Builder::new(&myelin()).config(hub).start().await;
    let remote = format!("leafnodes {{ remotes: [{{ url: \"nats://sys:sys@{address}\", account: SYS }}] }}");
    for _ in 0..3 {
        cluster.add(&myelin(), &format!("{}{remote}", jetstream("edge"))).await;
    }
    cluster.await_healthy().await;
    hub.stop().await;
    cluster[0].stop().await;
    std::fs::remove_dir_all(cluster.store_dir(0)).unwrap();
    cluster[0].restart().await;
    cluster.await_healthy().await;
}

#[tokio::test]
async fn a_pinned_server_founds_no_cluster() {
    let mut cluster = JetStreamCluster::plan(1).await;
    cluster.add(&myelin(), "jetstream { store_dir: \"%DIR%/js\", cluster_id: \"00000000000000aa\" }").await;
    await_health_error(&cluster, 0, "meta leader").await;
    await_health_error(&cluster, 0, "no server of that cluster is connected").await;
    assert!(cluster.try_api(0, "INFO", &Value::Null).await.is_err());
    assert_eq!(cluster[0].get_json("/jsz").await["meta_cluster"]["non_voter"], true);
    let unpinned = cluster.config(0, CONFIG);
    cluster[0].reload(&unpinned).await.unwrap();
    cluster.await_healthy().await;
}

#[tokio::test]
async fn a_nats_server_with_jetstream_in_the_domain_is_named() {
    let Some(reference) = crate::reference() else { return };
    let mut cluster = JetStreamCluster::plan(2).await;
    cluster.add(&reference, CONFIG).await;
    cluster.add(&myelin(), CONFIG).await;
    await_health_error(&cluster, 1, "n0\\\" has JetStream enabled in this domain").await;
    let mut subscriber = Client::ready(&cluster[0]).await;
    subscriber.subscribe("core", "1").await;
    let mut publisher = Client::ready(&cluster[1]).await;
    recovers("core messages cross the route", async || {
        publisher.publish("core", "hello").await;
        subscriber
            .drain()
            .await
            .iter()
            .find(|frame| frame.payload() == b"hello")
            .map(drop)
            .ok_or_else(String::new)
    })
    .await;
}
