//! The message schedules of a stream and their due times (ADR-51).
//!
//! A subject has at most one schedule: its newest message with a `Nats-Schedule` header, until a plain message cancels
//! it. The leader fires it by proposing a message, whose `Nats-Schedule-Next` header moves or ends the schedule when
//! it is applied.
//!
//! Checkpoints and snapshots hold the schedules in *pages*, each for a range of sequences. A checkpoint writes only those that have
//! changed. Earlier releases have also written one item with all of them.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use store::Timestamp;
use store::stream::work::{self, Work};

use crate::clock::timestamp;
use crate::headers::{self, Known};
use crate::stream::cron::Pattern;
use crate::stream::item::{Change, Item};

/// The sequences that one page covers.
const PAGE_SEQUENCES: u64 = 128;
/// Length of a schedule in an item, without its subject.
const ENCODED_BYTES: usize = 20;
/// Memory of a schedule besides two copies of its subject: the firing (48) and the rounding of its subject (8), a pointer in
/// two half-full trees (52) and in its page (16), and the store's copy of the checkpoint item.
const SCHEDULE_BYTES: usize = 124 + ENCODED_BYTES;
/// Memory of a page besides its schedules, here and among the store's items.
const PAGE_BYTES: usize = 336;

/// The schedules of one stream. The three indexes point to the same firings.
#[derive(Debug, Default)]
pub(crate) struct Schedules {
    by_subject: BTreeSet<BySubject>,
    by_time: BTreeSet<Arc<Firing>>,
    /// By number. No page is empty, and each ascends by sequence.
    pages: BTreeMap<u64, Page>,
    /// The length of all subjects.
    subject_bytes: usize,
    saved: Saved,
}

/// A change copies it if it is pinned.
type Page = Arc<Vec<Arc<Firing>>>;

/// The schedules at one moment. Any thread can encode them.
#[derive(Debug, Default)]
pub(crate) struct PinnedSchedules(Vec<(u64, Page)>);

impl PinnedSchedules {
    /// Takes the next page, as a checkpoint item.
    pub(crate) fn pop(&mut self) -> Option<(Box<str>, Bytes)> {
        self.0.pop().map(|(number, page)| (Item::SchedulePage(number).name(), encode_page(&page)))
    }
}

/// The form of the schedules in the last checkpoint, and what it lacks.
#[derive(Debug, Default)]
enum Saved {
    /// One item, or none. It is up to date.
    #[default]
    Whole,
    /// The same, but the schedules have changed since.
    Outdated,
    /// With the numbers of the pages that have changed since.
    Pages(BTreeSet<u64>),
}

/// The next firing of a schedule. Firings are ordered by time.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Firing {
    pub(crate) due: Timestamp,
    pub(crate) subject: Box<[u8]>,
    /// Sequence of the schedule's message.
    pub(crate) sequence: u64,
}

/// A firing that compares like its subject.
#[derive(Debug)]
struct BySubject(Arc<Firing>);

impl Borrow<[u8]> for BySubject {
    fn borrow(&self) -> &[u8] {
        &self.0.subject
    }
}

impl Ord for BySubject {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.subject.cmp(&other.0.subject)
    }
}

impl PartialOrd for BySubject {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for BySubject {
    fn eq(&self, other: &Self) -> bool {
        self.0.subject == other.0.subject
    }
}

impl Eq for BySubject {}

/// The effect of a message with a `Nats-Scheduler` header on the schedule of that subject.
pub(crate) enum Advance<'a> {
    To(&'a [u8], Timestamp),
    End(&'a [u8]),
}

impl<'a> Advance<'a> {
    pub(crate) fn parse(block: &'a [u8]) -> Option<Self> {
        let known = Known::parse(block);
        let (subject, next) = (known.scheduler?, known.schedule_next?);
        if next == headers::SCHEDULE_END {
            return Some(Self::End(subject));
        }
        Some(Self::To(subject, timestamp(str::from_utf8(next).ok()?.parse().ok()?)))
    }
}

impl Schedules {
    pub(crate) fn get(&self, subject: &[u8]) -> Option<&Arc<Firing>> {
        self.by_subject.get(subject).map(|own| &own.0)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Firing>> {
        self.by_time.iter()
    }

    /// The earliest firing after `previous`, or the earliest of all.
    pub(crate) fn next_after(&self, previous: Option<&Firing>) -> Option<&Arc<Firing>> {
        let after = previous.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_time.range::<Firing, _>((after, Bound::Unbounded)).next()
    }

    /// The memory of the schedules, at most.
    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        (self.by_time.len() * SCHEDULE_BYTES + 2 * self.subject_bytes + self.pages.len() * PAGE_BYTES) as u64
    }

    /// Adds the schedule in the headers of a stored message. A time in the past is due at once.
    pub(crate) fn insert(&mut self, subject: &[u8], sequence: u64, headers: &[u8], stored: Timestamp) {
        let known = Known::parse(headers);
        let due = match known.schedule.and_then(|text| Pattern::parse(text, known.schedule_time_zone).ok()) {
            Some(Pattern::At(time)) => Some(time),
            pattern => pattern.and_then(|pattern| pattern.next(stored)),
        };
        if let Some(due) = due {
            self.put(Firing { due, subject: subject.into(), sequence });
        }
    }

    pub(crate) fn reschedule(&mut self, subject: &[u8], due: Timestamp) {
        if let Some(firing) = self.get(subject) {
            self.put(Firing { due, subject: subject.into(), sequence: firing.sequence });
        }
    }

    fn put(&mut self, firing: Firing) {
        self.cancel(&firing.subject);
        self.note_change(firing.sequence);
        self.subject_bytes += firing.subject.len();
        let firing = Arc::new(firing);
        let page = Arc::make_mut(self.pages.entry(firing.sequence / PAGE_SEQUENCES).or_default());
        page.insert(position(page, &firing), Arc::clone(&firing));
        self.by_subject.insert(BySubject(Arc::clone(&firing)));
        self.by_time.insert(firing);
    }

    fn note_change(&mut self, sequence: u64) {
        work::count(Work::Entry);
        if let Saved::Pages(changed) = &mut self.saved {
            changed.insert(sequence / PAGE_SEQUENCES);
        } else {
            self.saved = Saved::Outdated;
        }
    }

    /// Removes the schedule of a message that has left the store, if it had one.
    #[inline]
    pub(super) fn remove(&mut self, subject: &[u8], sequence: u64) {
        if self.get(subject).is_some_and(|firing| firing.sequence == sequence) {
            self.cancel(subject);
        }
    }

    /// Removes the schedule of a subject, if it has one. Its message stays.
    pub(crate) fn cancel(&mut self, subject: &[u8]) {
        let Some(BySubject(old)) = self.by_subject.take(subject) else { return };
        self.by_time.remove(&old);
        self.note_change(old.sequence);
        self.subject_bytes -= subject.len();
        let number = old.sequence / PAGE_SEQUENCES;
        let Some(page) = self.pages.get_mut(&number).map(Arc::make_mut) else { return };
        page.remove(position(page, &old));
        if page.is_empty() {
            self.pages.remove(&number);
        } else if page.len() < page.capacity() / 2 {
            // An allocator may keep the block of a vector that shrinks by half.
            *page = page.clone();
        }
    }

    /// Removes the schedules of the messages up to a sequence, while `may_remove` agrees. Returns whether none is left.
    pub(super) fn purge(&mut self, up_to: u64, mut may_remove: impl FnMut() -> bool) -> bool {
        while let Some(first) = self
            .pages
            .values()
            .next()
            .and_then(|page| page.first())
            .filter(|own| own.sequence <= up_to)
            .cloned()
        {
            if !may_remove() {
                return false;
            }
            self.cancel(&first.subject);
        }
        true
    }

    /// The checkpoint items that have changed since the last call.
    pub(super) fn changes(&mut self) -> Vec<Change> {
        let pages = match &mut self.saved {
            Saved::Whole => BTreeSet::new(),
            Saved::Pages(changed) => std::mem::take(changed),
            Saved::Outdated if !self.pages.is_empty() => {
                self.saved = Saved::Pages(BTreeSet::new());
                self.pages.keys().copied().collect()
            }
            Saved::Outdated => {
                self.saved = Saved::Whole;
                return vec![(Item::Schedules, Some(self.encode()))];
            }
        };
        let replaced = (!pages.is_empty()).then_some((Item::Schedules, None));
        let encoded = |number| self.pages.get(&number).map(encode_page);
        let pages = pages.into_iter().map(|number| (Item::SchedulePage(number), encoded(number)));
        pages.chain(replaced).collect()
    }

    /// The item with all schedules.
    pub(super) fn encode(&self) -> Bytes {
        encode(self.by_subject.iter().map(|own| &own.0), self.by_subject.len(), self.subject_bytes)
    }

    pub(crate) fn pin(&self) -> PinnedSchedules {
        PinnedSchedules(self.pages.iter().map(|(number, page)| (*number, Arc::clone(page))).collect())
    }

    /// Adds the schedules of a checkpoint item, and returns their number.
    pub(super) fn add_item(&mut self, mut item: &[u8]) -> Option<usize> {
        let mut count = 0;
        while !item.is_empty() {
            let (sequence, due) = (item.try_get_u64_le().ok()?, Timestamp(item.try_get_i64_le().ok()?));
            let length = item.try_get_u32_le().ok()? as usize;
            self.put(Firing { due, subject: item.split_off(..length)?.into(), sequence });
            count += 1;
        }
        Some(count)
    }

    /// The store has all its pages.
    pub(super) fn mark_saved(&mut self) {
        self.saved = Saved::Pages(BTreeSet::new());
    }

    /// Reads the items of a checkpoint. The pages ascend.
    pub(super) fn restore(whole: Option<&Bytes>, pages: &[&Bytes]) -> Option<Self> {
        let mut schedules = Self { saved: Saved::Pages(BTreeSet::new()), ..Self::default() };
        let count: usize =
            whole.iter().chain(pages).map(|item| schedules.add_item(item)).sum::<Option<_>>()?;
        // After the loss of a checkpoint record, older items can remain beside the pages. Then all count as changed.
        if pages.is_empty() {
            schedules.saved = Saved::Whole;
        } else if whole.is_none() && count == schedules.by_subject.len() {
            schedules.mark_saved();
        }
        Some(schedules)
    }
}

/// Where a firing is or belongs in its page. After a loss of messages, two can have the same sequence.
fn position(page: &[Arc<Firing>], firing: &Firing) -> usize {
    page.partition_point(|own| (own.sequence, &own.subject) < (firing.sequence, &firing.subject))
}

fn encode_page(page: &Page) -> Bytes {
    encode(page.iter(), page.len(), page.iter().map(|own| own.subject.len()).sum())
}

/// `sequence u64 | due i64 | subject length u32 | subject` for each of `count` schedules.
fn encode<'a>(firings: impl Iterator<Item = &'a Arc<Firing>>, count: usize, subject_bytes: usize) -> Bytes {
    let mut item = Vec::with_capacity(count * ENCODED_BYTES + subject_bytes);
    for Firing { due, subject, sequence } in firings.map(Arc::as_ref) {
        item.put_u64_le(*sequence);
        item.put_i64_le(due.0);
        item.put_u32_le(subject.len() as u32);
        item.put_slice(subject);
    }
    item.into()
}

#[cfg(test)]
mod tests {
    use store::stream::Items;

    use super::*;
    use crate::stream::item::SCHEDULES_PREFIX;

    fn put(schedules: &mut Schedules, subject: u64, sequence: u64) {
        schedules.put(Firing {
            due: Timestamp(7),
            subject: format!("s.{subject}").as_bytes().into(),
            sequence,
        });
    }

    /// Applies the changes, and returns their number.
    fn save(schedules: &mut Schedules, items: &mut Items) -> usize {
        let changes = schedules.changes();
        for (item, value) in &changes {
            items.remove(&item.name());
            items.extend(value.clone().map(|value| (item.name(), value)));
        }
        changes.len()
    }

    fn restore(items: &Items) -> Schedules {
        let pages = items.iter().filter(|(name, _)| name.starts_with(SCHEDULES_PREFIX)).map(|(_, item)| item);
        Schedules::restore(Item::Schedules.find(items), &Vec::from_iter(pages)).unwrap()
    }

    #[test]
    fn the_item_of_cluster_version_4_is_read_and_replaced_by_pages() {
        let item = Bytes::from_static(b"\x81\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x03\0\0\0s.1");
        let old = Items::from([("schedules".into(), item)]);
        let (mut schedules, mut items) = (restore(&old), old);
        assert_eq!(save(&mut schedules, &mut items), 0);
        put(&mut schedules, 1, 129);
        put(&mut schedules, 2, 300);
        save(&mut schedules, &mut items);
        let names = Vec::from_iter(items.keys().map(|name| &**name));
        assert_eq!(names, ["schedules/0000000000000001", "schedules/0000000000000002"]);
        assert_eq!(restore(&items).encode(), schedules.encode());
    }

    #[test]
    fn pinned_schedules_do_not_follow_later_changes() {
        let mut schedules = Schedules::default();
        (1..300).for_each(|number| put(&mut schedules, number, number));
        let (mut pinned, before) = (schedules.pin(), schedules.encode());
        put(&mut schedules, 5, 301);
        schedules.cancel(b"s.200");
        assert_eq!(restore(&std::iter::from_fn(|| pinned.pop()).collect()).encode(), before);
    }

    #[test]
    fn a_checkpoint_writes_the_changed_pages_also_after_a_restart() {
        let (mut schedules, mut items) = (Schedules::default(), Items::new());
        (1..1000).for_each(|number| put(&mut schedules, number, number));
        save(&mut schedules, &mut items);
        let mut schedules = restore(&items);
        assert_eq!(save(&mut schedules, &mut items), 0);
        put(&mut schedules, 5, 2000);
        schedules.reschedule(b"s.500", Timestamp(9));
        assert_eq!(save(&mut schedules, &mut items), 4);
        assert_eq!(restore(&items).encode(), schedules.encode());
        assert!(!schedules.purge(999, || false) && schedules.purge(998, || true));
        save(&mut schedules, &mut items);
        assert_eq!(items.len(), 2);
        assert_eq!(Vec::from_iter(restore(&items).iter().map(|own| own.sequence)), [2000, 999]);
    }

    #[test]
    fn items_whose_removal_was_lost_do_not_outlast_the_next_checkpoint() {
        let (mut schedules, mut items) = (Schedules::default(), Items::new());
        put(&mut schedules, 1, 1);
        let whole = schedules.encode();
        put(&mut schedules, 1, 200);
        save(&mut schedules, &mut items);
        for leftover in [Item::Schedules, Item::SchedulePage(0)] {
            let mut mixed = items.clone();
            mixed.insert(leftover.name(), whole.clone());
            save(&mut restore(&mixed), &mut mixed);
            assert_eq!(mixed, items);
        }
    }

    #[test]
    fn the_size_follows_the_schedules_and_their_pages() {
        let sizes = [1, PAGE_SEQUENCES].map(|distance| {
            let mut schedules = Schedules::default();
            (1000..2000).for_each(|number| put(&mut schedules, number, number * distance));
            let bytes = schedules.bytes();
            schedules.reschedule(b"s.1500", Timestamp(9));
            assert_eq!(schedules.bytes(), bytes);
            (1001..2000).for_each(|number| schedules.cancel(format!("s.{number}").as_bytes()));
            assert!(schedules.pages.values().all(|page| page.capacity() <= 4));
            assert!(schedules.purge(u64::MAX, || true) && schedules.bytes() == 0);
            bytes / 1000
        });
        assert_eq!(sizes, [159, 492]);
    }
}
