//! Applies a user's permissions to what a message asks the server to do: its reply subject and its headers.
//!
//! Only the server where a message enters knows the user, so it decides. Only the stream knows what a header means for
//! it, so a header that exceeds the sender's rights does not stop the message: the message gets a [`PublishScope`],
//! and the stream refuses it. An import is a sender too, whose rights are the subjects that it imports.

use api::jetstream::publish_scope::PublishScope;
use jetstream::dead_letter::without_conditions;
use protocol::peer::{ack_reply, server_reply};
use routing::imports::{Import, ServiceImport};
use routing::permission::{PatternList, Permissions, Rules};
use routing::random::Random;
use routing::reach::{self, Reach};

use super::{Account, Bus, Message, Origin, Sink, Subscription, domain_aliases, inboxes};
use crate::base::clock;

/// The number of headers that name a subject. A block with more repeats them.
const NAMED_MAX: usize = 4;

/// A local client or leafnode whose user may not publish to every subject.
#[derive(Debug, Clone, Copy)]
pub struct Restricted<'a> {
    /// The bus that it is connected to.
    pub bus: &'a Bus,
    /// The account that it has logged in to.
    pub account: &'a Account,
    /// Its connection.
    pub origin: Origin<'a>,
    /// Its user's permissions.
    pub permissions: &'a Permissions,
}

impl Restricted<'_> {
    /// Calls `check` if the origin is such a connection.
    pub(super) fn of<T>(bus: &Bus, origin: Origin<'_>, check: impl FnOnce(Restricted<'_>) -> T) -> Option<T> {
        let binding = origin.client().and_then(|client| client.binding());
        let (account, permissions) = match (&binding, origin.leaf()) {
            (Some(binding), _) => (&binding.account, binding.permissions.as_deref()?),
            (None, leaf) => (&leaf?.account, leaf?.restrictions()?),
        };
        permissions.restricts_publishing().then(|| check(Restricted { bus, account, origin, permissions }))
    }

    pub(super) fn may_publish(self, literal: &[u8]) -> bool {
        if literal.starts_with(b"$JS.") {
            domain_aliases(&self.bus.options(), self.account.name()).can_publish(self.permissions, literal)
        } else {
            self.permissions.can_publish(literal)
        }
    }

    /// Whether the user may have messages sent to a subject: it may publish there, or the subject is its inbox.
    #[inline]
    pub(super) fn may_reply_to(self, literal: &[u8]) -> bool {
        let may_subscribe = self.permissions.can_subscribe(literal, None);
        (may_subscribe && literal.starts_with(inboxes::PREFIX))
            || self.may_publish(literal)
            || self.has_other_inbox(literal, may_subscribe)
    }

    /// The same for the reply subject of one message, which may also pass on a request that `allow_responses` lets the
    /// connection answer. That uses up one response.
    #[inline]
    pub fn takes_reply(self, literal: &[u8]) -> bool {
        self.may_reply_to(literal)
            || match self.origin.client() {
                Some(client) => client
                    .binding()
                    .and_then(|binding| binding.responses.clone())
                    .is_some_and(|open| open.take(clock::now(), literal)),
                None => self.origin.leaf().is_some_and(|leaf| leaf.takes_response(literal)),
            }
    }

    #[inline(never)]
    fn has_other_inbox(self, literal: &[u8], may_subscribe: bool) -> bool {
        let is_own = |subscription: &Subscription| {
            let is_here = match (self.origin.leaf(), &subscription.leaf) {
                (Some(leaf), Some(behind)) => !behind.is_shadow() && behind.belongs_to(&leaf.origin),
                _ => self.origin.client_id() == Some(subscription.sink.id()),
            };
            // After a reconnect, the previous server still announces the client's inbox.
            is_here || (may_subscribe && inboxes::is_generated(&subscription.subject))
        };
        // A queue group may be all that the user is allowed on a deliver subject.
        let allow = self.permissions.subscribe.allow.as_ref();
        let may_receive = may_subscribe || allow.is_some_and(|allow| allow.any_covering(literal, |_| true));
        (may_receive || literal.starts_with(inboxes::PREFIX))
            && self.bus.is_private(self.account, literal, is_own)
    }

    /// Limits the headers of the user's message to its permissions.
    #[inline]
    pub fn confine(self, message: &Message<'_>) -> Confined {
        if !needs_scope(message) {
            return Confined::Unchanged;
        }
        let permissions = self.permissions;
        let permits = |reach: Reach<'_>| match reach {
            Reach::Stream => false,
            Reach::Write(subject) => self.may_publish(subject),
            Reach::Copy(subject) => self.may_publish(subject) && !permissions.subscribe.denies(subject, None),
            Reach::Compare(pattern) => {
                permissions.can_publish_all(pattern)
                    || (permissions.can_subscribe(pattern, None)
                        && permissions.delivery_filter(pattern, None).is_none())
            }
        };
        confine(self.bus, message, permits, || scope_of(&permissions.publish, true).unwrap_or_default())
    }
}

/// A message after a check of what it asks the server to do.
#[derive(Debug)]
pub enum Confined {
    /// It is within the sender's rights.
    Unchanged,
    /// It continues with this payload, whose headers are changed.
    Scoped {
        /// Headers and body.
        payload: Vec<u8>,
        /// Length of the headers.
        header_len: usize,
    },
    /// It goes no further: it has been answered, or would exceed `max_payload` with a scope.
    Refused,
}

impl Confined {
    /// The message to deliver in place of the checked one.
    #[inline]
    pub fn admit<'a>(&'a self, message: Message<'a>) -> Option<Message<'a>> {
        match self {
            Self::Unchanged => Some(message),
            Self::Scoped { payload, header_len } => {
                Some(Message { payload, header_len: *header_len, ..message })
            }
            Self::Refused => None,
        }
    }
}

/// A consumer's delivery needs none: a stream takes no instruction from it, and a mirror must get it unchanged.
#[inline]
fn needs_scope(message: &Message<'_>) -> bool {
    reach::is_in(message.headers())
        && !message.reply.is_some_and(|reply| reply.starts_with(ack_reply::PREFIX))
}

/// Adds a scope unless `permits` accepts every header. Only a roll-up of all subjects needs the `whole` scope, which
/// subscribers of the subject see too.
#[cold]
fn confine(
    bus: &Bus,
    message: &Message<'_>,
    permits: impl Fn(Reach<'_>) -> bool,
    whole: impl FnOnce() -> PublishScope,
) -> Confined {
    let (block, body) = message.payload.split_at(message.header_len);
    let named = Vec::from_iter(
        reach::all(block).filter_map(|reach| Some((reach, reach.subject()?))).take(NAMED_MAX + 1),
    );
    let (permitted, denied): (Vec<_>, Vec<_>) = named.iter().partition(|(reach, _)| permits(*reach));
    let scope = if named.len() > NAMED_MAX || !named.iter().all(|(_, subject)| subject::is_valid(subject)) {
        PublishScope::default()
    } else if !denied.is_empty() {
        let texts = |list: Vec<&(Reach<'_>, &[u8])>| {
            Vec::from_iter(list.iter().map(|(_, subject)| String::from_utf8_lossy(subject).into_owned()))
        };
        PublishScope { allow: texts(permitted), deny: texts(denied), ..PublishScope::default() }
    } else if reach::all(block).any(|reach| reach == Reach::Stream) {
        whole()
    } else {
        return Confined::Unchanged;
    };
    // Other servers close a link that exceeds `max_payload`.
    let fits = |headers: &Vec<u8>| headers.len() + body.len() <= bus.options().limits.max_payload as usize;
    match [scope, PublishScope::default()].iter().map(|scope| scope.add_to(block)).find(fits) {
        Some(headers) => Confined::Scoped { header_len: headers.len(), payload: [&headers, body].concat() },
        None => {
            tracing::error!(
                "Dropping a message on {:?}: max_payload leaves no room for the check of its headers",
                String::from_utf8_lossy(message.subject)
            );
            Confined::Refused
        }
    }
}

/// Limits the headers of a request to the subjects that `importer` imports as services from `exporter`. `first` is the
/// request's origin, unless it has crossed another import.
#[inline]
pub(super) fn confine_request(
    bus: &Bus,
    message: &Message<'_>,
    (importer, exporter): (&Account, &Account),
    first: Option<Origin<'_>>,
) -> Confined {
    if !needs_scope(message) {
        return Confined::Unchanged;
    }
    // Headers name the exporter's subjects. Earlier checks took them for the importer's, so they say nothing about a
    // subject that the import renames.
    let rules = first.map(|origin| Restricted::of(bus, origin, |user| user.permissions.clone()));
    let counts = |service: &ServiceImport<Sink>| {
        let is_open = |rules: &Option<Permissions>| {
            rules.as_ref().is_none_or(|own| own.can_publish_all(service.local()))
        };
        is_from(service, exporter) && (service.keeps_subjects() || rules.as_ref().is_some_and(is_open))
    };
    let is_local = |named: &[u8]| {
        importer.interest.has_match(named, |own| {
            service_of(own).is_some_and(|service| service.keeps_subjects() && counts(service))
        })
    };
    // This spares most schedules the walk over the account's imports.
    let mut named = reach::all(message.headers()).map(Reach::subject);
    if named
        .by_ref()
        .take(NAMED_MAX)
        .all(|own| own.is_some_and(|own| subject::is_literal(own) && is_local(own)))
        && named.next().is_none()
    {
        return Confined::Unchanged;
    }
    let mut imported = Vec::new();
    importer.interest.for_each_service(|own| {
        imported.extend(
            service_of(own).filter(|service| counts(service)).map(|service| service.subject().into()),
        );
    });
    confine_to(bus, message, &imported)
}

/// Limits the headers of a message to the subjects that `importer` imports as streams from `exporter`, under the same name.
///
/// A stream import leaves the reply subject as it is, so that names a subject of the importing account. It is removed
/// unless the exporter has a right to it.
#[inline]
pub(super) fn confine_stream<'a>(
    bus: &Bus,
    message: Message<'a>,
    (importer, exporter): (&Account, &Account),
) -> (Message<'a>, Confined) {
    let is_permitted = |reply: &&[u8]| {
        server_reply::matches(reply)
            || is_inbox_of(bus, (exporter, importer), reply)
            || imports_service(exporter, importer, reply)
    };
    let message = Message { reply: message.reply.filter(is_permitted), ..message };
    if !needs_scope(&message) {
        // A dead letter is an ordinary message for an account whose confirmation cannot come back.
        let is_one_way =
            |_: &_| !message.reply.is_some_and(|reply| imports_service(importer, exporter, reply));
        let copy = without_conditions(message.headers()).filter(is_one_way).map(|headers| Confined::Scoped {
            header_len: headers.len(),
            payload: [&headers, &message.payload[message.header_len..]].concat(),
        });
        return (message, copy.unwrap_or(Confined::Unchanged));
    }
    (message, confine_to(bus, &message, &importer.streams_from(exporter)))
}

/// Whether a subject of `host` is an inbox of the account `guest`.
pub(super) fn is_inbox_of(bus: &Bus, (guest, host): (&Account, &Account), literal: &[u8]) -> bool {
    // A subject that the guest imports is its inbox. Its interest on other servers cannot be told from the host's.
    if literal.starts_with(inboxes::PREFIX) || !guest.imported_as(host, literal).is_empty() {
        return !bus.is_stored(host, literal);
    }
    bus.is_private(host, literal, |own| service_of(own).is_some_and(|service| is_from(service, guest)))
}

/// Whether `importer` imports a subject as a service from `exporter`, under the same name.
pub(super) fn imports_service(importer: &Account, exporter: &Account, literal: &[u8]) -> bool {
    importer.interest.plan(literal).1.services.iter().any(|own| leads_to(own, exporter, (literal, literal)))
}

/// Whether the subscription is a service import that forwards the subject `from` to `exporter` as `to`.
pub(super) fn leads_to(subscription: &Subscription, exporter: &Account, (from, to): (&[u8], &[u8])) -> bool {
    service_of(subscription).is_some_and(|service| {
        is_from(service, exporter)
            && service.target(exporter, from, &mut Random::new(0)).as_deref() == Some(to)
    })
}

fn is_from(service: &ServiceImport<Sink>, exporter: &Account) -> bool {
    service.exporter().is_some_and(|account| std::ptr::eq(&*account, exporter))
}

/// Limits the headers of an imported service's response to its own subject. A stream takes no instruction from the
/// response to a direct get, which must stay as it is.
#[inline]
pub(super) fn confine_response(bus: &Bus, message: &Message<'_>) -> Confined {
    let is_copy =
        || message.reply.is_none() && codec::header::find(message.headers(), b"Nats-Stream").is_some();
    if !needs_scope(message) || is_copy() {
        return Confined::Unchanged;
    }
    confine_to(bus, message, &[])
}

fn confine_to(bus: &Bus, message: &Message<'_>, patterns: &[Box<[u8]>]) -> Confined {
    let permits = |reach: Reach<'_>| {
        reach.subject().is_some_and(|named| patterns.iter().any(|pattern| subject::is_subset(named, pattern)))
    };
    let allow = || patterns.iter().filter_map(|own| str::from_utf8(own).ok()).map(str::to_owned).collect();
    confine(bus, message, permits, || PublishScope { allow: allow(), ..PublishScope::default() })
}

/// The service import that a subscription stands for.
pub(super) fn service_of(subscription: &Subscription) -> Option<&ServiceImport<Sink>> {
    let Sink::Import(import) = &subscription.sink else { return None };
    if let Import::Service(service) = &**import { Some(service) } else { None }
}

/// `None` if the rules allow everything.
pub(super) fn scope_of(rules: &Rules, with_api: bool) -> Option<PublishScope> {
    // A dead-letter subject is UTF-8, and never starts with `$JS.`.
    let texts = |patterns: &PatternList| {
        let texts = patterns.iter().filter_map(|pattern| str::from_utf8(&pattern.subject).ok());
        Vec::from_iter(texts.filter(|text| with_api || !text.starts_with("$JS.")).map(str::to_owned))
    };
    let (allow, deny) = (rules.allow.as_ref().map(texts), texts(&rules.deny));
    (allow.is_some() || !deny.is_empty()).then(|| PublishScope {
        allow: allow.unwrap_or_else(|| vec![">".to_owned()]),
        deny,
        ..PublishScope::default()
    })
}
