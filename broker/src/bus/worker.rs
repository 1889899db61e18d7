//! Tells JetStream which connection has sent a pull request, so that a consumer can report its workers.
//!
//! A description has a random id, the client's address and its name, separated by spaces. On a route it precedes the
//! message in a `WORKER` line. It becomes a header only for the engine, so no subscriber sees it, and no client can set it.
//!
//! When a connection closes, each consumer that it has pulled from gets an empty request without a reply subject.

use api::jetstream::jobs::WORKER_BLOCK_START;

use super::{Client, Delivery, Message, Origin};

const ID_BYTES: usize = 16;
/// A longer name is cut.
const NAME_BYTES_MAX: usize = 128;

/// The consumers of older subjects do not learn that a connection has closed.
const PULLED_BYTES_MAX: usize = 4096;

/// The subjects of a connection's pull requests.
#[derive(Debug, Default)]
pub struct PulledSubjects(Vec<Box<[u8]>>);

impl PulledSubjects {
    /// Notes the subject of a request, if that is a pull.
    #[inline]
    pub fn note(&mut self, subject: &[u8]) {
        if is_pull(subject) && !self.0.iter().any(|own| **own == *subject) {
            self.0.push(subject.into());
            while self.0.iter().map(|own| own.len()).sum::<usize>() > PULLED_BYTES_MAX {
                self.0.remove(0);
            }
        }
    }

    /// The messages that tell the consumers that the connection has closed.
    pub fn farewells(&self) -> impl Iterator<Item = Message<'_>> {
        self.0.iter().map(|subject| Message { subject, reply: None, header_len: 0, payload: b"" })
    }
}

/// Whether this is the subject of a pull request, without or with a domain.
#[inline]
pub fn is_pull(subject: &[u8]) -> bool {
    const NEXT: &[u8] = b"API.CONSUMER.MSG.NEXT.";
    subject.strip_prefix(b"$JS.").is_some_and(|rest| {
        rest.starts_with(NEXT)
            || rest.splitn(2, |byte| *byte == b'.').nth(1).is_some_and(|own| own.starts_with(NEXT))
    })
}

/// Another account than the client's own gets only the id.
pub(super) fn describe(client: &Client, is_own_account: bool) -> &[u8] {
    let description = client.worker.get_or_init(|| {
        let name = client.identity.lock().name.clone().unwrap_or_default();
        let name = name[..name.floor_char_boundary(NAME_BYTES_MAX)].replace(char::is_control, " ");
        let text = format!("{:016x} {} {name}", rand::random::<u64>(), client.peer.ip().to_canonical());
        text.trim_end().as_bytes().into()
    });
    if is_own_account { description } else { &description[..ID_BYTES] }
}

/// The payload of a pull request with the worker's header, which is empty for an unknown one, and the length of its headers.
pub fn with_header(delivery: &Delivery<'_>) -> (Vec<u8>, usize) {
    match delivery.origin {
        Origin::Client(client) => prepend(&delivery.message, describe(client, !delivery.imported)),
        Origin::Route(link) => prepend(&delivery.message, &link.worker.lock()),
        Origin::Leafnode(_) | Origin::Gateway(_) | Origin::Internal => prepend(&delivery.message, b""),
    }
}

fn prepend(message: &Message<'_>, description: &[u8]) -> (Vec<u8>, usize) {
    let (block, body) = message.payload.split_at(message.header_len);
    let lines = block.splitn(2, |byte| *byte == b'\n').nth(1).unwrap_or(b"\r\n");
    let payload = [WORKER_BLOCK_START, description, b"\r\n", lines, body].concat();
    let header_len = payload.len() - body.len();
    (payload, header_len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_goes_before_those_of_the_client() {
        for (block, expected) in [("", ""), ("NATS/1.0\r\nMyelin-Worker: b\r\n\r\n", "Myelin-Worker: b\r\n")]
        {
            let payload = format!("{block}1");
            let message =
                Message { subject: b"", reply: None, header_len: block.len(), payload: payload.as_bytes() };
            let expected = format!("NATS/1.0\r\nMyelin-Worker: a\r\n{expected}\r\n1");
            assert_eq!(prepend(&message, b"a"), (expected.clone().into_bytes(), expected.len() - 1));
        }
    }
}
