//! `STREAM.MSG.GET`: finds one message by sequence, time or subject.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::request::MsgGet;
use api::jetstream::stream::StoredMessage;
use store::stream::{Filter, Message, StreamStore};

use crate::clock::{api_time, timestamp};
use crate::effect::{Effects, Priority};
use crate::reader::Reader;

/// A filter for one subject, which may have wildcards; `None` if it is invalid.
pub(super) fn filter(subject: &str) -> Option<Filter> {
    match subject {
        ">" => Some(Filter::All),
        other if subject::is_valid(other.as_bytes()) => Some(Filter::one(other.as_bytes())),
        _ => None,
    }
}

/// The answer to a request.
pub(super) fn answer(
    request: &MsgGet,
    found: Result<Option<Message>, store::stream::Error>,
) -> Result<StoredMessage, ApiError> {
    match found {
        Ok(Some(message)) if request.no_hdr => Ok(StoredMessage { hdrs: Vec::new(), ..stored(message) }),
        Ok(Some(message)) => Ok(stored(message)),
        Ok(None) => Err(ErrorCode::NO_MESSAGE_FOUND.into()),
        Err(error) => Err(ErrorCode::STREAM_STORE_FAILED.because(error)),
    }
}

/// Finds the message that a valid request selects. A search that pauses saves its position in the request.
pub(super) fn find(
    store: &dyn StreamStore,
    reader: &mut Reader,
    effects: &mut Effects,
    request: &mut MsgGet,
) -> Result<Option<Message>, store::stream::Error> {
    if request.last_by_subj.is_empty() && !request.next_by_subj.is_empty() {
        let Some(filter) = filter(&request.next_by_subj) else { return Ok(None) };
        if let Some(time) = request.start_time {
            request.seq = reader.sequence_at(store, effects, timestamp(time))?;
            request.start_time = None;
        }
        return reader.seek(store, effects, &filter, &mut request.seq, None);
    }
    reader.read(store, effects, Priority::Foreground, |store| {
        if !request.last_by_subj.is_empty() {
            let Some(filter) = filter(&request.last_by_subj) else { return Ok(None) };
            return store.last(&filter, u64::MAX)?.map_or(Ok(None), |sequence| store.load(sequence));
        }
        match request.start_time {
            Some(time) => store.next(&Filter::All, store.sequence_at(timestamp(time))?),
            None => store.load(request.seq),
        }
    })
}

/// Converts a message to its API document.
fn stored(message: Message) -> StoredMessage {
    StoredMessage {
        subject: String::from_utf8_lossy(&message.subject).into_owned(),
        seq: message.sequence,
        hdrs: message.headers.to_vec(),
        data: message.payload.to_vec(),
        time: api_time(message.timestamp),
    }
}
