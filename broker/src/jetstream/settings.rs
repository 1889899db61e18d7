//! Derives the engine's settings from the options, with defaults from the machine.

use std::sync::Arc;

use config::options::{EPHEMERAL_STORAGE, Options};
use engine::{AccountSettings, Engine, RebalanceSettings, Settings};
use jetstream::limits::{BatchLimits, ServerLimits};

use super::backup::Backup;
use super::capacity::Capacity;
use super::store_dir::StoreDir;
use crate::bus::accounts::{AccountObserver, AccountSpec, Changes};
use crate::bus::{Bus, extension};

/// Options of the block that a server without a cluster has no use for, and that are set all the same.
pub(super) fn without_effect(options: &Options) -> Vec<&'static str> {
    let (set, default) = (&options.jetstream, config::options::JetStream::default());
    let all = [
        ("unique_tag", set.unique_tag != default.unique_tag),
        ("rebalance", set.rebalance.is_some()),
        ("max_outstanding_catchup", set.max_outstanding_catchup != default.max_outstanding_catchup),
        ("max_ha_assets", set.limits.max_ha_assets != default.limits.max_ha_assets),
        ("info_queue_limit", set.info_queue_limit != set.request_queue_limit),
    ];
    all.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name).collect()
}

pub(super) fn from_options(
    bus: &Bus,
    options: &Options,
    capacity: Capacity,
    dir: &StoreDir,
    backup: &Backup,
) -> Settings {
    let jetstream = &options.jetstream;
    let configured = bus.accounts.entries().into_iter().filter(|entry| entry.spec.jwt.is_none());
    Settings {
        limits: of_server(options, capacity),
        accounts: configured.map(|entry| of_account(entry.account.name(), &entry.spec)).collect(),
        resolves_accounts: options.trust.is_enabled(),
        hub_accounts: extension::hub_accounts(options),
        strict: jetstream.strict,
        working_memory: capacity.working_memory(jetstream),
        tags: options.server_tags.clone(),
        unique_tag: jetstream.unique_tag.clone(),
        locations: options.locations(),
        ha_assets_max: jetstream.limits.max_ha_assets,
        catchup_bytes_max: capacity.catchup_bytes(jetstream),
        cluster_id: jetstream.cluster_id,
        is_ephemeral: match options.server_metadata.get(EPHEMERAL_STORAGE) {
            Some(declared) => declared == "true",
            // A server with `cluster_id` may only have started without its volume.
            None => dir.ends_with_pod && jetstream.cluster_id.is_none(),
        },
        election_timeout: jetstream.election_timeout.unwrap_or(engine::ELECTION_TIMEOUT_DEFAULT),
        finalize_upgrade_after: options.finalize_upgrade_after,
        rebalance: jetstream.rebalance.map(|own| RebalanceSettings {
            is_paused: own.is_paused,
            interval: own.interval,
            rate_max: own.rate_max,
        }),
        backup: backup.settings(),
    }
}

fn of_account(account: &str, spec: &AccountSpec) -> AccountSettings {
    AccountSettings {
        name: account.to_owned(),
        limits: spec.jetstream.clone(),
        is_silent: spec.imports_jetstream_api() || spec.is_jetstream_refused,
    }
}

/// Passes changes of resolved accounts to the engine.
#[derive(Debug)]
pub(super) struct ResolvedAccounts(pub(super) Arc<Engine>);

impl AccountObserver for ResolvedAccounts {
    fn changed(&self, changes: &Changes) {
        let settings =
            changes.iter().map(|(name, spec)| (&**name, spec.as_ref().map(|spec| of_account(name, spec))));
        self.0.change_accounts(settings.collect());
    }
}

fn of_server(options: &Options, capacity: Capacity) -> ServerLimits {
    let configured = &options.jetstream.limits;
    let batch = &configured.batch;
    let default = BatchLimits::default();
    ServerLimits {
        memory_bytes_max: capacity.memory_store(&options.jetstream),
        storage_bytes_max: capacity.file_store(&options.jetstream),
        memory_budget: capacity.memory_budget(&options.jetstream),
        indexed_storage_bytes_max: capacity.indexed_storage(&options.jetstream),
        turn_work: ServerLimits::default().turn_work,
        duplicate_window_max: configured.duplicate_window,
        ack_pending_max: configured.max_ack_pending.map(i64::from),
        request_batch_max: configured.max_request_batch.map(i64::from),
        waiting_bytes_max: engine::waiting_max(capacity.working_memory(&options.jetstream)),
        id_bytes_max: capacity.id_bytes(&options.jetstream),
        payload_max: options.limits.max_payload as usize,
        queue_bytes_max: capacity.queue_bytes(options.limits.max_payload.into()),
        is_shared: options.trust.is_enabled()
            || options.accounts.iter().filter(|account| account.jetstream.is_some()).count() > 1,
        ack_domain: options
            .js_ack_fc_v2
            .then(|| options.jetstream.domain.as_deref().unwrap_or("_").to_owned()),
        consumers_default: configured.default_max_consumers.map(i64::from),
        batch: BatchLimits {
            atomic_per_stream: batch
                .max_inflight_per_stream
                .map_or(default.atomic_per_stream, |max| max as usize),
            atomic_total: batch.max_inflight_total.map_or(default.atomic_total, u64::from),
            atomic_messages: batch.max_messages.map_or(default.atomic_messages, u64::from),
            timeout: batch.timeout.unwrap_or(default.timeout),
            ..default
        },
        clustered: false,
    }
}

#[cfg(test)]
mod tests {
    use config::options::{Account, GLOBAL_ACCOUNT, ImportKind, JetStreamAccountLimits};
    use jetstream::limits::{AccountLimits, TierLimits};

    use super::*;
    use crate::bus::accounts::Registry;

    fn settings(options: &Options, name: &str) -> AccountSettings {
        of_account(name, &Registry::new(options).entry(name).unwrap().spec)
    }

    #[test]
    fn options_that_do_nothing_here_are_named_if_they_are_set() {
        let mut options = Options::default();
        assert!(without_effect(&options).is_empty());
        options.jetstream.request_queue_limit = 5;
        options.jetstream.limits.max_ha_assets = Some(3);
        assert_eq!(without_effect(&options), ["max_ha_assets", "info_queue_limit"]);
    }

    #[test]
    fn an_account_without_limits_is_bounded_by_the_server_alone() {
        let options = Options::default();
        assert_eq!(
            settings(&options, GLOBAL_ACCOUNT).limits,
            Some(AccountLimits::Flat(TierLimits::default()))
        );
    }

    fn options(accounts: &[(&str, bool)]) -> Options {
        let account = |(name, jetstream): &(&str, bool)| Account {
            name: (*name).to_owned(),
            jetstream: jetstream.then(JetStreamAccountLimits::default),
            ..Account::default()
        };
        Options { accounts: accounts.iter().map(account).collect(), ..Options::default() }
    }

    #[test]
    fn the_global_account_has_jetstream_only_where_there_is_no_other() {
        let has = |accounts: &[(&str, bool)], name| settings(&options(accounts), name).limits.is_some();
        assert!(has(&[], GLOBAL_ACCOUNT));
        assert!(has(&[("$SYS", false)], GLOBAL_ACCOUNT));
        assert!(!has(&[("A", false)], GLOBAL_ACCOUNT) && !has(&[("A", false)], "A"));
        assert!(!has(&[("A", true), ("B", false)], GLOBAL_ACCOUNT));
        assert!(has(&[("A", true), ("B", false)], "A") && !has(&[("A", true), ("B", false)], "B"));
    }

    #[test]
    fn an_account_that_imports_the_api_leaves_the_answers_to_the_other() {
        let mut options = options(&[("A", true), ("B", false)]);
        assert!(!settings(&options, "B").is_silent);
        options.accounts[1].imports.push(config::options::Import {
            allow_trace: false,
            share: false,
            kind: ImportKind::Service,
            account: "A".to_owned(),
            subject: "$JS.API.STREAM.INFO.S".to_owned(),
            local: "$JS.API.STREAM.INFO.S".to_owned(),
        });
        assert!(settings(&options, "B").is_silent);
    }
}
