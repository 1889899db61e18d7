//! Sends job requests, and repeats those that the leader answers before it has read the keys of all jobs.

use std::time::{Duration, Instant};

use api::jetstream::job_requests::{Action, Page, Query};
use serde_json::json;

use super::options::Options;
use crate::command::{ApiClient, RequestError};

/// The pause before a page that was incomplete is requested again.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) struct Requests<'a> {
    client: &'a ApiClient,
    options: &'a Options,
    /// The last time that a page was complete, or has cancelled a job.
    advanced_at: Instant,
    /// False once an incomplete page had to do.
    pub(super) is_complete: bool,
    /// The sum of all answers, including the incomplete ones.
    pub(super) cancelled: u64,
}

impl<'a> Requests<'a> {
    pub(super) fn new(client: &'a ApiClient, options: &'a Options) -> Self {
        Self { client, options, advanced_at: Instant::now(), is_complete: true, cancelled: 0 }
    }

    /// Returns an incomplete page only after `--wait` without progress.
    pub(super) async fn send(&mut self, action: Action, query: &Query) -> Result<Page, String> {
        let Options { stream, consumer, key, wait, .. } = self.options;
        let (path, body) = (action.path(stream, consumer, key.as_deref()), json!(query).to_string());
        loop {
            let page: Page =
                self.client.request_with(&path, None, body.clone().into()).await.map_err(explain)?;
            self.cancelled += page.cancelled;
            let is_for_one = query.seq.is_some() || query.subject.is_some();
            if page.complete || is_for_one && (page.cancelled > 0 || !page.jobs.is_empty()) {
                self.advanced_at = Instant::now();
                return Ok(page);
            } else if page.cancelled > 0 {
                // That has freed memory, in which a blocked consumer reads further keys.
                self.advanced_at = Instant::now();
            } else if self.advanced_at.elapsed() >= *wait {
                self.is_complete = false;
                return Ok(page);
            } else {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

fn explain(error: RequestError) -> String {
    match error {
        RequestError::Denied(text) => {
            format!("{text}; a user who is confined to one key needs its --fairness-key and --inbox-prefix")
        }
        error => error.into(),
    }
}
