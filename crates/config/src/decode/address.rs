//! Addresses and URLs.

use std::net::Ipv6Addr;

use super::Report;
use crate::Secret;
use crate::field::Field;
use crate::lang::Kind;
use crate::options::{Address, Port, RouteUrl};

impl Field<'_> {
    /// A port: -1 is random, 0 none.
    pub(super) fn port(&self, report: &mut Report) -> Option<Option<Port>> {
        let number = self.integer(report)?;
        let port = port_of(number);
        if port.is_none() {
            report.error(&self.value.position, format!("{} {number} is not a port", self.written));
        }
        port
    }
}

/// Host and port as far as they were given, from `listen` or from `host` and `port`.
#[derive(Debug, Default)]
pub(super) struct AddressParts {
    pub(super) host: Option<String>,
    /// `Some(None)` is port 0: none.
    pub(super) port: Option<Option<Port>>,
}

impl AddressParts {
    /// Takes a `host:port` text or a port number.
    pub(super) fn read(&mut self, field: &Field<'_>, report: &mut Report) {
        match &field.value.kind {
            Kind::Integer(_) => self.port = field.port(report).or(self.port),
            Kind::String(text) => match parse_host_port(text) {
                Ok((host, port)) => {
                    self.host = (!host.is_empty()).then_some(host);
                    self.port = Some(port);
                }
                Err(message) => report.error(&field.value.position, message),
            },
            kind => report
                .error(&field.value.position, format!("expected port or host:port, got {}", kind.name())),
        }
    }

    /// Takes the `listen`, `host` or `port` key of a block.
    pub(super) fn read_key(&mut self, field: &Field<'_>, report: &mut Report) {
        match field.name() {
            "host" => super::set(&mut self.host, field.optional_string(report)),
            "port" => self.port = field.port(report),
            _ => self.read(field, report),
        }
    }

    /// The address if there is a port other than 0.
    pub(super) fn address(self, host_default: &str) -> Option<Address> {
        let port = self.port.flatten()?;
        Some(Address { host: self.host.unwrap_or_else(|| host_default.into()), port })
    }
}

/// -1 is random, 0 none; `None` if it is no port.
pub(super) fn port_of(number: i64) -> Option<Option<Port>> {
    match number {
        -1 => Some(Some(Port::Random)),
        0 => Some(None),
        _ => u16::try_from(number).ok().map(|port| Some(Port::Fixed(port))),
    }
}

/// Splits `host:port` or `[host]:port`.
pub(crate) fn parse_host_port(text: &str) -> Result<(String, Option<Port>), String> {
    let Some((host, port)) = split_port(text) else {
        return Err(format!("could not parse address string \"{text}\""));
    };
    let parsed = port.parse().ok().and_then(port_of);
    parsed.map(|parsed| (host.into(), parsed)).ok_or_else(|| format!("could not parse port \"{port}\""))
}

fn split_port(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    Some((host, port))
}

/// What is wrong with an advertised `host` or `host:port`.
pub(crate) fn check_advertise(name: &str, text: &str) -> Result<(), String> {
    let without_zone = text.split('%').next().unwrap_or(text);
    // A URL gets a warning instead, so that configurations that have one still load.
    let is_url = text.contains("://") && text.matches(':').count() > 1;
    if !text.contains(':') || without_zone.parse::<Ipv6Addr>().is_ok() || is_url {
        return Ok(());
    }
    match split_port(text) {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(()),
        _ => Err(format!("invalid {name} \"{text}\": expected host or host:port")),
    }
}

/// Reads a route URL; `None` if it is none.
pub(crate) fn parse_route_url(text: &str) -> Option<RouteUrl> {
    parse_url(text, None).map(|(url, _)| url)
}

/// Parses a URL into its address and path. Without `default_port`, the URL must name a port.
pub(super) fn parse_url(text: &str, default_port: Option<u16>) -> Option<(RouteUrl, &str)> {
    let text = text.trim();
    if text.chars().any(|character| character.is_whitespace() || character.is_control()) {
        return None;
    }
    let (scheme, authority, rest) = jwt::split_url(text)?;
    let (user_info, host_port) = match authority.rsplit_once('@') {
        Some((user_info, host_port)) => (Some(user_info), host_port),
        None => (None, authority),
    };
    let path = rest.split(['?', '#']).next()?;
    let (host, port) = match host_port.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(host) => (host, default_port?),
        None if !host_port.contains(':') => (host_port, default_port?),
        None => {
            let (host, port) = split_port(host_port)?;
            (host, port.parse::<u16>().ok()?)
        }
    };
    if host.is_empty() {
        return None;
    }
    let (username, password) =
        match user_info.map(|info| info.split_once(':').map_or((info, None), |(u, p)| (u, Some(p)))) {
            None => (None, None),
            Some((user, password)) => {
                let password = match password {
                    Some(password) => Some(Secret::new(percent_decode(password)?)),
                    None => None,
                };
                (Some(percent_decode(user)?), password)
            }
        };
    Some((RouteUrl { scheme: scheme.into(), username, password, host: host.into(), port }, path))
}

/// An invalid URL for an error message, without its password or token.
pub(super) fn hide_credentials(text: &str) -> String {
    let start = text.find("://").map_or(0, |index| index + 3);
    let Some(at) = text.rfind('@').filter(|at| *at > start) else { return text.into() };
    let secret = text[start..at].find(':').map_or(start, |colon| start + colon + 1);
    format!("{}xxxxx{}", &text[..secret], &text[at..])
}

fn percent_decode(text: &str) -> Option<String> {
    String::from_utf8(api::query::percent_decode(text)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_urls_are_taken_apart() {
        let url = parse_route_url("nats-route://u:p%40ss@[::1]:6222/x?y").unwrap();
        assert_eq!(
            (url.scheme.as_str(), url.username.as_deref(), url.host.as_str(), url.port),
            ("nats-route", Some("u"), "::1", 6222)
        );
        assert!(url.password.as_ref().is_some_and(|password| password.matches(b"p@ss")));
        assert_eq!(url.to_string(), "nats-route://u:xxxxx@[::1]:6222");
        let plain = parse_route_url("nats://host.example:1").unwrap();
        assert_eq!((plain.username, plain.password, plain.port), (None, None, 1));
    }

    #[test]
    fn what_is_no_route_url_is_refused() {
        for text in [
            "",
            "a",
            "a:1",
            "nats://a",
            "nats://a:b",
            "nats://:1",
            "nats://a b:1",
            "nats://a:65536",
            "nats://u:%4@a:1",
            "://a:1",
            "1x://a:1",
            "nats://::1:5",
        ] {
            assert_eq!(parse_route_url(text), None, "{text}");
        }
    }

    #[test]
    fn advertised_addresses_are_checked() {
        for text in ["", "a", "a:1", "[::1]:5", "::1", "fe80::1%eth0", "nats://a:1", "10.0.0.1:4222", "a:0"] {
            assert_eq!(check_advertise("advertise", text), Ok(()), "{text}");
        }
        for text in ["a:b", "a:65536", ":1", "[::1", "[::1]:x", "a:::1", "a:b:c"] {
            assert!(check_advertise("advertise", text).is_err(), "{text}");
        }
    }
}
