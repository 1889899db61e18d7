//! Asks one server which of its gateways and leafnode remotes are connected.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::client::{Connection, Error, Target};
use super::system::{INBOX_PREFIX, ask};

/// The outgoing links of a server that are up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connections {
    /// Cluster names.
    pub gateways: BTreeSet<String>,
    /// The local account and the `host:port` of the first URL of each leafnode remote.
    pub hubs: BTreeSet<(String, String)>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Gatewayz {
    outbound_gateways: Option<BTreeMap<String, Outbound>>,
}

#[derive(Deserialize)]
struct Outbound {
    connection: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Leafz {
    leafs: Option<Vec<Leaf>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Leaf {
    account: String,
    /// Absent for accepted connections.
    remote: Option<String>,
}

/// The server's connected gateways if `gateways` is set, and its connected hubs if `hubs` is.
///
/// # Errors
/// If the server does not answer.
pub async fn connections(target: &Target, gateways: bool, hubs: bool) -> Result<Connections, Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    let mut found = Connections::default();
    if gateways {
        let answer = ask::<Gatewayz>(&mut connection, "GATEWAYZ").await?.data.document();
        let outbound = answer.and_then(|it| it.outbound_gateways).unwrap_or_default();
        found.gateways = outbound.into_iter().filter_map(|(name, it)| it.connection.map(|_| name)).collect();
    }
    if hubs {
        let answer = ask::<Leafz>(&mut connection, "LEAFZ").await?.data.document();
        let leafs = answer.and_then(|it| it.leafs).unwrap_or_default();
        found.hubs = leafs.into_iter().filter_map(|leaf| Some((leaf.account, leaf.remote?))).collect();
    }
    Ok(found)
}
