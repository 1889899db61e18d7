//! The thread that applies fetched, updated and deleted accounts to the bus, in batches. It also expires
//! accounts and activation tokens, and retries accounts that the server needs but could not fetch.
//!
//! Accounts that own streams or have importers are retried at least every 30 seconds.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use budget::Backoff;
use hashbrown::HashMap;
use tokio::sync::{oneshot, watch};

use super::flights::Cause;
use super::key::AccountKey;
use super::verify::check_order;
use super::{LookupError, Resolver};
use crate::base::{Life, clock};
use crate::bus::accounts::{AccountLoader, AccountSpec, Changes};

const BATCH_MAX: usize = 1024;
/// Interval at which deadlines are compared with the wall clock, which can jump.
const TICK: Duration = Duration::from_millis(250);
/// The delay before a missing account is fetched again.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Work for the installer.
#[derive(Debug)]
pub(super) enum Job {
    /// The result of a flight.
    Fetched { key: AccountKey, flight: u64, result: Result<Arc<AccountSpec>, LookupError> },
    /// An update, or without a spec a deletion. It applies only if the server uses the account.
    Change { key: AccountKey, spec: Option<Arc<AccountSpec>>, applied: oneshot::Sender<bool> },
    /// The trusted keys have changed.
    CheckTrust { applied: oneshot::Sender<bool> },
}

/// A change that is queued.
#[derive(Debug)]
pub(super) struct Queued(oneshot::Receiver<bool>);

impl Queued {
    /// Waits for the change, and returns whether the server uses the account.
    pub(super) async fn wait(self) -> bool {
        self.0.await.unwrap_or(false)
    }
}

impl Resolver {
    pub(super) fn submit(&self, job: Job) {
        // The installer ends only when the server stops.
        drop(self.jobs.send(job));
    }

    pub(super) fn queue_change(&self, key: AccountKey, spec: Option<Arc<AccountSpec>>) -> Queued {
        let (applied, queued) = oneshot::channel();
        self.submit(Job::Change { key, spec, applied });
        Queued(queued)
    }

    /// Unloads the accounts whose signing key is no longer trusted, after the changes that are queued.
    pub(super) fn queue_trust_check(&self) -> Queued {
        let (applied, queued) = oneshot::channel();
        self.submit(Job::CheckTrust { applied });
        Queued(queued)
    }
}

pub(super) fn spawn(resolver: Arc<Resolver>, jobs: mpsc::Receiver<Job>) -> std::io::Result<()> {
    let run = move || {
        let runtime = resolver.runtime.clone();
        // Flushing a blocked socket spawns a task, which needs the runtime.
        let _runtime = runtime.enter();
        let peers = [resolver.bus.links.changes(), resolver.bus.gateways.changes()];
        let installer = Installer { resolver, peers, deadlines: HashMap::new(), retries: HashMap::new() };
        if catch_unwind(AssertUnwindSafe(|| installer.run(&jobs))).is_err() {
            // Without this thread, revocations would no longer take effect.
            std::process::abort();
        }
    };
    std::thread::Builder::new().name("resolver".to_owned()).spawn(run).map(drop)
}

struct Installer {
    resolver: Arc<Resolver>,
    /// Changes of routes and of gateways.
    peers: [watch::Receiver<u64>; 2],
    /// The next time, in Unix seconds, at which an account or one of its activation tokens starts or expires.
    deadlines: HashMap<AccountKey, i64>,
    retries: HashMap<AccountKey, Retry>,
}

struct Retry {
    /// `None` while the attempt runs.
    due: Option<Instant>,
    failures: u32,
}

#[derive(Default)]
struct Batch {
    changes: BTreeMap<AccountKey, Option<Arc<AccountSpec>>>,
    /// Accounts whose flights end with this batch, each with its error.
    finished: BTreeMap<AccountKey, Option<LookupError>>,
    replies: Vec<(oneshot::Sender<bool>, bool)>,
}

impl Installer {
    fn run(mut self, jobs: &mpsc::Receiver<Job>) {
        let mut next_tick = clock::now();
        while self.resolver.bus.life() < Life::Stopping {
            let first = jobs.recv_timeout(next_tick.saturating_duration_since(clock::now())).ok();
            let mut batch = Batch::default();
            if clock::now() >= next_tick {
                next_tick = clock::now() + TICK;
                self.tick(&mut batch);
            }
            for job in first.into_iter().chain(jobs.try_iter()).take(BATCH_MAX) {
                self.add(&mut batch, job);
            }
            self.install(batch);
        }
    }

    fn tick(&mut self, batch: &mut Batch) {
        let seconds = clock::unix_seconds();
        for (key, _) in self.deadlines.extract_if(|_, deadline| *deadline <= seconds) {
            batch.changes.extend(self.resolver.loaded(key.as_str()).map(|entry| (key, Some(entry.spec))));
        }
        // A new peer may have the missing accounts.
        if self.peers.iter().any(|changes| changes.has_changed().unwrap_or(false)) {
            self.peers.iter_mut().for_each(watch::Receiver::mark_unchanged);
            let soon = clock::now() + TICK;
            for retry in self.retries.values_mut() {
                *retry = Retry { due: retry.due.map(|due| due.min(soon)), failures: 0 };
            }
        }
        let now = clock::now();
        for (key, retry) in &mut self.retries {
            if retry.due.take_if(|due| *due <= now).is_some() {
                drop(self.resolver.load(*key, Cause::Retry));
            }
        }
    }

    /// The account's spec after the changes so far.
    fn spec(&self, batch: &Batch, key: AccountKey) -> Option<Arc<AccountSpec>> {
        let loaded = || self.resolver.loaded(key.as_str()).map(|entry| entry.spec);
        batch.changes.get(&key).map_or_else(loaded, Clone::clone)
    }

    fn add(&self, batch: &mut Batch, job: Job) {
        match job {
            Job::Fetched { key, flight, result } => {
                // A change ends the flight, because the fetch may have read the JWT before it.
                if self.resolver.flights.id(key) != Some(flight) || batch.finished.contains_key(&key) {
                    return;
                }
                batch.finished.insert(key, result.as_ref().err().cloned());
                let replaces =
                    |new: &Arc<_>| self.spec(batch, key).is_none_or(|old| self.is_renewal(&old, new));
                if let Some(spec) = result.ok().filter(replaces) {
                    batch.changes.insert(key, Some(spec));
                }
            }
            Job::Change { key, spec, applied } => {
                let (old, has_flight) = (self.spec(batch, key), self.resolver.flights.id(key).is_some());
                let is_used = old.is_some()
                    || spec.is_some() && (has_flight || self.resolver.bus.accounts.is_needed(key.as_str()));
                if has_flight {
                    batch.finished.insert(key, None);
                }
                if is_used && old.as_deref().and_then(token) != spec.as_deref().and_then(token) {
                    let [new, current] = [&spec, &old].map(|spec| self.resolver.issued_at(spec.as_ref()?));
                    match new.map_or(Ok(()), |new| check_order(new, current)) {
                        Ok(()) => drop(batch.changes.insert(key, spec)),
                        Err(error) => tracing::warn!("Ignoring a change of account {key}: {error}"),
                    }
                }
                batch.replies.push((applied, is_used));
            }
            Job::CheckTrust { applied } => {
                for entry in self.resolver.bus.accounts.entries() {
                    let key = AccountKey::parse(entry.account.name());
                    if let Some(key) = key.filter(|_| self.has_trust_changed(&entry.spec)) {
                        batch.changes.entry(key).or_insert(Some(entry.spec));
                    }
                }
                batch.replies.push((applied, true));
            }
        }
    }

    /// Whether a reload has removed the key that signed an account, or changed whether its operator is strict.
    fn has_trust_changed(&self, spec: &AccountSpec) -> bool {
        let options = self.resolver.bus.options();
        !self.resolver.is_trusted(spec)
            || spec.jwt.as_ref().is_some_and(|jwt| {
                jwt.has_strict_operator.load(Relaxed) != options.trust.is_strict(&jwt.claims.issuer)
            })
    }

    /// Whether a fetched JWT replaces the loaded one, which may have been pushed since.
    fn is_renewal(&self, old: &AccountSpec, new: &AccountSpec) -> bool {
        let issued = |spec| self.resolver.issued_at(spec);
        let may_tie = !old.is_valid(clock::unix_seconds()) && token(old) != token(new);
        !self.resolver.is_memory() && (issued(new) > issued(old) || may_tie && issued(new) == issued(old))
    }

    /// Turns the changes whose key is not trusted into deletions. A JWT may have been verified before a reload.
    fn drop_untrusted(&self, batch: &mut Batch) {
        let options = self.resolver.bus.options();
        for (key, spec) in &mut batch.changes {
            if spec.as_ref().is_some_and(|spec| !self.resolver.is_trusted(spec)) {
                tracing::warn!(
                    "Account {key} is signed by a key that the operator no longer has; sign and push it again"
                );
                // The server itself uses the system account, so that only loses its users.
                spec.take_if(|_| options.system_account_name() != Some(key.as_str()));
            }
        }
    }

    fn install(&mut self, mut batch: Batch) {
        self.drop_untrusted(&mut batch);
        let (now, options) = (clock::unix_seconds(), self.resolver.bus.options());
        for (key, spec) in &batch.changes {
            if let Some(jwt) = spec.as_ref().and_then(|spec| spec.jwt.as_ref()) {
                jwt.has_strict_operator.store(options.trust.is_strict(&jwt.claims.issuer), Relaxed);
            }
            match spec.as_ref().and_then(|spec| spec.jwt.as_ref()?.next_deadline(now)) {
                Some(deadline) => self.deadlines.insert(*key, deadline),
                None => self.deadlines.remove(key),
            };
            // These flights open before the importer is visible, so that its logins wait for them.
            for import in spec.iter().flat_map(|spec| &spec.imports) {
                let exporter = AccountKey::parse(&import.account);
                if exporter.is_some_and(|exporter| self.spec(&batch, exporter).is_none()) {
                    self.resolver.request(&import.account);
                }
            }
        }
        let Batch { changes, finished, replies } = batch;
        if !changes.is_empty() {
            let named: Changes = changes.iter().map(|(key, spec)| (key.to_string(), spec.clone())).collect();
            for account in self.resolver.bus.change_accounts(named) {
                self.resolver.observers.lock().iter().for_each(|observer| observer(&account));
            }
        }
        for key in changes.keys().filter(|key| !finished.contains_key(key)) {
            self.schedule_retry(*key, None);
        }
        for (key, failure) in finished {
            self.schedule_retry(key, failure.as_ref());
            self.resolver.flights.finish(key, failure);
        }
        for (applied, is_used) in replies {
            // The sender of a change need not wait for it.
            let _ = applied.send(is_used);
        }
    }

    /// Keeps trying to fetch an account that is missing or expired, for as long as the server needs it.
    fn schedule_retry(&mut self, key: AccountKey, failure: Option<&LookupError>) {
        let is_valid = |entry: crate::bus::accounts::Entry| self.resolver.is_usable(&entry.spec);
        let is_missing = if self.resolver.loaded(key.as_str()).is_some_and(is_valid) {
            // A cache has dropped the file, so only a retry refreshes the account.
            failure.is_some() && self.resolver.is_cache()
        } else {
            self.resolver.bus.accounts.is_needed(key.as_str())
        };
        let earlier = self.retries.remove(&key);
        if let Some(failure) = failure.filter(|_| is_missing && earlier.is_none()) {
            tracing::warn!("Cannot load account {key}: {failure}");
        }
        if is_missing && !self.resolver.is_memory() {
            let failures = earlier.map_or(0, |earlier| earlier.failures).saturating_add(1);
            self.retries.insert(key, Retry { due: Some(clock::now() + RETRY.after(failures)), failures });
        }
    }
}

fn token(spec: &AccountSpec) -> Option<&str> {
    spec.jwt.as_ref().map(|jwt| &*jwt.token)
}
