//! A small HTTP/1.1 client for account resolvers, OCSP responders and OIDC issuers. Object storage uses it through a
//! [`Pool`], which has other rules.
//!
//! Each request uses its own connection, and one deadline covers everything from name resolution to the last
//! byte of the body. Redirects never leave HTTPS, and credentials are sent only to the origin of the first URL.

mod pool;
mod proxies;
mod target;

use std::error::Error;
use std::io::{self, Read};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::options::{Tls, authority};
use flate2::read::MultiGzDecoder;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body as _, Incoming};
use hyper::header::{
    AUTHORIZATION, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderValue,
    LOCATION, PROXY_AUTHORIZATION, TRANSFER_ENCODING, USER_AGENT,
};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;

pub use self::pool::Pool;
use self::proxies::Proxies;
use self::target::Target;
pub use self::target::redact;
use super::stream::Socket;
use super::tls::{Connector, TlsError};
use super::tunnel::{self, ExchangeError};

const AGENT: &str = concat!("myelin/", env!("CARGO_PKG_VERSION"));
const REDIRECTS_MAX: usize = 5;

/// Size of the read buffer, and so the limit of a response's headers.
const HEADER_BYTES_MAX: usize = 64 * 1024;
const HEADERS_MAX: usize = 1024;

/// Bounds of one request, including its redirects.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Time until the response is complete.
    pub timeout: Duration,
    /// Size of the response body.
    pub body_bytes_max: usize,
}

/// A request failed. The text contains neither the URL nor credentials.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The URL, or the target of a redirect, is not usable.
    #[error("invalid URL: expected http://host[:port]/path or https://host[:port]/path")]
    Url,
    /// A token or content type cannot be sent as a header.
    #[error("a request header contains control characters")]
    Header,
    /// Name resolution or the TCP connection failed.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// This environment variable is not usable.
    #[error("invalid {0}: expected http://host[:port] or https://host[:port]")]
    ProxyUrl(&'static str),
    /// The proxy is unreachable, or refuses a tunnel.
    #[error("proxy {0}: {1}; list the host in NO_PROXY to connect directly")]
    Proxy(String, Box<Self>),
    /// The `CONNECT` request failed.
    #[error(transparent)]
    Tunnel(#[from] ExchangeError),
    /// The compressed body is damaged.
    #[error("invalid gzip body: {0}")]
    Gzip(io::Error),
    /// The TLS handshake failed.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The response is malformed or incomplete.
    #[error("invalid HTTP response: {0}")]
    Protocol(#[from] hyper::Error),
    /// The deadline passed.
    #[error("no complete response within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// The connection of a [`Pool`] moved no bytes for this long.
    #[error("no progress for {} s", .0.as_secs())]
    Stalled(Duration),
    /// The body exceeds the limit.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// The redirects did not end.
    #[error("more than {REDIRECTS_MAX} redirects")]
    Redirects,
    /// An HTTPS server redirected to plain HTTP.
    #[error("refusing a redirect from https to http")]
    Downgrade,
    /// The status is not 200. Only [`Response::ok`] returns this.
    #[error("HTTP status {0}")]
    Status(u16),
}

/// A complete response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body. It is read only for a 2xx status.
    pub body: Bytes,
    location: Option<HeaderValue>,
}

impl Response {
    /// The body, if the status is 200.
    pub fn ok(self) -> Result<Bytes, HttpError> {
        if self.status == 200 { Ok(self.body) } else { Err(HttpError::Status(self.status)) }
    }
}

/// A request body with its content type.
type Content<'a> = (&'a str, Bytes);

/// An HTTP client. Clones share their TLS material.
#[derive(Debug, Clone)]
pub struct HttpClient {
    connector: Arc<OnceCell<Connector>>,
    limits: Limits,
    proxies: Proxies,
}

impl HttpClient {
    /// Creates a client with the CAs and client certificate of `tls`, or else with the system's CAs.
    pub fn new(tls: Option<&Tls>, limits: Limits) -> Result<Self, TlsError> {
        let connector = tls.map(|tls| connector(tls.clone(), limits)).transpose()?;
        Ok(Self { connector: Arc::new(OnceCell::new_with(connector)), limits, proxies: Proxies::default() })
    }

    /// Creates a client that loads the system's CAs at its first HTTPS request.
    pub fn with_system_roots(limits: Limits) -> Self {
        Self { connector: Arc::default(), limits, proxies: Proxies::default() }
    }

    /// Sends requests through the proxies that the environment names.
    #[must_use]
    pub fn with_environment_proxies(self) -> Self {
        Self { proxies: Proxies::new(|name| std::env::var(name).ok()), ..self }
    }

    /// Sends a GET request, with a bearer token if one is given.
    pub async fn get(&self, url: &str, bearer: Option<&str>) -> Result<Response, HttpError> {
        self.send(url, bearer, None).await
    }

    /// Sends a POST request.
    pub async fn post(&self, url: &str, content_type: &str, body: Bytes) -> Result<Response, HttpError> {
        self.send(url, None, Some((content_type, body))).await
    }

    async fn send(
        &self,
        url: &str,
        bearer: Option<&str>,
        content: Option<Content<'_>>,
    ) -> Result<Response, HttpError> {
        // Boxed, so that the TLS state does not enlarge the futures of callers.
        let request = Box::pin(self.follow(Target::parse(url)?, bearer, content));
        let timeout = self.limits.timeout;
        tokio::time::timeout(timeout, request).await.unwrap_or(Err(HttpError::Timeout(timeout)))
    }

    async fn follow(
        &self,
        first: Target,
        bearer: Option<&str>,
        mut content: Option<Content<'_>>,
    ) -> Result<Response, HttpError> {
        let mut authorization = bearer.map(|token| format!("Bearer {token}")).or_else(|| first.basic_auth());
        let mut target = first;
        for _ in 0..=REDIRECTS_MAX {
            let request = request(&target, authorization.as_deref(), content.clone())?;
            let response = self.exchange(&target, request).await?;
            let (301..=303 | 307 | 308, Some(location)) = (response.status, &response.location) else {
                return Ok(response);
            };
            let next = target.join(location.to_str().map_err(|_| HttpError::Url)?)?;
            if target.is_https() && !next.is_https() {
                return Err(HttpError::Downgrade);
            }
            if !next.has_origin_of(&target) {
                authorization = None;
            }
            if response.status <= 303 {
                content = None;
            }
            target = next;
        }
        Err(HttpError::Redirects)
    }

    async fn exchange(
        &self,
        target: &Target,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response, HttpError> {
        let socket = self.open_socket(target, self.choose_proxy(target, &mut request)?).await?;
        if !target.is_https() {
            return round_trip(socket, request, self.limits).await;
        }
        let (stream, _) = self.connector().await?.connect(target.host(), socket).await?;
        round_trip(stream, request, self.limits).await
    }

    /// The proxy for a request, which is addressed to it if necessary.
    fn choose_proxy(
        &self,
        target: &Target,
        request: &mut Request<Full<Bytes>>,
    ) -> Result<Option<Target>, HttpError> {
        let proxy = self.proxies.choose(target)?;
        if let Some(proxy) = proxy.as_ref().filter(|_| !target.is_https()) {
            address_to_proxy(request, target, proxy)?;
        }
        Ok(proxy)
    }

    async fn open_socket(&self, target: &Target, proxy: Option<Target>) -> Result<Socket, HttpError> {
        let Some(proxy) = proxy else { return dial(target).await };
        let socket = self.open_proxy(&proxy, target).await;
        socket.map_err(|error| HttpError::Proxy(proxy.authority().to_owned(), Box::new(error)))
    }

    /// Connects to a proxy. For HTTPS, also opens a tunnel through it.
    async fn open_proxy(&self, proxy: &Target, target: &Target) -> Result<Socket, HttpError> {
        let mut socket = dial(proxy).await?;
        if proxy.is_https() {
            let (stream, _) = self.connector().await?.connect(proxy.host(), socket).await?;
            socket = tunnel::relay(stream).map_err(HttpError::Connect)?;
        }
        if target.is_https() {
            let credentials = proxy.credentials();
            let credentials = credentials.as_ref().map(|(user, password)| (&**user, &**password));
            tunnel::open(&mut socket, &authority(target.host(), target.port()), credentials).await?;
        }
        Ok(socket)
    }

    async fn connector(&self) -> Result<&Connector, TlsError> {
        let limits = self.limits;
        let load = || async move {
            let loading = tokio::task::spawn_blocking(move || connector(Tls::default(), limits));
            loading.await.map_err(|error| TlsError::Io(error.into()))?
        };
        self.connector.get_or_try_init(load).await
    }
}

async fn dial(target: &Target) -> Result<Socket, HttpError> {
    let tcp = TcpStream::connect((target.host(), target.port())).await.map_err(HttpError::Connect)?;
    tcp.set_nodelay(true).map_err(HttpError::Connect)?;
    Ok(Socket::new(tcp))
}

/// A proxy forwards a plain request that names the whole URL.
fn address_to_proxy(
    request: &mut Request<Full<Bytes>>,
    target: &Target,
    proxy: &Target,
) -> Result<(), HttpError> {
    *request.uri_mut() = target.absolute().parse().map_err(|_| HttpError::Url)?;
    if let Some(value) = proxy.basic_auth() {
        request.headers_mut().insert(PROXY_AUTHORIZATION, value.parse().map_err(|_| HttpError::Header)?);
    }
    Ok(())
}

fn connector(tls: Tls, limits: Limits) -> Result<Connector, TlsError> {
    Connector::new(&Tls { timeout: limits.timeout, ..tls }, &[])
}

fn request(
    target: &Target,
    authorization: Option<&str>,
    content: Option<Content<'_>>,
) -> Result<Request<Full<Bytes>>, HttpError> {
    let mut request = Request::builder()
        .uri(target.path())
        .header(HOST, target.authority())
        .header(USER_AGENT, AGENT)
        .header(CONNECTION, "close");
    if let Some(authorization) = authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    let request = match content {
        Some((kind, body)) => request.method(Method::POST).header(CONTENT_TYPE, kind).body(Full::new(body)),
        None => request.body(Full::default()),
    };
    request.map_err(|_| HttpError::Header)
}

/// Drives the connection in the caller's task, so that dropping the future closes the socket.
async fn round_trip(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
    limits: Limits,
) -> Result<Response, HttpError> {
    // Some OCSP responders match header names case-sensitively.
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        .title_case_headers(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEADER_BYTES_MAX)
        .handshake(TokioIo::new(stream))
        .await?;
    let mut response = pin!(async move {
        let (mut head, body) = sender.send_request(request).await?.into_parts();
        let body = if head.status.is_success() {
            read(&head.headers, body, limits.body_bytes_max).await?
        } else {
            Bytes::new()
        };
        Ok(Response { status: head.status.as_u16(), body, location: head.headers.remove(LOCATION) })
    });
    tokio::select! {
        response = &mut response => return response,
        // An error of the connection also fails the request or its body, unless the response is complete.
        _ = connection => {}
    }
    response.await
}

/// Reads a body, and decompresses it. `bytes_max` applies before and after that.
async fn read(headers: &HeaderMap, body: Incoming, bytes_max: usize) -> Result<Bytes, HttpError> {
    let ends_at_close = !headers.contains_key(CONTENT_LENGTH) && !headers.contains_key(TRANSFER_ENCODING);
    let mut bytes = read_body(body, bytes_max, ends_at_close).await?;
    if headers.get(CONTENT_ENCODING).is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"gzip")) {
        let compressed = std::mem::take(&mut bytes);
        let mut decoder = MultiGzDecoder::new(compressed.as_slice()).take(bytes_max as u64 + 1);
        if decoder.read_to_end(&mut bytes).map_err(HttpError::Gzip)? > bytes_max {
            return Err(HttpError::TooLarge(bytes_max));
        }
    }
    Ok(bytes.into())
}

async fn read_body(mut body: Incoming, bytes_max: usize, ends_at_close: bool) -> Result<Vec<u8>, HttpError> {
    let mut bytes = Vec::with_capacity(body.size_hint().lower().min(bytes_max as u64) as usize);
    while let Some(frame) = body.frame().await {
        // Many servers close without TLS's `close_notify`. No truncated JWT, key set or OCSP response is valid.
        if ends_at_close && frame.as_ref().is_err_and(is_end_of_stream) {
            break;
        }
        let Ok(data) = frame?.into_data() else { continue };
        if bytes.len() + data.len() > bytes_max {
            return Err(HttpError::TooLarge(bytes_max));
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

fn is_end_of_stream(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::UnexpectedEof)
}

#[cfg(test)]
mod tests;
