//! The one list of the consumer options that nats-server does not have.
//!
//! Requests, metadata, updates, version checks and the operator all work from it. Tests fail if a field of
//! [`ConsumerConfig`] is missing here, or if an entry is missing from the CRD or the manual.

use super::ConsumerConfig;
use crate::duration::{self, Nanos};
use crate::error::jetstream::ErrorCode;

/// Declares each extension once.
macro_rules! extensions {
    ($($name:ident {
        field: $field:ident, key: $key:literal, crd_field: $crd_field:literal, update: $update:ident,
        code: $code:ident, example: $example:literal,
    })+) => {
        /// A consumer option of Myelin. A request sets it by its field, or by its metadata key.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Extension {
            $(#[doc = concat!("The field `", stringify!($field), "`.")] $name,)+
        }

        impl Extension {
            /// All of them.
            pub const ALL: [Self; [$($key),+].len()] = [$(Self::$name),+];

            /// Its field in the configuration.
            pub const fn field(self) -> &'static str {
                match self { $(Self::$name => stringify!($field),)+ }
            }

            /// Its metadata key.
            pub const fn key(self) -> &'static str {
                match self { $(Self::$name => $key,)+ }
            }

            /// Its field in the spec of a Consumer resource.
            pub const fn crd_field(self) -> &'static str {
                match self { $(Self::$name => $crd_field,)+ }
            }

            /// What an update may do to it.
            pub const fn update(self) -> Update {
                match self { $(Self::$name => Update::$update,)+ }
            }

            /// A valid value, as metadata.
            pub const fn example(self) -> &'static str {
                match self { $(Self::$name => $example,)+ }
            }

            /// The error for an invalid value.
            pub(in crate::jetstream) const fn code(self) -> ErrorCode {
                match self { $(Self::$name => ErrorCode::$code,)+ }
            }

            /// The value of its field, as metadata.
            pub fn value(self, config: &ConsumerConfig) -> String {
                match self { $(Self::$name => config.$field.to_text(),)+ }
            }

            /// Whether its field is set.
            pub fn is_set(self, config: &ConsumerConfig) -> bool {
                match self { $(Self::$name => !crate::optional::is_zero(&config.$field),)+ }
            }

            /// Sets its field, or says what is wrong with the text.
            pub(in crate::jetstream) fn set(self, config: &mut ConsumerConfig, text: &str) -> Result<(), &'static str> {
                match self { $(Self::$name => config.$field = Text::from_text(text)?,)+ }
                Ok(())
            }
        }
    };
}

// A field is a `String`, an `i64` or `Nanos`, and is unset while it is empty or zero. `code` names a row of
// `error/jetstream/table.rs`. A request gets the error of its first invalid row, so add new rows at the end.
extensions! {
    DeadLetterSubject {
        field: dead_letter_subject, key: "myelin.dev/dead-letter-subject", crd_field: "deadLetterSubject", update: Free,
        code: CONSUMER_DEAD_LETTER_SUBJECT_INVALID, example: "dead.letters",
    }
    OrderingKey {
        field: ordering_key, key: "myelin.dev/ordering-key", crd_field: "orderingKey", update: Fixed,
        code: CONSUMER_ORDERING_KEY_INVALID, example: "subject",
    }
    AckPendingPerSubject {
        field: max_ack_pending_per_subject, key: "myelin.dev/max-ack-pending-per-subject",
        crd_field: "maxAckPendingPerSubject", update: Free,
        code: CONSUMER_ACK_PENDING_PER_SUBJECT_INVALID, example: "2",
    }
    Deadline {
        field: deadline, key: "myelin.dev/deadline", crd_field: "deadline", update: Free,
        code: CONSUMER_DEADLINE_INVALID, example: "30s",
    }
    FairnessKey {
        field: fairness_key, key: "myelin.dev/fairness-key", crd_field: "fairnessKey", update: Free,
        code: CONSUMER_FAIRNESS_KEY_INVALID, example: "tokens:2",
    }
    KeyRules {
        field: key_rules, key: "myelin.dev/key-rules", crd_field: "keyRules", update: Free,
        code: CONSUMER_KEY_RULES_INVALID, example: "acme weight=3",
    }
    NakPolicy {
        field: nak_policy, key: "myelin.dev/nak-policy", crd_field: "nakPolicy", update: Free,
        code: CONSUMER_NAK_POLICY_INVALID, example: "backoff",
    }
}

/// What an update may do to an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// It keeps the value with which the consumer was created.
    Fixed,
    /// It can be added, changed and removed. An update that only omits it keeps it.
    Free,
}

impl Extension {
    /// The value of an unset field. As metadata, it removes the option.
    pub(in crate::jetstream) fn off(self) -> String {
        self.value(&ConsumerConfig::default())
    }

    /// An extension that no update may change, and in which the two configurations differ.
    pub fn changed_fixed(old: &ConsumerConfig, new: &ConsumerConfig) -> Option<Self> {
        Self::ALL.into_iter().find(|own| own.update() == Update::Fixed && own.value(old) != own.value(new))
    }

    /// Whether earlier releases have stored its key as plain metadata. Programs may use such a key for their own ends, so
    /// it never makes a request fail: where it cannot take effect, it has none.
    const fn has_lenient_key(self) -> bool {
        matches!(self, Self::Deadline)
    }

    /// Whether its key has a value that its field lacks.
    pub(in crate::jetstream) fn is_unapplied(self, config: &ConsumerConfig) -> bool {
        let is_on = |text: &String| !text.is_empty() && *text != self.off();
        !self.has_lenient_key() && !self.is_set(config) && config.metadata.get(self.key()).is_some_and(is_on)
    }

    /// Whether this value of its key is stored without effect.
    pub(in crate::jetstream) fn ignores(self, text: &str) -> bool {
        let mut config = ConsumerConfig::default();
        self.has_lenient_key() && (self.set(&mut config, text).is_err() || config.has_short_deadline())
    }
}

impl ConsumerConfig {
    /// A deadline below a second is probably a number of seconds in a field of nanoseconds.
    pub(in crate::jetstream) fn has_short_deadline(&self) -> bool {
        !self.deadline.is_zero() && self.deadline < Nanos::from_secs(1)
    }
}

/// The type of a field that can also be written as metadata.
trait Text: Sized {
    fn to_text(&self) -> String;
    fn from_text(text: &str) -> Result<Self, &'static str>;
}

impl Text for String {
    fn to_text(&self) -> String {
        self.clone()
    }

    fn from_text(text: &str) -> Result<Self, &'static str> {
        Ok(text.to_owned())
    }
}

impl Text for i64 {
    fn to_text(&self) -> String {
        self.to_string()
    }

    fn from_text(text: &str) -> Result<Self, &'static str> {
        text.parse().map_err(|_| "is not a number")
    }
}

impl Text for Nanos {
    fn to_text(&self) -> String {
        if self.is_zero() { String::new() } else { self.to_string() }
    }

    fn from_text(text: &str) -> Result<Self, &'static str> {
        let nanos = if text.is_empty() { Ok(0) } else { duration::parse(text, &duration::DAYS) };
        nanos.map(Self).map_err(|_| "is not a duration such as 30s or 26h")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fields of nats-server's configuration.
    const STANDARD: &str = "durable_name name description deliver_policy opt_start_seq opt_start_time \
        ack_policy ack_wait max_deliver backoff filter_subject filter_subjects \
        replay_policy rate_limit_bps sample_freq max_waiting max_ack_pending \
        flow_control headers_only max_batch max_expires max_bytes deliver_subject \
        deliver_group idle_heartbeat inactive_threshold num_replicas mem_storage direct \
        sourcing metadata pause_until priority_groups priority_policy priority_timeout";

    #[test]
    fn every_field_that_nats_server_lacks_is_declared() {
        let shown = format!("{:#?}", ConsumerConfig::default());
        let fields = shown.lines().filter_map(|line| Some(line.strip_prefix("    ")?.split_once(": ")?.0));
        let mut own =
            Vec::from_iter(fields.filter(|field| !STANDARD.split(' ').any(|known| known == *field)));
        let mut declared = Extension::ALL.map(Extension::field);
        own.sort_unstable();
        declared.sort_unstable();
        assert_eq!(own, declared, "declare the field in `extensions!`, or in STANDARD if nats-server has it");
    }

    #[test]
    fn each_is_sent_only_if_it_is_set_and_reads_its_own_text() {
        for extension in Extension::ALL {
            let (mut config, field) = (ConsumerConfig::default(), extension.field());
            assert!(
                serde_json::json!(config)[field].is_null(),
                "give {field} `skip_serializing_if = \"is_zero\"`"
            );
            extension.set(&mut config, extension.example()).unwrap();
            assert_eq!(extension.value(&config), extension.example());
            assert!(extension.is_set(&config) && !serde_json::json!(config)[field].is_null(), "{field}");
            extension.set(&mut config, &extension.off()).unwrap();
            assert_eq!(config, ConsumerConfig::default(), "{field}");
        }
    }

    #[test]
    fn the_manual_has_their_fields_and_keys() {
        let page = std::fs::read_to_string("../../docs/reference/consumers.md").unwrap();
        for name in Extension::ALL.into_iter().flat_map(|own| [own.field(), own.key()]) {
            assert!(page.contains(&format!("`{name}`")), "describe `{name}` in docs/reference/consumers.md");
        }
    }
}
