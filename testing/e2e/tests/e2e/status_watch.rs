//! Watches every NatsCluster during a scenario for advice that can destroy data.

use anyhow::{Result, ensure};

use crate::command::Background;
use crate::kubernetes::Kubernetes;

/// The only namespace whose scenario gives cause for such advice.
pub(crate) const DISASTER_NAMESPACE: &str = "e2e-node-loss";
const DESTRUCTIVE: [&str; 6] = [
    "unsafe-meta-rescue",
    "reset-jetstream",
    "STREAM.RESCUE",
    "delete pvc",
    "PVC is deleted",
    "kubectl taint",
];

/// A watch, which unlike a poll sees every status that is written.
pub(crate) struct StatusWatch(Background);

impl StatusWatch {
    pub(crate) fn watch(kubernetes: &Kubernetes) -> Result<Self> {
        let output = r#"--output=jsonpath={.metadata.namespace}: {.status.conditions[*].message}{"\n"}"#;
        let arguments = ["get", "natsclusters", "--all-namespaces", "--watch", output];
        Background::start(kubernetes.kubectl_command().args(arguments)).map(Self)
    }

    /// The statuses with destructive advice so far, each after its namespace.
    pub(crate) fn destructive(&self) -> impl Iterator<Item = String> {
        self.0.lines().into_iter().filter(|line| DESTRUCTIVE.iter().any(|advice| line.contains(advice)))
    }

    pub(crate) fn check(&self) -> Result<()> {
        let needless = self.destructive().find(|line| !line.starts_with(DISASTER_NAMESPACE));
        ensure!(needless.is_none(), "destructive advice in {}", needless.unwrap_or_default());
        Ok(())
    }
}
