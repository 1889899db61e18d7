//! The JSON document of a trace, as nats-server defines it.

use std::collections::BTreeMap;

use api::Time;
use api::event::ServerInfo;
use serde::Serialize;

use crate::bus::{Kind, Link};

/// `kind` of a client connection.
pub(super) const CLIENT: u8 = 0;

/// `kind` of a connection to another server.
pub(super) fn kind_of(link: &Link) -> u8 {
    match link.kind {
        Kind::Route => 1,
        Kind::Gateway(_) => 2,
        Kind::Leafnode(_) => 4,
    }
}

/// One server's part of a trace.
#[derive(Debug, Default, Serialize)]
pub(super) struct Document {
    pub(super) server: ServerInfo,
    pub(super) request: Request,
    /// Number of peers that send a document too.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) hops: u32,
    /// The ingress comes first.
    pub(super) events: Vec<Event>,
}

/// The message as it arrived.
#[derive(Debug, Default, Serialize)]
pub(super) struct Request {
    pub(super) header: BTreeMap<String, Vec<String>>,
    #[serde(rename = "msgsize")]
    pub(super) size: usize,
}

#[derive(Debug, Serialize)]
pub(super) struct Event {
    #[serde(flatten)]
    pub(super) step: Step,
    #[serde(rename = "ts")]
    pub(super) time: Time,
}

#[derive(Debug, Serialize)]
#[serde(tag = "type")]
pub(super) enum Step {
    #[serde(rename = "in")]
    Ingress {
        kind: u8,
        cid: u64,
        #[serde(skip_serializing_if = "String::is_empty")]
        name: String,
        #[serde(rename = "acc")]
        account: String,
        #[serde(rename = "subj")]
        subject: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        error: String,
    },
    #[serde(rename = "sm")]
    Mapping { to: String },
    #[serde(rename = "se")]
    StreamExport {
        #[serde(rename = "acc")]
        account: String,
        to: String,
    },
    #[serde(rename = "si")]
    ServiceImport {
        #[serde(rename = "acc")]
        account: String,
        from: String,
        to: String,
    },
    #[serde(rename = "js")]
    Stream {
        stream: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        subject: String,
        #[serde(rename = "nointerest", skip_serializing_if = "is_zero")]
        no_interest: bool,
        #[serde(skip_serializing_if = "String::is_empty")]
        error: String,
    },
    #[serde(rename = "eg")]
    Egress(Egress),
}

/// Delivery to a client or a peer.
#[derive(Debug, Default, Serialize)]
pub(super) struct Egress {
    pub(super) kind: u8,
    pub(super) cid: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) hop: String,
    /// Only if it differs from the ingress account.
    #[serde(rename = "acc", skip_serializing_if = "String::is_empty")]
    pub(super) account: String,
    #[serde(rename = "sub", skip_serializing_if = "String::is_empty")]
    pub(super) subscription: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) queue: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) error: String,
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The length of a value's JSON.
pub(super) fn json_len(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}
