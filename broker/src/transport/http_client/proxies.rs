//! Chooses a request's proxy from `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
//!
//! The rules are those of Go's standard library, so a deployment keeps the values that it set for nats-server.
//! hyper-util's matcher follows curl: it ignores ports in `NO_PROXY`, and proxies loopback addresses.

use std::net::IpAddr;

use super::HttpError;
use super::target::Target;
use crate::transport::address::network_contains;

/// The values of the variables. The default uses no proxy.
#[derive(Clone, Default)]
pub(super) struct Proxies {
    http: String,
    https: String,
    exceptions: String,
}

impl std::fmt::Debug for Proxies {
    /// A proxy's URL may hold a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Proxies").finish_non_exhaustive()
    }
}

impl Proxies {
    /// Reads each variable in upper case or else in lower case.
    pub(super) fn new(variable: impl Fn(&str) -> Option<String>) -> Self {
        let value = |name: &str| {
            let upper = variable(name).filter(|value| !value.is_empty());
            upper.or_else(|| variable(&name.to_ascii_lowercase())).unwrap_or_default()
        };
        Self {
            http: value("HTTP_PROXY"),
            https: value("HTTPS_PROXY"),
            exceptions: value("NO_PROXY").to_ascii_lowercase(),
        }
    }

    /// The proxy for a request, or `None` to connect directly.
    pub(super) fn choose(&self, target: &Target) -> Result<Option<Target>, HttpError> {
        let (name, url) =
            if target.is_https() { ("HTTPS_PROXY", &self.https) } else { ("HTTP_PROXY", &self.http) };
        let address = target.host().parse().ok().map(|address: IpAddr| address.to_canonical());
        let is_loopback =
            target.host() == "localhost" || address.is_some_and(|address| address.is_loopback());
        let mut exceptions = self.exceptions.split(',').map(str::trim);
        if url.is_empty() || is_loopback || exceptions.any(|entry| covers(entry, target, address)) {
            return Ok(None);
        }
        let scheme = if url.contains("://") { "" } else { "http://" };
        Target::parse(&format!("{scheme}{url}")).map(Some).map_err(|_| HttpError::ProxyUrl(name))
    }
}

/// Whether an entry of `NO_PROXY` applies. `address` is the target's host, if that is an IP address.
fn covers(entry: &str, target: &Target, address: Option<IpAddr>) -> bool {
    if entry == "*" || address.is_some_and(|address| network_contains(entry, address)) {
        return true;
    }
    let host = match entry.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']')) {
        Some((host, port)) if port.parse() == Ok(target.port()) => host,
        Some(_) => return false,
        None => entry,
    };
    if address.is_some() {
        return host.trim_matches(['[', ']']).parse().ok() == address;
    }
    // A leading dot leaves out the domain itself.
    match host.strip_prefix("*.").or_else(|| host.strip_prefix('.')) {
        Some(domain) => is_subdomain(target.host(), domain),
        None => target.host() == host || is_subdomain(target.host(), host),
    }
}

fn is_subdomain(host: &str, domain: &str) -> bool {
    !domain.is_empty() && host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(variables: &[(&str, &str)], url: &str) -> Result<Option<String>, HttpError> {
        let value =
            |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        Ok(Proxies::new(value).choose(&Target::parse(url)?)?.map(|proxy| proxy.absolute()))
    }

    #[test]
    fn the_scheme_selects_the_variable() {
        let variables =
            [("HTTP_PROXY", "a:1"), ("http_proxy", "b:2"), ("HTTPS_PROXY", ""), ("https_proxy", "https://c")];
        assert_eq!(choose(&variables, "http://x.test").unwrap().unwrap(), "http://a:1/");
        assert_eq!(choose(&variables, "https://x.test").unwrap().unwrap(), "https://c/");
        assert_eq!(choose(&variables[..1], "https://x.test").unwrap(), None);
        let socks = choose(&[("HTTP_PROXY", "socks5://a:1")], "http://x.test");
        assert!(matches!(socks, Err(HttpError::ProxyUrl("HTTP_PROXY"))));
    }

    #[test]
    fn loopback_and_exceptions_are_dialled_directly() {
        for (exceptions, host, is_direct) in [
            ("", "localhost:8", true),
            ("", "127.1.2.3", true),
            ("", "[::1]", true),
            (",", "x.test.", false),
            ("*", "10.0.0.1", true),
            ("other, X.test", "x.test", true),
            ("x.test", "a.x.test", true),
            ("x.test", "ax.test", false),
            (".x.test", "x.test", false),
            ("*.x.test", "a.x.test", true),
            ("x.test:80", "x.test", true),
            ("x.test:81", "x.test", false),
            ("10.0.0.0/8", "10.1.2.3", true),
            ("10.0.0.0/8", "11.1.2.3", false),
            ("2.3", "10.1.2.3", false),
            ("fd00::1", "[fd00::1]", true),
            ("[fd00::1]:80", "[fd00::1]", true),
        ] {
            let proxy = choose(&[("HTTP_PROXY", "a:1"), ("NO_PROXY", exceptions)], &format!("http://{host}"));
            assert_eq!(proxy.unwrap().is_none(), is_direct, "{exceptions} and {host}");
        }
    }
}
