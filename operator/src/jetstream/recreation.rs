//! Checks that a stream or consumer can be created, before `updateStrategy` deletes the existing one.
//!
//! JetStream has no dry run. The servers' own validation runs here on the account's current state, and a temporary
//! stream tests what an account cannot see: free space, tags and the number of servers.

use std::collections::BTreeMap;

use api::jetstream::consumer::{self, ConsumerAction, ConsumerConfig, StreamView};
use api::jetstream::limits::{AccountLimits, AccountView};
use api::jetstream::stream::{self, Retention, StreamConfig};
use crd::conditions::Reason;

use super::asset::Found;
use super::desired::any_server;
use crate::connection::jetstream::Js;
use crate::connection::problem::Problem;

const KEPT: &str = "; nothing was deleted, because the replacement could not be created";

/// Fails unless `wanted` can replace `present`. `uid` is that of the resource.
pub(super) async fn check_stream(
    js: &Js<'_>,
    present: &StreamConfig,
    wanted: &StreamConfig,
    uid: &str,
) -> Result<(), Problem> {
    // An interrupted check leaves its stream behind. The next one finds it by this name.
    let probe_name = format!("myelin-probe-{uid}");
    let others = js.streams(|name| name != wanted.name).await?;
    let mut streams: BTreeMap<_, _> =
        others.into_iter().map(|it| (it.config.name.clone(), it.config)).collect();
    if streams.remove(&probe_name).is_some() {
        js.delete_stream(&probe_name).await?;
    }
    let limits = limits(js).await?;
    stream::validate_create(
        wanted,
        &any_server(),
        &AccountView { streams: &streams, limits: &limits },
        false,
    )
    .map_err(|error| Problem::from(error).and(KEPT))?;
    let Some(probe) = probe(probe_name, present, wanted) else { return Ok(()) };
    js.create_stream(&probe.name, &probe)
        .await
        .map_err(|problem| problem.and(KEPT).and(" beside the existing stream"))?;
    js.delete_stream(&probe.name).await
}

/// An empty stream that needs from the servers what `wanted` needs beyond `present`; `None` if that is nothing.
fn probe(name: String, present: &StreamConfig, wanted: &StreamConfig) -> Option<StreamConfig> {
    let fits_same_servers = wanted.storage == present.storage
        && wanted.placement == present.placement
        && wanted.num_replicas <= present.num_replicas;
    let max_bytes = wanted.max_bytes - if fits_same_servers { present.max_bytes.max(0) } else { 0 };
    (!fits_same_servers || max_bytes > 0).then(|| StreamConfig {
        subjects: vec![format!("_MYELIN.{name}")],
        name,
        storage: wanted.storage,
        placement: wanted.placement.clone(),
        num_replicas: wanted.num_replicas,
        max_bytes,
        ..StreamConfig::default()
    })
}

/// Fails unless `wanted` can replace the consumer of its name.
pub(super) async fn check_consumer(
    js: &Js<'_>,
    stream: &StreamConfig,
    wanted: &ConsumerConfig,
) -> Result<(), Problem> {
    let others = js.consumers(&stream.name, |name| name != wanted.name).await?;
    let consumers: BTreeMap<_, _> = others.into_iter().filter_map(|it| Some((it.name, it.config?))).collect();
    let limits = limits(js).await?;
    let view = StreamView { config: stream, consumers: &consumers, server: &any_server(), limits: &limits };
    consumer::admit(wanted, ConsumerAction::Create, view, false)
        .map(drop)
        .map_err(|error| Problem::from(error).and(KEPT))
}

/// Fails if deleting the consumer would remove messages that it has not processed.
pub(super) fn check_interest(stream: &StreamConfig, consumer: Option<&Found>) -> Result<(), Problem> {
    if stream.retention != Retention::Interest || consumer.is_none_or(Found::is_empty) {
        return Ok(());
    }
    let message = format!(
        "recreating the consumer would remove its unprocessed messages from the interest stream {:?}: stop the \
         publishers until it has processed them, or restore the old value",
        stream.name
    );
    Err(Problem::transient(Reason::ImmutableChange, message))
}

async fn limits(js: &Js<'_>) -> Result<AccountLimits, Problem> {
    let account = js.account().await?;
    Ok(match account.tiers.is_empty() {
        true => AccountLimits::Flat(account.limits),
        false => {
            AccountLimits::Tiered(account.tiers.into_iter().map(|(name, tier)| (name, tier.limits)).collect())
        }
    })
}
