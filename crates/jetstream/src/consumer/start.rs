//! Where a new consumer begins.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use api::jetstream::consumer::{ConsumerConfig, DeliverPolicy};
use store::Timestamp;
use store::stream::{Error, Filter, StreamStore};

use super::state::{Chosen, State};

/// The state of a consumer made now, decided by what the store holds: the same on every replica.
pub(super) fn state(
    store: &dyn StreamStore,
    config: &ConsumerConfig,
    filter: &Filter,
) -> Result<State, Error> {
    let held = store.state();
    let end = held.last_sequence.saturating_add(1);
    let begin = held.first_sequence.min(end);
    let start = match config.deliver_policy {
        DeliverPolicy::All => begin,
        DeliverPolicy::New => end,
        DeliverPolicy::Last => store.last(filter, held.last_sequence)?.unwrap_or(begin),
        // Beyond the end it waits for that sequence.
        DeliverPolicy::ByStartSequence => config.opt_start_seq.max(begin),
        DeliverPolicy::ByStartTime => {
            let nanos = config.opt_start_time.map_or(0, api::Time::unix_nanos);
            let time = i64::try_from(nanos).unwrap_or(if nanos < 0 { i64::MIN } else { i64::MAX });
            store.sequence_at(Timestamp(time))?.clamp(begin, end)
        }
        DeliverPolicy::LastPerSubject => {
            let chosen = choose(store, filter, begin..=held.last_sequence)?;
            let first = chosen.as_ref().and_then(|chosen| chosen.sequences.front().copied());
            return Ok(State::starting_at(first.unwrap_or(end), chosen));
        }
    };
    Ok(State::starting_at(start, None))
}

/// The last message of each subject among these sequences; `None` if there is none.
pub(super) fn choose(
    store: &dyn StreamStore,
    filter: &Filter,
    among: RangeInclusive<u64>,
) -> Result<Option<Chosen>, Error> {
    let up_to = *among.end();
    let mut sequences =
        VecDeque::from(store.last_per_subject(filter, up_to, usize::MAX)?.unwrap_or_default());
    sequences.retain(|sequence| among.contains(sequence));
    Ok((!sequences.is_empty()).then_some(Chosen { sequences, up_to }))
}
