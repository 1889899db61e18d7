//! An MQTT client that exposes single packets. It shares no code with the broker.

use std::net::SocketAddr;

use testkit::jetstream_cluster::recovers;
use testkit::{Io, PATIENCE, Server, within};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub(crate) const PUBACK: u8 = 0x40;
pub(crate) const PUBREC: u8 = 0x50;
pub(crate) const PUBREL: u8 = 0x62;
pub(crate) const PUBCOMP: u8 = 0x70;
pub(crate) const RETAIN: u8 = 1;
pub(crate) const QOS_1: u8 = 2;
pub(crate) const QOS_2: u8 = 4;
pub(crate) const DUP: u8 = 8;

pub(crate) fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    let (mut bytes, mut length) = (vec![first], body.len());
    while length >= 128 {
        bytes.push((length % 128) as u8 + 128);
        length /= 128;
    }
    bytes.push(length as u8);
    [&bytes, body].concat()
}

pub(crate) fn field(text: impl AsRef<[u8]>) -> Vec<u8> {
    [&(text.as_ref().len() as u16).to_be_bytes(), text.as_ref()].concat()
}

/// A PUBLISH. Its identifier is left out with QoS 0.
pub(crate) fn publish(flags: u8, id: u16, topic: &str, payload: impl AsRef<[u8]>) -> Vec<u8> {
    let id = id.to_be_bytes();
    let id = if flags & (QOS_1 | QOS_2) == 0 { &[][..] } else { &id };
    packet(0x30 | flags, &[&field(topic), id, payload.as_ref()].concat())
}

/// The fields of CONNECT.
#[derive(Clone, Copy, Default)]
pub(crate) struct Connect<'a> {
    pub(crate) id: &'a str,
    pub(crate) is_persistent: bool,
    pub(crate) keep_alive: u16,
    /// PUBLISH flags, topic and payload.
    pub(crate) will: Option<(u8, &'a str, &'a str)>,
    pub(crate) login: Option<(&'a str, &'a str)>,
}

impl<'a> Connect<'a> {
    pub(crate) fn clean(id: &'a str) -> Self {
        Self { id, ..Self::default() }
    }

    pub(crate) fn persistent(id: &'a str) -> Self {
        Self { id, is_persistent: true, ..Self::default() }
    }

    pub(crate) fn user(user: &'a str, password: &'a str) -> Self {
        Self { login: Some((user, password)), ..Self::default() }
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        let (mut flags, mut fields) = (if self.is_persistent { 0 } else { 2 }, field(self.id));
        if let Some((will, topic, payload)) = self.will {
            flags |= 4 | (will & 6) << 2 | (will & RETAIN) << 5;
            fields.extend([field(topic), field(payload)].concat());
        }
        if let Some((user, password)) = self.login {
            flags |= 0xc0;
            fields.extend([field(user), field(password)].concat());
        }
        packet(0x10, &[&field("MQTT")[..], &[4, flags], &self.keep_alive.to_be_bytes(), &fields].concat())
    }

    /// Connects and requires acceptance.
    pub(crate) async fn to(self, server: &Server) -> Mqtt {
        let mut client = Mqtt::dial(server.mqtt_addr()).await;
        assert_eq!(client.connect(self).await, Some(0), "{}", server.log());
        client
    }

    /// Connects to a cluster that may be electing leaders.
    pub(crate) async fn eventually_to(self, server: &Server) -> Mqtt {
        recovers("the server accepts the client", async || {
            let mut client = Mqtt::dial(server.mqtt_addr()).await;
            let code = client.connect(self).await;
            if code == Some(0) { Ok(client) } else { Err(format!("return code {code:?}")) }
        })
        .await
    }

    /// The return code, or `None` if the server closes without one.
    pub(crate) async fn code(self, server: &Server) -> Option<u8> {
        Mqtt::dial(server.mqtt_addr()).await.connect(self).await
    }
}

/// A PUBLISH from the server.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Received {
    pub(crate) flags: u8,
    pub(crate) id: u16,
    pub(crate) topic: String,
    pub(crate) payload: Vec<u8>,
}

pub(crate) struct Mqtt {
    stream: BufReader<Box<dyn Io>>,
    pub(crate) session_present: bool,
}

impl Mqtt {
    pub(crate) fn over(stream: Box<dyn Io>) -> Self {
        Self { stream: BufReader::new(stream), session_present: false }
    }

    pub(crate) async fn dial(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Self::over(Box::new(stream))
    }

    /// Sends bytes. A closed connection shows when the test reads.
    pub(crate) async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        let _ = within(PATIENCE, "the server reads", self.stream.write_all(bytes.as_ref())).await;
        let _ = self.stream.flush().await;
    }

    /// The first byte and the body of the next packet, or `None` at the end of the connection.
    pub(crate) async fn next(&mut self) -> Option<(u8, Vec<u8>)> {
        within(4 * PATIENCE, "an MQTT packet", async {
            let (first, mut length) = (self.stream.read_u8().await.ok()?, 0);
            for shift in (0..).step_by(7) {
                let byte = self.stream.read_u8().await.ok()?;
                length += usize::from(byte % 128) << shift;
                if byte < 128 {
                    break;
                }
            }
            let mut body = vec![0; length];
            self.stream.read_exact(&mut body).await.ok()?;
            Some((first, body))
        })
        .await
    }

    pub(crate) async fn connect(&mut self, connect: Connect<'_>) -> Option<u8> {
        self.send(connect.encode()).await;
        let (first, body) = self.next().await?;
        assert_eq!((first, body.len()), (0x20, 2));
        self.session_present = body[0] == 1;
        Some(body[1])
    }

    /// Sends DISCONNECT and waits for the server to close.
    pub(crate) async fn disconnect(mut self) {
        self.send([0xe0, 0]).await;
        while self.next().await.is_some() {}
    }

    pub(crate) async fn expect_closed(&mut self) {
        assert_eq!(self.next().await, None);
    }

    /// Requires that PINGRESP is the next packet.
    pub(crate) async fn expect_silence(&mut self) {
        self.send([0xc0, 0]).await;
        assert_eq!(self.next().await, Some((0xd0, vec![])));
    }

    pub(crate) async fn ack(&mut self, kind: u8, id: u16) {
        self.send(packet(kind, &id.to_be_bytes())).await;
    }

    pub(crate) async fn expect_ack(&mut self, kind: u8, id: u16) {
        assert_eq!(self.next().await, Some((kind, id.to_be_bytes().to_vec())));
    }

    /// Returns the return codes.
    pub(crate) async fn subscribe_all(&mut self, filters: &[(&str, u8)]) -> Vec<u8> {
        let filters = filters.iter().flat_map(|(filter, qos)| [field(filter), vec![*qos]].concat());
        self.send(packet(0x82, &[0, 9].into_iter().chain(filters).collect::<Vec<_>>())).await;
        let (first, body) = self.next().await.expect("SUBACK");
        assert_eq!((first, &body[..2]), (0x90, &[0, 9][..]));
        body[2..].to_vec()
    }

    pub(crate) async fn subscribe(&mut self, filter: &str, qos: u8) {
        assert_eq!(self.subscribe_all(&[(filter, qos)]).await, [qos]);
    }

    pub(crate) async fn unsubscribe(&mut self, filter: &str) {
        self.send(packet(0xa2, &[vec![0, 8], field(filter)].concat())).await;
        self.expect_ack(0xb0, 8).await;
    }

    /// Publishes and completes the exchange. Nothing else may arrive meanwhile.
    pub(crate) async fn publish(&mut self, flags: u8, topic: &str, payload: impl AsRef<[u8]>) {
        self.send(publish(flags, 1, topic, payload)).await;
        match flags & (QOS_1 | QOS_2) {
            QOS_1 => self.expect_ack(PUBACK, 1).await,
            QOS_2 => {
                self.expect_ack(PUBREC, 1).await;
                self.ack(PUBREL, 1).await;
                self.expect_ack(PUBCOMP, 1).await;
            }
            _ => self.expect_silence().await,
        }
    }

    pub(crate) async fn receive(&mut self) -> Received {
        let (first, body) = self.next().await.expect("PUBLISH");
        assert_eq!(first >> 4, 3, "{first:#x} {body:?}");
        let (topic, rest) = body[2..].split_at(usize::from(u16::from_be_bytes([body[0], body[1]])));
        let (id, payload) = rest.split_at(if first & (QOS_1 | QOS_2) == 0 { 0 } else { 2 });
        let id = id.try_into().map_or(0, u16::from_be_bytes);
        Received {
            flags: first & 15,
            id,
            topic: String::from_utf8(topic.into()).unwrap(),
            payload: payload.into(),
        }
    }

    /// Requires this message next, and returns its identifier without acknowledging it.
    pub(crate) async fn expect(&mut self, flags: u8, topic: &str, payload: &str) -> u16 {
        let got = self.receive().await;
        assert_eq!(
            (got.flags, &*got.topic, &*String::from_utf8_lossy(&got.payload)),
            (flags, topic, payload)
        );
        got.id
    }

    /// Requires this message next, and completes its exchange. Nothing else may arrive meanwhile.
    pub(crate) async fn consume(&mut self, flags: u8, topic: &str, payload: &str) {
        let id = self.expect(flags, topic, payload).await;
        if flags & QOS_1 != 0 {
            self.ack(PUBACK, id).await;
        } else if flags & QOS_2 != 0 {
            self.ack(PUBREC, id).await;
            self.expect_ack(PUBREL, id).await;
            self.ack(PUBCOMP, id).await;
        }
    }
}
