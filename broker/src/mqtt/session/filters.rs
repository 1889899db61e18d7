//! A filter's subscriptions on the bus, and the reasons to refuse a filter.

use std::sync::Arc;

use api::error::jetstream::ErrorCode;
use protocol::mqtt::{Filter, Reason};
use routing::session::client::{SubscribeError, Subscribed};

use super::context::{Context, shared};
use crate::bus::{MqttOptions, Sink, Subscription};
use crate::mqtt::close::quoted;
use crate::mqtt::group::Group;
use crate::mqtt::requests::StoreError;
use crate::mqtt::sid::sids;

const CONSUMERS_REMEDY: &str = "; raise jetstream.limits.default_max_consumers, or the max_consumers of the account or the stream if it has one";

/// Why a filter is refused: the code for the client, and the text for the log.
#[derive(Debug)]
pub(super) struct Refused(pub(super) Reason, pub(super) String);

impl Refused {
    /// Separates JetStream's refusal of a consumer, as at the account's `max_consumers`, from its failure.
    pub(super) fn of_storage(outcome: Result<(), StoreError>) -> Result<Option<Self>, StoreError> {
        match outcome {
            Err(error @ StoreError::Refused { .. })
                if !error.is_transient() && !error.is(&[ErrorCode::STREAM_NOT_FOUND]) =>
            {
                let remedy =
                    if error.is(&[ErrorCode::MAXIMUM_CONSUMERS_LIMIT]) { CONSUMERS_REMEDY } else { "" };
                Ok(Some(Self(Reason::QuotaExceeded, format!("{error}{remedy}"))))
            }
            outcome => outcome.map(|()| None),
        }
    }
}

impl From<SubscribeError> for Refused {
    fn from(error: SubscribeError) -> Self {
        let reason = match error {
            SubscribeError::Denied { .. } => Reason::NotAuthorized,
            SubscribeError::TooMany => Reason::QuotaExceeded,
            SubscribeError::InvalidSubject | SubscribeError::TooManyTokens(_) => Reason::InvalidTopicFilter,
        };
        Self(reason, error.to_string().replace(char::is_control, " "))
    }
}

/// The refused filters of consecutive packets. They share a line in the log, which a client could flood otherwise.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    first: Option<String>,
    count: usize,
}

impl Refusals {
    pub(super) fn add(&mut self, filter: &str, Refused(_, error): &Refused) {
        self.first.get_or_insert_with(|| format!("{}: {error}", quoted(filter.as_bytes())));
        self.count += 1;
    }

    pub(super) fn log(self, cx: &Context, verb: &str) {
        let Self { first: Some(first), count } = self else { return };
        let others =
            if count > 1 { format!(" ({} more filters were refused)", count - 1) } else { String::new() };
        cx.log_error(format_args!("Cannot {verb} {first}{others}"));
    }
}

/// Adds all of a filter's subscriptions to the bus, or none. With `has_consumer` they leave QoS 1 and 2
/// messages to a consumer from the start.
pub(super) fn listen(
    cx: &mut Context,
    subject: &str,
    group: Option<&Group>,
    has_consumer: bool,
    options: MqttOptions,
) -> Result<(), Refused> {
    let client = Arc::clone(&cx.client);
    // A reload replaces the binding before it takes this lock, so it either sees the subscription or its
    // permissions apply here.
    let mut subscriptions = client.subscriptions.lock();
    cx.refresh_binding();
    let (binding, server) = (&cx.binding, &cx.clients.bus().options().limits);
    let count_max = server.max_subscriptions.into_iter().chain(binding.subscriptions_max()).min();
    let limits = (count_max, server.max_sub_tokens.map(usize::from));
    let (queue, mut added) = (group.map(Group::queue), Vec::new());
    for (sid, own) in bus_subscriptions(subject, group) {
        shared(&client).set_options(sid.as_bytes(), options, &cx.mark);
        if has_consumer {
            shared(&client).set_has_consumer(sid.as_bytes(), true);
        }
        let (sink, queue) = (Sink::Client(Arc::clone(&client)), queue.as_deref().map(str::as_bytes));
        let new = Subscription::local(sink, own.as_bytes(), queue, sid.as_bytes());
        match subscriptions.add(&binding.account, new, binding.permissions.as_deref(), limits) {
            Ok(Subscribed::Added) => added.push(sid),
            Ok(Subscribed::Duplicate) => {}
            Err(SubscribeError::TooMany) if subscriptions.iter().any(|old| *old.sid == *sid.as_bytes()) => {}
            Err(error) => {
                for sid in added.iter().chain([&sid]) {
                    subscriptions.remove(&binding.account, sid.as_bytes(), None);
                    shared(&client).set_has_consumer(sid.as_bytes(), false);
                    shared(&client).set_options(sid.as_bytes(), MqttOptions::default(), "");
                }
                return Err(error.into());
            }
        }
    }
    Ok(())
}

/// Removes a subscription from the bus.
pub(super) fn stop_listening(cx: &Context, sid: &str) {
    cx.client.subscriptions.lock().remove(&cx.binding.account, sid.as_bytes(), None);
    shared(&cx.client).set_options(sid.as_bytes(), MqttOptions::default(), "");
}

pub(super) const fn options_of(filter: &Filter) -> MqttOptions {
    MqttOptions { no_local: filter.no_local, retain_as_published: filter.retain_as_published, id: filter.id }
}

/// The SID and the subject of each subscription on the bus that a filter needs.
pub(super) fn bus_subscriptions<'a>(
    subject: &'a str,
    group: Option<&Group>,
) -> impl Iterator<Item = (String, &'a str)> {
    let suffix = group.map(|group| format!(" ${}", group.token())).unwrap_or_default();
    sids(subject).map(move |(sid, own)| (sid + &suffix, own))
}
