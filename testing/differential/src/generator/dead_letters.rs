//! Jobs that become dead letters, the commands for them, and the consumers that change meanwhile.

use serde_json::{Value, json};

use super::{FILTERS, Feature, Generator};
use crate::step::{Action, LETTERS, Step, StreamId};

impl Generator {
    pub(super) fn create_letter_stream(&mut self) -> Step {
        // A memory stream would refuse the letters of file streams.
        let compression = self.pick(&["none", "none", "none", "none", "s2"]);
        Step::new(Action::CreateStream, LETTERS, "", json!({"compression": compression}))
    }

    /// Gives most consumers that can have one a dead-letter subject, in either form.
    pub(super) fn add_dead_letter_subject(&mut self, stream: StreamId, name: &str, config: &mut Value) {
        if self.has(Feature::DeadLetters) && stream.0 == LETTERS.0 && config["ack_policy"].is_null() {
            let subject = format!("d.{}.{name}", stream.1);
            let field = json!({"dead_letter_subject": subject});
            let metadata = json!({"metadata": {"myelin.dev/dead-letter-subject": subject}});
            self.add(config, &[field.clone(), field, metadata.clone(), metadata, json!({})]);
        }
    }

    pub(super) fn dead_letter_steps(&mut self) -> Vec<Step> {
        let (stream, name) = self.pick(&self.consumers.clone());
        let step = |action, fields| Step::new(action, stream, name, fields);
        match self.below(12) {
            0..4 => {
                let origin = (stream.0, if stream.1 == 'B' { 'B' } else { 'A' });
                // Most filters match one of these subjects.
                let mut steps = Vec::from_iter(["x", "x.1", self.pick(&["y", "z"])].map(|end| {
                    Step::new(Action::Publish, origin, &self.subject(origin, &[end]), Value::Null)
                }));
                let term = json!({"delivery": self.below(4), "body": self.pick(&["+TERM", "+TERM invalid"])});
                steps.extend([step(Action::Pull, json!({"batch": 3})), step(Action::Ack, term)]);
                steps
            }
            4 => vec![step(Action::DeleteConsumer, Value::Null), self.create_named_consumer(stream, name)],
            5 => {
                let mut fields = json!({"dead_letter_subject": ""});
                if self.below(2) == 0 {
                    fields = json!({});
                    self.add_dead_letter_subject(stream, name, &mut fields);
                }
                vec![step(Action::UpdateConsumer, fields)]
            }
            _ => vec![self.dead_letter_command(stream, name)],
        }
    }

    fn dead_letter_command(&mut self, stream: StreamId, consumer: &str) -> Step {
        let command = self.pick(&["list", "count", "discard", "replay", "replay", "replay", "replay"]);
        let mut flags = json!({});
        if self.below(3) == 0 {
            let filters = [
                json!({"consumer": consumer}),
                json!({"subject": format!("d.{}.*", stream.1)}),
                json!({"original-subject": self.subject(stream, &FILTERS)}),
                json!({"original-stream": stream.1}),
                json!({"reason": self.pick(&["max_deliver", "invalid"])}),
                json!({"contains": "m01"}),
                json!({"start-seq": 2}),
                json!({"limit": 1}),
            ];
            self.add(&mut flags, &filters);
        }
        if command == "replay" && self.below(4) == 0 {
            flags["republish"] = true.into();
        }
        Step::new(Action::DeadLetters, LETTERS, command, flags)
    }
}
