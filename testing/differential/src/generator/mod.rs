//! Turns a seed into steps. A seed enables only some features, so that those meet often.

#[cfg(test)]
mod coverage;
mod dead_letters;
mod options;

use serde_json::{Value, json};

use crate::step::{Action, BRIEF, CONSUMERS, Origin, Step, StreamId};

/// Random steps before, between and after the two disturbances.
const PHASE_STEPS: usize = 20;
/// Timers that must not fire, in nanoseconds.
const HOUR: u64 = 3_600_000_000_000;
const FUTURE: &str = "2100-01-01T00:00:00Z";
const SUBJECTS: [&str; 6] = ["x", "y", "z", "x.1", "x.2", "y.1"];
const FILTERS: [&str; 7] = ["x", "y", "z", "*", "x.*", "*.1", ">"];

#[derive(Clone, Copy)]
enum Feature {
    Accounts,
    SecondStream,
    Copies,
    Limits,
    Removals,
    Rollups,
    Expectations,
    Ttls,
    Counters,
    Schedules,
    AtomicBatches,
    FastBatches,
    Updates,
    StartPositions,
    AckPolicies,
    ConsumerLimits,
    Administration,
    WaitingPulls,
    Push,
    PriorityGroups,
    StreamOptions,
    SourceOptions,
    SourceEdits,
    ConsumerOptions,
    MyelinOptions,
    /// An application declares its streams and consumers again after each disturbance.
    Declarations,
    DeadLetters,
    /// Makes streams and consumers in memory more frequent.
    Memory,
    /// Messages arrive from other origins during the disturbances.
    Origins,
}

struct Generator {
    /// SplitMix64, so that a seed does not depend on the version of a library.
    state: u64,
    /// One bit per [`Feature`].
    features: u64,
    streams: Vec<StreamId>,
    consumers: Vec<(StreamId, &'static str)>,
}

pub(crate) fn generate(seed: u64) -> Vec<Step> {
    let mut generator = Generator { state: seed, features: 0, streams: Vec::new(), consumers: Vec::new() };
    generator.features = generator.number() & (generator.number() | generator.number());
    let mut steps = vec![generator.create_stream((0, 'A')), generator.create_consumer((0, 'A'))];
    if generator.has(Feature::DeadLetters) {
        steps.insert(0, generator.create_letter_stream());
    }
    for phase in 0..3 {
        steps.extend((phase > 0).then(|| generator.disturbance()));
        if phase > 0 && generator.has(Feature::Declarations) {
            steps.extend(generator.declarations(&steps));
        }
        steps.extend(std::iter::repeat_with(|| generator.steps()).flatten().take(PHASE_STEPS));
    }
    let drain = |(stream, name)| Step::new(Action::Pull, stream, name, json!({"batch": 200}));
    steps.extend(generator.consumers.into_iter().map(drain));
    steps
}

impl Generator {
    fn number(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let value = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        value ^ (value >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.number() % bound as u64) as usize
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    fn has(&self, feature: Feature) -> bool {
        self.features >> feature as u32 & 1 == 1
    }

    /// True once in so many times, if the feature is enabled.
    fn uses(&mut self, feature: Feature, times: usize) -> bool {
        self.has(feature) && self.below(times) == 0
    }

    /// Adds the fields of one of the choices.
    fn add(&mut self, fields: &mut Value, choices: &[Value]) {
        if let (Value::Object(fields), Value::Object(choice)) = (fields, self.pick(choices)) {
            fields.extend(choice);
        }
    }

    fn subject(&mut self, stream: StreamId, ends: &[&str]) -> String {
        format!("{}.{}", if stream.1 == 'B' { 'b' } else { 'a' }, self.pick(ends))
    }

    fn sequence(&mut self) -> Value {
        json!({"last": self.pick(&[-6, -4, -3, -2, -1, -1, 0, 0, 1, 3])})
    }

    fn steps(&mut self) -> Vec<Step> {
        if self.uses(Feature::DeadLetters, 4) {
            self.dead_letter_steps()
        } else if self.uses(Feature::SourceEdits, 12) {
            vec![self.edit_sources((0, 'S'))]
        } else {
            Vec::from_iter(self.step())
        }
    }

    fn step(&mut self) -> Option<Step> {
        let stream = self.pick(&self.streams.clone());
        let takes_publishes = matches!(stream.1, 'A' | 'B');
        match self.below(100) {
            0..30 if takes_publishes => Some(self.publish(stream)),
            30..34 if takes_publishes && self.has(Feature::AtomicBatches) => {
                Some(self.batch(Action::AtomicBatch, stream))
            }
            34..38 if takes_publishes && self.has(Feature::FastBatches) => {
                Some(self.batch(Action::FastBatch, stream))
            }
            38..46 => self.further_stream(),
            46..58 => self.stream_request(stream),
            58..63 => Some(self.create_consumer(stream)),
            63.. => self.consumer_request(),
            _ => None,
        }
    }

    fn disturbance(&mut self) -> Step {
        let origins = Origin::ALL.into_iter().filter(|_| self.uses(Feature::Origins, 2));
        Step::new(Action::Disturb, (0, 'A'), "", origins.map(|origin| (origin.name(), true)).collect())
    }

    /// Repeats the last creation of each stream and consumer, and updates it without a change.
    fn declarations(&self, steps: &[Step]) -> Vec<Step> {
        let streams =
            self.streams.iter().map(|stream| (Action::CreateStream, Action::UpdateStream, *stream, ""));
        let consumers = self
            .consumers
            .iter()
            .map(|(stream, name)| (Action::CreateConsumer, Action::UpdateConsumer, *stream, *name));
        let declare = |(create, update, stream, name)| {
            let creation = steps
                .iter()
                .rfind(|step| (step.action, step.stream, &*step.target) == (create, stream, name));
            creation.cloned().into_iter().chain([Step::new(update, stream, name, Value::Null)])
        };
        streams.chain(consumers).flat_map(declare).collect()
    }

    fn further_stream(&mut self) -> Option<Step> {
        let account = usize::from(self.uses(Feature::Accounts, 2));
        let (name, feature) = self.pick(&[
            ('A', Feature::Accounts),
            ('B', Feature::SecondStream),
            ('M', Feature::Copies),
            ('S', Feature::Copies),
        ]);
        (self.has(feature) && !self.streams.contains(&(account, name)))
            .then(|| self.create_stream((account, name)))
    }

    fn create_stream(&mut self, stream: StreamId) -> Step {
        self.streams.push(stream);
        let mut config = match stream.1 {
            'M' => json!({"mirror": self.origin((stream.0, 'A'))}),
            'S' => json!({"sources": self.sources(stream.0)}),
            _ if self.uses(Feature::Counters, 3) => json!({"allow_msg_counter": true}),
            _ => json!({"retention": self.pick(&["limits", "limits", "interest", "workqueue"])}),
        };
        let is_counter = config["allow_msg_counter"] == true;
        for (feature, option, fits) in [
            (Feature::Rollups, "allow_rollup_hdrs", true),
            (Feature::Ttls, "allow_msg_ttl", !is_counter),
            (Feature::Schedules, "allow_msg_schedules", !is_counter),
            (Feature::AtomicBatches, "allow_atomic", true),
            (Feature::FastBatches, "allow_batched", true),
        ] {
            if self.has(feature) && fits && matches!(stream.1, 'A' | 'B') {
                config[option] = true.into();
            }
        }
        if self.has(Feature::Limits) {
            self.add_limit(&mut config);
            self.add_limit(&mut config);
            if !is_counter && !self.has(Feature::Schedules) && matches!(stream.1, 'A' | 'B') {
                config["discard"] = self.pick(&["old", "new"]).into();
            }
        }
        self.add(
            &mut config,
            &[json!({}), json!({}), json!({"compression": "s2"}), json!({"storage": "memory"})],
        );
        if self.uses(Feature::Memory, 2) {
            config["storage"] = "memory".into();
        }
        if self.uses(Feature::StreamOptions, 3) {
            self.add_fixed_stream_option(stream, &mut config);
        }
        while self.uses(Feature::StreamOptions, 2) {
            self.add_stream_option(stream, &mut config);
        }
        Step::new(Action::CreateStream, stream, "", config)
    }

    fn sources(&mut self, account: usize) -> Vec<Value> {
        let count = 1 + usize::from(self.streams.contains(&(account, 'B')));
        ['A', 'B'][..count].iter().map(|name| self.origin((account, *name))).collect()
    }

    /// Creates the stream if it is missing.
    fn edit_sources(&mut self, stream: StreamId) -> Step {
        if !self.streams.contains(&stream) {
            return self.create_stream(stream);
        }
        let mut sources = self.sources(stream.0);
        sources.retain(|_| self.below(3) > 0);
        Step::new(Action::UpdateStream, stream, "", json!({"sources": sources}))
    }

    fn origin(&mut self, stream: StreamId) -> Value {
        let mut origin = json!({"name": stream.1});
        if self.below(2) == 0 {
            origin["filter_subject"] = self.subject(stream, &FILTERS).into();
        }
        if self.uses(Feature::SourceOptions, 2) {
            self.add_source_option(stream, &mut origin);
        }
        if !self.streams.contains(&stream) {
            origin["external"] = json!({"api": "first.API", "deliver": "copies"});
        }
        origin
    }

    fn add_limit(&mut self, config: &mut Value) {
        let limits = [
            json!({"max_msgs": self.pick(&[-1, 1, 2, 5, 10])}),
            json!({"max_msgs_per_subject": self.pick(&[-1, 1, 2, 3])}),
            json!({"max_bytes": self.pick(&[-1, 400, 800])}),
        ];
        self.add(config, &limits);
    }

    fn stream_request(&mut self, stream: StreamId) -> Option<Step> {
        let (sequence, filter) = (self.sequence(), self.subject(stream, &FILTERS));
        let mut fields = json!({});
        let action = match self.below(16) {
            _ if stream.1 == 'S' && self.uses(Feature::SourceEdits, 2) => {
                return Some(self.edit_sources(stream));
            }
            _ if self.uses(Feature::StreamOptions, 3) => {
                self.add_stream_option(stream, &mut fields);
                Action::UpdateStream
            }
            0..3 => {
                let gets = [
                    json!({"seq": sequence}),
                    json!({"last_by_subj": filter}),
                    json!({"seq": sequence, "next_by_subj": filter}),
                ];
                self.add(&mut fields, &gets);
                self.pick(&[Action::Get, Action::DirectGet])
            }
            3..7 if self.has(Feature::Removals) => {
                self.add(&mut fields, &[json!({}), json!({"filter": filter})]);
                self.add(&mut fields, &[json!({}), json!({"seq": sequence}), json!({"keep": 2})]);
                Action::Purge
            }
            7..11 if self.has(Feature::Removals) => {
                fields = json!({"seq": sequence, "no_erase": self.below(4) > 0});
                Action::DeleteMessage
            }
            11..14 if self.has(Feature::Updates) => {
                self.add_limit(&mut fields);
                Action::UpdateStream
            }
            14 if self.has(Feature::Updates) && matches!(stream.1, 'A' | 'B') => {
                fields["retention"] = self.pick(&["limits", "interest"]).into();
                Action::UpdateStream
            }
            15 if stream != (0, 'A') => {
                self.streams.retain(|other| *other != stream);
                self.consumers.retain(|(other, _)| *other != stream);
                Action::DeleteStream
            }
            _ => return None,
        };
        Some(Step::new(action, stream, "", fields))
    }

    fn publish(&mut self, stream: StreamId) -> Step {
        let (mut subject, mut headers) = (self.subject(stream, &SUBJECTS), self.expectation());
        if self.uses(Feature::Schedules, 4) {
            let later = self.subject(stream, &["later"]);
            let (end, pattern) = self.pick(&[
                (BRIEF, "@at 2020-01-01T00:00:00Z"),
                (BRIEF, "@at 2020-01-01T00:00:00Z"),
                ("later", "@at 2100-01-01T00:00:00Z"),
                ("later", "@every 1h"),
                ("", ""),
            ]);
            if pattern.is_empty() {
                headers = json!({"Nats-Schedule-Next": "purge", "Nats-Scheduler": later});
            } else {
                headers = json!({"Nats-Schedule": pattern, "Nats-Schedule-Target": subject});
                let source = json!({"Nats-Schedule-Source": self.subject(stream, &SUBJECTS)});
                self.add(&mut headers, &[json!({}), source, json!({"Nats-Schedule-TTL": "1h"})]);
                subject = self.subject(stream, &[end]);
            }
        } else if self.uses(Feature::Rollups, 5) {
            headers["Nats-Rollup"] = self.pick(&["sub", "sub", "all"]).into();
        } else if self.uses(Feature::Ttls, 6) {
            headers["Nats-TTL"] = self.pick(&["1s", "1h", "never"]).into();
            if headers["Nats-TTL"] == "1s" {
                subject = self.subject(stream, &[BRIEF]);
            }
        }
        if stream.0 == 0 && self.uses(Feature::Accounts, 4) {
            headers["imported"] = true.into();
        }
        Step::new(Action::Publish, stream, &subject, headers)
    }

    fn expectation(&mut self) -> Value {
        let (id, sequence) = (self.pick(&["i", "j", "k", "l"]), json!({"last": self.pick(&[0, 0, -1])}));
        match self.has(Feature::Expectations).then(|| self.below(12)) {
            Some(0..3) => json!({"Nats-Msg-Id": id}),
            Some(3) => json!({"Nats-Expected-Last-Sequence": sequence}),
            Some(4) => json!({"Nats-Expected-Last-Subject-Sequence": self.pick(&[json!(0), sequence])}),
            Some(5) => json!({"Nats-Expected-Last-Msg-Id": id}),
            _ => json!({}),
        }
    }

    fn batch(&mut self, action: Action, stream: StreamId) -> Step {
        let subjects = Vec::from_iter((0..2 + self.below(4)).map(|_| self.subject(stream, &SUBJECTS)));
        let mut fields = self.expectation();
        self.add(&mut fields, &[json!({}), json!({}), json!({"eob": true}), json!({"gap": true})]);
        Step::new(action, stream, &subjects.join(" "), fields)
    }

    fn create_consumer(&mut self, stream: StreamId) -> Step {
        let name = self.pick(&CONSUMERS);
        self.create_named_consumer(stream, name)
    }

    fn create_named_consumer(&mut self, stream: StreamId, name: &'static str) -> Step {
        if !self.consumers.contains(&(stream, name)) {
            self.consumers.push((stream, name));
        }
        let mut config = if self.below(3) == 0 { json!({}) } else { self.filters(stream) };
        if self.uses(Feature::StartPositions, 2) {
            let starts = [
                json!({"deliver_policy": self.pick(&["new", "last"])}),
                json!({"deliver_policy": "last_per_subject"}),
                json!({"deliver_policy": "by_start_sequence", "opt_start_seq": self.sequence()}),
                json!({"deliver_policy": "by_start_time", "opt_start_time": "now"}),
            ];
            self.add(&mut config, &starts);
        }
        if self.uses(Feature::AckPolicies, 2) {
            config["ack_policy"] = self.pick(&["all", "none"]).into();
        }
        if self.has(Feature::ConsumerLimits) {
            self.add_consumer_limit(&mut config);
        }
        if self.uses(Feature::Push, 3) {
            config["deliver_subject"] = format!("push.{}.{name}", stream.1).into();
        } else if self.uses(Feature::PriorityGroups, 2) {
            config["priority_groups"] = json!(["g"]);
            let pinned = json!({"priority_policy": "pinned_client", "priority_timeout": HOUR});
            self.add(
                &mut config,
                &[pinned, json!({"priority_policy": "overflow"}), json!({"priority_policy": "prioritized"})],
            );
        }
        while self.uses(Feature::ConsumerOptions, 2) {
            self.add_consumer_option(name, &mut config);
        }
        if self.uses(Feature::Memory, 2) {
            config["mem_storage"] = true.into();
        }
        self.add_dead_letter_subject(stream, name, &mut config);
        Step::new(Action::CreateConsumer, stream, name, config)
    }

    fn filters(&mut self, stream: StreamId) -> Value {
        if self.below(4) == 0 {
            json!({"filter_subjects": [self.subject(stream, &FILTERS[..4]), self.subject(stream, &FILTERS[4..6])]})
        } else {
            json!({"filter_subject": self.subject(stream, &FILTERS)})
        }
    }

    fn add_consumer_limit(&mut self, config: &mut Value) {
        let count = 1 + self.below(3);
        self.add(
            config,
            &[
                json!({"max_deliver": count}),
                json!({"max_ack_pending": count}),
                json!({"headers_only": true}),
            ],
        );
    }

    fn consumer_request(&mut self) -> Option<Step> {
        let (stream, name) = self.pick(&self.consumers.clone());
        let mut fields = json!({});
        let action = match self.below(30) {
            _ if self.uses(Feature::ConsumerOptions, 10) => {
                self.add_consumer_option(name, &mut fields);
                Action::UpdateConsumer
            }
            0..11 => {
                fields["batch"] = self.pick(&[1, 1, 2, 3, 10]).into();
                if self.uses(Feature::WaitingPulls, 2) || self.uses(Feature::PriorityGroups, 2) {
                    fields["expires"] = HOUR.into();
                }
                if self.has(Feature::PriorityGroups) {
                    fields["rank"] = self.below(4).into();
                }
                Action::Pull
            }
            11..19 => {
                fields = json!({"delivery": self.below(4), "body": self.pick(&["+ACK", "+ACK", "+ACK", "+TERM", "+WPI"])});
                Action::Ack
            }
            19..22 => {
                fields["delivery"] = self.below(4).into();
                Action::Nak
            }
            22 if self.has(Feature::Updates) => {
                fields = self.filters(stream);
                Action::UpdateConsumer
            }
            23 if self.has(Feature::Updates) => {
                self.add_consumer_limit(&mut fields);
                Action::UpdateConsumer
            }
            24..26 if self.has(Feature::Administration) => {
                self.add(&mut fields, &[json!({}), json!({}), json!({"pause_until": FUTURE})]);
                Action::Pause
            }
            26..28 if self.has(Feature::Administration) => {
                let sequence = json!({"seq": self.sequence()});
                self.add(&mut fields, &[json!({}), sequence]);
                Action::Reset
            }
            28 if self.has(Feature::PriorityGroups) => Action::Unpin,
            29 if (stream, name) != self.consumers[0] => {
                self.consumers.retain(|other| *other != (stream, name));
                Action::DeleteConsumer
            }
            _ => return None,
        };
        Some(Step::new(action, stream, name, fields))
    }
}
