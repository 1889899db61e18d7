//! Keeps sessions when the JetStream domain changes, although it is a part of their records' subjects.
//!
//! The subjects of `$MQTT_sess` list every domain in which it was used. A record moves to the present one when its client
//! connects.

use serde_json::Value;

/// The subjects of a stream that was created without a domain. They overlap those of every domain.
const ALL: &str = "$MQTT.sess.>";
/// The records without a domain alone.
const WITHOUT_DOMAIN: &str = "$MQTT.sess.*";

/// How a stream of sessions serves the present domain.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Domains {
    /// The subjects to which the stream must change, if any.
    pub(super) subjects: Option<Vec<String>>,
    /// The subject prefixes of records that were written in other domains.
    pub(super) former: Vec<String>,
}

impl Domains {
    /// `wanted` is the subject with which the stream would be created now.
    pub(super) fn of(config: &Value, wanted: &str) -> Self {
        let present = config["subjects"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let present: Vec<_> = present.collect();
        // Other subjects are an administrator's own arrangement.
        let is_usual = |subject: &&str| subject.starts_with("$MQTT.sess.") && subject.ends_with(['>', '*']);
        if present == [wanted] || present.is_empty() || !present.iter().chain([&wanted]).all(is_usual) {
            return Self { subjects: None, former: Vec::new() };
        }
        let narrow = |subject: &str| if subject == ALL { WITHOUT_DOMAIN } else { subject }.to_owned();
        let own = narrow(wanted);
        let mut subjects: Vec<_> = present.iter().map(|subject| narrow(subject)).collect();
        let former = subjects.iter().filter(|subject| **subject != own);
        let former = former.map(|subject| subject[..subject.len() - 1].to_owned()).collect();
        let is_missing = !subjects.contains(&own);
        subjects.push(own);
        Self { subjects: is_missing.then_some(subjects), former }
    }
}
