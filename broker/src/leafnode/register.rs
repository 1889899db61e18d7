//! The steps that both sides of a handshake share, from the socket to a registered link.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use config::options::Compression;
use parking_lot::Mutex;
use protocol::error::{self, CloseReason, quote};
use protocol::websocket::upgrade::Framing;
use tokio::task::JoinHandle;

use super::remote::Remote;
use super::session::LeafDriver;
use super::{LeafService, checks, label, limits};
use crate::bus::leafnodes::{Leaf, NotRegistered, Opener};
use crate::bus::{Agreement, Binding, Bus, Kind, LeafPermissions, Leafnode, Link, Role};
use crate::peer::{self, Handshake, HandshakeError, Label, Session, TRACING_PROTO};
use crate::transport::chunks::Lease;
use crate::transport::input::Input;
use crate::transport::stream::{ReadHalf, WriteHalf};
use crate::transport::{tls, websocket};

/// The peer's description of itself, from its CONNECT or INFO.
pub(super) struct Peer {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) version: String,
    pub(super) cluster: String,
    pub(super) account: String,
    pub(super) headers: bool,
    pub(super) protocol: i32,
}

/// The outcome of a handshake.
pub(super) struct Agreed {
    pub(super) peer: Peer,
    pub(super) binding: Binding,
    pub(super) role: Role,
    pub(super) is_isolated: bool,
    pub(super) trusts_stamps: bool,
    pub(super) permissions: Option<Arc<LeafPermissions>>,
    pub(super) compression: Compression,
    pub(super) opener: Opener,
    pub(super) tls: Option<tls::Session>,
}

/// Starts a handshake on a socket whose TLS and WebSocket upgrade are done.
pub(super) fn begin(
    bus: &Bus,
    label: Label,
    (read, write): (ReadHalf, WriteHalf),
    framing: Option<Framing>,
    is_solicited: bool,
    timeout: Duration,
) -> Handshake {
    let options = bus.options();
    let mut out =
        peer::outbound(bus, write, options.leafnodes.write_deadline, options.leafnodes.write_timeout);
    if !is_solicited {
        // There may be thousands of these, so they share `max_pending_total` with clients.
        out = out.charged_to(Lease::budgeted(&bus.buffers.outbound));
    }
    let (input, out) = match framing {
        None => (Input::new(read), Arc::new(out)),
        Some(framing) => {
            // nats-server compresses its whole backlog as one message.
            let backlog = usize::try_from(options.limits.max_pending).unwrap_or(usize::MAX);
            let inflated_max = websocket::inflated_max(options.limits.max_payload as usize).max(backlog);
            let out = Arc::new(out.framed(framing));
            (Input::websocket(read, framing, inflated_max, Arc::clone(&out)), out)
        }
    };
    let mut handshake = Handshake::new(bus, label, input, out, timeout);
    handshake.authorized = is_solicited;
    handshake
}

/// A registered connection that carries no interest yet. Dropping it removes the connection.
pub(super) struct Pending {
    driver: LeafDriver,
    input: peer::Input,
}

/// Registers a connection, and closes an earlier one of the same server and account.
pub(super) fn register(
    service: &Arc<LeafService>,
    mut handshake: Handshake,
    agreed: Agreed,
    remote: Option<Arc<Remote>>,
) -> Result<Pending, HandshakeError> {
    let leaf = Arc::new(build(&service.bus, &handshake, agreed));
    limits::apply_limits(&service.bus, &leaf);
    let (earlier, outcome) = service.bus.add_leafnode(&leaf);
    if let Some(earlier) = earlier {
        let reason = CloseReason::DuplicateRemoteLeafnodeConnection;
        tracing::warn!(
            "{} - Replacing connection from same server (lid:{})",
            handshake.label(),
            earlier.link.id
        );
        earlier.refuse(reason.as_str(), reason);
        // Its interest holds the peer's loop detection subject, which must not be sent back.
        service.bus.detach(&earlier.link);
    }
    // The hub repeats a leafnode's lines on its routes with more tokens, and they must still fit there.
    handshake.input.limits.control_line_max /= 2;
    match outcome {
        Ok(()) => {
            Ok(Pending { driver: LeafDriver::new(Arc::clone(service), leaf, remote), input: handshake.input })
        }
        Err(NotRegistered::Full) => Err(handshake
            .refuse(error::ACCOUNT_CONNECTIONS_EXCEEDED, CloseReason::MaximumAccountConnectionsExceeded)),
        Err(NotRegistered::Leaving) => {
            handshake.out.finish(b"", CloseReason::ServerShutdown);
            Err(HandshakeError::Closed(CloseReason::ServerShutdown))
        }
    }
}

fn build(bus: &Bus, handshake: &Handshake, agreed: Agreed) -> Leaf {
    let Agreed { peer, binding, role, is_isolated, trusts_stamps, permissions, compression, opener, tls } =
        agreed;
    let account = Arc::clone(&binding.account);
    let mut leafnode = Leafnode::new(Arc::clone(&account), role, &peer.cluster, is_isolated);
    leafnode.stamp_name = match &opener {
        Opener::Peer { .. } => binding.verified_names().0.into(),
        Opener::Remote(address) => address.clone(),
    };
    leafnode.set_permissions(permissions);
    leafnode.set_remote_account(&peer.account);
    if let Some(user) = &binding.user {
        leafnode.set_user(user);
    }
    if let Some(permissions) = binding.permissions.as_ref().filter(|own| own.restricts_publishing()) {
        leafnode.set_restrictions(Arc::clone(permissions));
    }
    if let Some(limit) = binding.permissions.as_ref().and_then(|permissions| permissions.responses) {
        leafnode.set_responses(limit);
    }
    let mut agreement = Agreement::single(peer.id, peer.name);
    agreement.headers = peer.headers && !bus.options().listen.no_header_support;
    agreement.traces = agreement.headers && peer.protocol >= TRACING_PROTO;
    agreement.keeps_stamps = trusts_stamps;
    agreement.tls = tls.is_some();
    let mut link = Link::new(handshake.id, handshake.peer, Arc::clone(&handshake.out), agreement)
        .with_kind(Kind::Leafnode(leafnode));
    link.solicited = matches!(opener, Opener::Remote(_));
    *link.compression.get_mut() = compression;
    Leaf {
        link: Arc::new(link),
        account,
        binding: Mutex::new(Arc::new(binding)),
        opener,
        version: checks::printable(&peer.version).into(),
        tls,
        payload_max: AtomicUsize::new(0),
        has_new_limits: AtomicBool::new(true),
    }
}

impl Pending {
    pub(super) fn leaf(&self) -> &Arc<Leaf> {
        &self.driver.leaf
    }

    /// Announces this server's interest and starts the read loop.
    pub(super) fn start(self) -> JoinHandle<CloseReason> {
        let (service, leaf) = (Arc::clone(&self.driver.service), Arc::clone(self.leaf()));
        let link = &leaf.link;
        tracing::info!(
            "{} - Leafnode connection created for account: {}, server {}",
            label(link.id, link.peer),
            leaf.account.name(),
            quote(checks::printable(&link.agreement.peer_name).as_bytes())
        );
        service.bus.attach(link);
        service.notify(|observer| observer.leaf_connected(&leaf));
        Session::new(Arc::clone(&service.bus), Arc::clone(link), self.driver).spawn(self.input)
    }
}
