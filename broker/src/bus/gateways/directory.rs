//! The other clusters of the super-cluster and their addresses, from the configuration and from gossip.

use std::collections::BTreeMap;

use config::options::{Gateway, RouteUrl};

/// Clusters that gossip can add.
const DISCOVERED_MAX: usize = 256;
/// Gossiped addresses per cluster. The oldest is dropped for a new one.
const URLS_MAX: usize = 256;
/// Longest cluster name or host name that is accepted from a peer.
const NAME_BYTES_MAX: usize = 256;

#[derive(Debug, Default)]
struct Remote {
    /// Empty for a discovered cluster.
    configured: Vec<RouteUrl>,
    gossiped: Vec<RouteUrl>,
}

/// The known clusters, without this server's own.
#[derive(Debug, Default)]
pub struct Directory {
    own_name: String,
    accepts_unknown: bool,
    remotes: BTreeMap<String, Remote>,
    /// Clusters that no task dials yet.
    new: Vec<String>,
}

impl Directory {
    /// The clusters that a `gateway` block lists.
    pub fn new(options: &Gateway) -> Self {
        let mut remotes = BTreeMap::<String, Remote>::new();
        for remote in options.remotes.iter().filter(|remote| remote.name != options.name) {
            remotes.entry(remote.name.clone()).or_default().configured.extend(remote.urls.iter().cloned());
        }
        let new = remotes.keys().cloned().collect();
        Self { own_name: options.name.clone(), accepts_unknown: !options.reject_unknown, remotes, new }
    }

    /// Adds gossiped `host:port` addresses of a cluster. Returns whether the cluster is new.
    pub fn learn(&mut self, name: &str, addresses: &[String]) -> bool {
        let urls = addresses.iter().filter_map(|address| parse_address(address));
        let is_new = !self.remotes.contains_key(name);
        if is_new {
            if !self.accepts_unknown
                || name == self.own_name
                || !is_valid_name(name)
                || urls.clone().count() == 0
            {
                return false;
            }
            if self.remotes.values().filter(|remote| remote.configured.is_empty()).count() >= DISCOVERED_MAX {
                tracing::warn!(
                    "Ignoring gateway {name:?}: {DISCOVERED_MAX} are discovered already; list it in gateways"
                );
                return false;
            }
            self.new.push(name.to_owned());
        }
        let remote = self.remotes.entry(name.to_owned()).or_default();
        for mut url in urls {
            let is_same = |known: &RouteUrl| known.host == url.host && known.port == url.port;
            if remote.configured.iter().chain(&remote.gossiped).any(is_same) {
                continue;
            }
            // The servers of one cluster share their credentials.
            if let Some(configured) = remote.configured.first() {
                (url.username, url.password) = (configured.username.clone(), configured.password.clone());
            }
            if remote.gossiped.len() == URLS_MAX {
                remote.gossiped.remove(0);
            }
            remote.gossiped.push(url);
        }
        is_new
    }

    /// Replaces the gossiped addresses of a cluster by the list from one of its own servers.
    pub fn replace(&mut self, name: &str, addresses: &[String]) {
        if let Some(remote) = self.remotes.get_mut(name)
            && addresses.iter().any(|address| parse_address(address).is_some())
        {
            remote.gossiped.clear();
            self.learn(name, addresses);
        }
    }

    /// Removes a cluster. Gossip can add it again.
    pub fn forget(&mut self, name: &str) {
        self.remotes.remove(name);
    }

    /// The clusters that were added since the last call.
    pub fn take_new(&mut self) -> Vec<String> {
        std::mem::take(&mut self.new)
    }

    /// The names of all known clusters.
    pub fn names(&self) -> Vec<String> {
        self.remotes.keys().cloned().collect()
    }

    /// Whether the configuration lists the cluster.
    pub fn is_configured(&self, name: &str) -> bool {
        self.remotes.get(name).is_some_and(|remote| !remote.configured.is_empty())
    }

    /// The URLs of a cluster, with credentials.
    pub fn urls(&self, name: &str) -> Vec<RouteUrl> {
        let remote = self.remotes.get(name).into_iter();
        remote.flat_map(|remote| remote.configured.iter().chain(&remote.gossiped)).cloned().collect()
    }

    /// The `host:port` addresses of a cluster.
    pub fn addresses(&self, name: &str) -> Vec<String> {
        self.urls(name).iter().map(RouteUrl::authority).collect()
    }
}

/// Whether a peer's cluster or host name is safe to store and to log.
pub fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(|c| c.is_whitespace() || c.is_control())
}

fn parse_address(address: &str) -> Option<RouteUrl> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let port = port.parse().ok().filter(|port| *port != 0 && is_valid_name(host))?;
    Some(RouteUrl { scheme: "nats".to_owned(), username: None, password: None, host: host.to_owned(), port })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(accepts_unknown: bool) -> Directory {
        let url = RouteUrl { username: Some("user".into()), ..parse_address("west.example:7222").unwrap() };
        let remotes = [("west".to_owned(), Remote { configured: vec![url], gossiped: Vec::new() })].into();
        Directory { own_name: "east".into(), accepts_unknown, remotes, new: Vec::new() }
    }

    fn texts(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn a_cluster_is_new_once_until_it_is_forgotten() {
        let mut directory = directory(true);
        assert!(directory.learn("north", &texts(&["[::1]:1"])));
        assert!(!directory.learn("north", &texts(&["[::1]:1", "b:2"])));
        assert_eq!(directory.take_new(), ["north"]);
        assert_eq!(directory.addresses("north"), ["[::1]:1", "b:2"]);
        directory.forget("north");
        assert!(directory.learn("north", &texts(&["c:3"])));
        assert_eq!(directory.addresses("north"), ["c:3"]);
    }

    #[test]
    fn unusable_gossip_adds_no_cluster() {
        let mut open = directory(true);
        for (name, address) in
            [("east", "a:1"), ("", "a:1"), ("a\nb", "a:1"), ("x", "a"), ("x", ":1"), ("x", "a:0")]
        {
            assert!(!open.learn(name, &texts(&[address])), "{name:?} {address}");
        }
        assert!(!directory(false).learn("north", &texts(&["a:1"])));
    }

    #[test]
    fn configured_urls_stay_and_lend_their_credentials() {
        let mut directory = directory(false);
        directory.learn("west", &texts(&["old:1"]));
        directory.replace("west", &texts(&["new:2", "west.example:7222"]));
        assert_eq!(directory.addresses("west"), ["west.example:7222", "new:2"]);
        assert_eq!(directory.urls("west")[1].username.as_deref(), Some("user"));
    }

    #[test]
    fn gossip_is_bounded() {
        let mut directory = directory(true);
        for number in 1..=1000 {
            directory.learn(&format!("c{number}"), &texts(&["a:1"]));
            directory.learn("west", &[format!("a:{number}")]);
        }
        assert_eq!(directory.names().len(), DISCOVERED_MAX + 1);
        assert_eq!(directory.addresses("west").len(), URLS_MAX + 1);
        assert_eq!(directory.addresses("west").last().unwrap(), "a:1000");
    }
}
