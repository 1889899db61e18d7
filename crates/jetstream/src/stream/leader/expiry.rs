//! Expires messages by `max_age` and by their own TTL, and leaves delete markers on emptied subjects (ADR-43).
//!
//! The leader's clock decides. It proposes the removal, then the markers as ordinary messages.

use std::time::Duration;

use api::duration::short_text;
use bytes::Bytes;
use codec::header::Builder;
use hashbrown::HashMap;
use store::Timestamp;
use store::stream::Expiry;

use super::message::Publish;
use super::pending::PendingCommands;
use super::proposer::Proposer;
use super::pub_ack::Ack;
use super::validate::Accepted;
use crate::headers::{self, Known};
use crate::stream::context::Context;
use crate::stream::state::ReplicatedState;

/// Most messages that one command expires.
const EXPIRE_MAX: usize = 1_000;
/// Delay before the next check if the due messages must stay, for their TTL or for a dead letter.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) enum Expirer {
    /// Waits for the next message to become due.
    #[default]
    Idle,
    /// An `Expire` command is pending.
    Pending,
    /// The due messages had to stay. The delay ends early if a dead letter releases one.
    Delayed { until: Timestamp, releases: u64 },
}

impl Expirer {
    pub(super) fn command_applied(&mut self) {
        *self = Self::Idle;
    }

    /// Ends a delay, because other messages may be due now.
    pub(super) fn wake(&mut self) {
        if matches!(self, Self::Delayed { .. }) {
            *self = Self::Idle;
        }
    }

    pub(super) fn poll_timeout(&self, state: &ReplicatedState) -> Option<Timestamp> {
        let delay = match *self {
            Self::Pending => return None,
            Self::Delayed { until, releases } if releases == state.dead_letters.releases() => Some(until),
            Self::Idle | Self::Delayed { .. } => None,
        };
        let delayed = |due: Timestamp| delay.map_or(due, |until| due.max(until));
        // Only a dead letter keeps a message beyond its own TTL.
        let by_ttl = state
            .store
            .next_expiry()
            .map(|due| if state.dead_letters.is_empty() { due } else { delayed(due) });
        aged_at(state).map(delayed).into_iter().chain(by_ttl).min()
    }

    /// Starts the expiry if the oldest message had passed `max_age` at this time. Returns true if it had, and a
    /// command is pending.
    pub(super) fn expire_aged(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        at: Timestamp,
    ) -> bool {
        if ctx.state.rules.is_staged || aged_at(&ctx.state).is_none_or(|due| due > at) {
            return false;
        }
        self.handle_timeout(ctx, proposer);
        matches!(self, Self::Pending)
    }

    /// Proposes the removal of the messages that are due.
    pub(super) fn handle_timeout(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer) {
        let (state, now) = (&*ctx.state, ctx.now());
        if self.poll_timeout(state).is_none_or(|due| due > now) {
            return;
        }
        let stored_before = state.rules.max_age.map(|age| now.saturating_sub(age));
        let mut due = state.store.expired(now, stored_before, EXPIRE_MAX + state.dead_letters.len());
        due.retain(|sequence| !state.dead_letters.contains(*sequence));
        due.truncate(EXPIRE_MAX);
        if due.is_empty() {
            *self = Self::Delayed {
                until: now.saturating_add(RETRY_DELAY),
                releases: state.dead_letters.releases(),
            };
            return;
        }
        *self = Self::Pending;
        propose_expiry(ctx, proposer, &due);
    }
}

/// When the oldest message reaches `max_age`.
fn aged_at(state: &ReplicatedState) -> Option<Timestamp> {
    state.rules.max_age.and_then(|age| Some(state.store.first_timestamp()?.saturating_add(age)))
}

/// Proposes the removal of expired messages, and markers for the subjects that this empties.
pub(super) fn propose_expiry(ctx: &mut Context<'_>, proposer: &mut Proposer, due: &[u64]) {
    let state = &*ctx.state;
    let marker_ttl = state.rules.marker_ttl.filter(|_| !state.config().sealed);
    let markers = marker_ttl.map(|ttl| (ttl, emptied_subjects(state, &proposer.pending, due)));
    proposer.propose_expiry(ctx, due);
    if let Some((ttl, subjects)) = markers {
        for (replaced, subject) in subjects {
            let marker = propose_marker(ctx, proposer, subject, ttl);
            proposer.pending.note_marker(marker, replaced);
        }
    }
}

/// The subjects that lose all their messages and do not end with a marker, each after its last sequence, ascending.
fn emptied_subjects(state: &ReplicatedState, pending: &PendingCommands, due: &[u64]) -> Vec<(u64, Bytes)> {
    let mut counts: HashMap<Bytes, u64> = HashMap::new();
    for subject in due.iter().filter_map(|sequence| state.store.subject_of(*sequence).ok().flatten()) {
        *counts.entry(subject).or_default() += 1;
    }
    let emptied = counts.into_iter().filter_map(|(subject, count)| {
        let stored = state.store.subject_state(&subject)?;
        (stored.messages == count && pending.subject(&subject).is_none()).then_some((stored.last, subject))
    });
    let mut emptied: Vec<(u64, Bytes)> = emptied.collect();
    emptied.sort_unstable();
    emptied.retain(|(last, _)| {
        state.store.load(*last).ok().flatten().is_some_and(|message| {
            let known = Known::parse(&message.headers);
            known.marker_reason.is_none() && known.kv_operation != Some(b"PURGE")
        })
    });
    emptied
}

/// Returns the marker's sequence.
fn propose_marker(ctx: &mut Context<'_>, proposer: &mut Proposer, subject: Bytes, ttl: Duration) -> u64 {
    let mut headers = Builder::new(96);
    headers.line(headers::MARKER_REASON, b"MaxAge");
    headers.line(headers::TTL, short_text(ttl).as_bytes());
    headers.line(headers::ROLLUP, b"sub");
    let marker = Publish { subject, reply: None, headers: headers.finish().into(), payload: Bytes::new() };
    let timestamp = ctx.now();
    let accepted =
        Accepted { timestamp, expiry: Expiry::At(timestamp.saturating_add(ttl)), ..Accepted::default() };
    proposer.propose_message(ctx, marker, accepted, Ack::None)
}
