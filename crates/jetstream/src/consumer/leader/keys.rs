//! Limits the pending messages per ordering key. A message whose key is at the limit is parked, and others pass it.

use api::jetstream::consumer::{ConsumerInfo, OrderingKey};
use store::stream::{Error, Message, Meter, StreamStore};

use super::key_index::KeyIndex;
use super::unread::Unread;
use crate::consumer::context::Context;
use crate::consumer::state::displaced::Displaced;
use crate::consumer::state::key::{Key, key_of};
use crate::consumer::state::progress::State;
use crate::consumer::state::settings::{KEYS_MAX, Settings};
use crate::reader::Reader;

/// The index of a consumer with a limit per key. It is built on demand.
#[derive(Debug, Default)]
pub(super) struct Keys(Option<Box<KeyIndex>>);

impl Keys {
    /// Builds the index as far as the meter allows, if the consumer needs one. An incomplete index stops deliveries,
    /// because the meter is then spent or the consumer waits. One that is full still delivers the messages that it has.
    pub(super) fn build(
        &mut self,
        store: &dyn StreamStore,
        settings: &Settings,
        state: &State,
        displaced: &Displaced,
    ) -> Result<(), Error> {
        if !settings.limits_keys() {
            self.0 = None;
            return Ok(());
        }
        let index = self.0.get_or_insert_with(|| {
            let mut index = Box::new(KeyIndex::new(settings));
            displaced.sequences().for_each(|sequence| index.add_displaced(sequence, displaced.key(sequence)));
            index
        });
        while !store.is_step_spent()
            && let Some(sequence) = index.unread.next(state)
        {
            let is_parked = !index.unread.is_at_pending();
            if is_parked && settings.is_fair() {
                // They come here when their turn finds their key busy.
                index.unread = Unread::Nothing;
                break;
            } else if is_parked
                && index.is_full(if settings.orders_by_header() { 2 * KEYS_MAX } else { usize::MAX })
            {
                break;
            }
            let ordering = settings.ordering();
            let (key, read_bytes) = match state.replayed(sequence) {
                Some(job) => (Some(key_of(ordering, &job.message.subject, &job.message.headers)), 0),
                None => stored_key(store, ordering, sequence)?,
            };
            store.meter().spend(Meter::cost_of_message(read_bytes));
            // A message that no longer exists has no key.
            match key {
                Some(key) if is_parked => index.park(sequence, key),
                Some(key) => index.deliver(sequence, key),
                None => {}
            }
            index.unread.pass(sequence);
        }
        Ok(())
    }

    /// Whether the index lacks messages that a new one must not overtake.
    pub(super) fn has_unread(&self) -> bool {
        self.0.as_ref().is_some_and(|index| index.unread != Unread::Nothing)
    }

    pub(super) fn index(&mut self) -> Option<&mut KeyIndex> {
        self.0.as_deref_mut()
    }

    /// Lets the next message of a pending message's key be delivered.
    pub(super) fn release(&mut self, sequence: u64) {
        self.0.iter_mut().for_each(|index| index.remove_pending(sequence));
    }

    /// Adds a replayed job, unless the building of the index has yet to reach it.
    pub(super) fn add_replayed(&mut self, settings: &Settings, job: &Message) {
        if let Some(index) = self.index().filter(|index| index.unread > Unread::Parked(job.sequence)) {
            index.park(job.sequence, key_of(settings.ordering(), &job.subject, &job.headers));
        }
    }

    /// The first parked message that may be delivered. Without a limit per key, any may.
    #[inline]
    pub(super) fn next_freed(
        &mut self,
        ctx: &mut Context<'_>,
        reader: &mut Reader,
        state: &State,
    ) -> Result<Option<Message>, Error> {
        let mut load = |sequence| state.message(sequence, || reader.load(ctx.store, ctx.effects, sequence));
        let Some(index) = &mut self.0 else {
            return state.parked.iter().find_map(|sequence| load(sequence).transpose()).transpose();
        };
        while let Some(sequence) = index.freed() {
            if let Some(message) = load(sequence)? {
                return Ok(Some(message));
            }
            index.remove_parked(sequence, None);
        }
        Ok(None)
    }

    /// Completes `subjects_ack_pending` from the index and the other counts.
    pub(super) fn describe(&self, settings: &Settings, consumer: &mut ConsumerInfo) {
        if let (Some(index), Some(info)) = (&self.0, &mut consumer.subjects_ack_pending) {
            if settings.is_fair() {
                info.held_back = index.parked() as u64;
            }
            info.is_blocked |= index.is_full(if settings.orders_by_header() { KEYS_MAX } else { usize::MAX });
            // Each message whose key is not known yet may have one of its own.
            let unexamined =
                if info.is_blocked { 0 } else { consumer.num_pending.saturating_sub(info.held_back) };
            let unread =
                (consumer.num_ack_pending as usize + info.held_back as usize).saturating_sub(index.len());
            let parallelism = (index.parallelism() + unread) as u64 + unexamined;
            info.parallelism = Some(parallelism.min(settings.pending_max as u64));
            (info.subjects, info.busiest) = (index.keys_pending() as u64, index.busiest());
        }
    }
}

/// The key of a stored message, and the bytes that were read for it. Only a header needs the message itself.
fn stored_key(
    store: &dyn StreamStore,
    ordering: &OrderingKey,
    sequence: u64,
) -> Result<(Option<Key>, u64), Error> {
    if !matches!(ordering, OrderingKey::Header(_)) {
        return Ok((store.subject_of(sequence)?.map(|subject| key_of(ordering, &subject, b"")), 0));
    }
    Ok(store.load(sequence)?.map_or((None, 0), |message| {
        let read_bytes = (message.headers.len() + message.payload.len()) as u64;
        (Some(key_of(ordering, &message.subject, &message.headers)), read_bytes)
    }))
}
