//! `myelin-operator convert`, from a values file to a running cluster.

use ::crd::NatsCluster;
use tokio::process::Command;

use crate::storage::{connect_as, keep_a_message_over};
use crate::support::apiserver;
use crate::support::manual::repository;
use crate::support::tools::kubectl;
use crate::support::world::World;

#[tokio::test]
async fn converted_values_run_with_the_same_logins() {
    let output = Command::new(env!("CARGO_BIN_EXE_myelin-operator"))
        .args(["convert", "--name=demo", "--values"])
        .arg(repository("operator/tests/testdata/chart/values.yaml"))
        .output()
        .await
        .unwrap();
    let notes = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{notes}");
    assert!(notes.contains("promExporter: not needed") && !notes.contains("not carried over"), "{notes}");

    // kubectl reads YAML 1.1, in which the password `no` and the mode `Off` need quotes.
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("kubeconfig"), apiserver::kubeconfig()).unwrap();
    std::fs::write(folder.path().join("cluster.yaml"), output.stdout).unwrap();
    let applied = Command::new(kubectl())
        .args([
            "--kubeconfig=kubeconfig",
            "--cache-dir=cache",
            "apply",
            "-f=cluster.yaml",
            "--namespace",
            &world.namespace,
        ])
        .current_dir(folder.path())
        .output()
        .await
        .unwrap();
    assert!(applied.status.success(), "{}", String::from_utf8_lossy(&applied.stderr));

    let NatsCluster { spec, .. } = world.until_ready("demo").await;
    assert_eq!((spec.replicas, spec.leafnode_remotes()[0].urls[0].as_str()), (1, "nats://127.0.0.1:1"));
    keep_a_message_over(connect_as(&world, "app", "x").await).await;
    connect_as(&world, "reader", "no").await;
    connect_as(&world, "admin", "0123").await;
}
