//! Parses and forwards direct gets: `DIRECT.GET.<stream>` with a body, or `DIRECT.GET.<stream>.<subject>`.

use api::jetstream::decode;
use api::jetstream::metadata;
use api::jetstream::request::MsgGet;

use crate::base::message::Inbound;
use crate::peer::frame::StreamFrame;

const EMPTY: &str = "408 Empty Request";
const MALFORMED: &str = "408 Malformed Request";
const BAD: &str = "408 Bad Request";
const LEVEL: &str = "412 Required Api Level";

/// Returns the request, or the status to answer with.
pub(crate) fn read(message: &Inbound) -> Result<MsgGet, &'static str> {
    let level = codec::header::find(&message.headers, b"Nats-Required-Api-Level");
    if let Some(level) = level.and_then(|level| std::str::from_utf8(level).ok())
        && !metadata::is_supported_level(level)
    {
        return Err(LEVEL);
    }
    match subject_of(&message.subject) {
        Some(subject) => {
            let body = if message.payload.is_empty() { MsgGet::default() } else { body(message)? };
            // Any other field would contradict the subject.
            if body != (MsgGet { no_hdr: body.no_hdr, ..MsgGet::default() }) {
                return Err(BAD);
            }
            Ok(MsgGet { last_by_subj: subject, no_hdr: body.no_hdr, ..MsgGet::default() })
        }
        None if message.payload.is_empty() => Err(EMPTY),
        None => body(message),
    }
}

/// The frame and data that pass a get to the leader. `None` if it has no reply subject.
pub(crate) fn forwarded(get: &Inbound) -> Option<(StreamFrame, Vec<u8>)> {
    let reply = &**get.reply.subject()?;
    let frame = StreamFrame::DirectGet { lengths: [get.subject.len(), reply.len()] };
    Some((frame, [&get.subject, reply, &get.payload].concat()))
}

fn body(message: &Inbound) -> Result<MsgGet, &'static str> {
    decode::decode_one(&message.payload).map_err(|_| MALFORMED)
}

/// The part of the subject after the stream name.
fn subject_of(subject: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(subject).ok()?;
    let (_, rest) = text.split_once(".API.DIRECT.GET.")?;
    rest.split_once('.').map(|(_, subject)| subject.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_subject_is_what_follows_the_stream() {
        assert_eq!(subject_of(b"$JS.API.DIRECT.GET.S.a.b").as_deref(), Some("a.b"));
        assert_eq!(subject_of(b"$JS.hub.API.DIRECT.GET.S.$KV.x").as_deref(), Some("$KV.x"));
        assert_eq!(subject_of(b"$JS.API.DIRECT.GET.S"), None);
        assert_eq!(
            subject_of(b"$JS.API.DIRECT.GET.S.x.API.DIRECT.GET.y").as_deref(),
            Some("x.API.DIRECT.GET.y")
        );
    }
}
