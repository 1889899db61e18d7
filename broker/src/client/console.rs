//! Serves the web console's files on the WebSocket listener.
//!
//! The files are compiled in and contain no data of the cluster, so they need no login. A path is only ever compared
//! with the table: nothing is read from disk, and no part of a request is repeated in a response.

mod files;

use std::sync::LazyLock;

use protocol::websocket::upgrade::Request;
use sha2::{Digest, Sha256};

use self::files::FILES;

const SECURITY_HEADERS: &str = "Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'\r\n\
    X-Content-Type-Options: nosniff\r\nReferrer-Policy: no-referrer\r\n";

/// The entity tag of each file, in the order of the table.
static TAGS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let tag =
        |bytes| Sha256::digest(bytes)[..12].iter().fold(0_u128, |tag, byte| tag << 8 | u128::from(*byte));
    FILES.iter().map(|(_, bytes)| format!("\"{:024x}\"", tag(bytes))).collect()
});

/// The response to a request for the console. `None` for any other request, including every upgrade.
///
/// Any prefix may precede `/console/`, as for the listener's other paths, so a proxy need not rewrite it.
pub(super) fn respond(request: &Request<'_>) -> Option<Vec<u8>> {
    let path = request.document_path()?;
    let Some((_, name)) = path.rsplit_once("/console/") else {
        let is_near = path == "/" || path.ends_with("/console");
        return is_near.then(|| text("302 Found", "Location: console/\r\n"));
    };
    let name = if name.is_empty() { "index.html" } else { name };
    let Some(index) = FILES.iter().position(|(candidate, _)| *candidate == name) else {
        return Some(text("404 Not Found", ""));
    };
    // `no-cache` has the browser check the tag each time, so an upgraded server never runs with old modules.
    let caching = format!("ETag: {}\r\nCache-Control: no-cache\r\n", TAGS[index]);
    if request.has_cached(&TAGS[index]) {
        return Some(head("304 Not Modified", &caching));
    }
    Some(document("200 OK", &caching, content_type(name), FILES[index].1))
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}

fn text(status: &str, headers: &str) -> Vec<u8> {
    document(status, headers, "text/plain; charset=utf-8", format!("{status}\n").as_bytes())
}

fn document(status: &str, headers: &str, content_type: &str, body: &[u8]) -> Vec<u8> {
    let headers = format!("{headers}Content-Type: {content_type}\r\nContent-Length: {}\r\n", body.len());
    let mut response = head(status, &headers);
    response.extend_from_slice(body);
    response
}

fn head(status: &str, headers: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status}\r\n{headers}{SECURITY_HEADERS}Connection: close\r\n\r\n").into_bytes()
}
