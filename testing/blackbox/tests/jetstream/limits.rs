//! Limits of accounts as their clients see them, and how safe a stream says that it is.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::{Builder, Client, eventually_ok};

use crate::target;

transcripts! { "limits":
    account_limits,
    spellings,
    bytes_of_an_account,
    async_persistence,
    async_persistence_refused,
}

/// Metadata in the answer that a stream gives about itself.
async fn shown(client: &mut JetStream, name: &str) -> Value {
    client.ok(&format!("STREAM.INFO.{name}"), Value::Null).await["config"]["metadata"].clone()
}

#[tokio::test]
async fn a_weaker_sync_mode_is_told_wherever_somebody_may_look() {
    if !target().is_myelin() {
        return;
    }
    const KEY: &str = "_myelin.sync_interval";
    let config = |sync| format!("server_name: js\njetstream {{ store_dir: \"%DIR%/js\"{sync} }}");
    let mut server =
        Builder::new(&target()).config(config(", sync_interval: \"2m\"")).monitoring().start().await;
    let mut client = JetStream::connect(&server).await;
    let created = client.stream(json!({"name": "F", "metadata": {"a": "b"}})).await;
    assert_eq!(created["config"]["metadata"][KEY], "2m0s");
    client.stream(json!({"name": "M", "storage": "memory"})).await;
    let metadata = shown(&mut client, "F").await;
    assert_eq!((&metadata[KEY], &metadata["a"]), (&json!("2m0s"), &json!("b")));
    assert_eq!(shown(&mut client, "M").await[KEY], Value::Null);
    let updated = client.ok("STREAM.UPDATE.F", created["config"].clone()).await;
    assert_eq!(updated["config"]["metadata"][KEY], "2m0s");
    assert!(server.log().contains("before the disk sync (every"), "{}", server.log());
    let varz = server.get_json("/varz").await;
    assert_eq!(varz["jetstream"]["config"]["sync_interval"], 120_000_000_000_u64);
    server.stop().await;
    server.write_config(&config(""));
    server.restart().await;
    let mut client = JetStream::connect(&server).await;
    assert_eq!(shown(&mut client, "F").await[KEY], Value::Null);
    assert!(server.get_json("/varz").await["jetstream"]["config"]["sync_always"].as_bool().unwrap());
}

/// Requests of a burst, far more than the queue of the API holds.
const BURST: u64 = 5_000;

/// Each request is answered, or counted in an advisory; afterwards there is room again.
#[tokio::test]
async fn requests_that_find_no_room_are_told_of() {
    let config = "server_name: js\njetstream { store_dir: \"%DIR%/js\", domain: hub, request_queue_limit: 8 }\n\
                  accounts { SYS { users: [{ user: sys, password: p }] }\n\
                  A { jetstream: enabled, users: [{ user: a, password: p }] } }\nsystem_account: SYS";
    let server = Builder::new(&target()).config(config).start().await;
    let mut watcher = Client::user(&server, "sys", "p").await;
    watcher.subscribe("$JS.EVENT.ADVISORY.API.LIMIT_REACHED", "told").await;
    watcher.flush().await;
    let mut client = JetStream::user(&server, "a", "p").await;
    let request = format!("PUB $JS.API.STREAM.NAMES {} 0\r\n\r\n", client.new_inbox());
    client.client.send(request.repeat(BURST as usize)).await;
    let (mut answered, mut dropped) = (0, 0);
    eventually_ok("each request to be answered or dropped", async || {
        answered += client.client.drain().await.len() as u64;
        for frame in watcher.drain().await {
            let told: Value = serde_json::from_str(&frame.message().payload).unwrap();
            assert_eq!(
                (&told["type"], &told["server"], &told["domain"]),
                (&json!("io.nats.jetstream.advisory.v1.api_limit_reached"), &json!("js"), &json!("hub"))
            );
            dropped += told["dropped"].as_u64().unwrap();
        }
        let seen = format!("{answered} answered, {dropped} dropped");
        if answered + dropped == BURST { Ok(()) } else { Err(seen) }
    })
    .await;
    assert!(answered > 0 && dropped > 0, "{answered} answered, {dropped} dropped");
    client.ok("STREAM.NAMES", Value::Null).await;
}
