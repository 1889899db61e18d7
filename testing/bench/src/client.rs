//! A plain blocking connection to a server: handshake, lines, and the counting of a flood of messages.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::frames::Expected;
use crate::mqtt;
use crate::stream::Stream;

/// The longest wait for an answer that does not depend on the disk.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);
/// The longest wait for one that does. With `sync_interval: always`, nats-server syncs each message of a window of
/// thousands before it sends the first ack, and a large store is slow to open and to close.
pub(crate) const STORE_PATIENCE: Duration = Duration::from_secs(300);
/// How long a subscriber waits in one read before it looks whether it has been told to stop.
const READ_SLICE: Duration = Duration::from_millis(50);
/// A control line of the server (INFO is the longest) fits in this.
const LINE_BYTES: usize = 64 * 1024;
/// Room for one read of a subscriber.
const FLOOD_BYTES: usize = 256 * 1024;

const CONNECT: &str = concat!(
    r#"CONNECT {"verbose":false,"pedantic":false,"name":"bench","lang":"rust","version":""#,
    env!("CARGO_PKG_VERSION"),
    r#"","protocol":1,"echo":true,"headers":true,"no_responders":true}"#,
    "\r\nPING\r\n"
);

/// Opens a socket with timeouts.
pub(crate) fn dial(address: SocketAddr) -> Result<TcpStream> {
    let socket = TcpStream::connect_timeout(&address, PATIENCE)
        .with_context(|| format!("cannot connect to {address}"))?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.set_write_timeout(Some(PATIENCE))?;
    Ok(socket)
}

/// A connection that has finished its handshake.
pub(crate) struct Client {
    stream: Stream,
    buffer: Vec<u8>,
    consumed: usize,
    is_mqtt: bool,
}

impl Client {
    fn new(stream: Stream) -> Self {
        Self { stream, buffer: Vec::with_capacity(2048), consumed: 0, is_mqtt: false }
    }

    /// Connects as a leafnode with this server name and no subscriptions.
    pub(crate) fn leafnode(address: SocketAddr, name: &str) -> Result<Self> {
        let mut client = Self::new(Stream::Tcp(dial(address)?));
        let connect =
            serde_json::json!({"name": name, "server_id": name, "version": "2.10.0", "headers": true});
        client.send(format!("CONNECT {connect}\r\nPING\r\n").as_bytes())?;
        client.await_pong().context("handshake")?;
        Ok(client)
    }

    /// Connects as an MQTT client with a clean session.
    pub(crate) fn mqtt(address: SocketAddr, version: mqtt::Version, id: &str) -> Result<Self> {
        Ok(Self::mqtt_over(dial(address)?, &version.connect(id, true))?.0)
    }

    /// Connects with a persistent session of MQTT 3.1.1, and returns whether that was present.
    pub(crate) fn persistent_mqtt(address: SocketAddr, id: &str) -> Result<(Self, bool)> {
        let socket = dial(address)?;
        socket.set_read_timeout(Some(STORE_PATIENCE))?;
        Self::mqtt_over(socket, &mqtt::Version::V311.connect(id, false))
    }

    fn mqtt_over(socket: TcpStream, connect: &[u8]) -> Result<(Self, bool)> {
        let mut client = Self { is_mqtt: true, ..Self::new(Stream::Tcp(socket)) };
        client.send(connect)?;
        // The properties of version 5 differ between servers, but take less than 128 bytes.
        let header = client.bytes(2).context("handshake")?.to_vec();
        let body = client.bytes(header[1].into()).context("handshake")?;
        ensure!(header[0] == 0x20 && body.get(1) == Some(&0), "the server refuses CONNECT with {body:?}");
        let is_present = body[0] == 1;
        Ok((client, is_present))
    }

    /// Sends a packet and checks that exactly `answer` comes back.
    pub(crate) fn exchange(&mut self, packet: &[u8], answer: &[u8]) -> Result<()> {
        self.send(packet)?;
        let received = self.bytes(answer.len())?;
        ensure!(received == answer, "received {received:?} instead of {answer:?}");
        Ok(())
    }

    /// The next `size` bytes.
    pub(crate) fn bytes(&mut self, size: usize) -> Result<&[u8]> {
        while self.unread() < size {
            self.fill()?;
        }
        self.consumed += size;
        Ok(&self.buffer[self.consumed - size..self.consumed])
    }

    /// The number of bytes that can be read without waiting.
    pub(crate) fn unread(&self) -> usize {
        self.buffer.len() - self.consumed
    }

    /// Connects, sends CONNECT and PING, and waits for PONG.
    pub(crate) fn connect(address: SocketAddr) -> Result<Self> {
        Self::over(Stream::Tcp(dial(address)?))
    }

    /// Sends CONNECT and PING on an open stream, and waits for PONG.
    pub(crate) fn over(stream: Stream) -> Result<Self> {
        let mut client = Self::new(stream);
        client.send(CONNECT.as_bytes())?;
        client.await_pong().context("handshake")?;
        Ok(client)
    }

    /// Connects with the CONNECT document that `credentials` builds from the server's nonce.
    pub(crate) fn log_in(
        address: SocketAddr,
        credentials: impl FnOnce(&str) -> Result<String>,
    ) -> Result<Self> {
        let mut client = Self::new(Stream::Tcp(dial(address)?));
        let info: serde_json::Value = serde_json::from_str(client.line()?.trim_start_matches("INFO "))?;
        let connect = credentials(info["nonce"].as_str().context("INFO has no nonce")?)?;
        client.send(format!("CONNECT {connect}\r\nPING\r\n").as_bytes())?;
        client.await_pong().context("login")?;
        Ok(client)
    }

    /// Writes all bytes.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> Result<()> {
        let Err(cause) = self.stream.write_all(bytes) else { return Ok(()) };
        // The server's last words say more than the broken pipe.
        while let Ok(line) = self.line() {
            if line.starts_with("-ERR") {
                bail!("server closed the connection: {line}");
            }
        }
        Err(cause).context("cannot send")
    }

    /// Sends PING and waits for PONG: the server has then read all that was sent before.
    pub(crate) fn round_trip(&mut self) -> Result<()> {
        if self.is_mqtt {
            return self.exchange(&mqtt::PINGREQ, &mqtt::PINGRESP);
        }
        self.send(b"PING\r\n")?;
        self.await_pong()
    }

    fn await_pong(&mut self) -> Result<()> {
        loop {
            match self.line()?.as_str() {
                "PONG" => return Ok(()),
                line if line.starts_with("INFO ") || line.starts_with("LS+ ") => {}
                "PING" => self.send(b"PONG\r\n")?,
                line => bail!("unexpected answer: {line}"),
            }
        }
    }

    /// The next line without its end.
    fn line(&mut self) -> Result<String> {
        loop {
            if let Some(end) = self.buffer[self.consumed..].iter().position(|byte| *byte == b'\n') {
                let line = &self.buffer[self.consumed..self.consumed + end];
                let line = String::from_utf8_lossy(line.strip_suffix(b"\r").unwrap_or(line)).into_owned();
                self.consumed += end + 1;
                return Ok(line);
            }
            ensure!(self.buffer.len() - self.consumed < LINE_BYTES, "line longer than {LINE_BYTES} bytes");
            self.fill()?;
        }
    }

    fn fill(&mut self) -> Result<()> {
        self.buffer.drain(..self.consumed);
        self.consumed = 0;
        let mut chunk = [0; 4096];
        let read = self.stream.read(&mut chunk).context("no answer")?;
        ensure!(read > 0, "connection closed by the server");
        self.buffer.extend_from_slice(&chunk[..read]);
        Ok(())
    }

    /// The next `MSG`: its reply subject and its payload. Answers PING on the way.
    pub(crate) fn message(&mut self) -> Result<(Option<String>, Vec<u8>)> {
        loop {
            let line = self.line()?;
            let mut words = line.split(' ');
            match words.next() {
                Some("PING") => self.send(b"PONG\r\n")?,
                Some("INFO") => {}
                Some("MSG") => {
                    let words: Vec<&str> = words.collect();
                    let (reply, size) = match words[..] {
                        [_, _, size] => (None, size),
                        [_, _, reply, size] => (Some(reply.to_owned()), size),
                        _ => bail!("malformed line: {line}"),
                    };
                    let size: usize = size.parse().with_context(|| format!("size in {line}"))?;
                    return Ok((reply, self.bytes(size + 2)?[..size].to_vec()));
                }
                _ => bail!("unexpected line: {line}"),
            }
        }
    }

    /// Gives the connection up to the caller as a bare socket, without a buffer.
    pub(crate) fn into_stream(self) -> TcpStream {
        self.stream.into_socket()
    }

    /// A second handle, by which another thread can end a blocked read.
    pub(crate) fn handle(&self) -> Result<TcpStream> {
        Ok(self.stream.socket().try_clone()?)
    }
}

/// A connection that only counts messages of one fixed form.
pub(crate) struct Counter {
    stream: Stream,
    expected: Expected,
    buffer: Box<[u8]>,
    filled: usize,
}

impl Counter {
    /// Takes over a client that has subscribed and has nothing unread.
    pub(crate) fn new(client: Client, expected: Expected) -> Result<Self> {
        let unread = client.unread();
        ensure!(unread == 0, "{unread} bytes unread before the case began");
        let stream = client.stream;
        stream.socket().set_read_timeout(Some(READ_SLICE))?;
        let buffer = vec![0; FLOOD_BYTES.max(2 * expected.length())].into_boxed_slice();
        Ok(Self { stream, expected, buffer, filled: 0 })
    }

    /// Bytes of one message on this connection.
    pub(crate) fn frame_length(&self) -> usize {
        self.expected.length()
    }

    /// Reads once and returns the number of messages; `None` when nothing came in time.
    pub(crate) fn read(&mut self) -> Result<Option<u64>> {
        let read = match self.stream.read(&mut self.buffer[self.filled..]) {
            Ok(0) => bail!("connection closed by the server"),
            Ok(read) => read,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                return Ok(None);
            }
            Err(error) => return Err(error).context("cannot read"),
        };
        let end = self.filled + read;
        let found = self.expected.scan(&self.buffer[..end])?;
        self.buffer.copy_within(found.consumed..end, 0);
        self.filled = end - found.consumed;
        for _ in 0..found.pings {
            self.stream.write_all(b"PONG\r\n")?;
        }
        Ok(Some(found.messages))
    }
}
