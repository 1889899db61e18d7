//! Watches a scenario for needless warnings, and for advice that can destroy data.

use anyhow::{Result, ensure};

use crate::command::Background;
use crate::kubernetes::Kubernetes;

/// The only namespace whose scenario gives cause for destructive advice, and for any warning.
pub(crate) const DISASTER_NAMESPACE: &str = "e2e-node-loss";
const DESTRUCTIVE: [&str; 6] = [
    "unsafe-meta-rescue",
    "reset-jetstream",
    "STREAM.RESCUE",
    "delete pvc",
    "PVC is deleted",
    "kubectl taint",
];
/// The namespaces whose servers have a node each. In the others, `SharedNode` is true.
const ON_SEVERAL_NODES: [&str; 4] = ["e2e-drain", "e2e-gitops", "e2e-mixed-jobs", "e2e-upgrade"];
/// The reasons of the warnings that scenarios cause on purpose, by namespace.
const PROVOKED: &[(&str, &[&str])] = &[
    ("e2e-backup", &["StreamExists"]),
    ("e2e-broken-option", &["RolloutStalled", "ReloadRejected"]),
    ("e2e-changing", &["RolloutStalled"]),
    ("e2e-drain", &["VolumeReplaced"]),
    ("e2e-example", &["InvalidSpec"]),
    ("e2e-resize", &["ScaleDownBlocked"]),
    // All pods are deleted at once, streams are deleted by hand, and resources are deleted with their cluster.
    ("e2e-stored", &["QuorumLost", "StreamVanished", "ConsumerVanished", "Retained"]),
    ("e2e-walkthrough", &["StreamVanished", "Retained"]),
    ("e2e-volume", &["VolumeReplaced"]),
    ("e2e-watches", &["TwoServers"]),
    ("e2e-west", &["TwoServers"]),
];

/// Watches, which unlike polls see every status and event that is written.
pub(crate) struct StatusWatch {
    statuses: Background,
    warnings: Background,
}

impl StatusWatch {
    pub(crate) fn start(kubernetes: &Kubernetes) -> Result<Self> {
        let watch = |arguments: &[&str], fields: &str| {
            let output = format!(r#"--output=jsonpath={{.metadata.namespace}} {fields}{{"\n"}}"#);
            Background::start(
                kubernetes.kubectl_command().args(["get", "--all-namespaces", &output]).args(arguments),
            )
        };
        Ok(Self {
            statuses: watch(&["natsclusters", "--watch"], "{.status.conditions[*].message}")?,
            warnings: watch(
                &["events", "--watch-only", "--field-selector=type=Warning"],
                "{.involvedObject.apiVersion} {.reason} {.involvedObject.kind}/{.involvedObject.name}: {.message}",
            )?,
        })
    }

    /// The statuses and warnings with destructive advice so far, each after its namespace.
    pub(crate) fn destructive(&self) -> impl Iterator<Item = String> {
        let lines = self.statuses.lines().into_iter().chain(self.warnings());
        lines.filter(|line| DESTRUCTIVE.iter().any(|advice| line.contains(advice)))
    }

    /// The warnings on the operator's resources so far: namespace, API version, reason and text.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let is_ours =
            |version: &str| version.starts_with("myelin.dev/") || version.starts_with("jetstream.nats.io/");
        self.warnings.lines().into_iter().filter(move |line| line.split(' ').nth(1).is_some_and(is_ours))
    }

    /// Scenarios that run at the same time fail together.
    pub(crate) fn check(&mut self) -> Result<()> {
        self.warnings.check_running()?;
        let needless = self.destructive().find(|line| !line.starts_with(DISASTER_NAMESPACE));
        ensure!(needless.is_none(), "destructive advice in {}", needless.unwrap_or_default());
        let needless = Vec::from_iter(self.warnings().filter(|line| !is_provoked(line)));
        ensure!(needless.is_empty(), "needless warnings:\n{}", needless.join("\n"));
        Ok(())
    }
}

fn is_provoked(warning: &str) -> bool {
    let [namespace, _, reason, ..] = Vec::from_iter(warning.split(' '))[..] else { return false };
    namespace == DISASTER_NAMESPACE
        // All servers share one disk with the compiler.
        || reason == "SlowDisk"
        || reason == "SharedNode" && !ON_SEVERAL_NODES.contains(&namespace)
        || PROVOKED.iter().any(|(name, reasons)| *name == namespace && reasons.contains(&reason))
}
