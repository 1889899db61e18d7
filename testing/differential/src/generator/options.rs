//! The options of streams, sources and consumers that have no steps of their own.

use serde_json::{Value, json};

use super::{FILTERS, FUTURE, Feature, Generator, HOUR};
use crate::step::{REPUBLISHED, StreamId};

const PAST: &str = "2020-01-01T00:00:00Z";

impl Generator {
    /// Adds an option that only a creation may set.
    pub(super) fn add_fixed_stream_option(&mut self, stream: StreamId, config: &mut Value) {
        let choices =
            [json!({"first_seq": 7}), json!({"persist_mode": "default"}), json!({"mirror_direct": true})];
        self.add(config, &choices[..if stream.1 == 'M' { 3 } else { 2 }]);
    }

    /// Adds an option that an update may change too.
    pub(super) fn add_stream_option(&mut self, stream: StreamId, config: &mut Value) {
        let own = |generator: &mut Self, end| generator.subject(stream, &[end]);
        let transform = json!({"src": own(self, "x.*"), "dest": own(self, "y.{{wildcard(1)}}")});
        let republish = json!({
            "src": own(self, ">"),
            "dest": format!("{REPUBLISHED}.{}.>", stream.1),
            "headers_only": self.below(2) == 0,
        });
        let limits = json!({"max_ack_pending": self.pick(&[2, 100]), "inactive_threshold": 2 * HOUR});
        let choices = [
            json!({"description": self.pick(&["", "text"])}),
            json!({"metadata": {"owner": self.pick(&["one", "other"])}}),
            json!({"max_consumers": self.pick(&[-1, 1, 2])}),
            json!({"max_age": self.pick(&[0, 2 * HOUR, HOUR / 2])}),
            json!({"duplicate_window": self.pick(&[HOUR, 2 * HOUR])}),
            json!({"compression": self.pick(&["none", "s2"])}),
            json!({"deny_delete": self.below(3) > 0}),
            json!({"deny_purge": self.below(3) > 0}),
            json!({"consumer_limits": limits}),
            json!({"allow_direct": self.below(2) == 0}),
            // The rest is for streams with subjects. A copy would stop when it is sealed, or at a message that is too large.
            json!({"sealed": self.below(3) == 0}),
            json!({"max_msg_size": self.pick(&[-1, 30])}),
            json!({"subjects": [own(self, ">"), format!("more.{}", stream.1)]}),
            json!({"subject_transform": self.pick(&[transform, Value::Null])}),
            json!({"republish": self.pick(&[republish.clone(), republish, Value::Null])}),
            json!({"discard": "new", "discard_new_per_subject": true, "max_msgs_per_subject": 2}),
            json!({"subject_delete_marker_ttl": HOUR}),
        ];
        self.add(config, &choices[..choices.len() - if matches!(stream.1, 'A' | 'B') { 0 } else { 7 }]);
    }

    /// Adds an option to the link to `origin`.
    pub(super) fn add_source_option(&mut self, origin: StreamId, link: &mut Value) {
        let transform = json!({"src": self.subject(origin, &FILTERS[..3]), "dest": "moved"});
        let choices = [
            json!({"opt_start_seq": 1 + self.below(4)}),
            json!({"opt_start_time": PAST}),
            json!({"filter_subject": null, "subject_transforms": [transform]}),
        ];
        self.add(link, &choices);
    }

    pub(super) fn add_consumer_option(&mut self, name: &str, config: &mut Value) {
        let is_push = config["deliver_subject"].is_string();
        let mut choices = vec![
            json!({"name": name}),
            json!({"description": self.pick(&["", "text"])}),
            json!({"metadata": {"owner": self.pick(&["one", "other"])}}),
            json!({"ack_wait": 2 * HOUR}),
            json!({"backoff": [HOUR, 2 * HOUR]}),
            json!({"replay_policy": "instant"}),
            json!({"sample_freq": self.pick(&["100%", "50"])}),
            json!({"inactive_threshold": self.pick(&[HOUR, 3 * HOUR])}),
            json!({"mem_storage": true}),
            json!({"pause_until": self.pick(&[PAST, FUTURE])}),
        ];
        choices.extend(if is_push {
            vec![json!({"rate_limit_bps": 1 << 30}), json!({"flow_control": true, "idle_heartbeat": HOUR})]
        } else {
            vec![
                json!({"max_waiting": 1 + self.below(2)}),
                json!({"max_batch": self.pick(&[2, 200])}),
                json!({"max_expires": self.pick(&[HOUR / 2, 2 * HOUR])}),
                json!({"max_bytes": 1 << 20}),
            ]
        });
        if self.has(Feature::MyelinOptions) {
            let own = [
                json!({"ordering_key": self.pick(&["subject", "tokens:2"])}),
                json!({"max_ack_pending_per_subject": 1 + self.below(2)}),
                json!({"deadline": HOUR}),
                json!({"metadata": {"myelin.dev/deadline": "1h"}}),
            ];
            choices.extend(own.iter().cycle().take(12).cloned());
        }
        self.add(config, &choices);
    }
}
