//! Tests of the state machines of streams, consumers and sources.

mod consumer;
mod snapshot;
mod source;
mod stream;

/// The subject for this answer to a delivery. A stream's JSON goes to the reply subject of the message's dead letter.
fn answered_on(ack_subject: &[u8], body: &[u8]) -> bytes::Bytes {
    let mut tokens = Vec::from_iter(ack_subject.split(|byte| *byte == b'.'));
    if body.starts_with(b"{") {
        tokens[4] = b"0";
    }
    tokens.join(&b'.').into()
}
