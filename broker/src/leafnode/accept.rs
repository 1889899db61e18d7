//! The accepting side of the handshake: INFO, TLS, compression, CONNECT and authentication.

use std::net::SocketAddr;
use std::sync::Arc;

use config::options::{Compression, HandshakeFirst, LeafCompression, Options};
use protocol::client::encode;
use protocol::error::{self, CloseReason};
use protocol::info::{ConnectOptions, Info, LeafConnect};
use tokio::net::{TcpListener, TcpStream};

use super::handshake::{AcceptStep, Accepting};
use super::permissions::{self, End};
use super::register::{self, Agreed, Peer};
use super::{LeafService, checks, connection_type, info, label, reload};
use crate::auth::{Attempt, Library, Refusal};
use crate::base::convert::now;
use crate::base::descriptors::Listener;
use crate::bus::client_snapshot::Snapshot;
use crate::bus::leafnodes::{KIND, Opener};
use crate::bus::{Binding, Nonce, Presented, Role, Upgraded, WebSocketClient, extension};
use crate::peer::{Handshake, HandshakeError};
use crate::transport::stream::{ReadHalf, Socket, WriteHalf, split_tls};
use crate::transport::tls::{self, TlsError};
use crate::transport::{address, compression};

/// A connection that has not received INFO yet.
pub(super) enum Arrival {
    Tcp(TcpStream),
    WebSocket(Box<Upgraded>),
}

/// Accepts leafnodes until the task is aborted.
pub(super) async fn listen(service: Arc<LeafService>, listener: TcpListener) {
    loop {
        let (stream, peer) = address::accept(&listener, Listener::Leafnode).await;
        // Small messages must not wait for the kernel to collect more.
        let _ = stream.set_nodelay(true);
        spawn(&service, peer, Arrival::Tcp(stream));
    }
}

/// Runs the handshake in a task of its own. The session runs in another, so the handshake's memory is freed.
pub(super) fn spawn(service: &Arc<LeafService>, peer: SocketAddr, arrival: Arrival) {
    let Ok(permit) = Arc::clone(&service.handshakes).try_acquire_owned() else {
        return tracing::warn!("{peer} - Leafnode connection closed: too many handshakes in progress");
    };
    let id = match &arrival {
        Arrival::Tcp(_) => service.bus.next_id(),
        Arrival::WebSocket(upgraded) => upgraded.id,
    };
    let (service, options) = (Arc::clone(service), service.bus.options());
    let mode = options.leafnodes.compression.mode;
    let mut incoming =
        Incoming { service, options, id, peer, nonce: Nonce::random(), mode, tls: None, cookies: None };
    tokio::spawn(async move {
        incoming.run(arrival).await;
        drop(permit);
    });
}

struct Incoming {
    service: Arc<LeafService>,
    /// The options at the start. A reload must not change a compression mode that was already announced.
    options: Arc<Options>,
    id: u64,
    peer: SocketAddr,
    nonce: Nonce,
    /// The compression mode that INFO announces.
    mode: Compression,
    tls: Option<tls::Session>,
    /// Set for a WebSocket connection.
    cookies: Option<WebSocketClient>,
}

impl Incoming {
    async fn run(&mut self, arrival: Arrival) {
        let label = label(self.id, self.peer);
        let handshake = match arrival {
            Arrival::WebSocket(upgraded) => self.open_websocket(*upgraded),
            Arrival::Tcp(stream) => match self.open(Socket::new(stream)).await {
                Ok(handshake) => handshake,
                Err(error) if error.is_noise() || matches!(error, TlsError::Eof) => {
                    return tracing::debug!("{label} - TLS leafnode handshake error: {error}");
                }
                Err(error) => return tracing::error!("{label} - TLS leafnode handshake error: {error}"),
            },
        };
        let out = Arc::clone(&handshake.out);
        let Err(error) = self.log_in(handshake).await else { return };
        out.finish(b"", CloseReason::ClientClosed);
        match error {
            // Typical of port scans and probes.
            HandshakeError::Closed(CloseReason::ClientClosed | CloseReason::ReadError) => {
                tracing::debug!("{label} - Leafnode connection closed before CONNECT");
            }
            HandshakeError::Closed(reason) => {
                tracing::info!("{label} - Leafnode connection closed: {reason}")
            }
            HandshakeError::Peer(text) => {
                tracing::error!("{label} - Leafnode Error {}", checks::printable(&text))
            }
            HandshakeError::Timeout | HandshakeError::Refused(_) => {
                let reason = out.close_reason().unwrap_or(CloseReason::ClientClosed);
                tracing::info!("{label} - Leafnode connection closed: {reason}");
            }
        }
    }

    /// Sends INFO and starts TLS, in the configured order.
    async fn open(&mut self, mut socket: Socket) -> Result<Handshake, TlsError> {
        let settings = self.service.settings();
        let (Some(acceptor), Some(tls)) = (&settings.acceptor, &self.options.leafnodes.tls) else {
            return Ok(self.begin(socket.split(), None, true));
        };
        let is_tls_first = match tls.handshake_first {
            HandshakeFirst::Off => false,
            HandshakeFirst::On => true,
            HandshakeFirst::Auto(wait) => socket.sniff(wait).await.is_some(),
        };
        if !is_tls_first {
            socket.write_all(&self.greeting(self.mode)).await?;
        }
        if !acceptor.admit() {
            return Err(TlsError::Throttled);
        }
        let (stream, session) = acceptor.accept(socket).await?;
        self.tls = Some(session);
        Ok(self.begin(split_tls(stream.into()), None, is_tls_first))
    }

    fn open_websocket(&mut self, upgraded: Upgraded) -> Handshake {
        (self.tls, self.cookies) = (upgraded.tls, Some(upgraded.details));
        if upgraded.framing.compression {
            self.mode = Compression::NotSupported;
        }
        self.begin((upgraded.read, upgraded.write), Some(upgraded.framing), true)
    }

    fn begin(
        &self,
        halves: (ReadHalf, WriteHalf),
        framing: Option<protocol::websocket::upgrade::Framing>,
        sends_info: bool,
    ) -> Handshake {
        let (label, timeout) = (label(self.id, self.peer), self.options.leafnodes.auth_timeout());
        let handshake = register::begin(&self.service.bus, label, halves, framing, false, timeout);
        if sends_info {
            handshake.send(&self.greeting(self.mode));
        }
        handshake
    }

    fn greeting(&self, mode: Compression) -> Vec<u8> {
        let compression = if mode == Compression::NotSupported { "" } else { compression::mode_name(mode) };
        let (nonce, compression) = (self.nonce.to_string(), compression.to_owned());
        info::greeting(Info { client_id: self.id, nonce, compression, ..info::common(&self.service) })
    }

    /// Drives the state machine until it yields the JSON of CONNECT.
    async fn receive_connect(
        &self,
        handshake: &mut Handshake,
        state: &mut Accepting,
    ) -> Result<Vec<u8>, HandshakeError> {
        loop {
            let op = handshake.receive().await?;
            let step = state.receive(op, handshake.started.elapsed());
            match step.map_err(|(text, reason)| handshake.refuse(&text, reason))? {
                AcceptStep::Wait => {}
                AcceptStep::Compress(start) => {
                    handshake.start_compression(start.effort);
                    // Room for CONNECT. Otherwise a few bytes could claim a block of 4 MiB.
                    handshake.input.read.limit_s2_blocks(Some(2 * handshake.input.limits.control_line_max));
                    handshake.send(&self.greeting(start.announced));
                }
                AcceptStep::Authenticate(json) => return Ok(json),
            }
        }
    }

    async fn log_in(&mut self, mut handshake: Handshake) -> Result<(), HandshakeError> {
        let own = LeafCompression { mode: self.mode, ..self.options.leafnodes.compression.clone() };
        let mut state = Accepting::Greeted(own);
        let json = self.receive_connect(&mut handshake, &mut state).await?;
        let common: ConnectOptions = handshake.decode(&json)?;
        checks::check_kind(&common).map_err(|(text, reason)| handshake.refuse(&text, reason))?;
        let connect: LeafConnect = handshake.decode(&json)?;
        let (attempt, auth) = (self.attempt(&common), self.service.auth.load_full());
        let binding = match auth.authenticate(&attempt).await {
            Ok(grant) => grant.into_binding(),
            Err(refusal) => return Err(self.refuse_login(&handshake, &attempt, &refusal)),
        };
        let own_cluster = info::cluster_name(&self.service.bus);
        let level = state
            .finish(&connect, &own_cluster, self.options.leafnodes.min_version)
            .map_err(|(text, reason)| handshake.refuse(&text, reason))?;
        handshake.input.read.limit_s2_blocks(None);
        let agreed = self.agree(connect, binding, level, attempt.credentials);
        let pending = register::register(&self.service, handshake, agreed, None)?;
        // A reload or an account update during the handshake has missed this connection.
        reload::catch_up(&self.service, pending.leaf(), &self.options, &auth).await;
        if let Some(reason) = pending.leaf().link.out.close_reason() {
            return Err(HandshakeError::Closed(reason));
        }
        pending.leaf().link.out.append(&self.confirmation(&pending.leaf().binding()));
        pending.start();
        Ok(())
    }

    fn attempt(&self, connect: &ConnectOptions) -> Attempt {
        let mut credentials = Presented::from_connect(connect);
        self.cookies.iter().for_each(|cookies| credentials.add_cookies(cookies));
        Attempt {
            id: self.id,
            connection_type: connection_type(self.cookies.is_some()),
            peer: self.peer,
            tls: self.tls.clone(),
            nonce: self.nonce,
            credentials: Arc::new(credentials),
            library: Library {
                name: connect.name.clone(),
                version: connect.version.clone(),
                protocol: connect.protocol,
                ..Library::default()
            },
        }
    }

    fn refuse_login(&self, handshake: &Handshake, attempt: &Attempt, refusal: &Refusal) -> HandshakeError {
        let (text, reason) = refusal.outcome();
        let snapshot = Snapshot {
            kind: KIND,
            cid: self.id,
            peer: self.peer,
            start: now(),
            last_activity: now(),
            stop: Some(now()),
            reason: reason.as_str(),
            name: checks::printable(attempt.library.name.as_deref().unwrap_or_default()),
            user: checks::printable(attempt.credentials.user().unwrap_or_default()),
            ..Snapshot::default()
        };
        tracing::error!("{} - {refusal} - User {:?}", handshake.label(), snapshot.user);
        if text == error::AUTHORIZATION_VIOLATION {
            self.service.notify(|observer| observer.leaf_auth_failed(&snapshot, refusal));
        }
        self.service.bus.closed.keep(snapshot);
        handshake.out.finish(&encode::err(text), reason);
        HandshakeError::Refused(text.to_owned())
    }

    /// The INFO that tells the peer its account and permissions.
    fn confirmation(&self, binding: &Binding) -> Vec<u8> {
        let user = binding.permissions.as_deref();
        encode::info(&Info {
            client_id: self.id,
            connect_info: true,
            remote_account: binding.account.name().to_owned(),
            acc_is_sys: binding.account.is_system(),
            import: user.and_then(|user| permissions::to_wire(&user.subscribe, false)),
            export: user.and_then(|user| permissions::to_wire(&user.publish, user.responses.is_some())),
            ..info::common(&self.service)
        })
    }

    fn agree(
        &mut self,
        connect: LeafConnect,
        binding: Binding,
        level: Compression,
        credentials: Arc<Presented>,
    ) -> Agreed {
        let options = &self.options;
        let is_extended = connect.myelin_extend
            && extension::is_offered(options)
            && options.jetstream.domain.as_deref().unwrap_or_default() == connect.domain;
        let end = End { options, account: &binding.account, is_extended };
        Agreed {
            permissions: end.accepted(binding.permissions.as_deref(), &connect),
            role: if connect.is_hub { Role::Spoke } else { Role::Hub },
            is_isolated: options.leafnodes.isolate || connect.isolate,
            trusts_stamps: false,
            peer: Peer {
                id: connect.server_id,
                name: connect.name,
                version: connect.version,
                cluster: connect.cluster,
                account: connect.remote_account,
                headers: connect.headers,
                protocol: connect.protocol,
            },
            binding,
            compression: level,
            opener: Opener::Peer { nonce: self.nonce, credentials },
            tls: self.tls.take(),
        }
    }
}
