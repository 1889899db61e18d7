//! Myelin's consumer options in the form of metadata, which every client library can set.

use serde::{Deserialize, Deserializer};

use super::{ConsumerConfig, features};
use crate::ApiError;
use crate::error::jetstream::ErrorCode;
use crate::jetstream::option_keys;

const ORDERING_KEY: &str = "myelin.dev/ordering-key";
const PER_SUBJECT: &str = "myelin.dev/max-ack-pending-per-subject";
const DEAD_LETTER_SUBJECT: &str = "myelin.dev/dead-letter-subject";
const KEYS: [&str; 3] = [ORDERING_KEY, PER_SUBJECT, DEAD_LETTER_SUBJECT];

const REMOVABLE: [Removable; 2] = [
    Removable {
        field: "dead_letter_subject",
        key: DEAD_LETTER_SUBJECT,
        off: "",
        code: ErrorCode::CONSUMER_DEAD_LETTER_SUBJECT_INVALID,
        value: |config| config.dead_letter_subject.clone(),
    },
    Removable {
        field: "max_ack_pending_per_subject",
        key: PER_SUBJECT,
        off: "0",
        code: ErrorCode::CONSUMER_ACK_PENDING_PER_SUBJECT_INVALID,
        value: |config| config.max_ack_pending_per_subject.to_string(),
    },
];

impl ConsumerConfig {
    /// The dead-letter subject of a configuration that is not yet validated, from its field or its metadata.
    pub fn requested_dead_letter_subject(&self) -> &str {
        let given = self.metadata.get(DEAD_LETTER_SUBJECT).filter(|_| self.dead_letter_subject.is_empty());
        given.unwrap_or(&self.dead_letter_subject)
    }

    /// The key of an option that the metadata sets, if there is one.
    pub fn metadata_option(&self) -> Option<&'static str> {
        KEYS.into_iter().find(|name| self.metadata.contains_key(*name))
    }

    /// Sets the fields of Myelin's options from the metadata, as a server does when it admits the consumer.
    pub fn fill_options(&mut self) {
        features::fill(self);
    }

    /// This configuration as an update that removes the options of `present` which it omits.
    pub fn removing_omitted(mut self, present: &Self) -> Self {
        for option in omitted(&self, present) {
            self.metadata.insert(option.key.to_owned(), option.off.to_owned());
        }
        self
    }

    /// Makes this update remove the options of `present` whose fields its request sets to `""` or `0`. Decoding has
    /// lost the difference between those and omitted ones. It has also lost how the ordering key was spelt.
    pub fn remove_emptied(&mut self, present: &Self, request: &[u8]) {
        for option in omitted(self, present) {
            let request: serde_json::Value = serde_json::from_slice(request).unwrap_or_default();
            if !request["config"][option.field].is_null() {
                self.metadata.insert(option.key.to_owned(), option.off.to_owned());
            }
        }
        keep_ignored_ordering_key(self, present, request);
    }
}

/// Decodes the configuration of a create or update request, and gives its options their proper keys.
pub(in crate::jetstream) fn deserialize_request<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<ConsumerConfig, D::Error> {
    let mut config = ConsumerConfig::deserialize(deserializer)?;
    option_keys::normalize(&mut config.metadata, &KEYS).map_err(serde::de::Error::custom)?;
    Ok(config)
}

/// No update can add an ordering key. A request that repeats a spelling which `present` stores without effect therefore
/// keeps it, or the program that created the consumer could no longer start.
fn keep_ignored_ordering_key(update: &mut ConsumerConfig, present: &ConsumerConfig, request: &[u8]) {
    let stored = present.metadata.iter().find(|(key, _)| option_keys::is_variant(key, ORDERING_KEY));
    let Some((key, value)) = stored.filter(|_| present.ordering_key.is_empty()) else { return };
    let request: serde_json::Value = serde_json::from_slice(request).unwrap_or_default();
    let metadata = &request["config"]["metadata"];
    if metadata[key] == *value && metadata[ORDERING_KEY].is_null() {
        update.metadata.remove(ORDERING_KEY);
        update.metadata.insert(key.clone(), value.clone());
    }
}

/// Whether `config` asks for `present`, whose options an earlier release may have stored in another spelling.
pub(super) fn is_repetition(config: &ConsumerConfig, present: &ConsumerConfig) -> bool {
    let mut meant = present.clone();
    let is_unambiguous = option_keys::normalize(&mut meant.metadata, &REMOVABLE.map(|own| own.key)).is_ok();
    meant.fill_options();
    config == present || is_unambiguous && *config == meant
}

/// An option that an update can remove.
struct Removable {
    field: &'static str,
    key: &'static str,
    /// The metadata value that removes it.
    off: &'static str,
    code: ErrorCode,
    /// The value of its field.
    value: fn(&ConsumerConfig) -> String,
}

/// The options that `present` uses, and whose field `update` does not set.
fn unset(update: &ConsumerConfig, present: &ConsumerConfig) -> Vec<Removable> {
    let is_set = |option: &Removable, config| (option.value)(config) != option.off;
    REMOVABLE.into_iter().filter(|option| is_set(option, present) && !is_set(option, update)).collect()
}

/// The options that `update` would change without naming them.
fn omitted(update: &ConsumerConfig, present: &ConsumerConfig) -> Vec<Removable> {
    let is_limit_implied = !present.ordering_key.is_empty() && present.max_ack_pending_per_subject == 1;
    let mut options = unset(update, present);
    options.retain(|option| {
        !(update.metadata.contains_key(option.key) || option.key == PER_SUBJECT && is_limit_implied)
    });
    options
}

/// Refuses an update that omits an option, because its client probably does not know it. Keeping the option instead
/// would bypass the checks of the requester's permissions and of cycles, which see only the request.
pub(super) fn check_omissions(update: &ConsumerConfig, present: &ConsumerConfig) -> Result<(), ApiError> {
    let Some(Removable { key, off, code, value, .. }) = omitted(update, present).into_iter().next() else {
        return Ok(());
    };
    let value = value(present);
    Err(code.because(format_args!(
        "{value:?} is missing from the update; set metadata {key} to {value:?} to keep it, or to {off:?} to remove it"
    )))
}

/// Drops the metadata that only asks for a removal, so that it is not stored.
pub(super) fn strip_removals(update: &mut ConsumerConfig, present: &ConsumerConfig) {
    for option in unset(update, present) {
        update.metadata.retain(|key, value| key != option.key || value != option.off);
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
