//! Details of a client that connected over WebSocket.

use std::net::IpAddr;

use config::Secret;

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
    /// First address of `X-Forwarded-For`. For display only.
    pub forwarded_for: Option<IpAddr>,
}
