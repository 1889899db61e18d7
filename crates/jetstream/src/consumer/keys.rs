//! Enforces `max_ack_pending_per_subject`. A message whose subject is at the limit is parked, and others pass
//! it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hashbrown::HashMap;
use store::Timestamp;
use store::stream::Message;

use super::command::Operation;
use super::settings::Settings;
use super::{Consumer, Context};
use crate::effect::Effect;

/// Deliveries stop while this many messages are parked.
pub(super) const PARKED_MAX: usize = 65_536;

/// The pending and parked messages by subject. The leader can rebuild it from the state.
#[derive(Debug, Default)]
pub(super) struct SubjectLimit {
    pending: HashMap<Bytes, usize>,
    parked: BTreeMap<Bytes, BTreeSet<u64>>,
    /// Parked messages whose subject is below the limit again.
    freed: BTreeSet<u64>,
    /// The fields above match the state. Otherwise they are rebuilt before their next use.
    is_valid: bool,
}

impl SubjectLimit {
    /// The state has changed in a way that was not tracked.
    pub(super) fn invalidate(&mut self) {
        *self = Self::default();
    }

    /// The number of subjects with pending messages.
    pub(super) fn subjects_pending(&self) -> usize {
        self.pending.len()
    }

    /// The first parked message that may be delivered.
    pub(super) fn freed(&self) -> Option<u64> {
        self.freed.first().copied()
    }

    pub(super) fn forget_freed(&mut self, sequence: u64) {
        self.freed.remove(&sequence);
    }

    pub(super) fn delivered(&mut self, settings: &Settings, subject: &Bytes, sequence: u64) {
        self.freed.remove(&sequence);
        if settings.pending_per_subject_max == usize::MAX {
            return;
        }
        *self.pending.entry(subject.clone()).or_default() += 1;
        self.unpark(subject, sequence);
        self.free(settings, subject);
    }

    fn unpark(&mut self, subject: &Bytes, sequence: u64) {
        if let Some(parked) = self.parked.get_mut(subject) {
            parked.remove(&sequence);
            if parked.is_empty() {
                self.parked.remove(subject);
            }
        }
    }

    /// Frees as many parked messages of a subject as the limit allows.
    fn free(&mut self, settings: &Settings, subject: &Bytes) {
        let pending = self.pending.get(subject).copied().unwrap_or_default();
        let places = settings.pending_per_subject_max.saturating_sub(pending);
        if let Some(parked) = self.parked.get(subject) {
            self.freed.extend(parked.iter().take(places));
        }
    }

    /// A message of the subject is no longer pending.
    pub(super) fn finished(&mut self, settings: &Settings, subject: &Bytes) {
        if let Some(count) = self.pending.get_mut(subject) {
            *count -= 1;
            if *count == 0 {
                self.pending.remove(subject);
            }
        }
        self.free(settings, subject);
    }

    /// A parked message has been removed from the stream.
    pub(super) fn removed(&mut self, settings: &Settings, subject: &Bytes, sequence: u64) {
        self.freed.remove(&sequence);
        self.unpark(subject, sequence);
        self.free(settings, subject);
    }
}

impl Consumer {
    /// Whether a new message must be parked. It never overtakes a parked one of its subject.
    pub(super) fn is_subject_full(&self, subject: &Bytes) -> bool {
        let max = self.settings.pending_per_subject_max;
        let Some(leader) = &self.leader else { return false };
        if max == usize::MAX || leader.subject_limit.freed().is_some() {
            return false;
        }
        leader.subject_limit.pending.get(subject).is_some_and(|count| *count >= max)
            || leader.subject_limit.parked.contains_key(subject)
    }

    pub(super) fn park(&mut self, ctx: &mut Context<'_>, message: &Message) {
        let now: Timestamp = ctx.now();
        let Some(leader) = &mut self.leader else { return };
        leader.taken(&self.state, message.sequence);
        self.state.park(message.sequence, true);
        leader.subject_limit.parked.entry(message.subject.clone()).or_default().insert(message.sequence);
        leader.record(Operation::Parked { sequence: message.sequence }, now);
    }

    /// Takes a pending message out of the count of its subject.
    pub(super) fn release_subject(&mut self, ctx: &mut Context<'_>, sequence: u64) {
        if self.settings.pending_per_subject_max == usize::MAX {
            return;
        }
        match ctx.store.subject_of(sequence) {
            Ok(Some(subject)) => {
                if let Some(leader) = &mut self.leader {
                    leader.subject_limit.finished(&self.settings, &subject);
                }
            }
            // `handle_removed` has counted it.
            Ok(None) => {}
            Err(error) => ctx.effects.push(Effect::Damaged(error.damage())),
        }
    }

    /// Looks up the subjects of all pending and parked messages, if the counts are invalid.
    pub(super) fn count_subjects(&mut self, ctx: &mut Context<'_>) {
        let Some(leader) = self.leader.as_mut().filter(|leader| !leader.subject_limit.is_valid) else {
            return;
        };
        leader.subject_limit = SubjectLimit { is_valid: true, ..SubjectLimit::default() };
        if self.settings.pending_per_subject_max == usize::MAX {
            // Without a limit, all parked messages may be delivered.
            leader.subject_limit.freed = self.state.parked.clone();
            return;
        }
        for sequence in self.state.pending.keys() {
            if let Ok(Some(subject)) = ctx.store.subject_of(*sequence) {
                *leader.subject_limit.pending.entry(subject).or_default() += 1;
            }
        }
        for sequence in &self.state.parked {
            if let Ok(Some(subject)) = ctx.store.subject_of(*sequence) {
                leader.subject_limit.parked.entry(subject).or_default().insert(*sequence);
            }
        }
        let subjects: Vec<Bytes> = leader.subject_limit.parked.keys().cloned().collect();
        for subject in &subjects {
            leader.subject_limit.free(&self.settings, subject);
        }
    }
}
