//! Requests from a client of MQTT 5 to NATS services.
//!
//! A message with a Response Topic gets a reply subject of its own. A response to that goes to the requesting
//! connection alone, and only through one of its subscriptions, so the user's permissions cover it and no other client
//! can be made to receive it.

use std::sync::Arc;
use std::time::Instant;

use protocol::mqtt::encode::{Content, Flags};
use protocol::mqtt::headers::{Exchange, Metadata};
use protocol::mqtt::properties::Id;
use protocol::mqtt::topic;

use super::context::Context;
use crate::base::{Tally, clock};
use crate::bus::Subscription;
use crate::mqtt::mailbox::ResponseInbox;
use crate::mqtt::message::Owned;
use crate::mqtt::open_requests::{OpenRequests, Request};

/// The open requests of a connection, and the subscription for their responses.
#[derive(Debug)]
struct Requester {
    /// The reply subjects without their last token.
    prefix: String,
    subscription: Arc<Subscription>,
    open: OpenRequests,
}

/// Matches responses to the requests of a connection.
#[derive(Debug, Default)]
pub(super) struct Responses {
    /// Present while the client has open requests.
    requester: Option<Box<Requester>>,
}

impl Responses {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.requester.as_ref()?.open.deadline()
    }

    /// The reply subject for a message, if it has a Response Topic that the client could subscribe to.
    #[inline]
    pub(super) fn reply_subject(&mut self, cx: &mut Context, metadata: &Metadata) -> Option<String> {
        if metadata.properties.get().is_empty() { None } else { self.open_request(cx, metadata) }
    }

    fn open_request(&mut self, cx: &mut Context, metadata: &Metadata) -> Option<String> {
        let (properties, mut subject) = (metadata.properties.get(), Vec::new());
        topic::to_subject(properties.bytes(Id::ResponseTopic)?, &mut subject).ok()?;
        let requester = self.requester.get_or_insert_with(|| {
            // Services are commonly allowed to answer below `_INBOX`.
            let prefix = format!("_INBOX.{:032x}.", rand::random::<u128>());
            let inbox = ResponseInbox { client: Arc::clone(&cx.client), mailbox: Arc::clone(&cx.mailbox) };
            let subjects = format!("{prefix}*");
            let subscribed =
                cx.publisher.subscribe(&cx.binding.account, subjects.as_bytes(), None, Arc::new(inbox));
            let subscription = subscribed.unwrap_or_else(|_| unreachable!("the subject is valid"));
            Box::new(Requester { prefix, subscription, open: OpenRequests::new(cx.account.memory.share()) })
        });
        let correlation = properties.bytes(Id::CorrelationData).map(<[u8]>::to_vec);
        let number = requester.open.add(Request { subject, correlation }, clock::now());
        Some(format!("{}{number}", requester.prefix))
    }

    /// Sends a response with QoS 0, if the client is subscribed to the Response Topic of its request.
    pub(super) fn respond(&self, cx: &mut Context, number: u64, response: &Owned) {
        let Some(requester) = &self.requester else { return };
        if let Some(Request { subject, correlation }) = requester.open.get(number)
            && let Some(subscription) = subscription_id(cx, subject)
        {
            let exchange = Exchange::Response(correlation.as_deref());
            let (content, mut tally) =
                (Content { subject, exchange, ..response.content() }, Tally::default());
            cx.send_message(&content, Flags { subscription, ..Flags::PLAIN }, &mut tally);
            cx.count_sent(&tally);
        }
    }

    #[inline]
    pub(super) fn expire_requests(&mut self, cx: &mut Context) {
        let Some(requester) = &mut self.requester else { return };
        requester.open.expire(clock::now());
        if requester.open.deadline().is_none() {
            self.end_requests(cx);
        }
    }

    pub(super) fn end_requests(&mut self, cx: &mut Context) {
        if let Some(requester) = self.requester.take() {
            cx.publisher.unsubscribe(&cx.binding.account, &requester.subscription);
        }
    }
}

/// The identifier of an unshared subscription that gets this subject; zero if it has none.
fn subscription_id(cx: &Context, subject: &[u8]) -> Option<u32> {
    let subscriptions = cx.client.subscriptions.lock();
    let own = subscriptions.iter().find(|own| {
        own.queue.is_none()
            && subject::matches(subject, &own.subject)
            && !own.denies(subject, subject)
            && !topic::is_hidden(&own.sid, subject)
    });
    Some(cx.record.options(str::from_utf8(&own?.sid).ok()?).id)
}
