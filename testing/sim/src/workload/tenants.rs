//! The requests of the tenants that share a queue in the second account. They do nothing while it does not exist.

use api::jetstream::job_requests::{Action, Query, State};
use serde_json::{Value, json};

use super::clients::{Clients, Request};
use crate::history::{BACKOFF, Call, KeyRule, Options, Rate};
use crate::message::{JOB_PREFIX, Message, NEIGHBOUR};
use crate::random::Random;
use crate::time::MILLISECOND;

pub(crate) const QUEUE: &str = "T";
pub(crate) const SHARED: &str = "shared";
pub(crate) const TENANTS: [&str; 3] = ["acme", "bolt", "cask"];

/// The request that creates or updates the consumer.
pub(crate) fn shared_consumer(options: &Options, ack_wait: u64) -> Value {
    let or_empty = |is_set, text: &str| if is_set { text.to_owned() } else { String::new() };
    let config = json!({
        "durable_name": SHARED, "ack_policy": "explicit", "ack_wait": ack_wait, "max_ack_pending": 30,
        "filter_subject": or_empty(options.has_filter, &format!("{QUEUE}.>")),
        "fairness_key": or_empty(options.is_fair, "tokens:2"),
        "key_rules": Vec::from_iter(options.rules.iter().map(KeyRule::to_string)).join("; "),
        "nak_policy": or_empty(options.has_backoff, "backoff"),
        "backoff": options.has_backoff.then_some(BACKOFF),
    });
    json!({"stream_name": QUEUE, "config": config})
}

pub(crate) fn some_options(random: &mut Random) -> Options {
    let mut patterns = Vec::from_iter(TENANTS.into_iter().filter(|_| random.one_in(2)));
    patterns.extend(random.choose([Some(">"), Some(">"), Some("*"), None]));
    let rules = patterns.into_iter().map(|pattern| some_rule(pattern, random)).collect();
    Options { is_fair: true, rules, has_backoff: random.one_in(2), has_filter: false }
}

pub(super) fn some_rule(pattern: &'static str, random: &mut Random) -> KeyRule {
    let rate = Rate { per_second: random.choose([2, 5, 20]), burst: random.choose([None, Some(1), Some(3)]) };
    KeyRule {
        pattern,
        priority: random.choose([None, None, Some(1), Some(2)]),
        weight: random.choose([None, None, Some(2), Some(5)]),
        running: random.one_in(2).then(|| random.choose([0, 1, 1, 1, 2, 2, 2, 4])),
        rate: random.one_in(2).then_some(rate),
        backlog: random.one_in(2).then(|| random.choose([0, 1, 3, 3, 6, 6, 12, 12])),
    }
}

/// Most changes keep the other limits, so that their checks stay strict across the update.
fn change(options: &mut Options, random: &mut Random) {
    let (choice, at) = (random.below(12), random.pick(0..options.rules.len()));
    match (choice, at.map(|at| &mut options.rules[at])) {
        (0, _) => (options.is_fair, options.rules) = (false, Vec::new()),
        (1, _) => options.has_backoff = !options.has_backoff,
        (2 | 3, _) => options.has_filter = !options.has_filter,
        (4, _) | (_, None) => *options = some_options(random),
        (_, Some(rule)) => {
            let other = some_rule(rule.pattern, random);
            match choice {
                5 | 6 => (rule.priority, rule.weight) = (other.priority, other.weight),
                7 | 8 => rule.running = other.running.or(Some(3)),
                9 => rule.rate = other.rate.or(rule.rate),
                _ => rule.backlog = other.backlog.or(Some(8)),
            }
        }
    }
}

impl Clients {
    /// Returns the operation.
    fn call_as_tenant(&mut self, subject: String, body: &str, call: Call, wants_answer: bool) -> u64 {
        let request = wants_answer.then_some(Request::Tenants);
        let (operation, now) =
            (self.send_in(NEIGHBOUR, "", Message::new(subject, body), request), self.clock.now);
        self.tenants.iter_mut().for_each(|own| own.note(operation, call.clone(), body, now));
        operation
    }

    /// Publishes jobs, answers about half of the delivered ones, and asks for more.
    pub(crate) fn serve_tenants(&mut self) {
        for _ in 0..self.random.choose([0, 1, 2, 6]) {
            let key = self.random.choose([TENANTS[0], TENANTS[0], TENANTS[1], TENANTS[2]]);
            self.publish_as(key);
        }
        self.answer_tenants([
            "",
            "",
            "",
            "",
            "",
            "+ACK",
            "+ACK",
            "+TERM",
            "-NAK",
            "-NAK",
            "-NAK 200ms",
            "+WPI",
        ]);
    }

    pub(crate) fn publish_as(&mut self, key: &'static str) {
        let (Some(tenants), job) = (&mut self.tenants, self.last_operation + 1) else { return };
        tenants.note_publish(job, key, self.clock.now);
        self.call_as_tenant(
            format!("{QUEUE}.{key}.{job}"),
            &format!("{JOB_PREFIX}{job}"),
            Call::Publish,
            true,
        );
    }

    /// A job with an empty answer or a progress report stays with its worker.
    pub(crate) fn answer_tenants<const N: usize>(&mut self, answers: [&str; N]) {
        let Some(tenants) = &mut self.tenants else { return };
        let mut kept = Vec::new();
        for (job, reply) in std::mem::take(&mut tenants.deliveries) {
            let (answer, wants_answer) = (self.random.choose(answers), !self.random.one_in(4));
            match answer {
                "" => kept.push((job, reply)),
                "+WPI" => {
                    self.send_in(NEIGHBOUR, "", Message::new(&reply, answer), Some(Request::Tenants));
                    kept.push((job, reply));
                }
                "+ACK" | "+TERM" => _ = self.call_as_tenant(reply, answer, Call::Finish(job), wants_answer),
                _ => _ = self.call_as_tenant(reply, answer, Call::Nak(job), true),
            }
        }
        self.tenants.iter_mut().for_each(|own| own.deliveries.append(&mut kept));
        // The shorter a pull waits, the better the checks know when its jobs have started.
        let expires = self.random.choose([20, 200, 1000]) * MILLISECOND;
        let body = json!({"batch": 1 + self.random.below(8), "expires": expires}).to_string();
        self.call_as_tenant(format!("$JS.API.CONSUMER.MSG.NEXT.{QUEUE}.{SHARED}"), &body, Call::Pull, true);
    }

    pub(crate) fn change_rules(&mut self) {
        let Some(tenants) = &mut self.tenants else { return };
        let mut options = tenants.updates.last();
        change(&mut options, &mut self.random);
        options.fit_to_stream(tenants.is_work_queue);
        let body = shared_consumer(&options, tenants.ack_wait).to_string();
        tenants.updates.send(self.last_operation + 1, options, self.clock.now);
        self.call_as_tenant(format!("$JS.API.CONSUMER.CREATE.{QUEUE}.{SHARED}"), &body, Call::Update, true);
    }

    /// Returns the operation.
    pub(crate) fn request_jobs(&mut self, action: Action, key: Option<&'static str>, query: Query) -> u64 {
        let (subject, body) =
            (format!("$JS.API.{}", action.path(QUEUE, SHARED, key)), json!(query).to_string());
        self.call_as_tenant(subject, &body, Call::Jobs(action, key, query), true)
    }

    /// One of the last sequences, whose job may be of any key, and a state.
    fn some_selection(&mut self) -> Option<(u64, Option<State>)> {
        let sequence =
            (self.tenants.as_ref()?.last_sequence + 1).saturating_sub(self.random.below(12)).max(1);
        let state = self.random.choose([State::Waiting, State::Running, State::Retrying]);
        Some((sequence, self.random.one_in(3).then_some(state)))
    }

    pub(crate) fn read_jobs(&mut self) {
        let Some((sequence, state)) = self.some_selection() else { return };
        let (tenant, limit) = (self.random.choose(TENANTS), self.random.choose([None, Some(1), Some(2)]));
        let subject =
            format!("{QUEUE}.{tenant}.{}", self.last_operation.saturating_sub(self.random.below(8)));
        let (action, query) = match self.random.below(6) {
            0 => (Action::Keys, Query { limit, ..Query::default() }),
            1 => (Action::Keys, Query { notable: true, ..Query::default() }),
            2 => (Action::Info, Query { seq: Some(sequence), ..Query::default() }),
            3 => (Action::Info, Query { subject: Some(subject), ..Query::default() }),
            _ => (Action::List, Query { state, limit, ..Query::default() }),
        };
        let key = (!self.random.one_in(3)).then(|| self.random.choose(TENANTS));
        self.request_jobs(action, key, query);
    }

    pub(crate) fn cancel_jobs(&mut self) {
        let Some((sequence, state)) = self.some_selection() else { return };
        let (key, single) = (self.random.choose(TENANTS), Query { seq: Some(sequence), ..Query::default() });
        let (key, query) = match self.random.below(3) {
            0 => (None, single),
            1 => (Some(key), single),
            _ => (Some(key), Query { end_seq: Some(sequence), state, ..Query::default() }),
        };
        self.request_jobs(Action::Cancel, key, query);
    }

    pub(crate) fn step_down_queue(&mut self) -> &'static str {
        self.administer(NEIGHBOUR, &format!("STREAM.LEADER.STEPDOWN.{QUEUE}"), "");
        "stepdowns"
    }
}
