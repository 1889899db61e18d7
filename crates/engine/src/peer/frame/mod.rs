//! The protocol between JetStream servers.
//!
//! A frame is a fixed header, a JSON body and binary data. Raft batches have data only. Numbers are
//! little-endian. The header and [`Hello`] keep their form in all versions, so that any two servers can
//! compare their version ranges.
//!
//! | Bytes | Field |
//! |---|---|
//! | 1 | protocol version |
//! | 8 | cluster id |
//! | 4 | sender's node |
//! | 8 | sender's synced WAL position |
//! | 4 | length of the body |

mod backup;
mod link;
mod meta;
mod stream;

use std::sync::Arc;

use api::ApiError;
use api::jetstream::stream::StreamInfo;
use bytes::{Buf, BufMut, Bytes};
use jetstream::Feature;
use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

pub(crate) use self::backup::*;
use crate::base::host::Lane;
use crate::catalogue::META_GROUP;
use crate::peer::request::Itinerary;
pub(crate) use link::*;
pub(crate) use meta::*;
pub(crate) use stream::*;

/// The version in the header.
pub(crate) const VERSION: u8 = 1;
const HEADER_BYTES: usize = 25;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) cluster: u64,
    pub(crate) from: NodeId,
    pub(crate) position: u64,
}

impl Header {
    pub(crate) fn encode(&self, body_bytes: usize) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut out = &mut bytes[..];
        out.put_u8(VERSION);
        out.put_u64_le(self.cluster);
        out.put_u32_le(self.from.0);
        out.put_u64_le(self.position);
        out.put_u32_le(body_bytes as u32);
        bytes
    }
}

/// A frame's body, by the machine that handles it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    /// Accepted from any routed server. All other frames need a verified member of the cluster.
    Hello(Box<Hello>),
    Meta(MetaFrame),
    Stream(GroupId, StreamFrame),
    Api(Box<ApiFrame>),
    Link(LinkFrame),
    Backup(Box<BackupFrame>),
}

impl Body {
    /// The feature that a receiver needs to understand it.
    pub(crate) fn feature(&self) -> Option<Feature> {
        match self {
            Self::Hello(_) | Self::Link(_) => None,
            Self::Meta(frame) => match frame {
                MetaFrame::Fetch(_)
                | MetaFrame::Snapshot
                | MetaFrame::Reports(_)
                | MetaFrame::Usage(_)
                | MetaFrame::Durables(..)
                | MetaFrame::Survey(_)
                | MetaFrame::Samples { .. } => None,
            },
            Self::Stream(_, frame) => match frame {
                StreamFrame::Fetch { .. }
                | StreamFrame::Chunk { .. }
                | StreamFrame::ChunkAck { .. }
                | StreamFrame::RepairRequest { .. }
                | StreamFrame::Repair { .. }
                | StreamFrame::Check(_)
                | StreamFrame::Handover(_)
                | StreamFrame::Inboxes(_)
                | StreamFrame::Placed { .. }
                | StreamFrame::Rebalance { .. }
                | StreamFrame::DirectGet { .. }
                | StreamFrame::MirrorState { .. } => None,
            },
            Self::Api(frame) => match **frame {
                ApiFrame::Forward { .. }
                | ApiFrame::ListItem { .. }
                | ApiFrame::Answer { .. }
                | ApiFrame::Watched { .. }
                | ApiFrame::Counts(_) => None,
            },
            Self::Backup(frame) => match **frame {
                BackupFrame::Poll(_)
                | BackupFrame::Report(_)
                | BackupFrame::Loss
                | BackupFrame::RenewClaim => None,
            },
        }
    }

    /// The flow in which the frame waits for a link. Frames on the other lanes do not wait.
    pub(crate) fn flow(&self, lane: Lane<'_>) -> Option<Flow> {
        let group = if let Self::Stream(group, _) = self { *group } else { META_GROUP };
        match lane {
            Lane::Append => Some(Flow::Log(group)),
            Lane::Bulk => Some(Flow::Transfer(group)),
            Lane::Control | Lane::Account(_) => None,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Ok(bytes) = serde_json::to_vec(self) else { unreachable!("plain data has a JSON form") };
        bytes
    }
}

/// Splits a frame into header, body and data. Returns `None` if it is malformed or of an unknown version.
pub(crate) fn decode(mut frame: Bytes) -> Option<(Header, Option<Body>, Bytes)> {
    if frame.len() < HEADER_BYTES {
        return None;
    }
    let version = frame.get_u8();
    let header = Header {
        cluster: frame.get_u64_le(),
        from: NodeId(frame.get_u32_le()),
        position: frame.get_u64_le(),
    };
    let length = frame.get_u32_le() as usize;
    let body = if length == 0 { None } else { Some(serde_json::from_slice(frame.get(..length)?).ok()?) };
    frame.advance(length);
    (version == VERSION || matches!(body, Some(Body::Hello(_)))).then_some((header, body, frame))
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ApiFrame {
    /// The data is subject, reply, headers and body. `lengths` are those of the first three.
    Forward { account: Arc<str>, itinerary: Itinerary, lengths: [usize; 3] },
    /// The answer to a `Stage::ListItem`.
    ListItem { list: u64, name: String, info: Result<Box<StreamInfo>, ApiError> },
    /// The answer to a request that the receiver has forwarded to another cluster. The data is reply subject,
    /// headers and body. `lengths` are those of the first two.
    Answer { account: Arc<str>, awaited: Vec<String>, lengths: [usize; 2] },
    /// The copy of a request, for clients of the system account. The data is subject, headers and body. `lengths` are
    /// those of the first two.
    Watched { lengths: [usize; 2] },
    /// For the meta leader.
    Counts(Vec<ApiCounts>),
}

/// The API requests of an account that one server has answered since its start.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ApiCounts {
    pub(crate) account: Arc<str>,
    pub(crate) total: u64,
    pub(crate) errors: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: Header = Header { cluster: 7, from: NodeId(2), position: 9 };

    fn frame(body: &Body) -> Vec<u8> {
        let body = body.encode();
        [&HEADER.encode(body.len())[..], &body].concat()
    }

    #[test]
    fn a_truncated_frame_is_refused() {
        let whole = frame(&Body::Meta(MetaFrame::Snapshot));
        assert!((0..whole.len()).all(|end| decode(whole[..end].to_vec().into()).is_none()));
        let (header, _, data) = decode([&whole[..], b"data"].concat().into()).unwrap();
        assert_eq!((header, &data[..]), (HEADER, &b"data"[..]));
    }

    #[test]
    fn only_heartbeats_are_read_across_versions() {
        for (body, is_read) in [(Body::Hello(Box::default()), true), (Body::Meta(MetaFrame::Snapshot), false)]
        {
            let mut bytes = frame(&body);
            bytes[0] = VERSION + 1;
            assert_eq!(decode(bytes.into()).is_some(), is_read);
        }
    }
}
