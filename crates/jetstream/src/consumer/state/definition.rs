//! A consumer's identity and configuration. An update replaces the whole value.

use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{AckPolicy, ConsumerConfig, DeliverPolicy};
use store::Timestamp;

use super::progress::Position;
use super::settings::{Settings, keeps_messages, timestamp_of};
use crate::consumer::context::Context;

#[derive(Debug)]
pub(crate) struct Definition {
    pub(crate) name: Arc<str>,
    pub(crate) created: Timestamp,
    pub(crate) config: Arc<ConsumerConfig>,
    pub(crate) settings: Settings,
}

impl Definition {
    /// The start of the message ids of its dead letters. The time distinguishes it from others of its name.
    pub(crate) fn dead_letter_id_prefix(&self, ctx: &Context<'_>) -> String {
        format!("{}:{}:{:x}:", ctx.facts.name(), self.name, self.created.0)
    }

    pub(crate) fn new(name: Arc<str>, created: Timestamp, config: Arc<ConsumerConfig>) -> Arc<Self> {
        Arc::new(Self { name, created, settings: Settings::new(&config), config })
    }

    /// Whether messages are done when they are delivered.
    pub(crate) fn is_unacknowledged(&self) -> bool {
        self.settings.ack == AckPolicy::None
    }

    /// Whether every delivery is logged. Ordered consumers and those of mirrors read without writing.
    pub(crate) fn is_logged(&self, ctx: &Context<'_>) -> bool {
        let config = &self.config;
        config.ack_policy != AckPolicy::None || !(config.mem_storage || config.direct) || keeps_messages(ctx)
    }

    /// End of the configured pause; in the past if there is none.
    pub(crate) fn pause_end(&self) -> Timestamp {
        timestamp_of(self.config.pause_until)
    }

    /// The time left of the pause.
    pub(crate) fn pause_remaining(&self, now: Timestamp) -> Option<Duration> {
        Some(self.pause_end().saturating_since(now)).filter(|left| !left.is_zero())
    }

    /// Validates a reset to `sequence`, and returns the start. Zero stands for the message after the ack
    /// floor.
    pub(crate) fn check_reset(
        &self,
        ctx: &Context<'_>,
        sequence: u64,
        floor: Position,
    ) -> Result<u64, ApiError> {
        if sequence == 0 {
            return Ok(floor.stream.saturating_add(1));
        }
        let refused = |text: &str| ErrorCode::CONSUMER_INVALID_RESET.because(text);
        match self.config.deliver_policy {
            DeliverPolicy::All => Ok(sequence),
            DeliverPolicy::ByStartSequence if sequence >= self.config.opt_start_seq => Ok(sequence),
            DeliverPolicy::ByStartSequence => Err(refused("below start seq")),
            DeliverPolicy::ByStartTime => {
                match ctx.store.sequence_at(timestamp_of(self.config.opt_start_time)) {
                    Ok(first) if sequence >= first => Ok(sequence),
                    Ok(_) => Err(refused("below start time")),
                    Err(error) => Err(refused(&error.to_string())),
                }
            }
            DeliverPolicy::Last | DeliverPolicy::New | DeliverPolicy::LastPerSubject => {
                Err(refused("not allowed"))
            }
        }
    }

    /// Of several groups only the first one is ever used.
    pub(crate) fn priority_group(&self) -> String {
        self.config.priority_groups.first().cloned().unwrap_or_default()
    }

    /// Whether a request to unpin names a group of this consumer.
    pub(crate) fn check_unpin(&self, group: &str) -> Result<(), ApiError> {
        let known = self.config.priority_groups.iter().any(|name| name == group);
        if known { Ok(()) } else { Err(ErrorCode::CONSUMER_INVALID_PRIORITY_GROUP.into()) }
    }
}
