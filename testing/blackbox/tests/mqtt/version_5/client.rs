//! The packets of MQTT 5 for the test client. Properties are their encoded bytes.

use std::ops::{Deref, DerefMut};

use testkit::Server;
use testkit::jetstream_cluster::recovers;

use crate::mqtt::client::{Mqtt, PUBACK, PUBCOMP, PUBREC, PUBREL, QOS_1, QOS_2, RETAIN, field, packet};

pub(super) const MESSAGE_EXPIRY: u8 = 0x02;
pub(super) const CONTENT_TYPE: u8 = 0x03;
pub(super) const RESPONSE_TOPIC: u8 = 0x08;
pub(super) const CORRELATION: u8 = 0x09;
pub(super) const SESSION_EXPIRY: u8 = 0x11;
pub(super) const WILL_DELAY: u8 = 0x18;
pub(super) const RECEIVE_MAX: u8 = 0x21;
pub(super) const ALIAS: u8 = 0x23;
pub(super) const PACKET_MAX: u8 = 0x27;

pub(super) fn short(id: u8, value: u16) -> Vec<u8> {
    [&[id][..], &value.to_be_bytes()].concat()
}

pub(super) fn long(id: u8, value: u32) -> Vec<u8> {
    [&[id][..], &value.to_be_bytes()].concat()
}

pub(super) fn text(id: u8, value: impl AsRef<[u8]>) -> Vec<u8> {
    [vec![id], field(value)].concat()
}

pub(super) fn user(name: &str, value: &str) -> Vec<u8> {
    [text(0x26, name), field(value)].concat()
}

/// Properties after their length.
fn list(properties: &[u8]) -> Vec<u8> {
    packet(0, properties).split_off(1)
}

/// Splits the properties off the start of `bytes`.
fn split_list(bytes: &[u8]) -> (&[u8], &[u8]) {
    let width = 1 + bytes.iter().take_while(|byte| **byte >= 128).count();
    let length = bytes[..width].iter().rev().fold(0, |sum, byte| sum * 128 + usize::from(byte % 128));
    bytes[width..].split_at(length)
}

pub(super) fn publish(flags: u8, id: u16, topic: &str, properties: &[u8], payload: &str) -> Vec<u8> {
    crate::mqtt::client::publish(flags, id, topic, [&list(properties), payload.as_bytes()].concat())
}

/// A SUBSCRIBE with the identifier 9, and the options of each filter.
pub(super) fn subscribe(properties: &[u8], filters: &[(&str, u8)]) -> Vec<u8> {
    let filters = filters.iter().flat_map(|(filter, options)| [field(filter), vec![*options]].concat());
    packet(0x82, &[vec![0, 9], list(properties), filters.collect()].concat())
}

/// The fields of CONNECT.
#[derive(Clone, Default)]
pub(super) struct Connect {
    id: String,
    resumes: bool,
    keep_alive: u16,
    properties: Vec<u8>,
    /// The flags and the fields.
    will: (u8, Vec<u8>),
    login: (u8, Vec<u8>),
}

impl Connect {
    /// A clean start.
    pub(super) fn new(id: &str) -> Self {
        Self { id: id.to_owned(), ..Self::default() }
    }

    /// No clean start, and this session expiry interval.
    pub(super) fn lasting(id: &str, seconds: u32) -> Self {
        Self { resumes: true, ..Self::new(id) }.with(long(SESSION_EXPIRY, seconds))
    }

    pub(super) fn with(mut self, property: Vec<u8>) -> Self {
        self.properties.extend(property);
        self
    }

    pub(super) fn keep_alive(self, keep_alive: u16) -> Self {
        Self { keep_alive, ..self }
    }

    /// A will with these PUBLISH flags, whose payload is the client identifier.
    pub(super) fn will(self, flags: u8, topic: &str, properties: &[u8]) -> Self {
        let fields = [list(properties), field(topic), field(&self.id)].concat();
        Self { will: (4 | (flags & 6) << 2 | (flags & RETAIN) << 5, fields), ..self }
    }

    /// Logs in with the password `p`. An empty name is left out.
    pub(super) fn user(self, name: &str) -> Self {
        let login =
            if name.is_empty() { (0x40, field("p")) } else { (0xc0, [field(name), field("p")].concat()) };
        Self { login, ..self }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let flags = if self.resumes { 0 } else { 2 } | self.will.0 | self.login.0;
        let head = [&field("MQTT")[..], &[5, flags], &self.keep_alive.to_be_bytes(), &list(&self.properties)]
            .concat();
        packet(0x10, &[&head[..], &field(&self.id), &self.will.1, &self.login.1].concat())
    }

    /// The error is the reason code, or `None` if the server closes without one.
    pub(super) async fn over(&self, mut mqtt: Mqtt) -> Result<Mqtt5, Option<u8>> {
        mqtt.send(self.encode()).await;
        let (first, body) = mqtt.next().await.ok_or(None)?;
        let (terms, rest) = split_list(&body[2..]);
        assert_eq!((first, rest), (0x20, &[][..]));
        mqtt.session_present = body[0] == 1;
        if body[1] == 0 { Ok(Mqtt5 { mqtt, terms: terms.to_vec() }) } else { Err(Some(body[1])) }
    }

    pub(super) async fn refusal(&self, server: &Server) -> Option<u8> {
        self.over(Mqtt::dial(server.mqtt_addr()).await).await.err().flatten()
    }

    /// Connects and requires acceptance.
    pub(super) async fn to(&self, server: &Server) -> Mqtt5 {
        let outcome = self.over(Mqtt::dial(server.mqtt_addr()).await).await;
        outcome.unwrap_or_else(|code| panic!("reason code {code:?}: {}", server.log()))
    }

    /// Connects to a cluster that may be electing leaders.
    pub(super) async fn eventually_to(&self, server: &Server) -> Mqtt5 {
        recovers("the server accepts the client", async || {
            self.over(Mqtt::dial(server.mqtt_addr()).await)
                .await
                .map_err(|code| format!("reason code {code:?}"))
        })
        .await
    }
}

/// A PUBLISH from the server.
#[derive(Debug)]
pub(super) struct Received {
    pub(super) flags: u8,
    pub(super) id: u16,
    pub(super) topic: String,
    pub(super) properties: Vec<u8>,
    pub(super) payload: String,
}

/// A connection. The packets that are the same in both versions come from [`Mqtt`].
pub(super) struct Mqtt5 {
    mqtt: Mqtt,
    /// The properties of CONNACK.
    pub(super) terms: Vec<u8>,
}

impl Deref for Mqtt5 {
    type Target = Mqtt;

    fn deref(&self) -> &Mqtt {
        &self.mqtt
    }
}

impl DerefMut for Mqtt5 {
    fn deref_mut(&mut self) -> &mut Mqtt {
        &mut self.mqtt
    }
}

impl Mqtt5 {
    /// Returns the reason codes.
    pub(super) async fn subscribe_all(&mut self, properties: &[u8], filters: &[(&str, u8)]) -> Vec<u8> {
        self.send(subscribe(properties, filters)).await;
        let (first, body) = self.next().await.expect("SUBACK");
        assert_eq!((first, &body[..3]), (0x90, &[0, 9, 0][..]));
        body[3..].to_vec()
    }

    pub(super) async fn subscribe(&mut self, filter: &str, options: u8) {
        assert_eq!(self.subscribe_all(&[], &[(filter, options)]).await, [options & 3]);
    }

    /// Returns the reason code.
    pub(super) async fn unsubscribe(&mut self, filter: &str) -> u8 {
        self.send(packet(0xa2, &[vec![0, 8, 0], field(filter)].concat())).await;
        let (first, body) = self.next().await.expect("UNSUBACK");
        assert_eq!((first, &body[..3], body.len()), (0xb0, &[0, 8, 0][..], 4));
        body[3]
    }

    /// Publishes and completes the exchange. Nothing else may arrive meanwhile.
    pub(super) async fn publish(&mut self, flags: u8, topic: &str, properties: &[u8], payload: &str) {
        self.mqtt.publish(flags, topic, [&list(properties), payload.as_bytes()].concat()).await;
    }

    /// Publishes with QoS 1 or 2, and returns the reason code with which the server refuses the message.
    pub(super) async fn refusal(&mut self, flags: u8, topic: &str, properties: &[u8], payload: &str) -> u8 {
        self.send(publish(flags, 1, topic, properties, payload)).await;
        let (first, body) = self.next().await.expect("an acknowledgement");
        assert_eq!((first, body.len()), (if flags & QOS_1 == 0 { PUBREC } else { PUBACK }, 3));
        body[2]
    }

    pub(super) async fn receive(&mut self) -> Received {
        let got = self.mqtt.receive().await;
        let (properties, payload) = split_list(&got.payload);
        let (properties, payload) = (properties.to_vec(), String::from_utf8(payload.to_vec()).unwrap());
        Received { flags: got.flags, id: got.id, topic: got.topic, properties, payload }
    }

    /// Requires this message next, and returns its identifier without acknowledging it.
    pub(super) async fn expect(&mut self, flags: u8, topic: &str, properties: &[u8], payload: &str) -> u16 {
        let got = self.receive().await;
        assert_eq!(
            (got.flags, &*got.topic, &*got.properties, &*got.payload),
            (flags, topic, properties, payload)
        );
        got.id
    }

    /// Requires this message next, and completes its exchange. Nothing else may arrive meanwhile.
    pub(super) async fn consume(&mut self, flags: u8, topic: &str, properties: &[u8], payload: &str) {
        let id = self.expect(flags, topic, properties, payload).await;
        if flags & QOS_1 != 0 {
            self.ack(PUBACK, id).await;
        } else if flags & QOS_2 != 0 {
            self.ack(PUBREC, id).await;
            self.expect_ack(PUBREL, id).await;
            self.ack(PUBCOMP, id).await;
        }
    }

    /// Sends DISCONNECT and waits for the server to close.
    pub(super) async fn disconnect(mut self, code: u8, properties: &[u8]) {
        self.send(packet(0xe0, &[vec![code], list(properties)].concat())).await;
        while self.next().await.is_some() {}
    }

    /// Requires DISCONNECT as the last packet. Returns its reason code and its reason string.
    pub(super) async fn disconnection(&mut self) -> (u8, String) {
        let (first, body) = self.next().await.expect("DISCONNECT");
        assert_eq!(first, 0xe0, "{body:?}");
        self.expect_closed().await;
        let explanation = split_list(&body[1..]).0.get(3..).unwrap_or_default();
        (body[0], String::from_utf8(explanation.to_vec()).unwrap())
    }
}
