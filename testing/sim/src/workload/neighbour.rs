//! The requests of the second account. They do nothing while it has no streams.

use serde_json::json;

use super::clients::{Clients, Request};
use crate::message::{JOB_PREFIX, Message, NEIGHBOUR};
use crate::time::SECOND;

/// The first account has streams with these names and subjects too.
pub(crate) const JOBS: &str = "S0";
pub(crate) const LETTERS: &str = "S1";
pub(crate) const WORKER: &str = "worker";

impl Clients {
    /// Publishes jobs, fails about half of the delivered ones, and asks for more.
    pub(crate) fn run_jobs(&mut self) {
        for _ in 0..self.random.below(3) {
            let (Some(neighbour), job) = (&mut self.neighbour, self.last_operation + 1) else { return };
            neighbour.published.insert(job);
            let message = Message::new(format!("{JOBS}.k{}", job % 5), format!("{JOB_PREFIX}{job}"));
            self.send_in(NEIGHBOUR, "", message, Some(Request::Job(job)));
        }
        self.answer_jobs(["+ACK", "+TERM", "-NAK"]);
    }

    pub(crate) fn finish_jobs(&mut self) {
        self.answer_jobs(["+ACK"]);
    }

    fn answer_jobs<const N: usize>(&mut self, answers: [&str; N]) {
        let Some(mut neighbour) = self.neighbour.take() else { return };
        for (job, reply) in neighbour.deliveries.drain(..) {
            let answer = self.random.choose(answers);
            neighbour.finished.extend((answer == "+ACK").then_some(job));
            self.send_in(NEIGHBOUR, "", Message::new(reply, answer), None);
        }
        self.neighbour = Some(neighbour);
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{JOBS}.{WORKER}");
        let pull = Message::new(subject, json!({"batch": 1 + self.random.below(20), "expires": SECOND}));
        self.send_in(NEIGHBOUR, "", pull, Some(Request::PullJobs));
    }

    /// Returns the oldest dead letters to the worker. Replays may overlap.
    pub(crate) fn replay(&mut self) {
        if self.neighbour.is_some() {
            let filter = json!({"end_seq": u32::MAX, "limit": self.random.choose([1, 3, 100])});
            self.send_in(
                NEIGHBOUR,
                "",
                Message::dead_letters("replay", LETTERS, filter),
                Some(Request::Other),
            );
        }
    }
}
