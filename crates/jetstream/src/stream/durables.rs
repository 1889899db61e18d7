//! Gives a stream back the durable consumers that it has lost with its data.
//!
//! The driver keeps their configurations outside the stream. A consumer id is never reused within a history, so an id
//! that the stream has not reached yet names a consumer that was lost, and any other one that was deleted.

use std::sync::Arc;

use api::jetstream::consumer::ConsumerConfig;
use serde::{Deserialize, Serialize};

use super::{Stream, View};
use crate::consumer::Identity;
use crate::effect::Effects;
use crate::outside::Outside;

/// A durable consumer without its state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Durable {
    /// Its id in the stream.
    pub id: u64,
    /// Its configuration.
    pub config: Arc<ConsumerConfig>,
    /// Without one, it returns as a new consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
}

impl View<'_> {
    /// The durable consumer with this name.
    pub fn durable(&self, name: &str) -> Option<Durable> {
        let id = self.consumer_number(name)?;
        let consumer = self.state.consumers.get(id)?;
        let (config, identity) = (consumer.config(), Identity::of(consumer.committed()));
        (!config.durable_name.is_empty()).then(|| Durable { id, config: Arc::clone(config), identity })
    }

    /// Whether the consumer was created after the state that this stream continues from.
    pub fn has_lost(&self, durable: &Durable) -> bool {
        durable.id >= self.state.consumers.next_id() && self.consumer(&durable.config.durable_name).is_none()
    }
}

impl Stream {
    /// Creates those of the recorded durables that the stream has lost. The driver calls it directly after
    /// [`Self::lead`], so that they exist before the first message, and only if its record is complete.
    pub fn restore_durables<'a>(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        recorded: impl Iterator<Item = &'a Durable>,
    ) {
        self.state.facts.has_durable_record = true;
        let mut lost = Vec::from_iter(recorded.filter(|durable| self.view().has_lost(durable)));
        lost.sort_unstable_by_key(|durable| durable.id);
        if let Some((leader, mut ctx)) = self.as_leader(outside, effects) {
            lost.into_iter().for_each(|durable| {
                leader.restore_durable(&mut ctx, durable.id, &durable.config, durable.identity)
            });
        }
    }
}

/// Creates those of the recorded durables that the stream has lost. The driver calls it directly after
/// [`Stream::lead`], so that they exist before the first message, and only if its record is complete.
pub fn restore_durables<'a>(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
    recorded: impl Iterator<Item = &'a Durable>,
) {
    stream.state.facts.has_durable_record = true;
    let mut lost = Vec::from_iter(recorded.filter(|durable| stream.view().has_lost(durable)));
    lost.sort_unstable_by_key(|durable| durable.id);
    if let Some((leader, mut ctx)) = stream.as_leader(outside, effects) {
        lost.into_iter().for_each(|durable| {
            leader.restore_durable(&mut ctx, durable.id, &durable.config, durable.identity)
        });
    }
}
