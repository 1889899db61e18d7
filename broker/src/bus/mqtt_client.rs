//! The part of an MQTT connection that publishers use: they write QoS 0 deliveries straight into its buffer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use hashbrown::HashSet;
use parking_lot::Mutex;
use protocol::error::CloseReason;
use protocol::mqtt::encode::{self, Flags, Prepared, Refusal};
use protocol::mqtt::{Qos, headers, topic};
use protocol::peer::ack_reply;

use super::Message;
use super::accounts::{mqtt_copy, request_info};
use super::mqtt_memory::{Memory, Share};
use crate::base::clock;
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
    is_accepted: AtomicBool,
    is_logged_out: AtomicBool,
    /// Whether `State::holding` has entries. Changed under the lock.
    is_holding: AtomicBool,
    state: Mutex<State>,
}

/// A subject and a payload.
type Held = (Box<[u8]>, Box<[u8]>);

#[derive(Debug, Default)]
struct State {
    /// SIDs of the subscriptions that get QoS 1 and 2 messages from a consumer.
    with_consumer: HashSet<Box<[u8]>>,
    /// SIDs of the subscriptions whose messages must wait for SUBACK or retained messages.
    holding: HashSet<Box<[u8]>>,
    held: Vec<Held>,
    /// Their size. Present while subscriptions are held.
    held_bytes: Option<Share>,
}

impl MqttClient {
    /// The subject prefix of the stored copies of QoS 1 and 2 messages.
    pub const STORED_PREFIX: &str = "$MQTT.msgs.";

    /// Appends a PUBLISH. Returns `None` if MQTT cannot carry the message.
    #[inline]
    pub fn append(out: &Outbound, subject: &[u8], flags: Flags, payload: &[u8]) -> Option<Appended> {
        let now = || u64::try_from(clock::unix_nanos() / 1_000_000).unwrap_or_default();
        let packet = Prepared::new(subject, flags, payload, now)?;
        Some(out.append_packet(&packet.payload, |buffer| packet.write_header(buffer)))
    }

    /// Delivers a message with QoS 0. A SID starts with its subscription's subject. Returns `None` if the
    /// subscription does not get the message this way.
    #[inline(never)]
    pub(super) fn deliver(&self, out: &Outbound, sid: &[u8], message: &Message<'_>) -> Option<Appended> {
        // An MQTT client could not acknowledge the delivery of a consumer.
        let is_from_consumer = message.reply.is_some_and(|reply| reply.starts_with(ack_reply::PREFIX));
        if is_from_consumer || topic::is_hidden(sid, message.subject) {
            return None;
        }
        // A message that crossed a service import may have no stored copy in this account.
        if headers::qos(message.headers()) != Qos::AtMostOnce
            && self.state.lock().with_consumer.contains(sid)
            && (!request_info::is_present(message) || mqtt_copy::is_stored(message))
        {
            return None;
        }
        let payload = &message.payload[message.header_len..];
        if self.is_holding.load(Ordering::Acquire)
            && let Some(appended) = self.try_hold(out, sid, message.subject, payload)
        {
            return Some(appended);
        }
        Self::append(out, message.subject, Flags::PLAIN, payload)
    }

    #[cold]
    fn try_hold(&self, out: &Outbound, sid: &[u8], subject: &[u8], payload: &[u8]) -> Option<Appended> {
        let mut state = self.state.lock();
        let State { holding, held, held_bytes, .. } = &mut *state;
        let bytes = held_bytes.as_ref().filter(|_| holding.contains(sid))?;
        let is_over_budget = bytes.is_exhausted() && bytes.get() > HELD_BYTES_FREE;
        bytes.set(bytes.get() + size_of::<Held>() + subject.len() + payload.len());
        if bytes.get() > out.limits().pending_max || is_over_budget {
            *held = Vec::new();
            bytes.set(0);
            out.abort(CloseReason::SlowConsumerPendingBytes);
            return Some(Appended::Overflow);
        }
        held.push((subject.into(), payload.into()));
        Some(if bytes.get() > HELD_STALL_BYTES || bytes.is_scarce() { Appended::Stall } else { Appended::Ok })
    }

    /// Keeps a subscription's messages back until [`Self::release`].
    pub fn hold(&self, sid: &[u8], memory: &Arc<Memory>) {
        let mut state = self.state.lock();
        state.held_bytes.get_or_insert_with(|| memory.share());
        state.holding.insert(sid.into());
        self.is_holding.store(true, Ordering::Release);
    }

    /// Appends the held messages and ends all holds. The caller must flush.
    pub fn release(&self, out: &Outbound) {
        let mut state = self.state.lock();
        for (subject, payload) in std::mem::take(&mut state.held) {
            Self::append(out, &subject, Flags::PLAIN, &payload);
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

    /// Appends the CONNACK that accepts the connection.
    pub fn accept(&self, out: &Outbound, session_present: bool) {
        self.is_accepted.store(true, Ordering::Release);
        out.append(&encode::accepted(session_present));
    }

    /// Records that the client's login is no longer valid, so that its will is not published.
    pub fn log_out(&self) {
        self.is_logged_out.store(true, Ordering::Release);
    }

    /// Whether [`Self::log_out`] was called.
    pub fn is_logged_out(&self) -> bool {
        self.is_logged_out.load(Ordering::Acquire)
    }

    /// The CONNACK for a client that is closed while it waits for one. MQTT 3.1.1 has no other error packet.
    pub(super) fn refusal(&self, reason: CloseReason) -> Option<[u8; 4]> {
        use CloseReason::{MaximumAccountConnectionsExceeded, MaximumConnectionsExceeded};
        let refusal = match reason {
            MaximumConnectionsExceeded | MaximumAccountConnectionsExceeded => Refusal::Unavailable,
            _ => Refusal::NotAuthorized,
        };
        (self.id.get().is_some() && !self.is_accepted.load(Ordering::Acquire))
            .then(|| encode::refused(refusal))
    }
}
