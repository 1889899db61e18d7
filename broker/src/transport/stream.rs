//! The halves of a connection's socket, plain or TLS.
//!
//! The write half of the socket is shared, because closing a connection from any task means shutting its
//! socket down: the read side then sees the end of the stream, whatever it was waiting for.

mod records;

use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::TlsStream;

pub use records::WRITE_BYTES_MAX as TLS_WRITE_BYTES_MAX;
use records::{Decryptor, Encryptor};

use super::login_budget::Charge;

/// A TCP connection that TLS can be layered upon while it can still be shut down from outside.
#[derive(Debug)]
pub struct Socket {
    read: OwnedReadHalf,
    write: Arc<OwnedWriteHalf>,
    /// Bytes read ahead of a layer that is not there yet (protocol detection).
    ahead: Vec<u8>,
    /// While set, all bytes that are read count against the login budget.
    pub(super) charge: Option<Charge>,
}

impl Socket {
    /// Takes a connected socket.
    pub fn new(stream: TcpStream) -> Self {
        let (read, write) = stream.into_split();
        Self { read, write: Arc::new(write), ahead: Vec::new(), charge: None }
    }

    /// Gives bytes back that were read to find out what the peer speaks.
    pub fn unread(&mut self, bytes: &[u8]) {
        self.ahead.splice(0..0, bytes.iter().copied());
    }

    /// Waits for the first byte, and leaves it in the socket.
    pub async fn sniff(&mut self, wait: Duration) -> Option<u8> {
        let byte = tokio::time::timeout(wait, self.read_u8()).await.ok()?.ok()?;
        self.unread(&[byte]);
        Some(byte)
    }

    /// Writes some bytes in clear, before any layer.
    pub async fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        WriteHalf { tcp: Arc::clone(&self.write), tls: None }.write_all(bytes).await
    }

    /// The halves of a plain connection.
    pub fn split(self) -> (ReadHalf, WriteHalf) {
        let write = WriteHalf { tcp: Arc::clone(&self.write), tls: None };
        (ReadHalf { socket: self, tls: None }, write)
    }
}

/// The halves of a TLS connection whose handshake is done.
pub fn split_tls(stream: TlsStream<Socket>) -> (ReadHalf, WriteHalf) {
    let (socket, (decryptor, encryptor)) = match stream {
        TlsStream::Client(stream) => {
            let (socket, session) = stream.into_inner();
            (socket, records::split(session.into()))
        }
        TlsStream::Server(stream) => {
            let (socket, session) = stream.into_inner();
            (socket, records::split(session.into()))
        }
    };
    let write = WriteHalf { tcp: Arc::clone(&socket.write), tls: Some(encryptor) };
    (ReadHalf { socket, tls: Some(Box::new(decryptor)) }, write)
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.ahead.is_empty() {
            let count = self.ahead.len().min(buf.remaining());
            buf.put_slice(&self.ahead[..count]);
            self.ahead = self.ahead.split_off(count);
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.read).poll_read(cx, buf))?;
        if let Some(charge) = &mut self.charge {
            charge.add(buf.filled().len() - before).inspect_err(|_| buf.set_filled(before))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let stream: &TcpStream = self.write.as_ref().as_ref();
        loop {
            ready!(stream.poll_write_ready(cx))?;
            match stream.try_write(bytes) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        shutdown(&self.write, Shutdown::Write);
        Poll::Ready(Ok(()))
    }
}

fn shutdown(half: &OwnedWriteHalf, how: Shutdown) {
    let stream: &TcpStream = half.as_ref();
    // The only failure is "not connected any more", which is what is wanted.
    let _ = socket2::SockRef::from(stream).shutdown(how);
}

/// The read half of a connection.
#[derive(Debug)]
pub struct ReadHalf {
    socket: Socket,
    tls: Option<Box<Decryptor>>,
}

impl AsyncRead for ReadHalf {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { socket, tls } = self.get_mut();
        match tls {
            None => Pin::new(socket).poll_read(cx, buf),
            Some(tls) => tls.poll_read(cx, socket, buf),
        }
    }
}

/// The write half of a connection.
#[derive(Debug)]
pub struct WriteHalf {
    tcp: Arc<OwnedWriteHalf>,
    tls: Option<Encryptor>,
}

impl WriteHalf {
    /// Whether the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(super) fn limit_unsent(&self, bytes: u32) -> io::Result<()> {
        let stream: &TcpStream = self.tcp.as_ref().as_ref();
        crate::base::platform::limit_unsent(&socket2::SockRef::from(stream), bytes)
    }

    /// Writes at least one byte without blocking. TLS may hold accepted bytes back until [`Self::try_flush`].
    #[inline]
    pub fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let written = match (&self.tls, slices) {
            (Some(tls), _) => tls.try_write(self.tcp.as_ref().as_ref(), slices),
            (None, [bytes]) => self.tcp.try_write(bytes),
            (None, _) => self.tcp.try_write_vectored(slices),
        }?;
        if written == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(written) }
    }

    /// Writes all that TLS holds back, or fails with `WouldBlock`.
    #[inline]
    pub fn try_flush(&self) -> io::Result<()> {
        self.tls.as_ref().map_or(Ok(()), |tls| tls.try_flush(self.tcp.as_ref().as_ref()))
    }

    /// Waits until a write may succeed.
    pub async fn writable(&self) -> io::Result<()> {
        self.tcp.writable().await
    }

    /// Writes and flushes `bytes`. For handshakes; sessions write through their outbound queue.
    pub async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            let step = if bytes.is_empty() {
                self.try_flush().map(|()| 0)
            } else {
                self.try_write(&[IoSlice::new(bytes)])
            };
            match step {
                Ok(0) => return Ok(()),
                Ok(written) => bytes = &bytes[written..],
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => self.writable().await?,
                Err(e) => return Err(e),
            }
        }
    }

    /// Ends both directions of the socket.
    pub fn shutdown(&self) {
        shutdown(&self.tcp, Shutdown::Both);
    }
}
