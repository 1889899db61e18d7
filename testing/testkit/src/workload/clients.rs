//! The clients of a workload. After any error a client reconnects, so late responses are never misread.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::{LOG, REGISTER, SECOND, Shared, WORK, stored};
use crate::jetstream::{delivery, header, headers, is_status};
use crate::wire::Wire;

/// Messages that a client has in flight.
const BATCH: usize = 8;
/// Pauses that keep the history small enough to read back from every replica.
const ROUND_PAUSE: Duration = Duration::from_millis(10);
const SLOW_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Publisher,
    Worker,
    Swapper,
    /// Only where the workload asks for it.
    Reader,
}

impl Role {
    pub(super) const ALL: [Self; 3] = [Self::Publisher, Self::Worker, Self::Swapper];
}

pub(super) struct Client {
    shared: Shared,
    /// Bodies to send again under the same message id.
    unacknowledged: BTreeSet<String>,
}

impl Client {
    pub(super) fn new(shared: Shared) -> Self {
        Self { shared, unacknowledged: BTreeSet::new() }
    }

    pub(super) async fn run(mut self, role: Role, address: SocketAddr) {
        loop {
            let Err(error) = self.session(role, address).await;
            if error.kind() != io::ErrorKind::ConnectionRefused {
                self.shared.lock().last_errors.insert(role, error.to_string());
            }
            sleep(SLOW_PAUSE).await;
        }
    }

    async fn session(&mut self, role: Role, address: SocketAddr) -> io::Result<std::convert::Infallible> {
        let mut wire = Wire::login(address, None).await?;
        loop {
            let succeeded = match role {
                Role::Publisher => self.publish_and_delete(&mut wire).await?,
                Role::Worker => self.work(&mut wire).await?,
                Role::Swapper => self.swap(&mut wire).await?,
                Role::Reader => self.get(&mut wire).await?,
            };
            *self.shared.lock().rounds.entry(role).or_default() += u64::from(succeeded);
            let is_awaited = self.shared.lock().is_awaited;
            sleep(if is_awaited { ROUND_PAUSE } else { SLOW_PAUSE }).await;
        }
    }

    /// Publishes one batch to `<stream>.<key>` and returns its sequences.
    async fn publish(
        &mut self,
        wire: &mut Wire,
        (stream, key): (&'static str, &str),
        padding: usize,
    ) -> io::Result<Vec<u64>> {
        if self.unacknowledged.is_empty() {
            self.unacknowledged
                .extend((0..BATCH).map(|_| self.shared.ledger(stream, |ledger| ledger.new_body())));
        }
        for body in &self.unacknowledged {
            let (headers, padded) = (headers(&[("Nats-Msg-Id", body)]), body.clone() + &" ".repeat(padding));
            wire.publish(&format!("{stream}.{key}"), body, &headers, &padded).await?;
        }
        let mut sequences = Vec::new();
        while !self.unacknowledged.is_empty() {
            let response = wire.response().await?;
            let sequence = acknowledged(&response.json()?)?;
            let body = wire.reply_of(&response).unwrap_or_default();
            self.shared.ledger(stream, |ledger| {
                ledger.observe(sequence, body);
                if key == "purged" {
                    ledger.request_removal(sequence);
                }
            });
            self.unacknowledged.remove(body);
            sequences.push(sequence);
        }
        Ok(sequences)
    }

    /// Publishes 1 MiB.
    pub(super) async fn fill(&mut self, address: SocketAddr, keep: bool) -> io::Result<()> {
        let mut wire = Wire::login(address, None).await?;
        let key = if keep { "large" } else { "purged" };
        let sequences = self.publish(&mut wire, (LOG, key), (1 << 20) / BATCH).await?;
        if !keep {
            let response = wire.request("$JS.API.STREAM.PURGE.LOG", "", r#"{"filter":"LOG.purged"}"#).await?;
            for sequence in sequences.into_iter().filter(|_| response["success"] == true) {
                self.shared.ledger(LOG, |ledger| ledger.confirm_removal(sequence));
            }
        }
        Ok(())
    }

    async fn publish_and_delete(&mut self, wire: &mut Wire) -> io::Result<bool> {
        let sequence = self.publish(wire, (LOG, "small"), 0).await?[0];
        self.shared.ledger(LOG, |ledger| ledger.request_removal(sequence));
        let request = json!({"seq": sequence, "no_erase": true}).to_string();
        let is_deleted =
            wire.request("$JS.API.STREAM.MSG.DELETE.LOG", "", &request).await?["success"] == true;
        if is_deleted {
            self.shared.ledger(LOG, |ledger| ledger.confirm_removal(sequence));
        }
        Ok(is_deleted)
    }

    /// Takes one message fewer than it publishes, so the queue has a backlog to lose.
    async fn work(&mut self, wire: &mut Wire) -> io::Result<bool> {
        self.publish(wire, (WORK, "job"), 0).await?;
        let removals = self.shared.ledger(WORK, |ledger| ledger.removals());
        let pull = json!({"batch": BATCH - 1, "expires": SECOND / 2}).to_string();
        wire.publish("$JS.API.CONSUMER.MSG.NEXT.WORK.w", "pull", "", &pull).await?;
        let mut jobs = Vec::new();
        while jobs.len() < BATCH - 1 {
            let message = wire.response().await?;
            let Some(reply) = message.reply.clone() else { break };
            let sequence = delivery(&message).stream_sequence;
            self.shared.ledger(WORK, |ledger| {
                ledger.observe(sequence, &message.payload);
                ledger.delivered(sequence, removals);
            });
            jobs.push((sequence, reply));
        }
        for (sequence, reply) in &jobs {
            self.shared.ledger(WORK, |ledger| ledger.request_removal(*sequence));
            wire.publish(reply, &sequence.to_string(), "", "+ACK").await?;
        }
        for _ in &jobs {
            let response = wire.response().await?;
            let sequence = wire.reply_of(&response).and_then(|reply| reply.parse().ok());
            let confirmed = sequence.filter(|_| !is_status(&response) && response.payload.is_empty());
            let sequence = confirmed.ok_or_else(|| io::Error::other(format!("ack: {response:?}")))?;
            self.shared.ledger(WORK, |ledger| ledger.confirm_removal(sequence));
        }
        Ok(!jobs.is_empty())
    }

    async fn get(&mut self, wire: &mut Wire) -> io::Result<bool> {
        let newest = self.shared.ledger(REGISTER, |ledger| ledger.newest());
        wire.publish("$JS.API.DIRECT.GET.REGISTER.REGISTER.key", "get", "", "").await?;
        let answer = wire.response().await?;
        let revision = match header(&answer.headers, "Nats-Sequence") {
            Some(sequence) => sequence.parse().map_err(io::Error::other)?,
            None if answer.headers.starts_with("NATS/1.0 404") => 0,
            None => return Ok(false),
        };
        self.shared.ledger(REGISTER, |ledger| {
            if revision > 0 {
                ledger.observe(revision, &answer.payload);
            }
            ledger.read(revision, newest);
        });
        Ok(true)
    }

    async fn swap(&mut self, wire: &mut Wire) -> io::Result<bool> {
        let newest = self.shared.ledger(REGISTER, |ledger| ledger.newest());
        let get = wire.request("$JS.API.STREAM.MSG.GET.REGISTER", "", r#"{"last_by_subj":"REGISTER.key"}"#);
        let current = stored(&get.await?)?;
        let expected = current.as_ref().map_or(0, |(revision, _)| *revision);
        let body = self.shared.ledger(REGISTER, |ledger| {
            current.iter().for_each(|(revision, body)| ledger.observe(*revision, body));
            ledger.read(expected, newest);
            ledger.new_body()
        });
        let headers = headers(&[("Nats-Expected-Last-Subject-Sequence", &expected.to_string())]);
        let Ok(revision) = acknowledged(&wire.request("REGISTER.key", &headers, &body).await?) else {
            return Ok(false);
        };
        self.shared.ledger(REGISTER, |ledger| {
            ledger.observe(revision, &body);
            ledger.swapped(expected, revision);
        });
        Ok(true)
    }
}

fn acknowledged(response: &Value) -> io::Result<u64> {
    let sequence = response["seq"].as_u64().filter(|_| response.get("error").is_none());
    sequence.ok_or_else(|| io::Error::other(response.to_string()))
}
