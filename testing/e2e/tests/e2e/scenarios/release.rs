//! An application's Helm release with a NatsCluster and its data, managed with Helm 4, whose `--wait` reads their status.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{NatsCluster, condition};
use crate::kubernetes::Kubernetes;
use crate::session::Session;
use crate::wait;

const KINDS: &str = "streams,consumers,keyvalues,objectstores";
/// The streams behind the resources, each with one of its subjects.
const STREAMS: [(&str, &str); 3] =
    [("orders", "orders"), ("KV_kv", "$KV.kv.key"), ("OBJ_files", "$O.files.C.chunk")];
/// The time between pruning the old resources and applying the new ones.
const GAP: Duration = Duration::from_secs(15);

pub(super) struct Release<'a> {
    kubernetes: &'a Kubernetes,
    namespace: &'static str,
    /// The NatsCluster `nats` and its Secrets.
    platform: Vec<Value>,
}

impl<'a> Release<'a> {
    pub(super) fn install(
        kubernetes: &'a Kubernetes,
        namespace: &'static str,
        platform: Vec<Value>,
    ) -> Result<Self> {
        kubernetes.create_namespace(namespace)?;
        let release = Self { kubernetes, namespace, platform };
        release.deploy(&assets("first"))?;
        release.check_ready("first")?;
        Ok(release)
    }

    /// Renames the resources in Helm's order, rolls that back, and renames them in Argo CD's order.
    pub(super) fn check_renames(&self, cluster: &NatsCluster<'_>) -> Result<()> {
        let mut session = Session::new(cluster)?;
        STREAMS.iter().try_for_each(|(_, subject)| session.request(subject, "kept").map(drop))?;
        let before = identities(&mut session)?;
        let mut check = |name| {
            let others = format!("--selector=revision,revision!={name}");
            wait::until("the former resources are gone", Duration::from_secs(45), || {
                let names = cluster.kubectl(&["get", KINDS, &others, "--output=name"])?;
                ensure!(names.is_empty(), "{names}");
                Ok(())
            })?;
            self.check_ready(name)?;
            let now = identities(&mut session)?;
            ensure!(now == before, "the rename to {name} changed {before:?} to {now:?}");
            Ok(())
        };
        self.deploy(&assets("second"))?;
        check("second")?;
        self.helm(&["rollback", "shop", "1"])?;
        check("first")?;
        self.deploy(&[])?;
        wait::pause(GAP);
        self.deploy(&assets("third"))?;
        check("third")
    }

    fn deploy(&self, assets: &[Value]) -> Result<()> {
        let chart = self.kubernetes.scratch_file("shop");
        std::fs::create_dir_all(chart.join("templates"))?;
        std::fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: shop, version: 0.1.0}")?;
        let objects = Vec::from_iter(self.platform.iter().chain(assets).map(|object| format!("{object:#}")));
        std::fs::write(chart.join("templates/objects.yaml"), objects.join("\n---\n"))?;
        self.helm(&["upgrade", "--install", "shop", &chart.to_string_lossy()])
    }

    fn helm(&self, arguments: &[&str]) -> Result<()> {
        self.kubernetes
            .helm(&[arguments, &["--namespace", self.namespace, "--wait"]].concat())?
            .success()
            .map(drop)
    }

    /// Does not wait, because Helm has.
    fn check_ready(&self, name: &str) -> Result<()> {
        let get = |arguments: &[&str]| {
            self.kubernetes.json(&[&["get", "--namespace", self.namespace], arguments].concat())
        };
        let mut objects: Vec<Value> =
            serde_json::from_value(get(&[KINDS, &format!("--selector=revision={name}")])?["items"].take())?;
        ensure!(objects.len() == assets(name).len(), "there are {} resources", objects.len());
        objects.push(get(&["natscluster/nats"])?);
        objects.iter().try_for_each(|object| {
            let (status, _, message) = condition(object, "Ready")?;
            ensure!(status == "True", "Helm did not wait for the {}: {message}", object["kind"]);
            Ok(())
        })
    }
}

/// One resource of each kind, all with this name.
fn assets(name: &str) -> [Value; 4] {
    [
        ("Stream", json!({"name": "orders", "storage": "file"})),
        ("Consumer", json!({"streamName": "orders", "durableName": "billing", "ackPolicy": "explicit"})),
        ("KeyValue", json!({"bucket": "kv", "storage": "file"})),
        ("ObjectStore", json!({"bucket": "files", "storage": "file"})),
    ]
    .map(|(kind, mut spec)| {
        spec["clusterRef"] = json!({"name": "nats"});
        spec["replicas"] = json!(3);
        let metadata = json!({"name": name, "labels": {"revision": name}});
        json!({"apiVersion": "jetstream.nats.io/v1beta2", "kind": kind, "metadata": metadata, "spec": spec})
    })
}

/// The creation times of the streams and the consumer, and the streams' numbers of messages.
fn identities(session: &mut Session<'_>) -> Result<Vec<[Value; 2]>> {
    let streams = STREAMS.iter().map(|(stream, _)| format!("$JS.API.STREAM.INFO.{stream}"));
    let subjects = streams.chain(["$JS.API.CONSUMER.INFO.orders.billing".to_owned()]);
    let identity = |info: Value| [info["created"].clone(), info["state"]["messages"].clone()];
    subjects.map(|subject| session.request(&subject, "").map(identity)).collect()
}
