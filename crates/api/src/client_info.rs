//! The description of a client, in events and advisories.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::duration::nanos;
use crate::optional::is_zero;
use crate::time::Time;

/// A client as events describe it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields are the reference's names and say what they are")]
pub struct ClientInfo {
    #[serde(skip_serializing_if = "is_zero")]
    pub start: Time,
    #[serde(skip_serializing_if = "is_zero")]
    pub host: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub id: u64,
    #[serde(rename = "acc", skip_serializing_if = "is_zero")]
    pub account: String,
    #[serde(rename = "svc", skip_serializing_if = "is_zero")]
    pub service: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub user: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub lang: String,
    #[serde(rename = "ver", skip_serializing_if = "is_zero")]
    pub version: String,
    #[serde(with = "nanos", skip_serializing_if = "is_zero")]
    pub rtt: Duration,
    #[serde(skip_serializing_if = "is_zero")]
    pub server: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub cluster: String,
    #[serde(rename = "alts", skip_serializing_if = "is_zero")]
    pub alternates: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub stop: Time,
    #[serde(skip_serializing_if = "is_zero")]
    pub jwt: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub issuer_key: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub name_tag: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub tags: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub kind: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub client_type: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub client_id: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub nonce: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub reply: String,
}
