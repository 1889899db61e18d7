//! Errors in the spec of a NatsAutoscaler.

use crate::common::DurationError;

/// Why a spec cannot be acted on. Each text says what to change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// A text is not a duration.
    #[error("{field}: {source}")]
    Duration {
        /// Path of the field.
        field: &'static str,
        /// What is wrong with the text.
        source: DurationError,
    },
    /// A duration that must not be nothing is that.
    #[error("{field} must be greater than zero")]
    NoTime {
        /// Path of the field.
        field: &'static str,
    },
    /// A text is no schedule.
    #[error("schedule: `{cron}`: {problem}")]
    Cron {
        /// The text.
        cron: String,
        /// What is wrong with it.
        problem: String,
    },
    /// A text names no time zone.
    #[error("schedule: unknown time zone `{zone}`: use an IANA name such as Europe/Berlin, or UTC")]
    Zone {
        /// The text.
        zone: String,
    },
    /// Needs of different measures are to be added up.
    #[error("combine: Sum requires sources with the same metric, but found {one} and {other}: use Max")]
    Unlike {
        /// The first measure.
        one: &'static str,
        /// Another one.
        other: &'static str,
    },
    /// Steps are to be added up, which say nothing about how many are needed.
    #[error("combine: Sum cannot add up slowConsumers: use Max")]
    Steps,
    /// A message would count twice.
    #[error("sources: service subjects `{one}` and `{other}` overlap: leave out the narrower one")]
    Overlap {
        /// A subject.
        one: String,
        /// Another one.
        other: String,
    },
    /// A text is not a subject.
    #[error("sources: `{text}` is not a valid subject")]
    Subject {
        /// The text.
        text: String,
    },
}
