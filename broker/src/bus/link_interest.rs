//! Interest on links of every kind: what the peer announces, and what it is told.
//!
//! A link's table holds exactly the subscriptions that it has in the accounts, so detaching removes all of them.
//! The lock order is that table, then an account's interest, then the outbound buffer.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use routing::interest::{Announce, Audience, LOOP_PREFIX, LeafOrigin, Line, NO_CLUSTER, Reach};
use routing::leaf_permission::LeafPermissions;
use routing::permission::Permissions;

use super::InterestKey;
use super::{Account, Bus, Direction, Kind, Leafnode, Link, Sink, Subscription};
use crate::base::memory_limit;

/// Lines on routes and gateways may be this many times `max_control_line`, and those of leafnodes half as long.
pub const CONTROL_LINE_FACTOR: usize = 16;
/// Most subscriptions that one peer may announce on one connection.
const SUBSCRIPTIONS_MAX: usize = 10_000_000;
/// Bytes by which changes of interest may exceed `max_pending`. A client that leaves ends all its subscriptions at
/// once, however fast the peer reads.
const INTEREST_BURST_MAX: u64 = 64 << 20;
/// The age up to which a leafnode connection is taken for the cause of a loop.
const NEW_LINK_AGE_MAX: Duration = Duration::from_secs(30);

/// The arguments of `RS+`, `RS-`, `LS+` or `LS-`.
#[derive(Debug, Clone, Copy)]
pub struct Remote<'a> {
    /// On a route, the cluster of the leafnode that is interested.
    pub origin: Option<&'a [u8]>,
    /// Subject, wildcards allowed.
    pub subject: &'a [u8],
    /// Queue group.
    pub queue: Option<&'a [u8]>,
}

/// The reason why a peer's interest was not added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejected {
    /// The leafnode connection closes a loop.
    Loop,
    /// The link's permissions do not allow it.
    Denied,
    /// The peer has too many subscriptions.
    Limit,
    /// The subject is not valid.
    InvalidSubject,
}

impl Link {
    /// Adds the peer's interest, or updates the `weight` of a queue group. The caller must flush its publisher.
    pub fn subscribe(
        self: &Arc<Self>,
        account: &Arc<Account>,
        remote: &Remote<'_>,
        weight: u32,
    ) -> Result<(), Rejected> {
        let Remote { subject, queue, .. } = *remote;
        let key = self.key(account, remote);
        // Locked first, so that a change of permissions either refuses this subscription or finds it.
        let mut interest = self.interest.lock();
        let (is_allowed, max) = match &self.kind {
            Kind::Route => (self.may_export(subject), usize::MAX),
            Kind::Leafnode(leaf) if self.closes_loop(leaf, subject) => return Err(Rejected::Loop),
            Kind::Leafnode(leaf) => (
                leaf.permits(|permissions| permissions.accepts_interest(subject, queue)),
                leaf.subscriptions_max(),
            ),
            Kind::Gateway(gateway) => (gateway.direction == Direction::Outbound, usize::MAX),
        };
        if !is_allowed {
            return Err(Rejected::Denied);
        }
        if self.is_detached.load(Relaxed) {
            return Ok(());
        }
        if let Some((account, subscription)) = interest.get(&key) {
            if queue.is_some() {
                account.interest.set_weight(account.name(), subscription, weight);
            }
            return Ok(());
        }
        if interest.len() >= max.min(SUBSCRIPTIONS_MAX) {
            return Err(Rejected::Limit);
        }
        let subscription = Arc::new(self.subscription(remote, weight));
        account.interest.insert(account.name(), &subscription).map_err(|_| Rejected::InvalidSubject)?;
        interest.insert(key, (Arc::clone(account), subscription));
        Ok(())
    }

    /// Whether the peer announces this server's loop detection subject, or a new peer one that has arrived by another
    /// path. If the latter were passed on, it would return to its server over a healthy link and close that.
    fn closes_loop(&self, leaf: &Leafnode, subject: &[u8]) -> bool {
        if !subject.starts_with(LOOP_PREFIX) || subject::has_wildcard(subject) {
            return false;
        }
        let is_other_path = |known: &Subscription| {
            let (Sink::Link(link), Some(origin)) = (&known.sink, &known.leaf) else { return false };
            if link.out.is_closing() {
                return false;
            }
            // A cluster is never told its own interest, so no subject returns between two that dial each other.
            if origin.belongs_to(&leaf.origin) {
                return (origin.reach == Reach::Upstream) != (leaf.origin.reach == Reach::Upstream);
            }
            // A leafnode without a name behind a route may be this one, which has just failed over.
            let is_identified = origin.reach != Reach::Routed || !origin.cluster.is_empty();
            link.id < self.id && is_identified && !leaf.is_isolated()
        };
        let is_new = self.started.elapsed() < NEW_LINK_AGE_MAX;
        leaf.account.is_loop_subject(subject)
            || (is_new && leaf.account.interest.has_exact(subject, is_other_path))
    }

    /// Removes the peer's interest. The caller must flush its publisher.
    pub fn unsubscribe(&self, account: &Account, remote: &Remote<'_>) {
        let mut interest = self.interest.lock();
        if let Some((account, subscription)) = interest.remove(&self.key(account, remote)) {
            account.interest.remove(account.name(), &subscription);
        }
    }

    fn subscription(self: &Arc<Self>, remote: &Remote<'_>, weight: u32) -> Subscription {
        let (sink, queue) = (Sink::Link(Arc::clone(self)), remote.queue.map(|name| (name, weight)));
        match (&self.kind, remote.origin) {
            (Kind::Route, None) => Subscription::route(sink, remote.subject, queue),
            (Kind::Route, Some(cluster)) => {
                let cluster = if cluster == NO_CLUSTER { b"" } else { cluster };
                let origin = Arc::new(LeafOrigin::new(cluster, 0, Reach::Routed));
                Subscription::leaf(sink, remote.subject, queue, origin)
            }
            (Kind::Leafnode(leaf), _) => {
                Subscription::leaf(sink, remote.subject, queue, Arc::clone(&leaf.origin))
            }
            (Kind::Gateway(_), _) => Subscription::gateway(sink, remote.subject, queue),
        }
    }

    fn key(&self, account: &Account, remote: &Remote<'_>) -> InterestKey {
        InterestKey {
            // An older peer names no origin when it unsubscribes.
            origin: remote.origin.filter(|_| self.agreement.origin_unsub).map(Into::into),
            account: account.name().as_bytes().into(),
            subject: remote.subject.into(),
            queue: remote.queue.map(Into::into),
        }
    }
}

impl Bus {
    /// Sends a link the interest that its kind and role allow, and every change from now on.
    pub fn attach(&self, link: &Arc<Link>) {
        self.attach_with(link, Arc::clone(link) as _);
    }

    /// Like [`Self::attach`], for an `announce` that wraps the link's own.
    pub fn attach_with(&self, link: &Arc<Link>, announce: Arc<dyn Announce>) {
        let factor = if link.leafnode().is_some() { CONTROL_LINE_FACTOR / 2 } else { CONTROL_LINE_FACTOR };
        link.line_max.store(self.options().limits.max_control_line as usize * factor, Relaxed);
        link.queue_flushes_in(&self.unflushed);
        match &link.kind {
            Kind::Route => {
                for account in
                    self.accounts.everywhere().iter().filter(|account| link.carries(account.name()))
                {
                    account.interest.attach(account.name(), Arc::clone(&announce));
                }
            }
            Kind::Leafnode(leaf) => {
                leaf.account.prepare_for_leafnodes(|| self.event_id(), self.options().gateway.is_some());
                leaf.account.interest.attach_as(leaf.account.name(), leaf.audience(), announce);
            }
            Kind::Gateway(gateway) if gateway.direction == Direction::Inbound => {
                self.accounts.attach_everywhere(Audience::Gateway, announce);
            }
            Kind::Gateway(_) => self.replies.add_gateway(link),
        }
        let allowed = link.out.limits().pending_max.saturating_add(interest_burst_max());
        link.interest_backlog_max.store(allowed.saturating_add(link.out.pending()), Relaxed);
        link.out.flush();
        link.set_ready();
        self.flush_interest();
    }

    /// Stops telling a link of interest, and removes all of its own. Idempotent.
    pub fn detach(&self, link: &Link) {
        match &link.kind {
            Kind::Leafnode(leaf) => leaf.account.interest.detach(link.id),
            Kind::Gateway(gateway) if gateway.direction == Direction::Outbound => {
                self.replies.remove_gateway(link)
            }
            Kind::Route | Kind::Gateway(_) => self.accounts.detach_everywhere(link.id),
        }
        let mut interest = link.interest.lock();
        link.is_detached.store(true, Relaxed);
        for (account, subscription) in std::mem::take(&mut *interest).values() {
            account.interest.remove(account.name(), subscription);
        }
        drop(interest);
        self.flush_interest();
    }

    /// Replaces the permissions of an attached route. It announces or withdraws the local interest that they affect,
    /// and drops the peer's interest that they forbid.
    pub fn set_route_permissions(&self, link: &Link, permissions: Option<Arc<Permissions>>) {
        link.are_permissions_changing.store(true, Relaxed);
        let old = link.set_permissions(permissions);
        self.replay_route(link, |account, line| {
            let was_allowed = old.as_ref().is_none_or(|old| old.can_publish(line.subject));
            match (was_allowed, link.may_import(line.subject)) {
                (false, true) => link.write_interest(account, line),
                (true, false) => link.write_interest(account, Line { count: 0, ..line }),
                _ => {}
            }
        });
        link.are_permissions_changing.store(false, Relaxed);
        link.interest.lock().retain(|key, (account, subscription)| {
            let is_allowed = link.may_export(&key.subject);
            if !is_allowed {
                account.interest.remove(account.name(), subscription);
            }
            is_allowed
        });
        self.flush_interest();
    }

    /// Announces all interest on a route again.
    pub fn repeat_interest(&self, link: &Link) {
        self.replay_route(link, |account, Line { origin, subject, queue, count }| {
            link.leaf_interest(account, origin, subject, queue, count);
        });
        self.flush_interest();
    }

    /// Visits the interest that a route carries, with the name of its account.
    fn replay_route(&self, link: &Link, visit: impl Fn(&str, Line<'_>)) {
        for account in self.accounts.everywhere().iter().filter(|account| link.carries(account.name())) {
            account.interest.replay(link.id, |line| visit(account.name(), line), || {});
        }
    }

    /// Replaces the permissions of an attached leafnode, and announces or withdraws the interest that they affect.
    pub fn set_leaf_permissions(&self, link: &Link, permissions: Option<Arc<LeafPermissions>>) {
        let Some(leaf) = link.leafnode() else { return };
        let (old, new) = (leaf.permissions(), permissions.clone());
        let update = |line: Line<'_>| {
            let allows = |rules: &Option<Arc<LeafPermissions>>| {
                rules.as_ref().is_none_or(|rules| rules.may_announce(line.subject, line.queue))
            };
            if allows(&old) != allows(&new) {
                let count = if allows(&new) { line.count } else { 0 };
                link.write_interest(leaf.account.name(), Line { count, origin: b"", ..line });
            }
        };
        leaf.account.interest.replay(link.id, update, || leaf.set_permissions(permissions));
        self.flush_interest();
    }
}

fn interest_burst_max() -> usize {
    let bytes =
        memory_limit::detect().map_or(INTEREST_BURST_MAX, |memory| INTEREST_BURST_MAX.min(memory / 16));
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
