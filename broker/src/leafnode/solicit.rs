//! The dialling side of the handshake: proxy, TLS, WebSocket, compression and CONNECT.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use config::options::{Compression, HandshakeFirst, HttpProxy, LeafUrl};
use protocol::client::encode;
use protocol::error::{self, CloseReason};
use protocol::info::{Info, LeafConnect};
use protocol::stamp::Login;
use protocol::websocket::client::Offer;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::time::{Instant, timeout};

use super::handshake::{SolicitStep, Soliciting};
use super::permissions::End;
use super::register::{self, Agreed, Peer, Pending};
use super::remote::Remote;
use super::settings::RemoteSettings;
use super::{LeafService, checks, credentials, label};
use crate::base::COMPATIBLE_VERSION;
use crate::bus::leafnodes::Opener;
use crate::bus::{Account, Binding, Role, extension};
use crate::peer::{Handshake, HandshakeError, TRACING_PROTO, dial};
use crate::transport::address::canonical;
use crate::transport::compression;
use crate::transport::stream::{ReadHalf, Socket, WriteHalf, split_tls};
use crate::transport::tls::{self, Connector, TlsError};
use crate::transport::tunnel::{self, ExchangeError};

/// The time for the hub to answer CONNECT. It may have to fetch an account or ask an auth callout service.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest INFO that may precede TLS.
const GREETING_BYTES_MAX: u64 = 64 * 1024;

/// An attempt to connect failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("TLS leafnode handshake error: {0}")]
    Tls(#[from] TlsError),
    #[error("proxy {0}: {1}")]
    Proxy(String, ExchangeError),
    #[error("WebSocket upgrade: {0}")]
    Upgrade(ExchangeError),
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error("no INFO within first_info_timeout ({0:?}); check the port, and handshake_first on both servers")]
    NoInfo(Duration),
    #[error("{}; use the port of the hub's leafnodes block", error::CONNECTED_TO_WRONG_PORT)]
    WrongPort,
    #[error("this remote requires TLS, but the hub does not offer it")]
    NoTls,
    #[error("{0}")]
    Login(String),
}

/// Dials one URL and registers the connection. Cancelling it leaves nothing behind.
pub(super) async fn connect(
    service: &Arc<LeafService>,
    remote: &Arc<Remote>,
    settings: &Arc<RemoteSettings>,
    url: &LeafUrl,
    cluster: &str,
) -> Result<Pending, DialError> {
    let account =
        service.auth.load_full().account(&settings.options.account).await.map_err(DialError::Login)?;
    let mut outgoing = Outgoing { service, remote, settings, url, account, tls: None, deflates: false };
    let (socket, peer) = outgoing.dial().await?;
    let (mut handshake, greeting) = outgoing.open(socket, peer).await?;
    let (info, level) = outgoing.log_in(&mut handshake, greeting, cluster).await?;
    let agreed = outgoing.agree(info, level);
    Ok(register::register(service, handshake, agreed, Some(Arc::clone(remote)))?)
}

struct Outgoing<'a> {
    service: &'a LeafService,
    remote: &'a Remote,
    settings: &'a Arc<RemoteSettings>,
    url: &'a LeafUrl,
    account: Arc<Account>,
    tls: Option<tls::Session>,
    /// WebSocket compression is in use, which excludes S2.
    deflates: bool,
}

impl Outgoing<'_> {
    /// Opens a byte stream to the hub, directly or through the proxy.
    async fn dial(&self) -> Result<(Socket, SocketAddr), DialError> {
        let (options, hub) = (&self.settings.options, &self.url.address);
        let limit = options.dial_timeout.unwrap_or(self.service.bus.options().leafnodes.dial_timeout);
        let limit = options.proxy.as_ref().and_then(|proxy| proxy.timeout).unwrap_or(limit);
        let first_hop = options.proxy.as_ref().map_or(hub, |proxy| &proxy.url);
        let stream = dial::connect_host(&first_hop.host, first_hop.port, limit).await?;
        let (peer, socket) = (canonical(stream.peer_addr()?), Socket::new(stream));
        match &options.proxy {
            None => Ok((socket, peer)),
            Some(proxy) => Ok((self.open_tunnel(proxy, socket, limit).await?, peer)),
        }
    }

    async fn open_tunnel(
        &self,
        proxy: &HttpProxy,
        mut socket: Socket,
        limit: Duration,
    ) -> Result<Socket, DialError> {
        let password = proxy.url.password.as_ref().map(|password| password.expose()).unwrap_or_default();
        let (login, hub) =
            (proxy.url.username.as_deref().map(|user| (user, password)), self.url.address.authority());
        let failed = |error| DialError::Proxy(proxy.url.authority(), error);
        let Some(connector) = &self.settings.proxy_connector else {
            within(limit, tunnel::open(&mut socket, &hub, login)).await.map_err(failed)?;
            return Ok(socket);
        };
        let (mut stream, _) = connector.connect(&proxy.url.host, socket).await?;
        within(limit, tunnel::open(&mut stream, &hub, login)).await.map_err(failed)?;
        Ok(tunnel::relay(stream)?)
    }

    /// Adds TLS and WebSocket as required, and reads the hub's first INFO.
    async fn open(&mut self, mut socket: Socket, peer: SocketAddr) -> Result<(Handshake, Info), DialError> {
        let (options, mut connector) = (&self.settings.options, self.remote.connector(self.settings));
        let (limit, mut greeting) = (options.first_info_timeout, None);
        if !self.url.is_websocket() && self.settings.tls.handshake_first == HandshakeFirst::Off {
            let info =
                timeout(limit, read_greeting(&mut socket)).await.map_err(|_| DialError::NoInfo(limit))??;
            match (&connector, info.tls_required) {
                (Some(_), false) => return Err(DialError::NoTls),
                (None, true) => connector = Some(self.remote.learn_tls(self.settings).await?),
                _ => {}
            }
            greeting = Some(info);
        }
        let mut halves = self.secure(socket, connector.as_deref()).await?;
        let mut framing = None;
        if self.url.is_websocket() {
            let offer = Offer {
                key: rand::random(),
                compression: options.ws_compression,
                no_masking: options.ws_no_masking,
            };
            let (authority, path) = (self.url.address.authority(), format!("{}/leafnode", self.url.path));
            let upgrade = tunnel::upgrade(&mut halves, offer, &authority, &path);
            framing = Some(within(limit, upgrade).await.map_err(DialError::Upgrade)?);
        }
        self.deflates = framing.is_some_and(|framing| framing.compression);
        let bus = &self.service.bus;
        let mut handshake = register::begin(bus, label(bus.next_id(), peer), halves, framing, true, limit);
        let greeting = match greeting {
            Some(greeting) => greeting,
            None => handshake.receive_info().await.map_err(|error| match error {
                HandshakeError::Timeout => DialError::NoInfo(limit),
                other => other.into(),
            })?,
        };
        if checks::is_leafnode_port(&greeting) {
            Ok((handshake, greeting))
        } else {
            Err(DialError::WrongPort)
        }
    }

    async fn secure(
        &mut self,
        socket: Socket,
        connector: Option<&Connector>,
    ) -> Result<(ReadHalf, WriteHalf), TlsError> {
        let Some(connector) = connector else { return Ok(socket.split()) };
        let (stream, session) = connector.connect(&self.url.address.host, socket).await?;
        self.tls = Some(session);
        Ok(split_tls(stream.into()))
    }

    /// Drives the state machine from the hub's first INFO. Returns the INFO that describes the hub, and the
    /// compression level.
    async fn log_in(
        &self,
        handshake: &mut Handshake,
        mut info: Info,
        cluster: &str,
    ) -> Result<(Info, Compression), DialError> {
        let options = &self.settings.options;
        let mut state = Soliciting::Opened((!self.deflates).then(|| options.compression.clone()));
        loop {
            let step = state.receive(&info, handshake.started.elapsed());
            match step.map_err(|(text, reason)| handshake.refuse(&text, reason))? {
                SolicitStep::Wait => {}
                SolicitStep::Compress(start) => {
                    // The hub only needs the mode, and has not seen any credentials yet.
                    let compression = compression::mode_name(start.announced).to_owned();
                    handshake.send(&encode::info(&Info {
                        client_id: handshake.id,
                        compression,
                        ..Info::default()
                    }));
                    handshake.start_compression(start.effort);
                    handshake.deadline = Instant::now() + CONFIRMATION_TIMEOUT;
                }
                SolicitStep::Connect(level) => {
                    handshake.send(&self.connect(&info, level, cluster).await?.encode());
                    handshake.deadline =
                        Instant::now() + CONFIRMATION_TIMEOUT.max(options.first_info_timeout);
                }
                SolicitStep::ConnectAndRegister(level) => {
                    handshake.send(&self.connect(&info, level, cluster).await?.encode());
                    return Ok((info, level));
                }
                SolicitStep::Register(level) => return Ok((info, level)),
            }
            info = handshake.receive_info().await?;
        }
    }

    async fn connect(
        &self,
        greeting: &Info,
        level: Compression,
        cluster: &str,
    ) -> Result<LeafConnect, DialError> {
        let (bus, remote) = (&self.service.bus, &self.settings.options);
        let credentials =
            credentials::present(remote, self.url, &greeting.nonce).await.map_err(DialError::Login)?;
        let (options, account) = (bus.options(), self.account.name());
        Ok(LeafConnect {
            version: COMPATIBLE_VERSION.to_owned(),
            server_id: bus.identity.id.clone(),
            domain: options.jetstream.domain.clone().unwrap_or_default(),
            name: bus.identity.name.clone(),
            is_hub: remote.hub,
            cluster: cluster.to_owned(),
            headers: greeting.headers && !options.listen.no_header_support,
            jetstream: options.jetstream.enabled
                && bus.accounts.entry(account).is_some_and(|entry| entry.spec.jetstream.is_some()),
            deny_pub: remote.deny_imports.clone(),
            isolate: remote.request_isolation,
            compress_mode: compression::mode_name(level).to_owned(),
            remote_account: account.to_owned(),
            protocol: TRACING_PROTO,
            myelin_extend: extension::is_wanted(&options),
            ..credentials
        })
    }

    fn agree(self, info: Info, level: Compression) -> Agreed {
        let (options, remote) = (self.service.bus.options(), &self.settings.options);
        let is_extended = self.remote.confirm(&self.service.bus, &info);
        Agreed {
            permissions: End { options: &options, account: &self.account, is_extended }.solicited(
                remote,
                &info.remote_account,
                &info,
            ),
            role: if remote.hub { Role::Hub } else { Role::Spoke },
            is_isolated: options.leafnodes.isolate || remote.isolate,
            trusts_stamps: remote.trust_stamps,
            peer: Peer {
                name: if info.server_name.is_empty() { info.server_id.clone() } else { info.server_name },
                id: info.server_id,
                version: info.version,
                cluster: info.cluster,
                account: info.remote_account,
                headers: info.headers,
                protocol: info.proto,
            },
            binding: Binding {
                account: self.account,
                user: None,
                permissions: None,
                responses: None,
                proxy: None,
                expires: None,
                jwt: None,
                login: Login::None,
                token_subject: None,
                stamp: OnceLock::new(),
            },
            compression: level,
            opener: Opener::Remote(remote.urls[0].address.authority().into()),
            tls: self.tls,
        }
    }
}

/// Reads the INFO that decides about TLS. Bytes after it stay in the socket.
async fn read_greeting(socket: &mut Socket) -> Result<Info, DialError> {
    let (mut reader, mut line) = (BufReader::new((&mut *socket).take(GREETING_BYTES_MAX)), Vec::new());
    if reader.read_until(b'\n', &mut line).await? == 0 {
        return Err(io::Error::other(HandshakeError::Closed(CloseReason::ClientClosed)).into());
    }
    let rest = reader.buffer().to_vec();
    socket.unread(&rest);
    let info = line.strip_prefix(b"INFO ").and_then(|json| serde_json::from_slice(json).ok());
    info.filter(checks::is_leafnode_port).ok_or(DialError::WrongPort)
}

async fn within<T>(
    limit: Duration,
    exchange: impl Future<Output = Result<T, ExchangeError>>,
) -> Result<T, ExchangeError> {
    timeout(limit, exchange).await.map_err(io::Error::from)?
}
