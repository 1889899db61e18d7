//! Selects the dead letters of one page, and plans the steps that follow.

use std::collections::BTreeMap;
use std::time::Duration;

use api::jetstream::dead_letters::{Action, Filter, Group, Page, Summary};
use api::jetstream::publish_scope::PublishScope;
use api::jetstream::request::MsgGet;
use api::jetstream::stream::StoredMessage;
use jetstream::dead_letter::{DeadLetter, Refusal, Return, Target};
use multiraft::GroupId;
use twox_hash::XxHash3_64;

use crate::machines::api::context::Ctx;
use crate::peer::letter_batch::{BATCH_BYTES, LetterBatch, Origin, Step};

/// A page ends after this many messages or this time, whether they match or not.
const EXAMINED_MAX: u64 = 4096;
const DURATION_MAX: Duration = Duration::from_millis(500);
/// The letters of a page that is not only counted.
const LETTERS_MAX: u64 = 256;
/// Each republished letter takes one of the 1,024 lanes that a stream remembers.
const REPUBLISHED_MAX: u64 = 16;
/// Each consumer costs a page three more steps.
const ORIGINS_MAX: usize = 8;
/// The size of a summary or group in JSON, without the letter's own texts.
const ENTRY_BYTES: usize = 192;

pub(super) struct Scan {
    batch: Box<LetterBatch>,
    /// What the requester may publish to. There is none if no server has checked its permissions.
    scopes: Vec<PublishScope>,
    letters: Vec<(Origin, Vec<DeadLetter>)>,
    /// The number of letters to discard, by stream and consumer.
    discarded: BTreeMap<(String, String), u64>,
    examined: u64,
    /// The letters and bytes that the page may still take.
    room: u64,
    room_bytes: usize,
    ends_at: Duration,
}

impl Scan {
    pub(super) fn new(ctx: &Ctx, mut batch: Box<LetterBatch>, last_sequence: u64) -> Self {
        let end_seq = batch.filter.end_seq.unwrap_or(u64::MAX).min(last_sequence);
        batch.page = Page { next_seq: batch.filter.start_seq.max(1), end_seq, ..Page::default() };
        batch.refused.clear();
        let room = match batch.action {
            Action::Count => EXAMINED_MAX,
            Action::Republish => REPUBLISHED_MAX,
            Action::List | Action::Replay | Action::Discard => LETTERS_MAX,
        };
        Self {
            scopes: PublishScope::read_all(&ctx.request.message.headers),
            letters: Vec::new(),
            discarded: BTreeMap::new(),
            examined: 0,
            room: room.min(batch.filter.limit.unwrap_or(u64::MAX)),
            // The rest of `max_payload` is for escapes.
            room_bytes: BATCH_BYTES.min(ctx.shared.settings.load().limits.payload_max / 8).max(1),
            ends_at: ctx.shared.now().monotonic + DURATION_MAX,
            batch,
        }
    }

    pub(super) fn group(&self) -> GroupId {
        self.batch.group
    }

    /// The request for the next message, unless the page is complete.
    pub(super) fn next_get(&self, ctx: &Ctx) -> Option<MsgGet> {
        let LetterBatch { page, filter, .. } = &*self.batch;
        let is_full = self.room == 0 || self.room_bytes == 0 || self.examined == EXAMINED_MAX;
        if is_full || page.next_seq > page.end_seq || ctx.shared.now().monotonic >= self.ends_at {
            return None;
        }
        let start_time = filter.since.filter(|_| page.next_seq == 1);
        let seq = if start_time.is_some() { 0 } else { page.next_seq };
        Some(MsgGet {
            seq,
            start_time,
            next_by_subj: filter.subject.as_deref().unwrap_or(">").into(),
            ..MsgGet::default()
        })
    }

    pub(super) fn reach_end(&mut self) {
        self.batch.page.next_seq = self.batch.page.end_seq + 1;
    }

    pub(super) fn examine(&mut self, ctx: &Ctx, message: StoredMessage) {
        let LetterBatch { page, filter, action, done, .. } = &mut *self.batch;
        if message.seq > page.end_seq || filter.until.is_some_and(|time| time <= message.time) {
            return self.reach_end();
        }
        (page.next_seq, self.examined) = (message.seq + 1, self.examined + 1);
        let Some(letter) = DeadLetter::of(message) else { return };
        let Some(summary) = letter.select(filter) else { return };
        let texts = [
            &summary.subject,
            &summary.stream,
            &summary.consumer,
            &summary.original_subject,
            &summary.key,
            &summary.reason,
        ];
        let mut bytes = ENTRY_BYTES + texts.map(String::len).iter().sum::<usize>();
        self.room -= 1;
        page.count += u64::from(!action.deletes());
        match action {
            Action::List => page.letters.push(summary),
            Action::Count => {
                let Summary { stream, consumer, reason, key, seq: first_seq, .. } = summary;
                let (reason, key) =
                    if filter.by_key { (String::new(), key) } else { (reason, String::new()) };
                if !(Group { stream, consumer, reason, key, count: 1, first_seq })
                    .merge_into(&mut page.groups)
                {
                    bytes = 0;
                }
            }
            Action::Discard => {
                done.push(summary.seq);
                *self.discarded.entry((summary.stream, summary.consumer)).or_default() += 1;
            }
            Action::Replay | Action::Republish => {
                bytes = bytes.max(letter.size());
                self.add_returning(ctx, summary, letter);
            }
        }
        self.room_bytes = self.room_bytes.saturating_sub(bytes);
    }

    fn add_returning(&mut self, ctx: &Ctx, summary: Summary, letter: DeadLetter) {
        let permission = self.check_permission(ctx, &summary);
        let origin = Origin { stream: summary.stream, consumer: summary.consumer };
        let is_unopened = !self.batch.epochs.is_empty() && self.epoch(&origin).is_none();
        if let Err(reason) = permission {
            self.batch.refused.push((summary.seq, origin, Refusal::Keep(reason.into())));
        } else if let Some((_, letters)) = self.letters.iter_mut().find(|(own, _)| *own == origin) {
            letters.push(letter);
        } else if is_unopened || self.letters.len() == ORIGINS_MAX {
            (self.batch.page.next_seq, self.room) = (summary.seq, 0);
        } else {
            self.letters.push((origin, vec![letter]));
        }
    }

    /// A requester may return only a job that it could have published itself.
    fn check_permission(&self, ctx: &Ctx, letter: &Summary) -> Result<(), &'static str> {
        let subject = &letter.original_subject;
        if self.scopes.is_empty() || !self.scopes.iter().all(|scope| scope.permits(subject)) {
            return Err("the user may not publish to its original subject");
        }
        let config =
            ctx.stream(&letter.stream).map_err(|_| "its stream does not exist in this account")?.config();
        let is_input = config.stores_as_published(subject.as_bytes());
        let is_unrestricted = self.scopes.iter().all(|scope| *scope == PublishScope::all());
        if self.batch.action == Action::Republish && !is_input && !is_unrestricted {
            return Err(
                "only a user who may publish to every subject can republish past a transform or source",
            );
        }
        Ok(())
    }

    fn epoch(&self, origin: &Origin) -> Option<u64> {
        self.batch.epochs.iter().find(|(own, _)| own == origin).map(|(_, epoch)| *epoch)
    }

    /// Replaces the scan with the steps for its letters.
    pub(super) fn finish(mut self, ctx: &Ctx) -> Box<LetterBatch> {
        self.batch.steps.clear();
        if self.batch.action == Action::Replay && self.batch.epochs.is_empty() && !self.letters.is_empty() {
            // The letters name their consumers, but must be read after those consumers' epochs.
            let opens = self.letters.into_iter().map(|(origin, _)| Step::Open(origin));
            self.batch.steps.extend(opens.chain([Step::Scan]));
            return self.batch;
        }
        let mut first_lane = first_lane(&self.batch.holder, &self.batch.filter);
        for (origin, letters) in std::mem::take(&mut self.letters) {
            let stream = Target::Stream { first_lane };
            let target = self.epoch(&origin).map_or(stream, |epoch| Target::Consumer { epoch });
            first_lane = first_lane.wrapping_add(letters.len() as u64);
            let (holder, consumer) = (self.batch.holder.clone(), origin.consumer.clone());
            self.batch.steps.push_back(Step::Return(origin, Return { holder, consumer, target, letters }));
        }
        if !self.batch.steps.is_empty() || !self.batch.done.is_empty() {
            self.batch.steps.push_back(Step::Delete);
        }
        for ((stream, consumer), count) in self.discarded {
            self.batch.steps.extend(dismissal(ctx, Origin { stream, consumer }, count));
        }
        self.batch
    }
}

/// The step that takes deleted letters out of their consumer's warning. It is not worth waiting for an offline stream.
pub(super) fn dismissal(ctx: &Ctx, origin: Origin, count: u64) -> Option<Step> {
    let (asset, view) = (ctx.stream(&origin.stream).ok()?.asset.load_full(), ctx.shared.cluster.load());
    let replicas = &asset.assignment.replicas;
    let is_online = 2 * replicas.iter().filter(|id| view.is_online(id.node())).count() > replicas.len();
    (count > 0 && is_online).then_some(Step::Dismiss(origin, count))
}

/// The pages of one run share their lanes, so that a long run does not push out those of an interrupted one.
///
/// A stream finds a replayed letter by its id. A run that continues in other lanes therefore only takes more of them.
fn first_lane(holder: &str, filter: &Filter) -> u64 {
    let run = serde_json::to_vec(&(holder, Filter { start_seq: 0, ..filter.clone() }));
    XxHash3_64::oneshot(&run.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_depend_on_the_holder_and_the_filter_but_not_on_the_page() {
        let lane = first_lane("DEAD", &Filter::default());
        assert_eq!(first_lane("DEAD", &Filter { start_seq: 17, ..Filter::default() }), lane);
        assert_ne!(first_lane("DEAD", &Filter { end_seq: Some(17), ..Filter::default() }), lane);
        assert_ne!(first_lane("OTHER", &Filter::default()), lane);
    }
}
