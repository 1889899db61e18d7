//! The NATS headers that carry the QoS and the properties of MQTT messages across links and through streams.
//!
//! Any NATS client can write these headers, so they are validated whenever they are read.
//! A user property does not become a header if servers, streams or client libraries act on its name.
//! A client gets a user property with the name of the [`stamp`] only from that header.

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use codec::header;

use super::fields::{self, Qos};
use super::properties::{self, Forwarded, Id, Value};
use super::topic::{self, Topic};
use crate::stamp;

/// The most bytes of properties that a message may have.
pub const PROPERTIES_BYTES_MAX: usize = 32 * 1024;
/// Marks a message from an MQTT client. Its value starts with the QoS.
pub const QOS: &str = header::MQTT_QOS;
/// The properties of the message, in base64.
const PROPERTIES: &str = "Nmqtt-Props";
/// When the message expires, in Unix milliseconds.
const EXPIRES: &str = "Nmqtt-Expires";
/// The session that published the message. Only sessions with a No Local subscription set it.
const SENDER: &str = "Nmqtt-Sender";
/// Set if the message was published with RETAIN.
pub const RETAIN: &str = "Nmqtt-Retain";
/// Headers with these prefixes instruct servers and streams, so a user property never becomes one.
const RESERVED_PREFIXES: [&str; 4] = ["Nats-", "Nmqtt-", "KV-", "Myelin-"];
/// NATS client libraries report the status of a message under these names.
const RESERVED_NAMES: [&str; 2] = ["Status", "Description"];

/// The header block of a message that has nothing but a QoS.
#[inline]
pub const fn plain(qos: Qos) -> &'static [u8] {
    match qos {
        Qos::AtMostOnce => b"NATS/1.0\r\nNmqtt-Pub:0\r\n\r\n",
        Qos::AtLeastOnce => b"NATS/1.0\r\nNmqtt-Pub:1\r\n\r\n",
        Qos::ExactlyOnce => b"NATS/1.0\r\nNmqtt-Pub:2\r\n\r\n",
    }
}

/// The QoS with which a message was published.
#[inline]
pub fn qos(block: &[u8]) -> Qos {
    if block.is_empty() || block == plain(Qos::AtMostOnce) {
        return Qos::AtMostOnce;
    }
    let digit = header::find(block, QOS.as_bytes()).and_then(|value| value.first());
    digit.and_then(|digit| Qos::new(digit.wrapping_sub(b'0'))).unwrap_or(Qos::AtMostOnce)
}

/// Whether a block is empty or has nothing but a QoS.
#[inline]
pub fn is_plain(block: &[u8]) -> bool {
    let is = |qos| block == plain(qos);
    block.is_empty() || is(Qos::AtMostOnce) || is(Qos::AtLeastOnce) || is(Qos::ExactlyOnce)
}

/// Whether the message was published with RETAIN.
pub fn is_retained(block: &[u8]) -> bool {
    header::find(block, RETAIN.as_bytes()).is_some()
}

/// Whether the session with this name has marked the message as its own.
pub fn is_from(block: &[u8], session: &str) -> bool {
    header::find(block, SENDER.as_bytes()) == Some(session.as_bytes())
}

/// When the message expires, in Unix milliseconds.
#[inline]
pub fn expires(block: &[u8]) -> Option<u64> {
    if is_plain(block) {
        return None;
    }
    str::from_utf8(header::find(block, EXPIRES.as_bytes())?).ok()?.parse().ok()
}

/// The parts of a message that its headers carry, besides the QoS and RETAIN. The default allocates nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The properties.
    pub properties: Forwarded,
    /// When the message expires, in Unix milliseconds.
    pub expires: Option<u64>,
    /// The name of the publisher's session, or empty.
    pub sender: String,
    /// The server's stamp.
    pub stamp: Option<Arc<str>>,
}

impl Metadata {
    /// The metadata in a block. Invalid parts are left out.
    pub fn read(block: &[u8]) -> Self {
        let sender =
            header::find(block, SENDER.as_bytes()).filter(|name| name.iter().all(u8::is_ascii_graphic));
        Self {
            properties: forwarded(block).unwrap_or_default(),
            expires: expires(block),
            sender: String::from_utf8_lossy(sender.unwrap_or_default()).into_owned(),
            stamp: stamp::find(block).map(Arc::from),
        }
    }

    /// Sets [`Self::expires`] from the properties, for a message that is published at `now`.
    pub fn start_expiry(&mut self, now: u64) {
        // An interval of zero still lets the message reach the subscribers that are connected.
        let interval = self.properties.get().number(Id::MessageExpiry);
        self.expires = interval.map(|seconds| now + 1000 * u64::from(seconds.max(1)));
    }

    /// Whether it needs no header.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.properties.get().is_empty()
            && self.expires.is_none()
            && self.sender.is_empty()
            && self.stamp.is_none()
    }

    /// A header block with `first` and the metadata. Headers with an empty value are left out.
    pub fn block(&self, first: &[(&str, &[u8])]) -> Vec<u8> {
        self.block_with(first, std::iter::empty())
    }

    /// The header block for NATS subscribers, in which the user properties are plain headers too.
    #[inline]
    pub fn live_block(&self, qos: Qos, retain: bool) -> Cow<'static, [u8]> {
        if self.is_empty() && !retain { plain(qos).into() } else { self.full_block(qos, retain).into() }
    }

    fn full_block(&self, qos: Qos, retain: bool) -> Vec<u8> {
        let pairs = self.properties.get().iter().filter_map(|(_, value)| match value {
            Value::Pair(name, text) if may_be_header(name, text) => Some((name, text.as_bytes())),
            _ => None,
        });
        self.block_with(&[(QOS, &[b'0' + qos as u8]), (RETAIN, if retain { b"1" } else { b"" })], pairs)
    }

    fn block_with<'a>(
        &self,
        first: &[(&str, &[u8])],
        last: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Vec<u8> {
        let properties = STANDARD.encode(self.properties.get().as_bytes());
        let expires = self.expires.map(|at| at.to_string()).unwrap_or_default();
        let own = [
            (PROPERTIES, properties.as_bytes()),
            (EXPIRES, expires.as_bytes()),
            (SENDER, self.sender.as_bytes()),
        ];
        let mut block = b"NATS/1.0\r\n".to_vec();
        let mut put = |name: &str, value: &[u8]| {
            for part in [name.as_bytes(), b":", value, b"\r\n"] {
                block.extend_from_slice(part);
            }
        };
        if let Some(text) = &self.stamp {
            put(stamp::NAME, &[b" ", text.as_bytes()].concat());
        }
        first
            .iter()
            .chain(&own)
            .filter(|(_, value)| !value.is_empty())
            .for_each(|(name, value)| put(name, value));
        last.for_each(|(name, value)| put(name, value));
        block.extend_from_slice(b"\r\n");
        block
    }
}

fn has_prefix(name: &str, prefix: &str) -> bool {
    name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

/// Whether a user property is a valid header (RFC 9110, section 5.1) that has no meaning to NATS.
fn may_be_header(name: &str, value: &str) -> bool {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !name.is_empty()
        && name.bytes().all(is_token)
        && !value.contains(char::is_control)
        && !RESERVED_PREFIXES.iter().any(|prefix| has_prefix(name, prefix))
        && !stamp::is_name(name.as_bytes())
        && !RESERVED_NAMES.iter().any(|reserved| name.eq_ignore_ascii_case(reserved))
}

fn forwarded(block: &[u8]) -> Option<Forwarded> {
    let text = header::find(block, PROPERTIES.as_bytes())?;
    let text = Some(text).filter(|text| text.len() <= PROPERTIES_BYTES_MAX.div_ceil(3) * 4)?;
    Forwarded::new(STANDARD.decode(text).ok()?)
}

/// Removes the user properties with this name, in any letter case, from a header block.
pub fn remove_user_property(block: &mut Vec<u8>, name: &[u8]) {
    let Some(all) = forwarded(block) else { return };
    let mut kept = Vec::new();
    for (id, value) in all.get().iter() {
        if !matches!(value, Value::Pair(own, _) if own.trim().as_bytes().eq_ignore_ascii_case(name)) {
            properties::put(&mut kept, id, value);
        }
    }
    if let Some(old) = header::find(block, PROPERTIES.as_bytes()).filter(|_| kept != all.get().as_bytes()) {
        let start = old.as_ptr().addr() - block.as_ptr().addr();
        let range = start..start + old.len();
        block.splice(range, STANDARD.encode(kept).into_bytes());
    }
}

/// How a delivery takes part in a NATS request.
#[derive(Debug, Clone, Copy, Default)]
pub enum Exchange<'a> {
    /// Not at all.
    #[default]
    None,
    /// It has this reply subject, which becomes the Response Topic unless the message has one.
    Request(&'a [u8]),
    /// The same for a request from another account, where its own Response Topic cannot be reached.
    ImportedRequest(&'a [u8]),
    /// It answers the client's request, which had this Correlation Data.
    Response(Option<&'a [u8]>),
}

/// Appends the properties with which a message goes to a client at `now`, in Unix milliseconds.
pub(super) fn put_properties(out: &mut Vec<u8>, block: &[u8], exchange: Exchange<'_>, now: impl Fn() -> u64) {
    let own = forwarded(block);
    let properties = own.as_ref().map(Forwarded::get).unwrap_or_default();
    let response_topic = match exchange {
        Exchange::Request(_) if properties.bytes(Id::ResponseTopic).is_some() => None,
        Exchange::Request(reply) | Exchange::ImportedRequest(reply) => reversible_topic(reply),
        Exchange::None | Exchange::Response(_) => None,
    };
    let is_response = matches!(exchange, Exchange::Response(_));
    if let Some(text) = stamp::find(block).filter(|text| text.len() <= PROPERTIES_BYTES_MAX) {
        properties::put(out, Id::User, Value::Pair(stamp::NAME, text));
    }
    for (id, value) in properties.iter() {
        match (id, value) {
            (Id::User, Value::Pair(name, _)) if stamp::is_name(name.as_bytes()) => {}
            (Id::MessageExpiry, Value::Number(seconds)) => {
                let left = expires(block).map(|at| at.saturating_sub(now()).div_ceil(1000));
                let left = left.and_then(|left| u32::try_from(left).ok()).unwrap_or(seconds);
                properties::put(out, id, Value::Number(left.min(seconds)));
            }
            (Id::ResponseTopic, _) if response_topic.is_some() => {}
            (Id::CorrelationData, _) if is_response => {}
            _ if properties::disallowed(id, value).is_some() => {}
            _ => properties::put(out, id, value),
        }
    }
    if let Some(name) = &response_topic {
        properties::put(out, Id::ResponseTopic, Value::Bytes(name));
    }
    if let Exchange::Response(Some(correlation)) = exchange {
        properties::put(out, Id::CorrelationData, Value::Bytes(correlation));
    }
    if own.is_none() && header::find(block, QOS.as_bytes()).is_none() {
        put_user_properties(out, block);
    }
}

/// Appends the headers of a NATS client's message, as far as they are allowed text and fit.
fn put_user_properties(out: &mut Vec<u8>, block: &[u8]) {
    for (name, value) in header::fields(block) {
        if let (Some(name), Some(value)) = (fields::string(name), fields::string(value))
            && !has_prefix(name, "Nmqtt-")
            && !stamp::is_name(name.as_bytes())
            && properties::disallowed(Id::User, Value::Pair(name, value)).is_none()
            && out.len() + "&0000".len() + name.len() + value.len() <= PROPERTIES_BYTES_MAX
        {
            properties::put(out, Id::User, Value::Pair(name, value));
        }
    }
}

/// The topic name of a subject, if a PUBLISH to that topic reaches the same subject.
fn reversible_topic(subject: &[u8]) -> Option<Vec<u8>> {
    let (mut name, mut back) = (Vec::new(), Vec::new());
    Topic::new(subject)?.write(&mut name);
    name.drain(..2);
    let is_allowed = properties::disallowed(Id::ResponseTopic, Value::Bytes(&name)).is_none();
    (is_allowed && topic::to_subject(&name, &mut back).is_ok() && back == subject).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::properties::Properties;

    fn metadata(list: &[(Id, Value<'_>)]) -> Metadata {
        let mut bytes = Vec::new();
        list.iter().for_each(|(id, value)| properties::put(&mut bytes, *id, *value));
        Metadata { properties: Forwarded::new(bytes).unwrap(), ..Metadata::default() }
    }

    fn delivered(block: &[u8], exchange: Exchange<'_>, now: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_properties(&mut bytes, block, exchange, || now);
        bytes
    }

    #[test]
    fn a_user_property_cannot_become_an_instruction() {
        let pairs = [
            ("site", "berlin"),
            ("nats-rollup", "all"),
            ("KV-Operation", "PURGE"),
            ("Nmqtt-Pub", "2"),
            ("Myelin-Publish-Scope", "x"),
            ("status", "503"),
            ("a", "b\r\nNats-Rollup: all"),
            (" Nats-Rollup", "all"),
            ("Nats-Rollup:x", "all"),
            ("", "x"),
        ];
        let metadata = metadata(&pairs.map(|(name, text)| (Id::User, Value::Pair(name, text))));
        let block = metadata.live_block(Qos::AtMostOnce, false);
        let names: Vec<_> = header::fields(&block).map(|(name, _)| name).collect();
        assert_eq!(names, [&b"Nmqtt-Pub"[..], b"Nmqtt-Props", b"site"]);
        let bytes = delivered(&block, Exchange::None, 0);
        let expected =
            metadata.properties.get().iter().filter(|(_, value)| !matches!(value, Value::Pair("a", _)));
        assert!(Properties::of_message(&bytes).unwrap().iter().eq(expected));
    }

    #[test]
    fn the_expiry_interval_counts_down_and_never_grows() {
        let mut metadata = metadata(&[(Id::MessageExpiry, Value::Number(10))]);
        metadata.start_expiry(50_000);
        let block = metadata.block(&[]);
        assert_eq!(Metadata::read(&block), metadata);
        for (now, left) in [(0, 10), (50_001, 10), (53_000, 7), (70_000, 0)] {
            let bytes = delivered(&block, Exchange::None, now);
            assert_eq!(Properties::of_message(&bytes).unwrap().number(Id::MessageExpiry), Some(left));
        }
    }

    #[test]
    fn forged_properties_are_dropped() {
        // A topic alias, and text that is not base64.
        for forged in ["IwAB", "!"] {
            let block = format!("NATS/1.0\r\nNmqtt-Props: {forged}\r\nA: b\r\n\r\n");
            assert_eq!(delivered(block.as_bytes(), Exchange::None, 0), b"\x26\0\x01A\0\x01b");
        }
    }

    #[test]
    fn a_reply_subject_becomes_a_response_topic_only_if_that_leads_back() {
        assert_eq!(delivered(b"", Exchange::Request(b"a.b"), 0), b"\x08\0\x03a/b");
        assert_eq!(delivered(b"", Exchange::Request(b"a/b"), 0), b"");
        let block = metadata(&[(Id::ResponseTopic, Value::Bytes(b"r"))]).live_block(Qos::AtMostOnce, false);
        assert_eq!(delivered(&block, Exchange::Request(b"a"), 0), b"\x08\0\x01r");
        assert_eq!(delivered(&block, Exchange::ImportedRequest(b"a"), 0), b"\x08\0\x01a");
    }
}
