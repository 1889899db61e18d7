//! Fires the schedules that are due, by proposing their messages (ADR-51).
//!
//! A fired schedule stays due in the replicated state until its message is applied. The scheduler therefore walks
//! the firings in time order with a cursor, and separately tracks those behind the cursor that have not fired.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use bytes::Bytes;
use codec::header::Builder;
use store::Timestamp;
use store::stream::{Error as StoreError, Expiry, Message};

use super::message::Publish;
use super::proposer::Proposer;
use super::pub_ack::Ack;
use super::validate::{self, Accepted, Timers, View};
use crate::clock::api_time;
use crate::command::{Rollup, Store, Traits};
use crate::headers::{self, Known};
use crate::stream::context::Context;
use crate::stream::cron::Pattern;
use crate::stream::state::{Firing, ReplicatedState};
use crate::stream::ttl::Ttl;

/// No schedule fires while this many bytes of messages wait to commit.
const PENDING_BYTES_MAX: u64 = 16 << 20;

/// Most schedules that one timeout fires.
const FIRE_MAX: usize = 1_000;
/// Delay of all schedules after one could not fire, for lack of space or because its message awaits repair.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A schedule that is stored after its time fires this much later, as on nats-server.
const OVERDUE_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Scheduler {
    /// The last firing taken from the replicated state.
    cursor: Option<Arc<Firing>>,
    /// Firings up to the cursor that are still to do. They may have been replaced meanwhile.
    missed: BTreeSet<Arc<Firing>>,
    /// Firings that wait for a pending message on their subject.
    blocked: Vec<Arc<Firing>>,
    /// Firings that are overdue, or due only because the stream's time is ahead of the cluster's, by the end of their delay.
    delayed: BTreeSet<(Timestamp, Arc<Firing>)>,
    not_before: Option<Timestamp>,
}

impl Scheduler {
    /// Notices a schedule that an applied message has added or moved to a time behind the cursor.
    #[inline]
    pub(super) fn message_applied(&mut self, state: &ReplicatedState, message: &Store<'_>) {
        if message.traits.schedule {
            self.revisit(state.schedules.get(message.subject));
        }
        // A schedule that ends may remain until its purge has finished, and must not fire again.
        if message.traits.scheduler
            && let Known { scheduler: Some(subject), schedule_next: Some(next), .. } =
                Known::parse(message.headers)
            && next != headers::SCHEDULE_END
        {
            self.revisit(state.schedules.get(subject));
        }
    }

    fn revisit(&mut self, firing: Option<&Arc<Firing>>) {
        self.missed.extend(firing.filter(|firing| Some(*firing) <= self.cursor.as_ref()).cloned());
    }

    /// Judges the delayed firings again, because the cluster's time has stepped.
    pub(super) fn retry_delayed(&mut self) {
        self.missed.extend(std::mem::take(&mut self.delayed).into_iter().map(|(_, firing)| firing));
    }

    /// Tries the blocked firings again, because pending messages were applied.
    pub(super) fn retry_blocked(&mut self) {
        self.missed.extend(self.blocked.drain(..));
    }

    /// When the next schedule fires. None does while an entry's worth of messages is pending, because many small
    /// schedules may each copy a large message.
    pub(super) fn poll_timeout(&self, state: &ReplicatedState, proposer: &Proposer) -> Option<Timestamp> {
        let next = self.missed.first().or_else(|| state.schedules.next_after(self.cursor.as_deref()));
        let due = next
            .map(|next| next.due)
            .into_iter()
            .chain(self.delayed.first().map(|(until, _)| *until))
            .min()?;
        let may_fire = !state.config().sealed && proposer.pending.bytes() < PENDING_BYTES_MAX;
        may_fire.then(|| self.not_before.map_or(due, |not_before| not_before.max(due)))
    }

    /// Proposes the messages of the schedules that are due. An error means that the store has failed.
    pub(super) fn handle_timeout(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
    ) -> Result<(), StoreError> {
        let now = ctx.now();
        for _ in 0..FIRE_MAX {
            if self.poll_timeout(&ctx.state, proposer).is_none_or(|due| due > now) {
                break;
            }
            let Some(firing) = self.take_next(&ctx.state, now) else { continue };
            // A pending message may replace the schedule.
            if proposer.pending.subject(&firing.subject).is_some() {
                self.blocked.push(firing);
                continue;
            }
            let produced = match ctx.state.store.load(firing.sequence) {
                Ok(Some(schedule))
                    if firing.due <= schedule.timestamp
                        && now < schedule.timestamp.saturating_add(OVERDUE_DELAY) =>
                {
                    self.delayed.insert((schedule.timestamp.saturating_add(OVERDUE_DELAY), firing));
                    continue;
                }
                Ok(Some(schedule)) if firing.due > ctx.env.outside.now() && names_a_time(&schedule) => {
                    self.delayed.insert((ctx.state.facts.clock.stream_time(firing.due), firing));
                    continue;
                }
                Ok(Some(schedule)) => produce(&proposer.view(ctx), &schedule).ok(),
                // The message is lost on this replica. Only a command may remove its schedule.
                Ok(None) => continue,
                Err(StoreError::AwaitsRepair(_)) => None,
                Err(error) => return Err(error),
            };
            if let Some((message, accepted)) = produced {
                proposer.propose_message(ctx, message, accepted, Ack::None);
            } else {
                self.missed.insert(firing);
                self.not_before = Some(now.saturating_add(RETRY_DELAY));
            }
        }
        Ok(())
    }

    /// Takes the earliest firing. Returns `None` if its schedule has changed.
    fn take_next(&mut self, state: &ReplicatedState, now: Timestamp) -> Option<Arc<Firing>> {
        let is_delay_over = self.delayed.first().is_some_and(|(until, _)| *until <= now);
        let behind = if is_delay_over {
            self.delayed.pop_first().map(|(_, firing)| firing)
        } else {
            self.missed.pop_first()
        };
        if let Some(firing) = behind {
            return Some(firing).filter(|firing| state.schedules.get(&firing.subject) == Some(firing));
        }
        self.cursor = Some(state.schedules.next_after(self.cursor.as_deref())?.clone());
        self.cursor.clone()
    }
}

/// Builds the message that a schedule publishes, and checks that it fits.
fn produce(view: &View<'_>, schedule: &Message) -> Result<(Publish, Accepted), ApiError> {
    let (store, known) = (&view.state.store, Known::parse(&schedule.headers));
    let source =
        known.schedule_source.and_then(|source| store.load(store.subject_state(source)?.last).transpose());
    let source = source.transpose().map_err(|error| ErrorCode::STREAM_STORE_FAILED.because(error))?;
    let content = source.as_ref().unwrap_or(schedule);
    let mut built = Builder::filtered(&content.headers, 160, is_copied);
    built.line(headers::SCHEDULER, &schedule.subject);
    let pattern = known.schedule.and_then(|text| Pattern::parse(text, known.schedule_time_zone).ok());
    let next = pattern.filter(Pattern::repeats).and_then(|pattern| pattern.next(view.now));
    match next {
        Some(next) => built.line(headers::SCHEDULE_NEXT, api_time(next).to_string().as_bytes()),
        None => built.line(headers::SCHEDULE_NEXT, headers::SCHEDULE_END),
    };
    let traits = Traits { scheduler: true, ..Traits::default() };
    let mut accepted = Accepted { timestamp: view.now, traits, ..Accepted::default() };
    if let Some(text) = known.schedule_ttl
        && let Ok(ttl) = Ttl::parse(text)
    {
        built.line(headers::TTL, text);
        accepted.expiry = ttl.expiry(view.now);
    }
    if known.schedule_rollup.is_some() {
        built.line(headers::ROLLUP, b"sub");
        accepted.traits.rollup = Rollup::Subject;
    }
    let message = Publish {
        subject: Bytes::copy_from_slice(known.schedule_target.unwrap_or_default()),
        reply: None,
        headers: built.finish().into(),
        payload: content.payload.clone(),
    };
    let size = view.state.rules.stored_size(&message.subject, &message.headers, &message.payload);
    validate::check_resources(view, size)?;
    let check = if next.is_some() { validate::check_overhead } else { validate::check_with_spare };
    let timers = Timers { has_ttl: accepted.expiry != Expiry::MaxAge, is_schedule: false };
    check(view, &message.subject, size, timers)?;
    Ok((message, accepted))
}

/// Whether a header of the schedule, or of its source message, is copied to the produced message.
fn is_copied(name: &[u8]) -> bool {
    !name.starts_with(headers::SCHEDULE_PREFIX)
        && !name.starts_with(headers::EXPECTED_PREFIX)
        && ![headers::MESSAGE_ID, headers::TTL, headers::ROLLUP].contains(&name)
}

/// Whether the publisher has chosen the time of the firing, by a clock of its own.
fn names_a_time(schedule: &Message) -> bool {
    let pattern = Known::parse(&schedule.headers).schedule.and_then(|text| Pattern::parse(text, None).ok());
    matches!(pattern, Some(Pattern::At(_)))
}
