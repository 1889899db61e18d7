//! Consumer management, pulls and acknowledgements.

use api::jetstream::stream::Retention;
use serde_json::json;

use super::clients::{Clients, Delivery, Request};
use super::configs;
use super::tenants::some_rule;
use crate::history::ConsumerKind::{AckAll, AckNone, DeadLetters, Explicit, InMemory, Ordered};
use crate::history::{ConsumerHistory, Existence, KeyOrder, KeyRule};
use crate::message::{ACCOUNT, INBOX, Message};
use crate::time::{MILLISECOND, SECOND, api_time};

impl Clients {
    pub(super) fn consumer(&mut self, stream: &str, name: &str) -> &mut ConsumerHistory {
        self.stream(stream).consumers.entry(name.to_owned()).or_default()
    }

    fn some_consumer(&mut self, stream: &str) -> Option<String> {
        let present = self.streams[stream]
            .consumers
            .iter()
            .filter(|(_, consumer)| consumer.existence == Existence::Present);
        self.random.pick(present).map(|(name, _)| name.clone())
    }

    fn create_consumer(&mut self, stream: &str) {
        let name = format!("c{}", self.last_operation + 1);
        let kind =
            self.random.choose([Explicit, Explicit, InMemory, DeadLetters, DeadLetters, AckAll, AckNone]);
        let key = self.random.one_in(3).then(|| configs::ordering_key(&mut self.random));
        let (kind, order) = (key.map_or(kind, Ordered), key.map(KeyOrder::new));
        let config = configs::consumer(stream, &name, kind, &mut self.random);
        *self.consumer(stream, &name) = ConsumerHistory { kind, config, order, ..ConsumerHistory::default() };
        self.configure_consumer(stream, &name, "create", Request::Consumer(name.clone(), Existence::Present));
    }

    /// Sends the consumer's configuration with a new filter and fairness key.
    fn configure_consumer(&mut self, stream: &str, name: &str, action: &str, request: Request) {
        let filters = configs::filters(stream, &mut self.random);
        let fairness_key = configs::fairness_key(self.consumer(stream, name).kind, &mut self.random);
        let has_rules = self.tenants.is_some() && !fairness_key.is_empty();
        // These histories expect no refused publish.
        let rule = has_rules.then(|| KeyRule { backlog: None, ..some_rule(">", &mut self.random) });
        let consumer = self.consumer(stream, name);
        consumer.config["key_rules"] = rule.map(|own| own.to_string()).unwrap_or_default().into();
        consumer.was_fair |= !fairness_key.is_empty();
        consumer.config["fairness_key"] = fairness_key.into();
        consumer.is_refiltered |= action == "update" && filters != consumer.filters;
        consumer.may_overlap |= action == "update" && filters.is_empty() && consumer.is_refiltered;
        consumer.config["filter_subjects"] = json!(filters);
        consumer.filters = filters;
        let body = json!({"stream_name": stream, "config": consumer.config, "action": action});
        self.call(stream, &format!("CONSUMER.CREATE.{stream}.{name}"), body, request);
    }

    pub(crate) fn change_consumer(&mut self, stream: &str) {
        let Some(name) = self.some_consumer(stream).filter(|_| self.random.one_in(2)) else {
            return self.create_consumer(stream);
        };
        match self.random.below(3) {
            0 => self.configure_consumer(stream, &name, "update", Request::Other),
            1 => {
                self.consumer(stream, &name).is_reset = true;
                let sequence =
                    self.random.below(2) * self.random.below(self.streams[stream].last_sequence + 1);
                // It may stay unanswered: as on nats-server, a consumer that is gone does not answer.
                self.administer(
                    ACCOUNT,
                    &format!("CONSUMER.RESET.{stream}.{name}"),
                    json!({"seq": sequence}),
                );
            }
            _ => {
                let consumer = self.consumer(stream, &name);
                (consumer.is_reset, consumer.existence) = (true, Existence::Unknown);
                self.call(
                    stream,
                    &format!("CONSUMER.DELETE.{stream}.{name}"),
                    "",
                    Request::Consumer(name, Existence::Absent),
                );
            }
        }
    }

    /// Creates an ephemeral or push consumer whose deliveries no client acknowledges. The history ignores it,
    /// so it must not affect retention; the replicas' digests cover its state.
    pub(crate) fn create_unattended_consumer(&mut self, stream: &str) {
        if self.streams[stream].config.retention != Retention::Limits {
            return;
        }
        let name = format!("u{}", self.last_operation + 1);
        let mut config = json!({
            "name": name, "inactive_threshold": SECOND, "mem_storage": self.random.one_in(2),
            "ack_policy": self.random.choose(["none", "all", "explicit"]),
            "deliver_policy": self.random.choose(["all", "new", "last_per_subject"]),
        });
        if config["ack_policy"] != "none" {
            (config["max_deliver"], config["backoff"]) = (json!(2), json!([300 * MILLISECOND]));
        }
        if !self.random.one_in(3) {
            config["deliver_subject"] = json!(format!("{INBOX}{name}"));
            (config["flow_control"], config["idle_heartbeat"]) =
                (json!(self.random.one_in(2)), json!(5 * SECOND));
        }
        let body = json!({"stream_name": stream, "config": config});
        self.call(stream, &format!("CONSUMER.CREATE.{stream}.{name}"), body, Request::Other);
    }

    pub(crate) fn pause_consumer(&mut self, stream: &str) {
        let Some(name) = self.some_consumer(stream) else { return };
        let body = json!({"pause_until": api_time(self.clock.now + self.random.below(SECOND))});
        self.call(stream, &format!("CONSUMER.PAUSE.{stream}.{name}"), body, Request::Other);
    }

    pub(crate) fn pull(&mut self, stream: &str) {
        let Some(consumer) = self.some_consumer(stream) else { return self.create_consumer(stream) };
        self.pull_from(stream, consumer);
    }

    fn pull_from(&mut self, stream: &str, consumer: String) {
        let body = json!({"batch": 1 + self.random.below(10), "expires": SECOND});
        self.call(
            stream,
            &format!("CONSUMER.MSG.NEXT.{stream}.{consumer}"),
            body,
            Request::Pull { consumer },
        );
    }

    /// Answers some deliveries of any stream, or else asks for more.
    pub(crate) fn answer_some(&mut self, stream: &str) {
        if self.deliveries.is_empty() {
            return self.pull(stream);
        }
        (0..=self.random.below(5)).for_each(|_| self.answer_delivery());
    }

    fn answer_delivery(&mut self) {
        let Some(index) = self.random.pick(0..self.deliveries.len()) else { return };
        let Delivery { stream, consumer, sequence, reply } = self.deliveries.swap_remove(index);
        let name = consumer.clone();
        let (body, request) = match self.random.below(12) {
            0..=2 => (self.random.choose(["-NAK", "+WPI", r#"-NAK {"delay":500000000}"#]), None),
            3 | 4 => {
                self.consumer(&stream, &consumer).terminated.entry(sequence).or_default();
                ("+TERM", Some(Request::Term { consumer, sequence }))
            }
            choice => {
                self.consumer(&stream, &consumer).acked.insert(sequence);
                ("+ACK", (choice > 5).then_some(Request::Ack { consumer, sequence }))
            }
        };
        let operation = self.send(&stream, Message::new(reply, body), request);
        let Some(order) = &mut self.consumer(&stream, &name).order else { return };
        if matches!(body, "+ACK" | "+TERM") {
            order.finish(sequence, operation);
        }
        // A worker asks for more at once, so that a key's next message follows its ack closely.
        self.pull_from(&stream, name);
    }
}
