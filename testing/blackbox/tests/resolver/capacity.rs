//! Pushed JetStream limits that a single server cannot provide.

use serde_json::{Value, json};
use testkit::jwt::Key;

use super::{FULL, Issuer, requester};
use crate::server;

const JETSTREAM: &str = "jetstream { store_dir: \"%DIR%/js\", max_file_store: 8192, max_memory_store: 8192 }";

#[tokio::test]
async fn a_push_that_exceeds_the_server_leaves_the_limits_as_they_are() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let server = server(&format!("{JETSTREAM}\n{}", issuer.config(FULL, &[]))).await;
    for (disk, memory, active) in
        [(1024, 1024, 1024), (8193, 1024, 1024), (2048, 8193, 1024), (4096, 1024, 4096)]
    {
        let limits = json!({"limits": {"disk_storage": disk, "mem_storage": memory}});
        issuer.push(&server, &issuer.account(&key, limits)).await;
        let info = requester(&server, &key).await.ok("INFO", Value::Null).await;
        assert_eq!([&info["limits"]["max_storage"], &info["limits"]["max_memory"]], [active, 1024]);
    }
}

#[tokio::test]
async fn a_push_that_exceeds_the_server_does_not_enable_jetstream() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let server = server(&format!("{JETSTREAM}\n{}", issuer.config(FULL, &[]))).await;
    issuer.push(&server, &issuer.account(&key, json!({}))).await;
    let mut client = requester(&server, &key).await;
    issuer.push(&server, &issuer.account(&key, json!({"limits": {"disk_storage": 8193}}))).await;
    let refusal = client.request("$JS.API.INFO", "", "").await;
    assert!(refusal.headers.contains("503"), "{refusal:?}");
    issuer.push(&server, &issuer.account(&key, json!({"limits": {"disk_storage": 8192}}))).await;
    assert_eq!(client.ok("INFO", Value::Null).await["limits"]["max_storage"], 8192);
}
