//! Applies account settings, and subscribes accounts to the API.
//!
//! An account without JetStream is subscribed too, so that its requests get an error. Its streams stay open
//! and keep replicating, but accept and deliver nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use jetstream::limits::{Limits, ServerLimits};

use crate::directory::AccountEntry;
use crate::handlers::{ApiHandler, Subscriptions, api_prefixes};
use crate::host::Outgoing;
use crate::input::{ShardInput, StreamInput};
use crate::settings::{AccountSettings, Settings};
use crate::shared::Shared;

/// In a cluster, one server takes each of these requests and forwards it. Leaders subscribe to the rest, so
/// that a pull or direct get without a receiver gets "no responders".
const FORWARDED: [&str; 14] = [
    "INFO",
    "STREAM.>",
    "CONSUMER.CREATE.>",
    "CONSUMER.DURABLE.>",
    "CONSUMER.NAMES.>",
    "CONSUMER.LIST.>",
    "CONSUMER.INFO.>",
    "CONSUMER.DELETE.>",
    "CONSUMER.PAUSE.>",
    "CONSUMER.UNPIN.>",
    "CONSUMER.RESET.>",
    "CONSUMER.LEADER.>",
    "CONSUMER.PEER.>",
    "ACCOUNT.STREAM.>",
];

/// Returns an account's entry, creating a disabled one if needed.
pub(crate) fn entry(shared: &Arc<Shared>, name: &str) -> Arc<AccountEntry> {
    let mut accounts = shared.directory.accounts.write();
    if let Some(entry) = accounts.get(name) {
        return Arc::clone(entry);
    }
    let entry = Arc::new(AccountEntry::new(name, shared.config.system_account.as_deref() == Some(name)));
    set_limits(shared, &entry, None);
    accounts.insert(Arc::clone(&entry.name), Arc::clone(&entry));
    drop(accounts);
    let (weak, account) = (Arc::downgrade(shared), Arc::clone(&entry));
    let observer = move |subject: &[u8]| {
        let watched = account.watched.lock();
        let notify = |(subject, groups): (&bytes::Bytes, &Vec<u64>)| {
            let Some(shared) = weak.upgrade() else { return };
            groups.iter().for_each(|group| shared.post(*group, StreamInput::Interest(subject.clone())));
        };
        if subject::has_wildcard(subject) {
            watched.iter().filter(|(own, _)| subject::matches(own, subject)).for_each(notify);
        } else {
            watched.get_key_value(subject).into_iter().for_each(notify);
        }
    };
    shared.host.watch_interest(name, Box::new(observer));
    entry
}

fn set_limits(shared: &Shared, entry: &AccountEntry, configured: Option<&AccountSettings>) {
    entry.limits.store(Arc::new(Limits {
        server: ServerLimits { clustered: shared.config.clustered, ..shared.settings.load().limits.clone() },
        account: configured.and_then(|account| account.limits.clone()).unwrap_or_default(),
        server_usage: Arc::clone(&shared.usage),
        account_usage: Arc::clone(&entry.usage),
    }));
}

fn by_name(settings: &Settings) -> BTreeMap<&str, &AccountSettings> {
    settings.accounts.iter().map(|account| (account.name.as_str(), account)).collect()
}

/// Enables, disables and limits accounts as the current settings say.
pub(crate) fn configure(shared: &Arc<Shared>) {
    let settings = shared.settings.load();
    let configured = by_name(&settings);
    shared.usage.waiting.id_allowance.store(settings.limits.id_allowance, Relaxed);
    for name in configured.keys() {
        entry(shared, name);
    }
    let mut has_changed = false;
    for entry in shared.directory.entries() {
        let account = configured.get(&*entry.name).copied();
        set_limits(shared, &entry, account);
        has_changed |= entry.set_enabled(account.is_some_and(|account| account.limits.is_some()));
    }
    if has_changed {
        shared.post_to_shards(|| ShardInput::ServingChanged);
    }
}

/// Updates every account's API subscriptions.
pub(crate) fn subscribe(
    shared: &Arc<Shared>,
    outgoing: &mut Outgoing,
    all: &mut BTreeMap<Arc<str>, Subscriptions>,
) {
    let settings = shared.settings.load();
    let configured = by_name(&settings);
    let clustered = shared.config.clustered;
    for entry in shared.directory.entries() {
        let mut subjects = Vec::new();
        if entry.is_enabled() || configured.get(&*entry.name).is_some_and(|account| !account.imports_api) {
            let paths: &[&str] = if clustered && !entry.is_system { &FORWARDED } else { &[">"] };
            for prefix in api_prefixes(shared) {
                subjects.extend(paths.iter().map(|path| format!("{prefix}{path}")));
            }
        }
        if entry.is_enabled() && !clustered {
            subjects.extend(["$JS.ACK.>", "$JS.FC.>"].map(str::to_owned));
        }
        let queue = clustered.then(|| format!("$JS_{}", jetstream::source::short_hash(&entry.name)));
        let subscriptions = all.entry(Arc::clone(&entry.name)).or_default();
        let queue = queue.as_ref().map(String::as_bytes);
        subscriptions.update(outgoing, &entry.name, subjects, queue, || ApiHandler::shared(shared, &entry));
    }
}
