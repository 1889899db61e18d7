//! The points from before a stream's faults, and the rule for a restore without a time.
//!
//! An earlier point is kept and named while it holds live messages that a fault removed. The restore weighs those
//! against the changes that going back would undo, which are the messages stored or removed since:
//!
//! | The lost messages | The restore |
//! |---|---|
//! | Do not outnumber the changes | Uses the newest point |
//! | Outnumber them | Asks |
//! | Are the only difference | Uses the earlier point |

use api::jetstream::stream::{Discard, Retention, StreamConfig};
use jetstream::snapshot::document::ConsumerDocument;
use store::Timestamp;

use crate::error::Error;
use crate::expiry::Expiry;
use crate::loss::Loss;
use crate::manifest::Manifest;
use crate::names::{Object, PointName, StreamDir};
use crate::repository::Repository;

/// A point from before a fault.
pub(crate) struct Earlier {
    pub(crate) name: PointName,
    /// `None` if it is unreadable, which ends the chain.
    pub(crate) manifest: Option<Manifest>,
    /// Whether it holds live messages that the fault removed. Otherwise it only leads to such a point.
    pub(crate) has_lost_messages: bool,
    loss: Loss,
}

/// What a restore without a time does.
pub(crate) enum Choice {
    Newest,
    /// It uses the earlier point at this position.
    Earlier(usize),
    /// It asks. Each point with lost messages comes with an upper bound of their number.
    Ask(Vec<(PointName, u64)>),
}

/// One stream's points, seen from one of them.
pub(crate) struct Chain<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) dir: &'a StreamDir,
    pub(crate) newest: &'a Manifest,
    pub(crate) now: Timestamp,
}

impl Chain<'_> {
    /// The earlier points that have to be kept, newest first. `points` are those in the bucket.
    pub(crate) async fn read(&self, points: &[PointName]) -> Result<Vec<Earlier>, Error> {
        let mut chain: Vec<Earlier> = Vec::new();
        while let Some(carrier) = chain.last().map_or(Some(self.newest), |last| last.manifest.as_ref())
            && let Some(loss) = carrier.loss.clone()
        {
            let name = loss.point();
            if points.binary_search(&name).is_err() || chain.last().is_some_and(|last| last.name <= name) {
                break;
            }
            let manifest = Manifest::read_if_intact(self.repository, self.dir, Object::Point(name)).await?;
            let has_lost_messages = match &manifest {
                _ if loss.is_undone(carrier, self.newest) => false,
                Some(point) => self.is_missed(&loss, point) && self.expiry().count_live(point, 1).await? > 0,
                None => true,
            };
            chain.push(Earlier { name, manifest, has_lost_messages, loss });
        }
        let needed = chain.iter().rposition(|own| own.has_lost_messages || own.manifest.is_none());
        chain.truncate(needed.map_or(0, |last| last + 1));
        Ok(chain)
    }

    /// Applies the rule to the result of [`Self::read`].
    pub(crate) async fn choose(&self, chain: &[Earlier]) -> Result<Choice, Error> {
        let (mut choice, mut chosen) = (Choice::Newest, self.newest);
        let (mut offers, mut asks) = (Vec::new(), false);
        let carriers = [self.newest].into_iter().chain(chain.iter().filter_map(|own| own.manifest.as_ref()));
        for (position, (own, carrier)) in chain.iter().zip(carriers).enumerate() {
            if !own.has_lost_messages {
                continue;
            }
            // Changes that a later fault has undone still show how far the stream had moved on.
            let later = [carrier, chosen];
            let Some(point) = &own.manifest else {
                asks |= later.iter().all(|later| own.loss.count_max(later.state.last_seq) > 0);
                offers.push((own.name, own.loss.point_messages()));
                continue;
            };
            let [first, second] = later.map(|later| Difference::new(&own.loss, point, later));
            let (lost, changes) = (first.lost.min(second.lost), first.changes.max(second.changes));
            // New messages can hide the sequences of lost ones.
            offers.push((own.name, if lost > 0 { lost } else { point.state.messages }));
            if lost <= changes || self.expiry().count_live(point, changes + 1).await? <= changes {
                continue;
            }
            if changes == 0 && later.iter().all(|later| is_untouched(point, later)) {
                (choice, chosen) = (Choice::Earlier(position), point);
            } else {
                asks = true;
            }
        }
        Ok(if asks { Choice::Ask(offers) } else { choice })
    }

    fn expiry(&self) -> Expiry<'_> {
        let Self { repository, dir, now, .. } = *self;
        Expiry { repository, dir, max_age: self.newest.config.max_age.duration(), now }
    }

    /// Whether the stream lacks messages of the point, and its limits on count and size would have left them.
    fn is_missed(&self, loss: &Loss, point: &Manifest) -> bool {
        let (Manifest { config, state, .. }, kept) = (self.newest, continued_from(point, self.newest));
        let reaches = |limit: i64, used: u64| limit > 0 && used > limit.unsigned_abs();
        let is_full = reaches(config.max_msgs, state.messages + 1)
            || reaches(config.max_bytes, state.bytes + point.state.bytes / point.state.messages.max(1));
        let is_displaced = is_full && config.discard == Discard::Old && state.first_seq > kept;
        !is_displaced && (!loss.has_left_gaps() || count_missing(point, self.newest) > 0)
    }
}

/// How a later state differs from the point before a fault.
struct Difference {
    /// The most messages that the fault has removed.
    lost: u64,
    /// The messages that were stored since, and those of the point that were removed otherwise.
    changes: u64,
}

impl Difference {
    fn new(loss: &Loss, point: &Manifest, later: &Manifest) -> Self {
        let (kept, missing) = (continued_from(point, later), count_missing(point, later));
        let stored = later.state.last_seq.saturating_sub(kept);
        let mut lost = missing.min(loss.count_max(kept));
        // The record may be an upper bound that includes finished jobs.
        if loss.has_left_gaps() && later.config.retention == Retention::WorkQueue {
            let finished = later.consumers.iter().map(|(name, own)| count_acks_since(point, name, own));
            let unexplained = missing.saturating_sub(finished.sum::<u64>().saturating_sub(stored));
            lost = lost.min(unexplained.max(1));
        }
        // Only a fault removes the messages beyond those that the stream has continued from.
        let removed = (missing - lost).min(point.live.count_missing(&later.live, 1..=kept));
        Self { lost, changes: stored + removed }
    }
}

/// The sequence after which a later state has new messages. A mirror's sequences are those of its origin.
fn continued_from(point: &Manifest, later: &Manifest) -> u64 {
    match later.config.mirror {
        Some(_) => later.refetched_up_to(point.state.last_seq, jetstream::timestamp(point.state.last_ts)),
        None => later.shared_with(point),
    }
}

/// The messages of the point that a later state lacks.
fn count_missing(point: &Manifest, later: &Manifest) -> u64 {
    let kept = continued_from(point, later);
    point.live.count_missing(&later.live, 1..=kept) + point.live.cursor().count(kept + 1..=u64::MAX)
}

/// The deliveries that a consumer has finished since the point.
fn count_acks_since(point: &Manifest, name: &str, consumer: &ConsumerDocument) -> u64 {
    let finished = |own: &ConsumerDocument| own.state.as_ref().map_or(0, |own| own.finished_deliveries());
    finished(consumer).saturating_sub(point.consumer(name).map_or(0, finished))
}

/// Whether going back to the point would undo no configuration, durable consumer or ack.
fn is_untouched(point: &Manifest, later: &Manifest) -> bool {
    let settings = |own: &Manifest| StreamConfig { metadata: Default::default(), ..own.config.clone() };
    let is_durable =
        |own: &ConsumerDocument| own.config.as_ref().is_some_and(|own| !own.durable_name.is_empty());
    let mut durables = later.consumers.iter().filter(|(_, own)| is_durable(own));
    // In a mirror, and after a rollback that has begun no history, only its time shows that a message is new.
    later.state.last_ts <= point.state.last_ts
        && settings(point) == settings(later)
        && durables
            .all(|(name, own)| point.consumer(name).is_some() && count_acks_since(point, name, own) == 0)
}
