//! The checks of a message from the client: limits, mappings and permissions.

use std::sync::Arc;

use protocol::error::CloseReason;
use protocol::mqtt::headers::{self, Metadata, PROPERTIES_BYTES_MAX};
use protocol::mqtt::{Publish, Qos, Reason, topic};
use routing::account::Mapped;

use super::context::Context;
use crate::base::clock;
use crate::bus::Binding;
use crate::mqtt::aliases::Aliases;
use crate::mqtt::close::{Close, quoted};
use crate::mqtt::message::is_reserved;
use crate::mqtt::store::Store;

/// The outcome of the checks of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Permitted,
    /// Only `allow_responses` permits it, and has counted it.
    Response,
    /// A mapping drops it.
    Lost,
    Refused(Reason),
}

/// The parts of a message that travel in headers.
#[inline(always)]
pub(super) fn metadata(cx: &Context, publish: &Publish<'_>) -> Metadata {
    let mut metadata = Metadata::default();
    if !publish.properties.is_empty() {
        metadata.properties = publish.properties.forwarded();
        metadata.start_expiry(clock::unix_millis());
    }
    if cx.marks_messages {
        metadata.sender.push_str(&cx.mark);
    }
    metadata
}

/// Checks and counts a message whose headers have `header_len` bytes, and leaves its mapped subject in `subject`.
#[inline(always)]
pub(super) fn admit(
    cx: &mut Context,
    aliases: &mut Aliases,
    publish: &Publish<'_>,
    header_len: usize,
    subject: &mut Vec<u8>,
) -> Result<Verdict, Close> {
    subject.clear();
    aliases.resolve(publish, subject)?;
    // An escape makes the subject longer than the topic.
    if subject.len() > publish.topic.len() {
        check_topic(cx, subject)?;
    }
    // The mark of a retained message does not lower the limit of MQTT 3.1.1.
    let header_len = if cx.encoder.is_5() { header_len } else { headers::plain(publish.qos).len() };
    let size = header_len + publish.payload.len();
    if size > cx.settings.payload_max
        || subject.len() > cx.settings.subject_max
        || publish.properties.as_bytes().len() > PROPERTIES_BYTES_MAX
        || (!publish.properties.is_empty() && publish.properties.disallowed().is_some())
        || (publish.qos == Qos::ExactlyOnce && cx.settings.rejects_qos_2)
    {
        return refuse(cx, publish, size, subject.len());
    }
    if cx.encoder.is_5()
        && let Some(character) = topic::disallowed(subject)
    {
        let subject = quoted(subject);
        cx.log_error(format_args!("the topic of {subject} has the character {character:?}; remove it"));
        return Ok(Verdict::Refused(Reason::InvalidTopicName));
    }
    cx.received.add(size);
    cx.publisher.count_received(&cx.binding.account, size);
    if let Some(mappings) = &cx.mappings {
        match mappings.select(subject, cx.publisher.random()) {
            Mapped::Unchanged => {}
            Mapped::To(mapped) => *subject = mapped.to_vec(),
            Mapped::Lost => return Ok(Verdict::Lost),
        }
    }
    Ok(check_permission(cx, subject))
}

/// Adds the client's stamp to a message that [`admit`] has judged, if the account lists its mapped subject.
#[inline(never)]
pub(super) fn stamp(
    cx: &Context,
    publish: &Publish<'_>,
    (subject, verdict): (&[u8], Verdict),
    metadata: &mut Metadata,
) -> Result<Verdict, Close> {
    let is_sent = matches!(verdict, Verdict::Permitted | Verdict::Response);
    if !is_sent || !cx.stamps.as_ref().is_some_and(|stamps| stamps.covers(subject)) {
        return Ok(verdict);
    }
    metadata.stamp = Some(Arc::clone(cx.binding.stamp()));
    let size = metadata.live_block(publish.qos, publish.retain).len() + publish.payload.len();
    if size > cx.settings.payload_max { refuse(cx, publish, size, 0) } else { Ok(verdict) }
}

/// Refuses an escaped topic while a server may run that would discard its messages.
pub(super) fn check_topic(cx: &Context, subject: &[u8]) -> Result<(), Close> {
    check_escapes(&cx.account.store, subject).map_err(|error| {
        Close::refuse(
            Reason::InvalidTopicName,
            format_args!("cannot publish to {}: {error}", quoted(subject)),
        )
    })
}

/// The same for the subject of a topic or a filter.
pub(super) fn check_escapes(store: &Store, subject: &[u8]) -> Result<(), String> {
    if subject.contains(&b'#') { store.require_myelin("a space, or a level '*' or '>',") } else { Ok(()) }
}

#[cold]
fn refuse(cx: &Context, publish: &Publish<'_>, size: usize, subject_len: usize) -> Result<Verdict, Close> {
    let (topic, max) = (quoted(publish.topic), cx.settings.payload_max);
    let error = if size > max {
        format!("message on {topic} has {size} bytes with its header; max_payload is {max}")
    } else if let Some(character) = publish.properties.disallowed() {
        format!("message on {topic} has the character {character:?} in a property; remove or escape it")
    } else {
        let size = publish.properties.as_bytes().len();
        format!("message on {topic} has {size} bytes of properties; the limit is {PROPERTIES_BYTES_MAX}")
    };
    if size > max && !cx.encoder.is_5() {
        Err(Close::error(CloseReason::MaximumMessagePayloadExceeded, error))
    } else if subject_len > cx.settings.subject_max {
        let max = cx.settings.subject_max;
        let error = format_args!("subject of {topic} has {subject_len} bytes; max_control_line is {max}");
        Err(Close::error(CloseReason::MaximumControlLineExceeded, error))
    } else if publish.qos == Qos::ExactlyOnce && cx.settings.rejects_qos_2 {
        let error = format_args!("reject_qos2_publish forbids the message with QoS 2 on {topic}");
        Err(Close::refuse(Reason::QosNotSupported, error))
    } else {
        // The packet is within the announced size, so the client has done nothing wrong.
        cx.log_error(format_args!("{error}"));
        Ok(Verdict::Refused(Reason::ImplementationSpecific))
    }
}

#[inline(always)]
pub(super) fn check_permission(cx: &mut Context, subject: &[u8]) -> Verdict {
    let Binding { account, permissions, responses, .. } = &*cx.binding;
    let mut allows = |responses| {
        let rights = permissions.as_deref().map(|permissions| (permissions, responses));
        !is_reserved(subject) && cx.guard.check(account, rights, (subject, None), clock::now).is_ok()
    };
    if allows(None) {
        Verdict::Permitted
    } else if cx.encoder.is_5() && allows(responses.as_deref()) {
        Verdict::Response
    } else {
        cx.log_violation("Publish", subject);
        Verdict::Refused(Reason::NotAuthorized)
    }
}
