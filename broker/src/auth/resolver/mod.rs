//! Resolves account JWTs in operator mode: from the configuration, an account server, a directory or peers.
//!
//! An account is loaded on first use and then stays in the bus's registry, which is the only record of its
//! current claims. Fetches run concurrently. Their results, updates and deletions pass through one installer
//! thread in order, so a slow fetch cannot undo a later update.

mod backlog;
mod capacity;
mod changes;
mod connections;
mod deletions;
mod directory;
mod fetch;
mod flights;
mod inbox;
mod installer;
mod key;
mod sync;
mod verify;

use std::collections::HashSet;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use config::options::{Options, RESOLVER_TIMEOUT_DEFAULT, Resolver as Kind, TrustedOperator};
use jwt::AccountClaims;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

pub use changes::{DeleteError, UpdateError};
pub use directory::DirectoryError;
pub use inbox::{Inbox, Received};
pub use sync::{PACK_QUEUE, PACK_SUBJECT};
pub use verify::TokenError;

use self::directory::Directory;
use self::flights::{Cause, Flights};
use self::installer::Job;
use self::key::AccountKey;
use super::account_source::{AccountSource, Observer, Resolved};
use crate::base::clock;
use crate::base::gate::Gate;
use crate::bus::accounts::{AccountLoader, AccountSpec, Entry};
use crate::bus::{Account, Bus, PeerInfo};
use crate::transport::http_client::{HttpClient, Limits};
use crate::transport::tls::TlsError;

/// Concurrent requests to an account server or to peers.
const REMOTE_MAX: usize = 64;
/// Threads that read files and check signatures at one time.
const BLOCKING_MAX: usize = 4;
const INTEREST_POLL: Duration = Duration::from_millis(2);

/// The resolver cannot start, or cannot use reloaded options.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The directory is not usable.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The certificates do not load.
    #[error("resolver_tls: {0}")]
    Tls(#[from] TlsError),
    /// The installer thread does not start.
    #[error("resolver thread: {0}")]
    Thread(#[from] std::io::Error),
    /// No operator's JWT is within its period of validity.
    #[error("{0}")]
    Period(String),
    /// The operator's `assert_server_version` is above the compatible version.
    #[error(
        "operator {operator} expected {part} version {wanted} > server {part} version {own}: upgrade the server, or lower assert_server_version"
    )]
    #[allow(missing_docs, reason = "the error text describes the fields")]
    Version { operator: String, part: &'static str, wanted: u64, own: u64 },
}

/// An account is not available.
#[derive(Debug, Clone, thiserror::Error)]
enum LookupError {
    #[error("not a public account key")]
    Key,
    #[error("account JWT not found")]
    NotFound,
    #[error("the account has expired or is not valid yet")]
    Expired,
    #[error("no answer from the resolver in time")]
    Timeout,
    #[error("too many accounts are being fetched")]
    Busy,
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The account server has no such account.
    #[error("cannot fetch {0}: HTTP status 404")]
    NotServed(String),
    /// The account server or the disk failed.
    #[error("{0}")]
    Source(String),
}

/// The part of a reload that can fail.
#[derive(Debug)]
pub struct Prepared(Option<Arc<HttpClient>>);

/// The account resolver.
pub struct Resolver {
    this: Weak<Self>,
    bus: Arc<Bus>,
    runtime: Handle,
    /// The files of a full or cache resolver.
    directory: Option<Directory>,
    /// The client of a URL resolver.
    http: ArcSwapOption<HttpClient>,
    flights: Flights,
    /// Each sender waits for its job or belongs to a flight, which bounds the queue.
    jobs: mpsc::Sender<Job>,
    /// Held from a write to the directory until its job is queued, so that both have the same order.
    writes: Mutex<changes::Recent>,
    remote: Gate,
    blocking: Semaphore,
    observers: Mutex<Vec<Observer>>,
    /// Stands in for the system account until its JWT is loaded.
    provisional: OnceLock<Resolved>,
}

impl Resolver {
    /// Starts the resolver and loads the system account. `None` outside operator mode.
    pub async fn start(bus: &Arc<Bus>) -> Result<Option<Arc<Self>>, StartError> {
        let options = bus.options();
        if !options.trust.is_enabled() {
            return Ok(None);
        }
        options.trust.operators.iter().try_for_each(check_version)?;
        // One operator's expiry must not keep out the users of another.
        let now = clock::unix_seconds();
        options.trust.check_period(None, now).map_err(StartError::Period)?;
        for error in options.trust.operators.iter().filter_map(|operator| operator.check_period(now).err()) {
            tracing::warn!("The users of one operator cannot log in: {error}");
        }
        let Prepared(http) = Self::prepare(&options)?;
        let directory = match &options.trust.resolver {
            Some(Kind::Full(full)) => Some(Directory::create(&full.directory)?),
            Some(Kind::Cache(cache)) => Some(Directory::create(&cache.directory)?),
            Some(Kind::Memory | Kind::Url(_)) | None => None,
        };
        let (jobs, queue) = mpsc::channel();
        let resolver = Arc::new_cyclic(|this| Self {
            this: this.clone(),
            bus: Arc::clone(bus),
            runtime: Handle::current(),
            directory,
            http: ArcSwapOption::new(http),
            flights: Flights::default(),
            jobs,
            writes: Mutex::default(),
            remote: Gate::new(REMOTE_MAX),
            blocking: Semaphore::new(BLOCKING_MAX),
            observers: Mutex::default(),
            provisional: OnceLock::new(),
        });
        installer::spawn(Arc::clone(&resolver), queue)?;
        resolver.run_blocking(Self::open_directory).await?;
        bus.accounts.set_loader(Arc::clone(&resolver) as _);
        resolver.probe_account_server().await;
        if let Some(system) = bus.accounts.system() {
            resolver.load_system_account(&system).await;
            connections::start(&resolver, &system);
            sync::start(&resolver, system);
        }
        Ok(Some(resolver))
    }

    /// Loads the system account. If the resolver has no JWT for it, users that the account's own key signed can log
    /// in, since the first JWTs are pushed through it. An outage or a damaged file must not lift revocations, so no
    /// other failure has that effect.
    async fn load_system_account(&self, system: &Arc<Account>) {
        let flight = AccountKey::parse(system.name()).and_then(|key| self.load(key, Cause::Needed).ok());
        let Some(flight) = flight else { return };
        if matches!(flight.finished().await, Some(LookupError::NotFound | LookupError::NotServed(_)))
            && !self.is_memory()
        {
            tracing::info!(
                "Using bootstrapping system account until the JWT of {} is available",
                system.name()
            );
            let claims = Arc::new(AccountClaims::new(system.name()));
            self.provisional.get_or_init(|| Resolved { account: Arc::clone(system), claims });
        }
        self.settle().await;
    }

    /// Loads the certificates of a URL resolver.
    pub fn prepare(options: &Options) -> Result<Prepared, TlsError> {
        let Some(Kind::Url(_)) = &options.trust.resolver else { return Ok(Prepared(None)) };
        let limits = Limits { timeout: RESOLVER_TIMEOUT_DEFAULT, body_bytes_max: jwt::TOKEN_BYTES_MAX };
        Ok(Prepared(Some(Arc::new(HttpClient::new(options.trust.resolver_tls.as_ref(), limits)?))))
    }

    /// Applies the bus's reloaded options, and files that were changed in the directory.
    pub async fn commit(&self, old: Arc<Options>, prepared: Prepared) {
        self.http.store(prepared.0);
        for installed in self.run_blocking(move |resolver| resolver.reload(&old)).await {
            installed.wait().await;
        }
        self.settle().await;
    }

    /// Waits for the accounts that are being loaded, such as the owners of recovered streams. Each fetch has
    /// its own timeout.
    pub async fn settle(&self) {
        for key in self.flights.first_attempts() {
            self.wait_for_imports(key, None).await;
        }
    }

    async fn find(&self, name: &str) -> Result<Resolved, LookupError> {
        let known = self.loaded(name).filter(|entry| self.is_usable(&entry.spec));
        if let Some(entry) = &known
            && (entry.spec.imports.is_empty() || self.flights.is_empty())
        {
            return resolved(entry).ok_or(LookupError::NotFound);
        }
        let key = AccountKey::parse(name).ok_or(LookupError::Key)?;
        let deadline = Instant::now() + self.timeout();
        let mut failure = None;
        if known.is_none() {
            failure = self.load(key, Cause::Login)?.finished().await;
        }
        self.wait_for_imports(key, Some(deadline)).await;
        if let Some(entry) = self.loaded(name).filter(|_| known.is_none()) {
            let deadline = deadline.min(Instant::now() + self.timeout() / 2);
            // The login goes ahead without JetStream if the peers are slow.
            let _ = timeout_at(deadline, self.wait_for_jetstream(&entry)).await;
        }
        match (self.current(name), failure) {
            (Some(resolved), _) => Ok(resolved),
            (None, _) if self.loaded(name).is_some_and(|entry| self.is_trusted(&entry.spec)) => {
                Err(LookupError::Expired)
            }
            (None, failure) => Err(failure.unwrap_or(LookupError::NotFound)),
        }
    }

    /// Waits for the first attempts to load an account and, transitively, its exporters. An import whose
    /// exporter arrives later becomes active then.
    async fn wait_for_imports(&self, key: AccountKey, deadline: Option<Instant>) {
        let (mut open, mut seen) = (vec![key], HashSet::from([key]));
        while let Some(key) = open.pop().filter(|_| !self.flights.is_empty()) {
            if let Some(flight) = self.flights.first_attempt(key) {
                match deadline {
                    Some(deadline) => drop(timeout_at(deadline, flight.finished()).await),
                    None => drop(flight.finished().await),
                }
            }
            let Some(entry) = self.loaded(key.as_str()) else { continue };
            let exporters = entry.spec.imports.iter().filter_map(|import| AccountKey::parse(&import.account));
            open.extend(exporters.filter(|exporter| seen.insert(*exporter)));
        }
    }

    /// On a server without JetStream, waits until a peer serves the account's API. Peers load an account when
    /// they learn of a subscription in it.
    async fn wait_for_jetstream(&self, entry: &Entry) {
        let has_engine = |peer: &PeerInfo| peer.jetstream && peer.speaks_frames;
        let is_remote =
            !self.bus.options().jetstream.enabled && self.bus.links.peers().iter().any(has_engine);
        if is_remote && entry.spec.jetstream.is_some() {
            let _announcement = Inbox::new(&self.bus, &entry.account, &[&self.reply_subject()], None, 0);
            while !entry.account.interest.has_interest(b"$JS.API.STREAM.NAMES") {
                tokio::time::sleep(INTEREST_POLL).await;
            }
        }
    }

    /// An account that has a JWT, which may have expired.
    fn loaded(&self, name: &str) -> Option<Entry> {
        self.bus.accounts.entry(name).filter(|entry| entry.spec.jwt.is_some())
    }

    /// Whether the key that signed an account's JWT is still trusted. A reload may have removed it.
    fn is_trusted(&self, spec: &AccountSpec) -> bool {
        spec.jwt.as_ref().is_none_or(|jwt| self.bus.options().trust.trusted_keys.contains(&jwt.claims.issuer))
    }

    /// Whether the account's users may log in.
    fn is_usable(&self, spec: &AccountSpec) -> bool {
        spec.is_valid(clock::unix_seconds()) && self.is_trusted(spec)
    }

    /// The issue time of an account's JWT, if it is trusted.
    fn issued_at(&self, spec: &AccountSpec) -> Option<i64> {
        spec.jwt.as_ref().filter(|_| self.is_trusted(spec)).map(|jwt| jwt.claims.issued_at)
    }

    fn is_memory(&self) -> bool {
        self.directory.is_none() && self.http.load().is_none()
    }

    fn is_cache(&self) -> bool {
        matches!(self.bus.options().trust.resolver, Some(Kind::Cache(_)))
    }

    fn timeout(&self) -> Duration {
        match &self.bus.options().trust.resolver {
            Some(Kind::Full(full)) => full.timeout,
            Some(Kind::Cache(cache)) => cache.timeout,
            _ => RESOLVER_TIMEOUT_DEFAULT,
        }
    }

    fn shared(&self) -> Arc<Self> {
        self.this.upgrade().unwrap_or_else(|| unreachable!("a resolver exists only in an Arc"))
    }

    /// Runs file access and signature checks off the threads that serve connections.
    async fn run_blocking<T: Send + 'static>(&self, work: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        let _permit = self.blocking.acquire().await;
        let resolver = self.shared();
        match tokio::task::spawn_blocking(move || work(&resolver))
            .await
            .map_err(|error| error.try_into_panic())
        {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and drops this task too.
            Err(Err(_)) => std::future::pending().await,
        }
    }
}

fn resolved(entry: &Entry) -> Option<Resolved> {
    let claims = Arc::clone(&entry.spec.jwt.as_ref()?.claims);
    Some(Resolved { account: Arc::clone(&entry.account), claims })
}

impl AccountSource for Resolver {
    fn lookup<'a>(
        &'a self,
        key: &'a str,
    ) -> Pin<Box<dyn Future<Output = Result<Resolved, String>> + Send + 'a>> {
        Box::pin(async move { self.find(key).await.map_err(|error| error.to_string()) })
    }

    fn current(&self, key: &str) -> Option<Resolved> {
        match self.loaded(key) {
            Some(entry) => resolved(&entry).filter(|_| self.is_usable(&entry.spec)),
            None => self.provisional.get().filter(|system| system.account.name() == key).cloned(),
        }
    }

    fn add_observer(&self, observer: Observer) {
        self.observers.lock().push(observer);
    }
}

fn check_version(operator: &TrustedOperator) -> Result<(), StartError> {
    let wanted = operator.assert_server_version.as_deref().and_then(jwt::parse_version).unwrap_or_default();
    let own = jwt::parse_version(crate::base::COMPATIBLE_VERSION).unwrap_or_default();
    match (0..own.len()).find(|index| wanted[*index] != own[*index]) {
        Some(index) if wanted[index] > own[index] => Err(StartError::Version {
            operator: operator.key.clone(),
            part: ["major", "minor", "update"][index],
            wanted: wanted[index],
            own: own[index],
        }),
        _ => Ok(()),
    }
}

impl AccountLoader for Resolver {
    fn request(&self, name: &str) {
        if let Some(key) = AccountKey::parse(name) {
            // `load` fails only for `Cause::Login`.
            drop(self.load(key, Cause::Needed));
        }
    }
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}
