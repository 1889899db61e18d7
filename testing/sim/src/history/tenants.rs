//! What the tenants of a shared queue know, and the checks of its key rules, NAKs and cancellations.
//!
//! A client sees when it has sent a request and when the answer has come. The server has acted in between, and its clock may have
//! been as late as [`Clock::latest`]. A check fails only if no such timing explains what has happened.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::job_requests::{Action, Page, Query};
use jetstream::consumer::AckSubject;
use serde_json::Value;

use super::digests::Digests;
use super::key_rules::{Options, Updates};
use crate::message::{JOB_PREFIX, Message, text};
use crate::rule::{Checked, ensure, violation};
use crate::time::{Clock, MILLISECOND, NEVER};

/// The consumer's `backoff`, while it has the NAK policy.
pub(crate) const BACKOFF: [u64; 2] = [300 * MILLISECOND, 900 * MILLISECOND];
const BACKLOG_FULL: u64 = 20_013;
/// After these errors, a request has certainly cancelled nothing.
const JOB_REQUEST_REFUSALS: [u64; 2] = [20_014, 20_015];

/// A request whose answer matters.
#[derive(Debug, Clone)]
pub(crate) enum Call {
    Publish,
    Pull,
    /// An ack or a termination of this job.
    Finish(u64),
    Nak(u64),
    Update,
    /// With the key that ends its subject.
    Jobs(Action, Option<&'static str>, Query),
}

/// A job has the number of its publish.
#[derive(Debug, Default)]
struct Job {
    key: &'static str,
    sent_at: u64,
    /// From its publish's ack or its delivery.
    sequence: Option<u64>,
    /// An ack or a termination was sent, and when one was confirmed.
    is_answered: bool,
    finished_at: Option<u64>,
    /// By operation.
    naks: BTreeMap<u64, Nak>,
}

#[derive(Debug)]
struct Nak {
    sent_at: u64,
    has_delay: bool,
    confirmed: Option<Clock>,
}

#[derive(Debug, Clone, Copy)]
struct Attempt {
    job: u64,
    key: &'static str,
    /// Its consumer sequence, and its number among those of the job.
    position: u64,
    count: u64,
    /// The server has started it no earlier.
    asked_at: u64,
    received_at: u64,
    /// It was committed before it was sent, so no crash makes the server forget it.
    is_durable: bool,
}

#[derive(Debug)]
struct Cancellation {
    key: Option<&'static str>,
    first: u64,
    last: u64,
    /// When an answer has said that none of these jobs is left.
    confirmed_at: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Tenants {
    pub(crate) is_replicated: bool,
    pub(crate) is_work_queue: bool,
    pub(crate) ack_wait: u64,
    /// Most servers have lost their stores, which ends every promise.
    pub(crate) may_lose_data: bool,
    pub(crate) updates: Updates,
    /// The unanswered jobs, with their ack subjects.
    pub(crate) deliveries: Vec<(u64, String)>,
    /// The page of each answered job request.
    pub(crate) pages: BTreeMap<u64, Page>,
    pub(crate) last_sequence: u64,
    pub(crate) digests: Digests,
    /// How often each check has met its limit.
    pub(crate) counts: BTreeMap<&'static str, u64>,
    /// With the time of sending.
    calls: BTreeMap<u64, (Call, u64)>,
    jobs: BTreeMap<u64, Job>,
    attempts: Vec<Attempt>,
    cancellations: BTreeMap<u64, Cancellation>,
}

impl Job {
    fn is_covered_by(&self, own: &Cancellation) -> bool {
        own.key.is_none_or(|key| key == self.key)
            && self.sequence.is_some_and(|sequence| (own.first..=own.last).contains(&sequence))
    }

    /// The NAKs that may have reached an attempt.
    fn naks_of(&self, attempt: &Attempt) -> impl Iterator<Item = &Nak> {
        self.naks.values().filter(|nak| nak.confirmed.is_none_or(|own| own.now >= attempt.asked_at))
    }
}

impl Tenants {
    pub(crate) fn note_publish(&mut self, operation: u64, key: &'static str, now: u64) {
        self.jobs.insert(operation, Job { key, sent_at: now, ..Job::default() });
    }

    /// Must follow each request, also one that asks for no answer. `body` is its payload.
    pub(crate) fn note(&mut self, operation: u64, call: Call, body: &str, now: u64) {
        match &call {
            Call::Finish(job) => _ = self.jobs.entry(*job).and_modify(|own| own.is_answered = true),
            Call::Nak(job) => {
                let nak = Nak { sent_at: now, has_delay: body != "-NAK", confirmed: None };
                self.jobs.entry(*job).and_modify(|own| _ = own.naks.insert(operation, nak));
            }
            Call::Jobs(Action::Cancel, key, Query { seq, end_seq, .. }) => {
                let (first, last) = (seq.unwrap_or(0), seq.or(*end_seq).unwrap_or(0));
                self.cancellations
                    .insert(operation, Cancellation { key: *key, first, last, confirmed_at: None });
            }
            Call::Publish | Call::Pull | Call::Update | Call::Jobs(..) => {}
        }
        self.calls.insert(operation, (call, now));
    }

    pub(crate) fn receive(&mut self, operation: u64, message: Message, clock: Clock) -> Checked {
        let Some((call, sent_at)) = self.calls.get(&operation).cloned().filter(|_| !self.may_lose_data)
        else {
            return Ok(());
        };
        let answer: Value = serde_json::from_slice(&message.body).unwrap_or_default();
        match (call, answer["error"]["err_code"].as_u64()) {
            (Call::Pull, _) => return self.receive_delivery(message, sent_at, clock),
            // Headers carry an error status.
            _ if !message.headers.is_empty() => {}
            (Call::Finish(job), _) => {
                self.jobs.entry(job).and_modify(|own| _ = own.finished_at.get_or_insert(clock.now));
            }
            (Call::Nak(job), _) => {
                let nak = self.jobs.get_mut(&job).and_then(|own| own.naks.get_mut(&operation));
                nak.into_iter().for_each(|own| own.confirmed = Some(clock));
            }
            (Call::Publish, None) => return self.receive_ack(operation, answer["seq"].as_u64()),
            (Call::Publish, Some(BACKLOG_FULL)) => return self.receive_refusal(operation, &answer["error"]),
            (Call::Update, None) => self.updates.confirm(operation, clock.now),
            (Call::Jobs(action, key, query), None) => {
                let page = serde_json::from_value(answer)
                    .map_err(|error| violation!(Content, "answer {operation}: {error}"))?;
                self.check_page(key, &page)?;
                if action == Action::Cancel {
                    self.confirm_cancellation(operation, &query, &page, clock.now);
                }
                self.pages.insert(operation, page);
            }
            (Call::Jobs(..), Some(code)) if JOB_REQUEST_REFUSALS.contains(&code) => {
                self.cancellations.remove(&operation);
            }
            (Call::Publish | Call::Update | Call::Jobs(..), Some(_)) => {}
        }
        Ok(())
    }

    fn count(&mut self, what: &'static str, has_happened: bool) {
        *self.counts.entry(what).or_default() += u64::from(has_happened);
    }

    /// It is stored, and no request can have finished it.
    fn is_unfinished(&self, job: &Job) -> bool {
        job.sequence.is_some()
            && !job.is_answered
            && !self.cancellations.values().any(|own| job.is_covered_by(own))
    }

    fn cancelled_at(&self, job: &Job) -> Option<u64> {
        self.cancellations
            .values()
            .filter(|own| job.is_covered_by(own))
            .filter_map(|own| own.confirmed_at)
            .min()
    }

    fn receive_ack(&mut self, operation: u64, sequence: Option<u64>) -> Checked {
        let Some((job, sequence)) = self.jobs.get_mut(&operation).zip(sequence) else { return Ok(()) };
        (job.sequence, self.last_sequence) = (Some(sequence), self.last_sequence.max(sequence));
        let Job { key, sent_at, .. } = *job;
        let Some(limit) = self.updates.limit(key, sent_at, |rule| rule.backlog) else { return Ok(()) };
        let earlier = self.jobs.values().filter(|own| own.key == key && own.sequence < Some(sequence));
        let earlier =
            Vec::from_iter(earlier.filter(|own| self.is_unfinished(own)).filter_map(|own| own.sequence));
        ensure!(
            (earlier.len() as u64) < limit,
            OverBacklog,
            "{key} has the unfinished jobs {earlier:?} and backlog={limit}, and {sequence} is accepted"
        );
        self.count("backlogs at their limit", earlier.len() as u64 + 1 == limit);
        Ok(())
    }

    /// A former leader may refuse with old rules and jobs. The end of a round shows that a key is not refused for ever.
    fn receive_refusal(&mut self, operation: u64, error: &Value) -> Checked {
        let Some(Job { key, sequence, .. }) = self.jobs.remove(&operation) else { return Ok(()) };
        let published = self.jobs.values().filter(|own| own.key == key).count() as u64;
        let lowest = self.updates.between(0, NEVER).filter_map(|own| own.rule_of(key).backlog).min();
        let names_key =
            error["description"].as_str().is_some_and(|own| own.contains(&format!("key {key:?}")));
        ensure!(
            sequence.is_none() && names_key && lowest.is_some_and(|limit| limit <= published),
            Content,
            "job {operation} of {key}, which has published {published}, gets {error}"
        );
        self.count("publishes beyond a backlog", true);
        Ok(())
    }

    fn receive_delivery(&mut self, message: Message, pulled_at: u64, clock: Clock) -> Checked {
        // Status messages have no reply subject.
        let Some(reply) = message.reply else { return Ok(()) };
        let tokens = AckSubject::parse(reply.as_bytes()).and_then(|subject| subject.tokens);
        let tokens = tokens.ok_or_else(|| violation!(Content, "{reply} is not an ack subject"))?;
        let (payload, sequence) = (text(&message.body), tokens.stream_sequence);
        let number = payload.strip_prefix(JOB_PREFIX).and_then(|number| number.parse().ok()).unwrap_or(0);
        let job = self.jobs.get_mut(&number).ok_or_else(|| {
            violation!(
                Content,
                "the tenants' worker gets {payload:.40}, which was refused or never published"
            )
        })?;
        let known = *job.sequence.get_or_insert(sequence);
        ensure!(known == sequence, SequenceReused, "{payload} has the sequences {known} and {sequence}");
        let (job, asked_at) = (&self.jobs[&number], pulled_at.max(self.jobs[&number].sent_at));
        // A delivery to an earlier pull may have been decided before.
        ensure!(
            job.finished_at.is_none_or(|at| at >= asked_at),
            AckForgotten,
            "job {sequence} is delivered again"
        );
        ensure!(
            self.cancelled_at(job).is_none_or(|at| at >= asked_at),
            CancelForgotten,
            "the cancelled job {sequence} is delivered"
        );
        let limits_running = |own: &Options| own.rules.iter().any(|rule| rule.running.is_some());
        let is_durable = self.is_replicated || self.updates.between(asked_at, clock.now).all(limits_running);
        let (position, count) = (tokens.consumer_sequence, tokens.deliveries);
        let attempt = Attempt {
            job: number,
            key: job.key,
            position,
            count,
            asked_at,
            received_at: clock.now,
            is_durable,
        };
        self.check_running(attempt, clock)?;
        self.check_backoff(attempt, clock)?;
        self.attempts.push(attempt);
        self.check_rate(attempt.key, clock)?;
        self.deliveries.push((number, reply));
        Ok(())
    }

    fn check_running(&mut self, new: Attempt, clock: Clock) -> Checked {
        let key = new.key;
        let Some(limit) = self.updates.limit(key, new.asked_at, |rule| rule.running) else { return Ok(()) };
        let is_running = |own: &&Attempt| {
            let job = &self.jobs[&own.job];
            own.is_durable
                && !clock.may_have_reached(own.asked_at + self.ack_wait)
                && self.is_unfinished(job)
                && job.naks_of(own).next().is_none()
        };
        let earlier = self.attempts.iter().filter(|own| own.key == key && own.position < new.position);
        let running = earlier.filter(is_running).filter_map(|own| self.jobs[&own.job].sequence);
        let running = BTreeSet::from_iter(running);
        ensure!(
            (running.len() as u64) < limit,
            OverRunning,
            "{key} runs the jobs {running:?} and has running={limit}, and {new:?} starts"
        );
        self.count("keys at their running limit", running.len() as u64 + 1 == limit);
        Ok(())
    }

    /// Checks each span that ends now.
    fn check_rate(&mut self, key: &str, clock: Clock) -> Checked {
        let mut starts =
            Vec::from_iter(self.attempts.iter().filter(|own| own.key == key).map(|own| own.asked_at));
        starts.sort_unstable();
        let mut is_at_limit = false;
        for (from, attempts) in starts.into_iter().rev().zip(1..) {
            let Some(limit) = self.updates.attempts_max(key, from, clock.latest()) else { break };
            ensure!(
                attempts <= limit,
                OverRate,
                "{key} starts {attempts} attempts from {from} to {} ns, and its rate allows {limit}",
                clock.latest()
            );
            is_at_limit |= attempts == limit;
        }
        self.count("keys at their rate", is_at_limit);
        Ok(())
    }

    /// If one plain NAK has certainly ended the previous attempt, its `backoff` value must have passed.
    fn check_backoff(&mut self, new: Attempt, clock: Clock) -> Checked {
        let previous = self.attempts.iter().rfind(|own| own.job == new.job);
        let Some(previous) = previous.filter(|own| own.is_durable && own.count + 1 == new.count) else {
            return Ok(());
        };
        let naks = Vec::from_iter(self.jobs[&new.job].naks_of(previous));
        let [&Nak { sent_at, has_delay: false, confirmed: Some(confirmed) }] = naks[..] else {
            return Ok(());
        };
        let is_in_time =
            sent_at >= previous.received_at && !confirmed.may_have_reached(previous.asked_at + self.ack_wait);
        if !is_in_time || !self.updates.between(sent_at, confirmed.now).all(|own| own.has_backoff) {
            return Ok(());
        }
        let delay = BACKOFF[(previous.count as usize).min(BACKOFF.len()) - 1];
        ensure!(clock.may_have_reached(sent_at + delay), EarlyRetry, "{new:?} follows a NAK at {sent_at} ns");
        self.count("retries after a backoff", true);
        Ok(())
    }

    /// A page has only jobs that were published, and only the request's key.
    fn check_page(&mut self, key: Option<&str>, page: &Page) -> Checked {
        let mut shown = Vec::from_iter(page.keys.iter().map(|own| own.jobs.key.as_str()));
        for listed in &page.jobs {
            let number = listed.subject.rsplit('.').next().and_then(|own| own.parse().ok());
            let job = number.and_then(|number| self.jobs.get(&number));
            let job = job.filter(|job| ["", job.key].contains(&listed.key.as_str()));
            let job = job.filter(|job| job.sequence.is_none_or(|own| own == listed.seq));
            shown.push(job.ok_or_else(|| violation!(Content, "{listed:?} was not published"))?.key);
        }
        let is_confined = key.is_none_or(|key| shown.iter().all(|own| *own == key));
        ensure!(is_confined, OtherKey, "a request for the key {key:?} gets {page:?}");
        self.count("pages of one key", key.is_some() && !shown.is_empty());
        Ok(())
    }

    fn confirm_cancellation(&mut self, operation: u64, query: &Query, page: &Page, now: u64) {
        let Some(own) = self.cancellations.get_mut(&operation) else { return };
        own.last = query.seq.unwrap_or(page.end_seq);
        let is_whole = page.complete && page.next.is_none() && query.state.is_none();
        own.confirmed_at = if query.seq.is_some() { page.cancelled == 1 } else { is_whole }.then_some(now);
        self.count(if query.seq.is_some() { "cancelled jobs" } else { "cancelled keys" }, page.cancelled > 0);
    }

    /// Compares the sequences of all unfinished jobs with the history, while no request is on its way.
    pub(crate) fn check_unfinished(&self, listed: &BTreeSet<u64>) -> Checked {
        for (job, sequence) in self.jobs.values().filter_map(|job| Some((job, job.sequence?))) {
            if listed.contains(&sequence) {
                ensure!(job.finished_at.is_none(), AckForgotten, "the finished job {sequence} is listed");
                ensure!(
                    self.cancelled_at(job).is_none(),
                    CancelForgotten,
                    "the cancelled job {sequence} is listed"
                );
            } else {
                ensure!(!self.is_unfinished(job), JobLost, "job {sequence} of {} is gone", job.key);
            }
        }
        Ok(())
    }

    /// Whether a job that the key has published since this time is stored.
    pub(crate) fn has_published(&self, key: &str, since: u64) -> bool {
        self.jobs.values().any(|job| job.key == key && job.sent_at >= since && job.sequence.is_some())
    }
}
