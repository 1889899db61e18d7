//! WebSocket as a layer around a byte stream. It does not depend on the protocol inside.
//!
//! Payloads are copied only to be compressed or masked. An idle connection holds no buffers, and no
//! deflate state, because context takeover is always declined.

mod handshake;
mod reader;
mod writer;

pub use handshake::{UpgradeError, accept, refuse_plain_http};
pub(super) use reader::Reader;
pub(super) use writer::Writer;

/// The end of a deflate sync flush, which compressed messages omit (RFC 7692, section 7.2.1).
const DEFLATE_TAIL: [u8; 4] = [0, 0, 0xff, 0xff];
/// A compressed message may inflate to this many times `max_payload`, since senders batch their writes.
const INFLATED_FACTOR: usize = 8;
/// Upper bound of that size, unless `max_payload` needs more.
const INFLATED_BYTES_MAX: usize = 64 << 20;

/// The size to which a compressed message may inflate.
pub fn inflated_max(max_payload: usize) -> usize {
    (INFLATED_FACTOR * max_payload).min(INFLATED_BYTES_MAX).max(2 * max_payload)
}
