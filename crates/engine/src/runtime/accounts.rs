//! Applies account settings, and subscribes accounts to the API.
//!
//! An account without JetStream is subscribed too, so that its requests get an error. Its streams stay open
//! and keep replicating, but accept and deliver nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use jetstream::limits::{AccountLimits, Limits, ServerLimits};
use multiraft::GroupId;

use crate::base::host::Outgoing;
use crate::base::settings::{AccountSettings, Settings};
use crate::directory::AccountEntry;
use crate::runtime::handlers::{ApiHandler, Subscriptions, api_prefixes};
use crate::runtime::input::{ClientInput, ShardInput};
use crate::runtime::shared::Shared;

/// In a cluster, one server takes each of these requests and forwards it. Leaders subscribe to the rest, so
/// that a pull or direct get without a receiver gets "no responders".
const FORWARDED: [&str; 18] = [
    "INFO",
    "PROBLEMS",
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
    "CONSUMER.JOBS.>",
    "CONSUMER.LEADER.>",
    "CONSUMER.PEER.>",
    "ACCOUNT.>",
    "META.>",
    "SERVER.>",
];

/// Returns an account's entry, creating a disabled one if needed.
pub(crate) fn entry(shared: &Arc<Shared>, name: &str) -> Arc<AccountEntry> {
    if let Some(entry) = shared.directory.entry(name) {
        return entry;
    }
    let mut accounts = shared.directory.accounts.write();
    if let Some(entry) = accounts.get(name) {
        return Arc::clone(entry);
    }
    let entry = Arc::new(AccountEntry::new(name, shared.config.system_account.as_deref() == Some(name)));
    set_limits(shared, &entry, None);
    entry.is_unresolved.store(shared.settings.load().resolves_accounts, SeqCst);
    accounts.insert(Arc::clone(&entry.name), Arc::clone(&entry));
    drop(accounts);
    let (weak, account) = (Arc::downgrade(shared), Arc::downgrade(&entry));
    let observer = move |subject: &[u8]| {
        let Some(account) = account.upgrade() else { return };
        let watched = account.watched.lock();
        let notify = |(subject, groups): (&bytes::Bytes, &Vec<GroupId>)| {
            let Some(shared) = weak.upgrade() else { return };
            groups
                .iter()
                .for_each(|group| shared.mailboxes.post(*group, ClientInput::Interest(subject.clone())));
        };
        if subject::has_wildcard(subject) {
            // Only subjects with the same start can match, and an account may watch one for each MQTT session.
            let start = subject.split(|byte| matches!(byte, b'*' | b'>')).next().unwrap_or_default();
            let candidates = watched.range::<[u8], _>((Included(start), Unbounded));
            let candidates = candidates.take_while(|(own, _)| own.starts_with(start));
            candidates.filter(|(own, _)| subject::matches(own, subject)).for_each(notify);
        } else {
            watched.get_key_value(subject).into_iter().for_each(notify);
        }
    };
    entry.interest_watch.get_or_init(|| shared.host.watch_interest(name, Box::new(observer)));
    entry
}

fn set_limits(shared: &Shared, entry: &AccountEntry, limits: Option<&AccountLimits>) {
    entry.limits.store(Arc::new(Limits {
        server: ServerLimits { clustered: shared.config.clustered, ..shared.settings.load().limits.clone() },
        account: limits.cloned().unwrap_or_default(),
        server_usage: Arc::clone(&shared.usage),
        account_usage: Arc::clone(&entry.usage),
        cluster_version: Arc::clone(shared.cluster.version()),
    }));
}

/// The settings and API subscriptions of accounts.
#[derive(Default)]
pub(crate) struct Accounts {
    resolved: BTreeMap<String, AccountSettings>,
    subscriptions: BTreeMap<Arc<str>, Subscriptions>,
    /// The accounts without settings, which are freed once they are unused.
    removed: BTreeSet<Arc<str>>,
}

impl Accounts {
    /// The settings of all accounts.
    fn by_name<'a>(
        settings: &'a Settings,
        resolved: &'a BTreeMap<String, AccountSettings>,
    ) -> BTreeMap<&'a str, &'a AccountSettings> {
        let mut all = BTreeMap::new();
        all.extend(settings.accounts.iter().chain(resolved.values()).map(|one| (one.name.as_str(), one)));
        all
    }

    /// Enables, disables and limits all accounts as the current settings say.
    pub(crate) fn configure(&self, shared: &Arc<Shared>) {
        let settings = shared.settings.load();
        let known = Self::by_name(&settings, &self.resolved);
        for name in known.keys() {
            entry(shared, name);
        }
        let entries = shared.directory.entries();
        apply(shared, entries.iter().map(|entry| (entry, known.get(&*entry.name).copied())));
    }

    /// Updates every account's API subscriptions.
    pub(crate) fn subscribe(&mut self, shared: &Arc<Shared>, outgoing: &mut Outgoing) {
        let settings = shared.settings.load();
        let known = Self::by_name(&settings, &self.resolved);
        for entry in shared.directory.entries() {
            let subscriptions = self.subscriptions.entry(Arc::clone(&entry.name)).or_default();
            subscribe(shared, outgoing, (&entry, known.get(&*entry.name).copied()), subscriptions);
            if known.contains_key(&*entry.name) {
                self.removed.remove(&entry.name);
            } else if !settings.resolves_accounts {
                self.removed.insert(Arc::clone(&entry.name));
            }
        }
        self.free_removed(shared);
    }

    fn free_removed(&mut self, shared: &Shared) {
        let mut accounts = shared.directory.accounts.write();
        self.removed.retain(|name| {
            let is_used = accounts
                .get(name)
                .is_some_and(|entry| Arc::strong_count(entry) > 1 || !entry.streams.read().is_empty());
            if !is_used {
                accounts.remove(name);
                self.subscriptions.remove(name);
            }
            is_used
        });
    }

    /// Applies the settings of resolved accounts. `None` forgets an account, but keeps its streams.
    pub(crate) fn change(
        &mut self,
        shared: &Arc<Shared>,
        outgoing: &mut Outgoing,
        changes: Vec<(&str, Option<AccountSettings>)>,
    ) {
        let entries: Vec<_> = changes.iter().map(|(name, _)| entry(shared, name)).collect();
        apply(shared, entries.iter().zip(changes.iter().map(|(_, account)| account.as_ref())));
        for (entry, (name, account)) in entries.iter().zip(changes) {
            let subscriptions = self.subscriptions.entry(Arc::clone(&entry.name)).or_default();
            subscribe(shared, outgoing, (entry, account.as_ref()), subscriptions);
            if let Some(account) = account {
                self.resolved.insert(name.to_owned(), account);
                self.removed.remove(name);
            } else if self.resolved.remove(name).is_some() {
                self.removed.insert(Arc::clone(&entry.name));
            }
        }
        self.free_removed(shared);
    }
}

/// An entry and its settings, if the account is known.
type Update<'a> = (&'a Arc<AccountEntry>, Option<&'a AccountSettings>);

fn apply<'a>(shared: &Shared, updates: impl Iterator<Item = Update<'a>> + Clone) {
    let mut has_changed = false;
    for (entry, account) in updates.clone() {
        let limits = account.and_then(|account| account.limits.as_ref());
        set_limits(shared, entry, limits);
        has_changed |= entry.set_enabled(limits.is_some()) && !entry.streams.read().is_empty();
    }
    // The shards start to serve before waiting requests reach them.
    if has_changed {
        shared.mailboxes.post_to_shards(|| ShardInput::ServingChanged);
    }
    let resolves = shared.settings.load().resolves_accounts;
    updates.for_each(|(entry, account)| entry.is_unresolved.store(resolves && account.is_none(), SeqCst));
    shared.mailboxes.wake_api();
}

fn subscribe(
    shared: &Arc<Shared>,
    outgoing: &mut Outgoing,
    (entry, account): Update<'_>,
    subscriptions: &mut Subscriptions,
) {
    let clustered = shared.config.clustered;
    let mut subjects = Vec::new();
    let is_on_hub =
        !entry.is_system && shared.settings.load().hub_accounts.iter().any(|name| **name == *entry.name);
    if entry.is_enabled() || !is_on_hub && account.is_some_and(|account| !account.is_silent) {
        let paths: &[&str] = if clustered && !entry.is_system { &FORWARDED } else { &[">"] };
        for prefix in api_prefixes(shared) {
            subjects.extend(paths.iter().map(|path| format!("{prefix}{path}")));
        }
    }
    if entry.is_enabled() && !clustered {
        subjects.extend(["$JS.ACK.>", "$JS.FC.>"].map(str::to_owned));
    }
    let queue = clustered.then(|| format!("$JS_{}", jetstream::source::short_hash(&entry.name)));
    let queue = queue.as_ref().map(String::as_bytes);
    subscriptions.update(outgoing, &entry.name, subjects, queue, || ApiHandler::shared(shared, entry));
}
