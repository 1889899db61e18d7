//! TLS records after the handshake.
//!
//! This drives rustls directly. Through tokio-rustls, every read would be limited to 4 KiB and every write
//! would need a task. Here a read decrypts all that the socket holds, and a write is one vectored system call
//! that never waits.

use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use rustls::Connection;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;

/// Most plaintext that one write accepts. It exceeds the output of one full read buffer.
pub const WRITE_BYTES_MAX: usize = 96 * 1024;
/// A full record with its overhead.
const RECORD_BYTES: usize = 17 * 1024;
/// Most ciphertext per system call.
const READ_BYTES_MAX: usize = 64 * 1024 + RECORD_BYTES;

thread_local! {
    /// Shared by the connections of a thread, so that idle ones need no buffer for ciphertext.
    static CIPHERTEXT: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES_MAX].into());
}

/// The two directions of an established session.
pub(super) fn split(mut session: Connection) -> (Decryptor, Encryptor) {
    session.set_buffer_limit(Some(WRITE_BYTES_MAX));
    let session = Arc::new(Mutex::new(session));
    (Decryptor { session: Arc::clone(&session), backlog: Vec::new() }, Encryptor(session))
}

/// The read direction.
#[derive(Debug)]
pub(super) struct Decryptor {
    session: Arc<Mutex<Connection>>,
    /// Ciphertext for which the last read had no room.
    backlog: Vec<u8>,
}

impl Decryptor {
    /// Reads until `plain` is full or the socket has no more. A peer that closes without `close_notify` has
    /// ended the stream normally, as for nats-server: the protocol inside delimits its own messages.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut (impl AsyncRead + Unpin),
        plain: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = plain.filled().len();
        let backlog = std::mem::take(&mut self.backlog);
        let mut is_open = self.decrypt(&backlog, plain)?;
        while is_open && plain.remaining() > 0 {
            let step = CIPHERTEXT.with_borrow_mut(|scratch| {
                let mut cipher =
                    ReadBuf::new(&mut scratch[..READ_BYTES_MAX.min(plain.remaining() + RECORD_BYTES)]);
                ready!(Pin::new(&mut *socket).poll_read(cx, &mut cipher))?;
                Poll::Ready(Ok(!cipher.filled().is_empty() && self.decrypt(cipher.filled(), plain)?))
            });
            match step {
                Poll::Ready(Ok(more)) => is_open = more,
                // The next read meets the failure again, or the end of the stream.
                _ if plain.filled().len() > before => break,
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Decrypts as much as fits into `plain`, and keeps the rest. False once the peer has closed the session.
    fn decrypt(&mut self, mut cipher: &[u8], plain: &mut ReadBuf<'_>) -> io::Result<bool> {
        let mut session = self.session.lock();
        loop {
            session.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
            match session.reader().read(plain.initialize_unfilled()) {
                Ok(0) => return Ok(false),
                Ok(count) => plain.advance(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            if cipher.is_empty() || plain.remaining() == 0 {
                self.backlog = cipher.to_vec();
                return Ok(true);
            }
            if session.read_tls(&mut cipher)? == 0 {
                return Ok(false);
            }
        }
    }
}

/// The write direction.
#[derive(Debug)]
pub(super) struct Encryptor(Arc<Mutex<Connection>>);

impl Encryptor {
    /// Encrypts and writes without blocking. Records that the socket does not take wait for the next call.
    pub(super) fn try_write(&self, socket: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut session = self.0.lock();
        send(&mut session, socket)?;
        let accepted = session.writer().write_vectored(slices)?;
        match send(&mut session, socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(accepted),
        }
    }

    /// Writes the waiting records without blocking.
    pub(super) fn try_flush(&self, socket: &TcpStream) -> io::Result<()> {
        send(&mut self.0.lock(), socket)
    }
}

fn send(session: &mut Connection, socket: &TcpStream) -> io::Result<()> {
    while session.wants_write() {
        if session.write_tls(&mut NonBlocking(socket))? == 0 {
            return Err(ErrorKind::WriteZero.into());
        }
    }
    Ok(())
}

struct NonBlocking<'a>(&'a TcpStream);

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
