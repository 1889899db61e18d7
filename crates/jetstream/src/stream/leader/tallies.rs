//! Counts rejected publishes and the messages that were not processed, and logs the totals once a second.

use std::time::Duration;

use api::ApiError;
use api::jetstream::health::Tally;
use bytes::Bytes;
use store::Timestamp;

use crate::clock::api_time;
use crate::consumer::Loss;
use crate::stream::context::Context;
use crate::stream::state::Notes;

const LOG_WITHIN: Duration = Duration::from_secs(1);
/// An error can repeat a client's header.
const ERROR_CHARS_MAX: usize = 200;

#[derive(Debug, Default)]
pub(super) struct Tallies {
    /// The totals that may be ahead of the committed ones.
    pub(super) changed: Notes,
    pub(super) due: Option<Timestamp>,
    /// The replica's counts of removed and unwanted messages and of dead-letter subjects that are accounted for.
    seen: Option<[u64; 3]>,
}

impl Tallies {
    pub(super) fn count_rejection(&mut self, ctx: &Context<'_>, error: &ApiError) {
        let before = self.changed.rejected.as_ref().or(ctx.state.notes.rejected.as_ref()).map(|own| own.0);
        let tally = self.add(ctx, before, 1);
        self.changed.rejected =
            Some(Box::new((tally, error.description.chars().take(ERROR_CHARS_MAX).collect())));
    }

    pub(super) fn count_loss(&mut self, ctx: &Context<'_>, id: u64, loss: Loss, count: u64) {
        let tally =
            self.add(ctx, self.changed.loss(id, loss).or_else(|| ctx.state.notes.loss(id, loss)), count);
        self.changed.losses.entry(id).or_default().insert(loss, tally);
    }

    /// Counts discarded or republished dead letters. Those beyond the consumer's own must not hide its later ones.
    pub(super) fn count_dismissed(&mut self, ctx: &Context<'_>, id: u64, count: u64) {
        let Some(state) = ctx.state.consumers.get(id).map(|own| own.committed().state()) else { return };
        let Some(log) = &state.dead_letters else { return };
        let unreplayed = (log.stored + log.open.len() as u64).saturating_sub(log.replays.count);
        let total = self
            .changed
            .dismissed_letters(&ctx.state.notes, id, state.generation)
            .saturating_add(count)
            .min(unreplayed);
        self.changed.dismissed.insert(id, (state.generation, total));
        self.schedule(ctx);
    }

    /// Adds the unprocessed messages that have left the stream since the last call.
    #[inline]
    pub(super) fn count_unprocessed(&mut self, ctx: &Context<'_>) {
        let (own, committed) = (&ctx.state.unprocessed, &ctx.state.notes);
        let now = [own.removed, own.unwanted, own.letter_subjects.len() as u64];
        let [removed, unwanted, subjects] = self.seen.replace(now).unwrap_or([now[0], now[1], 0]);
        if [removed, unwanted, subjects] == now {
            return;
        }
        if own.removed > removed {
            let before = self.changed.removed.as_deref().or(committed.removed.as_deref()).copied();
            self.changed.removed = Some(Box::new(self.add(ctx, before, own.removed - removed)));
        }
        if own.unwanted > unwanted {
            let before = self.changed.unwanted.as_deref().or(committed.unwanted.as_deref()).copied();
            self.changed.unwanted = Some(Box::new(self.add(ctx, before, own.unwanted - unwanted)));
        }
        if subjects != now[2] && !own.letter_subjects.is_subset(&committed.letter_subjects) {
            self.changed.letter_subjects = &own.letter_subjects - &committed.letter_subjects;
            self.schedule(ctx);
        }
    }

    fn schedule(&mut self, ctx: &Context<'_>) {
        self.due.get_or_insert_with(|| ctx.now().saturating_add(LOG_WITHIN));
    }

    fn add(&mut self, ctx: &Context<'_>, before: Option<Tally>, count: u64) -> Tally {
        self.schedule(ctx);
        Tally { count: before.unwrap_or_default().count + count, last: Some(api_time(ctx.now())) }
    }

    /// The totals to log, if any have changed since the last call.
    pub(super) fn take_changes(&mut self, ctx: &Context<'_>) -> Option<Bytes> {
        self.due.take()?;
        let committed = &ctx.state.notes;
        self.changed.rejected.take_if(|own| committed.rejected.as_ref() == Some(own));
        self.changed.removed.take_if(|own| committed.removed.as_ref() == Some(own));
        self.changed.unwanted.take_if(|own| committed.unwanted.as_ref() == Some(own));
        self.changed.letter_subjects.retain(|own| !committed.letter_subjects.contains(own));
        self.changed.losses.retain(|id, losses| {
            losses.retain(|loss, tally| committed.loss(*id, *loss) != Some(*tally));
            !losses.is_empty() && ctx.state.consumers.get(*id).is_some()
        });
        self.changed.dismissed.retain(|id, own| {
            committed.dismissed.get(id) != Some(own) && ctx.state.consumers.get(*id).is_some()
        });
        // Rejections must not use up the space that deletions need.
        let is_full = ctx.limits().server_usage.is_disk_full.load(std::sync::atomic::Ordering::Relaxed);
        let may_log = ctx.health.unwritable().is_none() && !is_full;
        self.due = (!may_log).then(|| ctx.now().saturating_add(LOG_WITHIN));
        may_log.then(|| self.changed.encode()).flatten()
    }
}
