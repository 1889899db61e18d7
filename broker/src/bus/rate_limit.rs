//! Publish rate limits of users and accounts on this server.
//!
//! A message waits first for its user's limit and then for its account's, so a paused user holds none of the
//! account's tokens.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use config::options::{Options, RateLimit};
use parking_lot::{Mutex, RwLock};
use routing::rate_limit::{Bucket, Rate};

use super::Binding;
use crate::base::clock;

/// The owner of a limit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    /// Account name.
    pub account: String,
    /// User name, or `None` for the limit of the whole account.
    pub user: Option<String>,
}

/// A limit and its counters, for monitoring.
#[derive(Debug)]
pub struct Usage {
    /// The owner.
    pub scope: Scope,
    /// The limit.
    pub rate: Rate,
    /// Messages that had to wait.
    pub delayed_messages: u64,
    /// Time that connections have waited, added up.
    pub paused: Duration,
    /// Connections that are waiting now.
    pub paused_connections: u64,
}

/// All configured limits.
#[derive(Debug, Default)]
pub struct RateLimits(RwLock<BTreeMap<Scope, Arc<Limiter>>>);

impl RateLimits {
    /// The limits that the options name.
    pub fn new(options: &Options) -> Self {
        let limits = Self::default();
        limits.update(options);
        limits
    }

    /// Applies new options. Connections see changed and removed limits at once, and new ones when they are rebound.
    pub fn update(&self, options: &Options) {
        let accounts =
            options.accounts.iter().map(|account| (&*account.name, None, account.limits.rate_limit));
        let users = options.users().map(|(account, user)| (account, Some(&*user.username), user.rate_limit));
        let mut limiters = self.0.write();
        let mut before = std::mem::take(&mut *limiters);
        for (account, user, limit) in accounts.chain(users) {
            let Some(rate) = limit.map(rate) else { continue };
            let scope = Scope { account: account.to_owned(), user: user.map(str::to_owned) };
            let limiter = before.remove(&scope).unwrap_or_else(|| Arc::new(Limiter::new()));
            limiter.set_rate(rate);
            limiters.insert(scope, limiter);
        }
        before.values().for_each(|removed| removed.set_rate(Rate::default()));
    }

    /// The throttle for a connection, or `None` if no limit applies to it. A message that has passed the
    /// `previous` throttle is not counted again.
    pub fn throttle(&self, binding: &Binding, previous: Option<&Throttle>) -> Option<Box<Throttle>> {
        let all = self.0.read();
        if all.is_empty() {
            return None;
        }
        let get = |user| all.get(&Scope { account: binding.account.name().to_owned(), user }).cloned();
        let of_user = binding.user.clone().and_then(|user| get(Some(user)));
        let limiters: Vec<_> = of_user.into_iter().chain(get(None)).collect();
        let is_paid = previous.is_some_and(|previous| previous.is_paid);
        (!limiters.is_empty())
            .then(|| Box::new(Throttle { limiters, bytes: 0, passed: 0, pause: None, is_paid }))
    }

    /// The limits in order of their scope.
    pub fn usage(&self) -> Vec<Usage> {
        let usage = |(scope, limiter): (&Scope, &Arc<Limiter>)| Usage {
            scope: scope.clone(),
            rate: limiter.bucket.lock().rate(),
            delayed_messages: limiter.delayed_messages.load(Relaxed),
            paused: Duration::from_micros(limiter.paused_micros.load(Relaxed)),
            paused_connections: limiter.paused_connections.load(Relaxed),
        };
        self.0.read().iter().map(usage).collect()
    }
}

fn rate(limit: RateLimit) -> Rate {
    Rate { messages: limit.messages, bytes: limit.bytes }
}

/// One limit, shared by all connections in its scope.
#[derive(Debug)]
struct Limiter {
    bucket: Mutex<Bucket>,
    /// Changes with the rate, under the bucket's lock. That cancels all reservations.
    generation: AtomicU64,
    delayed_messages: AtomicU64,
    paused_micros: AtomicU64,
    paused_connections: AtomicU64,
}

impl Limiter {
    fn new() -> Self {
        Self {
            bucket: Mutex::new(Bucket::new(Rate::default(), clock::now())),
            generation: AtomicU64::new(0),
            delayed_messages: AtomicU64::new(0),
            paused_micros: AtomicU64::new(0),
            paused_connections: AtomicU64::new(0),
        }
    }

    fn set_rate(&self, rate: Rate) {
        let mut bucket = self.bucket.lock();
        if bucket.rate() != rate {
            *bucket = Bucket::new(rate, clock::now());
            self.generation.fetch_add(1, Relaxed);
        }
    }

    /// Takes the tokens for a message. Returns `None` if it need not wait.
    fn reserve(self: &Arc<Self>, bytes: usize, now: Instant) -> Option<Pause> {
        let mut bucket = self.bucket.lock();
        let wait = bucket.reserve(bytes, now);
        (!wait.is_zero()).then(|| {
            self.delayed_messages.fetch_add(1, Relaxed);
            self.paused_connections.fetch_add(1, Relaxed);
            let generation = self.generation.load(Relaxed);
            Pause { limiter: Arc::clone(self), generation, until: now + wait, counted_until: now }
        })
    }
}

/// A connection's wait for one limiter.
#[derive(Debug)]
struct Pause {
    limiter: Arc<Limiter>,
    generation: u64,
    until: Instant,
    counted_until: Instant,
}

impl Pause {
    fn count_time(&mut self, now: Instant) {
        let elapsed = now.duration_since(std::mem::replace(&mut self.counted_until, now));
        self.limiter.paused_micros.fetch_add(u64::try_from(elapsed.as_micros()).unwrap_or(0), Relaxed);
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.limiter.paused_connections.fetch_sub(1, Relaxed);
    }
}

/// The limits of one connection, and the progress of its current message through them.
#[derive(Debug)]
pub struct Throttle {
    limiters: Vec<Arc<Limiter>>,
    /// The size of the message.
    bytes: usize,
    /// Limiters that the message has passed.
    passed: usize,
    pause: Option<Pause>,
    /// The next message has passed every limiter, so [`Self::admit`] does not count it again.
    is_paid: bool,
}

impl Throttle {
    /// Whether a message may be published now. If not, offer it again once [`Self::resume`] returns `None`.
    #[inline(never)]
    pub fn admit(&mut self, bytes: usize) -> bool {
        self.prepay(bytes);
        std::mem::take(&mut self.is_paid)
    }

    /// Counts the next message, unless that has already happened.
    pub fn prepay(&mut self, bytes: usize) {
        if !self.is_paid && !self.is_paused() {
            self.bytes = bytes;
            self.resume();
        }
    }

    /// Whether the message has to wait.
    pub fn is_paused(&self) -> bool {
        self.pause.is_some()
    }

    /// Advances the message through the limits. Returns the time to wait, or `None` once it has passed them all.
    pub fn resume(&mut self) -> Option<Duration> {
        let now = clock::now();
        while let Some(limiter) = self.limiters.get(self.passed) {
            let reserved =
                self.pause.take().filter(|pause| pause.generation == limiter.generation.load(Relaxed));
            if let Some(mut pause) = reserved.or_else(|| limiter.reserve(self.bytes, now)) {
                pause.count_time(now);
                if pause.until > now {
                    return Some(self.pause.insert(pause).until - now);
                }
            }
            self.passed += 1;
        }
        (self.passed, self.is_paid) = (0, true);
        None
    }
}
