//! Reads the PROXY protocol header that a load balancer puts before a client's bytes.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use protocol::proxy::{self, Header, PREFIX_BYTES_MAX};
use tokio::io::AsyncReadExt;

use super::address::canonical;
use super::stream::Socket;

/// Time for the header, or for the first bytes of a client without one.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The header could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// The header is invalid.
    #[error(transparent)]
    Invalid(#[from] proxy::ProxyError),
    /// The peer was too slow.
    #[error("no complete header within {} seconds", TIMEOUT.as_secs())]
    Timeout,
    /// The connection failed or ended.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Consumes the header, if there is one, and returns the client address in it.
pub async fn read_source(socket: &mut Socket) -> Result<Option<SocketAddr>, ProxyError> {
    tokio::time::timeout(TIMEOUT, read(socket)).await.unwrap_or(Err(ProxyError::Timeout))
}

async fn read(socket: &mut Socket) -> Result<Option<SocketAddr>, ProxyError> {
    let mut bytes = [0; PREFIX_BYTES_MAX];
    let mut filled = 0;
    let (size, source) = loop {
        match proxy::parse(&bytes[..filled])? {
            Header::Absent => break (0, None),
            Header::Present { size, source } => break (size, source),
            Header::Incomplete => match socket.read(&mut bytes[filled..]).await? {
                0 => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
                count => filled += count,
            },
        }
    };
    socket.unread(&bytes[size.min(filled)..filled]);
    let unread = size.saturating_sub(filled) as u64;
    if unread > 0 && tokio::io::copy(&mut socket.take(unread), &mut tokio::io::sink()).await? < unread {
        return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
    }
    Ok(source.map(canonical))
}
