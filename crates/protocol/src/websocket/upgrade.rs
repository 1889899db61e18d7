//! The HTTP request that opens a WebSocket connection, and its response (RFC 6455, section 4.2).

use std::borrow::Cow;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha1::{Digest, Sha1};

/// Longest request, including cookies.
pub const REQUEST_BYTES_MAX: usize = 32 * 1024;
/// Most header lines in a request.
pub const HEADERS_MAX: usize = 128;
/// Longest frame for a browser, as in nats-server.
const BROWSER_FRAME_BYTES: usize = 4096;
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the error texts describe the variants")]
pub enum Rejection {
    #[error("malformed HTTP request")]
    Malformed,
    #[error("request exceeds {REQUEST_BYTES_MAX} bytes or {HEADERS_MAX} headers")]
    TooLarge,
    #[error("{0} websocket endpoint not enabled")]
    Endpoint(&'static str),
    #[error("request method must be GET")]
    Method,
    #[error("'Host' missing in request")]
    Host,
    #[error("invalid value for header '{0}'")]
    Header(&'static str),
    #[error("key missing")]
    KeyMissing,
    #[error("invalid websocket key")]
    Key,
    #[error("invalid version")]
    Version,
    #[error("origin not allowed: not same origin: {0:?}")]
    NotSameOrigin(String),
    #[error("origin not allowed: not in the allowed list: {0:?}")]
    OriginNotListed(String),
    #[error("client sent data before handshake is complete")]
    EarlyData,
}

impl Rejection {
    /// The HTTP response. It does not repeat anything from the request.
    pub fn response(&self) -> Vec<u8> {
        let (status, text) = match self {
            Self::NotSameOrigin(_) | Self::OriginNotListed(_) => (403, "Forbidden"),
            Self::Endpoint(_) => (404, "Not Found"),
            Self::Method => (405, "Method Not Allowed"),
            Self::TooLarge => (431, "Request Header Fields Too Large"),
            _ => (400, "Bad Request"),
        };
        format!(
            "HTTP/1.1 {status} {text}\r\nContent-Type: text/plain; charset=utf-8\r\n\
             Sec-Websocket-Version: 13\r\nX-Content-Type-Options: nosniff\r\nConnection: close\r\n\
             Content-Length: {}\r\n\r\n{text}\n",
            text.len() + 1
        )
        .into_bytes()
    }
}

/// The protocol inside a connection, selected by the end of the request's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    /// Any other path.
    Client,
    /// `/leafnode`.
    Leafnode,
    /// `/mqtt`.
    Mqtt,
}

/// The negotiated framing of a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Framing {
    /// permessage-deflate without context takeover (RFC 7692).
    pub compression: bool,
    /// The client may omit masks.
    pub no_masking: bool,
    /// Longest frame to send, if limited.
    pub frame_bytes_max: Option<usize>,
    /// Compressed messages are sent as one frame, because Safari rejects their fragments.
    pub keeps_compressed_whole: bool,
    /// This side sent the upgrade request.
    pub is_client: bool,
}

/// A parsed request.
pub struct Request<'a> {
    method: &'a str,
    path: &'a str,
    headers: Vec<httparse::Header<'a>>,
    has_early_data: bool,
}

impl<'a> Request<'a> {
    /// Whether the bytes from `seen` on can change the result of [`Self::parse`] enough to matter. Skipping the
    /// other calls keeps a request that arrives byte by byte from costing quadratic time.
    pub fn is_worth_parsing(bytes: &[u8], seen: usize) -> bool {
        seen == 0 || bytes.len() >= REQUEST_BYTES_MAX || bytes[seen..].contains(&b'\n')
    }

    /// Parses the bytes received so far. `None` if the request is incomplete.
    pub fn parse(bytes: &'a [u8]) -> Result<Option<Self>, Rejection> {
        if bytes.first().is_some_and(|byte| !byte.is_ascii_alphabetic()) {
            return Err(Rejection::Malformed);
        }
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut headers);
        match request.parse(&bytes[..bytes.len().min(REQUEST_BYTES_MAX)]) {
            Ok(httparse::Status::Complete(size)) => Ok(Some(Self {
                method: request.method.unwrap_or_default(),
                path: request.path.unwrap_or_default(),
                headers: request.headers.to_vec(),
                has_early_data: size < bytes.len(),
            })),
            Ok(httparse::Status::Partial) if bytes.len() < REQUEST_BYTES_MAX => Ok(None),
            Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => Err(Rejection::TooLarge),
            Err(_) => Err(Rejection::Malformed),
        }
    }

    /// The protocol that the client asks for.
    pub fn endpoint(&self) -> Endpoint {
        match self.path.split('?').next().and_then(|path| path.rsplit_once('/')) {
            Some((_, "leafnode")) => Endpoint::Leafnode,
            Some((_, "mqtt")) => Endpoint::Mqtt,
            _ => Endpoint::Client,
        }
    }

    /// Validates the request, except for its origin. Returns the negotiated framing and the response, which
    /// includes the validated `headers`.
    pub fn accept<'h>(
        &self,
        allows_compression: bool,
        headers: impl IntoIterator<Item = (&'h str, &'h str)>,
    ) -> Result<(Framing, Vec<u8>), Rejection> {
        let key = self.validate()?;
        let agent = self.header("User-Agent").unwrap_or_default();
        let contains = |word: &[u8]| memchr::memmem::find(agent, word).is_some();
        let framing = Framing {
            compression: allows_compression && self.list("Sec-WebSocket-Extensions", b',').any(is_deflate),
            no_masking: self.header("Nats-No-Masking") == Some(b"true"),
            frame_bytes_max: agent.starts_with(b"Mozilla/").then_some(BROWSER_FRAME_BYTES),
            keeps_compressed_whole: contains(b"Version/") && contains(b"Safari/"),
            is_client: false,
        };
        let proof = proof(key);
        let mut response = format!(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Accept: {proof}\r\n"
        );
        if framing.compression {
            response.push_str(
                "Sec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover; \
                 client_no_context_takeover\r\n",
            );
        }
        if framing.no_masking {
            response.push_str("Nats-No-Masking: true\r\n");
        }
        if self.endpoint() == Endpoint::Mqtt {
            response.push_str("Sec-Websocket-Protocol: mqtt\r\n");
        }
        response.extend(headers.into_iter().flat_map(|(name, value)| [name, ": ", value, "\r\n"]));
        response.push_str("\r\n");
        Ok((framing, response.into_bytes()))
    }

    /// The path, without the query, of a GET that asks for a document and not for an upgrade.
    pub fn document_path(&self) -> Option<&'a str> {
        let is_plain = self.method == "GET" && self.header("Upgrade").is_none();
        self.path.split('?').next().filter(|_| is_plain)
    }

    /// Whether `If-None-Match` lists this entity tag. The comparison is weak (RFC 9110, section 13.1.2), because a
    /// proxy that compresses a response marks its tag as weak.
    pub fn has_cached(&self, tag: &str) -> bool {
        self.list("If-None-Match", b',')
            .any(|item| item.strip_prefix(b"W/").unwrap_or(item) == tag.as_bytes())
    }

    /// The `Host` header.
    pub fn host(&self) -> Option<Cow<'a, str>> {
        self.header("Host").map(String::from_utf8_lossy)
    }

    /// The origin of the page that opens the connection.
    pub fn origin(&self) -> Option<Cow<'a, str>> {
        self.header("Origin").or_else(|| self.header("Sec-WebSocket-Origin")).map(String::from_utf8_lossy)
    }

    /// The value of the last cookie with this name.
    pub fn cookie(&self, name: &str) -> Option<&'a str> {
        let values = self
            .list("Cookie", b';')
            .filter_map(|pair| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"="));
        let value = std::str::from_utf8(values.last()?).ok()?;
        Some(value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value))
    }

    /// The address in `X-Forwarded-For`, unless it is a list. Any client can set it, so it is only for display.
    pub fn forwarded_for(&self) -> Option<IpAddr> {
        std::str::from_utf8(self.header("X-Forwarded-For")?).ok()?.parse().ok()
    }

    /// Runs the checks in nats-server's order, and returns the key.
    fn validate(&self) -> Result<&'a [u8], Rejection> {
        let lists = |name, token: &[u8]| self.list(name, b',').any(|item| item.eq_ignore_ascii_case(token));
        if self.method != "GET" {
            return Err(Rejection::Method);
        }
        self.header("Host").ok_or(Rejection::Host)?;
        for (name, token) in [("Upgrade", "websocket"), ("Connection", "Upgrade")] {
            if !lists(name, token.as_bytes()) {
                return Err(Rejection::Header(name));
            }
        }
        let key = self.header("Sec-WebSocket-Key").ok_or(Rejection::KeyMissing)?;
        if !STANDARD.decode(key).is_ok_and(|nonce| nonce.len() == 16) {
            return Err(Rejection::Key);
        }
        if !lists("Sec-WebSocket-Version", b"13") {
            return Err(Rejection::Version);
        }
        if self.has_early_data { Err(Rejection::EarlyData) } else { Ok(key) }
    }

    fn values(&self, name: &'static str) -> impl Iterator<Item = &'a [u8]> {
        self.headers
            .iter()
            .filter(move |header| header.name.eq_ignore_ascii_case(name))
            .map(|header| header.value)
    }

    /// The first value of a header that is not empty.
    fn header(&self, name: &'static str) -> Option<&'a [u8]> {
        self.values(name).find(|value| !value.is_empty())
    }

    /// The items of a header that holds a list and may be repeated.
    fn list(&self, name: &'static str, separator: u8) -> impl Iterator<Item = &'a [u8]> {
        self.values(name).flat_map(move |value| items(value, separator))
    }
}

/// The `Sec-WebSocket-Accept` value for a key.
pub(super) fn proof(key: &[u8]) -> String {
    STANDARD.encode(Sha1::new().chain_update(key).chain_update(KEY_SUFFIX).finalize())
}

pub(super) fn items(list: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    list.split(move |byte| *byte == separator).map(<[u8]>::trim_ascii)
}

/// Whether an extension offer is permessage-deflate without a limit on the server's window.
fn is_deflate(offer: &[u8]) -> bool {
    let mut parts = items(offer, b';');
    parts.next().is_some_and(|name| name.eq_ignore_ascii_case(b"permessage-deflate"))
        && !parts.any(|parameter| parameter.starts_with(b"server_max_window_bits"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(headers: &str) -> String {
        format!(
            "GET / HTTP/1.1\r\nHost: [::1]\r\nUpgrade: websocket\r\nConnection: keep-alive, Upgrade\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n{headers}\r\n"
        )
    }

    #[test]
    fn an_offer_that_limits_the_window_of_the_server_is_declined() {
        for (offer, expected) in [
            ("permessage-deflate; client_max_window_bits", true),
            ("permessage-deflate; server_max_window_bits=10", false),
            ("permessage-deflate; server_max_window_bits=10, permessage-deflate", true),
            ("x-webkit-deflate-frame", false),
        ] {
            let text = request(&format!("Sec-WebSocket-Extensions: {offer}\r\n"));
            let (framing, _) = Request::parse(text.as_bytes()).unwrap().unwrap().accept(true, []).unwrap();
            assert_eq!(framing.compression, expected, "{offer}");
        }
    }

    #[test]
    fn cookies_and_the_forwarded_address_are_extracted() {
        let text = request(
            "Cookie: ab=1; a=\"x=y\"\r\nCookie: c=\r\nX-Forwarded-For: 192.0.2.1\r\nX-Forwarded-For: 192.0.2.2\r\n",
        );
        let request = Request::parse(text.as_bytes()).unwrap().unwrap();
        assert_eq!(["a", "b", "c"].map(|name| request.cookie(name)), [Some("x=y"), None, Some("")]);
        assert_eq!(request.forwarded_for(), Some([192, 0, 2, 1].into()));
    }
}
