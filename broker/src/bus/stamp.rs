//! Decides which [stamp](protocol::stamp) a message has when it enters an account.
//!
//! **Invariant.** In an account with [`Stamps`], only a server writes the header. A message from a client, an untrusted
//! link or an import loses it on every subject. So the copies that the server makes within the account, such as those of
//! streams, schedules and dead letters, need no check.

use std::borrow::Cow;
use std::sync::Arc;

use protocol::stamp::{self, Login};
use routing::account::Stamps;

use super::{Account, Binding, Bus, Confined, Kind, Link, Message, Origin};

impl Binding {
    /// The user and the name for stamps. A callout service may admit a client without checking the name that it claims.
    pub fn verified_names(&self) -> (&str, &str) {
        let claimed = self.jwt.as_ref().map_or("", |jwt| &jwt.claims.name);
        match self.login {
            Login::Callout => (claimed, ""),
            _ => (self.user.as_deref().unwrap_or_default(), self.token_subject.as_deref().unwrap_or(claimed)),
        }
    }

    /// The stamp of this login.
    #[inline]
    pub fn stamp(&self) -> &Arc<str> {
        self.stamp.get_or_init(|| {
            let (user, name) = self.verified_names();
            stamp::encode(self.account.name(), user, name, self.login).into()
        })
    }
}

/// Whether a subject has a CR. Streams copy subjects into headers, where some clients take that for the end of a line.
#[inline]
pub fn breaks_lines(subject: &[u8], reply: Option<&[u8]>) -> bool {
    let has_return = |text: &[u8]| memchr::memchr(b'\r', text).is_some();
    has_return(subject) || reply.is_some_and(has_return)
}

/// The message without the sender's stamps and malformed headers.
#[inline]
pub fn cleaned(message: &Message<'_>) -> Confined {
    let Some(mut payload) = stamp::clean(message.headers()) else { return Confined::Unchanged };
    let header_len = payload.len();
    payload.extend_from_slice(&message.payload[message.header_len..]);
    Confined::Scoped { payload, header_len }
}

/// The message with this stamp in place of the sender's. It gets none if that would make it exceed `size_max`.
fn replaced(message: &Message<'_>, to: &[u8], stamp: Option<&str>, size_max: usize) -> Confined {
    if breaks_lines(to, None) || breaks_lines(message.subject, message.reply) {
        return Confined::Refused;
    }
    let Some(stamp) = stamp else { return cleaned(message) };
    let (block, body) = message.payload.split_at(message.header_len);
    let mut payload = Vec::with_capacity(message.payload.len() + stamp.len() + 2 * stamp::NAME.len());
    stamp::put(&mut payload, stamp::clean(block).as_deref().unwrap_or(block), stamp);
    let header_len = payload.len();
    if header_len + body.len() > size_max {
        return cleaned(message);
    }
    payload.extend_from_slice(body);
    Confined::Scoped { payload, header_len }
}

/// A leafnode closes a connection that brings a larger message.
fn size_max(bus: &Bus, account: &Account) -> usize {
    account.limits().payload_max.unwrap_or(usize::MAX).min(bus.options().limits.max_payload as usize)
}

/// A consumer's delivery has two subjects, and a source stores it under the one that does not route it.
fn covers(stamps: &Stamps, message: &Message<'_>, routed_by: &[u8]) -> bool {
    stamps.covers(routed_by) || (message.subject != routed_by && stamps.covers(message.subject))
}

/// The kind and the name by which stamps and the lists of trusted links know a link.
fn identity(link: &Link) -> (Login, &str) {
    match &link.kind {
        Kind::Leafnode(leaf) => (Login::Leafnode, &leaf.stamp_name),
        Kind::Route => (Login::Route, &link.agreement.peer_name),
        Kind::Gateway(gateway) => (Login::Gateway, &gateway.name),
    }
}

fn of_link(account: &Account, link: &Link) -> String {
    let (login, name) = identity(link);
    stamp::encode(account.name(), name, "", login)
}

/// The account's stamps, unless it has none or trusts those of the link.
pub(super) fn unless_trusted(account: &Account, link: &Link) -> Option<Arc<Stamps>> {
    account.stamps().filter(|stamps| {
        let trusted = match &link.kind {
            Kind::Leafnode(_) => &stamps.leafnodes,
            Kind::Route => &stamps.routes,
            Kind::Gateway(_) => &stamps.gateways,
        };
        !link.agreement.keeps_stamps && !trusted.contains(identity(link).1)
    })
}

/// Checks a message that has come over a link, after mappings.
#[inline(never)]
pub(super) fn from_link(
    bus: &Bus,
    (account, link): (&Account, &Link),
    message: &Message<'_>,
    routed_by: &[u8],
) -> Confined {
    let Some(stamps) = unless_trusted(account, link) else { return Confined::Unchanged };
    let stamp = covers(&stamps, message, routed_by).then(|| of_link(account, link));
    replaced(message, routed_by, stamp.as_deref(), size_max(bus, account))
}

/// Checks a message that a stream import or the response of a service brings to `to` in the importing account.
#[inline]
pub(super) fn from_exporter(
    bus: &Bus,
    (exporter, importer): (&Account, &Account),
    is_shared: bool,
    message: &Message<'_>,
    to: &[u8],
) -> Confined {
    if !exporter.has_stamps() && !importer.has_stamps() {
        return Confined::Unchanged;
    }
    if is_shared && exporter.has_stamps() && stamp::find(message.headers()).is_some() {
        return Confined::Unchanged;
    }
    let is_covered = importer.stamps().is_some_and(|stamps| covers(&stamps, message, to));
    let stamp = is_covered.then(|| stamp::encode(exporter.name(), "", "", Login::Import));
    replaced(message, to, stamp.as_deref(), size_max(bus, importer))
}

/// The sender of a request, as the exporting account may know it.
#[derive(Debug, Clone, Copy)]
pub struct Sender<'a> {
    /// The first account of the chain of imports if all of them share, and else the last importer.
    pub account: &'a str,
    /// Whether every import of the chain has `share`.
    pub is_shared: bool,
    /// Where the request entered this server.
    pub origin: Origin<'a>,
}

impl Sender<'_> {
    /// The stamp that a request has in the exporting account. `verified` is the one in the importing account.
    ///
    /// The importer sets `share`, and its administrator can restore messages with any header. So a stamp passes only if
    /// it names the sender's own account.
    pub fn stamp<'v>(self, verified: Option<&'v str>, is_covered: bool) -> Option<Cow<'v, str>> {
        let passed = verified.filter(|own| self.is_shared && stamp::names_account(own, self.account));
        let unknown = || stamp::encode(self.account, "", "", Login::Import);
        passed.map(Cow::Borrowed).or_else(|| is_covered.then(|| self.own().unwrap_or_else(unknown).into()))
    }

    fn own(self) -> Option<String> {
        let is_sender = |account: &Account| self.is_shared && account.name() == self.account;
        match self.origin {
            Origin::Client(client) => {
                client.binding().filter(|own| is_sender(&own.account)).map(|own| own.stamp().to_string())
            }
            Origin::Leafnode(link) => {
                link.leafnode().filter(|own| is_sender(&own.account)).map(|own| of_link(&own.account, link))
            }
            Origin::Route(_) | Origin::Gateway(_) | Origin::Internal => None,
        }
    }
}

/// Checks a request that a service import brings to `to` in the exporting account. Like `Nats-Request-Info`, its stamp
/// has no limit: otherwise a tenant could avoid it by the size of its message.
#[inline]
pub(super) fn from_importer(
    (importer, exporter): (&Account, &Account),
    sender: Sender<'_>,
    message: &Message<'_>,
    to: &[u8],
) -> Confined {
    if !exporter.has_stamps() && !importer.has_stamps() {
        return Confined::Unchanged;
    }
    let verified = stamp::find(message.headers()).filter(|_| importer.has_stamps());
    let is_covered = exporter.stamps().is_some_and(|stamps| covers(&stamps, message, to));
    replaced(message, to, sender.stamp(verified, is_covered).as_deref(), usize::MAX)
}
