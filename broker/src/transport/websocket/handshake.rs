//! Reads the HTTP upgrade request of a connection and answers it.

use std::io;

use protocol::websocket::upgrade::{Rejection, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::transport::buffer::ReadBuffer;
use crate::transport::login_budget::Charge;
use crate::transport::stream::{ReadHalf, Socket, WriteHalf};
use crate::transport::tls::TlsError;

/// An upgrade failed.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// The request was answered with an HTTP error.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The connection failed or ended.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Reads the request, and sends the response or rejection that `decide` returns. The caller limits the time.
pub async fn accept<T>(
    read: &mut ReadHalf,
    write: &WriteHalf,
    decide: impl Fn(&Request<'_>) -> Result<(Vec<u8>, T), Rejection>,
) -> Result<T, UpgradeError> {
    let (mut buffer, mut charge) = (ReadBuffer::default(), Charge::default());
    loop {
        let before = buffer.filled().len();
        match read.read(buffer.space()).await? {
            0 => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            count => buffer.read(count),
        }
        charge.raise_to(buffer.size()).map_err(io::Error::from)?;
        if !Request::is_worth_parsing(buffer.filled(), before) {
            continue;
        }
        let decision =
            Request::parse(buffer.filled()).and_then(|request| request.as_ref().map(&decide).transpose());
        match decision {
            Ok(None) => {}
            Ok(Some((response, upgraded))) => {
                write.write_all(&response).await?;
                return Ok(upgraded);
            }
            Err(rejection) => {
                // The rejection is the cause, whether or not the client is still there to read it.
                let _ = write.write_all(&rejection.response()).await;
                return Err(rejection.into());
            }
        }
    }
}

/// Answers an HTTP request that a TLS listener has received without TLS. The caller limits the time.
pub async fn refuse_plain_http(mut socket: Socket) -> TlsError {
    const RESPONSE: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nThis port requires TLS: use a wss:// URL.\n";
    const REQUEST_BYTES_MAX: u64 = 32 * 1024;
    let answer = async {
        Socket::write_all(&socket, RESPONSE).await?;
        socket.shutdown().await?;
        // Closing with unread input would reset the connection, and the client could lose the response.
        tokio::io::copy(&mut socket.take(REQUEST_BYTES_MAX), &mut tokio::io::sink()).await
    };
    answer.await.map_or_else(TlsError::from, |_| TlsError::NotTls)
}
