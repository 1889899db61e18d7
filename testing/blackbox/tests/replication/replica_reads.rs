//! Direct gets that followers answer, with the stream option `myelin.dev/direct-gets`.

use serde_json::{Value, json};
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster, recovers};
use testkit::{Server, Target, Wire};

const OPTION: &str = "myelin.dev/direct-gets";
const GET: &str = "$JS.API.DIRECT.GET.S.key";

async fn start() -> JetStreamCluster {
    JetStreamCluster::start(&Target::myelin(), 3).await
}

fn config(value: &str) -> Value {
    json!({"name": "S", "subjects": ["key"], "num_replicas": 3, "allow_direct": true, "metadata": {OPTION: value}})
}

async fn request(server: &Server, subject: &str, body: &str) -> Result<Value, String> {
    let asked = async { Wire::login(server.client_addr(), None).await?.request(subject, "", body).await };
    asked.await.map_err(|error| error.to_string())
}

async fn put(server: &Server, value: u64) {
    recovers("the value is stored", async || {
        let ack = request(server, "key", &value.to_string()).await?;
        ack["seq"].as_u64().filter(|sequence| *sequence > 0).ok_or_else(|| ack.to_string())
    })
    .await;
}

async fn await_value(server: &Server, value: u64) {
    recovers("a get returns the value", async || {
        let found = request(server, GET, "").await?;
        (found == value).then_some(()).ok_or_else(|| found.to_string())
    })
    .await;
}

/// Waits until this many servers take the stream's direct gets.
async fn await_readers(cluster: &JetStreamCluster, count: usize) {
    recovers("the subscriptions match the option", async || {
        let mut readers = 0;
        for server in cluster.servers() {
            let found = server.get_json(&format!("/subsz?subs=1&test={GET}")).await;
            let subscriptions = found["subscriptions_list"].as_array().into_iter().flatten();
            readers += subscriptions.filter(|own| own["subject"] == "$JS.API.DIRECT.GET.S.>").count();
        }
        (readers == count).then_some(()).ok_or_else(|| format!("{readers} servers"))
    })
    .await;
}

#[tokio::test]
async fn followers_take_direct_gets_while_the_option_is_set() {
    let cluster = start().await;
    cluster.api(0, "STREAM.CREATE.S", &config("leader")).await;
    put(&cluster[0], 7).await;
    for (value, readers) in [("leader", 1), ("replicas", 3), ("leader", 1)] {
        cluster.api(0, "STREAM.UPDATE.S", &config(value)).await;
        await_readers(&cluster, readers).await;
        for server in cluster.servers() {
            await_value(server, 7).await;
        }
    }
    let refusal = recovers("the update is refused", async || {
        let error = cluster.try_api(0, "STREAM.UPDATE.S", &config("all")).await.unwrap_err();
        if error.contains("10052") { Ok(error) } else { Err(error) }
    })
    .await;
    assert!(refusal.contains(r#"\"all\" in metadata myelin.dev/direct-gets is invalid"#), "{refusal}");
}

#[tokio::test]
async fn a_follower_that_is_cut_off_returns_old_values_only_with_the_option() {
    let cluster = start().await;
    cluster.api(0, "STREAM.CREATE.S", &config("replicas")).await;
    cluster.move_leader("S", 0).await;
    put(&cluster[0], 7).await;
    await_readers(&cluster, 3).await;
    await_value(&cluster[2], 7).await;
    cluster.isolate(2);
    put(&cluster[0], 8).await;
    cluster[2].await_json("/routez", "it has no routes", |routez| routez["num_routes"] == 0).await;
    await_value(&cluster[2], 7).await;
    cluster.heal();
    await_value(&cluster[2], 8).await;
    await_readers(&cluster, 3).await;

    cluster.api(0, "STREAM.UPDATE.S", &config("leader")).await;
    cluster.move_leader("S", 0).await;
    await_readers(&cluster, 1).await;
    cluster.isolate(2);
    put(&cluster[0], 9).await;
    recovers("the get has no responders", async || {
        let mut wire = Wire::login(cluster[2].client_addr(), None).await.unwrap();
        wire.publish(GET, "get", "", "").await.unwrap();
        let answer = wire.response().await.map_err(|error| error.to_string())?;
        answer.payload.is_empty().then_some(()).ok_or(answer.payload)
    })
    .await;
    cluster.heal();
    await_value(&cluster[2], 9).await;
}

#[tokio::test]
async fn a_follower_answers_only_users_of_the_account_that_may_ask() {
    let accounts = r#"
        no_auth_user: app
        accounts {
          $SYS { users: [{user: sys, password: sys}] }
          A { jetstream: enabled, users: [
            {user: app, password: p}
            {user: denied, password: p, permissions: {publish: {deny: "$JS.API.DIRECT.>"}}}
          ] }
          B { jetstream: enabled, users: [{user: stranger, password: p}] }
        }"#;
    let target = Target::myelin();
    let cluster = JetStreamCluster::start_with(&target, 3, |_| format!("{CONFIG}{accounts}")).await;
    cluster.api(0, "STREAM.CREATE.S", &config("replicas")).await;
    cluster.move_leader("S", 0).await;
    put(&cluster[0], 7).await;
    await_readers(&cluster, 3).await;
    await_value(&cluster[2], 7).await;
    for (user, first_answer) in [("denied", "later"), ("stranger", "get")] {
        let mut wire = Wire::login(cluster[2].client_addr(), Some((user, "p"))).await.unwrap();
        wire.publish(GET, "get", "", "").await.unwrap();
        wire.publish("$JS.API.INFO", "later", "", "").await.unwrap();
        let answer = wire.message().await.unwrap();
        assert_eq!(wire.reply_of(&answer), Some(first_answer), "{user}");
        assert_eq!(answer.headers.contains(" 503"), user == "stranger", "{user}: {answer:?}");
    }
}
