//! The request and response of an auth callout.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::json::is_default;
use crate::{Body, Claims, Issues, KeyKind};

/// The server that asks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerId {
    /// Server name.
    pub name: String,
    /// Listen host.
    pub host: String,
    /// Public server key.
    pub id: String,
    /// Server version.
    #[serde(skip_serializing_if = "is_default")]
    pub version: String,
    /// Cluster name.
    #[serde(skip_serializing_if = "is_default")]
    pub cluster: String,
    /// Server tags.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
    /// The public curve key to which the response may be encrypted.
    #[serde(skip_serializing_if = "is_default")]
    pub xkey: String,
}

/// The server's view of the connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientInformation {
    /// Remote address.
    #[serde(skip_serializing_if = "is_default")]
    pub host: String,
    /// Connection ID.
    #[serde(skip_serializing_if = "is_default")]
    pub id: u64,
    /// The claimed user.
    #[serde(skip_serializing_if = "is_default")]
    pub user: String,
    /// Connection name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Tags in the user JWT.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
    /// Name in the user JWT.
    #[serde(skip_serializing_if = "is_default")]
    pub name_tag: String,
    /// `Client` or `Leafnode`.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: String,
    /// `nats`, `websocket` or `mqtt`.
    #[serde(rename = "type", skip_serializing_if = "is_default")]
    pub client_type: String,
    /// MQTT client ID.
    #[serde(skip_serializing_if = "is_default")]
    pub mqtt_id: String,
    /// The nonce that the client signed.
    #[serde(skip_serializing_if = "is_default")]
    pub nonce: String,
}

/// Fields of the client's CONNECT. `Debug` omits the credentials.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectOptions {
    /// User JWT.
    #[serde(skip_serializing_if = "is_default")]
    pub jwt: String,
    /// Public user key.
    #[serde(skip_serializing_if = "is_default")]
    pub nkey: String,
    /// Signature of the nonce.
    #[serde(skip_serializing_if = "is_default")]
    pub sig: String,
    /// Token.
    #[serde(skip_serializing_if = "is_default")]
    pub auth_token: String,
    /// User name.
    #[serde(skip_serializing_if = "is_default")]
    pub user: String,
    /// Password.
    #[serde(skip_serializing_if = "is_default")]
    pub pass: String,
    /// Connection name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Language of the client library.
    #[serde(skip_serializing_if = "is_default")]
    pub lang: String,
    /// Version of the client library.
    #[serde(skip_serializing_if = "is_default")]
    pub version: String,
    /// Protocol level.
    pub protocol: i64,
}

impl fmt::Debug for ConnectOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectOptions").field("user", &self.user).finish_non_exhaustive()
    }
}

/// The client's TLS session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientTls {
    /// Protocol version, such as `1.3`.
    #[serde(skip_serializing_if = "is_default")]
    pub version: String,
    /// Cipher suite.
    #[serde(skip_serializing_if = "is_default")]
    pub cipher: String,
    /// Unverified certificates, in PEM.
    #[serde(skip_serializing_if = "is_default")]
    pub certs: Vec<String>,
    /// Verified chains, in PEM.
    #[serde(skip_serializing_if = "is_default")]
    pub verified_chains: Vec<Vec<String>>,
}

/// The `nats` object of a callout request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthorizationRequest {
    /// The server.
    pub server_id: ServerId,
    /// A one-time public user key, which must be the subject of the response.
    pub user_nkey: String,
    /// The connection.
    pub client_info: ClientInformation,
    /// The client's CONNECT.
    pub connect_opts: ConnectOptions,
    /// The TLS session, if any.
    #[serde(skip_serializing_if = "is_default")]
    pub client_tls: Option<ClientTls>,
    /// A random value.
    #[serde(skip_serializing_if = "is_default")]
    pub request_nonce: String,
    /// Labels.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
}

impl Body for AuthorizationRequest {
    const TYPE: &'static str = "authorization_request";
    const ISSUERS: &'static [KeyKind] = &[KeyKind::Server];
    const SUBJECT: Option<KeyKind> = None;

    fn check(claims: &Claims<Self>, issues: &mut Issues) {
        issues.check_key("user_nkey", &claims.nats.user_nkey, KeyKind::User);
    }
}

/// The `nats` object of a callout response. It has either `jwt` or `error`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthorizationResponse {
    /// A user JWT for the request's `user_nkey`.
    #[serde(skip_serializing_if = "is_default")]
    pub jwt: String,
    /// The reason for a refusal.
    #[serde(skip_serializing_if = "is_default")]
    pub error: String,
    /// The callout account, if a signing key signed the response.
    #[serde(skip_serializing_if = "is_default")]
    pub issuer_account: String,
    /// Labels.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
}

impl Body for AuthorizationResponse {
    const TYPE: &'static str = "authorization_response";
    const ISSUERS: &'static [KeyKind] = &[KeyKind::Account];
    const SUBJECT: Option<KeyKind> = None;

    fn check(claims: &Claims<Self>, issues: &mut Issues) {
        issues.check_key("subject", &claims.subject, KeyKind::User);
        issues.check_key("audience", &claims.audience, KeyKind::Server);
        if claims.nats.jwt.is_empty() == claims.nats.error.is_empty() {
            issues.error("an authorization response needs either jwt or error");
        }
        issues.check_optional_key("issuer_account", &claims.nats.issuer_account, KeyKind::Account);
    }
}
