//! The state that a link has as a leafnode connection or a gateway.

use std::sync::atomic::{AtomicU8, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use routing::interest::{Audience, LeafOrigin, Reach};
use routing::leaf_permission::LeafPermissions;
use routing::permission::{Permissions, ResponseLimit, Responses};

use super::Account;
use crate::base::clock;

/// Values of `Leafnode::restricted`: the subjects for which permissions must be checked.
const NO_SUBJECTS: u8 = 0;
const RESERVED_SUBJECTS: u8 = 1;
const ALL_SUBJECTS: u8 = 2;

/// The kind of a connection between servers.
#[derive(Debug)]
pub enum Kind {
    /// Within a cluster.
    Route,
    /// Between a leafnode and its hub.
    Leafnode(Leafnode),
    /// Between clusters.
    Gateway(Gateway),
}

/// This server's role on a leafnode connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It passes on the interest and the messages of its cluster and super-cluster.
    Hub,
    /// It speaks for itself and its own leafnodes only.
    Spoke,
}

/// One leafnode connection.
#[derive(Debug)]
pub struct Leafnode {
    /// The local account.
    pub account: Arc<Account>,
    /// Its name in stamps: the verified user, or the address of a remote. It may be empty.
    pub stamp_name: Box<str>,
    pub(in crate::bus) origin: Arc<LeafOrigin>,
    is_isolated: bool,
    remote_account: OnceLock<Box<str>>,
    user: OnceLock<Box<str>>,
    permissions: RwLock<Option<Arc<LeafPermissions>>>,
    /// Lets most messages pass without the lock of `permissions`.
    restricted: AtomicU8,
    restrictions: OnceLock<Arc<Permissions>>,
    responses: OnceLock<Box<Responses>>,
    subscriptions_max: AtomicU32,
}

impl Leafnode {
    /// `remote_cluster` is empty if the peer names none. An isolated leafnode is not told the interest of others.
    pub fn new(account: Arc<Account>, role: Role, remote_cluster: &str, is_isolated: bool) -> Self {
        let reach = if role == Role::Hub { Reach::Downstream } else { Reach::Upstream };
        Self {
            account,
            stamp_name: Box::default(),
            // `Link::with_kind` fills in the connection's ID.
            origin: Arc::new(LeafOrigin::new(remote_cluster.as_bytes(), 0, reach)),
            is_isolated,
            remote_account: OnceLock::new(),
            user: OnceLock::new(),
            permissions: RwLock::default(),
            restricted: AtomicU8::new(NO_SUBJECTS),
            restrictions: OnceLock::new(),
            responses: OnceLock::new(),
            subscriptions_max: AtomicU32::new(u32::MAX),
        }
    }

    /// This server's role.
    pub fn role(&self) -> Role {
        if self.origin.reach == Reach::Upstream { Role::Spoke } else { Role::Hub }
    }

    /// The peer's cluster; empty for none.
    pub fn cluster(&self) -> &str {
        std::str::from_utf8(&self.origin.cluster).unwrap_or_default()
    }

    /// Whether the interest of other leafnodes is kept from it.
    pub fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// Records the name that the account has on the peer. Only the first name counts.
    pub fn set_remote_account(&self, name: &str) {
        if !name.is_empty() {
            self.remote_account.get_or_init(|| name.into());
        }
    }

    /// The name that the account has on the peer.
    pub fn remote_account(&self) -> Option<&str> {
        self.remote_account.get().map(|name| &**name)
    }

    /// Records the user that the peer logged in as, for services that are told their requester.
    pub fn set_user(&self, name: &str) {
        self.user.get_or_init(|| name.into());
    }

    pub(in crate::bus) fn user(&self) -> &str {
        self.user.get().map_or("", |name| name)
    }

    /// Sets the permissions before the link is attached. Afterwards use [`crate::bus::Bus::set_leaf_permissions`].
    pub fn set_permissions(&self, permissions: Option<Arc<LeafPermissions>>) {
        let mut active = self.permissions.write();
        let restricted = match &permissions {
            None => NO_SUBJECTS,
            Some(permissions) if permissions.restricts_only_reserved() => RESERVED_SUBJECTS,
            Some(_) => ALL_SUBJECTS,
        };
        self.restricted.store(restricted, Relaxed);
        *active = permissions;
    }

    /// The active permissions.
    pub fn permissions(&self) -> Option<Arc<LeafPermissions>> {
        self.permissions.read().clone()
    }

    /// Records the permissions of a user who may not publish to every subject. A change of them closes the connection.
    pub fn set_restrictions(&self, permissions: Arc<Permissions>) {
        self.restrictions.get_or_init(|| permissions);
    }

    #[inline]
    pub(in crate::bus) fn restrictions(&self) -> Option<&Permissions> {
        self.restrictions.get().map(|permissions| &**permissions)
    }

    /// Lets the peer answer the requests that it is sent, whatever its permissions. Only the first call counts.
    pub fn set_responses(&self, limit: ResponseLimit) {
        self.responses.get_or_init(|| Box::new(Responses::new(limit)));
    }

    /// Limits the number of the peer's subscriptions.
    pub fn set_subscriptions_max(&self, max: Option<u32>) {
        self.subscriptions_max.store(max.unwrap_or(u32::MAX), Relaxed);
    }

    pub(in crate::bus) fn subscriptions_max(&self) -> usize {
        self.subscriptions_max.load(Relaxed) as usize
    }

    pub(in crate::bus) fn audience(&self) -> Audience {
        Audience::Leaf { origin: Arc::clone(&self.origin), is_isolated: self.is_isolated }
    }

    /// Applies a check to the permissions, if there are any.
    pub(in crate::bus) fn permits(&self, check: impl FnOnce(&LeafPermissions) -> bool) -> bool {
        self.permissions.read().as_deref().is_none_or(check)
    }

    #[inline]
    fn is_unrestricted(&self, subject: &[u8]) -> bool {
        match self.restricted.load(Relaxed) {
            NO_SUBJECTS => true,
            RESERVED_SUBJECTS => !subject.starts_with(b"$"),
            _ => false,
        }
    }

    #[inline]
    pub(in crate::bus) fn may_send(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        self.is_unrestricted(subject) || self.permits(|permissions| permissions.may_send(subject, queue))
    }

    /// Uses up a response if only `allow_responses` permits the subject.
    #[inline]
    pub(in crate::bus) fn may_receive(&self, subject: &[u8]) -> bool {
        self.is_unrestricted(subject)
            || self.permits(|permissions| permissions.may_receive(subject))
            || self.takes_response(subject)
    }

    /// Uses up a response to the subject, if `allow_responses` has left one.
    pub(in crate::bus) fn takes_response(&self, subject: &[u8]) -> bool {
        self.responses.get().is_some_and(|responses| responses.take(clock::now(), subject))
    }

    /// Records the reply subject of a message for the peer.
    #[inline]
    pub(in crate::bus) fn note_reply(&self, reply: &[u8]) {
        if let Some(responses) = self.responses.get() {
            responses.delivered(clock::now(), reply);
        }
    }
}

/// Which side opened a gateway connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// The peer. The connection brings its messages and carries this cluster's interest.
    Inbound,
    /// This server. The connection carries its messages and brings the other cluster's interest.
    Outbound,
}

/// Knows the subjects that a gateway in optimistic mode has refused.
pub trait GatewayFilter: std::fmt::Debug + Send + Sync {
    /// Whether a message for plain subscribers should be sent. Runs on the publisher's thread.
    fn wants(&self, account: &str, subject: &[u8]) -> bool;
}

/// One gateway connection.
#[derive(Debug)]
pub struct Gateway {
    /// The other cluster's name.
    pub name: Box<str>,
    /// Which side opened it.
    pub direction: Direction,
    filter: OnceLock<Arc<dyn GatewayFilter>>,
}

impl Gateway {
    /// A connection with the cluster `name`.
    pub fn new(name: &str, direction: Direction) -> Self {
        Self { name: name.into(), direction, filter: OnceLock::new() }
    }

    /// Sets the filter of a peer in optimistic mode. Only the first call counts.
    pub fn set_filter(&self, filter: Arc<dyn GatewayFilter>) {
        self.filter.get_or_init(|| filter);
    }

    #[inline]
    pub(in crate::bus) fn wants(&self, account: &str, subject: &[u8]) -> bool {
        self.filter.get().is_none_or(|filter| filter.wants(account, subject))
    }
}
