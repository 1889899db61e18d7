//! The INFO sent to clients, and the URLs that it advertises.

use std::net::SocketAddr;

use api::jetstream::API_LEVEL;
use config::options::{Credentials, Options};
use protocol::info::Info;

use super::Bus;
use crate::base::{COMPATIBLE_VERSION, Identity, Life, VERSION};
use crate::bus::Client;
use crate::transport::address::{interface_addresses, with_default_port, with_port};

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
        jetstream: jetstream.enabled,
        domain: jetstream.domain.clone().filter(|_| jetstream.enabled).unwrap_or_default(),
        api_lvl: if jetstream.enabled { i32::try_from(API_LEVEL).unwrap_or(i32::MAX) } else { 0 },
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
    info.auth_required = has_credentials && options.no_auth_user.is_none();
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

/// INFO for a connection that is bound to nothing yet.
pub fn for_peer(template: &Info, id: u64, peer: SocketAddr, urls: Vec<String>) -> Info {
    let mut info = template.clone();
    info.client_id = id;
    info.client_ip = peer.ip().to_canonical().to_string();
    info.connect_urls = urls;
    info
}

/// INFO for one client.
pub fn for_client(template: &Info, client: &Client, urls: Vec<String>) -> Info {
    let mut info = for_peer(template, client.id, client.peer, urls);
    let account_max = client.binding().and_then(|binding| binding.account.limits().payload_max);
    if let Some(max) = account_max.and_then(|max| i64::try_from(max).ok()) {
        info.max_payload = info.max_payload.min(max);
    }
    info
}

/// INFO once the client is bound to an account.
pub fn after_connect(template: &Info, client: &Client, urls: Vec<String>) -> Info {
    let mut info = for_client(template, client, urls);
    if let Some(binding) = client.binding() {
        info.connect_info = true;
        info.remote_account = binding.account.name().to_owned();
        info.acc_is_sys = binding.account.is_system();
    }
    info
}

impl Bus {
    /// INFO for a new connection, as a line.
    pub fn first_info(&self, client: &Client) -> Vec<u8> {
        let info = for_client(&self.info.read(), client, self.client_urls());
        protocol::client::encode::info(&info)
    }

    /// INFO for a connection that has no client yet, because TLS comes between.
    pub fn info_before_tls(&self, id: u64, peer: SocketAddr) -> Vec<u8> {
        let info = for_peer(&self.info.read(), id, peer, self.client_urls());
        protocol::client::encode::info(&info)
    }

    /// INFO after the first PONG: what the connection was bound to.
    pub fn connect_info(&self, client: &Client) -> Vec<u8> {
        let info = after_connect(&self.info.read(), client, self.client_urls());
        protocol::client::encode::info(&info)
    }

    /// Changes INFO and sends it to clients.
    pub fn update_info(&self, change: impl FnOnce(&mut Info)) {
        change(&mut self.info.write());
        self.announce_info();
    }

    /// Sends the current INFO to all clients that support asynchronous INFO.
    pub fn announce_info(&self) {
        for client in self.clients.all() {
            if client.wants_info() {
                let info = for_client(&self.info.read(), &client, self.client_urls());
                client.out.append(&protocol::client::encode::info(&info));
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
        if let Some(advertise) = &options.listen.client_advertise {
            return vec![with_default_port(advertise, address.port())];
        }
        if address.ip().is_unspecified() {
            return interface_addresses(address.is_ipv4())
                .into_iter()
                .map(|ip| SocketAddr::new(ip, address.port()).to_string())
                .collect();
        }
        vec![with_port(&options.listen.address, address.port())]
    }

    /// Client URLs of the cluster, this server's first. Empty if advertising is off or no peer ever
    /// connected.
    pub fn client_urls(&self) -> Vec<String> {
        let advertises = self.options().cluster.as_ref().is_some_and(|cluster| !cluster.no_advertise);
        if !advertises || !self.links.had_peers() {
            return Vec::new();
        }
        let mut urls = if self.life() == Life::LameDuck { Vec::new() } else { self.own_client_urls() };
        self.links.add_client_urls(&mut urls);
        urls
    }
}
