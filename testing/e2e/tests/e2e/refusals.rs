//! Fails a scenario whose NatsCluster stays Ready while it refuses the publisher.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::cluster::NatsCluster;
use crate::command;
use crate::kubernetes::CALL_LIMIT;

/// The operator looks at a settled cluster every 30 seconds.
const LASTING: Duration = Duration::from_secs(45);
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Compares one publisher's results with the condition `Ready`.
pub(crate) struct Refusals {
    get_ready: Command,
    /// The last time at which a request succeeded or the cluster was not Ready.
    agreed: Instant,
    looked: Instant,
}

impl Refusals {
    pub(crate) fn new(cluster: &NatsCluster<'_>) -> Self {
        let mut get_ready = cluster.kubernetes.kubectl_command();
        get_ready.args(["get", "natscluster", cluster.name, "--namespace", cluster.namespace]);
        get_ready.args([
            "--ignore-not-found",
            r#"--output=jsonpath={.status.conditions[?(@.type=="Ready")].status}"#,
        ]);
        Self { get_ready, agreed: Instant::now(), looked: Instant::now() }
    }

    pub(crate) fn record<T>(&mut self, attempt: &Result<T>) -> Result<()> {
        let Err(error) = attempt else {
            self.agreed = Instant::now();
            return Ok(());
        };
        if self.looked.max(self.agreed).elapsed() >= LOOK_EVERY {
            self.looked = Instant::now();
            if command::run(&mut self.get_ready, "", CALL_LIMIT)?.success()? != "True" {
                self.agreed = Instant::now();
            }
            ensure!(
                self.agreed.elapsed() < LASTING,
                "the cluster has been Ready through {LASTING:?} of: {error:#}"
            );
        }
        Ok(())
    }
}
