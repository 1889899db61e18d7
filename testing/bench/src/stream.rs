//! The byte stream of a connection: TCP, TLS or WebSocket.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use anyhow::{Result, ensure};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

/// Masking key of all WebSocket frames. It is not zero, so the server has to unmask.
const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];
const BINARY_FRAME: u8 = 0x82;

/// A connection after its transport handshake.
pub(crate) enum Stream {
    Tcp(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
    WebSocket(WebSocket),
}

impl Stream {
    /// Reads the server's INFO and starts TLS.
    pub(crate) fn tls(socket: TcpStream, config: Arc<ClientConfig>) -> Result<Self> {
        BufReader::new(&socket).read_line(&mut String::new())?;
        let connection = ClientConnection::new(config, ServerName::from(socket.peer_addr()?.ip()))?;
        Ok(Self::Tls(Box::new(StreamOwned::new(connection, socket))))
    }

    /// Upgrades to WebSocket.
    pub(crate) fn websocket(mut socket: TcpStream) -> Result<Self> {
        socket.write_all(
            b"GET / HTTP/1.1\r\nHost: bench\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
              Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n",
        )?;
        // Frames follow the response, so only the response is taken from the socket.
        let mut response = [0; 1024];
        let length = loop {
            let seen = socket.peek(&mut response)?;
            ensure!(seen > 0 && seen < response.len(), "no response to the WebSocket upgrade");
            if let Some(end) = response[..seen].windows(4).position(|bytes| bytes == b"\r\n\r\n") {
                break end + 4;
            }
        };
        socket.read_exact(&mut response[..length])?;
        let status = String::from_utf8_lossy(&response[..length]);
        ensure!(status.starts_with("HTTP/1.1 101"), "WebSocket upgrade refused: {status}");
        Ok(Self::WebSocket(WebSocket { socket, frames: Deframer::default(), outgoing: Vec::new() }))
    }

    /// The underlying socket.
    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            Self::Tcp(socket) | Self::WebSocket(WebSocket { socket, .. }) => socket,
            Self::Tls(stream) => &stream.sock,
        }
    }

    /// Drops everything but the socket.
    pub(crate) fn into_socket(self) -> TcpStream {
        match self {
            Self::Tcp(socket) | Self::WebSocket(WebSocket { socket, .. }) => socket,
            Self::Tls(stream) => stream.sock,
        }
    }

    /// Writes all bytes.
    pub(crate) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Tcp(socket) => socket.write_all(bytes),
            Self::Tls(stream) => stream.write_all(bytes).and_then(|()| stream.flush()),
            Self::WebSocket(stream) => stream.write_frame(bytes),
        }
    }

    /// Reads some bytes. Zero is the end of the stream.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(socket) => socket.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
            Self::WebSocket(stream) => loop {
                let read = stream.socket.read(buffer)?;
                let payload = stream.frames.strip(&mut buffer[..read])?;
                if payload > 0 || read == 0 {
                    return Ok(payload);
                }
            },
        }
    }
}

/// A WebSocket client that knows only uncompressed data frames.
pub(crate) struct WebSocket {
    socket: TcpStream,
    frames: Deframer,
    outgoing: Vec<u8>,
}

impl WebSocket {
    fn write_frame(&mut self, payload: &[u8]) -> io::Result<()> {
        let frame = &mut self.outgoing;
        frame.clear();
        match u16::try_from(payload.len()) {
            Ok(length @ ..126) => frame.extend([BINARY_FRAME, 0x80 | length as u8]),
            Ok(length) => frame.extend([BINARY_FRAME, 0xfe].into_iter().chain(length.to_be_bytes())),
            Err(_) => {
                frame.extend([BINARY_FRAME, 0xff].into_iter().chain((payload.len() as u64).to_be_bytes()))
            }
        }
        frame.extend(MASK);
        let start = frame.len();
        frame.extend_from_slice(payload);
        let (words, rest) = frame[start..].as_chunks_mut::<4>();
        for word in words {
            *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(MASK)).to_ne_bytes();
        }
        rest.iter_mut().zip(MASK).for_each(|(byte, mask)| *byte ^= mask);
        self.socket.write_all(frame)
    }
}

/// Removes frame headers from the server's bytes.
#[derive(Default)]
struct Deframer {
    header: Vec<u8>,
    payload_left: usize,
}

impl Deframer {
    /// Moves the payload in `bytes` to the front and returns its length.
    fn strip(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let (mut read, mut kept) = (0, 0);
        while read < bytes.len() {
            if self.payload_left > 0 {
                let count = self.payload_left.min(bytes.len() - read);
                bytes.copy_within(read..read + count, kept);
                (read, kept, self.payload_left) = (read + count, kept + count, self.payload_left - count);
                continue;
            }
            self.header.push(bytes[read]);
            read += 1;
            self.payload_left = match self.header[..] {
                [first] if first & 0x78 != 0 => {
                    return Err(io::Error::other(format!("unexpected frame {first:#x}")));
                }
                [_, length @ ..126] => length.into(),
                [_, 126, high, low] => u16::from_be_bytes([high, low]).into(),
                [_, 127, _, _, _, _, a, b, c, d] => u32::from_be_bytes([a, b, c, d]) as usize,
                _ => continue,
            };
            self.header.clear();
        }
        Ok(kept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_removed_wherever_a_read_ends() {
        let wire =
            [&[0x82, 2][..], b"ab", &[0x02, 126, 0, 3], b"cde", &[0x80, 127, 0, 0, 0, 0, 0, 0, 0, 1], b"f"]
                .concat();
        for size in 1..=wire.len() {
            let (mut frames, mut payload) = (Deframer::default(), Vec::new());
            for read in wire.clone().chunks_mut(size) {
                let length = frames.strip(read).unwrap();
                payload.extend_from_slice(&read[..length]);
            }
            assert_eq!(payload, b"abcdef", "reads of {size}");
        }
        assert!(Deframer::default().strip(&mut [0x88, 0]).is_err());
    }
}
