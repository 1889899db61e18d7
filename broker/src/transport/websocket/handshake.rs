//! Reads the HTTP upgrade request of a connection and answers it.

use std::io;

use protocol::websocket::upgrade::{Rejection, Request};
use tokio::io::AsyncReadExt;

use crate::transport::buffer::ReadBuffer;
use crate::transport::stream::{ReadHalf, WriteHalf};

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
    let mut buffer = ReadBuffer::default();
    loop {
        let before = buffer.filled().len();
        match read.read(buffer.space()).await? {
            0 => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            count => buffer.read(count),
        }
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
