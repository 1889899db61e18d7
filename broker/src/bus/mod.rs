//! The message bus: accounts, subscriptions, connection handles and delivery.
//!
//! Sessions and services send through a [`Publisher`]. Services receive through a [`Handler`]. The bus holds
//! only the write side of connections; handshakes and read loops belong to higher layers.

pub mod accounts;
pub mod buffers;
pub mod client_snapshot;
mod clients;
mod closed;
mod congestion;
pub mod content_encoding;
pub mod credentials;
mod dispatch;
mod domain_aliases;
mod duplicates;
pub mod extension;
mod frames;
pub mod gateways;
mod inboxes;
pub mod info;
pub mod latency;
mod layout;
pub mod leafnodes;
mod link_interest;
mod links;
mod message;
pub mod message_trace;
pub mod mqtt_marks;
pub mod mqtt_memory;
mod publisher;
pub mod rate_limit;
mod reply_prefix;
pub mod request;
mod request_info;
mod requester;
mod rights;
mod routed_replies;
mod silence;
mod sink;
pub mod stamp;
pub mod trace;
mod websocket_client;
pub mod worker;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use api::event::ClientInfo;
use arc_swap::ArcSwap;
use config::options::Options;
use parking_lot::RwLock;
use protocol::info::Info;
use subject::InvalidSubject;

pub use clients::{Clients, NotAdmitted};
pub use closed::ClosedClients;
pub use congestion::Congestion;
pub use credentials::Presented;
pub use domain_aliases::domain_aliases;
pub use frames::{FRAME_VERSIONS, FrameHandler, Lane, PeerInfo, speaks_frames, warn_of_other_release};
pub use inboxes::StreamSubjects;
pub use layout::{Layout, Slot};
pub use link_interest::{CONTROL_LINE_FACTOR, Rejected, Remote};
pub use links::{ClusterName, Conflict, Links};
pub use message::Message;
pub use protocol::peer::FRAME_BYTES_MAX;
pub use publisher::{DeniedSubject, Envelope, Exporter, HOLD_MAX, HOLD_POLL, Hold, Publisher};
pub use rights::{Confined, Restricted};
pub use routing::interest::{Announce, InterestObserver, Side};
pub use routing::leaf_permission::LeafPermissions;
pub use silence::watch_routes;
pub use sink::client::{Binding, Client, Nonce, Received};
pub use sink::handler::{Delivery, Handler, Origin};
pub use sink::link::{Agreement, InterestKey, Link, PAUSED_MAX, RemoteInterest};
pub use sink::link_kind::{Direction, Gateway, GatewayFilter, Kind, Leafnode, Role};
pub use sink::mqtt_client::{MqttClient, MqttEvent, MqttOptions};
pub use sink::{Account, Import, Sink, Subscription, holder};
pub use websocket_client::{Upgraded, WebSocketClient};

use crate::base::{Identity, Life, Lifecycle, Stats, memory_limit};
use crate::transport::flush::DirtySet;

/// Routing state shared by all connections and services.
#[derive(Debug)]
pub struct Bus {
    /// This server's identity.
    pub identity: Identity,
    /// This server's lifecycle state.
    pub lifecycle: Lifecycle,
    /// Accounts and their subscriptions.
    pub accounts: accounts::Registry,
    /// Open client connections.
    pub clients: Clients,
    /// Recently closed client connections.
    pub closed: ClosedClients,
    /// Routes to the other servers of the cluster.
    pub links: Links,
    /// Other clusters, and the connections to them.
    pub gateways: gateways::Gateways,
    /// Leafnode connections.
    pub leafnodes: leafnodes::Leafnodes,
    /// Server-wide counters.
    pub stats: Stats,
    /// The memory of clients' buffers.
    pub buffers: buffers::Buffers,
    /// Publish rate limits.
    pub rate_limits: rate_limit::RateLimits,
    /// Shared state of message traces.
    pub traces: message_trace::Traces,
    /// Open latency measurements.
    pub latency: latency::Tracker,
    /// Address of the WebSocket listener, once it is bound.
    pub websocket_address: OnceLock<SocketAddr>,
    /// The subjects of streams, once JetStream runs.
    pub stream_subjects: OnceLock<Box<dyn StreamSubjects>>,
    replies: routed_replies::RoutedReplies,
    silent_routes: silence::SilentRoutes,
    unflushed: Arc<sink::link::Unflushed>,
    options: ArcSwap<Options>,
    info: RwLock<Info>,
    client_address: OnceLock<SocketAddr>,
}

impl Bus {
    /// Creates a bus with the configured accounts and no connections.
    pub fn new(options: Options) -> Self {
        let identity = Identity::new(options.server_name.clone());
        let links = Links::new(&options, &identity);
        let mut info = info::template(&identity, &options);
        if options.cluster.is_some() {
            info.cluster = links.cluster_name();
        } else if let Some(gateway) = &options.gateway {
            info.cluster.clone_from(&gateway.name);
        }
        let gateway_name = options.gateway.as_ref().map(|gateway| gateway.name.as_str());
        Self {
            replies: routed_replies::RoutedReplies::new(gateway_name, &identity.id),
            silent_routes: silence::SilentRoutes::default(),
            unflushed: Arc::default(),
            identity,
            lifecycle: Lifecycle::default(),
            accounts: accounts::Registry::new(&options),
            clients: Clients::default(),
            closed: ClosedClients::new(options.limits.max_closed_clients as usize),
            links,
            gateways: gateways::Gateways::new(&options),
            leafnodes: leafnodes::Leafnodes::default(),
            stats: Stats::default(),
            buffers: buffers::Buffers::new(&options),
            rate_limits: rate_limit::RateLimits::new(&options),
            traces: message_trace::Traces::default(),
            latency: latency::Tracker::default(),
            options: ArcSwap::from_pointee(options),
            info: RwLock::new(info),
            client_address: OnceLock::new(),
            websocket_address: OnceLock::new(),
            stream_subjects: OnceLock::new(),
        }
    }

    /// A snapshot of the active options.
    pub fn options(&self) -> Arc<Options> {
        self.options.load_full()
    }

    /// Activates reloaded options, and announces the interest of new accounts to peers.
    pub fn reload(&self, options: Arc<Options>) {
        self.rate_limits.update(&options);
        self.accounts.update(&options);
        self.buffers.resize(&options, memory_limit::measure().unwrap_or(0));
        self.options.store(options);
        for account in self.accounts.all() {
            self.links.attach_account(&account);
            self.gateways.attach_account(&account);
        }
        self.flush_interest();
    }

    /// Adds, updates or removes resolved accounts, and announces their interest to peers. Returns them.
    pub fn change_accounts(&self, changes: accounts::Changes) -> Vec<Arc<Account>> {
        let changed = self.accounts.change(changes);
        changed.iter().for_each(|account| self.links.attach_account(account));
        changed.iter().for_each(|account| self.gateways.attach_account(account));
        self.flush_interest();
        changed
    }

    /// The current lifecycle state.
    pub fn life(&self) -> Life {
        self.lifecycle.get()
    }

    /// Random seed of this process.
    pub fn seed(&self) -> u64 {
        self.identity.seed
    }

    /// A new ID for a connection or handler.
    pub fn next_id(&self) -> u64 {
        self.identity.next_id()
    }

    /// A unique ID for an event or advisory.
    pub fn event_id(&self) -> String {
        self.identity.event_id()
    }

    /// The cluster name, if clustering or gateways are configured.
    pub fn cluster_name(&self) -> Option<String> {
        let options = self.options.load();
        let of_gateway = || options.gateway.as_ref().map(|gateway| gateway.name.clone());
        options.cluster.as_ref().map(|_| self.links.cluster_name()).or_else(of_gateway)
    }

    /// Address of the client listener, once it is bound.
    pub fn client_address(&self) -> Option<SocketAddr> {
        self.client_address.get().copied()
    }

    /// Records the address of the client listener and advertises it in INFO.
    pub fn set_client_address(&self, address: SocketAddr) {
        let port = self.client_address.get_or_init(|| address).port();
        self.update_info(|info| info::set_address(info, &self.options(), port));
    }

    /// Describes a local client for an advisory. The description is empty if the client is not connected.
    pub fn client_info(&self, id: Option<u64>) -> ClientInfo {
        let Some(client) = id.and_then(|id| self.clients.get(id)) else { return ClientInfo::default() };
        ClientInfo {
            server: self.identity.name.clone(),
            cluster: self.cluster_name().unwrap_or_default(),
            jwt: String::new(),
            ..client_snapshot::requester_info(&client)
        }
    }

    /// Like [`Publisher::subscribe`], but flushes the links immediately.
    pub fn subscribe(
        &self,
        account: &Account,
        subject: &[u8],
        queue: Option<&[u8]>,
        handler: Arc<dyn Handler>,
    ) -> Result<Arc<Subscription>, InvalidSubject> {
        sink::subscribe(account, subject, queue, handler).inspect(|_| self.flush_interest())
    }

    /// Removes a subscription and flushes the links. A delivery already in progress may still arrive.
    pub fn unsubscribe(&self, account: &Account, subscription: &Arc<Subscription>) {
        account.interest.remove(account.name(), subscription);
        self.flush_interest();
    }

    /// Writes buffered interest changes to the links.
    pub fn flush_interest(&self) {
        let mut dirty = DirtySet::default();
        self.unflushed.drain_into(&mut dirty);
        dirty.flush();
    }

    /// Publishes one message and returns the number of receivers. Subjects built from configured names may be
    /// invalid; those messages are dropped.
    pub fn publish(
        self: &Arc<Self>,
        account: &Arc<Account>,
        subject: &[u8],
        reply: Option<&[u8]>,
        payload: &[u8],
    ) -> u32 {
        if !subject::is_literal(subject) {
            return 0;
        }
        let mut publisher = Publisher::new(Arc::clone(self));
        let receivers =
            publisher.send(account, &Envelope { to: subject, subject, reply, headers: b"", payload });
        publisher.flush();
        receivers
    }
}
