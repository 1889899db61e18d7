//! The streams of the second account, which last from one audit to the next.

use serde_json::{Value, json};

use super::state::Run;
use crate::history::Neighbour;
use crate::message::NEIGHBOUR;
use crate::rule::{Checked, ensure};
use crate::time::{MILLISECOND, SECOND};
use crate::workload::{JOBS, LETTERS, WORKER};

pub(super) const REPLICAS: usize = 3;
/// The time that a healed cluster has for a request, or for all jobs.
pub(super) const TIME_MAX: u64 = 60 * SECOND;
pub(super) const POLL_INTERVAL: u64 = 50 * MILLISECOND;
const STREAM_NOT_FOUND: u64 = 10059;

impl Run {
    pub(super) fn open_neighbour(&mut self) -> Checked {
        // An evacuation may have left too few servers.
        if self.size() < REPLICAS || !self.evacuated.is_empty() {
            return Ok(());
        }
        let retention = self.random.choose(["limits", "workqueue", "interest"]);
        for (name, retention) in [(LETTERS, "limits"), (JOBS, retention)] {
            let subjects = [format!("{name}.*")];
            let config =
                json!({"name": name, "subjects": subjects, "retention": retention, "num_replicas": REPLICAS});
            self.ask_as_neighbour(&format!("STREAM.CREATE.{name}"), &config)?;
        }
        let config = json!({
            "durable_name": WORKER, "ack_policy": "explicit", "dead_letter_subject": format!("{LETTERS}.k0"),
            "ack_wait": (300 + self.random.below(2000)) * MILLISECOND, "max_deliver": 1 + self.random.below(3),
        });
        let body = json!({"stream_name": JOBS, "config": config});
        self.ask_as_neighbour(&format!("CONSUMER.CREATE.{JOBS}.{WORKER}"), &body)?;
        self.clients.neighbour = Some(Neighbour::default());
        Ok(())
    }

    /// Checks that replays and a worker that no longer fails can finish every job. Then deletes the streams.
    pub(super) fn close_neighbour(&mut self) -> Checked {
        if self.clients.neighbour.is_some() && !self.round.has_lost_majority {
            self.drain_neighbour()?;
            self.clients.neighbour.iter().try_for_each(Neighbour::check_finished)?;
        }
        if self.clients.neighbour.take().is_some() {
            for name in [JOBS, LETTERS] {
                self.ask_as_neighbour(&format!("STREAM.DELETE.{name}"), "")?;
            }
        }
        Ok(())
    }

    fn drain_neighbour(&mut self) -> Checked {
        let deadline = self.cluster.clock().now + TIME_MAX;
        let path = format!("CONSUMER.INFO.{JOBS}.{WORKER}");
        loop {
            self.clients.replay();
            self.clients.finish_jobs();
            self.advance(POLL_INTERVAL)?;
            // A job that moves between the consumer and the letters is in at least one of these answers.
            let before = self.ask_as_neighbour(&path, "")?;
            let letters =
                self.ask_as_neighbour(&format!("STREAM.INFO.{LETTERS}"), "")?["state"]["messages"].take();
            let after = self.ask_as_neighbour(&path, "")?;
            let is_idle = |info: &Value| info["num_pending"] == 0 && info["num_ack_pending"] == 0;
            if is_idle(&before)
                && letters == 0
                && is_idle(&after)
                && before["delivered"]["consumer_seq"] == after["delivered"]["consumer_seq"]
            {
                *self.counts.entry("replayed jobs").or_default() +=
                    after["dead_letters"]["replayed"].as_u64().unwrap_or(0);
                return Ok(());
            }
            if letters != 0 {
                // A server of the previous version refuses replays.
                self.upgrade(0);
            }
            ensure!(
                self.cluster.clock().now < deadline,
                Stuck,
                "the neighbour has {letters} letters, and {after}"
            );
        }
    }

    /// Repeats a request until it succeeds, or its stream does not exist.
    pub(super) fn ask_as_neighbour(&mut self, path: &str, body: impl ToString) -> Checked<Value> {
        let (deadline, mut pause) = (self.cluster.clock().now + TIME_MAX, 5 * MILLISECOND);
        loop {
            self.start_all()?;
            let operation = self.clients.administer(NEIGHBOUR, path, body.to_string());
            self.advance(pause)?;
            match self.clients.answers.remove(&operation) {
                Some(answer)
                    if answer["error"].is_null() || answer["error"]["err_code"] == STREAM_NOT_FOUND =>
                {
                    return Ok(answer);
                }
                other => {
                    ensure!(
                        self.cluster.clock().now < deadline,
                        Stuck,
                        "the neighbour's {path} gets {other:?}"
                    )
                }
            }
            pause = SECOND.min(2 * pause);
        }
    }
}
