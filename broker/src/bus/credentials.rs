//! Credentials that a client presented. They are kept so that a reload can check them again.

use std::sync::Arc;

use config::Secret;
use protocol::info::ConnectOptions;

use super::websocket_client::WebSocketClient;

/// Credentials from CONNECT or from WebSocket cookies.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Presented {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
    pub(crate) token: Option<Secret>,
    pub(crate) nkey: Option<String>,
    /// A secret until it is known not to be a bearer token.
    pub(crate) jwt: Option<Secret>,
    /// The user's signature of the nonce.
    pub(crate) signature: Option<String>,
    /// A proxy's signature of the nonce.
    pub(crate) proxy_signature: Option<String>,
}

impl std::fmt::Debug for Presented {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Presented").field("user", &self.user()).finish_non_exhaustive()
    }
}

impl Presented {
    /// The credentials in a CONNECT.
    pub fn from_connect(connect: &ConnectOptions) -> Self {
        let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        Self {
            user: given(&connect.user),
            password: given(&connect.pass).map(Secret::new),
            token: given(&connect.auth_token).map(Secret::new),
            nkey: given(&connect.nkey),
            jwt: given(&connect.jwt).map(Secret::new),
            signature: given(&connect.sig),
            proxy_signature: given(&connect.proxy_sig),
        }
    }

    /// Takes the credentials that CONNECT lacks from the cookies of a WebSocket client.
    pub fn add_cookies(&mut self, cookies: &WebSocketClient) {
        let given = |cookie: &Option<Secret>| cookie.clone().filter(|value| !value.is_empty());
        self.user = self.user.take().or_else(|| cookies.user_cookie.clone().filter(|name| !name.is_empty()));
        self.password = self.password.take().or_else(|| given(&cookies.pass_cookie));
        self.token = self.token.take().or_else(|| given(&cookies.token_cookie));
        self.jwt = self.jwt.take().or_else(|| given(&cookies.jwt_cookie));
    }

    /// Whether there is no user name, password or token.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.user.is_none() && self.password.is_none() && self.token.is_none()
    }

    /// The nkey or user name that the client claims, for logs and events.
    pub fn user(&self) -> Option<&str> {
        // A leafnode sends its token as the user name too.
        let user = self.user.as_deref().filter(|user| self.token.as_ref().map(Secret::expose) != Some(user));
        // A seed that was sent by mistake must not be shown.
        self.nkey.as_deref().filter(|key| key.starts_with('U')).or(user)
    }
}

/// The user JWT by which a connection was admitted.
#[derive(Debug)]
pub struct UserJwt {
    /// The user's claims, before any signing key scope is applied.
    pub claims: Arc<jwt::UserClaims>,
    /// The account claims that they were checked against. `None` outside of operator mode.
    pub account_claims: Option<Arc<jwt::AccountClaims>>,
    /// Whether an auth callout service issued the JWT.
    pub is_from_callout: bool,
    /// The user's limit on the size of a message.
    pub payload_max: Option<usize>,
    /// The user's limit on subscriptions.
    pub subscriptions_max: Option<u32>,
    /// The details that monitoring shows.
    pub profile: Arc<Profile>,
}

/// Public details of a JWT login, for monitoring and events.
#[derive(Debug, Default)]
pub struct Profile {
    /// The encoded JWT. Empty for a bearer token, which is a secret.
    pub jwt: String,
    /// The key that signed it.
    pub issuer_key: String,
    /// The `name` claim of the user.
    pub user_name: String,
    /// The `name` claim of the account.
    pub account_name: String,
    /// The user's tags.
    pub tags: Vec<String>,
}
