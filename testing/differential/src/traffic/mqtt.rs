//! An MQTT 3.1.1 publisher whose server may stop at any time.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const CONNECT: u8 = 0x10;
const PUBLISH_QOS_1: u8 = 0x32;
const CONNACK_ACCEPTED: [u8; 4] = [0x20, 2, 0, 0];
/// One message is in flight at a time, so all have this identifier.
const PACKET_ID: u8 = 1;
const PUBACK: [u8; 4] = [0x40, 2, 0, PACKET_ID];

pub(super) struct Device(TcpStream);

impl Device {
    pub(super) async fn login(address: SocketAddr, user: &str, password: &str) -> Result<Self> {
        let mut device = Self(TcpStream::connect(address).await?);
        device.0.set_nodelay(true)?;
        // Version 4, a clean session with a login, no keep-alive, and a client ID that the server chooses.
        let body = [field("MQTT"), vec![4, 0xc2, 0, 0], field(""), field(user), field(password)].concat();
        device.exchange(CONNECT, &body, CONNACK_ACCEPTED).await?;
        Ok(device)
    }

    /// Publishes with QoS 1, and waits for the PUBACK.
    pub(super) async fn publish(&mut self, topic: &str) -> Result<()> {
        self.exchange(PUBLISH_QOS_1, &[field(topic), vec![0, PACKET_ID, b'x']].concat(), PUBACK).await
    }

    async fn exchange(&mut self, kind: u8, body: &[u8], expected: [u8; 4]) -> Result<()> {
        // A length below 128 takes one byte.
        let length = i8::try_from(body.len())?.cast_unsigned();
        self.0.write_all(&[&[kind, length], body].concat()).await?;
        let mut answer = [0; 4];
        self.0.read_exact(&mut answer).await?;
        ensure!(answer == expected, "the server answers {answer:?}");
        Ok(())
    }
}

fn field(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}
