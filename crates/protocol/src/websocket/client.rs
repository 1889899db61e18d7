//! The client side of the HTTP requests that precede a connection: the WebSocket upgrade (RFC 6455, section 4.1)
//! and `CONNECT` through a proxy (RFC 9110, section 9.3.6).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::upgrade::{Framing, HEADERS_MAX, items, proof};

/// Longest status line and headers of a response.
pub const RESPONSE_BYTES_MAX: usize = 32 * 1024;

/// Why a response does not open the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the error texts describe the variants")]
pub enum ResponseError {
    #[error("the response is not HTTP, or exceeds {RESPONSE_BYTES_MAX} bytes or {HEADERS_MAX} headers")]
    Malformed,
    #[error("the response has HTTP status {0}")]
    Status(u16),
    #[error("invalid value for response header '{0}'")]
    Header(&'static str),
}

/// The parameters of an upgrade request.
#[derive(Debug, Clone, Copy)]
pub struct Offer {
    /// Random bytes that the server must hash.
    pub key: [u8; 16],
    /// Asks for permessage-deflate.
    pub compression: bool,
    /// Asks for permission to send unmasked frames.
    pub no_masking: bool,
}

impl Offer {
    /// The request. Bytes that could end the line are percent-encoded.
    pub fn request(&self, authority: &str, path: &str) -> Vec<u8> {
        let mut request = format!(
            "GET {} HTTP/1.1\r\nHost: {}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Key: {}\r\nSec-WebSocket-Version: 13\r\n",
            escape(path),
            escape(authority),
            STANDARD.encode(self.key)
        );
        if self.compression {
            request.push_str(
                "Sec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover; \
                 client_no_context_takeover\r\n",
            );
        }
        if self.no_masking {
            request.push_str("Nats-No-Masking: true\r\n");
        }
        request.push_str("\r\n");
        request.into_bytes()
    }

    /// Checks the status line and headers of the response, and returns the negotiated framing.
    pub fn confirm(&self, head: &[u8]) -> Result<Framing, ResponseError> {
        let headers = parse(head, |status| status == 101)?;
        let list = |name: &'static str| {
            let named = headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name));
            named.flat_map(|header| items(header.value, b','))
        };
        for (name, token) in [("Upgrade", "websocket"), ("Connection", "upgrade")] {
            if !list(name).any(|item| item.eq_ignore_ascii_case(token.as_bytes())) {
                return Err(ResponseError::Header(name));
            }
        }
        if !list("Sec-WebSocket-Accept").eq([proof(STANDARD.encode(self.key).as_bytes()).as_bytes()]) {
            return Err(ResponseError::Header("Sec-WebSocket-Accept"));
        }
        let extensions: Vec<_> = list("Sec-WebSocket-Extensions").filter(|item| !item.is_empty()).collect();
        let compression = match extensions[..] {
            [] => false,
            [one] if self.compression && is_stateless_deflate(one) => true,
            _ => return Err(ResponseError::Header("Sec-WebSocket-Extensions")),
        };
        let no_masking = self.no_masking && list("Nats-No-Masking").any(|item| item == b"true");
        Ok(Framing { compression, no_masking, is_client: true, ..Framing::default() })
    }
}

/// The request that asks a proxy for a tunnel to `authority`, with an optional user name and password.
pub fn tunnel_request(authority: &str, credentials: Option<(&str, &str)>) -> Vec<u8> {
    let authority = escape(authority);
    let authorization = credentials.map_or_else(String::new, |(user, password)| {
        format!("Proxy-Authorization: Basic {}\r\n", STANDARD.encode(format!("{user}:{password}")))
    });
    format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{authorization}\r\n").into_bytes()
}

/// Checks the status line and headers of a proxy's response.
pub fn confirm_tunnel(head: &[u8]) -> Result<(), ResponseError> {
    parse(head, |status| (200..300).contains(&status)).map(drop)
}

fn parse(head: &[u8], is_success: fn(u16) -> bool) -> Result<Vec<httparse::Header<'_>>, ResponseError> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    match (response.parse(head), response.code) {
        (Ok(httparse::Status::Complete(_)), Some(status)) if is_success(status) => {
            Ok(response.headers.to_vec())
        }
        (Ok(httparse::Status::Complete(_)), Some(status)) => Err(ResponseError::Status(status)),
        _ => Err(ResponseError::Malformed),
    }
}

/// Whether an extension is permessage-deflate, and the server compresses each message on its own.
fn is_stateless_deflate(extension: &[u8]) -> bool {
    let mut parts = items(extension, b';');
    parts.next().is_some_and(|name| name.eq_ignore_ascii_case(b"permessage-deflate"))
        && parts.any(|parameter| parameter.eq_ignore_ascii_case(b"server_no_context_takeover"))
}

fn escape(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'!'..=b'~' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::websocket::upgrade::{Endpoint, Request};

    fn response(offer: &Offer, allows_compression: bool) -> String {
        let request = offer.request("hub:443", "/edge/leafnode");
        let request = Request::parse(&request).unwrap().unwrap();
        assert_eq!(request.endpoint(), Endpoint::Leafnode);
        String::from_utf8(request.accept(allows_compression, []).unwrap().1).unwrap()
    }

    #[test]
    fn an_extension_is_used_only_if_both_sides_agree() {
        for (asks, allows) in [(false, true), (true, false), (true, true)] {
            let offer = Offer { key: [7; 16], compression: asks, no_masking: asks };
            let framing = offer.confirm(response(&offer, allows).as_bytes()).unwrap();
            assert_eq!((framing.compression, framing.no_masking), (asks && allows, asks));
        }
    }

    #[test]
    fn a_wrong_response_is_refused() {
        let offer = Offer { key: [7; 16], compression: true, no_masking: false };
        for (right, wrong, expected) in [
            ("101", "404", ResponseError::Status(404)),
            ("HTTP/1.1", "INFO", ResponseError::Malformed),
            ("Upgrade: websocket", "Upgrade: h2c", ResponseError::Header("Upgrade")),
            ("Accept: ", "Accept: x", ResponseError::Header("Sec-WebSocket-Accept")),
            ("server_no_context_takeover; ", "", ResponseError::Header("Sec-WebSocket-Extensions")),
        ] {
            assert_eq!(offer.confirm(response(&offer, true).replace(right, wrong).as_bytes()), Err(expected));
        }
    }

    #[test]
    fn a_host_name_cannot_add_a_header() {
        assert_eq!(
            tunnel_request("a\r\nX: y:1", Some(("u", "p"))),
            b"CONNECT a%0D%0AX:%20y:1 HTTP/1.1\r\nHost: a%0D%0AX:%20y:1\r\nProxy-Authorization: Basic dTpw\r\n\r\n"
        );
    }
}
