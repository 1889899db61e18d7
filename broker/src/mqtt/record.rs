//! The stored record of a session: nats-server's JSON document, with three fields that it ignores.

use std::collections::BTreeMap;
use std::time::Duration;

use config::options::Mqtt;
use protocol::mqtt::{Qos, topic};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::message::{MESSAGES, is_reserved};

/// The prefix of the subjects on which consumers deliver.
const INBOXES: &str = "$MQTT.sub.";
/// The end of the SID for the parent of a filter that ends in `/#`.
const PARENT_SUFFIX: &str = " fwc";
/// Removes the consumers of a clean session whose server has failed, which would otherwise keep messages forever.
const CLEAN_INACTIVE_THRESHOLD: Duration = Duration::from_secs(3600);

/// A session.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The hash of the name of the server that wrote it.
    pub(super) origin: String,
    /// The client identifier.
    pub(super) id: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) clean: bool,
    /// The granted QoS, by the subject of the filter.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) subs: BTreeMap<String, u8>,
    /// The consumers, by SID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) cons: BTreeMap<String, Consumer>,
    /// nats-server's consumer of outgoing PUBREL packets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pubrel: Option<Box<Consumer>>,
    /// Identifies the connection that wrote it.
    #[serde(rename = "myelin_owner")]
    pub(super) owner: String,
    /// Outgoing QoS 2 exchanges, oldest first. Filled only while the record is read or written.
    #[serde(rename = "myelin_exchanges", skip_serializing_if = "Vec::is_empty")]
    pub(super) exchanges: Vec<Exchange>,
    /// Written only by a connection that ends, and removed by the next one.
    #[serde(rename = "myelin_unacknowledged", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) unacknowledged: Unacknowledged,
}

/// The packet identifier and the stream sequence of the QoS 1 messages in flight, by the name of their consumer.
pub(super) type Unacknowledged = BTreeMap<String, Vec<(u16, u64)>>;

/// An outgoing QoS 2 exchange: the packet identifier, whether PUBREC has arrived, and the consumer and stream
/// sequence of a message that is not yet acknowledged there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Exchange(pub(super) u16, pub(super) bool, pub(super) Option<(String, u64)>);

/// The configuration of a subscription's consumer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Consumer {
    pub(super) durable_name: String,
    pub(super) deliver_subject: String,
    pub(super) filter_subject: String,
    deliver_policy: String,
    ack_policy: String,
    ack_wait: u64,
    pub(super) max_ack_pending: u32,
    mem_storage: bool,
    inactive_threshold: u64,
}

impl Consumer {
    /// A consumer for `subject` in the session with this `hash`. `unique` is a token that was never used.
    pub(super) fn new(settings: &Mqtt, (hash, is_clean): (&str, bool), subject: &str, unique: &str) -> Self {
        let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(i64::MAX as u64);
        let threshold =
            settings.consumer_inactive_threshold.or_else(|| is_clean.then_some(CLEAN_INACTIVE_THRESHOLD));
        Self {
            durable_name: format!("{hash}_{unique}"),
            deliver_subject: format!("{INBOXES}{unique}"),
            filter_subject: format!("{MESSAGES}{subject}"),
            deliver_policy: "new".to_owned(),
            ack_policy: "explicit".to_owned(),
            ack_wait: nanos(settings.ack_wait),
            max_ack_pending: settings.max_ack_pending.into(),
            mem_storage: settings.consumer_memory_storage,
            inactive_threshold: threshold.map_or(0, nanos),
        }
    }
}

impl Record {
    /// Reads a record and drops its invalid entries. Any client with access to the stream can write one, and
    /// its names become parts of subjects.
    pub(super) fn decode(json: &[u8]) -> Result<Self, serde_json::Error> {
        let mut record: Self = serde_json::from_slice(json).or_else(|_| {
            let mut document = serde_json::from_slice(json)?;
            remove_nulls(&mut document);
            serde_json::from_value(document)
        })?;
        let is_token = |name: &str| subject::is_literal(name.as_bytes()) && !name.contains('.');
        record.subs.retain(|subject, qos| {
            subject::is_valid(subject.as_bytes()) && !is_reserved(subject.as_bytes()) && *qos <= 2
        });
        let mut stored = std::mem::take(&mut record.cons);
        let with_consumers = record.subs.iter().filter(|(_, qos)| **qos > 0);
        for (sid, subject) in with_consumers.flat_map(|(subject, _)| sids(subject)) {
            let consumer = stored.remove(&sid).filter(|consumer| {
                is_token(&consumer.durable_name)
                    && consumer.deliver_subject.strip_prefix(INBOXES).is_some_and(is_token)
                    && consumer.filter_subject.strip_prefix(MESSAGES) == Some(subject)
            });
            record.cons.extend(consumer.map(|consumer| (sid, consumer)));
        }
        record.pubrel.take_if(|consumer| !is_token(&consumer.durable_name));
        let is_own = |name: &str| record.cons.values().any(|consumer| consumer.durable_name == name);
        for Exchange(_, _, source) in &mut record.exchanges {
            source.take_if(|(name, _)| !is_own(name));
        }
        record.unacknowledged.retain(|name, _| is_own(name));
        Ok(record)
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
        let level = match sid.strip_suffix(PARENT_SUFFIX) {
            Some(parent) => self.subs.get(&format!("{parent}.>")),
            None => self.subs.get(sid),
        };
        Qos::new(*level?)
    }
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

/// The SID and the subject of each subscription that a filter needs.
pub(super) fn sids(subject: &str) -> impl Iterator<Item = (String, &str)> {
    let parent = topic::parent(subject).map(|parent| (format!("{parent}{PARENT_SUFFIX}"), parent));
    parent.into_iter().chain([(subject.to_owned(), subject)])
}

/// The subject of the subscription with this SID.
pub(super) fn subject_of(sid: &str) -> &str {
    sid.strip_suffix(PARENT_SUFFIX).unwrap_or(sid)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_forged_record_cannot_name_other_subjects() {
        let own = "any_x";
        let consumer = |name: &str, inbox: &str, filter: &str| json!({"durable_name": name, "deliver_subject": inbox, "filter_subject": filter});
        let forged = json!({
            "id": "c",
            "subs": {"a.>": 2, "b": 1, "c": 1, "d": 1, "$MQTT.msgs.>": 0, "e f": 0, "g": 3},
            "cons": {
                "a fwc": consumer(own, "$MQTT.sub.x", "$MQTT.msgs.a"),
                "b": consumer("other.x", "$MQTT.sub.x", "$MQTT.msgs.b"),
                "c": consumer(own, "secrets", "$MQTT.msgs.c"),
                "d": consumer(own, "$MQTT.sub.x", "$MQTT.msgs.>"),
            },
            "myelin_exchanges": [[1, true, ["other.x", 5]]],
        });
        let record = Record::decode(forged.to_string().as_bytes()).unwrap();
        assert_eq!(record.subs.keys().collect::<Vec<_>>(), ["a.>", "b", "c", "d"]);
        assert_eq!(record.cons.keys().collect::<Vec<_>>(), ["a fwc"]);
        assert_eq!(record.qos("a fwc"), Some(Qos::ExactlyOnce));
        assert_eq!(record.exchanges, [Exchange(1, true, None)]);
    }
}
