//! A set of sequences, stored as varint pairs of gap and length. A sparse set takes about two bytes per member.

use std::iter::Peekable;
use std::ops::RangeInclusive;

use codec::{Put, Reader};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Sequences {
    encoded: Vec<u8>,
    last: u64,
    count: u64,
}

impl Sequences {
    /// Adds a range above all members. Sequences start at 1.
    pub(crate) fn push(&mut self, range: &RangeInclusive<u64>) {
        let (first, last) = (*range.start(), *range.end());
        assert!(self.last < first && first <= last, "range {range:?} after {}", self.last);
        self.encoded.put_varint(first - self.last - 1);
        self.encoded.put_varint(last - first);
        (self.last, self.count) = (last, self.count + (last - first) + 1);
    }

    pub(crate) fn decode(encoded: &[u8]) -> Option<Self> {
        let (mut set, mut ranges) = (Self::default(), Ranges { reader: Reader::new(encoded), last: 0 });
        ranges.by_ref().for_each(|range| set.push(&range));
        (set.encoded == encoded).then_some(set)
    }

    pub(crate) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    pub(crate) fn ranges(&self) -> Ranges<'_> {
        Ranges { reader: Reader::new(&self.encoded), last: 0 }
    }

    pub(crate) fn cursor(&self) -> Cursor<'_> {
        Cursor(self.ranges().peekable())
    }

    /// The number of members within `range` that `other` lacks.
    pub(crate) fn count_missing(&self, other: &Self, range: RangeInclusive<u64>) -> u64 {
        let (mut other, mut missing) = (other.cursor(), 0);
        self.cursor().visit(range, |run| missing += run.end() - run.start() + 1 - other.count(run));
        missing
    }

    /// The members of exactly one of the two sets.
    pub(crate) fn symmetric_difference(&self, other: &Self) -> Self {
        // Membership changes after each of these sequences, so two equal ones cancel out.
        let [mut own, mut other] = [self, other]
            .map(|set| set.ranges().flat_map(|range| [range.start() - 1, *range.end()]).peekable());
        let (mut result, mut before) = (Self::default(), None);
        while let Some(&edge) = own.peek().into_iter().chain(other.peek()).min() {
            let changes =
                std::iter::from_fn(|| own.next_if_eq(&edge).or_else(|| other.next_if_eq(&edge))).count();
            if changes % 2 == 1 {
                match before.take() {
                    Some(before) => result.push(&(before + 1..=edge)),
                    None => before = Some(edge),
                }
            }
        }
        result
    }

    /// Whether `other` has all members up to `last`.
    pub(crate) fn is_subset_up_to(&self, other: &Self, last: u64) -> bool {
        let mut other = other.cursor();
        self.ranges().take_while(|range| *range.start() <= last).all(|range| {
            let (first, end) = (*range.start(), last.min(*range.end()));
            other.count(first..=end) == end - first + 1
        })
    }
}

pub(crate) struct Ranges<'a> {
    reader: Reader<'a>,
    last: u64,
}

impl Iterator for Ranges<'_> {
    type Item = RangeInclusive<u64>;

    fn next(&mut self) -> Option<Self::Item> {
        let first = self.last.checked_add(self.reader.varint().ok()?)?.checked_add(1)?;
        self.last = first.checked_add(self.reader.varint().ok()?)?;
        Some(first..=self.last)
    }
}

/// Answers queries about ascending, disjoint ranges in one pass.
pub(crate) struct Cursor<'a>(Peekable<Ranges<'a>>);

impl Cursor<'_> {
    /// Calls `visit` with each run of members within `range`.
    pub(crate) fn visit(&mut self, range: RangeInclusive<u64>, mut visit: impl FnMut(RangeInclusive<u64>)) {
        let (first, last) = range.into_inner();
        while let Some(own) = self.0.peek().filter(|own| *own.start() <= last) {
            let common = first.max(*own.start())..=last.min(*own.end());
            if !common.is_empty() {
                visit(common);
            }
            if *own.end() > last {
                break;
            }
            self.0.next();
        }
    }

    /// The number of members within `range`.
    pub(crate) fn count(&mut self, range: RangeInclusive<u64>) -> u64 {
        let mut count = 0;
        self.visit(range, |run| count += run.end() - run.start() + 1);
        count
    }
}

#[cfg(test)]
impl<const N: usize> From<[RangeInclusive<u64>; N]> for Sequences {
    fn from(ranges: [RangeInclusive<u64>; N]) -> Self {
        let mut set = Self::default();
        ranges.iter().for_each(|range| set.push(range));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_counts_across_adjacent_and_split_ranges() {
        let set = Sequences::from([1..=3, 4..=4, 10..=20, u64::MAX..=u64::MAX]);
        let mut cursor = set.cursor();
        assert_eq!([2..=4, 5..=9, 10..=11, 19..=u64::MAX].map(|range| cursor.count(range)), [3, 0, 2, 3]);
        assert_eq!((set.count(), Sequences::decode(set.encoded()).as_ref()), (16, Some(&set)));
        assert_eq!(Sequences::decode(&set.encoded()[..set.encoded().len() - 1]), None);
    }

    #[test]
    fn a_difference_leads_from_either_set_to_the_other() {
        let (old, new) = (Sequences::from([1..=3, 4..=5, 8..=9]), Sequences::from([2..=5, 9..=30]));
        let difference = old.symmetric_difference(&new);
        assert_eq!(difference, Sequences::from([1..=1, 8..=8, 10..=30]));
        assert_eq!(old.symmetric_difference(&difference), new);
        assert_eq!(new.symmetric_difference(&difference), Sequences::from([1..=5, 8..=9]));
    }

    #[test]
    fn a_subset_may_have_more_after_the_limit() {
        let old = Sequences::from([1..=3, 4..=5, 8..=9]);
        assert!(Sequences::from([2..=5, 9..=30]).is_subset_up_to(&old, 9));
        assert!(!Sequences::from([2..=6, 9..=30]).is_subset_up_to(&old, 9));
        assert!(!Sequences::from([2..=5, 9..=30]).is_subset_up_to(&old, 10));
    }
}
