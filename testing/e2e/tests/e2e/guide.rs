//! Applies the manifests and runs the commands of a guide.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::bucket::Bucket;
use crate::cluster::NatsCluster;
use crate::command;
use crate::kubernetes::Kubernetes;

const INSTALL_GUIDE: &str = include_str!("../../../../docs/guides/install.md");

/// A user who follows a guide, with the test's bucket and a short backup interval.
pub(crate) struct Reader<'a> {
    pub(crate) cluster: NatsCluster<'a>,
    page: &'static str,
}

impl<'a> Reader<'a> {
    /// Creates the cluster of the install guide, on which the other guides build.
    pub(crate) fn start(
        kubernetes: &'a Kubernetes,
        namespace: &'static str,
        page: &'static str,
    ) -> Result<Self> {
        let (user, password) = ("app".to_owned(), "change-me-please".to_owned());
        let reader =
            Self { cluster: NatsCluster { kubernetes, namespace, name: "demo", user, password }, page };
        kubernetes.create_namespace(namespace)?;
        let (_, manifest) = blocks(INSTALL_GUIDE, "Create a cluster")?.remove(0);
        reader.apply(manifest)?;
        reader.run("kubectl wait natscluster/demo stream/orders --for=condition=Ready --timeout=5m")?;
        Ok(reader)
    }

    /// Follows all code blocks of a section.
    pub(crate) fn follow(&self, heading: &str) -> Result<()> {
        for (language, block) in blocks(self.page, heading)? {
            match language {
                "yaml" => self.apply(block)?,
                _ => block.lines().try_for_each(|line| self.run(line))?,
            }
        }
        Ok(())
    }

    fn apply(&self, block: &str) -> Result<()> {
        let text = block
            .replace("https://s3.example.com", &Bucket::endpoint())
            .replace("interval: 1m", "interval: 10s");
        if text.starts_with("# Merge into NatsCluster demo") {
            return self
                .cluster
                .kubectl(&["patch", "natscluster", "demo", "--type=merge", "--patch", &text])
                .map(drop);
        }
        let arguments = ["apply", "--namespace", self.cluster.namespace, "--filename=-"];
        self.cluster.kubernetes.try_kubectl(&arguments, &text)?.success().map(drop)
    }

    fn run(&self, line: &str) -> Result<()> {
        let line = line.replace('\'', "");
        match &line.split_whitespace().collect::<Vec<_>>()[..] {
            // The backup scenario has deleted the cluster already, more abruptly.
            ["kubectl", "delete", "natscluster", ..] => Ok(()),
            ["kubectl", arguments @ ..] => self.cluster.kubectl(arguments).map(drop),
            ["nats", arguments @ ..] => run(&mut self.cluster.nats_at(&self.cluster.host(0), arguments)),
            ["myelin", arguments @ ..] => {
                let NatsCluster { kubernetes, user, password, .. } = &self.cluster;
                let url = format!("nats://{user}:{password}@{}:4222", self.cluster.service());
                run(kubernetes.inside(&testkit::broker()).args(arguments).env("NATS_URL", url))
            }
            _ => bail!("unknown command: {line}"),
        }
    }
}

fn run(command: &mut Command) -> Result<()> {
    command::run(command, "", Duration::from_mins(10))?.success().map(drop)
}

/// The language and the text of each code block in a section.
fn blocks<'a>(page: &'a str, heading: &str) -> Result<Vec<(&'a str, &'a str)>> {
    let section = page.split("\n## ").find(|section| section.lines().next() == Some(heading));
    let fenced = section.with_context(|| format!("no section {heading:?}"))?.split("```").skip(1).step_by(2);
    let blocks: Vec<_> = fenced.filter_map(|block| block.split_once('\n')).collect();
    ensure!(!blocks.is_empty(), "the section {heading:?} has no examples");
    Ok(blocks)
}
