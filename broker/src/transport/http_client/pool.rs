//! Requests with large bodies over connections that stay open, for object storage.
//!
//! A request fails when its connection stalls, not when it is slow. Redirects are not followed.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinSet;

use super::{AGENT, HttpClient, HttpError, Target, read_body};
use crate::base::clock;

const IDLE_CONNECTIONS_MAX: usize = 16;
/// Shorter than the time after which servers and firewalls forget a connection.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// A body that has been written may still be in socket buffers and proxies, which are expected to drain this fast.
const DRAIN_BYTES_PER_SECOND: u64 = 256 << 10;

/// The connections to one origin. The client's timeout is the longest time without progress.
pub struct Pool {
    client: HttpClient,
    idle: Mutex<Vec<(Connection, Instant)>>,
}

struct Connection {
    sender: SendRequest<Full<Bytes>>,
    has_progressed: Arc<AtomicBool>,
    /// Dropping it closes the socket.
    _task: JoinSet<hyper::Result<()>>,
}

impl Pool {
    /// Creates a pool with the client's CAs, proxies and limits.
    pub fn new(client: HttpClient) -> Self {
        Self { client, idle: Mutex::default() }
    }

    /// Sends a request with an absolute URL, and reads the response whatever its status.
    pub async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let target = Target::parse(&request.uri().to_string())?;
        let (limits, drain) = (self.client.limits, request.body().len() as u64 / DRAIN_BYTES_PER_SECOND);
        *request.uri_mut() = target.path().parse().map_err(|_| HttpError::Url)?;
        let mut request = request.map(Full::new);
        request.headers_mut().insert(HOST, target.authority().parse().map_err(|_| HttpError::Url)?);
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        let proxy = self.client.choose_proxy(&target, &mut request)?;
        let mut connection = match self.take_idle() {
            Some(connection) => connection,
            None => {
                let opening = tokio::time::timeout(limits.timeout, Box::pin(self.open(&target, proxy)));
                opening.await.unwrap_or(Err(HttpError::Stalled(limits.timeout)))?
            }
        };
        let exchange = async {
            connection.sender.ready().await?;
            let (head, body) = connection.sender.send_request(request).await?.into_parts();
            Ok(Response::from_parts(head, read_body(body, limits.body_bytes_max, false).await?.into()))
        };
        let patience = limits.timeout + Duration::from_secs(drain);
        let response = unless_stalled(exchange, &connection.has_progressed, patience).await?;
        // After a refusal, the server may not have read the request's body.
        let mut idle = self.idle.lock();
        if response.status().is_success() && idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((connection, clock::now()));
        }
        Ok(response)
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|(connection, since)| !connection.sender.is_closed() && since.elapsed() < IDLE_MAX);
        idle.pop().map(|(connection, _)| connection)
    }

    async fn open(&self, target: &Target, proxy: Option<Target>) -> Result<Connection, HttpError> {
        let socket = self.client.open_socket(target, proxy).await?;
        if !target.is_https() {
            return handshake(socket).await;
        }
        handshake(self.client.connector().await?.connect(target.host(), socket).await?.0).await
    }
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<Connection, HttpError> {
    let (has_progressed, mut task) = (Arc::default(), JoinSet::new());
    let stream = Watched { stream, has_progressed: Arc::clone(&has_progressed) };
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // An error of the connection also fails its request.
    task.spawn(connection);
    Ok(Connection { sender, has_progressed, _task: task })
}

/// Fails once no byte has moved for `patience`.
async fn unless_stalled<T>(
    work: impl Future<Output = Result<T, HttpError>>,
    has_progressed: &AtomicBool,
    patience: Duration,
) -> Result<T, HttpError> {
    const CHECKS: u32 = 10;
    let (mut work, mut quiet_checks) = (pin!(work), 0);
    while quiet_checks < CHECKS {
        if let Ok(result) = tokio::time::timeout(patience / CHECKS, &mut work).await {
            return result;
        }
        quiet_checks = if has_progressed.swap(false, Relaxed) { 0 } else { quiet_checks + 1 };
    }
    Err(HttpError::Stalled(patience))
}

/// A stream that notes each completed read and write.
struct Watched<S> {
    stream: S,
    has_progressed: Arc<AtomicBool>,
}

impl<S> Watched<S> {
    fn note<T>(&self, poll: Poll<T>) -> Poll<T> {
        self.has_progressed.fetch_or(poll.is_ready(), Relaxed);
        poll
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.note(poll)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.note(poll)
    }

    /// Otherwise hyper copies each body into a buffer that it keeps.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.note(poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const PATIENCE: Duration = Duration::from_millis(200);

    #[tokio::test]
    async fn a_slow_transfer_outlasts_the_timeout() {
        let (has_progressed, started) = (AtomicBool::new(false), tokio::time::Instant::now());
        // Only the timer of each check wakes this, so it makes progress once per check.
        let transfer = poll_fn(|_| {
            has_progressed.store(true, Relaxed);
            if started.elapsed() > PATIENCE * 2 { Poll::Ready(Ok(5)) } else { Poll::Pending }
        });
        assert_eq!(unless_stalled(transfer, &has_progressed, PATIENCE).await.unwrap(), 5);
    }

    #[tokio::test]
    async fn a_transfer_that_stalls_times_out() {
        let ((stream, mut peer), has_progressed) = (tokio::io::duplex(1), Arc::<AtomicBool>::default());
        let mut watched = Watched { stream, has_progressed: Arc::clone(&has_progressed) };
        peer.write_all(b"x").await.unwrap();
        watched.read_u8().await.unwrap();
        assert!(has_progressed.load(Relaxed));

        let read = async { watched.read_u8().await.map_err(HttpError::Connect) };
        let result = unless_stalled(read, &has_progressed, PATIENCE).await;
        assert!(matches!(result, Err(HttpError::Stalled(PATIENCE))), "{result:?}");
    }
}
