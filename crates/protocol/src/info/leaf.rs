//! The CONNECT of a leafnode.

use serde::{Deserialize, Serialize};

use super::{is_default, is_false};

/// The fields that a server sends when it dials a hub. Not `Debug`, because it holds credentials.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(clippy::struct_excessive_bools, reason = "each is a field of the document")]
pub struct LeafConnect {
    /// The nats-server version that the sender is compatible with.
    #[serde(skip_serializing_if = "is_default")]
    pub version: String,
    /// A public user key.
    #[serde(skip_serializing_if = "is_default")]
    pub nkey: String,
    /// A user JWT.
    #[serde(skip_serializing_if = "is_default")]
    pub jwt: String,
    /// The signature of the nonce.
    #[serde(skip_serializing_if = "is_default")]
    pub sig: String,
    /// A user name.
    #[serde(skip_serializing_if = "is_default")]
    pub user: String,
    /// A password.
    #[serde(skip_serializing_if = "is_default")]
    pub pass: String,
    /// A token.
    #[serde(skip_serializing_if = "is_default")]
    pub auth_token: String,
    /// The sender's server ID.
    #[serde(skip_serializing_if = "is_default")]
    pub server_id: String,
    /// The sender's JetStream domain.
    #[serde(skip_serializing_if = "is_default")]
    pub domain: String,
    /// The sender's server name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// The sender is the hub, although it dials.
    #[serde(skip_serializing_if = "is_false")]
    pub is_hub: bool,
    /// The sender's cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub cluster: String,
    /// The sender supports headers.
    #[serde(skip_serializing_if = "is_false")]
    pub headers: bool,
    /// The sender's account has JetStream.
    #[serde(skip_serializing_if = "is_false")]
    pub jetstream: bool,
    /// Subjects that must not be sent to the sender.
    #[serde(skip_serializing_if = "is_default")]
    pub deny_pub: Vec<String>,
    /// The sender wants no interest of other leafnodes.
    #[serde(skip_serializing_if = "is_false")]
    pub isolate: bool,
    /// The negotiated compression.
    #[serde(skip_serializing_if = "is_default")]
    pub compress_mode: String,
    /// The sender's account.
    #[serde(skip_serializing_if = "is_default")]
    pub remote_account: String,
    /// The version of the protocol between servers.
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: i32,
    /// The sender wants to extend the hub's JetStream domain. A Myelin extension.
    #[serde(skip_serializing_if = "is_false")]
    pub myelin_extend: bool,
}

impl LeafConnect {
    /// The CONNECT line.
    pub fn encode(&self) -> Vec<u8> {
        let mut line = b"CONNECT ".to_vec();
        crate::json::append(&mut line, self);
        line.extend_from_slice(b"\r\n");
        line
    }
}
