//! An API answer from another cluster, which the server that took the request publishes.
//!
//! Between clusters, interest and messages take different connections. An answer published by its owner could
//! miss the client's new inbox, or arrive before the subscriptions of the stream or consumer that it announces.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jetstream::Stream;

use crate::base::host::{Now, Outgoing};
use crate::base::message::Outbound;
use crate::runtime::input::Task;

/// Subjects that one answer waits for.
pub(crate) const AWAITED_MAX: usize = 16;
/// The interest may never arrive, for example if a leafnode's permissions deny it.
const INTEREST_WITHIN: Duration = Duration::from_secs(1);
const INTEREST_POLL: Duration = Duration::from_millis(2);

pub(crate) struct RelayedAnswer {
    account: Arc<str>,
    /// Literal subjects that the client may use as soon as it has the answer.
    awaited: Vec<String>,
    reply: Bytes,
    headers: Bytes,
    payload: Bytes,
    deadline: Option<Duration>,
}

impl RelayedAnswer {
    /// Takes the fields and data of an `ApiFrame::Answer`.
    pub(crate) fn new(account: Arc<str>, awaited: Vec<String>, lengths: [usize; 2], mut data: Bytes) -> Self {
        let [reply, headers] = lengths.map(|length| data.split_to(length.min(data.len())));
        let awaited = awaited.iter().take(AWAITED_MAX).map(|pattern| example_of(pattern)).collect();
        Self { account, awaited, reply, headers, payload: data, deadline: None }
    }
}

/// A literal subject that the pattern matches.
fn example_of(pattern: &str) -> String {
    let tokens = pattern.split('.').map(|token| if matches!(token, "*" | ">") { "_" } else { token });
    tokens.collect::<Vec<_>>().join(".")
}

impl Task for RelayedAnswer {
    fn poll(&mut self, _stream: Option<&mut Stream>, outgoing: &mut Outgoing, now: Now) -> Option<Duration> {
        self.awaited.retain(|subject| !outgoing.has_interest(&self.account, subject.as_bytes()));
        let deadline = *self.deadline.get_or_insert(now.monotonic + INTEREST_WITHIN);
        if !self.awaited.is_empty() && now.monotonic < deadline {
            return Some(now.monotonic + INTEREST_POLL);
        }
        outgoing.send(&self.account, &Outbound::new(&self.reply, &self.headers, &self.payload));
        None
    }
}
