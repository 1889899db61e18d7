//! Finds the age of a consumer's oldest messages without waiting for the disk.

use std::task::Poll;

use api::duration::Nanos;
use store::Timestamp;
use store::stream::Filter;

use crate::consumer::context::Context;
use crate::consumer::state::progress::State;
use crate::effect::Priority;
use crate::reader::Reader;

/// The last result, so that polling an idle consumer reads nothing.
#[derive(Debug, Default)]
pub(super) struct OldestMessage {
    /// The start of the search, the number of messages that the stream had removed, and the time found.
    known: Option<(u64, u64, Timestamp)>,
    /// The start of the last search, and how far it has got.
    searched: (u64, u64),
    reader: Reader,
}

impl OldestMessage {
    /// The age of a pending or parked message, or zero for none. A replayed job is as old as its replay.
    pub(super) fn age_of_held(
        &mut self,
        ctx: &mut Context<'_>,
        state: &State,
        sequence: Option<u64>,
    ) -> Option<Nanos> {
        let Some(sequence) = sequence else { return Some(Nanos::ZERO) };
        match state.replayed(sequence) {
            Some(job) => Some(ctx.now().saturating_since(job.replayed_at).into()),
            None => self.age(ctx, &Filter::All, sequence),
        }
    }

    /// The age of the first match at or after `from`, or zero if there is none. `None` if it cannot be read now.
    pub(super) fn age(&mut self, ctx: &mut Context<'_>, filter: &Filter, from: u64) -> Option<Nanos> {
        let stored = ctx.store.state();
        let removed = stored.last_sequence.saturating_sub(stored.messages);
        if self.known.is_none_or(|known| (known.0, known.1) != (from, removed)) {
            if self.reader.is_waiting() {
                return None;
            }
            // However often the message is cold, a report must not block.
            self.reader.note_progress();
            if self.searched.0 != from {
                self.searched = (from, from);
            }
            let found = self.reader.read(ctx.store, ctx.effects, Priority::Background, |store| {
                store.seek(filter, &mut self.searched.1, None)
            });
            let Ok(Poll::Ready(found)) = found else { return None };
            self.known = found.map(|message| (from, removed, message.timestamp));
        }
        Some(self.known.map_or(Nanos::ZERO, |(.., time)| ctx.now().saturating_since(time).into()))
    }
}
