//! Reply subjects that identify a message as sent with the server's rights.
//!
//! A client chooses where deliveries, flow control, backup chunks and the responses of imported services go, and needs
//! no permission for that subject. Such a message must not act as a JetStream API request. Its reply subject is the
//! one part that every kind of link carries unchanged, so an import that replaces the reply subject marks the new one.

use super::ack_reply;

/// Reply subjects of deliveries, flow control and backup chunks.
const PREFIXES: [&[u8]; 3] = [ack_reply::PREFIX, b"$JS.FC.", b"$JS.SNAPSHOT.ACK."];
/// The reply subject of an import is this prefix and two tokens. Further tokens do not change where a response goes.
const IMPORT_PREFIX: &[u8] = b"_R_.";
/// The token after those two.
const MARK: &[u8] = b"S";

/// Whether a message with this reply subject was sent with the server's rights.
pub fn matches(reply: &[u8]) -> bool {
    match reply.strip_prefix(IMPORT_PREFIX) {
        Some(rest) => subject::tokens(rest).nth(2) == Some(MARK),
        None => PREFIXES.iter().any(|prefix| reply.starts_with(prefix)),
    }
}

/// Marks a reply subject that an import has just generated.
pub fn mark(reply: &mut Vec<u8>) {
    reply.push(b'.');
    reply.extend_from_slice(MARK);
}
