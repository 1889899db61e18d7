//! Asks one server which of its gateways and leafnode remotes are connected.

use std::collections::BTreeSet;

use api::monitor::{Gatewayz, Leafz};

use super::client::{Connection, Error, Target};
use super::system::{INBOX_PREFIX, send};

/// The outgoing links of a server that are up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connections {
    /// Cluster names.
    pub gateways: BTreeSet<String>,
    /// The local account and the `host:port` of the first URL of each leafnode remote.
    pub hubs: BTreeSet<(String, String)>,
}

/// The server's connected gateways if `gateways` is set, and its connected hubs if `hubs` is.
///
/// # Errors
/// If the server does not answer.
pub async fn connections(target: &Target, gateways: bool, hubs: bool) -> Result<Connections, Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    let mut found = Connections::default();
    if gateways {
        let answer = send::<Gatewayz>(&mut connection, "GATEWAYZ").await?.data.document();
        let outbound = answer.unwrap_or_default().outbound_gateways;
        found.gateways =
            outbound.into_iter().filter_map(|(name, it)| (it.connection.cid != 0).then_some(name)).collect();
    }
    if hubs {
        let answer = send::<Leafz>(&mut connection, "LEAFZ").await?.data.document();
        let leafs = answer.unwrap_or_default().leafs.into_iter().filter(|leaf| !leaf.remote.is_empty());
        found.hubs = leafs.map(|leaf| (leaf.account, leaf.remote)).collect();
    }
    Ok(found)
}
