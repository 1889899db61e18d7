//! Decides which dead letters a consumer takes back.

use std::collections::BTreeSet;

use budget::Purpose;
use codec::header;
use store::stream::Message;

use super::context::Context;
use super::state::committed::Committed;
use super::state::replays::{ALIAS, JOBS_BYTES_MAX, Job, ReplayChange, Replays, receipt};
use crate::clock::timestamp;
use crate::dead_letter::{DeadLetter, Refusal};
use crate::headers::MESSAGE_ID;

/// A backup has to hold a job within a consumer's document.
const JOB_BYTES_MAX: usize = 32 << 20;

/// Who has written a dead letter that names a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author {
    Consumer,
    /// The letter has the consumer's id, but not its signature.
    Unverified,
    /// An earlier consumer of that name, as before a restore. This one continues its work.
    Predecessor,
    /// The consumer does not exist, or is younger than the letter and does not continue the work of its author.
    Gone,
    /// A consumer of the same name in another account or domain.
    Namesake,
}

impl Author {
    pub(crate) fn of(ctx: &Context<'_>, consumer: &Committed, letter: &DeadLetter, job: &Message) -> Self {
        let (definition, state) = (consumer.definition(), consumer.state());
        let id = header::find(&letter.stored().hdrs, MESSAGE_ID).unwrap_or_default();
        if state.signer().is_some_and(|signer| signer.verifies(job, letter.field("Signature"))) {
            Self::Consumer
        } else if id.starts_with(definition.dead_letter_id_prefix(ctx).as_bytes()) {
            if job.sequence <= state.unsigned_up_to(ctx.store) { Self::Consumer } else { Self::Unverified }
        } else if timestamp(letter.stored().time) < definition.created {
            // No key proves such a letter, so it must give its replayer no more than a publish of the job would. Its
            // subject tells it from most letters of other accounts.
            let is_continued = ctx.facts.config.stores_as_published(&job.subject)
                && letter.stored().subject == definition.config.dead_letter_subject;
            if is_continued { Self::Predecessor } else { Self::Gone }
        } else {
            Self::Namesake
        }
    }

    /// Refuses a letter that neither the consumer nor its predecessor has written.
    pub(crate) fn require_consumer(self) -> Result<(), Refusal> {
        let reason = match self {
            Self::Consumer | Self::Predecessor => return Ok(()),
            Self::Unverified => "it lacks the consumer's signature; check it, then republish or discard it",
            Self::Gone => "the consumer that gave it up no longer exists; republish it to all consumers",
            Self::Namesake => "it is not from this account's consumer of that name",
        };
        Err(Refusal::Keep(reason.into()))
    }
}

/// Collects the jobs of one request.
#[derive(Default)]
pub(crate) struct Admission {
    receipts: BTreeSet<u64>,
    bytes: usize,
    pub(crate) change: ReplayChange,
}

impl Admission {
    pub(crate) fn new(consumer: &Committed) -> Self {
        let receipts = consumer.state().replays().iter().flat_map(|own| &own.receipts).copied().collect();
        Self { receipts, ..Self::default() }
    }

    /// Whether an interrupted replay has added the job of the letter with this replay id.
    pub(crate) fn has_taken(&self, id: &str) -> bool {
        self.receipts.contains(&receipt(id))
    }

    /// Adds the job of one of the consumer's own dead letters, which was read in `epoch`.
    pub(crate) fn take(
        &mut self,
        ctx: &Context<'_>,
        consumer: &Committed,
        id: &str,
        job: Message,
        epoch: u64,
    ) -> Result<(), Refusal> {
        let (definition, state, alias) = (consumer.definition(), consumer.state(), ALIAS | job.sequence);
        let job = Job { message: Message { sequence: alias, ..job }, replayed_at: ctx.now() };
        let held = state.replays().map_or(0, Replays::bytes) + self.bytes;
        let (keep, wait) =
            (|why: &str| Err(Refusal::Keep(why.into())), |why: &str| Err(Refusal::Wait(why.into())));
        if epoch != state.replay_epoch() {
            return wait("another replay to this consumer is running");
        } else if !definition.settings.dead_letters {
            return keep("the consumer has no dead-letter subject any more; set one, or republish it");
        } else if !definition.settings.filter.matches(&job.message.subject) {
            return keep("the consumer's filter no longer matches; change the filter, or republish it");
        } else if job.size() > JOB_BYTES_MAX {
            return keep("it is larger than 32 MiB; republish it");
        } else if state.is_given_up(alias) {
            return wait("the consumer has not yet recorded that this dead letter is stored");
        } else if let Some(held) = state
            .replayed(alias)
            .or_else(|| self.change.jobs.iter().find(|own| own.message.sequence == alias))
        {
            // A dead letter can be stored twice, or return with a restore.
            let is_same = held.message.timestamp == job.message.timestamp;
            return if is_same { Ok(()) } else { wait("another job with its sequence is unfinished") };
        } else if held > 0 && held + job.size() > JOBS_BYTES_MAX {
            return wait("the consumer holds 8 MiB of replayed jobs; its workers must finish some");
        } else if !ctx.outside.limits().has_memory(Purpose::Clients, (self.bytes + job.size()) as u64) {
            return wait("max_working_memory is used up; workers must finish some jobs");
        }
        self.bytes += job.size();
        self.change.jobs.push(job);
        self.change.receipts.push(receipt(id));
        Ok(())
    }
}
