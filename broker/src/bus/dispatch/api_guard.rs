//! Applies a requester's permissions to the contents of JetStream API requests.
//!
//! A consumer is refused if its creator may not publish to its dead-letter subject, and a consumer or backup if its
//! deliver subject would not be a permitted reply subject.
//! The server publishes dead letters with its own rights. Only the server where a request enters knows the
//! requester's permissions, so the check runs there, whichever server, cluster or domain holds the stream. The
//! consumers of a backup arrive later and compressed, so a restore request takes the permissions along instead.
//! So does `PROBLEMS`, whose answer must show only what the requester may read, and a request that replays or
//! discards dead letters. That one also reads them, so it needs the permission to get the stream's messages.
//! A request about a consumer's jobs is refused if a deny rule keeps the requester from pulling them.

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::decode::{self, Mode};
use api::jetstream::publish_scope::PublishScope;
use api::jetstream::request::{CreateConsumerRequest, Snapshot};
use api::jetstream::response::{Body, ConsumerCreate, Response, StreamRestore, StreamSnapshot};
use api::jetstream::staging::{Imported, ImportedConsumer};
use api::jetstream::{dead_letters, job_requests};
use routing::permission::Permissions;
use routing::session::client::is_reserved_subject;
use serde::Deserialize;

use super::Dispatch;
use crate::bus::rights::{Confined, Restricted, imports_service, is_inbox_of, leads_to, scope_of};
use crate::bus::{Account, Message, Origin, Sink};

/// The requests that bring a consumer's configuration or a deliver subject, or need the requester's permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Endpoint {
    Create,
    Import,
    Restore,
    Snapshot,
    Problems,
    DeleteMessage,
    Jobs,
}

impl Endpoint {
    #[inline(never)]
    fn of(subject: &[u8]) -> Option<Self> {
        let paths: [(&[u8], Self); 8] = [
            (b"API.CONSUMER.CREATE.", Self::Create),
            (b"API.CONSUMER.DURABLE.CREATE.", Self::Create),
            (b"API.STREAM.IMPORT.", Self::Import),
            (b"API.STREAM.RESTORE.", Self::Restore),
            (b"API.STREAM.SNAPSHOT.", Self::Snapshot),
            (b"API.PROBLEMS", Self::Problems),
            (b"API.STREAM.MSG.DELETE.", Self::DeleteMessage),
            (b"API.CONSUMER.JOBS.", Self::Jobs),
        ];
        let rest = subject.strip_prefix(b"$JS.")?;
        let after_domain = rest.splitn(2, |byte| *byte == b'.').nth(1).unwrap_or_default();
        let found = paths.iter().find(|(path, _)| rest.starts_with(path) || after_domain.starts_with(path));
        found.map(|(_, endpoint)| *endpoint)
    }
}

/// The one kind of import that has a consumer. Decoding any other fails at its first key.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum ConsumerImport {
    Consumer(ImportedConsumer),
}

/// Whether a user may create any stream, but neither publish nor fetch messages, like the operator's. It configures
/// consumers for others, and `republish` already lets it send a stream's messages to any subject.
fn is_provisioner(permissions: &Permissions) -> bool {
    let Some(allow) = &permissions.publish.allow else { return false };
    let is_management = |subject: &[u8]| {
        (subject.starts_with(b"$JS.API.") || subject.starts_with(b"$SRV."))
            && !subject::overlaps(subject, b"$JS.API.CONSUMER.MSG.NEXT.>")
    };
    permissions.publish.deny.is_empty()
        && allow.any_covering(b"$JS.API.STREAM.CREATE.*", |_| true)
        && allow.iter().all(|entry| is_management(&entry.subject))
}

/// Whether a message needs [`Dispatch::guard_dead_letters`]. It is cheap enough for the publish path.
#[inline]
pub(in crate::bus) fn needs_guard(subject: &[u8], message: &Message<'_>) -> bool {
    message.reply.is_some() && subject.starts_with(b"$JS.") && Endpoint::of(subject).is_some()
}

impl Dispatch<'_> {
    /// Checks a request on its way to the API subject `to`. `exporter` is set when it is about to cross a service
    /// import; this account must then import the dead-letter subject from there too, under the same name.
    #[cold]
    pub(in crate::bus) fn guard_dead_letters(&mut self, to: &[u8], exporter: Option<&Account>) -> Confined {
        let body = &self.message.payload[self.message.header_len..];
        // The API reads each body with the same decoder, and refuses one that fails here.
        match Endpoint::of(to) {
            Some(Endpoint::Create) => match decode::decode::<CreateConsumerRequest>(body, Mode::Lenient) {
                Ok(request) if !self.may_deliver_to(&request.config.deliver_subject, to, exporter) => {
                    let code = ErrorCode::CONSUMER_INVALID_DELIVER_SUBJECT;
                    self.refuse_delivery::<ConsumerCreate>(code, &request.config.deliver_subject)
                }
                Ok(request) => {
                    match self.check::<ConsumerCreate>(&request.config.dead_letter_subject, exporter) {
                        Confined::Unchanged => self.check::<ConsumerCreate>(
                            request.config.dead_letter_subject_in_metadata(),
                            exporter,
                        ),
                        refused => refused,
                    }
                }
                Err(_) => Confined::Unchanged,
            },
            Some(Endpoint::Import) => match serde_json::from_slice(body) {
                Ok(ConsumerImport::Consumer(consumer)) => {
                    self.check::<Imported>(consumer.config.requested_dead_letter_subject(), exporter)
                }
                Err(_) => Confined::Unchanged,
            },
            Some(Endpoint::Restore) => {
                let imported = exporter.map(|exporter| self.imported_scope(exporter));
                self.add_scopes(&Vec::from_iter(self.publisher_scope(false).into_iter().chain(imported)))
            }
            Some(Endpoint::Snapshot) => match decode::decode::<Snapshot>(body, Mode::Lenient) {
                Ok(Snapshot { deliver_subject, .. })
                    if !self.may_deliver_to(&deliver_subject, to, exporter) =>
                {
                    self.refuse_delivery::<StreamSnapshot>(
                        ErrorCode::SNAPSHOT_DELIVER_SUBJECT_INVALID,
                        &deliver_subject,
                    )
                }
                _ => Confined::Unchanged,
            },
            Some(Endpoint::Problems) => self.add_scopes(&self.api_scopes(to, "PROBLEMS", exporter)),
            Some(Endpoint::DeleteMessage) => self.guard_letter_removal(to, exporter),
            Some(Endpoint::Jobs) => self.guard_jobs(),
            None => Confined::Unchanged,
        }
    }

    /// A user who may not pull jobs must not see or cancel them either. One who may not acknowledge them must not cancel them.
    fn guard_jobs(&mut self) -> Confined {
        // An import or a domain may have renamed the API.
        let sent_to = String::from_utf8_lossy(self.message.subject);
        let Some((prefix, path)) = sent_to.split_once("CONSUMER.JOBS.") else { return Confined::Unchanged };
        let names = Vec::from_iter(path.split('.').skip(1).take(2)).join(".");
        let pulls = [prefix, "$JS.API."].map(|prefix| format!("{prefix}CONSUMER.MSG.NEXT.{names}"));
        let ack = path.starts_with("CANCEL.").then(|| format!("$JS.ACK.{names}.1.1.1.1.1"));
        let deny = self.publisher_scope(true).unwrap_or_default().deny;
        let scope = PublishScope { deny, ..PublishScope::all() };
        let Some(denied) = pulls.iter().chain(&ack).find(|own| !scope.permits(own)) else {
            return Confined::Unchanged;
        };
        let problem = format_args!("is not permitted: a deny rule of the requester covers {denied}");
        self.refuse::<job_requests::Page>(ErrorCode::JOB_REQUEST_INVALID.because(problem))
    }

    /// Whether the requester may have a stream's messages sent to a subject of the stream's account.
    fn may_deliver_to(&self, subject: &str, to: &[u8], exporter: Option<&Account>) -> bool {
        let subject = subject.as_bytes();
        // The API refuses an invalid subject.
        if !subject::is_literal(subject) || self.may_create_stream(to, exporter) {
            return true;
        }
        let may_reply_to = |local: &[u8]| {
            Restricted::of(self.bus, self.origin, |user| user.may_reply_to(local)).unwrap_or(true)
        };
        let Some(exporter) = exporter else { return may_reply_to(subject) };
        (imports_service(self.account, exporter, subject) && self.may_publish(subject))
            || (is_inbox_of(self.bus, (self.account, exporter), subject)
                && self.account.imported_as(exporter, subject).iter().all(|local| may_reply_to(local)))
    }

    /// Whether the requester may create the stream that the request is about. It could then `republish` to any subject.
    fn may_create_stream(&self, to: &[u8], exporter: Option<&Account>) -> bool {
        let Some(local) = create_request_for(if exporter.is_some() { self.routed_by } else { to }) else {
            return false;
        };
        let is_imported = |exporter: &Account| {
            let services = self.account.interest.plan(&local).1.services;
            create_request_for(to)
                .is_some_and(|to| services.iter().any(|own| leads_to(own, exporter, (&local, &to))))
        };
        Restricted::of(self.bus, self.origin, |user| user.may_publish(&local)).unwrap_or(true)
            && exporter.is_none_or(is_imported)
    }

    fn refuse_delivery<T: Body>(&mut self, code: ErrorCode, subject: &str) -> Confined {
        let description = format!(
            "deliver subject {subject:?} is not permitted: use an inbox, or a subject that the requester may publish to"
        );
        self.refuse::<T>(ApiError { description, ..code.into() })
    }

    /// Checks a `STREAM.MSG.DELETE` request if it is about dead letters, and gives it at least one scope.
    fn guard_letter_removal(&mut self, to: &[u8], exporter: Option<&Account>) -> Confined {
        let block = &self.message.payload[..self.message.header_len];
        if codec::header::find(block, dead_letters::HEADER.as_bytes()).is_none() {
            return Confined::Unchanged;
        }
        // An import may have renamed the API.
        let sent_to = String::from_utf8_lossy(if exporter.is_some() { self.message.subject } else { to });
        let path = &sent_to[sent_to.rfind("STREAM.MSG.DELETE.").unwrap_or(0)..];
        let [get, get_path] = [&sent_to, path].map(|own| own.replacen("MSG.DELETE.", "MSG.GET.", 1));
        let is_permitted = match self.origin {
            Origin::Client(_) if exporter.is_none() => {
                self.api_scopes(to, path, None).iter().all(|scope| scope.permits_request(&get_path))
            }
            _ => self.may_publish(get.as_bytes()),
        };
        let is_reachable =
            exporter.is_none() || !self.account.interest.plan(get.as_bytes()).1.services.is_empty();
        if get == sent_to || !is_permitted || !is_reachable {
            let needed = if get == sent_to { "STREAM.MSG.GET" } else { &get_path };
            let problem = format_args!("is not permitted: the requester may not send {needed} requests");
            return self
                .refuse::<dead_letters::Page>(ErrorCode::DEAD_LETTER_REQUEST_INVALID.because(problem));
        }
        let mut scopes = vec![self.publisher_scope(false).unwrap_or_else(PublishScope::all)];
        scopes.extend(exporter.map(|exporter| self.imported_scope(exporter)));
        self.add_scopes(&scopes)
    }

    /// Answers the request with an error if its publisher may not publish to the subject.
    fn check<T: Body>(&mut self, subject: &str, exporter: Option<&Account>) -> Confined {
        let problem = if !subject::is_valid(subject.as_bytes()) {
            return Confined::Unchanged;
        } else if !self.may_publish(subject.as_bytes()) {
            "is not permitted: the requester may not publish to it"
        } else if exporter
            .is_some_and(|exporter| !imports_service(self.account, exporter, subject.as_bytes()))
        {
            "is not permitted: the requester's account must import it as a service from the stream's account"
        } else {
            return Confined::Unchanged;
        };
        self.refuse::<T>(
            ErrorCode::CONSUMER_DEAD_LETTER_SUBJECT_INVALID.because(format_args!("{subject:?} {problem}")),
        )
    }

    fn refuse<T: Body>(&mut self, error: ApiError) -> Confined {
        let Ok(answer) = api::json::to_vec(&Response::<T>::failed(error)) else {
            unreachable!("plain data has a JSON form")
        };
        if let Some(reply) = self.message.reply {
            self.publish_in(self.account, reply, &answer);
        }
        Confined::Refused
    }

    /// The limits on the API requests that the publisher could send beside `to`, which ends in `path`. A client
    /// always gets one.
    fn api_scopes(&self, to: &[u8], path: &str, exporter: Option<&Account>) -> Vec<PublishScope> {
        let prefix = String::from_utf8_lossy(to).trim_end_matches(path).to_owned();
        let under = |prefixes: &[&str], scope| PublishScope {
            api_prefixes: prefixes.iter().map(|own| own.to_string()).collect(),
            ..scope
        };
        let all_but = |deny| PublishScope { deny, ..PublishScope::all() };
        let mut scopes = match self.origin {
            Origin::Client(client) => {
                let own = self.publisher_scope(true).unwrap_or_else(PublishScope::all);
                match client
                    .binding()
                    .and_then(|binding| binding.domain_aliases(&self.bus.options()).is_own(to))
                {
                    Some(true) => vec![under(&[&prefix, "$JS.API."], own)],
                    Some(false) => {
                        vec![under(&["$JS.API."], all_but(own.deny.clone())), under(&[&prefix], own)]
                    }
                    None => vec![under(&[&prefix], own)],
                }
            }
            // The rules of a leafnode's users and remotes are not known here.
            _ => vec![PublishScope::default()],
        };
        scopes.extend(exporter.map(|exporter| under(&[&prefix], self.imported_scope(exporter))));
        scopes
    }

    /// Adds limits to the request's headers.
    fn add_scopes(&mut self, scopes: &[PublishScope]) -> Confined {
        if scopes.is_empty() {
            return Confined::Unchanged;
        }
        let (block, body) = self.message.payload.split_at(self.message.header_len);
        let mut payload = scopes.iter().fold(block.to_vec(), |block, scope| scope.add_to(&block));
        let payload_max = self.bus.options().limits.max_payload as usize;
        // Other servers close a link that exceeds `max_payload`.
        if payload.len() + body.len() > payload_max {
            payload = PublishScope::default().add_to(block);
        }
        let header_len = payload.len();
        payload.extend_from_slice(body);
        if payload.len() > payload_max {
            let error = ErrorCode::STREAM_RESTORE.because("the request is too large; raise max_payload");
            return self.refuse::<StreamRestore>(error);
        }
        Confined::Scoped { payload, header_len }
    }

    /// `None` if the publisher has no publish rules.
    fn publisher_scope(&self, with_api: bool) -> Option<PublishScope> {
        match self.origin {
            Origin::Client(client) => match client.binding() {
                Some(binding) => scope_of(&binding.permissions.as_ref()?.publish, with_api),
                None => Some(PublishScope::default()),
            },
            origin => scope_of(&origin.leaf()?.permissions()?.receive, with_api),
        }
    }

    /// The subjects that this account imports as services from `exporter`, under the same name.
    fn imported_scope(&self, exporter: &Account) -> PublishScope {
        let mut imports = Vec::new();
        self.account.interest.for_each(|subscription| {
            imports.extend(matches!(subscription.sink, Sink::Import(_)).then(|| Arc::clone(subscription)));
        });
        // A mapping may redirect any of the subjects that a wildcard covers.
        let is_whole = |pattern: &[u8]| !(exporter.has_mappings() && subject::has_wildcard(pattern));
        imports.retain(|import| {
            is_whole(&import.subject) && leads_to(import, exporter, (&import.subject, &import.subject))
        });
        let allow = imports.iter().filter_map(|import| str::from_utf8(&import.subject).ok());
        PublishScope { allow: allow.map(str::to_owned).collect(), ..PublishScope::default() }
    }

    fn may_publish(&self, subject: &[u8]) -> bool {
        let is_permitted = match self.origin {
            Origin::Client(client) => client.binding().is_some_and(|binding| {
                binding
                    .permissions
                    .as_ref()
                    .is_none_or(|permissions| permissions.can_publish(subject) || is_provisioner(permissions))
            }),
            origin => origin.leaf().is_none_or(|leaf| leaf.permits(|rules| rules.may_publish(subject))),
        };
        is_permitted && !is_reserved_subject(subject, self.account.is_system())
    }
}

/// The request that creates the stream which `request` is about, under the same API prefix.
fn create_request_for(request: &[u8]) -> Option<Vec<u8>> {
    let paths: [&[u8]; 3] = [b"CONSUMER.CREATE.", b"CONSUMER.DURABLE.CREATE.", b"STREAM.SNAPSHOT."];
    let found = paths.iter().filter_map(|path| Some((memchr::memmem::find(request, path)?, path.len())));
    let (at, len) = found.min()?;
    Some([&request[..at], b"STREAM.CREATE.", subject::tokens(&request[at + len..]).next()?].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_endpoint_that_sets_a_consumers_configuration_is_checked() {
        for (subject, expected) in [
            ("$JS.API.CONSUMER.CREATE.S", Some(Endpoint::Create)),
            ("$JS.API.CONSUMER.CREATE.S.c.filter.x", Some(Endpoint::Create)),
            ("$JS.API.CONSUMER.DURABLE.CREATE.S.c", Some(Endpoint::Create)),
            ("$JS.hub.API.CONSUMER.CREATE.S.c", Some(Endpoint::Create)),
            ("$JS.API.API.CONSUMER.DURABLE.CREATE.S.c", Some(Endpoint::Create)),
            ("$JS.API.STREAM.IMPORT.S", Some(Endpoint::Import)),
            ("$JS.hub.API.STREAM.RESTORE.S", Some(Endpoint::Restore)),
            ("$JS.API.CONSUMER.MSG.NEXT.S.c", None),
            ("$JS.", None),
        ] {
            assert_eq!(Endpoint::of(subject.as_bytes()), expected, "{subject}");
        }
    }
}
