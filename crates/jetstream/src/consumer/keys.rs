//! Limits the pending messages per ordering key. A message whose key is at the limit is parked, and others pass it.

use std::hash::{DefaultHasher, Hash, Hasher};

use api::jetstream::consumer::{OrderingKey, SubjectsAckPending};
use codec::header;
use store::stream::{Error, Message, StreamStore};

use super::command::Operation;
use super::key_index::{Key, KeyIndex};
use super::leader::Idle;
use super::redelivery::READ_AGAIN;
use super::{Budget, Consumer, Context};
use crate::effect::Effect;

/// Deliveries stop while this many messages are parked.
const PARKED_MAX: usize = 65_536;
/// The messages that one info request may read for their keys.
const INFO_BUDGET: Budget = Budget { messages: 256, bytes: 1 << 20 };

pub(super) fn key_of(ordering: &OrderingKey, subject: &[u8], header_block: &[u8]) -> Key {
    let mut hasher = DefaultHasher::new();
    let token = |position: &u8| subject.split(|byte| *byte == b'.').nth(usize::from(*position) - 1);
    match ordering {
        OrderingKey::Tokens(positions) if positions.iter().all(|position| token(position).is_some()) => {
            positions.iter().filter_map(token).for_each(|token| token.hash(&mut hasher));
        }
        OrderingKey::Header(name) => {
            header::find(header_block, name.as_bytes()).unwrap_or(subject).hash(&mut hasher);
        }
        OrderingKey::Subject | OrderingKey::Tokens(_) => subject.hash(&mut hasher),
    }
    Key(hasher.finish())
}

/// The key of a stored message. Only a header costs a read, which is taken from the budget.
fn stored_key(
    store: &dyn StreamStore,
    ordering: &OrderingKey,
    sequence: u64,
    budget: &mut Budget,
) -> Result<Option<Key>, Error> {
    if !matches!(ordering, OrderingKey::Header(_)) {
        return Ok(store.subject_of(sequence)?.map(|subject| key_of(ordering, &subject, b"")));
    }
    Ok(store.load(sequence)?.map(|message| {
        budget.take((message.headers.len() + message.payload.len()) as u64);
        key_of(ordering, &message.subject, &message.headers)
    }))
}

impl Consumer {
    /// Builds the index as far as the budget allows, if the consumer needs one. An incomplete index stops deliveries,
    /// because the budget is then spent or the consumer waits.
    pub(super) fn index_keys(&mut self, ctx: &mut Context<'_>, budget: &mut Budget) {
        let Self { leader: Some(leader), state, settings, .. } = self else { return };
        // Messages that were parked under an earlier limit still have to be delivered.
        if settings.pending_per_key_max == usize::MAX && state.parked.is_empty() {
            leader.keys = None;
            return;
        }
        let index = leader.keys.get_or_insert_with(|| Box::new(KeyIndex::new(settings.pending_per_key_max)));
        while let Some(from) = index.unread().filter(|_| !budget.is_spent()) {
            let parked = state.parked.range(from..).next();
            let Some(sequence) = state.pending.range(from..).map(|(own, _)| own).take(1).chain(parked).min()
            else {
                return index.finish_building();
            };
            match stored_key(ctx.store, settings.ordering(), *sequence, budget) {
                Ok(key) => index.build(*sequence, key, parked == Some(sequence)),
                // A guess could break the order, so the consumer waits for the repair.
                Err(error) => {
                    ctx.effects.push(Effect::Damaged(error.damage()));
                    leader.pace.not_before = Some(ctx.now().saturating_add(READ_AGAIN));
                    return;
                }
            }
        }
    }

    pub(super) fn must_park(&self, sequence: u64, key: Key) -> bool {
        let index = self.leader.as_ref().and_then(|leader| leader.keys.as_ref());
        index.is_some_and(|index| index.must_park(sequence, key))
    }

    /// Parks a message and returns its size.
    pub(super) fn park(&mut self, ctx: &Context<'_>, message: &Message, key: Key) -> Result<u64, Idle> {
        let leader =
            self.leader.as_mut().filter(|_| self.state.parked.len() < PARKED_MAX).ok_or(Idle::Blocked)?;
        leader.taken(&self.state, message.sequence);
        self.state.park(message.sequence, true);
        leader.keys.iter_mut().for_each(|index| index.park(message.sequence, key));
        leader.record(Operation::Parked { sequence: message.sequence }, ctx.now());
        Ok((message.headers.len() + message.payload.len()) as u64)
    }

    /// Lets the next message of a key be delivered.
    pub(super) fn release_key(&mut self, sequence: u64) {
        if let Some(index) = self.leader.as_mut().and_then(|leader| leader.keys.as_mut()) {
            index.remove(sequence);
        }
    }

    /// `undelivered` is the consumer's `num_pending`.
    pub(super) fn describe_keys(
        &mut self,
        ctx: &mut Context<'_>,
        undelivered: u64,
    ) -> Option<SubjectsAckPending> {
        if self.settings.pending_per_key_max == usize::MAX {
            return None;
        }
        self.index_keys(ctx, &mut { INFO_BUDGET });
        let (pending, parked) = (self.state.pending.len(), self.state.parked.len());
        let mut info = SubjectsAckPending {
            held_back: parked as u64,
            is_blocked: parked >= PARKED_MAX,
            ..SubjectsAckPending::default()
        };
        if let Some(index) = self.leader.as_ref().and_then(|leader| leader.keys.as_ref()) {
            // Each message whose key is not known yet may have one of its own.
            let unexamined = if info.is_blocked { 0 } else { undelivered.saturating_sub(info.held_back) };
            let unread = (pending + parked).saturating_sub(index.len());
            let parallelism = (index.parallelism() + unread) as u64 + unexamined;
            info.parallelism = Some(parallelism.min(self.settings.pending_max as u64));
            (info.subjects, info.busiest) = (index.keys_pending() as u64, index.busiest());
        }
        Some(info)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_without_the_tokens_or_the_header_is_keyed_by_its_subject() {
        let key = |ordering: &str, subject: &str, value: &str| {
            let block =
                if value.is_empty() { String::new() } else { format!("NATS/1.0\r\nId: {value}\r\n\r\n") };
            key_of(&ordering.parse().unwrap(), subject.as_bytes(), block.as_bytes())
        };
        assert_eq!(key("tokens:2", "a.7.new", ""), key("tokens:2", "b.7", ""));
        assert_ne!(key("tokens:1,2", "ab.c", ""), key("tokens:1,2", "a.bc", ""));
        assert_eq!(key("tokens:1,3", "a.7", ""), key("subject", "a.7", ""));
        assert_eq!(key("header:Id", "a", "7"), key("header:Id", "b", "7"));
        assert_ne!(key("header:Id", "a", "7"), key("header:Id", "a", "8"));
        assert_eq!(key("header:id", "a", "7"), key("subject", "a", ""));
    }
}
