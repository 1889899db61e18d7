//! WebSocket as a layer around a byte stream. It does not depend on the protocol inside.
//!
//! Uncompressed payloads are never copied to another buffer. An idle connection holds no buffers, and no
//! deflate state, because context takeover is always declined.

mod handshake;
mod reader;
mod writer;

pub use handshake::{UpgradeError, accept};
pub(super) use reader::Reader;
pub(super) use writer::Writer;

/// The end of a deflate sync flush, which compressed messages omit (RFC 7692, section 7.2.1).
const DEFLATE_TAIL: [u8; 4] = [0, 0, 0xff, 0xff];
