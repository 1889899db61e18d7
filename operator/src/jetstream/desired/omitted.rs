//! The settings on which the safety of data depends. If a spec omits one, an existing stream or consumer keeps its
//! value, and a new one gets the safe default.

use api::jetstream::consumer::{AckPolicy, ConsumerConfig};
use api::jetstream::stream::{Retention, Storage, StreamConfig};
use crd::jetstream::consumer::AckPolicy as SpecAckPolicy;
use crd::jetstream::parts::Storage as SpecStorage;
use crd::jetstream::status::EffectiveConfig;
use crd::jetstream::stream::Retention as SpecRetention;

pub(in crate::jetstream) fn of_stream(config: &StreamConfig) -> EffectiveConfig {
    EffectiveConfig {
        storage: Some(match config.storage {
            Storage::File => SpecStorage::File,
            Storage::Memory => SpecStorage::Memory,
        }),
        replicas: Some(config.num_replicas.max(1)),
        retention: Some(match config.retention {
            Retention::Limits => SpecRetention::Limits,
            Retention::Interest => SpecRetention::Interest,
            Retention::WorkQueue => SpecRetention::WorkQueue,
        }),
        history: config.name.starts_with("KV_").then_some(config.max_msgs_per_subject),
        ack_policy: None,
    }
}

pub(in crate::jetstream) fn of_consumer(config: &ConsumerConfig) -> EffectiveConfig {
    let ack_policy = Some(match config.ack_policy {
        AckPolicy::None => SpecAckPolicy::None,
        AckPolicy::All => SpecAckPolicy::All,
        AckPolicy::Explicit => SpecAckPolicy::Explicit,
        AckPolicy::FlowControl => SpecAckPolicy::FlowControlSnake,
    });
    EffectiveConfig { ack_policy, ..EffectiveConfig::default() }
}

pub(super) fn storage(asked: Option<SpecStorage>, present: EffectiveConfig) -> Storage {
    match asked.or(present.storage) {
        None | Some(SpecStorage::File) => Storage::File,
        Some(SpecStorage::Memory) => Storage::Memory,
    }
}

/// The default depends on the servers, so the reconcile raises it for a new stream.
pub(super) fn replicas(asked: Option<i64>, present: EffectiveConfig) -> i64 {
    asked.or(present.replicas).unwrap_or(1)
}

pub(super) fn retention(asked: Option<SpecRetention>, present: EffectiveConfig) -> Retention {
    match asked.or(present.retention) {
        None | Some(SpecRetention::Limits) => Retention::Limits,
        Some(SpecRetention::Interest) => Retention::Interest,
        Some(SpecRetention::WorkQueue) => Retention::WorkQueue,
    }
}

pub(super) fn ack_policy(asked: Option<SpecAckPolicy>, present: EffectiveConfig) -> AckPolicy {
    match asked.or(present.ack_policy) {
        None | Some(SpecAckPolicy::Explicit) => AckPolicy::Explicit,
        Some(SpecAckPolicy::None) => AckPolicy::None,
        Some(SpecAckPolicy::All) => AckPolicy::All,
        Some(SpecAckPolicy::FlowControl | SpecAckPolicy::FlowControlSnake) => AckPolicy::FlowControl,
    }
}
