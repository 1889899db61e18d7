//! The JSON document of a trace, as nats-server defines it.

use std::collections::BTreeMap;

use api::Time;
use api::event::ServerInfo;
use serde::Serialize;

use crate::bus::{Kind, Link};

/// `kind` of a client connection.
pub(in crate::bus) const CLIENT: u8 = 0;

/// `kind` of a connection to another server.
pub(in crate::bus) fn kind_of(link: &Link) -> u8 {
    match link.kind {
        Kind::Route => 1,
        Kind::Gateway(_) => 2,
        Kind::Leafnode(_) => 4,
    }
}

/// One server's part of a trace.
#[derive(Debug, Default, Serialize)]
pub(in crate::bus) struct Document {
    pub(in crate::bus) server: ServerInfo,
    pub(in crate::bus) request: Request,
    /// Number of peers that send a document too.
    #[serde(skip_serializing_if = "is_zero")]
    pub(in crate::bus) hops: u32,
    /// The ingress comes first.
    pub(in crate::bus) events: Vec<Event>,
}

/// The message as it arrived.
#[derive(Debug, Default, Serialize)]
pub(in crate::bus) struct Request {
    pub(in crate::bus) header: BTreeMap<String, Vec<String>>,
    #[serde(rename = "msgsize")]
    pub(in crate::bus) size: usize,
}

#[derive(Debug, Serialize)]
pub(in crate::bus) struct Event {
    #[serde(flatten)]
    pub(in crate::bus) step: Step,
    #[serde(rename = "ts")]
    pub(in crate::bus) time: Time,
}

#[derive(Debug, Serialize)]
#[serde(tag = "type")]
pub(in crate::bus) enum Step {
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
pub(in crate::bus) struct Egress {
    pub(in crate::bus) kind: u8,
    pub(in crate::bus) cid: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(in crate::bus) name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(in crate::bus) hop: String,
    /// Only if it differs from the ingress account.
    #[serde(rename = "acc", skip_serializing_if = "String::is_empty")]
    pub(in crate::bus) account: String,
    #[serde(rename = "sub", skip_serializing_if = "String::is_empty")]
    pub(in crate::bus) subscription: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(in crate::bus) queue: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(in crate::bus) error: String,
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The length of a value's JSON.
pub(in crate::bus) fn json_len(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}
