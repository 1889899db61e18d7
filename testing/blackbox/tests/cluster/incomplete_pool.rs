//! Reports of a route pool that stays incomplete.

use serde_json::json;
use testkit::jetstream_cluster::recovers;
use testkit::{Builder, Proxy, Server, Signal, Target};

async fn start(name: &str, cluster: &str) -> Server {
    let config = format!(
        "server_name: {name}, accounts {{ A {{}} }}\ncluster {{ name: c, listen: \"127.0.0.1:-1\"\n{cluster} }}"
    );
    Builder::new(&Target::myelin()).config(config).monitoring().start().await
}

async fn await_health(server: &Server, status: u16, text: &str) {
    recovers(text, async || {
        let health = server.get("/healthz?details=true").await;
        if health.status == status && health.body.contains(text) { Ok(()) } else { Err(health.body) }
    })
    .await;
}

#[tokio::test]
async fn a_lasting_gap_fails_the_full_check_while_the_peer_answers() {
    let first = start("first", "").await;
    let proxy = Proxy::to(first.cluster_addr()).await;
    let second = start("second", &format!("routes: [\"nats://{}\"]", proxy.address())).await;
    let await_routes = async |count: u64| {
        second.await_json("/routez", "the number of routes", |routez| routez["num_routes"] == count).await;
    };
    await_routes(4).await;
    proxy.refuse(true);
    proxy.cut_one(1);
    await_routes(3).await;
    assert_eq!(second.get_json("/healthz?details=true").await, json!({"status": "ok"}));

    for (server, peer) in [(&first, "second"), (&second, "first")] {
        await_health(server, 503, "lacks connection 1").await;
        assert_eq!(server.get("/healthz").await.status, 503);
        server.await_log(&format!("The route pool to server {peer:?} lacks connection 1")).await;
        for probe in ["js-server-only", "js-enabled-only"] {
            assert_eq!(server.get(&format!("/healthz?{probe}=true")).await.status, 200);
        }
    }
    first.signal(Signal::STOP);
    await_health(&second, 200, "ok").await;
    assert_eq!(second.get_json("/routez").await["num_routes"], 3);
    first.signal(Signal::CONT);
    await_health(&second, 503, "lacks connection 1").await;
    proxy.refuse(false);
    await_health(&second, 200, "ok").await;
    second.await_log("The route pool to server \"first\" is complete again").await;
}

#[tokio::test]
async fn a_pinned_account_that_the_peer_lacks_is_listed_and_stops_no_rollout() {
    let first = start("first", "").await;
    let second =
        start("second", &format!("accounts: [A], routes: [\"nats://{}\"]", first.cluster_addr())).await;
    await_health(&second, 200, "lacks the connection of account").await;
    for server in [&first, &second] {
        assert_eq!(server.get_json("/healthz").await, json!({"status": "ok"}));
    }
}
