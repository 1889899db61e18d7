//! The clusters of a simulated super-cluster, and what each server's host reports about them.
//!
//! Six or nine servers form clusters of three: two joined by gateways, and then a leafnode cluster that extends their
//! domain. Any other number forms one cluster.

use engine::{Extension, Gateway, GatewayState, RoutedPeer, Routes};

use super::world::{World, server_name};
use crate::message::{ACCOUNT, NEIGHBOUR};

const SITE_SERVERS: usize = 3;
const GATEWAYS: [&str; 2] = ["east", "west"];
pub(crate) const LEAF: &str = "edge";

pub(crate) fn is_super_cluster(servers: usize) -> bool {
    [2 * SITE_SERVERS, 3 * SITE_SERVERS].contains(&servers)
}

impl World {
    pub(crate) fn is_super_cluster(&self) -> bool {
        is_super_cluster(self.endpoints.len())
    }

    /// The name of a server's cluster.
    pub(crate) fn site(&self, server: usize) -> &'static str {
        if self.is_super_cluster() { GATEWAYS.get(server / SITE_SERVERS).unwrap_or(&LEAF) } else { "sim" }
    }

    /// The server's neighbours by route, gateway and leafnode.
    pub(super) fn routes(&self, server: usize) -> Routes {
        let site = self.site(server);
        let others = || (0..self.endpoints.len()).filter(move |other| *other != server);
        let connected = || others().filter(|other| self.is_connected(server, *other));
        let describe = |other: usize, server_id| RoutedPeer {
            server_id,
            name: server_name(other),
            speaks_frames: true,
            remote_cluster: (self.site(other) != site).then(|| self.site(other).to_owned()),
        };
        let running =
            connected().filter_map(|other| Some(describe(other, self.endpoints[other].id.clone()?)));
        let mut peers: Vec<_> = running.collect();
        for (other, id, until) in &self.lingering {
            if *other != server && *until > self.clock.now && peers.iter().all(|peer| peer.server_id != *id) {
                peers.push(describe(*other, id.clone()));
            }
        }
        let reaches = |name: &str| connected().any(|other| self.site(other) == name);
        let gateway = |name: &str| Gateway {
            name: name.to_owned(),
            state: if reaches(name) { GatewayState::SameDomain } else { GatewayState::Down },
        };
        let gateways = GATEWAYS.into_iter().filter(|name| GATEWAYS.contains(&site) && *name != site);
        let has_hub = GATEWAYS.into_iter().any(reaches);
        Routes {
            cluster_name: site.to_owned(),
            is_name_generated: false,
            configured: others().filter(|other| self.site(*other) == site).count(),
            reached: connected().filter(|other| self.site(*other) == site).count(),
            own: 1,
            peers,
            gateways: gateways.map(gateway).collect(),
            extension: match site {
                LEAF if has_hub => Extension::Yes,
                LEAF => Extension::Undecided,
                _ => Extension::No,
            },
            unlinked_accounts: if site == LEAF && !has_hub {
                [ACCOUNT, NEIGHBOUR].map(str::to_owned).into()
            } else {
                Vec::new()
            },
        }
    }
}
