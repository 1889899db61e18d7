//! The pool of shared connections, each with a cached listing of streams and consumers.
//!
//! Resources share a connection only if all its settings and its credential source are equal. Idle connections are
//! closed, and each namespace has a limit.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::jetstream::account::AccountStats;
use crd::conditions::Reason;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, mpsc};

use super::asset::{Found, Target};
use super::index::Index;
use crate::connection::jetstream::Js;
use crate::connection::problem::Problem;
use crate::connection::resolver::{Connection, Key, api_prefix};
use crate::error::Error;
use crate::metrics::Metrics;
use crate::nats::session::{Listener, Server, Session};

/// How long an unused connection stays open.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// Connections that come from one namespace.
const PER_NAMESPACE_MAX: usize = 16;
/// How long an account's usage and limits are cached.
const ACCOUNT_AGE_MAX: Duration = Duration::from_secs(60);
/// How long a listing is cached. Advisories invalidate single entries sooner.
const LIST_AGE_MAX: Duration = Duration::from_secs(30);
/// With fewer resources than this, each is fetched on its own.
const LIST_OBJECTS_MIN: usize = 8;
/// The most concurrent consumer listings. Every reconcile on the connection waits for the listing, which takes a round
/// trip per stream.
const LISTS_AT_A_TIME: usize = 16;
/// The most invalidated entries. Beyond that, the whole listing is invalid.
const CHANGED_MAX: usize = 4096;

/// A notification from a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    /// It has connected or reconnected.
    Up,
    /// A stream or consumer was created, updated or deleted.
    Changed(Target),
    /// A stream has more or fewer consumers.
    Counted(String),
}

/// A shared connection.
pub struct Shared {
    /// The key by which it is shared.
    pub key: Key,
    home: String,
    prefix: String,
    session: Session,
    used: Mutex<Instant>,
    account: Mutex<Option<(Instant, AccountStats)>>,
    changed: Arc<Mutex<Changed>>,
    seen: Arc<tokio::sync::Mutex<Seen>>,
}

/// When each entry was invalidated, until it is fetched or listed again.
#[derive(Default)]
struct Changed {
    names: HashMap<Target, Instant>,
    everything: Option<Instant>,
}

impl Changed {
    fn note(&mut self, target: Target) {
        let now = Instant::now();
        if self.names.len() >= CHANGED_MAX {
            self.everything = Some(now);
        } else {
            self.names.insert(target, now);
        }
    }

    /// Clears the invalidations that a request sent at this time has covered.
    fn listed(&mut self, asked: Instant) {
        self.names.retain(|_, at| *at >= asked);
        self.everything = self.everything.filter(|at| *at >= asked);
    }

    /// The same for one entry.
    fn mark_fetched(&mut self, target: &Target, asked: Instant) {
        if self.names.get(target).is_some_and(|at| *at < asked) {
            self.names.remove(target);
        }
    }
}

/// The managed streams and consumers from the last listing.
#[derive(Default)]
struct Seen {
    at: Option<Instant>,
    refused: bool,
    found: HashMap<Target, Found>,
}

impl Seen {
    /// Updates an entry of the listing, if there is one.
    fn note(&mut self, target: &Target, found: Option<&Found>) {
        match found.filter(|_| self.at.is_some()) {
            Some(found) => self.found.insert(target.clone(), found.clone()),
            None => self.found.remove(target),
        };
    }
}

/// Forwards the advisories about managed streams and consumers. Unmanaged ones are ignored, because their number is
/// unbounded.
struct Ears {
    key: Key,
    index: Arc<Index>,
    events: mpsc::Sender<(Key, Notification)>,
    changed: Arc<Mutex<Changed>>,
}

impl Ears {
    /// A full queue drops the notification, and the next periodic reconcile finds the change.
    fn notify(&self, notification: Notification) {
        let _ = self.events.try_send((self.key, notification));
    }
}

impl Listener for Ears {
    fn up(&self) {
        self.changed.lock().everything = Some(Instant::now());
        self.notify(Notification::Up);
    }

    fn changed(&self, stream: &str, consumer: Option<&str>) {
        let target = Target::new(stream, consumer);
        if !self.index.of(self.key, &target).is_empty() {
            self.changed.lock().note(target.clone());
            self.notify(Notification::Changed(target));
        }
    }

    fn counted(&self, stream: &str) {
        if !self.index.managers_of(self.key, stream).is_empty() {
            self.changed.lock().note(Target::new(stream, None));
            self.notify(Notification::Counted(stream.to_owned()));
        }
    }
}

/// All shared connections.
pub struct Pool {
    entries: Mutex<HashMap<Key, Arc<Shared>>>,
    index: Arc<Index>,
    events: mpsc::Sender<(Key, Notification)>,
}

impl Pool {
    /// An empty pool. Notifications about the resources in `index` go to `events`.
    #[must_use]
    pub fn new(index: Arc<Index>, events: mpsc::Sender<(Key, Notification)>) -> Self {
        Self { entries: Mutex::default(), index, events }
    }

    /// The connection that was resolved, shared if there is one.
    ///
    /// # Errors
    /// When its namespace has too many already.
    pub fn get(&self, connection: &Connection) -> Result<Arc<Shared>, Problem> {
        let now = Instant::now();
        let mut entries = self.entries.lock();
        entries.retain(|_, shared| {
            Arc::strong_count(shared) > 1 || now.duration_since(*shared.used.lock()) < IDLE_MAX
        });
        if let Some(shared) = entries.get(&connection.key) {
            *shared.used.lock() = now;
            return Ok(Arc::clone(shared));
        }
        let is_full = |entries: &HashMap<Key, Arc<Shared>>| {
            entries.values().filter(|shared| shared.home == connection.home).count() >= PER_NAMESPACE_MAX
        };
        // The key covers the ready pods' addresses, so a rollout leaves two unused connections per pod and account.
        if is_full(&entries) {
            entries
                .retain(|key, shared| Arc::strong_count(shared) > 1 || self.index.count_of_session(*key) > 0);
        }
        if is_full(&entries) {
            let text = format!(
                "namespace `{}` has reached the limit of {PER_NAMESPACE_MAX} connections: share an Account",
                connection.home
            );
            return Err(Problem::transient(Reason::TooManyConnections, text));
        }
        let changed = Arc::new(Mutex::new(Changed::default()));
        let ears = Ears {
            key: connection.key,
            index: Arc::clone(&self.index),
            events: self.events.clone(),
            changed: Arc::clone(&changed),
        };
        let shared = Arc::new(Shared {
            key: connection.key,
            home: connection.home.clone(),
            prefix: connection.prefix.clone(),
            session: Session::new(connection.options.clone(), Arc::new(ears)),
            used: Mutex::new(now),
            account: Mutex::default(),
            changed,
            seen: Arc::default(),
        });
        entries.insert(connection.key, Arc::clone(&shared));
        Ok(shared)
    }

    /// A connection that is still there.
    #[must_use]
    pub fn find(&self, key: Key) -> Option<Arc<Shared>> {
        self.entries.lock().get(&key).cloned().inspect(|shared| *shared.used.lock() = Instant::now())
    }

    /// Connections at present.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.lock().len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Shared {
    /// The API through this connection.
    #[must_use]
    pub fn js<'a>(&'a self, timeout: Duration, metrics: &'a Metrics) -> Js<'a> {
        *self.used.lock() = Instant::now();
        Js { session: &self.session, prefix: &self.prefix, timeout, metrics }
    }

    /// The server at the other end.
    ///
    /// # Errors
    /// When there is no connection.
    pub async fn server(&self) -> Result<Server, Problem> {
        Ok(self.session.server().await?)
    }

    /// The connected server's name, if its own JetStream answers the requests.
    #[must_use]
    pub fn answering<'a>(&self, server: &'a Server) -> Option<&'a str> {
        let own = [api_prefix(""), api_prefix(&server.domain)].contains(&self.prefix);
        (own && server.jetstream).then_some(&server.name)
    }

    /// Use and limits of the account, not older than a minute.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn account(&self, js: &Js<'_>) -> Result<AccountStats, Problem> {
        if let Some((at, stats)) = &*self.account.lock()
            && at.elapsed() < ACCOUNT_AGE_MAX
        {
            return Ok(stats.clone());
        }
        let stats = js.account().await?;
        *self.account.lock() = Some((Instant::now(), stats.clone()));
        Ok(stats)
    }

    /// A stream or consumer from the cached listing. It is fetched instead, without waiting for a listing, if `now` is
    /// set or its entry is missing or invalid.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn fetch(
        self: &Arc<Self>,
        js: &Js<'_>,
        index: &Index,
        target: &Target,
        now: bool,
    ) -> Result<Option<Found>, Problem> {
        let changed = || self.changed.lock().names.contains_key(target);
        if !now && !changed() {
            let seen = self.refreshed(js, index).await?;
            if !changed()
                && let Some(found) = seen.found.get(target)
            {
                return Ok(Some(found.clone()));
            }
        }
        let asked = Instant::now();
        let found = target.fetch(js).await;
        match (&found, self.seen.try_lock()) {
            (Ok(found), Ok(mut seen)) => {
                seen.note(target, found.as_ref());
                self.changed.lock().mark_fetched(target, asked);
            }
            // The cached entry is outdated.
            _ => self.wrote(target),
        }
        found
    }

    /// Invalidates the entry after the operator has changed it.
    pub fn wrote(&self, target: &Target) {
        self.changed.lock().note(target.clone());
    }

    /// The cached listing, refreshed if it is old. For a user who may not list, it stays empty.
    async fn refreshed(
        self: &Arc<Self>,
        js: &Js<'_>,
        index: &Index,
    ) -> Result<OwnedMutexGuard<Seen>, Problem> {
        let mut seen = Arc::clone(&self.seen).lock_owned().await;
        let old = seen.at.is_none_or(|at| at.elapsed() > LIST_AGE_MAX);
        if !old && self.changed.lock().everything.is_none() {
            return Ok(seen);
        }
        let few = index.count_of_session(self.key) < LIST_OBJECTS_MIN;
        if seen.refused || few {
            *seen = Seen { refused: seen.refused, ..Seen::default() };
            *self.changed.lock() = Changed::default();
            return Ok(seen);
        }
        let (shared, metrics, timeout) = (Arc::clone(self), js.metrics.clone(), js.timeout);
        let assets = index.assets(self.key);
        // A separate task, because the listing can take longer than the reconcile that needs it.
        let task =
            tokio::spawn(async move { shared.read(seen, &shared.js(timeout, &metrics), &assets).await });
        task.await.unwrap_or(Err(Problem::Operator(Error::Panicked)))
    }

    /// Reads a list.
    async fn read(
        &self,
        mut seen: OwnedMutexGuard<Seen>,
        js: &Js<'_>,
        assets: &BTreeMap<String, BTreeSet<String>>,
    ) -> Result<OwnedMutexGuard<Seen>, Problem> {
        let asked = Instant::now();
        match listed(js, assets).await {
            Ok(found) => {
                *seen = Seen { at: Some(Instant::now()), refused: false, found };
                self.changed.lock().listed(asked);
            }
            Err(Problem::Stalled { .. }) => *seen = Seen { refused: true, ..Seen::default() },
            Err(problem) => return Err(problem),
        }
        Ok(seen)
    }
}

async fn listed(
    js: &Js<'_>,
    assets: &BTreeMap<String, BTreeSet<String>>,
) -> Result<HashMap<Target, Found>, Problem> {
    let streams = js.streams(|name| assets.contains_key(name)).await?;
    let mut lists = Vec::new();
    for info in &streams {
        let stream = info.config.name.as_str();
        let Some(wanted) = assets.get(stream).filter(|wanted| !wanted.is_empty()) else { continue };
        lists.push(async move {
            let list = js.consumers(stream, |name| wanted.contains(name)).await?;
            Ok::<_, Problem>((stream.to_owned(), list))
        });
    }
    let mut lists = stream::iter(lists).buffer_unordered(LISTS_AT_A_TIME);
    let mut found = HashMap::new();
    while let Some((stream, list)) = lists.try_next().await? {
        found.extend(
            list.into_iter()
                .map(|info| (Target::new(&stream, Some(&info.name)), Found::Consumer(Box::new(info)))),
        );
    }
    drop(lists);
    found.extend(
        streams.into_iter().map(|info| (Target::new(&info.config.name, None), Found::Stream(Box::new(info)))),
    );
    Ok(found)
}

#[cfg(test)]
#[path = "pool_tests.rs"]
mod tests;
