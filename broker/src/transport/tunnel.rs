//! HTTP exchanges at the start of a dialled connection: a proxy's `CONNECT` tunnel and the WebSocket upgrade.
//!
//! The caller limits the time.

use std::io;
use std::os::fd::OwnedFd;

use protocol::websocket::client::{self, Offer, RESPONSE_BYTES_MAX, ResponseError};
use protocol::websocket::upgrade::Framing;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::stream::{ReadHalf, Socket, WriteHalf};

/// An HTTP exchange failed.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// The response refuses the request.
    #[error(transparent)]
    Response(#[from] ResponseError),
    /// The connection failed or ended.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Asks the proxy at the other end of `stream` for a tunnel to `authority`.
pub async fn open(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    authority: &str,
    credentials: Option<(&str, &str)>,
) -> Result<(), ExchangeError> {
    stream.write_all(&client::tunnel_request(authority, credentials)).await?;
    stream.flush().await?;
    Ok(client::confirm_tunnel(&read_head(stream).await?)?)
}

/// Presents a tunnel inside TLS as a plain socket, so that the connection can add its own TLS. A task copies
/// between the tunnel and one end of a socket pair until either side closes.
pub fn relay(tunnel: impl AsyncRead + AsyncWrite + Send + 'static) -> io::Result<Socket> {
    let wrap = |end: std::os::unix::net::UnixStream| {
        end.set_nonblocking(true)?;
        // Reads, writes and shutdown work alike on all stream sockets.
        TcpStream::from_std(OwnedFd::from(end).into())
    };
    let (near, far) = std::os::unix::net::UnixStream::pair()?;
    let (near, mut far) = (wrap(near)?, wrap(far)?);
    tokio::spawn(async move {
        let ((mut from_far, mut to_far), (mut from_tunnel, mut to_tunnel)) =
            (far.split(), tokio::io::split(tunnel));
        // The connection's own task sees the end of the stream, and reports it.
        tokio::select! {
            _ = tokio::io::copy(&mut from_far, &mut to_tunnel) => {}
            _ = tokio::io::copy(&mut from_tunnel, &mut to_far) => {}
        }
    });
    Ok(Socket::new(near))
}

/// Upgrades a connection to WebSocket.
pub async fn upgrade(
    (read, write): &mut (ReadHalf, WriteHalf),
    offer: Offer,
    authority: &str,
    path: &str,
) -> Result<Framing, ExchangeError> {
    write.write_all(&offer.request(authority, path)).await?;
    Ok(offer.confirm(&read_head(read).await?)?)
}

/// Reads the status line and headers byte by byte, because the bytes after them belong to the next layer.
async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, ExchangeError> {
    const START: &[u8] = b"HTTP/";
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        head.push(stream.read_u8().await?);
        if head.len() > RESPONSE_BYTES_MAX || (head.len() == START.len() && head != START) {
            return Err(ResponseError::Malformed.into());
        }
    }
    Ok(head)
}
