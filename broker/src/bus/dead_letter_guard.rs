//! Refuses a consumer whose creator may not publish to its dead-letter subject.
//!
//! The server publishes dead letters with its own rights. Only the server where a request enters knows the
//! requester's permissions, so the check runs there, whichever server, cluster or domain holds the stream.

use api::error::jetstream::ErrorCode;
use api::jetstream::decode::{self, Mode};
use api::jetstream::request::CreateConsumerRequest;
use api::jetstream::response::{ConsumerCreate, Response};
use routing::imports::Import;
use routing::random::Random;
use routing::session::client::is_reserved_subject;

use super::dispatch::Dispatch;
use super::{Account, Message, Origin, Sink, Subscription};

/// Whether a message needs [`Dispatch::refuses_dead_letters`]. It is cheap enough for the publish path.
#[inline]
pub(super) fn may_create_consumer(subject: &[u8], message: &Message<'_>) -> bool {
    message.reply.is_some() && subject.starts_with(b"$JS.") && is_consumer_create(subject)
}

#[inline(never)]
fn is_consumer_create(subject: &[u8]) -> bool {
    let rest = &subject[b"$JS.".len()..];
    let after_domain = rest.splitn(2, |byte| *byte == b'.').nth(1).unwrap_or_default();
    [rest, after_domain].iter().any(|path| {
        path.starts_with(b"API.CONSUMER.CREATE.") || path.starts_with(b"API.CONSUMER.DURABLE.CREATE.")
    })
}

impl Dispatch<'_> {
    /// Answers a request to create or update a consumer with an error, if its publisher may not publish to the
    /// dead-letter subject. `exporter` is set when the request is about to cross a service import; this account
    /// must then import the dead-letter subject from there too, under the same name.
    #[cold]
    pub(super) fn refuses_dead_letters(&mut self, exporter: Option<&Account>) -> bool {
        let Message { reply, header_len, payload, .. } = self.message;
        // The API reads the body with the same decoder, and refuses one that fails here.
        let request = decode::decode::<CreateConsumerRequest>(&payload[header_len..], Mode::Lenient);
        let (Some(reply), Ok(request)) = (reply, request) else { return false };
        let subject = request.config.dead_letter_subject;
        let problem = if !subject::is_valid(subject.as_bytes()) {
            return false;
        } else if !self.may_publish(subject.as_bytes()) {
            "is not permitted: the requester may not publish to it"
        } else if exporter.is_some_and(|exporter| !self.imports_service(exporter, subject.as_bytes())) {
            "is not permitted: the requester's account must import it as a service from the stream's account"
        } else {
            return false;
        };
        let error =
            ErrorCode::CONSUMER_DEAD_LETTER_SUBJECT_INVALID.because(format_args!("{subject:?} {problem}"));
        let Ok(answer) = api::json::to_vec(&Response::<ConsumerCreate>::failed(error)) else {
            unreachable!("plain data has a JSON form")
        };
        self.publish_in(self.account, reply, &answer);
        true
    }

    fn may_publish(&self, subject: &[u8]) -> bool {
        let is_permitted = match self.origin {
            Origin::Client(client) => client.binding().is_some_and(|binding| {
                binding.permissions.as_ref().is_none_or(|permissions| permissions.can_publish(subject))
            }),
            origin => origin.leaf().is_none_or(|leaf| leaf.permits(|rules| rules.may_publish(subject))),
        };
        is_permitted && !is_reserved_subject(subject, self.account.is_system())
    }

    fn imports_service(&self, exporter: &Account, subject: &[u8]) -> bool {
        let leads_there = |subscription: &Subscription| {
            let Sink::Import(import) = &subscription.sink else { return false };
            let Import::Service(service) = &**import else { return false };
            service.exporter().is_some_and(|account| std::ptr::eq(&*account, exporter))
                && service.target(exporter, subject, &mut Random::new(0)).as_deref() == Some(subject)
        };
        self.account.interest.plan(subject).1.services.iter().any(|subscription| leads_there(subscription))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_endpoint_that_sets_a_consumers_configuration_is_checked() {
        for (subject, expected) in [
            ("$JS.API.CONSUMER.CREATE.S", true),
            ("$JS.API.CONSUMER.CREATE.S.c.filter.x", true),
            ("$JS.API.CONSUMER.DURABLE.CREATE.S.c", true),
            ("$JS.hub.API.CONSUMER.CREATE.S.c", true),
            ("$JS.API.API.CONSUMER.DURABLE.CREATE.S.c", true),
            ("$JS.API.CONSUMER.MSG.NEXT.S.c", false),
            ("$JS.", false),
        ] {
            assert_eq!(is_consumer_create(subject.as_bytes()), expected, "{subject}");
        }
    }
}
