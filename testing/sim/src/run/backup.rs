//! A stream is backed up, deleted and restored. Its history continues, so the next audit checks the restored copy.

use bytes::Bytes;
use serde_json::{Value, json};

use super::state::Run;
use crate::message::{Message, text};
use crate::rule::{Checked, ensure, violation};
use crate::time::{MILLISECOND, SECOND};
use crate::workload::{BUCKET, COPY};

const ANSWER_TIME: u64 = 5 * SECOND;

impl Run {
    /// Runs after an audit, so that the backup holds everything that the clients know.
    pub(super) fn restore_a_stream(&mut self) -> Checked {
        let can_return = |name: &String| !self.clients.streams[name].is_damaged && self.evacuated.is_empty();
        let Some(name) = self.random.pick(self.writable_streams().into_iter().filter(can_return)) else {
            return Ok(());
        };
        self.note("restores", 0);
        // A backup does not hold the ids of removed messages.
        let window = self.clients.streams[&name].config.duplicate_window.0.cast_unsigned();
        self.advance(window)?;
        let (head, chunks) = self.back_up(&name)?;
        self.call_api(&format!("STREAM.DELETE.{name}"), Value::Null)?;
        self.await_convergence()?;
        let body = json!({"config": head["config"], "state": head["state"]});
        let answer = self.call_api(&format!("STREAM.RESTORE.{name}"), body)?;
        for body in chunks.into_iter().chain([Bytes::new()]) {
            self.exchange(Message {
                body,
                ..Message::new(answer["deliver_subject"].as_str().unwrap_or(""), "")
            })?;
        }
        if let Some(copy) = self.clients.streams.get_mut(COPY) {
            copy.is_orphaned |= name == BUCKET;
        }
        self.recover_and_audit()
    }

    /// Returns the description of the backup, and its chunks.
    fn back_up(&mut self, name: &str) -> Checked<(Value, Vec<Bytes>)> {
        let (inbox, subject) = self.clients.open_inbox();
        let chunk_size = self.random.choose([0, 1024]);
        let body =
            json!({"deliver_subject": subject, "chunk_size": chunk_size, "window_size": 4 * chunk_size});
        let (head, mut chunks) = (self.call_api(&format!("STREAM.SNAPSHOT.{name}"), body)?, Vec::new());
        loop {
            let Message { body, reply, headers, .. } =
                self.receive(inbox, &format!("the backup of {name}"))?;
            if body.is_empty() {
                let is_complete = headers.is_empty() || headers.starts_with("NATS/1.0 204");
                ensure!(is_complete, Backup, "the backup of {name} ends with {headers}");
                return Ok((head, chunks));
            }
            chunks.push(body);
            reply.into_iter().for_each(|reply| self.clients.post(Message::new(reply, "")));
        }
    }

    pub(super) fn call_api(&mut self, path: &str, body: Value) -> Checked<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.exchange(Message::new(format!("$JS.API.{path}"), body))
    }

    /// Sends a request that must succeed. Returns the answer, or `null` for an empty one.
    fn exchange(&mut self, request: Message) -> Checked<Value> {
        let ((inbox, reply), subject) = (self.clients.open_inbox(), request.to.clone());
        self.clients.post(Message { reply: Some(reply), ..request });
        let body = self.receive(inbox, &subject)?.body;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        ensure!(answer["error"].is_null(), Backup, "{subject}: {}", text(&body));
        Ok(answer)
    }

    fn receive(&mut self, inbox: u64, sender: &str) -> Checked<Message> {
        let deadline = self.cluster.clock().now + ANSWER_TIME;
        while self.cluster.clock().now < deadline {
            if let Some(message) = self.clients.take_message(inbox) {
                return Ok(message);
            }
            self.advance(5 * MILLISECOND)?;
        }
        Err(violation!(Backup, "{sender} sends nothing"))
    }
}
