//! The Deployment that autoscaling scenarios scale.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::cluster::NatsCluster;
use crate::wait;
use crate::worker::{WORK, Worker};

const LIMIT: Duration = Duration::from_secs(600);

/// Waits until a Deployment wants this many pods, and they are ready.
pub(super) fn await_workers(cluster: &NatsCluster<'_>, name: &str, count: u64) -> Result<()> {
    wait::until(&format!("{count} workers run"), LIMIT, || {
        let object =
            cluster.kubernetes.json(&["get", "deployment", name, "--namespace", cluster.namespace])?;
        let ready = object["status"]["readyReplicas"].as_u64().unwrap_or(0);
        ensure!(object["spec"]["replicas"] == count && ready == count, "{}", object["status"]);
        Ok(())
    })
}

/// A Deployment without replicas.
pub(super) fn deployment(cluster: &NatsCluster<'_>, name: &str, worker: Worker, address: &str) -> Value {
    let labels = json!({"app": name});
    let container = json!({
        "name": "worker", "image": worker.image(),
        "args": [worker.mode(), address, cluster.user, cluster.password],
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
    });
    let grace_period = if matches!(worker, Worker::Abrupt | Worker::Mqtt) { 1 } else { 30 };
    let pod = json!({
        "containers": [container], "terminationGracePeriodSeconds": grace_period,
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
    });
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"replicas": 0, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    })
}

/// A source that follows the backlog of the workers' consumer. `connection` has its reference.
pub(super) fn backlog(mut connection: Value) -> Value {
    connection["consumer"] = json!({"stream": WORK, "consumer": WORK, "backlogPerReplica": {"target": 50}});
    connection
}

/// Scales a Deployment from 0 to 10.
pub(super) fn autoscaler(name: &str, source: &Value) -> Value {
    json!({
        "apiVersion": "myelin.dev/v1alpha1", "kind": "NatsAutoscaler", "metadata": {"name": name},
        "spec": {
            "scaleTargetRef": {"kind": "Deployment", "name": name}, "minReplicas": 0, "maxReplicas": 10, "sources": [source],
            "pollInterval": "2s", "cooldown": "10s", "behavior": {"scaleDown": {"stabilizationWindow": "10s"}},
        },
    })
}
