//! Compares a stream with its copy. Each difference is one line of the report.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::staging::ImportedConsumer;
use api::jetstream::stream::{Retention, StoredMessage, StreamConfig, StreamState};
use serde_json::{Value, json};

use super::plan;
use super::snapshot::Snapshot;

pub(super) fn differs(what: &str, source: impl std::fmt::Display, target: impl std::fmt::Display) -> String {
    format!("{what} is {source} on the source and {target} on the target")
}

fn fields(what: &str, source: &Value, target: &Value) -> Vec<String> {
    let names: BTreeSet<_> =
        [source, target].into_iter().filter_map(Value::as_object).flat_map(|o| o.keys()).collect();
    let changed = names.into_iter().filter(|name| source[name] != target[name]);
    changed.map(|name| differs(&format!("{what}{name}"), &source[name], &target[name])).collect()
}

/// An empty stream's first sequence depends on how it became empty, and has no effect.
pub(super) fn extent(state: &StreamState) -> [u64; 3] {
    [state.messages, if state.messages == 0 { 0 } else { state.first_seq }, state.last_seq]
}

/// Compares everything but the messages and the consumers' progress. `config` and `consumers` are what the plan wants.
pub(super) fn stream(
    source: &Snapshot,
    config: &StreamConfig,
    consumers: &BTreeMap<String, ImportedConsumer>,
    copy: &Snapshot,
) -> Vec<String> {
    let mut lines = fields("", &json!(config), &json!(copy.info.config));
    let numbers = extent(&source.info.state).into_iter().zip(extent(&copy.info.state));
    for (what, (own, copied)) in ["the message count", "first_seq", "last_seq"].into_iter().zip(numbers) {
        lines.extend((own != copied).then(|| differs(what, own, copied)));
    }
    for (name, wanted) in consumers {
        let Some(copied) = copy.consumers.get(name) else {
            lines.push(format!("consumer {name:?} is missing on the target"));
            continue;
        };
        // An active mirror or source takes over its consumer at once.
        if wanted.config.sourcing && !copy.is_staged() {
            continue;
        }
        let what = format!("consumer {name:?}: ");
        lines.extend(fields(&what, &json!(wanted.config), &json!(copied.config)));
    }
    let extra = copy.consumers.keys().filter(|name| copy.is_staged() && !consumers.contains_key(*name));
    lines.extend(extra.map(|name| format!("consumer {name:?} exists only on the target")));
    lines
}

/// What a consumer will do with a message up to its position.
pub(super) fn fate(consumer: &ImportedConsumer, sequence: u64, stream: &StreamConfig) -> String {
    let pending = consumer.pending.get(&sequence);
    match pending.filter(|count| !plan::is_last_delivery(&consumer.config, **count)) {
        Some(count) => format!("due for delivery {}", u64::from(*count) + 1),
        None if stream.retention != Retention::Limits
            && (pending.is_some() || consumer.exhausted.contains_key(&sequence)) =>
        {
            "kept after max_deliver".to_owned()
        }
        None => "done".to_owned(),
    }
}

/// Compares a message with the target's first message at or after its sequence. Content is never shown.
pub(super) fn message(source: &StoredMessage, copy: Option<&StoredMessage>) -> Option<String> {
    let problem = match copy.filter(|copy| copy.seq == source.seq) {
        None => "is missing",
        Some(copy) if copy.subject != source.subject => "has another subject",
        Some(copy) if copy.time != source.time => "has another timestamp",
        Some(copy) if copy.hdrs != source.hdrs => "has other headers",
        Some(copy) if copy.data != source.data => "has another payload",
        Some(_) => return None,
    };
    Some(format!("message {} {problem} on the target", source.seq))
}

/// What publishers, consumers and origins change. Expiry is left out, because it never pauses.
pub(super) fn activity(source: &Snapshot) -> Value {
    let consumers = source.consumers.values().map(|consumer| {
        // Removals move the position of an idle consumer too, so only deliveries and pending acks count.
        json!([consumer.config, consumer.delivered.consumer_seq, consumer.num_ack_pending])
    });
    let (info, consumers) = (&source.info, Vec::from_iter(consumers));
    json!([info.created, info.config, info.state.last_seq, plan::source_positions(info, false), consumers])
}

#[cfg(test)]
mod tests {
    use api::Time;
    use api::jetstream::consumer::{ConsumerConfig, ConsumerInfo};

    use super::*;

    #[test]
    fn every_part_of_a_message_is_compared() {
        let source = StoredMessage { seq: 4, subject: "a".to_owned(), ..StoredMessage::default() };
        let after = |change: fn(&mut StoredMessage)| {
            let mut copy = source.clone();
            change(&mut copy);
            message(&source, Some(&copy)).unwrap_or_default()
        };
        assert_eq!(after(|_| {}), "");
        assert_eq!(after(|copy| copy.seq = 5), "message 4 is missing on the target");
        assert!(after(|copy| copy.subject.push('b')).contains("subject"));
        assert!(after(|copy| copy.time = Time::from_unix_nanos(1)).contains("timestamp"));
        assert!(after(|copy| copy.hdrs.push(1)).contains("headers"));
        assert!(after(|copy| copy.data.push(1)).contains("payload"));
    }

    #[test]
    fn differences_name_the_field_and_both_values() {
        let mut source = Snapshot::default();
        source.info.state.last_seq = 9;
        let mut copy = source.clone();
        let wanted = ImportedConsumer::default();
        let consumers = BTreeMap::from(["C", "D"].map(|name| (name.to_owned(), wanted.clone())));
        let consumer = ConsumerInfo { config: Some(ConsumerConfig::default()), ..ConsumerInfo::default() };
        (copy.info.config.max_msgs, copy.info.state.last_seq) = (5, 8);
        copy.consumers.insert("C".to_owned(), consumer);
        assert_eq!(
            stream(&source, &source.info.config, &consumers, &copy),
            [
                "max_msgs is 0 on the source and 5 on the target",
                "last_seq is 9 on the source and 8 on the target",
                "consumer \"D\" is missing on the target"
            ]
        );
    }
}
