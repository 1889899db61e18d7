//! The broker image used like the official `nats` image: without the operator and without volumes.

use anyhow::Result;
use serde_json::{Value, json};

use super::{BROKER_IMAGE, World};

const NAMESPACE: &str = "e2e-image";

pub(super) fn replaces_the_official_one(world: &World) -> Result<()> {
    let kubernetes = &world.kubernetes;
    let kubectl = |arguments: &[&str]| kubernetes.kubectl(&[&["--namespace", NAMESPACE], arguments].concat());
    kubernetes.create_namespace(NAMESPACE)?;
    kubectl(&["wait", "serviceaccount/default", "--for=create", "--timeout=120s"])?;
    let pods = [("default-store", &[][..]), ("data-store", &["-sd", "/data"])];
    for (name, store) in pods {
        kubernetes.apply(NAMESPACE, &pod(name, store))?;
    }
    kubectl(&["wait", "pods", "--all", "--for=condition=Ready", "--timeout=120s"])?;
    for (name, _) in pods {
        // The official chart's preStop hook. The server may exit first and take the command with it, so the
        // pod's phase is checked and not the command's status.
        let hook = ["exec", name, "--namespace", NAMESPACE, "--", "nats-server", "-sl=ldm=/tmp/nats.pid"];
        kubernetes.try_kubectl(&hook, "")?;
    }
    kubectl(&["wait", "pods", "--all", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=120s"])?;
    kubectl(&["delete", "pods", "--all"]).map(drop)
}

fn pod(name: &str, store: &[&str]) -> Value {
    let arguments = [&["-js", "-m", "8222", "--pid", "/tmp/nats.pid"], store].concat();
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {
            "restartPolicy": "Never",
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "nats", "image": BROKER_IMAGE, "args": arguments,
                "readinessProbe": {
                    "exec": {"command": ["nats-server", "healthcheck"]},
                    "periodSeconds": 2, "timeoutSeconds": 10,
                },
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    })
}
