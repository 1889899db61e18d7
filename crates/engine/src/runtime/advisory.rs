//! Publishes advisories and metrics. They are serialised only if someone subscribes to them.

use std::ops::RangeInclusive;

use api::jetstream::advisory::{self, Action, Kind};
use jetstream::effect::Advisory;
use serde::Serialize;
use store::stream::Damage;

use crate::base::clock::api_time;
use crate::base::health::{Fault, Report};
use crate::base::host::Outgoing;
use crate::base::message::Outbound;
use crate::runtime::shared::Shared;
use crate::storage::set_aside::SetAsideCopy;

/// Publishes on `$JS.EVENT.<subject>`.
pub(crate) fn publish<T: Kind + Serialize>(
    shared: &Shared,
    outgoing: &mut Outgoing,
    account: &str,
    subject: &str,
    body: T,
) {
    let subject = format!("$JS.EVENT.{subject}");
    if !outgoing.has_interest(account, subject.as_bytes()) {
        return;
    }
    let advisory = advisory::Advisory::new(shared.unique_id(), api_time(shared.now().wall), body);
    let Ok(payload) = api::json::to_vec(&advisory) else { unreachable!("plain data has a JSON form") };
    outgoing.send(account, &Outbound::new(subject.as_bytes(), b"", &payload));
}

/// Publishes in the system account, if there is one.
pub(crate) fn publish_system<T: Kind + Serialize>(
    shared: &Shared,
    outgoing: &mut Outgoing,
    subject: &str,
    body: T,
) {
    if let Some(account) = &shared.config.system_account {
        publish(shared, outgoing, account, subject, body);
    }
}

/// Publishes in an account and in the system account. Only the second copy names the account.
pub(crate) fn publish_twice<T: Kind + Serialize>(
    shared: &Shared,
    outgoing: &mut Outgoing,
    account: &str,
    subject: &str,
    body: impl Fn(String) -> T,
) {
    publish(shared, outgoing, account, subject, body(String::new()));
    publish_system(shared, outgoing, subject, body(account.to_owned()));
}

/// Publishes an advisory from a stream's state machine.
pub(crate) fn from_stream(shared: &Shared, outgoing: &mut Outgoing, account: &str, advisory: Advisory) {
    macro_rules! consumer_event {
        ($prefix:literal, $body:ident) => {{
            let mut body = $body;
            body.domain = shared.domain();
            let subject = format!("{}.{}.{}", $prefix, body.stream, body.consumer);
            publish(shared, outgoing, account, &subject, body)
        }};
    }
    match advisory {
        Advisory::Consumer(body) if body.action == Action::Create => {
            consumer_event!("ADVISORY.CONSUMER.CREATED", body)
        }
        Advisory::Consumer(body) => consumer_event!("ADVISORY.CONSUMER.DELETED", body),
        Advisory::Paused(body) => consumer_event!("ADVISORY.CONSUMER.PAUSE", body),
        Advisory::Pinned(body) => consumer_event!("ADVISORY.CONSUMER.PINNED", body),
        Advisory::Unpinned(body) => consumer_event!("ADVISORY.CONSUMER.UNPINNED", body),
        Advisory::MaxDeliveries(body) => consumer_event!("ADVISORY.CONSUMER.MAX_DELIVERIES", body),
        Advisory::Naked(body) => consumer_event!("ADVISORY.CONSUMER.MSG_NAKED", body),
        Advisory::Terminated(body) => consumer_event!("ADVISORY.CONSUMER.MSG_TERMINATED", body),
        Advisory::Acked(body) => consumer_event!("METRIC.CONSUMER.ACK", body),
        Advisory::DeadLetterFailed(body) => consumer_event!("ADVISORY.CONSUMER.DEAD_LETTER_FAILED", body),
        Advisory::BatchAbandoned(mut body) => {
            body.domain = shared.domain();
            let subject = format!("ADVISORY.STREAM.BATCH_ABANDONED.{}", body.stream);
            publish(shared, outgoing, account, &subject, body);
        }
    }
}

/// Announces that a stream was created, updated or deleted.
pub(crate) fn stream_action(
    shared: &Shared,
    outgoing: &mut Outgoing,
    account: &str,
    stream: &str,
    action: Action,
) {
    let verb = match action {
        Action::Create => "CREATED",
        Action::Delete => "DELETED",
        Action::Modify => "UPDATED",
    };
    let body = advisory::StreamAction { stream: stream.to_owned(), action, domain: shared.domain() };
    publish(shared, outgoing, account, &format!("ADVISORY.STREAM.{verb}.{stream}"), body);
}

/// Publishes the faults that have had no advisory yet.
pub(crate) fn new_faults(shared: &Shared, outgoing: &mut Outgoing) {
    for report in shared.health.take_unpublished() {
        fault(shared, outgoing, report);
    }
}

/// Publishes a fault in the stream's account and in the system account.
pub(crate) fn fault(shared: &Shared, outgoing: &mut Outgoing, report: Report) {
    let (verb, damage, is_full) = match report.fault {
        Fault::Damaged(damage) => ("DAMAGED", damage, false),
        Fault::Quarantined(reason) => ("QUARANTINED", Damage::somewhere(reason.to_string()), false),
        Fault::Lost(failure) | Fault::Failed(failure) => {
            ("FAILED", Damage::somewhere(failure.reason.to_string()), failure.is_full)
        }
    };
    let subject = match &*report.stream {
        "" => format!("ADVISORY.SERVER.LOG_{verb}"),
        stream => format!("ADVISORY.STREAM.{verb}.{stream}"),
    };
    let (first_seq, last_seq) = damage.sequences.map_or((0, 0), RangeInclusive::into_inner);
    let body = advisory::StorageFault {
        server: shared.config.server_name.clone(),
        account: report.account.to_string(),
        stream: report.stream.to_string(),
        file: damage.file,
        first_seq,
        last_seq,
        reason: damage.reason,
        domain: shared.domain(),
    };
    if !report.account.is_empty() {
        publish(shared, outgoing, &report.account, &subject, body.clone());
    }
    publish_system(shared, outgoing, &subject, body);
    if is_full {
        out_of_space(shared, outgoing, &report.stream);
    }
}

/// Tells the stream's account and the system account about a copy that was set aside.
pub(crate) fn set_aside(shared: &Shared, outgoing: &mut Outgoing, copy: SetAsideCopy) {
    let subject = format!("ADVISORY.STREAM.SET_ASIDE.{}", copy.stream);
    let body = advisory::StorageFault {
        server: shared.config.server_name.clone(),
        account: copy.account.clone(),
        stream: copy.stream,
        file: copy.id,
        first_seq: 0,
        last_seq: 0,
        reason: copy.reason,
        domain: shared.domain(),
    };
    publish(shared, outgoing, &copy.account, &subject, body.clone());
    publish_system(shared, outgoing, &subject, body);
}

/// Announces that the volume is full, once per run. `stream` is empty if no stream has failed.
pub(crate) fn out_of_space(shared: &Shared, outgoing: &mut Outgoing, stream: &str) {
    if shared.health.note_full() {
        let body = advisory::ServerOutOfSpace {
            server: shared.config.server_name.clone(),
            server_id: shared.config.server_id.clone(),
            stream: stream.to_owned(),
            cluster: shared.cluster.load().name.clone(),
            domain: shared.domain(),
        };
        publish_system(shared, outgoing, "ADVISORY.SERVER.OUT_OF_STORAGE", body);
    }
}
