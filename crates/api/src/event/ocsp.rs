//! Events about peers that fail an OCSP check.

use serde::{Deserialize, Serialize};

use super::ServerInfo;
use crate::optional::is_zero;
use crate::time::Time;

/// `type` of the [`OcspPeerEvent`] about a rejected connection.
pub const OCSP_PEER_REJECT_TYPE: &str = "io.nats.server.advisory.v1.ocsp_peer_reject";
/// `type` of the [`OcspPeerEvent`] about the certificate that caused a rejection.
pub const OCSP_PEER_LINK_INVALID_TYPE: &str = "io.nats.server.advisory.v1.ocsp_peer_link_invalid";

/// A certificate in an event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CertInfo {
    /// The subject in RFC 2253 form.
    #[serde(skip_serializing_if = "is_zero")]
    pub subject: String,
    /// The issuer in RFC 2253 form.
    #[serde(skip_serializing_if = "is_zero")]
    pub issuer: String,
    /// Base64 of the certificate's SHA-256 hash.
    pub fingerprint: String,
    /// Base64 of the DER certificate.
    pub raw: String,
}

/// A peer failed an OCSP check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OcspPeerEvent {
    /// [`OCSP_PEER_REJECT_TYPE`] or [`OCSP_PEER_LINK_INVALID_TYPE`].
    #[serde(rename = "type")]
    pub event_type: String,
    /// A unique id.
    pub id: String,
    /// When the event was sent.
    pub timestamp: Time,
    /// The kind of connection. Only in a reject event.
    #[serde(skip_serializing_if = "is_zero")]
    pub kind: String,
    /// The certificate that failed. Only in a link event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<CertInfo>,
    /// The peer's own certificate.
    pub peer: CertInfo,
    /// The server that rejected the peer.
    pub server: ServerInfo,
    /// The cause.
    pub reason: String,
}
