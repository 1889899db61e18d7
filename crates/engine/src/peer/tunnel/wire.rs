//! The packets of the tunnel. Each is the payload of one message. Numbers are little-endian.
//!
//! A packet starts with its kind, the length of the sender's server id, and that id. Unknown kinds are ignored,
//! so that later releases can add some.

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};

const ANNOUNCEMENT: u8 = 1;
const FRAGMENT: u8 = 2;
const STATUS: u8 = 3;
const GOODBYE: u8 = 4;
const SERVER_ID_BYTES_MAX: usize = 64;
/// The most that a fragment's packet adds to its data.
pub(super) const OVERHEAD_BYTES: usize = 2 + SERVER_ID_BYTES_MAX + 16;

/// What a server tells all others of its domain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    /// The server's name.
    pub name: String,
    /// Its cluster.
    pub cluster: String,
    /// Its `max_payload`.
    pub payload_max: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Packet<'a> {
    Announcement(Announcement),
    /// The bytes at `offset` of frame `number`, which has `total` bytes.
    Fragment {
        number: u64,
        offset: u32,
        total: u32,
        data: &'a [u8],
    },
    /// The last frame sent to the receiver, and the last one of the receiver that is no longer on its way.
    Status {
        sent: u64,
        received: u64,
    },
    Goodbye,
}

impl<'a> Packet<'a> {
    /// Replaces the contents of `out`.
    pub(super) fn encode(&self, sender: &str, out: &mut Vec<u8>) {
        out.clear();
        out.put_u8(match self {
            Self::Announcement(_) => ANNOUNCEMENT,
            Self::Fragment { .. } => FRAGMENT,
            Self::Status { .. } => STATUS,
            Self::Goodbye => GOODBYE,
        });
        out.put_u8(sender.len() as u8);
        out.put_slice(sender.as_bytes());
        match *self {
            Self::Announcement(ref announcement) => {
                let Ok(()) = serde_json::to_writer(out, announcement) else {
                    unreachable!("plain data has a JSON form")
                };
            }
            Self::Fragment { number, offset, total, data } => {
                out.put_u64_le(number);
                out.put_u32_le(offset);
                out.put_u32_le(total);
                out.put_slice(data);
            }
            Self::Status { sent, received } => {
                out.put_u64_le(sent);
                out.put_u64_le(received);
            }
            Self::Goodbye => {}
        }
    }

    /// The sender's server id, which is a valid subject token, and the packet.
    pub(super) fn decode(mut bytes: &'a [u8]) -> Option<(&'a str, Self)> {
        let (kind, length) = (bytes.try_get_u8().ok()?, usize::from(bytes.try_get_u8().ok()?));
        let (sender, mut rest) = bytes.split_at_checked(length)?;
        if !(1..=SERVER_ID_BYTES_MAX).contains(&length) || !sender.iter().all(u8::is_ascii_alphanumeric) {
            return None;
        }
        let packet = match kind {
            ANNOUNCEMENT => Self::Announcement(serde_json::from_slice(rest).ok()?),
            FRAGMENT => Self::Fragment {
                number: rest.try_get_u64_le().ok()?,
                offset: rest.try_get_u32_le().ok()?,
                total: rest.try_get_u32_le().ok()?,
                data: rest,
            },
            STATUS => {
                Self::Status { sent: rest.try_get_u64_le().ok()?, received: rest.try_get_u64_le().ok()? }
            }
            GOODBYE => Self::Goodbye,
            _ => return None,
        };
        Some((std::str::from_utf8(sender).ok()?, packet))
    }
}
