//! A remote with its references resolved.

use crd::conditions::Reason;
use crd::nats_cluster::NatsClusterSpec;
use crd::nats_cluster::links::{LEAFNODE_PORT, LeafnodeRemote};

use crate::error::Error;
use crate::objects::files::GATEWAY;

/// Why a link is not configured as its spec says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The condition reason.
    pub reason: Reason,
    /// The cause and the remedy.
    pub message: String,
}

impl Problem {
    /// A problem with this reason.
    #[must_use]
    pub const fn new(reason: Reason, message: String) -> Self {
        Self { reason, message }
    }
}

/// What a server presents to a remote.
#[derive(Clone)]
pub enum Credentials {
    /// A user name and password.
    Password(String, String),
    /// A credentials file.
    File(String),
    /// An NKey seed.
    Seed(String),
}

/// Another cluster of the super-cluster. It is rendered even with a problem, because a change to the list of
/// gateways restarts the servers.
#[derive(Clone, Default)]
pub struct Gateway {
    /// Its NATS cluster name.
    pub name: String,
    /// Its addresses, without credentials.
    pub urls: Vec<String>,
    /// The credentials for it, if they are not the cluster's own.
    pub credentials: Option<Credentials>,
    /// Its CA certificates.
    pub ca: Option<String>,
    /// Why it is not trusted.
    pub problem: Option<Problem>,
}

/// How to reach a hub.
#[derive(Clone, Default)]
pub struct Hub {
    /// Its addresses, without credentials.
    pub urls: Vec<String>,
    /// The credentials for it.
    pub credentials: Option<Credentials>,
    /// Its CA certificates.
    pub ca: Option<String>,
    /// A client certificate chain and its key.
    pub certificate: Option<(String, String)>,
}

impl Hub {
    /// The `host:port` of the first URL, by which a server reports the connection.
    #[must_use]
    pub fn address(&self) -> String {
        split_url(self.urls.first().map_or("", String::as_str), LEAFNODE_PORT).1
    }
}

/// The scheme, `host:port` and path of a URL that the CRD's pattern has accepted.
#[must_use]
pub fn split_url(url: &str, default_port: u16) -> (&str, String, &str) {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    if authority.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']')) {
        return (scheme, authority.to_owned(), path);
    }
    let port = match scheme {
        "ws" => 80,
        "wss" => 443,
        _ => default_port,
    };
    (scheme, format!("{authority}:{port}"), path)
}

/// The key of a remote's CA in the configuration Secret.
#[must_use]
pub fn ca_file(listener: &str, remote: &str) -> String {
    let kind = if listener == GATEWAY { "gateway" } else { "leafnode" };
    format!("{kind}-{remote}.ca.crt")
}

/// A leafnode remote. It is left out of the configuration while it has a problem.
#[derive(Clone)]
pub struct Leafnode {
    /// Its spec.
    pub spec: LeafnodeRemote,
    /// The hub.
    pub hub: Result<Hub, Problem>,
}

impl Leafnode {
    /// The local account.
    #[must_use]
    pub fn account(&self) -> &str {
        self.spec.account.as_deref().unwrap_or("$G")
    }
}

/// All remotes of a cluster.
#[derive(Clone, Default)]
pub struct Remotes {
    /// The gateways, without the cluster itself.
    pub gateways: Vec<Gateway>,
    /// The leafnode remotes.
    pub leafnodes: Vec<Leafnode>,
}

impl Remotes {
    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.gateways.is_empty() && self.leafnodes.is_empty()
    }

    /// The CA of each gateway, by key in the configuration Secret. Servers read only the bundle of all CAs. These
    /// copies let a later reconcile keep one gateway's CA and drop another's.
    pub fn gateway_cas(&self) -> impl Iterator<Item = (String, &str)> {
        self.gateways.iter().filter_map(|it| Some((ca_file(GATEWAY, &it.name), it.ca.as_deref()?)))
    }

    /// Whether the first server may start. Without its remote for the system account, it would found a meta group
    /// of its own, and could not join the hub's once it has streams.
    ///
    /// # Errors
    /// If such a remote has a problem.
    pub fn check_first_start(&self, spec: &NatsClusterSpec, system_account: &str) -> Result<(), Error> {
        let hint = spec.additional_config.as_ref().and_then(|it| it.get("jetstream")?.get("extension_hint"));
        if spec.jetstream.is_none()
            || hint.and_then(|hint| hint.as_str()).is_some_and(|hint| hint.eq_ignore_ascii_case("no_extend"))
        {
            return Ok(());
        }
        let mut of_system = self.leafnodes.iter().filter(|it| it.account() == system_account);
        match of_system.find_map(|it| Some((&it.spec.name, it.hub.as_ref().err()?))) {
            Some((name, problem)) => {
                Err(Error::HubPending { remote: name.clone(), problem: problem.message.clone() })
            }
            None => Ok(()),
        }
    }

    /// Sets aside the leafnode remotes for which a server would refuse the whole configuration: those of an
    /// account that does not exist, and duplicates.
    pub fn check_leafnodes(&mut self, has_account: impl Fn(&str) -> bool) {
        let mut seen: Vec<(String, String, String)> = Vec::new();
        for leafnode in &mut self.leafnodes {
            let Ok(hub) = &leafnode.hub else { continue };
            let (account, address) = (leafnode.account().to_owned(), hub.address());
            if leafnode.spec.account.is_some() && !has_account(&account) {
                let message =
                    format!("the cluster has no account `{account}`: create it or correct the name");
                leafnode.hub = Err(Problem::new(Reason::AccountMissing, message));
            } else if let Some((name, ..)) = seen.iter().find(|it| it.1 == account && it.2 == address) {
                let message =
                    format!("remote `{name}` already connects this account to {address}: remove one");
                leafnode.hub = Err(Problem::new(Reason::Conflict, message));
            } else {
                seen.push((leafnode.spec.name.clone(), account, address));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hub(url: &str) -> Hub {
        Hub { urls: vec![url.to_owned()], ..Hub::default() }
    }

    #[test]
    fn an_address_has_a_port_and_no_path() {
        for (url, address) in [
            ("tls://hub:1", "hub:1"),
            ("wss://hub/edge", "hub:443"),
            ("nats-leaf://hub", "hub:7422"),
            ("nats://[::1]", "[::1]:7422"),
            ("nats://[::1]:2", "[::1]:2"),
        ] {
            assert_eq!(hub(url).address(), address);
        }
    }

    #[test]
    fn unknown_accounts_and_duplicates_are_set_aside() {
        let leafnode = |account: &str, url: &str| Leafnode {
            spec: LeafnodeRemote { account: Some(account.to_owned()), ..LeafnodeRemote::default() },
            hub: Ok(hub(url)),
        };
        let leafnodes = [("A", "tls://a"), ("X", "tls://a"), ("A", "tls://a:7422"), ("A", "tls://b")];
        let leafnodes = leafnodes.map(|(account, url)| leafnode(account, url)).to_vec();
        let mut remotes = Remotes { leafnodes, ..Remotes::default() };
        remotes.check_leafnodes(|account| account == "A");
        let reasons = remotes.leafnodes.iter().map(|it| it.hub.as_ref().err().map(|problem| problem.reason));
        assert_eq!(
            reasons.collect::<Vec<_>>(),
            [None, Some(Reason::AccountMissing), Some(Reason::Conflict), None]
        );
    }
}
