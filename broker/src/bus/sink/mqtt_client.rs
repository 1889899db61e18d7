//! The part of an MQTT connection that publishers use: they write QoS 0 deliveries straight into its buffer.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use protocol::error::CloseReason;
use protocol::mqtt::encode::{Content, Encoder, Flags, Prepared, Terms};
use protocol::mqtt::headers::{self, Exchange};
use protocol::mqtt::{Qos, Reason, Version, topic};
use protocol::peer::ack_reply;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::base::{Tally, clock};
use crate::bus::mqtt_memory::{Memory, Share};
use crate::bus::{Message, mqtt_marks, request_info};
use crate::transport::outbound::{Appended, Outbound};

/// Bytes of held messages from which publishers are slowed down.
const HELD_STALL_BYTES: usize = 1 << 20;
/// Bytes of held messages up to which a connection stays open although others have used up the memory.
const HELD_BYTES_FREE: usize = 16 << 10;

/// The shared state of an MQTT connection.
#[derive(Debug, Default)]
pub struct MqttClient {
    /// The client identifier, once CONNECT has arrived.
    pub id: OnceLock<Box<str>>,
    /// Set once the client's version is known.
    pub encoder: OnceLock<Encoder>,
    /// Wakes the connection's task.
    pub wake: Arc<Notify>,
    /// The bits of the [`MqttEvent`]s that the task has not seen.
    events: AtomicU8,
    is_accepted: AtomicBool,
    is_logged_out: AtomicBool,
    /// Whether `State::holding` has entries. Changed under the lock.
    is_holding: AtomicBool,
    /// Whether `State::options` has entries. Changed under the lock.
    has_options: AtomicBool,
    state: Mutex<State>,
}

/// A change that a connection's task has to act on.
#[derive(Debug, Clone, Copy)]
pub enum MqttEvent {
    /// The user has new permissions.
    PermissionsChanged = 1,
    /// `$MQTT_msgs` was created or restored, so consumers may be missing.
    StreamCreated = 2,
    /// Another connection wants the session.
    Replaced = 4,
}

/// The options of an MQTT 5 subscription that apply to each delivery. They are part of the session record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MqttOptions {
    /// Leave out the session's own messages.
    pub no_local: bool,
    /// Keep the RETAIN flag.
    pub retain_as_published: bool,
    /// The subscription identifier; zero for none.
    pub id: u32,
}

impl MqttOptions {
    /// The flags for a message with these headers, or `None` if the session with this name does not get it.
    pub fn flags(self, headers: &[u8], session: &str) -> Option<Flags> {
        let retain = self.retain_as_published && headers::is_retained(headers);
        let is_own = self.no_local && headers::is_from(headers, session);
        (!is_own).then_some(Flags { retain, subscription: self.id, ..Flags::PLAIN })
    }
}

/// A PUBLISH, and the size of its payload.
type Held = (Vec<u8>, usize);

#[derive(Debug, Default)]
struct State {
    /// SIDs of the subscriptions that get QoS 1 and 2 messages from a consumer.
    with_consumer: HashSet<Box<[u8]>>,
    /// SIDs of the subscriptions whose messages must wait for SUBACK or retained messages.
    holding: HashSet<Box<[u8]>>,
    /// The options that differ from the default, by SID.
    options: HashMap<Box<[u8]>, MqttOptions>,
    /// The name of the session. Set with the first options.
    session: Box<str>,
    held: Vec<Held>,
    /// Their size. Present while subscriptions are held.
    held_bytes: Option<Share>,
}

impl MqttClient {
    /// The subject prefix of the stored copies of QoS 1 and 2 messages.
    pub const STORED_PREFIX: &str = "$MQTT.msgs.";

    /// The encoder of the client's version, or of 3.1.1 while that is unknown.
    #[inline]
    pub fn encoder(&self) -> Encoder {
        self.encoder.get().copied().unwrap_or(const { Encoder::new(Version::V311) })
    }

    /// Appends a PUBLISH. Returns `None` if the subject has no topic or the client accepts no packet of this size.
    pub fn append(&self, out: &Outbound, content: &Content<'_>, flags: Flags) -> Option<Appended> {
        Some(append(out, &self.encoder().publish(content, flags, clock::unix_millis)?))
    }

    /// Delivers a message with QoS 0. A SID starts with its subscription's subject. Returns `None` if the
    /// subscription does not get the message this way.
    #[inline(never)]
    pub(in crate::bus) fn deliver(
        &self,
        out: &Outbound,
        sid: &[u8],
        message: &Message<'_>,
        tally: &mut Tally,
    ) -> Option<Appended> {
        // An MQTT client could not acknowledge the delivery of a consumer.
        let is_from_consumer = message.reply.is_some_and(|reply| reply.starts_with(ack_reply::PREFIX));
        if is_from_consumer || topic::is_hidden(sid, message.subject) {
            return None;
        }
        // A message that crossed an import may have no stored copy in this account.
        if headers::qos(message.headers()) != Qos::AtMostOnce
            && self.state.lock().with_consumer.contains(sid)
            && mqtt_marks::has_copy(message)
        {
            return None;
        }
        let flags =
            if self.has_options.load(Ordering::Acquire) { self.flags(sid, message)? } else { Flags::PLAIN };
        let exchange = match message.reply {
            None => Exchange::None,
            Some(reply) if request_info::is_present(message) => Exchange::ImportedRequest(reply),
            Some(reply) => Exchange::Request(reply),
        };
        let (headers, payload) = message.payload.split_at(message.header_len);
        let content = Content { subject: message.subject, headers, payload, exchange };
        let Some(packet) = self.encoder().publish(&content, flags, clock::unix_millis) else {
            tally.mqtt_undeliverable += 1;
            return None;
        };
        if self.is_holding.load(Ordering::Acquire)
            && let Some(appended) = self.try_hold(out, sid, &packet)
        {
            return Some(appended);
        }
        Some(append(out, &packet))
    }

    fn flags(&self, sid: &[u8], message: &Message<'_>) -> Option<Flags> {
        let state = self.state.lock();
        state.options.get(sid).copied().unwrap_or_default().flags(message.headers(), &state.session)
    }

    #[cold]
    fn try_hold(&self, out: &Outbound, sid: &[u8], packet: &Prepared<'_>) -> Option<Appended> {
        let mut state = self.state.lock();
        let State { holding, held, held_bytes, .. } = &mut *state;
        let bytes = held_bytes.as_ref().filter(|_| holding.contains(sid))?;
        let is_over_budget = bytes.is_exhausted() && bytes.get() > HELD_BYTES_FREE;
        let encoded = packet.to_vec();
        bytes.set(bytes.get() + size_of::<Held>() + encoded.len());
        if bytes.get() > out.limits().pending_max || is_over_budget {
            *held = Vec::new();
            bytes.set(0);
            out.abort(CloseReason::SlowConsumerPendingBytes);
            return Some(Appended::Overflow);
        }
        held.push((encoded, packet.payload.len()));
        Some(if bytes.get() > HELD_STALL_BYTES || bytes.is_scarce() { Appended::Stall } else { Appended::Ok })
    }

    /// Keeps a subscription's messages back until [`Self::release`].
    pub fn hold(&self, sid: &[u8], memory: &Memory) {
        let mut state = self.state.lock();
        state.held_bytes.get_or_insert_with(|| memory.share());
        state.holding.insert(sid.into());
        self.is_holding.store(true, Ordering::Release);
    }

    /// Appends the held messages and ends all holds. The caller must flush.
    pub fn release(&self, out: &Outbound) {
        let mut state = self.state.lock();
        for (packet, payload_len) in std::mem::take(&mut state.held) {
            let (head, payload) = packet.split_at(packet.len() - payload_len);
            out.append_packet(head, payload, |_| {});
        }
        (state.holding, state.held_bytes) = (HashSet::new(), None);
        self.is_holding.store(false, Ordering::Release);
    }

    /// Sets whether a subscription gets its QoS 1 and 2 messages from a consumer.
    pub fn set_has_consumer(&self, sid: &[u8], has_consumer: bool) {
        let mut state = self.state.lock();
        if has_consumer {
            state.with_consumer.insert(sid.into());
        } else {
            state.with_consumer.remove(sid);
        }
    }

    /// Sets the options of a subscription in the session with this name.
    pub fn set_options(&self, sid: &[u8], options: MqttOptions, session: &str) {
        let mut state = self.state.lock();
        if options == MqttOptions::default() {
            state.options.remove(sid);
        } else {
            state.options.insert(sid.into(), options);
            state.session = session.into();
        }
        self.has_options.store(!state.options.is_empty(), Ordering::Release);
    }

    /// Appends the CONNACK that accepts the connection.
    pub fn accept(&self, out: &Outbound, terms: &Terms<'_>) {
        self.is_accepted.store(true, Ordering::Release);
        out.append(&self.encoder().accepted(terms));
    }

    /// Reports an event to the connection's task.
    pub fn notify(&self, event: MqttEvent) {
        self.events.fetch_or(event as u8, Ordering::AcqRel);
        self.wake.notify_one();
    }

    /// Whether the event has occurred, and was not taken.
    #[inline]
    pub fn has_event(&self, event: MqttEvent) -> bool {
        self.events.load(Ordering::Acquire) & event as u8 != 0
    }

    /// Whether the event has occurred since the last call.
    #[inline]
    pub fn take_event(&self, event: MqttEvent) -> bool {
        let bit = event as u8;
        self.has_event(event) && self.events.fetch_and(!bit, Ordering::AcqRel) & bit != 0
    }

    /// Records that the client's login is no longer valid, so that its will is not published.
    pub fn log_out(&self) {
        self.is_logged_out.store(true, Ordering::Release);
    }

    /// Whether [`Self::log_out`] was called.
    pub fn is_logged_out(&self) -> bool {
        self.is_logged_out.load(Ordering::Acquire)
    }

    /// The packet that ends the connection, if the version has one: CONNACK, or DISCONNECT after that. Without a
    /// `code`, MQTT 5 derives one from `reason`.
    pub fn last_packet(&self, code: Option<Reason>, reason: CloseReason, explanation: &str) -> Vec<u8> {
        let encoder = self.encoder();
        match code.or_else(|| Reason::of_close(reason).filter(|_| encoder.is_5())) {
            None => Vec::new(),
            Some(code) if self.is_accepted.load(Ordering::Acquire) => encoder.disconnect(code, explanation),
            Some(code) => encoder.refused(code, explanation),
        }
    }

    /// The equivalent of an `-ERR` that closes the connection.
    pub(in crate::bus) fn refusal(&self, text: &str, reason: CloseReason) -> Vec<u8> {
        use CloseReason::{MaximumAccountConnectionsExceeded, MaximumConnectionsExceeded};
        let code = match reason {
            _ if self.encoder().is_5() || self.encoder.get().is_none() => None,
            MaximumConnectionsExceeded | MaximumAccountConnectionsExceeded => Some(Reason::ServerUnavailable),
            _ => Some(Reason::NotAuthorized),
        };
        self.last_packet(code, reason, text)
    }
}

#[inline(always)]
fn append(out: &Outbound, packet: &Prepared<'_>) -> Appended {
    out.append_packet(&packet.properties, &packet.payload, |buffer| packet.write_header(buffer))
}
