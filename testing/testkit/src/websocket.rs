//! A WebSocket client that exposes single frames. It shares no code with the broker.

use std::io::Write;
use std::net::SocketAddr;

use flate2::Compression;
use flate2::write::{DeflateDecoder, DeflateEncoder};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::client::{Client, Io};
use crate::wait::{PATIENCE, within};

/// Bit in the first byte of a frame: the message ends here.
pub const FINAL: u8 = 0x80;
/// Bit in the first byte of a frame: the message is compressed.
pub const COMPRESSED: u8 = 0x40;
/// First byte of a whole binary message.
pub const BINARY: u8 = FINAL | 2;
/// First byte of a close frame.
pub const CLOSE: u8 = FINAL | 8;
/// First byte of a ping.
pub const PING: u8 = FINAL | 9;
/// First byte of a pong.
pub const PONG: u8 = FINAL | 10;
/// Request header that offers compression.
pub const OFFER_DEFLATE: &str = "Sec-WebSocket-Extensions: permessage-deflate\r\n";

const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];
const DEFLATE_TAIL: [u8; 4] = [0, 0, 0xff, 0xff];

/// A frame from the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// Flags and opcode.
    pub first: u8,
    /// The payload as it was sent.
    pub payload: Vec<u8>,
}

/// A connection after its upgrade request was answered.
pub struct WebSocket {
    stream: BufReader<Box<dyn Io>>,
    /// Status line and headers of the response.
    pub response: String,
}

/// A valid upgrade request with further header lines. It uses the example key of RFC 6455.
pub fn request(headers: &str) -> String {
    format!(
        "GET / HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n{headers}\r\n"
    )
}

/// Encodes a masked frame.
pub fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let mut bytes = match payload.len() {
        length @ 0..126 => vec![first, 0x80 | length as u8],
        length @ 126..65_536 => [&[first, 0xfe][..], &(length as u16).to_be_bytes()].concat(),
        length => [&[first, 0xff][..], &(length as u64).to_be_bytes()].concat(),
    };
    bytes.extend(MASK);
    bytes.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    bytes
}

/// The payload of a compressed message.
pub fn deflate(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    succeed("deflate", encoder.write_all(bytes).and_then(|()| encoder.flush()));
    let deflated = encoder.get_ref();
    deflated[..deflated.len() - DEFLATE_TAIL.len()].to_vec()
}

/// The content of a compressed message.
pub fn inflate(payload: &[u8]) -> Vec<u8> {
    let mut decoder = DeflateDecoder::new(Vec::new());
    succeed("inflate", decoder.write_all(&[payload, &DEFLATE_TAIL].concat()).and_then(|()| decoder.flush()));
    decoder.get_ref().clone()
}

impl WebSocket {
    /// Opens a connection without TLS, and requires that the upgrade succeeds.
    pub async fn open(address: SocketAddr, headers: &str) -> Self {
        let socket = Self::attempt(address, &request(headers)).await;
        assert_eq!(socket.status(), Some(101), "{}", socket.response);
        socket
    }

    /// Sends any request without TLS.
    pub async fn attempt(address: SocketAddr, request: &str) -> Self {
        let stream = succeed("connect", within(PATIENCE, "TCP connect", TcpStream::connect(address)).await);
        succeed("no delay", stream.set_nodelay(true));
        Self::over(Box::new(stream), request).await
    }

    /// Sends any request over a stream, and reads the head of the response if there is one.
    pub async fn over(stream: Box<dyn Io>, request: &str) -> Self {
        let mut socket = Self { stream: BufReader::new(stream), response: String::new() };
        // The server may refuse a request before it has read all of it.
        let _ = socket.try_send(request.as_bytes()).await;
        while !socket.response.ends_with("\r\n\r\n") {
            let Ok(byte) = within(PATIENCE, "the HTTP response", socket.stream.read_u8()).await else {
                break;
            };
            socket.response.push(char::from(byte));
        }
        socket
    }

    /// The HTTP status, or `None` if the server closed without one.
    pub fn status(&self) -> Option<u16> {
        self.response.split(' ').nth(1)?.parse().ok()
    }

    /// A header of the response.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.response.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// Sends bytes as they are.
    pub async fn send(&mut self, bytes: &[u8]) {
        succeed("send", self.try_send(bytes).await);
    }

    /// Sends bytes to a server that may have closed already.
    pub async fn try_send(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        within(PATIENCE, "the server takes what was sent", self.stream.write_all(bytes)).await?;
        self.stream.flush().await
    }

    /// The next frame, or `None` at the end of the connection.
    pub async fn next(&mut self) -> Option<Frame> {
        within(PATIENCE, "a WebSocket frame", read_frame(&mut self.stream)).await
    }

    /// Reads data messages until their content includes `text`, and returns the content.
    pub async fn read_until(&mut self, text: &str) -> String {
        let mut content = String::new();
        while !content.contains(text) {
            match within(PATIENCE, text, read_message(&mut self.stream)).await {
                Some(message) => content.push_str(&String::from_utf8_lossy(&message)),
                None => panic!("closed before {text:?}; received {content:?}"),
            }
        }
        content
    }

    /// Skips data, requires a close frame and then the end of the connection, and returns its status and text.
    pub async fn read_close(&mut self) -> (Option<u16>, String) {
        loop {
            let Some(Frame { first, payload }) = self.next().await else { panic!("no close frame") };
            if first == CLOSE {
                assert_eq!(self.next().await, None);
                let text = String::from_utf8_lossy(payload.get(2..).unwrap_or_default()).into_owned();
                return (payload.first_chunk().copied().map(u16::from_be_bytes), text);
            }
        }
    }

    /// A NATS client on this connection that has read the greeting. It compresses if that was negotiated.
    pub async fn client(self) -> Client {
        let compresses = self.header("Sec-WebSocket-Extensions").is_some();
        let (near, far) = tokio::io::duplex(64 * 1024);
        let (mut from_client, mut to_client) = tokio::io::split(far);
        let (mut from_server, mut to_server) = tokio::io::split(self.stream);
        tokio::spawn(async move {
            while let Some(message) = read_message(&mut from_server).await {
                to_client.write_all(&message).await?;
            }
            to_client.shutdown().await
        });
        tokio::spawn(async move {
            let mut bytes = vec![0; 64 * 1024];
            while let count @ 1.. = from_client.read(&mut bytes).await? {
                let bytes = &bytes[..count];
                let frame = if compresses {
                    frame(BINARY | COMPRESSED, &deflate(bytes))
                } else {
                    frame(BINARY, bytes)
                };
                to_server.write_all(&frame).await?;
                to_server.flush().await?;
            }
            to_server.shutdown().await
        });
        let mut client = Client::over(Box::new(near));
        client.greet().await;
        client
    }
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> Option<Frame> {
    let first = stream.read_u8().await.ok()?;
    let length = match stream.read_u8().await.ok()? {
        128.. => panic!("the server masked a frame"),
        127 => stream.read_u64().await.ok()? as usize,
        126 => usize::from(stream.read_u16().await.ok()?),
        length => usize::from(length),
    };
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).await.ok()?;
    Some(Frame { first, payload })
}

/// The content of the next data message, or `None` at a close frame or the end of the connection.
async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> Option<Vec<u8>> {
    let (mut message, mut is_compressed) = (Vec::new(), false);
    loop {
        let Frame { first, payload } = read_frame(stream).await.filter(|frame| frame.first != CLOSE)?;
        if first == PONG {
            continue;
        }
        assert!(matches!(first & !(FINAL | COMPRESSED), 0 | 2), "unexpected frame {first:#04x}");
        is_compressed |= first & COMPRESSED != 0;
        message.extend(payload);
        if first & FINAL != 0 {
            return Some(if is_compressed { inflate(&message) } else { message });
        }
    }
}

fn succeed<T>(what: &str, result: std::io::Result<T>) -> T {
    result.unwrap_or_else(|error| panic!("{what}: {error}"))
}
