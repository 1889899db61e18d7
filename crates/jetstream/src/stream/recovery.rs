//! Changes to a replica that no log entry has, after it has lost entries, blocks or disk space.

use api::jetstream::stream::StreamConfig;
use bytes::Bytes;
use store::stream::Error as StoreError;

use super::Stream;
use super::state::Env;
use crate::effect::Effects;
use crate::outside::Outside;

/// Takes the messages from entries that follow lost ones. `newest` is the catalogue's configuration. The state then
/// differs from the log, so the driver must take a checkpoint, and copy any other replica from this one.
pub fn salvage(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
    entries: &[Bytes],
    newest: &StreamConfig,
) {
    if entries.is_empty() || stream.failure().is_some() {
        return;
    }
    match stream.state.salvage(&mut Env { outside, effects }, entries, newest) {
        Ok(lost) => {
            for sequences in lost {
                let subjects = stream.state.store.lost_subjects_mut();
                subjects.into_iter().for_each(|subjects| subjects.note_unapplied(*sequences.end()));
                stream.health.note_lost(Some(sequences), u64::MAX);
            }
        }
        Err(error) => return stream.fail(effects, &error),
    }
    stream.settle(outside);
}

/// Gives the consumers the messages that they passed while a block was missing. No log entry has this change, so
/// the driver must take a checkpoint.
pub fn redeliver_returned(stream: &mut Stream, outside: &mut dyn Outside, effects: &mut Effects) {
    for sequences in std::mem::take(&mut stream.health.returned) {
        if stream.failure().is_none()
            && let Err(error) = stream.state.redeliver(&mut Env { outside, effects }, sequences)
        {
            stream.fail(effects, &error);
        }
    }
}

/// Makes the following entries skip their messages, so that a replay needs no disk space. The state then
/// differs from the log, so this is only for a stream without peers, and [`purge_discarded`] must
/// follow before any checkpoint.
pub fn discard_messages(stream: &mut Stream) {
    stream.state.discard_messages();
}

/// Ends [`discard_messages`] with a purge of everything. The count that it returns includes skipped
/// messages that limits or acks would have removed earlier.
pub fn purge_discarded(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
) -> Result<u64, StoreError> {
    let purged = stream.state.purge_discarded(&mut Env { outside, effects })?;
    stream.settle(outside);
    Ok(purged)
}
