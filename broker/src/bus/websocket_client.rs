//! Details of a client that connected over WebSocket.

use std::net::{IpAddr, SocketAddr};

use config::Secret;
use protocol::websocket::upgrade::Framing;

use crate::transport::stream::{ReadHalf, WriteHalf};
use crate::transport::tls::Session;

/// A connection of the WebSocket listener whose upgrade is done.
#[derive(Debug)]
pub struct Upgraded {
    /// The connection ID.
    pub id: u64,
    /// The peer's address.
    pub peer: SocketAddr,
    /// The read side, below the framing.
    pub read: ReadHalf,
    /// The write side, below the framing.
    pub write: WriteHalf,
    /// The TLS session, if any.
    pub tls: Option<Session>,
    /// The negotiated framing.
    pub framing: Framing,
    /// Values from the request.
    pub details: WebSocketClient,
}

/// Values from a client's WebSocket upgrade request.
#[derive(Debug, Clone, Default)]
pub struct WebSocketClient {
    /// Value of the cookie that `jwt_cookie` names.
    pub jwt_cookie: Option<Secret>,
    /// Value of the cookie that `user_cookie` names.
    pub user_cookie: Option<String>,
    /// Value of the cookie that `pass_cookie` names.
    pub pass_cookie: Option<Secret>,
    /// Value of the cookie that `token_cookie` names.
    pub token_cookie: Option<Secret>,
    /// The origin of a page that is neither the listener's own nor in `allowed_origins`. Its cookies are left out.
    pub foreign_origin: Option<String>,
    /// The address in `X-Forwarded-For`. For display only.
    pub forwarded_for: Option<IpAddr>,
}
