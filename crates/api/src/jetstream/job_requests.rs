//! Requests that list a consumer's fairness keys and jobs, look up one job, and cancel jobs. They are a Myelin extension.
//!
//! A subject may end in a fairness key. The request then covers only that key, so permissions can confine a user to it.
//! Each request handles one [`Page`], and is safe to repeat.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use super::body::Body;
use super::jobs::KeyJobs;
use super::policy;
use crate::duration::Nanos;
use crate::optional::is_zero;
use crate::time::Time;

/// The keys or jobs of a page without a `limit`.
pub const PAGE_DEFAULT: usize = 100;
/// The highest `limit`.
pub const PAGE_MAX: usize = 1000;
/// The keys without a rule of their own that [`Query::notable`] selects.
pub const NOTABLE_OTHERS: usize = 20;

policy! {
    /// What a request does.
    Action {
        /// Lists the fairness keys that have unfinished jobs or a rule of their own, by name.
        Keys = "KEYS",
        /// Lists the unfinished jobs, oldest first. Replayed jobs come last.
        List = "LIST",
        /// Describes one unfinished job.
        Info = "INFO",
        /// Finishes jobs without running them.
        Cancel = "CANCEL",
    }
}

impl Action {
    /// The subject of its request, after `$JS.API.`.
    pub fn path(self, stream: &str, consumer: &str, key: Option<&str>) -> String {
        let key = key.map(|key| format!(".{key}")).unwrap_or_default();
        format!("CONSUMER.JOBS.{self}.{stream}.{consumer}{key}")
    }
}

policy! {
    /// The state of an unfinished job.
    State {
        /// It was never delivered.
        Waiting = "waiting",
        /// A connected worker has it.
        Running = "running",
        /// Its worker has disconnected, or an earlier leader has delivered it.
        Unknown = "unknown",
        /// It has got a NAK or timed out, and waits for its next delivery.
        Retrying = "retrying",
        /// It waits until its dead letter is stored.
        GivenUp = "given_up",
        /// It has reached `max_deliver` without a dead letter.
        Exhausted = "exhausted",
    }
}

policy! {
    /// Why a key cannot start a job now, although a worker may be free.
    Hold {
        /// Its rule's `running`.
        Running = "running",
        /// Its rule's `rate`.
        Rate = "rate",
        /// `max_ack_pending` of its jobs wait for a retry.
        Retries = "retries",
        /// An earlier job with the same ordering key is unfinished.
        Order = "order",
    }
}

/// The body of every request. A misspelt field is refused, because ignoring it would select more.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Query {
    /// The job with this stream sequence, for `INFO` and `CANCEL`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// The newest unfinished job with this subject, for `INFO`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// Only the jobs in this state, for `LIST` and `CANCEL`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<State>,
    /// Only the jobs up to this sequence. Cancelling a key's jobs requires it, so that those published after the count stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_seq: Option<u64>,
    /// For `KEYS`: one page with the keys that rules name, and the others with the most unfinished jobs.
    #[serde(skip_serializing_if = "is_zero")]
    pub notable: bool,
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The most keys or jobs in this page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

impl Query {
    /// Parses the body of a request. The error completes the words "job request".
    pub fn parse(action: Action, has_key: bool, body: &[u8]) -> Result<Self, String> {
        let query: Self = match body.trim_ascii() {
            b"" => Self::default(),
            body => serde_json::from_slice(body).map_err(|error| format!("has an invalid body: {error}"))?,
        };
        let fields: &[&str] = match action {
            Action::Keys if query.notable => &["notable"],
            Action::Keys => &["start", "limit"],
            Action::List => &["state", "end_seq", "start", "limit"],
            Action::Info if query.seq.is_none() => &["subject"],
            Action::Cancel if query.seq.is_none() => &["state", "end_seq", "start"],
            Action::Info | Action::Cancel => &["seq"],
        };
        let given = serde_json::json!(query);
        if let Some(field) =
            given.as_object().into_iter().flat_map(|own| own.keys()).find(|own| !fields.contains(&&***own))
        {
            return Err(format!(
                "has {field}, which {action} does not take here; use only {}",
                fields.join(", ")
            ));
        }
        match (action, &query) {
            (_, Self { limit: Some(limit), .. }) if !(1..=PAGE_MAX).contains(limit) => {
                Err(format!("has the limit {limit}; use one from 1 to {PAGE_MAX}"))
            }
            (_, Self { subject: Some(subject), .. }) if !subject::is_literal(subject.as_bytes()) => {
                Err(format!("has the subject {subject:?}; use a valid one without wildcards"))
            }
            (Action::Info, Self { seq: None, subject: None, .. }) => {
                Err("names no job; set seq or subject".into())
            }
            (Action::Cancel, Self { seq: None, .. }) if !has_key => {
                Err("names no job; set seq, or end the request's subject with a key".into())
            }
            (Action::Cancel, Self { seq: None, end_seq: None, .. }) => {
                Err("to cancel a key's jobs needs an end_seq; take it from the response to KEYS".into())
            }
            _ => Ok(query),
        }
    }
}

/// The response to every request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The result of `KEYS`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub keys: Vec<KeyReport>,
    /// The result of `LIST` and `INFO`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub jobs: Vec<Job>,
    /// The jobs that `CANCEL` has cancelled.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub cancelled: u64,
    /// The `start` of the next request. It is absent on the last page. A page before that may be short or empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The request's `end_seq`, or the stream's last sequence if that is lower.
    pub end_seq: u64,
    /// False if the leader has yet to read the keys of some jobs, which the answer for a key then leaves out.
    pub complete: bool,
}

impl Body for Page {
    const TYPE: &'static str = "io.myelin.jetstream.api.v1.jobs_response";
}

/// The `next` of a page that ends with this key, which need not be UTF-8.
pub fn encode_key(name: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(name)
}

/// The key in such a `next`.
pub fn decode_key(start: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(start).ok()
}

/// One fairness key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyReport {
    /// Its name and counts.
    #[serde(flatten)]
    pub jobs: KeyJobs,
    /// The time since its oldest waiting job was published. Zero if it has none.
    pub oldest_waiting: Nanos,
    /// The same for all of its unfinished jobs.
    pub oldest_unfinished: Nanos,
    /// Its attempts that have ended under the current leader. Unless a rule names the key, the count ends with its last job.
    pub attempts: u64,
    /// Those of them that have got a NAK, timed out, or were terminated with a dead letter.
    pub failures: u64,
    /// The last of those attempts, up to 50.
    pub recent_attempts: u64,
    /// The failed ones among them.
    pub recent_failures: u64,
    /// The rule that applies to it.
    #[serde(skip_serializing_if = "is_zero")]
    pub rule: String,
    /// What keeps its next job from starting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_by: Option<Hold>,
}

/// An unfinished job, without its headers and payload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Job {
    /// Its stream sequence.
    pub seq: u64,
    /// Its subject.
    pub subject: String,
    /// Its fairness key.
    #[serde(skip_serializing_if = "is_zero")]
    pub key: String,
    /// When it was published.
    pub time: Time,
    /// Its state.
    pub state: State,
    /// Its deliveries so far.
    pub attempts: u64,
    /// It was replayed from a dead letter.
    #[serde(skip_serializing_if = "is_zero")]
    pub replayed: bool,
    /// The `id` of the [worker](super::jobs::Worker) that runs it, if that is known.
    #[serde(skip_serializing_if = "is_zero")]
    pub worker_id: String,
    /// That worker's `name`.
    #[serde(skip_serializing_if = "is_zero")]
    pub worker_name: String,
    /// When its retry is due. For an unanswered job, that is the end of its ack wait. Absent if no attempt can follow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_attempt: Option<Time>,
    /// What keeps a waiting or retrying job from starting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_by: Option<Hold>,
}
