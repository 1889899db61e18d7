//! A long-lived connection for concurrent requests and advisories.
//!
//! It ignores the addresses that a server advertises, limits everything that it reads, and sends no credentials in
//! clear text if TLS is required. It reconnects with exponential backoff.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use budget::Backoff;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::address::Address;
use super::error::Error;
use super::link::{Link, MESSAGE_LENGTH_MAX, Tls, When};
use super::login::Login;
use super::multiplexer::{Event, Multiplexer};

/// The delay before a reconnect, without jitter.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
/// How long a server that has left a request unanswered gets for a PING.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most addresses tried in one attempt. Later attempts begin with the others.
const ADDRESSES_PER_ATTEMPT: usize = 3;
/// The most addresses used from one DNS lookup.
const RESOLVED_MAX: usize = 16;
/// The advisories of created, deleted and updated streams and consumers.
const ADVISORIES: [&str; 9] = [
    "$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.*",
    "$JS.EVENT.ADVISORY.STREAM.QUORUM_LOST.*",
    "$JS.EVENT.ADVISORY.STREAM.QUARANTINED.*",
    "$JS.EVENT.ADVISORY.STREAM.CREATED.*",
    "$JS.EVENT.ADVISORY.STREAM.UPDATED.*",
    "$JS.EVENT.ADVISORY.STREAM.DELETED.*",
    "$JS.EVENT.ADVISORY.CONSUMER.CREATED.*.*",
    "$JS.EVENT.ADVISORY.CONSUMER.UPDATED.*.*",
    "$JS.EVENT.ADVISORY.CONSUMER.DELETED.*.*",
];

/// The addresses and login of a session.
#[derive(Clone)]
pub struct Options {
    /// Servers, tried in their order.
    pub addresses: Vec<Address>,
    /// The trusted CAs and the client certificate.
    pub tls: Arc<ClientConfig>,
    /// Whether to reject a server without TLS.
    pub tls_required: bool,
    /// Performs the TLS handshake before the server sends INFO.
    pub tls_first: bool,
    /// The login.
    pub login: Login,
    /// The prefix of reply subjects.
    pub inbox_prefix: String,
    /// The connect timeout.
    pub connect_timeout: Duration,
}

/// Receives a session's events. It must not block.
pub trait Listener: Send + Sync {
    /// The session has connected or reconnected.
    fn up(&self);
    /// A stream or one of its consumers was created, deleted or updated.
    fn changed(&self, stream: &str, consumer: Option<&str>);
    /// A stream has more or fewer consumers.
    fn counted(&self, stream: &str);
}

/// The connected server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Server {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
    /// Its cluster.
    pub cluster: String,
    /// Whether it runs JetStream.
    pub jetstream: bool,
    /// Its JetStream domain.
    pub domain: String,
}

/// A long-lived connection. It closes when the last handle is dropped.
pub struct Session {
    inner: Arc<Inner>,
}

struct Inner {
    options: Options,
    listener: Arc<dyn Listener>,
    link: tokio::sync::Mutex<Attempts>,
    broken: Arc<Notify>,
}

/// The state of the connection attempts.
#[derive(Default)]
struct Attempts {
    link: Option<Arc<Multiplexer>>,
    failures: u32,
    last_error: Option<Error>,
    not_before: Option<Instant>,
}

impl Drop for Session {
    fn drop(&mut self) {
        // The reconnect task holds only a weak reference, so it ends when it wakes.
        self.inner.broken.notify_one();
    }
}

impl Session {
    /// A session that connects when it is first used.
    #[must_use]
    pub fn new(options: Options, listener: Arc<dyn Listener>) -> Self {
        let inner = Arc::new(Inner {
            options,
            listener,
            link: tokio::sync::Mutex::default(),
            broken: Arc::new(Notify::new()),
        });
        tokio::spawn(keep(Arc::downgrade(&inner), Arc::clone(&inner.broken)));
        Self { inner }
    }

    /// Sends a request and returns the first reply.
    ///
    /// # Errors
    /// If there is no connection, on a timeout, or on a server error.
    pub async fn request(&self, subject: &str, payload: &[u8], limit: Duration) -> Result<Vec<u8>, Error> {
        let link = self.inner.connected().await?;
        link.request(subject, payload, limit).await
    }

    /// Sends a request that changes nothing. A node that dies closes no connection, so in a cluster the request is
    /// repeated once if it gets no reply, through another server if this one has gone silent. `headers` is a
    /// header block, or empty.
    ///
    /// # Errors
    /// As for [`Self::request`].
    pub async fn read(
        &self,
        subject: &str,
        headers: &str,
        payload: &[u8],
        limit: Duration,
    ) -> Result<Vec<u8>, Error> {
        let link = self.inner.connected().await?;
        let is_cluster = self.inner.options.addresses.len() > 1;
        match link.request_with((subject, headers), payload, limit).await {
            Err(Error::Timeout(_)) if is_cluster => link.probe(PROBE_TIMEOUT).await,
            Err(_) if is_cluster && !link.is_alive() => {}
            result => return result,
        }
        self.inner.connected().await?.request_with((subject, headers), payload, limit).await
    }

    /// Sends a request and returns all replies within `window`.
    ///
    /// # Errors
    /// If there is no connection, on a server error, or without responders.
    pub async fn gather(
        &self,
        subject: &str,
        payload: &[u8],
        window: Duration,
    ) -> Result<Vec<Vec<u8>>, Error> {
        let link = self.inner.connected().await?;
        link.gather(subject, payload, window).await
    }

    /// The connected server.
    ///
    /// # Errors
    /// When there is no connection.
    pub async fn server(&self) -> Result<Server, Error> {
        let link = self.inner.connected().await?;
        Ok(Server {
            name: link.info.server_name.clone(),
            version: link.info.version.clone(),
            cluster: link.info.cluster.clone(),
            jetstream: link.info.jetstream,
            domain: link.info.domain.clone(),
        })
    }
}

/// Reconnects whenever the connection breaks.
async fn keep(inner: Weak<Inner>, broken: Arc<Notify>) {
    loop {
        broken.notified().await;
        loop {
            let Some(inner) = inner.upgrade() else { return };
            if inner.connected().await.is_ok() {
                break;
            }
            let pause = inner.pause().await;
            drop(inner);
            tokio::time::sleep(pause).await;
        }
    }
}

impl Inner {
    /// The connection. Connects if there is none, unless a backoff is running.
    async fn connected(&self) -> Result<Arc<Multiplexer>, Error> {
        let mut attempts = self.link.lock().await;
        if let Some(link) = &attempts.link {
            if link.is_alive() {
                return Ok(Arc::clone(link));
            }
            attempts.link = None;
        }
        if let Some(error) = &attempts.last_error
            && attempts.not_before.is_some_and(|time| Instant::now() < time)
        {
            return Err(error.repeated());
        }
        match self.open(attempts.failures as usize).await {
            Ok(link) => {
                *attempts = Attempts { link: Some(Arc::clone(&link)), ..Attempts::default() };
                self.listener.up();
                Ok(link)
            }
            Err(error) => {
                attempts.failures = attempts.failures.saturating_add(1);
                let pause = BACKOFF.after(attempts.failures).mul_f64(rand::random_range(0.8..1.2));
                attempts.not_before = Some(Instant::now() + pause);
                attempts.last_error = Some(error.repeated());
                // The reconnect task keeps trying, so that resources recover soon after the server does.
                self.broken.notify_one();
                Err(error)
            }
        }
    }

    async fn pause(&self) -> Duration {
        let attempts = self.link.lock().await;
        let left = attempts.not_before.map(|time| time.saturating_duration_since(Instant::now()));
        left.unwrap_or(BACKOFF.first).max(Duration::from_millis(50))
    }

    /// Tries the addresses in turn within one connect timeout. Each attempt begins with another address.
    async fn open(&self, attempt: usize) -> Result<Arc<Multiplexer>, Error> {
        let limit = self.options.connect_timeout;
        let end = Instant::now() + limit;
        let count = self.options.addresses.len();
        let share = limit / u32::try_from(count.clamp(1, ADDRESSES_PER_ATTEMPT)).unwrap_or(1);
        let mut last = Error::Unreachable("no address is given".to_owned());
        for at in 0..count {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            let address = &self.options.addresses[(attempt + at) % count];
            let share = share.min(left);
            match timeout(share, self.dial(address)).await {
                Ok(Ok(link)) => return Ok(link),
                Ok(Err(error)) => last = error,
                Err(_) => last = Error::Timeout(share),
            }
        }
        Err(last)
    }

    async fn dial(&self, address: &Address) -> Result<Arc<Multiplexer>, Error> {
        let found = tokio::net::lookup_host((address.host.as_str(), address.port))
            .await
            .map_err(|source| Error::Resolve { host: address.host.clone(), source })?;
        let found: Vec<_> = found.take(RESOLVED_MAX).collect();
        let (tls, login, prefix) = (self.tls(address), &self.options.login, &self.options.inbox_prefix);
        let link = Link::open(&found, Some(&tls), login, prefix).await?;
        let (listener, broken) = (Arc::clone(&self.listener), Arc::clone(&self.broken));
        let link = Multiplexer::start(link, MESSAGE_LENGTH_MAX, move |event| match event {
            Event::Message(subject) => report_advisory(listener.as_ref(), subject),
            Event::Closed => broken.notify_one(),
        });
        let advisories = ADVISORIES.iter().zip(2..);
        let subscriptions: String =
            advisories.map(|(subject, sid)| format!("SUB {subject} {sid}\r\n")).collect();
        link.write(subscriptions.as_bytes()).await?;
        Ok(link)
    }

    fn tls(&self, address: &Address) -> Tls {
        let options = &self.options;
        let name = address.certificate_name.as_ref().unwrap_or(&address.host).clone();
        let when = match (options.tls_first, options.tls_required || address.tls) {
            (true, _) => When::First,
            (false, true) => When::Required,
            (false, false) => When::Asked,
        };
        Tls { config: Arc::clone(&options.tls), server_name: ServerName::try_from(name).ok(), when }
    }
}

fn report_advisory(listener: &dyn Listener, subject: &str) {
    let tokens: Vec<&str> = subject.split('.').collect();
    match tokens[..] {
        ["$JS", "EVENT", "ADVISORY", "STREAM", _, stream] => listener.changed(stream, None),
        ["$JS", "EVENT", "ADVISORY", "CONSUMER", what, stream, consumer] => {
            listener.changed(stream, Some(consumer));
            if what != "UPDATED" {
                listener.counted(stream);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
