//! The stored record of a session: nats-server's JSON document, with `myelin_*` fields that it ignores.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use config::options::Mqtt;
use jetstream::source::short_hash;
use protocol::mqtt::Qos;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::consumers::{Consumer, Consumers, is_name, nanos};
use super::group::Group;
use super::message::is_reserved;
use super::sid::{by_sid, sids};
use crate::bus::MqttOptions;

/// The shortest `inactive_threshold` of a session that expires. The threshold removes its consumers even if its server
/// has failed, but a short partition must spare those of a connected client.
const INACTIVE_THRESHOLD_MIN: Duration = Duration::from_secs(3600);
/// The most shared subscriptions of a session.
pub(super) const GROUPS_MAX: usize = 64;
/// The highest subscription identifier.
const SUBSCRIPTION_ID_MAX: u32 = 0x0fff_ffff;

/// A session.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The hash of the name of the server that wrote it.
    pub(super) origin: String,
    /// The client identifier.
    pub(super) id: String,
    /// The session began with its connection, and ends with it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) clean: bool,
    /// The granted QoS, by the subject of the filter.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) subs: BTreeMap<String, u8>,
    /// The consumers of the filters with QoS 1 or 2.
    #[serde(skip_serializing_if = "Consumers::is_empty")]
    pub(super) cons: Consumers,
    /// The names of consumers that the session has given up, and that may still exist.
    #[serde(rename = "myelin_retired", skip_serializing_if = "Vec::is_empty")]
    pub(super) retired: Vec<String>,
    /// nats-server's consumer of outgoing PUBREL packets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pubrel: Option<Box<Consumer>>,
    /// Identifies the connection that wrote it.
    #[serde(rename = "myelin_owner")]
    pub(super) owner: String,
    /// Outgoing QoS 2 exchanges, oldest first. Filled only while the record is read or written.
    #[serde(rename = "myelin_exchanges", skip_serializing_if = "Vec::is_empty")]
    pub(super) exchanges: Vec<Exchange>,
    /// The latest timestamp of their messages, in Unix nanoseconds. A stored record may lack it.
    #[serde(rename = "myelin_newest_exchange", skip_serializing_if = "Option::is_none")]
    pub(super) newest_exchange: Option<u64>,
    /// Written only by a connection that ends, and removed by the next one.
    #[serde(rename = "myelin_unacknowledged", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) unacknowledged: Unacknowledged,
    /// The seconds by which the session outlives a connection; `None` for no limit.
    #[serde(rename = "myelin_expiry", skip_serializing_if = "Option::is_none")]
    pub(super) expiry: Option<u32>,
    /// When the session ends, in Unix milliseconds. Written only by a connection that ends.
    #[serde(rename = "myelin_expires_at", skip_serializing_if = "Option::is_none")]
    pub(super) expires_at: Option<u64>,
    /// The options that differ from the default, by the subject of the filter.
    #[serde(rename = "myelin_options", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) options: BTreeMap<String, MqttOptions>,
    /// The shared subscriptions, by the key of their group.
    #[serde(rename = "myelin_groups", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) groups: BTreeMap<String, Membership>,
}

/// A shared subscription of a session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Membership {
    /// Whether the granted QoS is 1, and not 0.
    pub(super) acknowledges: bool,
    pub(super) options: MqttOptions,
}

/// The packet identifier and the stream sequence of the QoS 1 messages in flight, by the name of their consumer.
pub(super) type Unacknowledged = BTreeMap<String, Vec<(u16, u64)>>;

/// An outgoing QoS 2 exchange: the packet identifier, whether PUBREC has arrived, and the consumer and stream
/// sequence of a message that is not yet acknowledged there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Exchange(pub(super) u16, pub(super) bool, pub(super) Option<(String, u64)>);

impl Record {
    /// Reads a record and drops its invalid entries. Any client with access to the stream can write one, and
    /// its names become parts of subjects.
    pub(super) fn decode(json: &[u8]) -> Result<Self, serde_json::Error> {
        let mut record: Self = serde_json::from_slice(json).or_else(|_| {
            let mut document = serde_json::from_slice(json)?;
            remove_nulls(&mut document);
            serde_json::from_value(document)
        })?;
        record.subs.retain(|subject, qos| {
            subject::is_valid(subject.as_bytes()) && !is_reserved(subject.as_bytes()) && *qos <= 2
        });
        let with_consumers = record.subs.iter().filter(|(_, qos)| **qos > 0);
        let mut unserved: BTreeSet<_> =
            with_consumers.flat_map(|(subject, _)| sids(subject)).map(|(sid, _)| sid).collect();
        record.cons.retain(|sid| unserved.remove(sid));
        record.pubrel.take_if(|consumer| !is_name(&consumer.durable_name));
        let is_own = |name: &str| record.cons.named(name).is_some();
        for Exchange(_, _, source) in &mut record.exchanges {
            source.take_if(|(name, _)| !is_own(name));
        }
        record.unacknowledged.retain(|name, _| is_own(name));
        record.retired.retain(|name| is_name(name) && !is_own(name));
        record
            .options
            .retain(|subject, own| record.subs.contains_key(subject) && own.id <= SUBSCRIPTION_ID_MAX);
        let groups = std::mem::take(&mut record.groups).into_iter();
        let groups =
            groups.filter(|(key, own)| Group::of_key(key).is_some() && own.options.id <= SUBSCRIPTION_ID_MAX);
        record.groups = groups.take(GROUPS_MAX).collect();
        Ok(record)
    }

    /// Whether the session is over at `now`, in Unix milliseconds, provided that its connection is.
    pub(super) fn has_ended(&self, now: u64) -> bool {
        self.clean || self.expiry == Some(0) || self.expires_at.is_some_and(|at| at <= now)
    }

    /// Derives the thresholds of the consumers from the expiry interval.
    pub(super) fn follow_expiry(&mut self, settings: &Mqtt) {
        let threshold = inactive_threshold(settings, self.expiry).map_or(0, nanos);
        for consumer in self.cons.iter_mut() {
            (consumer.inactive_threshold, consumer.follows_expiry) = (threshold, true);
        }
    }

    /// The client identifier as a token of subjects.
    pub(super) fn token(&self) -> Cow<'_, str> {
        if is_token(&self.id) { self.id.as_str().into() } else { format!("#{}", short_hash(&self.id)).into() }
    }

    /// The options of the subscription with this SID.
    pub(super) fn options(&self, sid: &str) -> MqttOptions {
        by_sid(&self.options, sid).unwrap_or_default()
    }

    /// The record of a clean session serves only to delete its consumers, so it leaves out the other filters.
    pub(super) fn encode(&self) -> Vec<u8> {
        let json = if self.clean {
            let subs = self.subs.iter().filter(|(_, qos)| self.stores(Some(**qos)).is_some());
            serde_json::to_vec(&Self {
                origin: self.origin.clone(),
                id: self.id.clone(),
                clean: true,
                subs: subs.map(|(subject, qos)| (subject.clone(), *qos)).collect(),
                cons: self.cons.clone(),
                retired: self.retired.clone(),
                owner: self.owner.clone(),
                ..Self::default()
            })
        } else {
            serde_json::to_vec(self)
        };
        json.unwrap_or_else(|_| unreachable!("all keys are strings"))
    }

    /// The QoS of a filter, if the encoded record has filters with that QoS.
    pub(super) fn stores(&self, qos: Option<u8>) -> Option<u8> {
        qos.filter(|qos| !self.clean || *qos > 0)
    }

    /// The QoS granted to the subscription with this SID, if it exists.
    pub(super) fn qos(&self, sid: &str) -> Option<Qos> {
        Qos::new(by_sid(&self.subs, sid)?)
    }
}

/// Whether a client identifier can be a token of a subject.
fn is_token(id: &str) -> bool {
    !id.contains(|char: char| char.is_ascii_whitespace() || matches!(char, '\0' | '.' | '*' | '>'))
}

/// The expiry interval that a client gets if it asks for `seconds`. No session outlives its consumers.
pub(super) fn granted_expiry(settings: &Mqtt, seconds: u32) -> Option<u32> {
    let max = settings.consumer_inactive_threshold.and_then(|max| u32::try_from(max.as_secs().max(1)).ok());
    Some(seconds.min(max.unwrap_or(u32::MAX))).filter(|seconds| *seconds != u32::MAX)
}

/// The time after which JetStream deletes the unused consumers and the record of a session.
pub(super) fn inactive_threshold(settings: &Mqtt, expiry: Option<u32>) -> Option<Duration> {
    let of_expiry = expiry.map(|seconds| Duration::from_secs(seconds.into()).max(INACTIVE_THRESHOLD_MIN));
    settings.consumer_inactive_threshold.or(of_expiry)
}

/// nats-server reads a member that is `null` as absent.
fn remove_nulls(document: &mut Value) {
    if let Value::Object(members) = document {
        members.retain(|_, value| !value.is_null());
        members.values_mut().for_each(remove_nulls);
    }
}

/// The bytes of a filter in the encoded record, at most.
pub(super) fn encoded_size(subject: &str) -> usize {
    let escaped = subject.bytes().filter(|byte| matches!(byte, ..b' ' | b'"' | b'\\')).count();
    subject.len() + escaped * "u0000".len() + r#""":0,"#.len()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_forged_record_cannot_name_other_subjects() {
        let own = "any_x";
        let consumer = |name: &str, inbox: &str, filter: &str| json!({"durable_name": name, "deliver_subject": inbox, "filter_subject": filter});
        let mut shared = consumer(own, "$MQTT.sub.x", "$MQTT.msgs.a");
        shared["myelin_sids"] = json!(["a.>", "a.>", "$MQTT.msgs.>", "unknown"]);
        let forged = json!({
            "id": "c",
            "subs": {"a.>": 2, "b": 1, "c": 1, "d": 1, "$MQTT.msgs.>": 0, "e f": 0, "g": 3},
            "cons": {
                "a fwc": shared,
                "b": consumer("other.x", "$MQTT.sub.x", "$MQTT.msgs.b"),
                "c": consumer(own, "secrets", "$MQTT.msgs.c"),
                "d": consumer(own, "$MQTT.sub.x", "$MQTT.msgs.>"),
            },
            "myelin_exchanges": [[1, true, ["other.x", 5]]],
            "myelin_options": {"b": {"id": 7}, "c": {"id": 268_435_456}, "g": {"id": 1}},
            "myelin_groups": {"g/a.>": {}, "g+/a": {}, "g/$MQTT.>": {}, "g/a b": {}, "g": {}},
        });
        let record = Record::decode(forged.to_string().as_bytes()).unwrap();
        assert_eq!(record.subs.keys().collect::<Vec<_>>(), ["a.>", "b", "c", "d"]);
        assert_eq!(record.cons.iter().map(|own| &own.sids[..]).collect::<Vec<_>>(), [["a fwc", "a.>"]]);
        assert_eq!(record.qos("a fwc"), Some(Qos::ExactlyOnce));
        assert_eq!(record.options.keys().collect::<Vec<_>>(), ["b"]);
        assert_eq!(record.groups.keys().collect::<Vec<_>>(), ["g/a.>"]);
        assert_eq!(record.exchanges, [Exchange(1, true, None)]);
    }
}
