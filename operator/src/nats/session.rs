//! A long-lived connection for concurrent requests and advisories.
//!
//! It ignores the addresses that a server advertises, limits everything that it reads, and sends no credentials in
//! clear text if TLS is required. It reconnects with exponential backoff.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncWriteExt, BufReader, ReadHalf, WriteHalf, split};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::timeout;

use super::address::Address;
use super::client::Error;
use super::link::{self, Head, INBOX, Info, Stream, Tls, When, read_line, reply_to};
use super::login::Login;

/// The most requests in flight.
const PENDING_MAX: usize = 256;
/// The most replies to one request.
const ANSWERS_MAX: usize = 4096;
/// The idle time after which a PING is sent.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The first and the longest reconnect delay.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));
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
    link: Option<Arc<Link>>,
    failures: u32,
    last_error: String,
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
        timeout(limit, link.request(subject, payload)).await.map_err(|_| Error::Timeout(limit))?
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
    async fn connected(&self) -> Result<Arc<Link>, Error> {
        let mut attempts = self.link.lock().await;
        if let Some(link) = &attempts.link {
            if link.is_alive() {
                return Ok(Arc::clone(link));
            }
            attempts.link = None;
        }
        if attempts.not_before.is_some_and(|time| Instant::now() < time) {
            return Err(Error::Unreachable(attempts.last_error.clone()));
        }
        match self.open(attempts.failures as usize).await {
            Ok(link) => {
                *attempts = Attempts { link: Some(Arc::clone(&link)), ..Attempts::default() };
                self.listener.up();
                Ok(link)
            }
            Err(error) => {
                attempts.failures = attempts.failures.saturating_add(1);
                let pause = pause_after(attempts.failures).mul_f64(rand::random_range(0.8..1.2));
                attempts.not_before = Some(Instant::now() + pause);
                attempts.last_error = error.public();
                // The reconnect task keeps trying, so that resources recover soon after the server does.
                self.broken.notify_one();
                Err(error)
            }
        }
    }

    async fn pause(&self) -> Duration {
        let attempts = self.link.lock().await;
        let left = attempts.not_before.map(|time| time.saturating_duration_since(Instant::now()));
        left.unwrap_or(BACKOFF.0).max(Duration::from_millis(50))
    }

    /// Tries the addresses in turn within one connect timeout. Each attempt begins with another address.
    async fn open(&self, attempt: usize) -> Result<Arc<Link>, Error> {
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

    async fn dial(&self, address: &Address) -> Result<Arc<Link>, Error> {
        let found = tokio::net::lookup_host((address.host.as_str(), address.port))
            .await
            .map_err(|source| Error::Resolve { host: address.host.clone(), source })?;
        let found: Vec<_> = found.take(RESOLVED_MAX).collect();
        let (tls, login, prefix) = (self.tls(address), &self.options.login, &self.options.inbox_prefix);
        let link::Link { stream, info, inbox } = link::Link::open(&found, Some(&tls), login, prefix).await?;
        let (reader, writer) = split(stream);
        let link = Arc::new(Link {
            info,
            inbox,
            writer: tokio::sync::Mutex::new(writer),
            pending: Mutex::default(),
            next: AtomicU64::new(0),
            alive: AtomicBool::new(true),
        });
        let advisories = ADVISORIES.iter().zip(2..);
        let subscriptions: String =
            advisories.map(|(subject, sid)| format!("SUB {subject} {sid}\r\n")).collect();
        link.write(subscriptions.as_bytes()).await?;
        let task = Reading {
            reader: BufReader::new(reader),
            link: Arc::downgrade(&link),
            listener: Arc::clone(&self.listener),
            broken: Arc::clone(&self.broken),
        };
        tokio::spawn(task.run());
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

/// The backoff after this many consecutive failures, without jitter.
fn pause_after(failures: u32) -> Duration {
    let doubled = BACKOFF.0.saturating_mul(1 << failures.saturating_sub(1).min(8));
    doubled.min(BACKOFF.1)
}

/// One TCP connection.
struct Link {
    info: Info,
    inbox: String,
    writer: tokio::sync::Mutex<WriteHalf<BufReader<Box<dyn Stream>>>>,
    pending: Mutex<HashMap<u64, Waiting>>,
    next: AtomicU64,
    alive: AtomicBool,
}

/// A request in flight.
struct Waiting {
    subject: String,
    answer: Receiver,
}

/// The receiver of its replies.
enum Receiver {
    /// A caller that waits for one reply.
    One(oneshot::Sender<Result<Vec<u8>, Error>>),
    /// A caller that collects all replies.
    Many(mpsc::Sender<Result<Vec<u8>, Error>>),
}

impl Receiver {
    /// Passes on a reply. It is dropped if the caller is gone or its queue is full.
    fn send(self, result: Result<Vec<u8>, Error>) {
        match self {
            Self::One(sender) => {
                let _ = sender.send(result);
            }
            Self::Many(sender) => {
                let _ = sender.try_send(result);
            }
        }
    }
}

/// Forgets a request whose caller went away.
struct Forget<'a> {
    link: &'a Link,
    number: u64,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        self.link.pending.lock().remove(&self.number);
    }
}

impl Link {
    fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Acquire)
    }

    async fn write(&self, bytes: &[u8]) -> Result<(), Error> {
        let mut writer = self.writer.lock().await;
        let result = async {
            writer.write_all(bytes).await?;
            writer.flush().await
        };
        // A partial write would corrupt the next one.
        if let Err(error) = result.await {
            self.alive.store(false, Ordering::Release);
            return Err(error.into());
        }
        Ok(())
    }

    async fn request(&self, subject: &str, payload: &[u8]) -> Result<Vec<u8>, Error> {
        let (answer, answered) = oneshot::channel();
        let _forget = self.send(subject, payload, Receiver::One(answer)).await?;
        answered.await.unwrap_or(Err(Error::Closed))
    }

    async fn gather(&self, subject: &str, payload: &[u8], window: Duration) -> Result<Vec<Vec<u8>>, Error> {
        let (answer, mut answers) = mpsc::channel(ANSWERS_MAX);
        let _forget = self.send(subject, payload, Receiver::Many(answer)).await?;
        let end = tokio::time::Instant::now() + window;
        let mut all = Vec::new();
        while all.len() < ANSWERS_MAX {
            match tokio::time::timeout_at(end, answers.recv()).await {
                Ok(Some(Ok(answer))) => all.push(answer),
                Ok(Some(Err(error))) => return Err(error),
                Ok(None) | Err(_) => break,
            }
        }
        Ok(all)
    }

    /// Sends a request. Its replies are passed on until the result is dropped.
    async fn send(&self, subject: &str, payload: &[u8], answer: Receiver) -> Result<Forget<'_>, Error> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        {
            let mut pending = self.pending.lock();
            if pending.len() >= PENDING_MAX {
                return Err(Error::Busy);
            }
            pending.insert(number, Waiting { subject: subject.to_owned(), answer });
        }
        let forget = Forget { link: self, number };
        let mut frame = format!("PUB {subject} {}.{number} {}\r\n", self.inbox, payload.len()).into_bytes();
        frame.extend_from_slice(payload);
        frame.extend_from_slice(b"\r\n");
        self.write(&frame).await?;
        Ok(forget)
    }

    /// Passes a reply to its request, and drops a late one.
    fn answer(&self, subject: &str, result: Result<Vec<u8>, Error>) {
        let number = subject.strip_prefix(self.inbox.as_str()).and_then(|rest| rest.strip_prefix('.'));
        let Some(number) = number.and_then(|number| number.parse().ok()) else { return };
        let mut pending = self.pending.lock();
        if let (Some(Waiting { answer: Receiver::Many(sender), .. }), Ok(_)) = (pending.get(&number), &result)
        {
            let _ = sender.try_send(result);
            return;
        }
        if let Some(waiting) = pending.remove(&number) {
            waiting.answer.send(match result {
                Err(Error::NoResponders(_)) => Err(Error::NoResponders(waiting.subject)),
                result => result,
            });
        }
    }

    /// Fails the requests that the server denied.
    fn refuse(&self, text: &str) {
        let mut pending = self.pending.lock();
        let concerned: Vec<u64> = pending
            .iter()
            .filter(|(_, waiting)| text.contains(&format!("\"{}\"", waiting.subject)))
            .map(|(number, _)| *number)
            .collect();
        for number in concerned {
            if let Some(waiting) = pending.remove(&number) {
                waiting.answer.send(Err(Error::Denied(text.to_owned())));
            }
        }
    }

    /// Fails all requests in flight.
    fn close(&self, why: &str) {
        self.alive.store(false, Ordering::Release);
        for (_, waiting) in self.pending.lock().drain() {
            waiting.answer.send(Err(Error::Unreachable(why.to_owned())));
        }
    }
}

/// The read task.
struct Reading {
    reader: BufReader<ReadHalf<BufReader<Box<dyn Stream>>>>,
    link: Weak<Link>,
    listener: Arc<dyn Listener>,
    broken: Arc<Notify>,
}

impl Reading {
    async fn run(mut self) {
        let error = loop {
            if let Err(error) = self.turn().await {
                break error;
            }
        };
        if let Some(link) = self.link.upgrade() {
            link.close(&error.public());
        }
        self.broken.notify_one();
    }

    /// Reads and handles one line.
    async fn turn(&mut self) -> Result<(), Error> {
        let line = self.next_line().await?;
        let link = self.link.upgrade().ok_or_else(|| Error::Unreachable("closed".to_owned()))?;
        if let Some(head) = Head::parse(&line, link::MESSAGE_LENGTH_MAX)? {
            let payload = timeout(SILENCE_MAX, head.payload(&mut self.reader))
                .await
                .map_err(|_| Error::Timeout(SILENCE_MAX))??;
            self.take(&link, &head, payload);
            return Ok(());
        }
        let refusal = line.strip_prefix("-ERR ");
        if let Some(text) = refusal.filter(|text| text.to_ascii_lowercase().contains("permissions violation"))
        {
            link.refuse(text.trim_matches('\''));
            return Ok(());
        }
        match reply_to(&line)? {
            Some(reply) => link.write(reply).await,
            None => Ok(()),
        }
    }

    /// The next line. Sends a PING after a long silence.
    async fn next_line(&mut self) -> Result<String, Error> {
        // Only the wait for the first byte is cancelled, so that no partial line is lost.
        for _ in 0..2 {
            let waited = timeout(SILENCE_MAX, tokio::io::AsyncBufReadExt::fill_buf(&mut self.reader)).await;
            if let Ok(result) = waited {
                result?;
                let line = timeout(SILENCE_MAX, read_line(&mut self.reader)).await;
                return line.map_err(|_| Error::Timeout(SILENCE_MAX))?;
            }
            let link = self.link.upgrade().ok_or_else(|| Error::Unreachable("closed".to_owned()))?;
            link.write(b"PING\r\n").await?;
        }
        Err(Error::Timeout(SILENCE_MAX))
    }

    fn take(&self, link: &Link, head: &Head<'_>, payload: Option<Vec<u8>>) {
        if head.sid == INBOX {
            link.answer(head.subject, payload.ok_or_else(|| Error::NoResponders(String::new())));
            return;
        }
        let tokens: Vec<&str> = head.subject.split('.').collect();
        match tokens[..] {
            ["$JS", "EVENT", "ADVISORY", "STREAM", _, stream] => self.listener.changed(stream, None),
            ["$JS", "EVENT", "ADVISORY", "CONSUMER", what, stream, consumer] => {
                self.listener.changed(stream, Some(consumer));
                if what != "UPDATED" {
                    self.listener.counted(stream);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
