//! An account: a subject space of its own with its interest, limits and counters.

pub mod imports;
pub mod interest;
mod mappings;
mod stamps;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

pub use mappings::{Mapped, Mappings};
use parking_lot::RwLock;
pub use stamps::{Names, Stamps};

use self::imports::{Responses, StreamImport};
use self::interest::{Interest, LOOP_PREFIX};
use crate::trace::AccountTrace;

/// Name of the account of clients that authenticate into no other.
pub const GLOBAL: &str = "$G";
/// Name of the system account when the configuration names no other.
pub const SYSTEM: &str = "$SYS";

/// Limits of an account; `None` is unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limits {
    /// Client connections on this server.
    pub connections_max: Option<u32>,
    /// Leafnode connections on this server.
    pub leafnodes_max: Option<u32>,
    /// Subscriptions of one connection.
    pub subscriptions_max: Option<u32>,
    /// Bytes of one message, headers included.
    pub payload_max: Option<usize>,
}

/// Messages and bytes that crossed the account's border on this server, by direction and kind of peer.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Messages published by clients.
    pub received_messages: AtomicU64,
    /// Bytes published by clients.
    pub received_bytes: AtomicU64,
    /// Messages delivered to clients.
    pub sent_messages: AtomicU64,
    /// Bytes delivered to clients.
    pub sent_bytes: AtomicU64,
    /// Messages that came over routes.
    pub route_received_messages: AtomicU64,
    /// Bytes that came over routes.
    pub route_received_bytes: AtomicU64,
    /// Messages that went to routes.
    pub route_sent_messages: AtomicU64,
    /// Bytes that went to routes.
    pub route_sent_bytes: AtomicU64,
    /// Messages that came from leafnodes.
    pub leaf_received_messages: AtomicU64,
    /// Bytes that came from leafnodes.
    pub leaf_received_bytes: AtomicU64,
    /// Messages that went to leafnodes.
    pub leaf_sent_messages: AtomicU64,
    /// Bytes that went to leafnodes.
    pub leaf_sent_bytes: AtomicU64,
    /// Messages that came from gateways.
    pub gateway_received_messages: AtomicU64,
    /// Bytes that came from gateways.
    pub gateway_received_bytes: AtomicU64,
    /// Messages that went to gateways.
    pub gateway_sent_messages: AtomicU64,
    /// Bytes that went to gateways.
    pub gateway_sent_bytes: AtomicU64,
    /// Clients closed because they were too slow.
    pub slow_consumers: AtomicU64,
}

/// One account on this server. It is shared by all its connections.
#[derive(Debug)]
pub struct Account<S> {
    name: Box<str>,
    is_system: bool,
    /// Who subscribes to what, here and on peers.
    pub interest: Interest<S>,
    /// Replies that are owed to accounts that asked.
    pub responses: Responses<S>,
    /// Counters for monitoring.
    pub traffic: Traffic,
    /// Destination of `traceparent` traces.
    pub trace: AccountTrace,
    connections: AtomicU32,
    remote_connections: AtomicU32,
    connections_total: AtomicU64,
    connections_max: AtomicI64,
    subscriptions_max: AtomicI64,
    payload_max: AtomicI64,
    leafnodes: AtomicU32,
    remote_leafnodes: AtomicU32,
    leafnodes_max: AtomicI64,
    loop_subject: OnceLock<Box<[u8]>>,
    mappings: RwLock<Option<Arc<Mappings>>>,
    has_mappings: AtomicBool,
    stamps: RwLock<Option<Arc<Stamps>>>,
    has_stamps: AtomicBool,
    name_tag: RwLock<Box<str>>,
}

/// How an absent limit is kept in an atomic.
const UNLIMITED: i64 = -1;

impl<S> Account<S> {
    /// An account without connections and interest.
    #[must_use]
    pub fn new(name: &str, is_system: bool, limits: Limits) -> Self {
        let account = Self {
            name: name.into(),
            is_system,
            interest: Interest::default(),
            responses: Responses::default(),
            traffic: Traffic::default(),
            trace: AccountTrace::default(),
            connections: AtomicU32::new(0),
            remote_connections: AtomicU32::new(0),
            connections_total: AtomicU64::new(0),
            connections_max: AtomicI64::new(UNLIMITED),
            subscriptions_max: AtomicI64::new(UNLIMITED),
            payload_max: AtomicI64::new(UNLIMITED),
            leafnodes: AtomicU32::new(0),
            remote_leafnodes: AtomicU32::new(0),
            leafnodes_max: AtomicI64::new(UNLIMITED),
            loop_subject: OnceLock::new(),
            mappings: RwLock::default(),
            has_mappings: AtomicBool::new(false),
            stamps: RwLock::default(),
            has_stamps: AtomicBool::new(false),
            name_tag: RwLock::default(),
        };
        account.set_limits(limits);
        account
    }

    /// Name as configured.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The name in the account's JWT, or else [`Self::name`].
    pub fn name_tag(&self) -> String {
        let tag = self.name_tag.read();
        if tag.is_empty() { self.name.to_string() } else { tag.to_string() }
    }

    /// Sets the name from the account's JWT.
    pub fn set_name_tag(&self, tag: &str) {
        *self.name_tag.write() = tag.into();
    }

    /// Is this the server's system account?
    pub fn is_system(&self) -> bool {
        self.is_system
    }

    /// Replaces the limits, as a reload does; what exceeds them now is the caller's to close.
    pub fn set_limits(&self, limits: Limits) {
        self.connections_max.store(limits.connections_max.map_or(UNLIMITED, i64::from), Relaxed);
        self.leafnodes_max.store(limits.leafnodes_max.map_or(UNLIMITED, i64::from), Relaxed);
        self.subscriptions_max.store(limits.subscriptions_max.map_or(UNLIMITED, i64::from), Relaxed);
        let payload = limits.payload_max.map_or(UNLIMITED, |max| i64::try_from(max).unwrap_or(i64::MAX));
        self.payload_max.store(payload, Relaxed);
    }

    /// Sets the number of connections on other servers, which count towards the limit.
    pub fn set_remote_connections(&self, count: u32) {
        self.remote_connections.store(count, Relaxed);
    }

    /// The active limits. Connections and leafnodes on other servers are subtracted from theirs.
    pub fn limits(&self) -> Limits {
        let connections_max = u32::try_from(self.connections_max.load(Relaxed)).ok();
        Limits {
            connections_max: connections_max
                .map(|max| max.saturating_sub(self.remote_connections.load(Relaxed))),
            leafnodes_max: u32::try_from(self.leafnodes_max.load(Relaxed))
                .ok()
                .map(|max| max.saturating_sub(self.remote_leafnodes.load(Relaxed))),
            subscriptions_max: u32::try_from(self.subscriptions_max.load(Relaxed)).ok(),
            payload_max: usize::try_from(self.payload_max.load(Relaxed)).ok(),
        }
    }

    /// What is published to some subjects goes to others; `None` if nothing does.
    pub fn mappings(&self) -> Option<Arc<Mappings>> {
        self.mappings.read().clone()
    }

    /// Whether there are any, without a lock.
    #[inline]
    pub fn has_mappings(&self) -> bool {
        self.has_mappings.load(Relaxed)
    }

    /// Replaces the mappings, and tells leafnodes their sources. Clients read them when they are bound.
    pub fn set_mappings(&self, mappings: Mappings) {
        let mut active = self.mappings.write();
        mappings.sources().for_each(|source| self.interest.offer(&self.name, source, true));
        for source in active.iter().flat_map(|old| old.sources()) {
            self.interest.offer(&self.name, source, false);
        }
        self.has_mappings.store(!mappings.is_empty(), Relaxed);
        *active = (!mappings.is_empty()).then(|| Arc::new(mappings));
    }

    /// The account's stamps, or `None` if their header is an ordinary one here.
    pub fn stamps(&self) -> Option<Arc<Stamps>> {
        self.stamps.read().clone()
    }

    /// Whether there are any, without a lock.
    #[inline]
    pub fn has_stamps(&self) -> bool {
        self.has_stamps.load(Relaxed)
    }

    /// Replaces the stamps. Clients read them when they are bound.
    pub fn set_stamps(&self, stamps: Option<Stamps>) {
        let mut active = self.stamps.write();
        self.has_stamps.store(stamps.is_some(), Relaxed);
        *active = stamps.map(Arc::new);
    }

    /// Adds the interest that only leafnodes are told: the loop detection subject, which ends in `unique`, and with
    /// gateways the subjects of routed replies. Only the first call has an effect.
    pub fn prepare_for_leafnodes(&self, unique: impl FnOnce() -> String, has_gateways: bool) {
        self.loop_subject.get_or_init(|| {
            let subject = [LOOP_PREFIX, unique().as_bytes()].concat();
            self.interest.offer(&self.name, &subject, true);
            if has_gateways {
                self.interest.offer(&self.name, b"_GR_.>", true);
            }
            subject.into()
        });
    }

    /// Whether this is the account's own loop detection subject. A leafnode that announces it closes a loop.
    pub fn is_loop_subject(&self, subject: &[u8]) -> bool {
        self.loop_subject.get().is_some_and(|own| **own == *subject)
    }

    /// Counts a new leafnode connection in, unless the account has reached its limit.
    pub fn try_connect_leafnode(&self) -> bool {
        let max = self.limits().leafnodes_max;
        let admit = |count| max.is_none_or(|max| count < max).then_some(count + 1);
        self.leafnodes.try_update(Relaxed, Relaxed, admit).is_ok()
    }

    /// Counts a leafnode connection out that `try_connect_leafnode` had counted in.
    pub fn disconnect_leafnode(&self) {
        let before = self.leafnodes.fetch_sub(1, Relaxed);
        assert!(before > 0, "account {} has fewer leafnodes than closed", self.name);
    }

    /// Leafnode connections on this server.
    pub fn leafnodes(&self) -> u32 {
        self.leafnodes.load(Relaxed)
    }

    /// Sets the number of leafnode connections on other servers, which count towards the limit.
    pub fn set_remote_leafnodes(&self, count: u32) {
        self.remote_leafnodes.store(count, Relaxed);
    }

    /// Puts other imports of streams in the place of those that were.
    pub fn set_streams(&self, imports: Vec<Arc<StreamImport<S>>>)
    where
        S: Clone + PartialEq,
    {
        self.interest.set_streams(imports);
    }

    /// Counts a new connection in, unless the account is full.
    pub fn try_connect(&self) -> bool {
        let max = self.limits().connections_max;
        let admitted = self
            .connections
            .try_update(Relaxed, Relaxed, |count| max.is_none_or(|max| count < max).then_some(count + 1));
        if admitted.is_ok() {
            self.connections_total.fetch_add(1, Relaxed);
        }
        admitted.is_ok()
    }

    /// Counts a connection out that `try_connect` had counted in.
    pub fn disconnect(&self) {
        let before = self.connections.fetch_sub(1, Relaxed);
        assert!(before > 0, "account {} has fewer connections than closed", self.name);
    }

    /// Connections now.
    pub fn connections(&self) -> u32 {
        self.connections.load(Relaxed)
    }

    /// Connections since the start.
    pub fn connections_total(&self) -> u64 {
        self.connections_total.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_admitted_up_to_the_limit() {
        let limits = Limits { connections_max: Some(2), ..Limits::default() };
        let account = Account::<u32>::new("A", false, limits);
        assert!(account.try_connect());
        assert!(account.try_connect());
        assert!(!account.try_connect());
        account.disconnect();
        assert!(account.try_connect());
        assert_eq!((account.connections(), account.connections_total()), (2, 3));
    }

    #[test]
    fn a_limit_of_zero_admits_nobody_and_none_everybody() {
        let account =
            Account::<u32>::new("A", false, Limits { connections_max: Some(0), ..Limits::default() });
        assert!(!account.try_connect());
        account.set_limits(Limits::default());
        assert!(account.try_connect());
        assert_eq!(account.limits(), Limits::default());
    }
}
