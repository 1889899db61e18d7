//! Clusters joined by gateways and leafnodes, with Myelin or nats-server chosen per server.
//!
//! Each route, gateway and leafnode listener stands behind a [`Proxy`] and advertises the proxy's address. All
//! addresses are therefore known before any server starts, and a test can cut every link.

use std::fmt::Write as _;
use std::ops::{Index, IndexMut};

use serde_json::Value;

use crate::cluster::{Member, await_peers};
use crate::proxy::Proxy;
use crate::server::{Builder, Server};
use crate::target::Target;

/// A leafnode remote that every server of a site dials.
struct Remote {
    hub: String,
    user: String,
    lines: String,
}

/// The description of one cluster, or of one standalone server. Its servers are named `<site>-<index>`.
pub struct Site {
    name: String,
    members: Vec<Member>,
    is_clustered: bool,
    gateway: Option<String>,
    gateway_remotes: Option<Vec<String>>,
    gateway_user: String,
    leaf_listener: Option<String>,
    remotes: Vec<Remote>,
}

impl Site {
    /// One plain server for each target.
    pub fn new<'a>(name: &str, targets: impl IntoIterator<Item = &'a Target>) -> Self {
        Self::of(name, targets.into_iter().map(Member::new).collect())
    }

    /// These servers. A single one has no `cluster` block unless [`Self::clustered`] is called.
    pub fn of(name: &str, members: Vec<Member>) -> Self {
        Self {
            name: name.to_owned(),
            is_clustered: members.len() > 1,
            members,
            gateway: None,
            gateway_remotes: None,
            gateway_user: String::new(),
            leaf_listener: None,
            remotes: Vec::new(),
        }
    }

    /// Gives even a single server a `cluster` block.
    pub fn clustered(mut self) -> Self {
        self.is_clustered = true;
        self
    }

    /// Adds top-level configuration to every server.
    pub fn top(mut self, lines: &str) -> Self {
        for member in &mut self.members {
            member.top = format!("{}\n{lines}", member.top);
        }
        self
    }

    /// Adds a file to every server's directory.
    pub fn file(mut self, name: &str, text: &str) -> Self {
        self.members = self.members.into_iter().map(|member| member.file(name, text)).collect();
        self
    }

    /// Adds a `gateway` block with these extra lines. It lists every site that has a gateway.
    pub fn gateway(mut self, lines: &str) -> Self {
        self.gateway = Some(lines.to_owned());
        self
    }

    /// Lists only these sites in `gateways`, so that the others must be discovered.
    pub fn gateway_remotes(mut self, sites: &[&str]) -> Self {
        self.gateway_remotes = Some(sites.iter().map(|site| (*site).to_owned()).collect());
        self
    }

    /// Puts `user:password@` into the gateway URLs.
    pub fn gateway_user(mut self, user: &str) -> Self {
        user.clone_into(&mut self.gateway_user);
        self
    }

    /// Accepts leafnodes, with these extra lines in the `leafnodes` block.
    pub fn hub(mut self, lines: &str) -> Self {
        self.leaf_listener = Some(lines.to_owned());
        self
    }

    /// Adds a remote with the URLs of all servers of `hub`. `user` is empty or `user:password@`, and `lines` go
    /// into the remote.
    pub fn leaf_of(mut self, hub: &str, user: &str, lines: &str) -> Self {
        self.remotes.push(Remote { hub: hub.to_owned(), user: user.to_owned(), lines: lines.to_owned() });
        self
    }
}

/// The proxies in front of one server's listeners.
pub struct Proxies {
    /// Carries the routes that this server accepts.
    pub route: Proxy,
    /// Carries the gateway connections that this server accepts.
    pub gateway: Proxy,
    /// Carries the leafnode connections that this server accepts.
    pub leafnode: Proxy,
}

/// Running sites. `network["east"][0]` is a [`Server`], with monitoring.
pub struct Network {
    sites: Vec<Site>,
    servers: Vec<Vec<Server>>,
    proxies: Vec<Vec<Proxies>>,
}

impl Network {
    /// Starts the sites and waits for all their links.
    pub async fn start(sites: Vec<Site>) -> Self {
        let network = Self::start_unlinked(sites).await;
        network.await_links().await;
        network
    }

    /// Starts the sites without waiting for any link.
    pub async fn start_unlinked(sites: Vec<Site>) -> Self {
        let mut proxies = Vec::new();
        for site in &sites {
            let mut of_site = Vec::new();
            for _ in &site.members {
                let (route, gateway) = (Proxy::waiting().await, Proxy::waiting().await);
                of_site.push(Proxies { route, gateway, leafnode: Proxy::waiting().await });
            }
            proxies.push(of_site);
        }
        let mut network = Self { sites, servers: Vec::new(), proxies };
        for site in &network.sites {
            let mut servers = Vec::new();
            for index in 0..site.members.len() {
                servers.push(network.start_server(site, index).await);
            }
            network.servers.push(servers);
        }
        network
    }

    async fn start_server(&self, site: &Site, index: usize) -> Server {
        let member = &site.members[index];
        let mut builder = Builder::new(&member.target).config(self.config(&site.name, index)).monitoring();
        for (name, text) in &member.files {
            builder = builder.file(name, text);
        }
        let server = builder.start().await;
        let proxies = &self.proxies(&site.name)[index];
        if site.is_clustered {
            proxies.route.forward_to(server.cluster_addr());
        }
        if site.gateway.is_some() {
            proxies.gateway.forward_to(server.gateway_addr());
        }
        if site.leaf_listener.is_some() {
            proxies.leafnode.forward_to(server.leafnode_addr());
        }
        server
    }

    /// The configuration with which a server was started. Edit it for [`Server::reload`].
    pub fn config(&self, name: &str, index: usize) -> String {
        let site = &self.sites[self.position(name)];
        let (member, own) = (&site.members[index], &self.proxies(name)[index]);
        let mut text = format!("server_name: {name}-{index}\n{}\n", member.top);
        if site.is_clustered {
            let routes = self.urls(name, &member.route_user, |proxies| &proxies.route);
            let listener = listener("%CLUSTER_PORT%", &own.route);
            let _ = writeln!(
                text,
                "cluster {{\nname: {name}\n{listener}\nroutes: {routes}\n{}\n}}",
                member.cluster
            );
        }
        if let Some(lines) = &site.gateway {
            let is_listed =
                |other: &&Site| site.gateway_remotes.as_ref().is_none_or(|names| names.contains(&other.name));
            let entry = |other: &Site| {
                let urls = self.urls(&other.name, &site.gateway_user, |proxies| &proxies.gateway);
                format!("{{name: {}, urls: {urls}}}", other.name)
            };
            let remotes = self.gateway_sites().filter(is_listed).map(entry).collect::<Vec<_>>().join("\n");
            let listener = listener("%GATEWAY_PORT%", &own.gateway);
            let _ = writeln!(
                text,
                "gateway {{\nname: {name}\n{listener}\ngateways: [\n{remotes}\n]\n{lines}\n}}"
            );
        }
        if site.leaf_listener.is_some() || !site.remotes.is_empty() {
            text.push_str("leafnodes {\n");
            if let Some(lines) = &site.leaf_listener {
                let _ = writeln!(text, "{}\n{lines}", listener("%LEAFNODE_PORT%", &own.leafnode));
            }
            let entry = |remote: &Remote| {
                let urls = self.urls(&remote.hub, &remote.user, |proxies| &proxies.leafnode);
                format!("{{urls: {urls}\n{}\n}}", remote.lines)
            };
            let remotes = site.remotes.iter().map(entry).collect::<Vec<_>>().join("\n");
            let _ = writeln!(text, "remotes: [\n{remotes}\n]\n}}");
        }
        text
    }

    /// Waits until all routes, gateways and leafnodes are connected. Interest may still be on its way.
    pub async fn await_links(&self) {
        for (site, servers) in self.sites.iter().zip(&self.servers) {
            for server in servers {
                await_peers(server, servers.len() - 1).await;
                if site.gateway.is_some() {
                    let count = self.gateway_sites().count() - 1;
                    let is_whole = |gatewayz: &Value| {
                        gatewayz["outbound_gateways"].as_object().map_or(0, |all| all.len()) == count
                    };
                    server.await_json("/gatewayz", "all outbound gateways", is_whole).await;
                }
                if !site.remotes.is_empty() {
                    let is_whole =
                        |leafz: &Value| leafz["leafnodes"].as_u64() >= Some(site.remotes.len() as u64);
                    server.await_json("/leafz", "all leafnode remotes", is_whole).await;
                }
            }
        }
        let dialled = |hub: &Site| {
            let remotes = |site: &Site| site.remotes.iter().filter(|remote| remote.hub == hub.name).count();
            self.sites.iter().map(|site| remotes(site) * site.members.len()).sum::<usize>()
                + hub.remotes.len() * hub.members.len()
        };
        for hub in self.sites.iter().filter(|site| site.leaf_listener.is_some()) {
            crate::eventually("all leafnodes of a hub", async || {
                let mut count = 0;
                for server in &self[hub.name.as_str()] {
                    count += server.get_json("/leafz").await["leafnodes"].as_u64().unwrap_or(0);
                }
                (count >= dialled(hub) as u64).then_some(())
            })
            .await;
        }
    }

    /// The proxies of a site, by server.
    pub fn proxies(&self, site: &str) -> &[Proxies] {
        &self.proxies[self.position(site)]
    }

    /// Cuts the gateway and leafnode connections that a site has accepted. With `refuse`, they stay down until
    /// [`Self::heal`]. Connections that the site dialled pass through the proxies of the other sites.
    pub fn cut(&self, site: &str, refuse: bool) {
        for proxy in self.proxies(site).iter().flat_map(|proxies| [&proxies.gateway, &proxies.leafnode]) {
            proxy.refuse(refuse);
            proxy.cut();
        }
    }

    /// Lets all proxies accept connections again.
    pub fn heal(&self) {
        for proxies in self.proxies.iter().flatten() {
            [&proxies.route, &proxies.gateway, &proxies.leafnode]
                .iter()
                .for_each(|proxy| proxy.refuse(false));
        }
    }

    /// All servers, site by site.
    pub fn servers(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().flatten()
    }

    fn gateway_sites(&self) -> impl Iterator<Item = &Site> {
        self.sites.iter().filter(|site| site.gateway.is_some())
    }

    fn urls(&self, site: &str, user: &str, select: fn(&Proxies) -> &Proxy) -> String {
        let url = |proxies| format!("\"nats://{user}{}\"", select(proxies).address());
        format!("[{}]", self.proxies(site).iter().map(url).collect::<Vec<_>>().join(", "))
    }

    fn position(&self, name: &str) -> usize {
        match self.sites.iter().position(|site| site.name == name) {
            Some(position) => position,
            None => panic!("the network has no site {name:?}"),
        }
    }
}

impl Index<&str> for Network {
    type Output = [Server];

    fn index(&self, site: &str) -> &[Server] {
        &self.servers[self.position(site)]
    }
}

impl IndexMut<&str> for Network {
    fn index_mut(&mut self, site: &str) -> &mut [Server] {
        let position = self.position(site);
        &mut self.servers[position]
    }
}

impl Drop for Network {
    #[expect(clippy::print_stderr, reason = "explains a failed test")]
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for (site, servers) in self.sites.iter().zip(&self.servers) {
            for (index, server) in servers.iter().enumerate() {
                let log = server.log();
                let lines: Vec<_> = log.lines().collect();
                eprintln!(
                    "--- {}-{index}\n{}",
                    site.name,
                    lines[lines.len().saturating_sub(30)..].join("\n")
                );
            }
        }
    }
}

fn listener(port: &str, proxy: &Proxy) -> String {
    format!("listen: \"127.0.0.1:{port}\"\nadvertise: \"{}\"", proxy.address())
}
