//! The INFO sent to clients, and the URLs that it advertises.

use std::net::SocketAddr;

use api::jetstream::API_LEVEL;
use config::options::{Address, Credentials, Options};
use protocol::info::Info;

use super::Bus;
use crate::base::{COMPATIBLE_VERSION, Identity, Life, VERSION};
use crate::bus::{Client, Nonce};
use crate::transport::address::{interface_addresses, with_default_port, with_port};

/// Marks a template whose connections must each get a nonce of their own.
const NONCE_PLACEHOLDER: &str = "per connection";

/// Value of the `go` field, where nats-server reports its Go version.
pub fn runtime() -> String {
    format!("myelin-{VERSION}")
}

/// The fields common to all client connections.
pub fn template(identity: &Identity, options: &Options) -> Info {
    let jetstream = &options.jetstream;
    let mut info = Info {
        server_id: identity.id.clone(),
        server_name: identity.name.clone(),
        version: COMPATIBLE_VERSION.to_owned(),
        proto: 1,
        go: runtime(),
        xkey: identity.xkey.clone(),
        jetstream: jetstream.enabled,
        domain: jetstream.domain.clone().filter(|_| jetstream.enabled).unwrap_or_default(),
        api_lvl: i32::try_from(API_LEVEL).unwrap_or(i32::MAX),
        ..Info::default()
    };
    apply(&mut info, options);
    info
}

/// Brings the fields that depend on options in line with them.
pub fn apply(info: &mut Info, options: &Options) {
    let tls = options.tls.as_ref();
    info.headers = !options.listen.no_header_support;
    // Also set when credentials are optional, so that clients that have some send them.
    let has_credentials =
        !matches!(options.authorization.credentials, Credentials::Open) || options.users().next().is_some();
    info.auth_required = options.trust.is_enabled() || has_credentials && options.no_auth_user.is_none();
    let needs_nonce = options.trust.is_enabled()
        || !options.trusted_proxies.is_empty()
        || options.users().any(|(_, user)| user.is_nkey);
    info.nonce = if needs_nonce { NONCE_PLACEHOLDER.to_owned() } else { String::new() };
    info.tls_required = tls.is_some() && !options.listen.allow_non_tls;
    info.tls_available = tls.is_some() && options.listen.allow_non_tls;
    info.tls_verify = tls.is_some_and(|tls| tls.verify);
    info.max_payload = i64::from(options.limits.max_payload);
    if let Some(name) = options.cluster.as_ref().and_then(|cluster| cluster.name.clone()) {
        info.cluster = name;
    }
}

/// Sets host and port to `client_advertise`, or to the listen address.
pub fn set_address(info: &mut Info, options: &Options, port: u16) {
    let address = &options.listen.address;
    let reached = match &options.listen.client_advertise {
        Some(advertise) => with_default_port(advertise, port),
        None => with_port(address, port),
    };
    let (host, port_text) = reached.rsplit_once(':').unwrap_or((&reached, ""));
    info.host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    info.port = port_text.parse().unwrap_or(port);
}

/// The addresses under which a listener is reached.
fn listener_urls(configured: &Address, advertise: Option<&str>, bound: SocketAddr) -> Vec<String> {
    if let Some(advertise) = advertise {
        return vec![with_default_port(advertise, bound.port())];
    }
    if bound.ip().is_unspecified() {
        let ips = interface_addresses(bound.is_ipv4());
        return ips.into_iter().map(|ip| SocketAddr::new(ip, bound.port()).to_string()).collect();
    }
    vec![with_port(configured, bound.port())]
}

impl Bus {
    /// INFO for a new connection, as a line.
    pub fn first_info(&self, client: &Client) -> Vec<u8> {
        protocol::client::encode::info(&self.info_for(client))
    }

    /// INFO that precedes a TLS handshake or a PROXY header, as a line.
    pub fn early_info(&self, id: u64, peer: Option<SocketAddr>, nonce: Nonce) -> Vec<u8> {
        let info = Info { connect_urls: self.client_urls(), ..self.info_for_peer(id, peer, nonce) };
        protocol::client::encode::info(&info)
    }

    /// INFO after the first PONG, which also names the client's account.
    pub fn connect_info(&self, client: &Client) -> Vec<u8> {
        let mut info = self.info_for(client);
        if let Some(binding) = client.binding() {
            info.connect_info = true;
            info.remote_account = binding.account.name().to_owned();
            info.acc_is_sys = binding.account.is_system();
        }
        protocol::client::encode::info(&info)
    }

    /// INFO for one client.
    pub fn info_for(&self, client: &Client) -> Info {
        let mut info = self.info_for_peer(client.id, Some(client.peer), client.nonce);
        let own_max = client.binding().and_then(|binding| binding.payload_max());
        if let Some(max) = own_max.and_then(|max| i64::try_from(max).ok()) {
            info.max_payload = info.max_payload.min(max);
        }
        if client.out.is_websocket() {
            self.describe_websocket(&mut info);
        } else {
            info.connect_urls = self.client_urls();
        }
        info
    }

    fn info_for_peer(&self, id: u64, peer: Option<SocketAddr>, nonce: Nonce) -> Info {
        let mut info = self.info();
        info.client_id = id;
        info.client_ip = peer.map(|peer| peer.ip().to_canonical().to_string()).unwrap_or_default();
        if !info.nonce.is_empty() {
            info.nonce = nonce.to_string();
        }
        info
    }

    /// Replaces the fields that describe the standard listener.
    fn describe_websocket(&self, info: &mut Info) {
        let options = self.options();
        let (Some(websocket), Some(address)) = (&options.websocket, self.websocket_address.get()) else {
            return;
        };
        (info.host, info.port) = (websocket.listen.host.clone(), address.port());
        (info.tls_required, info.tls_available) = (websocket.tls.is_some(), websocket.tls.is_some());
        info.tls_verify = websocket.tls.as_ref().is_some_and(|tls| tls.verify);
        // Unlike on the standard port, nats-server sets this despite a `no_auth_user`.
        info.auth_required |= options.no_auth_user.is_some()
            || websocket.no_auth_user.is_some()
            || websocket.credentials != Credentials::Open;
        info.connect_urls = self.websocket_urls();
    }

    /// Changes INFO and sends it to clients.
    pub fn update_info(&self, change: impl FnOnce(&mut Info)) {
        change(&mut self.info.write());
        self.announce_info();
    }

    /// Sends the current INFO to all clients that support asynchronous INFO.
    pub fn announce_info(&self) {
        self.announce(false);
    }

    /// Sends INFO to clients after a peer has joined, left or changed its URLs, unless those are not advertised.
    pub fn announce_peers(&self) {
        if self.advertises_peers() {
            self.announce_info();
        }
    }

    fn advertises_peers(&self) -> bool {
        self.options().cluster.as_ref().is_some_and(|cluster| !cluster.no_advertise)
    }

    /// Tells clients to reconnect elsewhere. No later INFO repeats that, because clients report each one.
    pub fn announce_lame_duck(&self) {
        self.announce(true);
    }

    fn announce(&self, ldm: bool) {
        for client in self.clients.all() {
            if client.wants_info() {
                client.out.append(&protocol::client::encode::info(&Info { ldm, ..self.info_for(&client) }));
                client.out.flush();
            }
        }
    }

    /// The INFO that all connections start from.
    pub fn info(&self) -> Info {
        self.info.read().clone()
    }

    /// Addresses that clients reach this server under.
    pub fn own_client_urls(&self) -> Vec<String> {
        let options = self.options();
        let Some(address) = self.client_address() else { return Vec::new() };
        listener_urls(&options.listen.address, options.listen.client_advertise.as_deref(), address)
    }

    /// Addresses that WebSocket clients reach this server under.
    pub fn own_websocket_urls(&self) -> Vec<String> {
        let options = self.options();
        let (Some(websocket), Some(address)) = (&options.websocket, self.websocket_address.get()) else {
            return Vec::new();
        };
        listener_urls(&websocket.listen, websocket.advertise.as_deref(), *address)
    }

    /// Client URLs of the cluster, this server's first. Empty if advertising is off or no peer ever
    /// connected.
    pub fn client_urls(&self) -> Vec<String> {
        self.cluster_urls(Self::own_client_urls, |info| &info.connect_urls)
    }

    /// Like [`Self::client_urls`], for WebSocket clients.
    pub fn websocket_urls(&self) -> Vec<String> {
        self.cluster_urls(Self::own_websocket_urls, |info| &info.ws_connect_urls)
    }

    fn cluster_urls(&self, own: fn(&Self) -> Vec<String>, of_peer: fn(&Info) -> &[String]) -> Vec<String> {
        if !self.advertises_peers() || !self.links.had_peers() {
            return Vec::new();
        }
        let mut urls = if self.life() == Life::LameDuck { Vec::new() } else { own(self) };
        self.links.add_client_urls(&mut urls, of_peer);
        urls
    }
}
