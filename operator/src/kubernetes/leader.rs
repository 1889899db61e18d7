//! Leader election on a Lease.
//!
//! A Lease expires when this process has seen no renewal for its whole duration, so clocks of different nodes are never
//! compared.
//!
//! Each scope, a controller class with its watched namespaces, has its own Lease. A candidate takes that Lease, then
//! lists the others, and gives it back if one with an overlapping scope is held. Of two such candidates, at least one
//! sees the other.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use crd::annotation::CONTROLLER_CLASS;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, OwnerReference};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, ObjectMeta, PostParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::digest::hash;
use crate::error::describe;

/// Name of the Lease of the default scope, and prefix of all others.
const LEASE: &str = "myelin-operator";
/// On a Lease: the namespaces that its holder watches, separated by commas; empty for all.
const WATCH_NAMESPACES: &str = "myelin.dev/watch-namespaces";
/// The lease duration.
const DURATION: Duration = Duration::from_secs(15);
/// The renew deadline. It is shorter than [`DURATION`], so two leaders never overlap.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// Pause between attempts.
const RETRY: Duration = Duration::from_secs(2);

/// The last observed state of a Lease, and when it changed.
struct Seen {
    holder: String,
    renewed: Option<MicroTime>,
    at: Instant,
}

/// The resources that an operator reconciles.
#[derive(Default)]
struct Scope {
    class: String,
    /// Empty for all namespaces.
    namespaces: BTreeSet<String>,
}

impl Scope {
    fn lease_name(&self) -> String {
        if self.class.is_empty() && self.namespaces.is_empty() {
            return LEASE.to_owned();
        }
        let parts: Vec<&str> =
            [&self.class].into_iter().chain(&self.namespaces).map(String::as_str).collect();
        format!("{LEASE}-{}", hash(&parts))
    }

    fn annotations(&self) -> BTreeMap<String, String> {
        let namespaces: Vec<&str> = self.namespaces.iter().map(String::as_str).collect();
        BTreeMap::from([
            (CONTROLLER_CLASS.to_owned(), self.class.clone()),
            (WATCH_NAMESPACES.to_owned(), namespaces.join(",")),
        ])
    }

    /// Whether the holder of `lease` may reconcile some of the same resources.
    fn overlaps(&self, lease: &Lease) -> bool {
        let annotations = lease.annotations();
        let Some(theirs) = annotations.get(WATCH_NAMESPACES) else { return false };
        annotations.get(CONTROLLER_CLASS) == Some(&self.class)
            && (theirs.is_empty()
                || self.namespaces.is_empty()
                || theirs.split(',').any(|namespace| self.namespaces.contains(namespace)))
    }
}

/// A candidate for leadership.
pub struct Elector {
    api: Api<Lease>,
    identity: String,
    scope: Scope,
    name: String,
    /// When the last successful attempt began. Other candidates count from a later moment.
    renewed: Instant,
    owner: Option<OwnerReference>,
    /// By the name of the Lease.
    seen: HashMap<String, Seen>,
}

impl Elector {
    /// A candidate named after its pod, with a random suffix that keeps two processes apart.
    ///
    /// Makes the pod with this uid own the Lease. An uninstall removes the operator's RBAC rules first, so it cannot
    /// delete the Lease itself.
    #[must_use]
    pub fn new(client: Client, namespace: &str, pod: &str, uid: Option<&str>) -> Self {
        let owner = uid.map(|uid| OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Pod".to_owned(),
            name: pod.to_owned(),
            uid: uid.to_owned(),
            ..OwnerReference::default()
        });
        Self {
            api: Api::namespaced(client, namespace),
            identity: format!("{pod}_{:016x}", rand::random::<u64>()),
            owner,
            seen: HashMap::new(),
            scope: Scope::default(),
            name: LEASE.to_owned(),
            renewed: Instant::now(),
        }
    }

    /// Uses a separate Lease for a controller class, so that several releases can share a namespace.
    #[must_use]
    pub fn for_class(mut self, class: &str) -> Self {
        class.clone_into(&mut self.scope.class);
        self.name = self.scope.lease_name();
        self
    }

    /// Leads beside operators that watch none of these namespaces. An empty list stands for all namespaces.
    #[must_use]
    pub fn watching(mut self, namespaces: &[String]) -> Self {
        self.scope.namespaces = namespaces.iter().cloned().collect();
        self.name = self.scope.lease_name();
        self
    }

    /// Waits until this process is the leader.
    pub async fn acquire(&mut self) {
        // The jitter separates two candidates that gave way to each other.
        while !self.try_acquire().await {
            sleep(RETRY.mul_f64(rand::random_range(0.75..1.25))).await;
        }
    }

    /// Takes the Lease from its holder, and waits until that one must have stopped. Returns false if there is no Lease.
    /// The Lease keeps its owner, so it is not deleted with this process's pod.
    ///
    /// # Errors
    /// If the API server refuses a request or does not answer.
    pub async fn seize(&mut self) -> kube::Result<bool> {
        while let Some(lease) = self.api.get_opt(&self.name).await? {
            (self.owner, self.renewed) = (lease.owner_references().first().cloned(), Instant::now());
            let claimed = Lease { spec: Some(self.claim(lease.spec.as_ref())), ..lease };
            if won(self.api.replace(&self.name, &PostParams::default(), &claimed).await)?
                && timeout(RENEW_DEADLINE, self.hold()).await.is_err()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Tries once to become the leader.
    pub async fn try_acquire(&mut self) -> bool {
        self.renewed = Instant::now();
        match timeout(RENEW_DEADLINE / 2, self.campaign()).await {
            Ok(Ok(leads)) => return leads,
            Ok(Err(error)) => tracing::warn!(error = describe(&error), "failed to acquire the Lease"),
            Err(_) => tracing::warn!("timed out acquiring the Lease"),
        }
        false
    }

    async fn campaign(&mut self) -> kube::Result<bool> {
        if !self.has_rival().await? {
            if !self.attempt().await? {
                return Ok(false);
            }
            if !self.has_rival().await? {
                return Ok(true);
            }
        }
        self.release().await;
        Ok(false)
    }

    /// Whether an operator with an overlapping scope holds another Lease.
    async fn has_rival(&mut self) -> kube::Result<bool> {
        let leases = self.api.list(&ListParams::default()).await?.items;
        self.seen.retain(|name, _| leases.iter().any(|lease| lease.name_any() == *name));
        let mut found = false;
        for lease in &leases {
            let name = lease.name_any();
            if name == self.name || !self.scope.overlaps(lease) {
                continue;
            }
            let is_new = !self.seen.contains_key(&name);
            if self.is_held_by_other(lease) {
                found = true;
                if is_new {
                    tracing::warn!(
                        lease = name,
                        "waiting for an operator that watches the same namespaces; to run both, give them \
                         different controller classes or namespaces"
                    );
                }
            }
        }
        Ok(found)
    }

    /// Renews the Lease. Returns when another process holds it, or when the deadline passes without a renewal.
    pub async fn hold(&mut self) {
        while timeout_at(self.renewed + RENEW_DEADLINE, self.renew()).await == Ok(true) {}
    }

    /// Retries until the API server answers. Returns whether this process still holds the Lease.
    async fn renew(&mut self) -> bool {
        loop {
            sleep(RETRY).await;
            let began = Instant::now();
            match self.attempt().await {
                Ok(held) => {
                    self.renewed = began;
                    return held;
                }
                Err(error) => tracing::warn!(error = describe(&error), "failed to renew the Lease"),
            }
        }
    }

    /// Releases the Lease by deleting it, so the next leader need not wait. A failure only costs that wait.
    pub async fn release(&mut self) {
        let Ok(Ok(Some(lease))) = timeout(RENEW_DEADLINE, self.api.get_opt(&self.name)).await else {
            return;
        };
        let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_ref());
        if holder != Some(&self.identity) {
            return;
        }
        // The precondition keeps a Lease that another candidate has just taken.
        let preconditions =
            Preconditions { uid: lease.metadata.uid, resource_version: lease.metadata.resource_version };
        let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        if let Ok(Err(error)) = timeout(RENEW_DEADLINE, self.api.delete(&self.name, &parameters)).await {
            tracing::debug!(%error, "failed to release the Lease");
        }
    }

    /// Tries once to acquire or renew the Lease. Returns whether this process holds it.
    async fn attempt(&mut self) -> kube::Result<bool> {
        let Some(lease) = self.api.get_opt(&self.name).await? else {
            let fresh = Lease {
                metadata: ObjectMeta {
                    name: Some(self.name.clone()),
                    annotations: Some(self.scope.annotations()),
                    owner_references: self.owner.clone().map(|owner| vec![owner]),
                    ..ObjectMeta::default()
                },
                spec: Some(self.claim(None)),
            };
            return won(self.api.create(&PostParams::default(), &fresh).await);
        };
        if self.is_held_by_other(&lease) {
            return Ok(false);
        }
        // The resource version makes this fail if another candidate was faster.
        let mut claimed = Lease { spec: Some(self.claim(lease.spec.as_ref())), ..lease };
        claimed.metadata.owner_references = self.owner.clone().map(|owner| vec![owner]);
        claimed.annotations_mut().extend(self.scope.annotations());
        won(self.api.replace(&self.name, &PostParams::default(), &claimed).await)
    }

    /// Whether another process holds the Lease and has not been silent for the whole duration.
    fn is_held_by_other(&mut self, lease: &Lease) -> bool {
        let spec = lease.spec.clone().unwrap_or_default();
        let (holder, renewed) = (spec.holder_identity.unwrap_or_default(), spec.renew_time);
        if holder.is_empty() || holder == self.identity {
            return false;
        }
        match self.seen.get(&lease.name_any()) {
            Some(seen) if seen.holder == holder && seen.renewed == renewed => seen.at.elapsed() < DURATION,
            _ => {
                self.seen.insert(lease.name_any(), Seen { holder, renewed, at: Instant::now() });
                true
            }
        }
    }

    fn claim(&self, before: Option<&LeaseSpec>) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        let kept = before.filter(|spec| spec.holder_identity.as_ref() == Some(&self.identity));
        let transitions = before.and_then(|spec| spec.lease_transitions).unwrap_or(0);
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
            acquire_time: kept.and_then(|spec| spec.acquire_time.clone()).or_else(|| Some(now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(if kept.is_some() { transitions } else { transitions.saturating_add(1) }),
            ..LeaseSpec::default()
        }
    }
}

/// A conflict means that another candidate won, which is not an error.
fn won(result: kube::Result<Lease>) -> kube::Result<bool> {
    match result {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn leadership_ends_when_the_api_server_hangs() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let client = Client::try_from(kube::Config::new(url.parse().unwrap())).unwrap();
        let mut elector = Elector::new(client, "ns", "pod", None);
        elector.renewed -= RENEW_DEADLINE - RETRY * 2;
        assert!(timeout(Duration::from_secs(120), elector.hold()).await.is_ok());
    }
}
