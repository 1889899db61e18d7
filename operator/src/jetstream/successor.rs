//! Finds the live resource that takes over the stream or consumer of a deleted one, as after a rename.
//!
//! Equal names may be in different accounts, and different settings may lead to one account. Each candidate's own
//! connection therefore has to show the same stream or consumer.

use std::time::Duration;

use crd::jetstream::metadata::OWNER;
use crd::jetstream::options::AssetOptions;
use futures::future::join_all;
use k8s_openapi::jiff::SignedDuration;

use super::asset::{Asset, Found, Target};
use super::declarations::Declaration;
use super::index::ObjectKey;
use super::resource::Reconciler;
use super::state::State;
use crate::connection::dependency::Dependency;
use crate::connection::problem::Problem;

/// How long a candidate's servers can delay a deletion.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The age up to which a resource of another namespace counts although it cannot connect. Its credentials may still
/// be on their way, but a tenant's broken resource must not keep others' streams for good.
const UNCONFIRMED_AGE_MAX: SignedDuration = SignedDuration::from_hours(1);

/// A resource that declares the same stream or consumer.
pub(super) struct Successor {
    pub(super) key: ObjectKey,
    /// False if it declares the same names, but cannot connect.
    pub(super) is_confirmed: bool,
}

/// The successor of a deleted resource whose stream or consumer is `found`.
pub(super) async fn find<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    target: &Target,
    found: &Found,
) -> Result<Option<Successor>, Problem> {
    let state = reconciler.state;
    // A successor may have been applied just before it claimed the stream.
    let since = state.memory(&reconciler.uid).claimed;
    let mut candidates = state.declarations.of(&state.context, target, (&reconciler.uid, since)).await?;
    let is_ours = reconciler.mark().await?.is_some_and(|mark| owner(found) == Some(&mark.to_string()));
    // A Ready resource has a stream of its own, if this one is marked as ours.
    candidates.retain(|candidate| !(is_ours && candidate.is_ready));
    if candidates.is_empty() {
        return Ok(None);
    }
    let tenant = Tenant::of(reconciler).await;
    let checks: Vec<_> = candidates
        .iter()
        .map(|it| tokio::time::timeout(CHECK_TIMEOUT, fetch_as(state, it, target)))
        .collect();
    let results = join_all(checks).await;
    let successors = candidates.into_iter().zip(results).filter_map(|(candidate, result)| {
        let is_new =
            candidate.created.is_some_and(|time| reconciler.now.duration_since(time) < UNCONFIRMED_AGE_MAX);
        let is_plausible = candidate.key.namespace == reconciler.key.namespace
            || is_new && tenant.as_ref().is_none_or(|tenant| tenant.may_be_reached_by(&candidate));
        let (counts, is_confirmed) = match result {
            Ok(Ok(seen)) => (seen.is_some_and(|seen| is_same(found, &seen)), true),
            _ => (is_plausible, false),
        };
        counts.then_some(Successor { key: candidate.key, is_confirmed })
    });
    Ok(successors.max_by_key(|successor| successor.is_confirmed))
}

/// A namespace with NatsAccounts, other than that of their cluster. Its accounts' names begin with its own.
struct Tenant {
    namespace: String,
    cluster_namespace: String,
}

impl Tenant {
    /// The tenant whose NatsAccount a resource uses, if any.
    async fn of<K: Asset>(reconciler: &Reconciler<'_, K>) -> Option<Self> {
        let (own, options) = (&reconciler.key.namespace, reconciler.object.options());
        let namespace = nats_account_namespace(own, options)?.to_owned();
        let (_, depends) = reconciler.state.resolve(own, options).await;
        let cluster_namespace = depends.iter().find_map(Dependency::as_cluster)?.0.to_owned();
        (namespace != cluster_namespace).then_some(Self { namespace, cluster_namespace })
    }

    /// False if the candidate's reference cannot lead to one of the tenant's accounts. Credentials may lead to any.
    fn may_be_reached_by(&self, candidate: &Declaration) -> bool {
        match &candidate.options.cluster_ref {
            Some(reference) => reference.account.starts_with(&format!("{}_", self.namespace)),
            None => nats_account_namespace(&candidate.key.namespace, &candidate.options)
                .is_none_or(|it| it == self.namespace || it == self.cluster_namespace),
        }
    }
}

/// The namespace of the NatsAccount through which a resource of namespace `own` connects.
fn nats_account_namespace<'a>(own: &'a str, options: &'a AssetOptions) -> Option<&'a str> {
    let reference =
        options.account_ref.as_ref().filter(|it| it.is_nats_account() && options.servers.is_empty())?;
    Some(if reference.namespace.is_empty() { own } else { &reference.namespace })
}

async fn fetch_as(state: &State, candidate: &Declaration, target: &Target) -> Result<Option<Found>, Problem> {
    let connection = state.resolve(&candidate.key.namespace, &candidate.options).await.0?;
    let shared = state.pool.get(&connection)?;
    target.fetch(&shared.js(connection.request_timeout, &state.context.metrics)).await
}

fn owner(found: &Found) -> Option<&String> {
    found.metadata()?.get(OWNER)
}

fn is_same(one: &Found, other: &Found) -> bool {
    one.created() == other.created() || owner(one).is_some_and(|mark| owner(other) == Some(mark))
}
