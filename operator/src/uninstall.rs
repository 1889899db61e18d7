//! What Helm runs before it removes the operator: stop while objects wait for it, or let them go.

use std::time::{Duration, Instant};

use crd::jetstream::{Account, Consumer, KeyValue, ObjectStore, Stream, finalizer};
use crd::{CLUSTER_FINALIZER, NatsAccount, NatsCluster, nats_account};
use kube::api::{ListParams, PartialObjectMeta};
use kube::{Api, Client, Resource, ResourceExt};

use crate::kubernetes::leader::Elector;
use crate::kubernetes::writer::{Object, Writer};
use crate::settings::Settings;

/// Objects named in a message.
const NAMED_MAX: usize = 10;
/// How long to wait for objects that are being deleted. It ends before the deadline of the chart's Job.
const PATIENCE: Duration = Duration::from_secs(90);
/// The pause between checks meanwhile.
const PAUSE: Duration = Duration::from_secs(2);

/// Stops with a message while objects with our finalizers exist; with `release_finalizers` takes the finalizers off
/// them instead: servers run on, and streams stay where they are. If all of them are being deleted, it first waits
/// for that.
///
/// # Errors
/// When objects exist and may not be let go, or the API server does not answer.
pub async fn run(client: Client, settings: &Settings, release_finalizers: bool) -> anyhow::Result<()> {
    let work =
        Work { writer: Writer::new(client.clone(), None), client, settings, release: release_finalizers };
    if release_finalizers {
        return work.release_as_leader().await;
    }
    let started = Instant::now();
    let held = loop {
        let held = work.all().await?;
        if held.is_empty() {
            return Ok(());
        }
        if held.iter().any(|object| !object.is_deleted) || started.elapsed() >= PATIENCE {
            break held;
        }
        tokio::time::sleep(PAUSE).await;
    };
    let shown: Vec<&str> = held.iter().take(NAMED_MAX).map(|object| object.name.as_str()).collect();
    anyhow::bail!(
        "{} resources still have the operator's finalizer, including {}: delete them first, and uninstall again. \
         To keep the release, run `helm rollback` to its current revision. To leave servers and streams running \
         without an operator, roll back, run `helm upgrade --reuse-values --set \
         uninstall.releaseFinalizers=true` and uninstall again",
        held.len(),
        shown.join(", ")
    );
}

/// An object with the operator's finalizer.
struct Held {
    /// Its kind, namespace and name.
    name: String,
    is_deleted: bool,
}

struct Work<'a> {
    client: Client,
    writer: Writer,
    settings: &'a Settings,
    release: bool,
}

impl Work<'_> {
    /// The operator still runs, and would put the finalizers back. Without its Lease it exits, and Helm removes it before
    /// the Lease expires.
    async fn release_as_leader(&self) -> anyhow::Result<()> {
        let settings = self.settings;
        let mut elector =
            Elector::new(self.client.clone(), &settings.pod_namespace, &settings.pod_name, None)
                .for_class(&settings.controller_class)
                .watching(&settings.watch_namespaces);
        let has_lease = settings.leader_elect && elector.seize().await?;
        tokio::select! {
            released = self.all() => released.map(drop),
            () = elector.hold(), if has_lease => anyhow::bail!("the operator's Lease was lost: uninstall again"),
        }
    }

    async fn all(&self) -> anyhow::Result<Vec<Held>> {
        let mut held = self.of::<NatsCluster>(CLUSTER_FINALIZER, crd::FIELD_MANAGER).await?;
        held.extend(self.of::<NatsAccount>(nats_account::FINALIZER, crd::FIELD_MANAGER).await?);
        if self.settings.jetstream_kinds {
            let manager = crd::jetstream::FIELD_MANAGER;
            held.extend(self.of::<Stream>(finalizer::STREAM, manager).await?);
            held.extend(self.of::<Consumer>(finalizer::CONSUMER, manager).await?);
            held.extend(self.of::<KeyValue>(finalizer::KEY_VALUE, manager).await?);
            held.extend(self.of::<ObjectStore>(finalizer::OBJECT_STORE, manager).await?);
            held.extend(self.of::<Account>(finalizer::ACCOUNT, manager).await?);
        }
        Ok(held)
    }

    /// The objects of a kind that carry the finalizer, which is taken off them when that is asked for.
    async fn of<K: Object>(&self, finalizer: &str, manager: &str) -> anyhow::Result<Vec<Held>> {
        let mut found = Vec::new();
        // Metadata is enough, and can be read even if a spec cannot.
        for object in self.objects::<PartialObjectMeta<K>>().await? {
            let held = object.finalizers().iter().any(|held| held == finalizer);
            if !held || !self.settings.manages(&object) {
                continue;
            }
            if self.release {
                self.writer.set_finalizer_of(&object, finalizer, manager, false).await?;
            }
            found.push(Held {
                name: format!(
                    "{} {}/{}",
                    K::kind(&()),
                    object.namespace().unwrap_or_default(),
                    object.name_any()
                ),
                is_deleted: object.meta().deletion_timestamp.is_some(),
            });
        }
        Ok(found)
    }

    async fn objects<K: Object>(&self) -> anyhow::Result<Vec<K>> {
        let everything = ListParams::default();
        if self.settings.watch_namespaces.is_empty() {
            return listed::<K>(Api::all(self.client.clone()).list(&everything).await);
        }
        let mut objects = Vec::new();
        for namespace in &self.settings.watch_namespaces {
            let api = Api::namespaced(self.client.clone(), namespace);
            objects.extend(listed(api.list(&everything).await)?);
        }
        Ok(objects)
    }
}

/// Without the CRD there are no objects.
fn listed<K: Object>(result: kube::Result<kube::core::ObjectList<K>>) -> anyhow::Result<Vec<K>> {
    match result {
        Ok(list) => Ok(list.items),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
        // A custom role need not cover NatsAccounts, and then the operator has put no finalizer on any.
        Err(kube::Error::Api(status)) if status.code == 403 && K::kind(&()) == NatsAccount::kind(&()) => {
            tracing::warn!(error = status.message, "skipping NatsAccounts");
            Ok(Vec::new())
        }
        Err(error) => Err(crate::error::Error::from(error).into()),
    }
}
