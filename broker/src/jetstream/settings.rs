//! Derives the engine's settings from the options, with defaults from the machine.

use api::jetstream::feature::Features;
use config::options::{GLOBAL_ACCOUNT, ImportKind, JetStreamAccountLimits, Options};
use engine::{AccountSettings, Settings};
use jetstream::limits::{AccountLimits, BatchLimits, ServerLimits, TierLimits};

use super::capacity::Capacity;
use crate::bus::Bus;

/// Options of the block that a server without a cluster has no use for, and that are set all the same.
pub(super) fn without_effect(options: &Options) -> Vec<&'static str> {
    let (set, default) = (&options.jetstream, config::options::JetStream::default());
    let all = [
        ("unique_tag", set.unique_tag != default.unique_tag),
        ("max_outstanding_catchup", set.max_outstanding_catchup != default.max_outstanding_catchup),
        ("max_ha_assets", set.limits.max_ha_assets != default.limits.max_ha_assets),
        ("info_queue_limit", set.info_queue_limit != set.request_queue_limit),
    ];
    all.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name).collect()
}

pub(super) fn from_options(bus: &Bus, options: &Options, capacity: Capacity) -> Settings {
    let jetstream = &options.jetstream;
    Settings {
        limits: of_server(options, capacity),
        accounts: bus.accounts.all().iter().map(|account| of_account(options, account.name())).collect(),
        strict: jetstream.strict,
        payload_max: options.limits.max_payload as usize,
        working_memory: capacity.working_memory(jetstream),
        tags: options.server_tags.clone(),
        unique_tag: jetstream.unique_tag.clone(),
        ha_assets_max: jetstream.limits.max_ha_assets,
        catchup_bytes_max: capacity.catchup_bytes(jetstream),
        cluster_id: jetstream.cluster_id,
    }
}

fn of_account(options: &Options, name: &str) -> AccountSettings {
    let configured = options.account(name).and_then(|account| account.jetstream).unwrap_or_default();
    AccountSettings {
        name: name.to_owned(),
        limits: has_jetstream(options, name).then(|| AccountLimits::Flat(flat(&configured))),
        imports_api: imports_api(options, name),
    }
}

/// An account has JetStream if it enables it. The global account has it if it is the only one.
fn has_jetstream(options: &Options, name: &str) -> bool {
    if options.accounts.iter().any(|account| account.jetstream.is_some()) {
        return options.account(name).is_some_and(|account| account.jetstream.is_some());
    }
    let system = options.system_account_name();
    name == GLOBAL_ACCOUNT && options.accounts.iter().all(|account| Some(account.name.as_str()) == system)
}

fn imports_api(options: &Options, name: &str) -> bool {
    let imports = options.account(name).map(|account| &account.imports[..]).unwrap_or_default();
    let mut services = imports.iter().filter(|import| matches!(import.kind, ImportKind::Service { .. }));
    services.any(|import| subject::overlaps(import.local.as_bytes(), b"$JS.API.>"))
}

fn of_server(options: &Options, capacity: Capacity) -> ServerLimits {
    let configured = &options.jetstream.limits;
    let batch = &configured.batch;
    let default = BatchLimits::default();
    ServerLimits {
        memory_bytes_max: capacity.memory_store(&options.jetstream),
        storage_bytes_max: capacity.file_store(&options.jetstream),
        indexed_memory_bytes_max: capacity.indexed_memory(&options.jetstream),
        indexed_storage_bytes_max: capacity.indexed_storage(&options.jetstream),
        step_removals_max: ServerLimits::default().step_removals_max,
        duplicate_window_max: configured.duplicate_window,
        ack_pending_max: configured.max_ack_pending.map(i64::from),
        request_batch_max: configured.max_request_batch.map(i64::from),
        waiting_bytes_max: engine::waiting_max(capacity.working_memory(&options.jetstream)),
        id_allowance: capacity.id_allowance(&options.jetstream),
        queue_bytes_max: capacity.queue_bytes(options.limits.max_payload.into()),
        is_shared: options.accounts.iter().filter(|account| account.jetstream.is_some()).count() > 1,
        ack_domain: options
            .js_ack_fc_v2
            .then(|| options.jetstream.domain.as_deref().unwrap_or("_").to_owned()),
        consumers_default: configured.default_max_consumers.map(i64::from),
        batch: BatchLimits {
            atomic_per_stream: batch
                .max_inflight_per_stream
                .map_or(default.atomic_per_stream, |max| max as usize),
            atomic_total: batch.max_inflight_total.map_or(default.atomic_total, i64::from),
            atomic_messages: batch.max_messages.map_or(default.atomic_messages, u64::from),
            timeout: batch.timeout.unwrap_or(default.timeout),
            ..default
        },
        features: Features::OWN,
        clustered: false,
    }
}

fn flat(configured: &JetStreamAccountLimits) -> TierLimits {
    let bytes = |limit: Option<u64>| limit.map_or(-1, |limit| i64::try_from(limit).unwrap_or(i64::MAX));
    let count = |limit: Option<u32>| limit.map_or(-1, i64::from);
    TierLimits {
        memory_bytes_max: bytes(configured.max_memory),
        storage_bytes_max: bytes(configured.max_store),
        streams_max: count(configured.max_streams),
        consumers_max: count(configured.max_consumers),
        ack_pending_max: count(configured.max_ack_pending),
        memory_stream_bytes_max: bytes(configured.memory_max_stream_bytes),
        storage_stream_bytes_max: bytes(configured.disk_max_stream_bytes),
        bytes_required: configured.max_bytes_required,
    }
}

#[cfg(test)]
mod tests {
    use config::options::Account;

    use super::*;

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
            of_account(&options, GLOBAL_ACCOUNT).limits,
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
        let has = |accounts: &[(&str, bool)], name| has_jetstream(&options(accounts), name);
        assert!(has(&[], GLOBAL_ACCOUNT));
        assert!(has(&[("$SYS", false)], GLOBAL_ACCOUNT));
        assert!(!has(&[("A", false)], GLOBAL_ACCOUNT) && !has(&[("A", false)], "A"));
        assert!(!has(&[("A", true), ("B", false)], GLOBAL_ACCOUNT));
        assert!(has(&[("A", true), ("B", false)], "A") && !has(&[("A", true), ("B", false)], "B"));
    }

    #[test]
    fn an_account_that_imports_the_api_leaves_the_answers_to_the_other() {
        let mut options = options(&[("A", true), ("B", false)]);
        assert!(!imports_api(&options, "B"));
        options.accounts[1].imports.push(config::options::Import {
            allow_trace: false,
            kind: ImportKind::Service { share: false },
            account: "A".to_owned(),
            subject: "$JS.API.STREAM.INFO.S".to_owned(),
            local: "$JS.API.STREAM.INFO.S".to_owned(),
        });
        assert!(imports_api(&options, "B"));
    }
}
