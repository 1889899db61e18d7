//! Two of three servers return with empty stores, in a cluster that has no system user.

use std::fs;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster, recovers};
use testkit::{Builder, Server};

use crate::target;

/// Replaces the stores of `n1` and `n2`. `n0` restarts too.
async fn after_loss(config: &str) -> JetStreamCluster {
    let mut cluster = JetStreamCluster::start_with(&target(), 3, |_| format!("{CONFIG}{config}")).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    cluster.move_leader("S", 0).await;
    JetStream::connect(&cluster[0]).await.publish("S", "kept").await;
    cluster.kill_all().await;
    for at in [1, 2] {
        fs::remove_dir_all(cluster.store_dir(at)).unwrap();
    }
    for at in 0..3 {
        cluster[at].restart().await;
    }
    cluster
}

async fn assert_served(cluster: &JetStreamCluster) {
    cluster.await_healthy().await;
    let info =
        recovers("S has a leader", async || cluster.try_api(1, "STREAM.INFO.S", &Value::Null).await).await;
    assert_eq!(info["state"]["messages"], 1);
}

#[tokio::test]
async fn nobody_waits_for_ephemeral_stores() {
    let config = |value| format!("server_metadata {{ \"myelin.dev/ephemeral-storage\": {value:?} }}");
    let mut cluster = after_loss(&config("true")).await;
    assert_served(&cluster).await;
    let misspelled = cluster.config(0, &format!("{CONFIG}{}", config("yes")));
    let error = cluster[0].reload(&misspelled).await.unwrap_err();
    assert!(error.contains("invalid myelin.dev/ephemeral-storage: \"yes\""), "{error}");
}

/// Runs `myelin request` on the server's store, and returns its output.
async fn request(server: &Server, arguments: &[&str], code: i32) -> String {
    let mut command = tokio::process::Command::new(&server.target().binary);
    command.current_dir(server.dir()).args(["request", "-c", "server.conf"]).args(arguments);
    let output = command.output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

#[tokio::test]
async fn a_shell_on_a_server_is_enough_for_a_rescue() {
    let mut cluster = after_loss("").await;
    recovers("the health check names the remedy", async || {
        let body = cluster[0].get("/healthz").await.body;
        if body.contains("myelin request") { Ok(()) } else { Err(body) }
    })
    .await;
    let rescue = ["$JS.API.META.RESCUE", r#"{"quorum_needed": 1}"#];
    request(&cluster[0], &rescue, 0).await;
    assert_served(&cluster).await;

    assert!(request(&cluster[1], &rescue, 1).await.contains("error: JetStream system rescue not applied"));
    assert!(request(&cluster[1], &[".API.META.RESCUE"], 1).await.contains("single quotes"));
    cluster[1].stop().await;
    assert!(request(&cluster[1], &rescue, 1).await.contains("nothing was sent"));
    let left = cluster.store_dir(1).join("jetstream/request");
    assert!(!left.exists());

    fs::write(&left, json!({"id": 1, "subject": "$JS.API.ACCOUNT.PURGE.$G", "body": ""}).to_string())
        .unwrap();
    assert!(request(&cluster[1], &rescue, 1).await.contains("another request is waiting"));
    cluster[1].restart().await;
    assert!(!left.exists() && !cluster[1].log().contains("ACCOUNT.PURGE"), "a start drops an old request");
}

#[tokio::test]
async fn a_store_on_an_empty_dir_is_ephemeral_unless_the_configuration_says_otherwise() {
    let (node, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let declared = r#"server_metadata { "myelin.dev/ephemeral-storage": "false" }"#;
    let cases = [
        ("empty-dir", "", "", true),
        ("csi", "", "", false),
        ("empty-dir", "cluster_id: \"00000000000000aa\"", "", false),
        ("empty-dir", "", declared, false),
    ];
    for (number, (plugin, option, metadata, is_ephemeral)) in cases.into_iter().enumerate() {
        let volume = node.path().join(format!("{number}/volumes/kubernetes.io~{plugin}/js"));
        fs::create_dir_all(&volume).unwrap();
        let config = format!(
            "server_name: n0\njetstream {{ store_dir: {:?}\n{option} }}\n{metadata}\n\
             cluster {{ name: c1, listen: \"127.0.0.1:%CLUSTER_PORT%\" }}",
            store.path()
        );
        let builder = Builder::new(&testkit::Target::myelin()).config(config).mount(&volume, store.path());
        let server = builder.env("KUBERNETES_SERVICE_HOST", "127.0.0.1").start().await;
        server.await_log("Server is ready").await;
        assert_eq!(server.log().contains("Store Lifetime"), is_ephemeral, "case {number}");
    }
}
