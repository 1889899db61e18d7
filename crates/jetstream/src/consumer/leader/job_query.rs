//! Answers a [job request](api::jetstream::job_requests) in steps, each of which reads one key or job.
//!
//! A step takes its job from the current state, so deliveries and acks go on between the steps.

use std::ops::Bound;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use api::ApiError;
use api::duration::Nanos;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{AckPolicy, OrderingKey};
use api::jetstream::job_requests::{Action, Job, PAGE_DEFAULT, Page, State as Shown, decode_key, encode_key};
use bytes::Bytes;
use store::Timestamp;
use store::stream::{Error, Filter, Meter, StreamStore};

use super::Leader;
use super::scheduler::Unread;
use crate::clock::api_time;
use crate::consumer::context::Context;
use crate::consumer::state::job::JobState;
use crate::consumer::state::progress::State;
use crate::consumer::state::replays::{ALIAS, is_alias, original};
use crate::effect::Priority;
use crate::reader::Reader;
use crate::request::JobRequest;

/// The steps of one page, whether they find something or not.
const STEPS_MAX: usize = 10_000;
/// A page ends when its subjects, keys and rules have this size.
const TEXT_BYTES_MAX: usize = 256 << 10;
/// How long an answer waits for the leader to read the keys of its jobs.
const READ_WAIT: Duration = Duration::from_secs(1);

/// A request, and its answer so far.
#[derive(Debug)]
pub(crate) struct JobQuery {
    request: JobRequest,
    /// The consumer's fairness key when the request arrived, which gives the names of keys their meaning.
    fairness: Option<Box<OrderingKey>>,
    position: Position,
    reader: Reader,
    /// When it stops waiting for the keys.
    patience: Timestamp,
    steps: usize,
    text_bytes: usize,
    pub(crate) page: Page,
}

/// What the next step examines.
#[derive(Debug)]
enum Position {
    /// The first key from here on.
    Name(Bound<Arc<[u8]>>),
    /// The notable keys, which are chosen once the leader has read all keys.
    Notable,
    /// The last of these keys.
    Names(Vec<Arc<[u8]>>),
    /// The first job from this one on.
    From(u64),
    /// The newest job with the request's subject up to this one.
    Before(u64),
    /// This job, and no other.
    Only(u64),
    End,
}

impl JobQuery {
    pub(crate) fn is_cancel(&self) -> bool {
        self.request.action == Action::Cancel
    }

    /// Whether it waits for the disk.
    pub(crate) fn is_waiting(&self) -> bool {
        self.reader.is_waiting()
    }

    fn is_full(&self) -> bool {
        let limit = self.request.query.limit.unwrap_or(PAGE_DEFAULT);
        self.page.keys.len() + self.page.jobs.len() >= limit
            || self.steps >= STEPS_MAX
            || self.text_bytes >= TEXT_BYTES_MAX
    }

    fn read<T>(
        &mut self,
        ctx: &mut Context<'_>,
        read: impl FnOnce(&dyn StreamStore) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.reader.read(ctx.store, ctx.effects, Priority::Foreground, |store| read(*store))
    }

    /// The error for a job that was asked for by its sequence or subject.
    fn not_found(&self) -> ApiError {
        let JobRequest { consumer, key, query, .. } = &self.request;
        let job = match (query.seq, &query.subject) {
            (Some(sequence), _) if sequence > self.page.end_seq => {
                let last = self.page.end_seq;
                return ErrorCode::JOB_NOT_FOUND
                    .because(format_args!("sequence {sequence} was never published; the last is {last}"));
            }
            (Some(sequence), _) => format!("sequence {sequence}"),
            (None, subject) => format!("the subject {:?}", subject.as_deref().unwrap_or_default()),
        };
        let key = key.as_ref().map(|key| format!(" of the key {key:?}")).unwrap_or_default();
        ErrorCode::JOB_NOT_FOUND.because(format_args!(
            "consumer {consumer:?} has no unfinished job{key} with {job}; one that it had is finished, cancelled, \
             removed or a dead letter"
        ))
    }
}

impl Leader {
    /// Checks a request against the consumer's configuration, and finds its start.
    pub(crate) fn begin_query(
        &mut self,
        ctx: &Context<'_>,
        request: JobRequest,
    ) -> Result<JobQuery, ApiError> {
        let invalid = |problem: &str| ErrorCode::JOB_REQUEST_INVALID.because(problem);
        let (state, settings, JobRequest { action, key, query, .. }) =
            (self.working.state(), &self.working.definition().settings, &request);
        if settings.ack != AckPolicy::Explicit {
            return Err(invalid("needs a consumer with explicit ack policy"));
        } else if !settings.is_fair() && request.needs_keys() {
            return Err(invalid(
                "needs a fairness key; give the consumer one, such as myelin.dev/fairness-key=tokens:2",
            ));
        }
        let bad_start = || {
            invalid(&format!(
                "has the start {:?}; use the next of a page",
                query.start.as_deref().unwrap_or_default()
            ))
        };
        let replayed = |subject: &str| {
            let mut jobs = state.replays()?.jobs().values().rev();
            jobs.find(|job| job.message.subject == subject.as_bytes()).map(|job| job.message.sequence)
        };
        let position = match (action, key, query.seq, &query.subject, &query.start) {
            (Action::Keys, Some(key), ..) => Position::Names(vec![key.as_bytes().into()]),
            (Action::Keys, ..) if query.notable => Position::Notable,
            (Action::Keys, .., None) => Position::Name(Bound::Unbounded),
            (Action::Keys, .., Some(start)) => {
                Position::Name(Bound::Excluded(decode_key(start).ok_or_else(bad_start)?.into()))
            }
            (_, _, Some(job), ..) if is_alias(job) => Position::End,
            (_, _, Some(job), ..) => Position::Only(state.replayed(ALIAS | job).map_or(job, |_| ALIAS | job)),
            (.., Some(subject), _) => replayed(subject).map_or(Position::Before(u64::MAX), Position::Only),
            (.., start) => {
                Position::From(start.as_ref().map_or(Ok(0), |own| own.parse()).map_err(|_| bad_start())?)
            }
        };
        let last = ctx.store.state().last_sequence;
        let end_seq = query.end_seq.map_or(last, |end| end.min(last));
        let page = Page { end_seq, complete: true, ..Page::default() };
        let (fairness, reader) = (settings.fairness.clone(), Reader::default());
        // A consumer does not learn of the messages that its filter leaves out.
        self.working.is_ready |= request.needs_keys();
        let patience = ctx.now().saturating_add(READ_WAIT);
        Ok(JobQuery { request, fairness, position, reader, patience, steps: 0, text_bytes: 0, page })
    }

    /// Continues until the page is done, the meter is spent, or a read has to wait.
    pub(crate) fn advance_query(
        &mut self,
        ctx: &mut Context<'_>,
        own: &mut JobQuery,
    ) -> Poll<Result<(), ApiError>> {
        // Between any two turns, an update of the consumer can change the keys, or make the leader read them again.
        if own.request.needs_keys() && own.fairness != self.working.definition().settings.fairness {
            return Poll::Ready(Err(ErrorCode::FAIRNESS_KEY_CHANGED.because(format_args!(
                "during the request, which has cancelled {} jobs; check which jobs each key has now",
                own.page.cancelled
            ))));
        }
        if own.request.needs_keys() && !self.has_keys_up_to(own.page.end_seq) {
            if self.working.is_ready && ctx.now() < own.patience {
                return Poll::Pending;
            }
            own.page.complete = false;
        }
        self.working.advance(ctx.now());
        loop {
            match &own.position {
                Position::End => break,
                Position::Name(Bound::Excluded(name)) if own.is_full() => {
                    let is_last = self
                        .working
                        .scheduler()
                        .is_none_or(|keys| keys.name_from(Bound::Excluded(name)).is_none());
                    own.page.next = (!is_last).then(|| encode_key(name));
                    break;
                }
                Position::From(job) if own.is_full() => {
                    own.page.next = Some(job.to_string());
                    break;
                }
                Position::Before(_) if own.is_full() => {
                    let problem = format!(
                        "finds no job in the last {STEPS_MAX} messages of its subject; set seq instead"
                    );
                    return Poll::Ready(Err(ErrorCode::JOB_REQUEST_INVALID.because(problem)));
                }
                _ if own.is_waiting() || ctx.store.is_step_spent() => return Poll::Pending,
                _ => {}
            }
            match self.step(ctx, own) {
                Ok(()) => own.steps += 1,
                Err(Error::Cold(_)) => return Poll::Pending,
                Err(error) => return Poll::Ready(Err(ErrorCode::STREAM_STORE_FAILED.because(error))),
            }
            ctx.store.meter().spend(Meter::ITEM);
        }
        let (Page { jobs, cancelled, complete, .. }, query) = (&own.page, &own.request.query);
        let is_missing =
            (query.seq.is_some() || query.subject.is_some()) && jobs.is_empty() && *cancelled == 0;
        // A job that the leader has yet to read can be looked up, but not cancelled.
        Poll::Ready(if is_missing && (*complete || !own.is_cancel()) { Err(own.not_found()) } else { Ok(()) })
    }

    /// Whether the scheduler has the fairness key of each job up to this sequence.
    fn has_keys_up_to(&self, last: u64) -> bool {
        self.working.scheduler().is_some_and(|keys| keys.unread == Unread::Nothing)
            && self.cursor.searched() >= last
    }

    /// Examines one key or job, and moves the position. After an error it can be repeated.
    fn step(&mut self, ctx: &mut Context<'_>, own: &mut JobQuery) -> Result<(), Error> {
        let scheduler = self.working.scheduler();
        own.position = match own.position {
            Position::Name(ref start) => {
                match scheduler.and_then(|keys| keys.name_from(start.as_ref().map(|own| &**own))) {
                    Some(name) => {
                        self.add_key(ctx, own, &name).map(|()| Position::Name(Bound::Excluded(name)))?
                    }
                    None => Position::End,
                }
            }
            Position::Notable => Position::Names(scheduler.map(|keys| keys.notable()).unwrap_or_default()),
            Position::Names(ref names) => match names.split_last() {
                Some((name, _)) => {
                    self.add_key(ctx, own, &Arc::clone(name))?;
                    if let Position::Names(names) = &mut own.position {
                        names.pop();
                    }
                    return Ok(());
                }
                None => Position::End,
            },
            Position::From(from) => self.step_forward(ctx, own, from)?,
            Position::Before(up_to) => {
                let filter = Filter::one(own.request.query.subject.as_deref().unwrap_or_default().as_bytes());
                let first_unfinished =
                    self.working.state().first_held().unwrap_or(u64::MAX).min(self.cursor.searched() + 1);
                match own
                    .read(ctx, |store| store.last(&filter, up_to))?
                    .filter(|job| *job >= first_unfinished)
                {
                    Some(job) if !self.visit(ctx, own, job)? => Position::Before(job - 1),
                    _ => Position::End,
                }
            }
            Position::Only(job) => self.visit(ctx, own, job).map(|_| Position::End)?,
            Position::End => Position::End,
        };
        Ok(())
    }

    /// Visits the first job from this one on that the request may select.
    fn step_forward(
        &mut self,
        ctx: &mut Context<'_>,
        own: &mut JobQuery,
        from: u64,
    ) -> Result<Position, Error> {
        let (state, JobRequest { key, query, .. }) = (self.working.state(), &own.request);
        let [parked, pending] = match key.as_ref().zip(self.working.scheduler()) {
            Some((key, scheduler)) => scheduler.jobs_from(key.as_bytes(), from),
            None => [state.parked.first_from(from), state.pending.range(from..).next().map(|(job, _)| *job)],
        };
        let exhausted = state.exhausted.range(from..).next().map(|(job, _)| *job);
        let held = match query.state {
            None => [parked, pending, exhausted].into_iter().flatten().min(),
            Some(Shown::Waiting) => parked,
            Some(Shown::Exhausted) => exhausted,
            Some(_) => pending,
        };
        let (last, unread) = (own.page.end_seq, from.max(self.cursor.searched() + 1));
        let wants_unread = key.is_none() && query.state.is_none_or(|own| own == Shown::Waiting);
        let job = match held {
            Some(job) if job <= last => job,
            _ if wants_unread && unread <= last => {
                let filter = &self.working.definition().settings.filter;
                let found = own.read(ctx, |store| store.search(filter, unread..=last, 1))?;
                let Some(job) = found.sequences.first() else {
                    return Ok(Position::From(found.next.unwrap_or(ALIAS)));
                };
                *job
            }
            Some(job) if !is_alias(job) => return Ok(Position::From(ALIAS)),
            Some(job) if original(job) <= last || query.end_seq.is_none() => job,
            _ => return Ok(Position::End),
        };
        self.visit(ctx, own, job).map(|_| Position::From(job + 1))
    }

    /// Lists or cancels a job. Returns false unless it is unfinished, and the request selects it.
    fn visit(&mut self, ctx: &mut Context<'_>, own: &mut JobQuery, job: u64) -> Result<bool, Error> {
        let (state, is_cancel) = (self.working.state(), own.is_cancel());
        let (phase, settings) = (state.state_of(job), &self.working.definition().settings);
        let shown = match phase {
            JobState::Absent if is_cancel => return Ok(false),
            JobState::Absent | JobState::Parked => Shown::Waiting,
            JobState::Running => Shown::Running,
            JobState::Unattended => Shown::Unknown,
            JobState::Delayed | JobState::Due => Shown::Retrying,
            JobState::GivenUp => Shown::GivenUp,
            JobState::Exhausted => Shown::Exhausted,
        };
        let is_unfinished = if is_alias(job) { phase != JobState::Absent } else { state.needs(job, false) };
        if !is_unfinished || own.request.query.state.is_some_and(|wanted| wanted != shown) {
            return Ok(false);
        }
        let (key, scheduler) = (own.request.key.clone(), self.working.scheduler());
        let is_selected = |subject: &Bytes| {
            let name = scheduler.and_then(|own| own.name_of(subject));
            (phase != JobState::Absent || settings.filter.matches(subject))
                && key.is_none_or(|key| name.is_some_and(|name| *name == *key.as_bytes()))
        };
        let found = own.read(ctx, |store| {
            let replayed = state.replayed(job).map(|own| own.message.subject.clone());
            let subject = if is_alias(job) { replayed } else { store.subject_of(job)? };
            let Some(subject) = subject.filter(is_selected) else { return Ok(None) };
            let time = if is_cancel { Some(Timestamp::default()) } else { published_at(state, store, job)? };
            Ok(time.map(|time| (subject, time)))
        })?;
        let Some((subject, time)) = found else { return Ok(false) };
        if is_cancel {
            self.working.cancel(ctx, job, &subject);
            self.statistics.get_or_insert_default().cancelled += 1;
            own.page.cancelled += 1;
        } else {
            own.text_bytes += 2 * subject.len();
            own.page.jobs.push(Job { state: shown, ..self.describe_job(ctx, job, &subject, time) });
        }
        Ok(true)
    }

    fn describe_job(&self, ctx: &Context<'_>, job: u64, subject: &[u8], time: Timestamp) -> Job {
        let (state, settings) = (self.working.state(), &self.working.definition().settings);
        let (phase, pending, scheduler) =
            (state.state_of(job), state.pending.get(&job), self.working.scheduler());
        let worker = pending
            .filter(|_| phase == JobState::Running)
            .and_then(|own| self.workers.get(own.holder))
            .unwrap_or_default();
        let retry = pending.filter(|own| own.count < settings.deliver_max && phase != JobState::GivenUp);
        let due = retry.and_then(|own| settings.due(own));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Job {
            seq: original(job),
            subject: text(subject),
            key: scheduler.and_then(|own| own.name_of(subject)).map(|name| text(&name)).unwrap_or_default(),
            time: api_time(time),
            attempts: pending
                .map(|own| own.count)
                .or_else(|| state.exhausted.get(&job).copied())
                .unwrap_or(0)
                .into(),
            replayed: is_alias(job),
            worker_id: worker.id,
            worker_name: worker.name,
            next_attempt: due.map(|at| api_time(if phase == JobState::Due { at.min(ctx.now()) } else { at })),
            held_by: scheduler
                .filter(|_| matches!(phase, JobState::Parked | JobState::Due))
                .and_then(|own| own.hold_of(job, subject)),
            ..Job::default()
        }
    }

    fn add_key(&self, ctx: &mut Context<'_>, own: &mut JobQuery, name: &[u8]) -> Result<(), Error> {
        let Some((mut report, firsts)) = self.working.scheduler().and_then(|keys| keys.report(name)) else {
            return Ok(());
        };
        let (state, now) = (self.working.state(), ctx.now());
        let [waiting, pending] = own.read(ctx, |store| {
            // As in the consumer's health, a replayed job is as old as its replay.
            let time = |job| {
                state
                    .replayed(job)
                    .map_or_else(|| published_at(state, store, job), |own| Ok(Some(own.replayed_at)))
            };
            let age = |job: Option<u64>| {
                Ok::<_, Error>(Nanos::from(
                    now.saturating_since(job.map(time).transpose()?.flatten().unwrap_or(now)),
                ))
            };
            Ok([age(firsts[0])?, age(firsts[1])?])
        })?;
        (report.oldest_waiting, report.oldest_unfinished) = (waiting, waiting.max(pending));
        own.text_bytes += name.len() + report.rule.len();
        own.page.keys.push(report);
        Ok(())
    }
}

/// `None` if the message is gone.
fn published_at(state: &State, store: &dyn StreamStore, job: u64) -> Result<Option<Timestamp>, Error> {
    let message = state.message(job, || store.load(job))?;
    store.meter().spend(Meter::cost_of_message(message.as_ref().map_or(0, |own| own.payload.len() as u64)));
    Ok(message.map(|own| own.timestamp))
}
