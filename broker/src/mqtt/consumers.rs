//! The consumers of a session, and the subscriptions that each serves.
//!
//! Subscriptions share a consumer if no subject matches two of them, so each delivery belongs to exactly one. A connection
//! adds subscriptions only to the consumers that it has created. A late request of an earlier connection thus cannot
//! take a filter away.
//!
//! A filter also needs another consumer if the stream holds a matching message for another session that arrived after
//! the consumer's start, or if it is forbidden and its undelivered messages take half of `max_ack_pending`.
//! If nats-server holds the streams, each subject gets its own consumer.

use std::collections::BTreeMap;
use std::time::Duration;

use config::options::Mqtt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::message::MESSAGES;
use super::sid::subject_of;

/// The prefix of the subjects on which consumers deliver.
pub(super) const INBOXES: &str = "$MQTT.sub.";
/// The most subscriptions that share a consumer, and the most bytes of their SIDs.
pub(super) const SHARED_MAX: usize = 32;
const SHARED_BYTES_MAX: usize = 4096;

/// Whether a consumer exists, and which connection has created it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// An earlier connection has created it.
    #[default]
    Inherited,
    /// It does not exist yet.
    Planned,
    /// This connection has created it.
    Created,
}

/// A consumer of `$MQTT_msgs`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Consumer {
    pub(super) durable_name: String,
    pub(super) deliver_subject: String,
    deliver_policy: String,
    ack_policy: String,
    ack_wait: u64,
    pub(super) max_ack_pending: u32,
    mem_storage: bool,
    pub(super) inactive_threshold: u64,
    /// The first sequence of a consumer that takes subscriptions over from another, until it exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) opt_start_seq: Option<u64>,
    /// Its subscriptions. In a record, there is at least one.
    #[serde(skip)]
    pub(super) sids: Vec<String>,
    /// Whether the threshold follows a session expiry interval that may have changed.
    #[serde(skip)]
    pub(super) follows_expiry: bool,
    #[serde(skip)]
    pub(super) stage: Stage,
    /// It delivers no message up to this sequence. Zero unless this connection has created it in the present stream.
    #[serde(skip)]
    pub(super) starts_after: u64,
}

impl Consumer {
    /// A consumer without subscriptions in the session with this `hash`. `unique` is a token that was never used.
    pub(super) fn new(settings: &Mqtt, hash: &str, unique: &str, inactive_threshold: u64) -> Self {
        Self {
            durable_name: format!("{hash}_{unique}"),
            deliver_subject: format!("{INBOXES}{unique}"),
            deliver_policy: "new".to_owned(),
            ack_policy: "explicit".to_owned(),
            ack_wait: nanos(settings.ack_wait),
            max_ack_pending: settings.max_ack_pending.into(),
            mem_storage: settings.consumer_memory_storage,
            inactive_threshold,
            stage: Stage::Planned,
            ..Self::default()
        }
    }

    pub(super) fn serves(&self, sid: &str) -> bool {
        self.sids.iter().any(|own| own == sid)
    }

    /// The SID of the subscription that a delivered message belongs to.
    pub(super) fn sid_for(&self, subject: &[u8]) -> Option<&str> {
        self.sids.iter().map(String::as_str).find(|sid| subject::matches(subject, subject_of(sid).as_bytes()))
    }

    /// Whether this connection may add a subscription that must not get the messages up to `earlier`.
    pub(super) fn takes_filter_after(&self, earlier: u64) -> bool {
        self.stage == Stage::Planned || self.stage == Stage::Created && self.starts_after >= earlier
    }

    fn has_room_for(&self, sid: &str) -> bool {
        let overlaps =
            |own: &String| subject::overlaps(subject_of(own).as_bytes(), subject_of(sid).as_bytes());
        self.sids.len() < SHARED_MAX
            && self.sids.iter().map(String::len).sum::<usize>() + sid.len() <= SHARED_BYTES_MAX
            && !self.sids.iter().any(overlaps)
    }

    /// Its filters in the stream.
    pub(super) fn filters(&self) -> impl Iterator<Item = String> {
        self.sids.iter().map(|sid| filter_of(sid))
    }

    /// The configuration with which to create it.
    pub(super) fn config(&self) -> Value {
        let mut config = json!(self);
        if self.opt_start_seq.is_some() {
            config["deliver_policy"] = "by_start_sequence".into();
        }
        self.set_filters(&mut config);
        config
    }

    /// The configuration to which an existing consumer must change, if its filters or its threshold are outdated.
    pub(super) fn changed_config(&self, present: &Value) -> Option<Value> {
        let mut config = Value::Object(present.as_object()?.clone());
        self.set_filters(&mut config);
        if self.follows_expiry
            && config["inactive_threshold"].as_u64().unwrap_or(0) != self.inactive_threshold
        {
            config["inactive_threshold"] = self.inactive_threshold.into();
        }
        Some(config).filter(|config| config != present)
    }

    fn set_filters(&self, config: &mut Value) {
        let Some(members) = config.as_object_mut() else { return };
        let ((key, filters), unused) = match &self.sids[..] {
            [only] => (("filter_subject", filter_of(only).into()), "filter_subjects"),
            _ => (("filter_subjects", self.filters().collect()), "filter_subject"),
        };
        members.remove(unused);
        members.insert(key.to_owned(), filters);
    }
}

/// A duration as JetStream's API has it.
pub(super) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(i64::MAX as u64)
}

/// A subscription's filter in the stream.
pub(super) fn filter_of(sid: &str) -> String {
    format!("{MESSAGES}{}", subject_of(sid))
}

/// All consumers of a session. A subscription has at most one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, Entry>", into = "BTreeMap<String, Entry>")]
pub(super) struct Consumers(Vec<Consumer>);

impl Consumers {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, Consumer> {
        self.0.iter()
    }

    pub(super) fn iter_mut(&mut self) -> std::slice::IterMut<'_, Consumer> {
        self.0.iter_mut()
    }

    pub(super) fn named(&self, name: &str) -> Option<&Consumer> {
        self.iter().find(|consumer| consumer.durable_name == name)
    }

    /// The consumer of a subscription.
    pub(super) fn of(&self, sid: &str) -> Option<&Consumer> {
        self.iter().find(|consumer| consumer.serves(sid))
    }

    /// The sum of their `max_ack_pending`.
    pub(super) fn ack_pending_max(&self) -> u64 {
        self.iter().map(|consumer| u64::from(consumer.max_ack_pending)).sum()
    }

    pub(super) fn push(&mut self, consumer: Consumer) {
        self.0.reserve_exact(1);
        self.0.push(consumer);
    }

    /// Adds a subscription to the first consumer that is suitable and has room for it.
    pub(super) fn share(&mut self, sid: &str, is_suitable: impl Fn(&Consumer) -> bool) -> Option<&Consumer> {
        let consumer = self.iter_mut().find(|own| is_suitable(own) && own.has_room_for(sid))?;
        consumer.sids.push(sid.to_owned());
        Some(consumer)
    }

    /// Removes a subscription, and its consumer if that has no other. Returns the consumer's name.
    pub(super) fn remove(&mut self, sid: &str) -> Option<String> {
        let name = self.of(sid)?.durable_name.clone();
        self.retain(|own| own != sid);
        Some(name)
    }

    /// Keeps these subscriptions, and the consumers that have one.
    pub(super) fn retain(&mut self, mut is_kept: impl FnMut(&str) -> bool) {
        self.0.retain_mut(|consumer| {
            consumer.sids.retain(|sid| is_kept(sid));
            !consumer.sids.is_empty()
        });
    }
}

/// A consumer in a stored record, under the SID of its first subscription. nats-server has only that one.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Entry {
    filter_subject: String,
    #[serde(rename = "myelin_sids", skip_serializing_if = "Vec::is_empty")]
    other_sids: Vec<String>,
    #[serde(flatten)]
    consumer: Consumer,
}

/// Leaves out invalid entries, because their names become parts of subjects.
impl From<BTreeMap<String, Entry>> for Consumers {
    fn from(entries: BTreeMap<String, Entry>) -> Self {
        let valid = entries.into_iter().filter(|(sid, Entry { filter_subject, consumer, .. })| {
            is_name(&consumer.durable_name)
                && consumer.deliver_subject.strip_prefix(INBOXES).is_some_and(is_name)
                && *filter_subject == filter_of(sid)
        });
        let with_sids = |(sid, entry): (String, Entry)| Consumer {
            sids: [sid].into_iter().chain(entry.other_sids).collect(),
            ..entry.consumer
        };
        let mut consumers: Vec<_> = valid.map(with_sids).collect();
        consumers.shrink_to_fit();
        Self(consumers)
    }
}

impl From<Consumers> for BTreeMap<String, Entry> {
    fn from(Consumers(consumers): Consumers) -> Self {
        let entry = |mut consumer: Consumer| {
            let mut sids = std::mem::take(&mut consumer.sids).into_iter();
            let first = sids.next()?;
            let entry = Entry { filter_subject: filter_of(&first), other_sids: sids.collect(), consumer };
            Some((first, entry))
        };
        consumers.into_iter().filter_map(entry).collect()
    }
}

/// Whether a consumer's name, or the end of its deliver subject, is one literal token.
pub(super) fn is_name(name: &str) -> bool {
    subject::is_literal(name.as_bytes()) && !name.contains('.')
}
