//! Myelin's consumer options in the form of metadata, which every client library can set.

use serde::{Deserialize, Deserializer};

use super::consumer_documents::{ConsumerConfig, Extension, Update};
use crate::ApiError;
use crate::jetstream::option_keys;

const DEAD_LETTER_SUBJECT: &str = Extension::DeadLetterSubject.key();

/// The extensions that an update may remove.
fn removable() -> impl Iterator<Item = Extension> {
    Extension::ALL.into_iter().filter(|own| own.update() == Update::Free)
}

impl Extension {
    /// A metadata value in the form that `value` returns.
    fn canonical(self, text: &str) -> Result<String, &'static str> {
        let mut config = ConsumerConfig::default();
        self.set(&mut config, text).map(|()| self.value(&config))
    }

    /// Sets the field from the metadata. [`check`] reports an invalid value.
    fn copy_to_field(self, config: &mut ConsumerConfig) {
        if let Some(text) = config.metadata.get(self.key()).filter(|text| !self.ignores(text)).cloned() {
            let _ = self.set(config, &text);
        }
    }
}

impl ConsumerConfig {
    /// The dead-letter subject of a configuration that is not yet validated, from its field or its metadata.
    pub fn requested_dead_letter_subject(&self) -> &str {
        let given = self.metadata.get(DEAD_LETTER_SUBJECT).filter(|_| self.dead_letter_subject.is_empty());
        given.unwrap_or(&self.dead_letter_subject)
    }

    /// The dead-letter subject in the metadata, which an update can make the effective one.
    pub fn dead_letter_subject_in_metadata(&self) -> &str {
        self.metadata.get(DEAD_LETTER_SUBJECT).map_or("", String::as_str)
    }

    /// Some clients send back the whole configuration with one form of an option changed. That form wins.
    pub fn prefer_changed_forms(&mut self, present: &Self, request: &[u8]) {
        for option in Extension::ALL.into_iter().filter(|own| own.is_set(present)) {
            let Some(given) = self.metadata.get(option.key()) else { continue };
            let field = option.value(self);
            if field == option.value(present) {
                option.copy_to_field(self);
            } else if Some(given) == present.metadata.get(option.key())
                && names_field(request, option.field())
            {
                self.metadata.insert(option.key().to_owned(), field);
            }
        }
    }

    /// Sets the fields of Myelin's options from the metadata, as a server does when it admits the consumer.
    pub fn fill_options(&mut self) {
        for option in Extension::ALL {
            if !option.is_set(self) {
                option.copy_to_field(self);
            }
        }
        if !self.ordering_key.is_empty() && self.max_ack_pending_per_subject == 0 {
            self.max_ack_pending_per_subject = 1;
        }
    }

    /// This configuration as an update that removes the options of `present` which it omits.
    pub fn removing_omitted(mut self, present: &Self) -> Self {
        for option in omitted(&self, present).into_iter().filter(|own| own.update() == Update::Free) {
            self.metadata.insert(option.key().to_owned(), option.off());
        }
        self
    }

    /// Gives this update the options of `present` that its request omits, and makes it remove those whose fields the
    /// request sets to `""` or `0`. Decoding has lost the difference between the two.
    ///
    /// With another filter, the dead-letter subject would get other messages. So the request must name it, because only
    /// then is the permission to publish there checked.
    pub fn keep_omitted(&mut self, present: &Self, request: &[u8]) {
        for option in omitted(self, present) {
            if names_field(request, option.field()) {
                self.metadata.insert(option.key().to_owned(), option.off());
            } else if option != Extension::DeadLetterSubject || self.filters() == present.filters() {
                // Every type reads its own text.
                let _ = option.set(self, &option.value(present));
                self.metadata.extend(
                    present.metadata.get(option.key()).map(|own| (option.key().to_owned(), own.clone())),
                );
            }
        }
        option_keys::keep_omitted(&mut self.metadata, &present.metadata, &[option_keys::INTENDED_PROBLEMS]);
    }

    /// Restores the spellings that this update repeats, and that `present` stores without effect, where renaming them would
    /// stop the program that created the consumer: no update can add a fixed option.
    pub fn keep_ignored_spellings(&mut self, present: &Self, request: &[u8]) {
        let is_kept = |own: &Extension| !own.is_set(present) && own.update() == Update::Fixed;
        for proper in Extension::ALL.into_iter().filter(is_kept).map(Extension::key) {
            let stored = present.metadata.iter().find(|(key, _)| option_keys::is_variant(key, proper));
            let Some((key, value)) = stored else { continue };
            let request: serde_json::Value = serde_json::from_slice(request).unwrap_or_default();
            let metadata = &request["config"]["metadata"];
            if metadata[key] == *value && metadata[proper].is_null() {
                self.metadata.remove(proper);
                self.metadata.insert(key.clone(), value.clone());
            }
        }
    }
}

fn names_field(request: &[u8], field: &str) -> bool {
    !serde_json::from_slice::<serde_json::Value>(request).unwrap_or_default()["config"][field].is_null()
}

/// Decodes the configuration of a create or update request, and gives its options their proper keys.
pub(super) fn deserialize_request<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<ConsumerConfig, D::Error> {
    let mut config = ConsumerConfig::deserialize(deserializer)?;
    option_keys::normalize(&mut config.metadata, &option_keys::of_consumer())
        .map_err(serde::de::Error::custom)?;
    Ok(config)
}

/// Whether `config` asks for `present`, whose options an earlier release may have stored in another spelling.
pub(super) fn is_repetition(config: &ConsumerConfig, present: &ConsumerConfig) -> bool {
    let mut meant = present.clone();
    let keys = Vec::from_iter(removable().map(Extension::key));
    let is_unambiguous = option_keys::normalize(&mut meant.metadata, &keys).is_ok();
    meant.fill_options();
    config == present || is_unambiguous && *config == meant
}

/// The options that `present` uses, and whose field `update` does not set.
fn unset(update: &ConsumerConfig, present: &ConsumerConfig) -> Vec<Extension> {
    Extension::ALL.into_iter().filter(|option| option.is_set(present) && !option.is_set(update)).collect()
}

/// The options that `update` would change without naming them.
fn omitted(update: &ConsumerConfig, present: &ConsumerConfig) -> Vec<Extension> {
    let is_limit_implied = !present.ordering_key.is_empty() && present.max_ack_pending_per_subject == 1;
    let mut options = unset(update, present);
    options.retain(|option| {
        !(update.metadata.contains_key(option.key())
            || *option == Extension::AckPendingPerSubject && is_limit_implied)
    });
    options
}

/// Refuses an update that omits an option which [`ConsumerConfig::keep_omitted`] has not kept, or which was added since.
/// Keeping it now would bypass the checks of permissions and cycles.
pub(super) fn check_omissions(update: &ConsumerConfig, present: &ConsumerConfig) -> Result<(), ApiError> {
    for option in unset(update, present) {
        // A value without effect would turn the option off.
        if let Some(given) = update.metadata.get(option.key()).filter(|text| option.ignores(text)) {
            let (key, example) = (option.key(), option.example());
            let problem =
                format!("{given:?} in metadata {key} is not a duration of at least 1s, such as {example}");
            return Err(option.code().because(problem));
        }
    }
    let Some(option) = omitted(update, present).into_iter().next() else { return Ok(()) };
    let (key, value, off) = (option.key(), option.value(present), option.off());
    Err(option.code().because(format_args!(
        "{value:?} is missing from the update; set metadata {key} to {value:?} to keep it, or to {off:?} to remove it"
    )))
}

/// Drops the metadata that only asks for a removal, so that it is not stored.
pub(super) fn strip_removals(update: &mut ConsumerConfig, present: &ConsumerConfig) {
    for option in unset(update, present) {
        update.metadata.retain(|key, value| key != option.key() || *value != option.off());
    }
}

/// Checks that each option is valid metadata for its filled field.
pub(super) fn check(config: &ConsumerConfig) -> Result<(), ApiError> {
    for option in Extension::ALL {
        let key = option.key();
        let Some(given) = config.metadata.get(key) else { continue };
        let problem = match option.canonical(given) {
            _ if option.ignores(given) && !option.is_set(config) => continue,
            Ok(meant) if meant == option.value(config) => continue,
            Ok(_) => {
                format!("differs from the field, which is {:?}; set only one of them", option.value(config))
            }
            Err(problem) => problem.to_owned(),
        };
        return Err(option.code().because(format_args!("{given:?} in metadata {key} {problem}")));
    }
    Ok(())
}
