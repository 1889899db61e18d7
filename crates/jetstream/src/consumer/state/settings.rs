//! A consumer's configuration in the form that the state machine uses.

use std::sync::Arc;

use api::jetstream::consumer::{AckPolicy, ConsumerConfig, OrderingKey, PriorityPolicy, ReplayPolicy};
use api::jetstream::stream::Retention;
use store::Timestamp;
use store::stream::Filter;

use super::progress::Pending;
use super::rules::Rules;
use crate::clock::timestamp;
use crate::consumer::context::Context;

/// The percentage at which every acknowledgement is sampled.
pub(crate) const SAMPLE_ALL: u8 = 100;

/// The most keys of a consumer that have parked messages. It also limits the parked messages whose key is a header.
pub(crate) const KEYS_MAX: usize = 65_536;

/// Derived from the configuration, so neither stored nor replicated.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) filter: Filter,
    pub(crate) ack: AckPolicy,
    /// In nanoseconds; zero for no redelivery.
    pub(crate) ack_wait: i64,
    /// The ack wait of each delivery, if configured.
    pub(crate) backoff: Box<[i64]>,
    /// `max_deliver`.
    pub(crate) deliver_max: u32,
    /// `max_ack_pending`.
    pub(crate) pending_max: usize,
    /// `max_ack_pending_per_subject`.
    pub(crate) pending_per_key_max: usize,
    ordering: Option<Box<OrderingKey>>,
    /// `fairness_key`.
    pub(crate) fairness: Option<Box<OrderingKey>>,
    /// `key_rules`.
    pub(crate) rules: Option<Arc<Rules>>,
    /// A message that is given up becomes a dead letter.
    pub(crate) dead_letters: bool,
    /// The percentage of acknowledgements that are sampled.
    pub(crate) sample: u8,
    pub(crate) priority: PriorityPolicy,
    pub(crate) replay_original: bool,
    pub(crate) headers_only: bool,
    /// Bytes per second; zero for no limit.
    pub(crate) rate: u64,
}

impl Settings {
    pub(crate) fn new(config: &ConsumerConfig) -> Self {
        let limit = |value: i64| usize::try_from(value).ok().filter(|limit| *limit > 0);
        let explicit = config.ack_policy == AckPolicy::Explicit;
        Self {
            filter: filter_of(config),
            ack: config.ack_policy,
            ack_wait: if config.ack_policy == AckPolicy::None { 0 } else { config.ack_wait.0.max(0) },
            backoff: config.ack_waits().iter().map(|wait| wait.0.max(0)).collect(),
            deliver_max: u32::try_from(config.max_deliver).ok().filter(|max| *max > 0).unwrap_or(u32::MAX),
            pending_max: limit(config.max_ack_pending).unwrap_or(usize::MAX),
            pending_per_key_max: limit(config.max_ack_pending_per_subject)
                .filter(|_| explicit)
                .unwrap_or(usize::MAX),
            ordering: config.ordering_key.parse().ok().map(Box::new),
            fairness: config.fairness_key.parse().ok().filter(|_| explicit).map(Box::new),
            rules: Rules::parse(&config.key_rules).map(Arc::new),
            dead_letters: explicit && !config.dead_letter_subject.is_empty(),
            sample: sample(&config.sample_freq),
            priority: config.priority_policy,
            replay_original: config.replay_policy == ReplayPolicy::Original,
            headers_only: config.headers_only,
            rate: config.rate_limit_bps / 8,
        }
    }

    pub(crate) fn limits_keys(&self) -> bool {
        self.pending_per_key_max != usize::MAX
    }

    pub(crate) fn is_fair(&self) -> bool {
        self.fairness.is_some()
    }

    /// Whether it delivers out of stream order, and so parks messages.
    pub(crate) fn parks(&self) -> bool {
        self.limits_keys() || self.is_fair()
    }

    pub(crate) fn orders_by_header(&self) -> bool {
        matches!(self.ordering(), OrderingKey::Header(_))
    }

    /// The most messages that may wait for their ordering key. A new leader reads a header from the message itself.
    pub(crate) fn held_back_max(&self) -> usize {
        if self.orders_by_header() { KEYS_MAX } else { usize::MAX }
    }

    pub(crate) fn ordering(&self) -> &OrderingKey {
        self.ordering.as_deref().unwrap_or(&OrderingKey::Subject)
    }

    /// The ack wait in nanoseconds after the delivery with this count; `None` for no redelivery.
    pub(crate) fn wait(&self, delivery: u32) -> Option<i64> {
        let index = (delivery.max(1) as usize - 1).min(self.backoff.len().saturating_sub(1));
        let wait = self.backoff.get(index).copied().unwrap_or(self.ack_wait);
        (wait > 0).then_some(wait)
    }

    /// When a message's ack wait ends; `None` for no redelivery.
    pub(crate) fn due(&self, pending: &Pending) -> Option<Timestamp> {
        Some(Timestamp(pending.at.0.saturating_add(self.wait(pending.count)?)))
    }
}

pub(crate) fn filter_of(config: &ConsumerConfig) -> Filter {
    let filters = config.filters();
    let is_all = filters.is_empty() || filters.iter().any(|filter| filter == ">");
    if is_all { Filter::All } else { Filter::Any(filters.iter().collect()) }
}

/// A configured time, clamped to the range of timestamps. The epoch if it is absent.
pub(crate) fn timestamp_of(time: Option<api::Time>) -> Timestamp {
    time.map(timestamp).unwrap_or_default()
}

/// Whether acknowledgements decide what the stream keeps.
pub(crate) fn keeps_messages(ctx: &Context<'_>) -> bool {
    ctx.facts.config.retention != Retention::Limits
}

/// Whether a consumer is ephemeral and reads without logging its deliveries, as an ordered consumer does.
pub(crate) fn is_ordered(config: &ConsumerConfig, retention: Retention) -> bool {
    let is_unlogged = config.ack_policy == AckPolicy::None && retention == Retention::Limits;
    is_unlogged && config.mem_storage && config.durable_name.is_empty()
}

/// Whether a consumer runs the jobs of a work queue, unlike that of a mirror or source.
pub(crate) fn is_queue_worker(config: &ConsumerConfig, retention: Retention) -> bool {
    retention == Retention::WorkQueue && config.ack_policy == AckPolicy::Explicit && !config.is_internal()
}

/// The percentage in `30` or `30%`. Validation has refused everything else.
fn sample(text: &str) -> u8 {
    text.trim_end_matches('%').trim().parse().map_or(0, |percent: u64| percent.min(100) as u8)
}

#[cfg(test)]
mod tests {
    use api::duration::Nanos;

    use super::*;

    #[test]
    fn backoff_stays_at_its_last_step() {
        let config = ConsumerConfig {
            ack_policy: AckPolicy::Explicit,
            ack_wait: Nanos(7),
            backoff: vec![Nanos(1), Nanos(5)],
            sample_freq: "30%".into(),
            ..ConsumerConfig::default()
        };
        let settings = Settings::new(&config);
        assert_eq!([1, 2, 3].map(|delivery| settings.wait(delivery)), [Some(1), Some(5), Some(5)]);
        assert_eq!(settings.sample, 30);
        let settings = Settings::new(&ConsumerConfig { backoff: Vec::new(), ..config });
        assert_eq!(settings.wait(9), Some(7));
    }
}
