//! `STREAM.MSG.GET`: finds one message by sequence, time or subject.

use std::task::{Poll, ready};

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::option_keys::ACCEPTED_LOSS;
use api::jetstream::request::MsgGet;
use api::jetstream::stream::StoredMessage;
use store::stream::{Error, Filter, Message, StreamStore};

use crate::clock::{api_time, timestamp};
use crate::effect::{Effects, Priority};
use crate::reader::{Reader, pending_if_cold};
use crate::stream::state::ReplicatedState;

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
    found: Result<Option<Message>, Error>,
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
) -> Poll<Result<Option<Message>, Error>> {
    if request.last_by_subj.is_empty() && !request.next_by_subj.is_empty() {
        let Some(filter) = filter(&request.next_by_subj) else { return Poll::Ready(Ok(None)) };
        if let Some(time) = request.start_time {
            request.seq = ready!(pending_if_cold(reader.sequence_at(store, effects, timestamp(time))))?;
            request.start_time = None;
        }
        return reader.seek(store, effects, &filter, &mut request.seq, None);
    }
    pending_if_cold(reader.read(store, effects, Priority::Foreground, |store| {
        if !request.last_by_subj.is_empty() {
            let Some(filter) = filter(&request.last_by_subj) else { return Ok(None) };
            let Some(last) = store.last(&filter, u64::MAX)? else { return Ok(None) };
            let damaged = || Error::Lost { reason: format!("message {last} is damaged") };
            return store.load(last)?.ok_or_else(damaged).map(Some);
        }
        match request.start_time {
            Some(time) => store.next(&Filter::All, store.sequence_at(timestamp(time))?),
            None => store.load(request.seq),
        }
    }))
}

/// Fails if the message at `found` may be the last of `pattern` only because a later one was lost.
pub(super) fn check_is_last(state: &ReplicatedState, pattern: &[u8], found: u64) -> Result<(), Error> {
    let Some(lost) = state.store.lost_subjects().filter(|lost| !lost.is_empty()) else { return Ok(()) };
    let config = state.config();
    let Some(lost) = lost.after(pattern, found.max(config.accepted_loss()), config.max_msgs_per_subject == 1)
    else {
        return Ok(());
    };
    let reason = format!(
        "message {lost} was lost, and may have replaced message {found}; publish the value again, restore a backup, or \
         accept older values with the stream metadata {ACCEPTED_LOSS}: {lost}"
    );
    Err(Error::Lost { reason })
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
