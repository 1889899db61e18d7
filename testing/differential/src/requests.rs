//! Sends the requests of one step to one side.

use anyhow::Result;
use serde_json::{Value, json};
use testkit::jetstream::headers;

use crate::command;
use crate::document::{comparable_lines, count};
use crate::session::Session;
use crate::step::{Action, CONSUMERS, Step};

const HOUR: u64 = 3_600_000_000_000;

/// A resolved step, with the state that it starts from.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) step: &'a Step,
    /// Makes payloads and batch ids unique.
    pub(crate) number: usize,
    /// The view of the step's stream.
    pub(crate) stream: &'a Value,
    pub(crate) replicas: usize,
}

impl Request<'_> {
    /// Returns the part of the answer that does not race with background work.
    pub(crate) async fn send(self, sessions: &mut [Session]) -> Result<Value> {
        let Step { action, stream: (account, stream), target, fields } = self.step;
        let session = &mut sessions[if self.step.has("imported") { 1 } else { *account }];
        let (subject, body) = match action {
            Action::CreateStream => (format!("STREAM.CREATE.{stream}"), self.stream_config()),
            Action::UpdateStream => (format!("STREAM.UPDATE.{stream}"), self.stream_config()),
            Action::DeleteStream => (format!("STREAM.DELETE.{stream}"), Value::Null),
            Action::Purge => (format!("STREAM.PURGE.{stream}"), json!(fields)),
            Action::DeleteMessage => (format!("STREAM.MSG.DELETE.{stream}"), json!(fields)),
            Action::Get => (format!("STREAM.MSG.GET.{stream}"), json!(fields)),
            Action::DirectGet => (format!("DIRECT.GET.{stream}"), json!(fields)),
            Action::CreateConsumer | Action::UpdateConsumer => {
                (format!("CONSUMER.CREATE.{stream}.{target}"), self.consumer_request())
            }
            Action::DeleteConsumer => (format!("CONSUMER.DELETE.{stream}.{target}"), Value::Null),
            Action::Pause => (format!("CONSUMER.PAUSE.{stream}.{target}"), json!(fields)),
            Action::Reset => (format!("CONSUMER.RESET.{stream}.{target}"), json!(fields)),
            Action::Unpin => (format!("CONSUMER.UNPIN.{stream}.{target}"), json!({"group": "g"})),
            Action::Publish => return self.publish(session).await,
            Action::AtomicBatch | Action::FastBatch => return self.batch(session).await,
            Action::Pull => return self.pull(session).await,
            Action::Ack | Action::Nak => return self.acknowledge(session).await,
            Action::DeadLetters => return self.dead_letters(session).await,
            Action::Disturb => unreachable!("a batch disturbs all its sequences together"),
        };
        // New deliveries may arrive before the answer.
        let mut voided = Vec::new();
        for name in CONSUMERS {
            if *action == Action::DeleteStream
                || name == target && matches!(action, Action::DeleteConsumer | Action::Reset)
            {
                voided.push((name, std::mem::take(&mut session.worker(*stream, name).unacknowledged)));
            }
        }
        if self.step.field("dead_letter_subject") == "" {
            // A replayed job that returns to the dead letters takes a consumer sequence, without a delivery.
            let replaying = count(&self.stream["consumers"][target]["dead_letters"]["replaying"]);
            session.worker(*stream, target).consumer_sequence += replaying;
        }
        let answer = session.api(&subject, &body).await?;
        for (name, deliveries) in voided.into_iter().filter(|_| answer["error"].is_object()) {
            session.worker(*stream, name).unacknowledged.extend(deliveries);
        }
        Ok(if answer["config"].is_object() { json!({"config": answer["config"]}) } else { answer })
    }

    fn with_fields(self, mut document: Value) -> Value {
        self.step.fields.iter().for_each(|(name, value)| document[name] = value.clone());
        document
    }

    fn stream_config(self) -> Value {
        let name = self.step.stream.1;
        let mut config = self.with_fields(match name {
            _ if self.step.action == Action::UpdateStream => self.stream["config"].clone(),
            'A' | 'B' | 'D' => {
                let subjects = [format!("{}.>", name.to_ascii_lowercase())];
                json!({"name": name, "subjects": subjects, "allow_direct": true, "duplicate_window": HOUR})
            }
            _ => json!({"name": name, "allow_direct": true}),
        });
        config["num_replicas"] = self.replicas.into();
        config
    }

    fn consumer_config(&self) -> &Value {
        &self.stream["consumers"][&self.step.target]["config"]
    }

    fn consumer_request(self) -> Value {
        let (action, mut config) = match self.step.action {
            Action::UpdateConsumer => ("update", self.consumer_config().clone()),
            _ => (
                "create",
                json!({"durable_name": self.step.target, "ack_policy": "explicit", "ack_wait": HOUR}),
            ),
        };
        if let Some(config) = config
            .as_object_mut()
            .filter(|_| self.step.has("filter_subject") || self.step.has("filter_subjects"))
        {
            config.retain(|name, _| !name.starts_with("filter_subject"));
        }
        json!({"stream_name": self.step.stream.1, "action": action, "config": self.with_fields(config)})
    }

    /// The header block and payload of the step's message at `index`. Only the first has the step's headers.
    fn message(self, index: usize, further: &[(&str, &str)]) -> (String, String) {
        let own = self.step.fields.iter().filter(|(name, _)| index == 0 && name.starts_with("Nats-"));
        let mut own = Vec::from_iter(own.map(|(name, value)| (name.as_str(), text(value))));
        let mut payload = format!("m{:03}.{index}", self.number);
        if self.stream["config"]["allow_msg_counter"] == true {
            own.push(("Nats-Incr", format!("{:+}", self.number as i64 - 20)));
            payload.clear();
        }
        let pairs = Vec::from_iter(
            own.iter().map(|(name, value)| (*name, value.as_str())).chain(further.iter().copied()),
        );
        (if pairs.is_empty() { String::new() } else { headers(&pairs) }, payload)
    }

    async fn publish(self, session: &mut Session) -> Result<Value> {
        let (headers, payload) = self.message(0, &[]);
        let prefix = if self.step.has("imported") { "first." } else { "" };
        session.request(&format!("{prefix}{}", self.step.target), &headers, payload.as_bytes()).await
    }

    /// With `eob` the last message only commits, and with `gap` it skips a number.
    async fn batch(self, session: &mut Session) -> Result<Value> {
        let (id, inbox, is_eob) = (format!("b{:03}", self.number), session.inbox(), self.step.has("eob"));
        let subjects = Vec::from_iter(self.step.target.split(' '));
        for (index, subject) in subjects.iter().enumerate() {
            let is_last = index + 1 == subjects.len();
            let sequence = (index + 1 + usize::from(is_last && self.step.has("gap"))).to_string();
            let (reply, (headers, payload)) = if self.step.action == Action::FastBatch {
                let operation = if is_last { 2 + usize::from(is_eob) } else { index.min(1) };
                (format!("{inbox}.{id}.10.ok.{sequence}.{operation}.$FI"), self.message(index, &[]))
            } else {
                let mut further = vec![("Nats-Batch-Id", id.as_str()), ("Nats-Batch-Sequence", &sequence)];
                further.extend(is_last.then_some(("Nats-Batch-Commit", if is_eob { "eob" } else { "1" })));
                (if is_last { inbox.clone() } else { String::new() }, self.message(index, &further))
            };
            session.send(subject, &reply, &headers, payload.as_bytes()).await?;
        }
        // A fast batch reports flow control, gaps and refused messages first, in no fixed order.
        let mut reports = json!({});
        loop {
            let answer = session.answer().await?;
            match answer["type"].as_str() {
                Some("ack") => {}
                Some(kind) => reports[format!("{kind} {}", answer["seq"])] = answer.clone(),
                None => return Ok(json!({"ack": answer, "reports": reports})),
            }
        }
    }

    /// The field `rank` becomes whatever the consumer's priority policy selects by.
    async fn pull(self, session: &mut Session) -> Result<Value> {
        let (step, rank) = (self.step, count(self.step.field("rank")));
        let pin = session.worker(step.stream.1, &step.target).pin.clone().filter(|_| rank < 3);
        let mut request = match self.consumer_config()["priority_policy"].as_str() {
            Some("overflow") => json!({"group": "g", "min_pending": rank}),
            Some("prioritized") => json!({"group": "g", "priority": rank}),
            Some("pinned_client") => json!({"group": "g", "id": pin.unwrap_or_default()}),
            _ => json!({}),
        };
        request["batch"] = count(step.field("batch")).max(1).into();
        request["expires"] = count(step.field("expires")).into();
        request["no_wait"] = (!step.has("expires") && step.action == Action::Pull).into();
        session.pull(step.stream.1, &step.target, &request).await?;
        Ok(Value::Null)
    }

    async fn acknowledge(self, session: &mut Session) -> Result<Value> {
        let step = self.step;
        let worker = session.worker(step.stream.1, &step.target);
        let is_served =
            !worker.open_pulls.is_empty() || self.consumer_config()["deliver_subject"].is_string();
        let Some((sequence, subject)) = worker.selected(step) else { return Ok(Value::Null) };
        let body =
            if step.action == Action::Nak { "-NAK" } else { step.field("body").as_str().unwrap_or("+ACK") };
        if body != "+WPI" {
            worker.unacknowledged.remove(&sequence);
        }
        let answer = session.request(&subject, "", body.as_bytes()).await?;
        if step.action == Action::Nak && !is_served {
            self.pull(session).await?;
        }
        Ok(answer)
    }

    async fn dead_letters(self, session: &Session) -> Result<Value> {
        let step = self.step;
        let mut flags = Vec::from_iter(step.fields.iter().map(|(name, value)| match name.as_str() {
            "republish" => "--republish".to_owned(),
            _ => format!("--{name}={}", text(value)),
        }));
        flags.extend((step.target == "discard").then(|| "--force".to_owned()));
        // No worker makes room in a full stream meanwhile.
        flags.extend(step.has("republish").then(|| "--wait=1s".to_owned()));
        let stream = step.stream.1.to_string();
        let mut arguments = vec!["dead-letters", &step.target, &stream, "--server", &session.url];
        arguments.extend(flags.iter().map(String::as_str));
        let (succeeded, output) = command::run(&session.program, &arguments).await?;
        Ok(json!({"succeeded": succeeded, "output": comparable_lines(&output)}))
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
