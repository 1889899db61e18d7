//! `websocket`.

use std::collections::BTreeMap;

use super::address::AddressParts;
use super::authorization::listener_credentials;
use super::{Report, set, tls};
use crate::field::Field;
use crate::options::{Address, HOST_DEFAULT, Origin, Port, WebSocket};
use crate::schema::Section;

/// Headers of the upgrade response that `headers` may not set.
const RESERVED_HEADERS: [&str; 5] = ["host", "content-length", "connection", "upgrade", "nats-no-masking"];

/// Decodes the `websocket` block. `None` without a port.
pub(super) fn decode(field: &Field<'_>, report: &mut Report) -> Option<WebSocket> {
    let map = field.map(report)?;
    let mut block = WebSocket::new(Address { host: HOST_DEFAULT.into(), port: Port::Random });
    let mut address = AddressParts::default();
    for inner in report.fields(Section::WebSocket, map) {
        match inner.name() {
            "listen" | "host" | "port" => address.read_key(&inner, report),
            "advertise" => set(&mut block.advertise, inner.optional_string(report)),
            "tls" => block.tls = tls::decode(&inner, tls::Use::Clients, report),
            "no_tls" => set(&mut block.no_tls, inner.boolean(report)),
            "same_origin" => set(&mut block.same_origin, inner.boolean(report)),
            "allowed_origins" => block.allowed_origins = origins(&inner, report),
            "handshake_timeout" => {
                block.handshake_timeout = inner.seconds(report).filter(|time| !time.is_zero());
            }
            "compression" => set(&mut block.compression, inner.boolean(report)),
            "authorization" => (block.credentials, block.auth_timeout) = listener_credentials(&inner, report),
            "no_auth_user" => set(&mut block.no_auth_user, inner.optional_string(report)),
            "jwt_cookie" => set(&mut block.cookies.jwt, inner.optional_string(report)),
            "user_cookie" => set(&mut block.cookies.user, inner.optional_string(report)),
            "pass_cookie" => set(&mut block.cookies.password, inner.optional_string(report)),
            "token_cookie" => set(&mut block.cookies.token, inner.optional_string(report)),
            "headers" => block.headers = headers(&inner, report),
            "ping_interval" => block.ping_interval = inner.duration(report).filter(|time| !time.is_zero()),
            "console" => set(&mut block.console, inner.boolean(report)),
            name => unreachable!("websocket key {name}"),
        }
    }
    Some(WebSocket { listen: address.address(HOST_DEFAULT)?, ..block })
}

fn origins(field: &Field<'_>, report: &mut Report) -> Vec<Origin> {
    let mut origins = Vec::new();
    for (text, position) in field.strings(report).unwrap_or_default() {
        match Origin::parse(text) {
            Some(origin) => origins.push(origin),
            None => report.error(
                position,
                format!(
                    "unable to parse allowed origin {text:?}: allowed origins must be absolute URLs with http \
                     or https scheme, or with the scheme of an app"
                ),
            ),
        }
    }
    origins
}

fn headers(field: &Field<'_>, report: &mut Report) -> BTreeMap<String, String> {
    let headers = field.string_map(report).unwrap_or_default();
    for (name, value) in &headers {
        let lower = name.to_ascii_lowercase();
        let problem = if RESERVED_HEADERS.contains(&lower.as_str()) {
            " not allowed"
        } else if lower.starts_with("sec-websocket-") {
            ", \"Sec-WebSocket-\" prefix not allowed"
        } else if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':') {
            ": a name cannot contain spaces, colons or control characters"
        } else if value.contains(|c: char| c.is_control() && c != '\t') {
            ": a value cannot contain line breaks or control characters"
        } else {
            continue;
        };
        report.error(&field.value.position, format!("websocket: invalid header {name:?}{problem}"));
    }
    headers
}
