//! Four more nodes, which get all new pods while a scenario runs.

use anyhow::Result;

use crate::kubernetes::Kubernetes;

pub(crate) const NODES: [&str; 4] = ["node-1", "node-2", "node-3", "node-4"];
/// The node of the control plane.
const FIRST_NODE: &str = "node";
const ZONES: [&str; 4] = ["a", "b", "c", "a"];

/// Runs a test on the nodes, and removes them unless it fails.
pub(crate) fn with_nodes(
    kubernetes: &Kubernetes,
    has_zones: bool,
    test: impl FnOnce() -> Result<()>,
) -> Result<()> {
    for (node, zone) in NODES.into_iter().zip(ZONES) {
        let label = format!("topology.kubernetes.io/zone={zone}");
        kubernetes.node(&["start", node, if has_zones { &label } else { "" }])?;
        // A failed scenario leaves them cordoned.
        kubernetes.kubectl(&["uncordon", node])?;
    }
    kubernetes.load_images()?;
    kubernetes.kubectl(&["cordon", FIRST_NODE])?;
    let result = test();
    kubernetes.kubectl(&["uncordon", FIRST_NODE])?;
    let pool = format!("--selector=kubernetes.io/hostname!={FIRST_NODE}");
    kubernetes.kubectl(&["cordon", &pool])?;
    result?;
    drain(kubernetes, &pool, "240s")?;
    NODES.into_iter().try_for_each(|node| kubernetes.node(&["kill", node]))?;
    kubernetes.kubectl(&["delete", "nodes", &pool]).map(drop)
}

/// Drains a node as the guide says, and leaves it cordoned.
pub(crate) fn drain(kubernetes: &Kubernetes, node: &str, timeout: &str) -> Result<()> {
    kubernetes
        .kubectl(&["drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout", timeout])
        .map(drop)
}
