//! Myelin's consumer options in the form of metadata, which every client library can set.

use super::ConsumerConfig;
use crate::ApiError;
use crate::error::jetstream::ErrorCode;

const ORDERING_KEY: &str = "myelin.dev/ordering-key";
const PER_SUBJECT: &str = "myelin.dev/max-ack-pending-per-subject";
const DEAD_LETTER_SUBJECT: &str = "myelin.dev/dead-letter-subject";

impl ConsumerConfig {
    /// The dead-letter subject of a configuration that is not yet validated, from its field or its metadata.
    pub fn requested_dead_letter_subject(&self) -> &str {
        let given = self.metadata.get(DEAD_LETTER_SUBJECT).filter(|_| self.dead_letter_subject.is_empty());
        given.unwrap_or(&self.dead_letter_subject)
    }

    /// The key of an option that the metadata sets, if there is one.
    pub fn metadata_option(&self) -> Option<&'static str> {
        [ORDERING_KEY, PER_SUBJECT, DEAD_LETTER_SUBJECT]
            .into_iter()
            .find(|name| self.metadata.contains_key(*name))
    }
}

/// Copies the options into the fields that are not set.
pub(super) fn fill(config: &mut ConsumerConfig) {
    config.dead_letter_subject = config.requested_dead_letter_subject().to_owned();
    if let Some(key) = config.metadata.get(ORDERING_KEY).filter(|_| config.ordering_key.is_empty()) {
        config.ordering_key.clone_from(key);
    }
    if let Some(limit) = config.metadata.get(PER_SUBJECT).filter(|_| config.max_ack_pending_per_subject == 0)
    {
        config.max_ack_pending_per_subject = limit.parse().unwrap_or(0);
    }
}

/// Checks that each option is valid metadata for its filled field.
pub(super) fn check(config: &ConsumerConfig) -> Result<(), ApiError> {
    let limit = config.max_ack_pending_per_subject.to_string();
    let options = [
        (ORDERING_KEY, &config.ordering_key, ErrorCode::CONSUMER_ORDERING_KEY_INVALID),
        (PER_SUBJECT, &limit, ErrorCode::CONSUMER_ACK_PENDING_PER_SUBJECT_INVALID),
        (DEAD_LETTER_SUBJECT, &config.dead_letter_subject, ErrorCode::CONSUMER_DEAD_LETTER_SUBJECT_INVALID),
    ];
    for (name, field, code) in options {
        let Some(given) = config.metadata.get(name).filter(|given| *given != field) else { continue };
        let problem = match (name == PER_SUBJECT).then(|| given.parse::<i64>()) {
            Some(Ok(number)) if number == config.max_ack_pending_per_subject => continue,
            Some(Err(_)) => "is not a number".to_owned(),
            _ => format!("differs from the field, which is {field:?}; set only one of them"),
        };
        return Err(code.because(format_args!("{given:?} in metadata {name} {problem}")));
    }
    Ok(())
}
