//! Validates stream configurations against the catalogue and the account's limits.

use std::sync::Arc;

use api::ApiError;
use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::limits::{AccountLimits, AccountView, ServerLimits, Streams, Totals, tier_name};
use api::jetstream::request::StreamRequest;
use api::jetstream::stream::{self, Storage, StreamConfig};
use jetstream::limits::{self as used, Limits};

use crate::catalogue::{Catalogue, FIRST_NODE};
use crate::directory::{AccountEntry, api_limits};

struct OfAccount<'a> {
    catalogue: &'a Catalogue,
    account: &'a str,
}

impl Streams for OfAccount<'_> {
    fn stream(&self, name: &str) -> Option<&StreamConfig> {
        self.catalogue.get(self.account, name).map(|asset| &*asset.config)
    }

    fn visit(&self, function: &mut dyn FnMut(&StreamConfig)) {
        self.catalogue.streams(self.account).for_each(|asset| function(&asset.config));
    }

    fn visit_totals(&self, function: &mut dyn FnMut(Totals)) {
        self.catalogue.totals(self.account).for_each(function);
    }

    fn overlaps(&self, name: &str, subjects: &[String]) -> bool {
        self.catalogue.overlaps(self.account, name, subjects)
    }
}

/// Returns the configuration with defaults filled in. Creating an identical stream again is valid.
pub(crate) fn create(
    catalogue: &Catalogue,
    entry: &AccountEntry,
    name: &str,
    request: &StreamRequest,
) -> Result<StreamConfig, ApiError> {
    with_view(catalogue, entry, |server, view| stream::create_request(name, request, server, view))
}

/// Returns the updated configuration with defaults filled in.
pub(crate) fn update(
    catalogue: &Catalogue,
    entry: &AccountEntry,
    name: &str,
    request: &StreamRequest,
    consumers: &[Arc<ConsumerConfig>],
) -> Result<StreamConfig, ApiError> {
    with_view(catalogue, entry, |server, view| {
        stream::update_request(name, request, server, view, consumers.iter().map(|config| &**config))
    })
}

/// Runs a check of the API, and then that of the memory.
fn with_view(
    catalogue: &Catalogue,
    entry: &AccountEntry,
    check: impl FnOnce(&ServerLimits, &AccountView<'_>) -> Result<StreamConfig, ApiError>,
) -> Result<StreamConfig, ApiError> {
    let limits = entry.limits.load();
    let streams = OfAccount { catalogue, account: &entry.name };
    let view = AccountView { streams: &streams, limits: &of_account(&limits) };
    let config = check(&of_server(&limits, catalogue), &view)?;
    let count = entry.streams.read().len();
    limits.check_config(count, used::STREAM_BYTES, &config, streams.stream(&config.name))?;
    Ok(config)
}

fn of_server(limits: &Limits, catalogue: &Catalogue) -> ServerLimits {
    let server = &limits.server;
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    // With several servers, placement checks the space of each.
    let is_alone = !server.clustered || catalogue.servers.iter().count() <= 1;
    let node = catalogue.servers.active().next().map_or(FIRST_NODE, |server| server.node);
    let max = |storage| if is_alone { bytes(server.bytes_max(storage)) } else { i64::MAX };
    let reserved = |storage| if is_alone { bytes(catalogue.load(node).reserved(storage)) } else { 0 };
    ServerLimits {
        duplicate_window: server.duplicate_window_max.map(Into::into).unwrap_or_default(),
        max_ack_pending: server.ack_pending_max.unwrap_or(0),
        max_request_batch: server.request_batch_max.unwrap_or(0),
        default_max_consumers: server.consumers_default.unwrap_or(0),
        max_memory: max(Storage::Memory),
        max_storage: max(Storage::File),
        reserved_memory: reserved(Storage::Memory),
        reserved_storage: reserved(Storage::File),
        clustered: server.clustered,
    }
}

fn of_account(limits: &Limits) -> AccountLimits {
    match &limits.account {
        used::AccountLimits::Flat(limits) => AccountLimits::Flat(api_limits(limits)),
        used::AccountLimits::Tiered(tiers) => {
            let named = tiers.iter().zip(1..).filter_map(|(limits, replicas)| {
                limits.as_ref().map(|limits| (tier_name(replicas), api_limits(limits)))
            });
            AccountLimits::Tiered(named.collect())
        }
    }
}
