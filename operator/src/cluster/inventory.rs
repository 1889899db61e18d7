//! The streams of a NatsCluster that no resource reports on: retained ones, and those with a single copy.

use std::collections::BTreeSet;

use api::jetstream::stream::StreamConfig;
use api::monitor::StreamDetail;
use crd::conditions::Reason;
use crd::jetstream::status::{RETAINED_MAX, Retained};
use crd::{NatsCluster, NatsClusterStatus};
use kube::runtime::events::EventType;

use super::observed::Observed;
use crate::connection::problem::Problem;
use crate::context::Context;
use crate::events;
use crate::nats::system;
use crate::retained::{self, Candidate};

/// The retained streams of all accounts; `None` if the last list stands, as while a server does not answer.
pub async fn survey(context: &Context, observed: &Observed<'_>) -> Option<Vec<Retained>> {
    let (cluster, servers) = (observed.cluster, &observed.live.servers);
    let reports: Vec<_> = servers.iter().filter_map(|server| server.jetstream()).collect();
    if reports.is_empty() || i32::try_from(reports.len()).is_ok_and(|count| count < observed.live.size()) {
        return None;
    }
    let known = cluster.status.as_ref().map_or(&[][..], |status| &status.retained);
    let total = reports.iter().map(|report| report.streams).sum();
    retained::survey(context, cluster, (known, total), candidates(observed)).await
}

/// The [details](system::stream_details) from every server.
///
/// # Errors
/// If one of them does not answer.
pub async fn streams(
    observed: &Observed<'_>,
    consumers_of: Option<&str>,
) -> Result<Vec<(String, StreamDetail)>, Problem> {
    let (access, mut all) = (observed.access()?, Vec::new());
    for ordinal in 0..observed.live.size().max(1) {
        let server = observed.live.servers.iter().find(|server| server.ordinal == ordinal);
        let target = access.as_ref().zip(server).and_then(|(access, server)| access.target(server));
        let target =
            target.ok_or_else(|| Problem::transient(Reason::Unreachable, "a server is not running"))?;
        all.extend(system::stream_details(&target, consumers_of).await?);
    }
    Ok(all)
}

async fn candidates(observed: &Observed<'_>) -> Result<Vec<Candidate>, Problem> {
    let (mut all, mut unwatched) = (Vec::new(), BTreeSet::new());
    for (account, stream) in streams(observed, None).await? {
        let config = StreamConfig { name: stream.name, ..stream.config.unwrap_or_default() };
        let entry = retained::stream(&account, &config, &stream.state);
        if is_removed(observed.cluster, &account) {
            all.push((retained::of_removed_account(entry), None));
            continue;
        }
        unwatched.extend(retained::has_unwatched_consumers(&config, &stream.state).then_some(account));
        all.push((entry, Some(config.metadata)));
    }
    for account in unwatched {
        for (_, stream) in streams(observed, Some(&account)).await? {
            if let Some(config) =
                stream.config.filter(|it| retained::has_unwatched_consumers(it, &stream.state))
            {
                all.extend(stream.consumers.into_iter().map(|it| retained::consumer(&account, &config, it)));
            }
        }
    }
    Ok(all)
}

/// Whether the operator configures the cluster's accounts, and no longer this one.
fn is_removed(cluster: &NatsCluster, account: &str) -> bool {
    let auth = &cluster.spec.auth;
    auth.jwt.is_none()
        && !auth.mode.uses_global_account()
        && auth.accounts.iter().all(|inline| inline.name != account)
        && cluster.status.as_ref().is_some_and(|status| !status.accounts.contains_key(account))
}

/// The value of `status.retained`, for the whole cluster or for one account.
#[must_use]
pub fn retained(observed: &Observed<'_>, account: Option<&str>, old: &[Retained]) -> Vec<Retained> {
    let all = observed.retained.as_deref().unwrap_or(old).iter();
    all.filter(|it| account.is_none_or(|name| it.account == name)).take(RETAINED_MAX).cloned().collect()
}

/// The value of `status.unreplicatedStreams`. The last one stands while a server does not answer.
#[must_use]
pub fn unreplicated(observed: &Observed<'_>, old: &[String]) -> Vec<String> {
    if observed.cluster.spec.replicas <= 1 {
        return Vec::new();
    }
    let reports = observed.live.servers.iter().map(|server| server.jetstream()?.unreplicated.as_ref());
    let is_complete = |all: &Vec<_>| i32::try_from(all.len()) == Ok(observed.cluster.spec.replicas);
    let Some(reports) = reports.collect::<Option<Vec<_>>>().filter(is_complete) else { return old.to_vec() };
    let mut names: Vec<_> = reports.into_iter().flat_map(|streams| streams.keys().cloned()).collect();
    names.sort_unstable();
    names.truncate(RETAINED_MAX);
    names
}

/// Follows up on a status that was written.
pub async fn announce(context: &Context, cluster: &NatsCluster, new: &NatsClusterStatus) {
    let Some(old) = &cluster.status else { return };
    if !old.accounts.keys().eq(new.accounts.keys()) {
        context.owners.note_change();
    }
    if old.unreplicated_streams.is_empty() && !new.unreplicated_streams.is_empty() {
        let names = new.unreplicated_streams.join(", ");
        let note = format!("raise the replicas of these streams, or they are lost with one volume: {names}");
        let event = events::event(EventType::Normal, "Unreplicated", "Report", note);
        events::publish(context, cluster, &event).await;
    }
}
