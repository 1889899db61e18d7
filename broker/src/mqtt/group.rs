//! The names and the consumer of a shared subscription.

use std::borrow::Cow;
use std::time::Duration;

use api::duration::Nanos;
use config::options::Mqtt;
use jetstream::source::short_hash;
use protocol::mqtt::topic;
use serde_json::{Value, json};

use super::message::{MESSAGES, is_reserved};

/// The start of a group's consumer name. The consumers of a session start with its hash, which has no `_`.
const CONSUMER_PREFIX: &str = "share_";
/// The longest group name that appears as it is in the names of its queue group and consumer.
const PLAIN_NAME_BYTES_MAX: usize = 64;
/// The requests that a consumer keeps waiting. A member has one, and briefly two.
const WAITING_MAX: u32 = 8192;
/// The shortest time for which a group without members is kept, so that it survives a restart of its members.
pub(super) const INACTIVE_THRESHOLD_MIN: Duration = Duration::from_secs(60);

/// A share name and the subject of a filter, joined by `/`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Group {
    key: String,
    name_len: usize,
}

impl Group {
    /// Parses the part of a filter after `$share/`.
    pub(super) fn of_filter(filter: &str) -> Result<Self, String> {
        let (name, filter) = filter.split_once('/').ok_or("it must have the form $share/<group>/<filter>")?;
        if !is_name(name) {
            return Err("its group name is empty, or contains '+' or '#'".to_owned());
        }
        let subject = topic::filter_to_subject(filter).map_err(|error| error.to_string())?;
        Ok(Self { key: format!("{name}/{subject}"), name_len: name.len() })
    }

    /// The inverse of [`Self::key`].
    pub(super) fn of_key(key: &str) -> Option<Self> {
        let (name, subject) = key.split_once('/')?;
        let is_valid =
            is_name(name) && subject::is_valid(subject.as_bytes()) && !is_reserved(subject.as_bytes());
        is_valid.then(|| Self { key: key.to_owned(), name_len: name.len() })
    }

    /// Identifies the group in its account.
    pub(super) fn key(&self) -> &str {
        &self.key
    }

    /// The share name as a token of subjects: itself, or `=` and its hash.
    pub(super) fn token(&self) -> Cow<'_, str> {
        let name = &self.key[..self.name_len];
        if self.has_plain_name() { name.into() } else { format!("={}", short_hash(name)).into() }
    }

    /// Whether the share name is its own token.
    fn has_plain_name(&self) -> bool {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        self.name_len <= PLAIN_NAME_BYTES_MAX && self.key[..self.name_len].bytes().all(is_plain)
    }

    pub(super) fn subject(&self) -> &str {
        &self.key[self.name_len + 1..]
    }

    /// The queue group for QoS 0. It includes the filter, because NATS merges equal names across subjects.
    pub(super) fn queue(&self) -> String {
        format!("share.{}.{}", self.token(), short_hash(self.subject()))
    }

    /// The name of the consumer for QoS 1 and 2.
    pub(super) fn consumer(&self) -> String {
        format!("{CONSUMER_PREFIX}{}_{}", self.token(), short_hash(self.subject()))
    }

    /// The configuration of that consumer. An `inactive_threshold` of zero nanoseconds keeps it forever.
    pub(super) fn consumer_config(&self, settings: &Mqtt, inactive_threshold: u64) -> Value {
        json!({
            "durable_name": self.consumer(),
            "filter_subjects": self.filter_subjects(),
            "deliver_policy": "new",
            "ack_policy": "explicit",
            "ack_wait": Nanos::from(settings.ack_wait),
            "max_ack_pending": u16::MAX,
            "max_waiting": WAITING_MAX,
            "mem_storage": settings.consumer_memory_storage,
            "inactive_threshold": inactive_threshold,
        })
    }

    /// Whether an existing consumer with the group's name has its filter.
    pub(super) fn is_served_by(&self, config: &Value) -> bool {
        let wanted = self.filter_subjects();
        config["filter_subjects"] == json!(wanted)
            || (wanted.len() == 1 && config["filter_subject"] == *wanted[0])
    }

    fn filter_subjects(&self) -> Vec<String> {
        let subjects = topic::parent(self.subject()).into_iter().chain([self.subject()]);
        subjects.map(|subject| format!("{MESSAGES}{subject}")).collect()
    }
}

/// Whether a consumer belongs to a group, and not to a session.
pub(super) fn is_shared(consumer: &str) -> bool {
    consumer.starts_with(CONSUMER_PREFIX)
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(['+', '#'])
}
