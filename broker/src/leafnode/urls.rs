//! The order in which a remote's configured and discovered URLs are dialled.

use std::collections::VecDeque;

use config::options::{LeafRemote, LeafUrl, RouteUrl};
use protocol::info::Info;
use rand::seq::SliceRandom;

/// Addresses that are taken from one INFO.
const DISCOVERED_MAX: usize = 256;

/// A ring of URLs. The next one to dial is at the front.
#[derive(Debug)]
pub(super) struct Urls(VecDeque<LeafUrl>);

impl Urls {
    pub(super) fn new(remote: &LeafRemote) -> Self {
        let mut urls = remote.urls.clone();
        if !remote.no_randomize {
            urls.shuffle(&mut rand::rng());
        }
        Self(urls.into())
    }

    pub(super) fn next(&mut self) -> LeafUrl {
        self.0.rotate_left(1);
        self.0[self.0.len() - 1].clone()
    }

    /// Replaces the discovered URLs with those of the hub's latest INFO. They get the scheme and path of the first
    /// configured URL, and the first credentials.
    pub(super) fn discover(&mut self, remote: &LeafRemote, info: &Info) {
        let first = &remote.urls[0];
        let listed = if first.is_websocket() { &info.ws_connect_urls } else { &info.leafnode_urls };
        if listed.is_empty() || remote.ignore_discovered_servers {
            return;
        }
        let mut found: Vec<_> = listed.iter().filter_map(|url| split(url)).take(DISCOVERED_MAX).collect();
        if !remote.no_randomize {
            found.shuffle(&mut rand::rng());
        }
        let is_at = |url: &LeafUrl, (host, port): &(String, u16)| {
            url.address.host == *host && url.address.port == *port
        };
        self.0.retain(|url| remote.urls.contains(url) || found.iter().any(|address| is_at(url, address)));
        for address in found {
            if !self.0.iter().any(|url| is_at(url, &address)) {
                let (host, port) = address;
                let address =
                    RouteUrl { host, port, username: None, password: None, ..first.address.clone() };
                // Before the URL that is in use, which has then just failed.
                self.0.insert(self.0.len() - 1, LeafUrl { address, path: first.path.clone() });
            }
        }
    }

    /// Forgets the discovered URLs.
    pub(super) fn retain_configured(&mut self, remote: &LeafRemote) {
        self.0.retain(|url| remote.urls.contains(url));
    }
}

/// Parses `host:port`. The host is an IP address or has only the characters of a DNS name.
pub(super) fn split(text: &str) -> Option<(String, u16)> {
    const HOST_BYTES_MAX: usize = 253;
    let (host, port) = text.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let is_valid = (1..=HOST_BYTES_MAX).contains(&host.len())
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte));
    is_valid.then_some((host.to_owned(), port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovered_urls_come_and_go_and_configured_ones_stay() {
        let address =
            RouteUrl { scheme: "tls".into(), username: None, password: None, host: "a".into(), port: 1 };
        let urls = vec![LeafUrl { address, path: String::new() }];
        let remote = LeafRemote { urls, no_randomize: true, ..LeafRemote::default() };
        let mut urls = Urls::new(&remote);
        let mut round = |listed: &[&str]| {
            let leafnode_urls = listed.iter().map(|url| (*url).to_owned()).collect();
            urls.discover(&remote, &Info { leafnode_urls, ..Info::default() });
            (0..urls.0.len()).map(|_| urls.next().to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            round(&["a:1", "b:2", "[::1]:3", "b:2", "c", "d\r\n:4", ":5"]),
            "tls://b:2 tls://[::1]:3 tls://a:1"
        );
        assert_eq!(round(&[]), "tls://b:2 tls://[::1]:3 tls://a:1");
        assert_eq!(round(&["e:6"]), "tls://e:6 tls://a:1");
    }
}
