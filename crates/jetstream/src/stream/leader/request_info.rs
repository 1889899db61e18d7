//! Removes the `Nats-Request-Info` header from messages that came through a service import.
//!
//! The header identifies the publisher and is not stored. The import also replaces the reply subject, so the
//! reply subject of a fast batch is read from the header.

use std::sync::LazyLock;

use bytes::Bytes;
use codec::header;
use memchr::memmem::Finder;

use super::batch::is_fast_reply;
use super::message::Publish;
use crate::requester::{self, REQUEST_INFO};

static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(REQUEST_INFO));

/// Returns the message without the header, and its original reply subject if that belongs to a fast batch.
/// `None` if it has no such header.
#[inline]
pub(super) fn strip(publish: &Publish) -> Option<(Publish, Option<Bytes>)> {
    if publish.headers.is_empty() || FINDER.find(&publish.headers).is_none() {
        return None;
    }
    let block = header::without(&publish.headers, |name| name == REQUEST_INFO)?;
    let info = publish.reply.as_ref().and_then(|reply| requester::describe(reply, &publish.headers));
    let reply = info.map(|info| info.reply).filter(|reply| is_fast_reply(reply.as_bytes())).map(Bytes::from);
    Some((Publish { headers: block.into(), ..publish.clone() }, reply))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stripped(reply: &'static str, headers: &'static str) -> Option<(String, Option<Bytes>)> {
        let publish = Publish {
            subject: Bytes::from_static(b"s"),
            reply: Some(Bytes::from_static(reply.as_bytes())),
            headers: Bytes::from_static(headers.as_bytes()),
            payload: Bytes::new(),
        };
        let (bare, reply) = strip(&publish)?;
        Some((String::from_utf8(bare.headers.to_vec()).unwrap(), reply))
    }

    #[test]
    fn only_the_reply_of_a_fast_batch_behind_an_import_is_kept() {
        const FAST: &str = "NATS/1.0\r\nNats-Request-Info: {\"reply\":\"i.b.1.ok.1.0.$FI\"}\r\n\r\n";
        let fast = Bytes::from_static(b"i.b.1.ok.1.0.$FI");
        assert_eq!(stripped("_R_.a.b", FAST), Some((String::new(), Some(fast))));
        assert_eq!(stripped("inbox", FAST), Some((String::new(), None)));
        let other = "NATS/1.0\r\nA:b\r\nNats-Request-Info: {\"acc\":\"B\",\"reply\":\"i\"}\r\n\r\n";
        assert_eq!(stripped("_R_.a.b", other), Some(("NATS/1.0\r\nA:b\r\n\r\n".to_owned(), None)));
        let broken = "NATS/1.0\r\nNats-Request-Info: {\r\n\r\n";
        assert_eq!(stripped("_R_.a.b", broken), Some((String::new(), None)));
    }

    #[test]
    fn other_headers_are_left_alone() {
        assert_eq!(stripped("_R_.a.b", ""), None);
        assert_eq!(stripped("_R_.a.b", "NATS/1.0\r\nA: Nats-Request-Info: x\r\n\r\n"), None);
        assert_eq!(stripped("_R_.a.b", "NATS/1.0\r\nX-Nats-Request-Info: x\r\n\r\n"), None);
    }
}
