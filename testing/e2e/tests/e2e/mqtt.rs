//! A small MQTT 5 client, for QoS 1 only.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH_QOS_1: u8 = 0x32;
const DUPLICATE: u8 = 0x08;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
/// A user name, a password and a clean start.
const CONNECT_FLAGS: u8 = 0xc2;
const SESSION_EXPIRY: u8 = 0x11;
const RECEIVE_MAXIMUM: u8 = 0x21;
/// Every request waits for its answer, so one packet identifier is enough.
const PACKET_ID: [u8; 2] = [0, 1];
const READ_LIMIT: Duration = Duration::from_secs(60);

/// A received message.
pub(crate) struct Delivery {
    pub(crate) payload: String,
    id: [u8; 2],
}

/// A connection that takes one message at a time.
pub(crate) struct Mqtt {
    socket: TcpStream,
    deliveries: VecDeque<Delivery>,
}

impl Mqtt {
    /// Connects with an assigned client ID, and a Session Expiry Interval in seconds.
    pub(crate) fn connect(address: &str, user: &str, password: &str, expiry: u32) -> Result<Self> {
        let socket = TcpStream::connect(address).with_context(|| format!("cannot connect to {address}"))?;
        socket.set_read_timeout(Some(READ_LIMIT))?;
        socket.set_nodelay(true)?;
        let mut client = Self { socket, deliveries: VecDeque::new() };
        let header = [text("MQTT")?, vec![5, CONNECT_FLAGS, 0, 0]].concat();
        let properties = [&[8, RECEIVE_MAXIMUM, 0, 1, SESSION_EXPIRY][..], &expiry.to_be_bytes()].concat();
        client.send(CONNECT, &[header, properties, text("")?, text(user)?, text(password)?].concat())?;
        let answer = client.expect(CONNACK)?;
        ensure!(answer.get(1) == Some(&0), "CONNACK {answer:02x?}");
        Ok(client)
    }

    pub(crate) fn subscribe(&mut self, filter: &str) -> Result<()> {
        self.send(SUBSCRIBE, &[&PACKET_ID[..], &[0], &text(filter)?, &[1]].concat())?;
        let answer = self.expect(SUBACK)?;
        ensure!(answer.last() == Some(&1), "SUBACK {answer:02x?}");
        Ok(())
    }

    /// Returns once the server has acknowledged the message.
    pub(crate) fn publish(&mut self, topic: &str, payload: &str) -> Result<()> {
        self.send(PUBLISH_QOS_1, &[&text(topic)?[..], &PACKET_ID, &[0], payload.as_bytes()].concat())?;
        let answer = self.expect(PUBACK)?;
        ensure!(answer.get(2).is_none_or(|reason| *reason == 0), "PUBACK {answer:02x?}");
        Ok(())
    }

    pub(crate) fn receive(&mut self) -> Result<Delivery> {
        loop {
            if let Some(delivery) = self.deliveries.pop_front() {
                return Ok(delivery);
            }
            if let Some((first, body)) = self.read()? {
                bail!("unexpected packet {first:02x} {body:02x?}");
            }
        }
    }

    pub(crate) fn acknowledge(&mut self, delivery: &Delivery) -> Result<()> {
        self.send(PUBACK, &delivery.id)
    }

    fn send(&mut self, first: u8, body: &[u8]) -> Result<()> {
        let length = u8::try_from(body.len()).ok().filter(|length| *length < 0x80);
        let length = length.context("this client sends only packets below 128 bytes")?;
        Ok(self.socket.write_all(&[&[first, length], body].concat())?)
    }

    fn expect(&mut self, wanted: u8) -> Result<Vec<u8>> {
        loop {
            if let Some((first, body)) = self.read()? {
                ensure!(first == wanted, "unexpected packet {first:02x} {body:02x?}");
                return Ok(body);
            }
        }
    }

    /// Reads one packet. A message is queued instead of returned.
    fn read(&mut self) -> Result<Option<(u8, Vec<u8>)>> {
        let [first] = array(&mut self.socket)?;
        let body = sized(&mut self.socket)?;
        if first & !DUPLICATE != PUBLISH_QOS_1 {
            return Ok(Some((first, body)));
        }
        let mut rest = &body[..];
        let topic_length = usize::from(u16::from_be_bytes(array(&mut rest)?));
        rest = rest.get(topic_length..).context("the topic is cut off")?;
        let id = array(&mut rest)?;
        let _properties = sized(&mut rest)?;
        self.deliveries.push_back(Delivery { payload: String::from_utf8(rest.to_vec())?, id });
        Ok(None)
    }
}

fn text(value: &str) -> Result<Vec<u8>> {
    Ok([&u16::try_from(value.len())?.to_be_bytes(), value.as_bytes()].concat())
}

fn array<const N: usize>(input: &mut impl Read) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Reads a variable byte integer, and then that many bytes.
fn sized(input: &mut impl Read) -> Result<Vec<u8>> {
    let mut length = 0;
    for shift in [0, 7, 14, 21] {
        let [byte] = array(input)?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            let mut bytes = vec![0; length];
            input.read_exact(&mut bytes)?;
            return Ok(bytes);
        }
    }
    bail!("a length has more than four bytes")
}
