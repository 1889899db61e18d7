//! The range of the subject order in which a pattern can match, and the candidates within nested ranges.

use super::SubjectIndex;
use super::order::{Position, Slice};
use super::signature::SignatureFilter;

/// The subjects that start with a pattern's tokens before its first wildcard.
#[derive(Debug)]
pub(super) struct Range<'a> {
    pub pattern: &'a [u8],
    pub start: &'a [u8],
    /// Whether the range is only the subject `start`, and not all with that prefix.
    pub is_literal: bool,
    /// Whether every subject in the range matches.
    pub matches_all: bool,
}

impl<'a> Range<'a> {
    pub(super) fn of(pattern: &'a [u8]) -> Self {
        let mut at = 0;
        for token in subject::tokens(pattern) {
            if token == b"*" || token == b">" {
                let (start, rest) = pattern.split_at(at);
                return Self { pattern, start, is_literal: false, matches_all: rest == b">" };
            }
            at += token.len() + 1;
        }
        Self { pattern, start: pattern, is_literal: true, matches_all: true }
    }

    /// The ranges of some patterns, sorted so that each is directly followed by those that it covers.
    pub(super) fn sorted(patterns: &'a [Box<[u8]>]) -> Vec<Self> {
        let mut ranges: Vec<Self> = patterns.iter().map(|pattern| Self::of(pattern)).collect();
        ranges.sort_by_key(|range| (range.start, range.is_literal, !range.matches_all));
        ranges
    }

    fn covers(&self, other: &Self) -> bool {
        if self.is_literal {
            other.is_literal && self.start == other.start
        } else {
            other.start.starts_with(self.start)
        }
    }
}

/// Splits sorted ranges into disjoint groups. The first range of a group covers the others.
pub(super) fn groups<'a>(mut ranges: &'a [Range<'a>]) -> impl Iterator<Item = &'a [Range<'a>]> {
    std::iter::from_fn(move || {
        let widest = ranges.first()?;
        ranges.split_off(..ranges.iter().take_while(|range| widest.covers(range)).count())
    })
}

/// Tests the signatures of ascending slices against the patterns whose ranges reach each slice.
///
/// Signatures ignore the first token, so `b.>` would otherwise make every subject a candidate for `*.x`.
#[derive(Debug)]
pub(super) struct Candidates<'a> {
    index: &'a SubjectIndex,
    /// Sorted ranges that have not been reached, and the position of the first one.
    ahead: &'a [Range<'a>],
    next_start: Option<Position>,
    /// The end of each range that has been reached, and its filter.
    active: Vec<(Position, SignatureFilter)>,
}

impl<'a> Candidates<'a> {
    pub(super) fn new(index: &'a SubjectIndex, sorted: &'a [Range<'a>]) -> Self {
        let next_start = sorted.first().map(|range| index.seek(range.start));
        Self { index, ahead: sorted, next_start, active: Vec::new() }
    }

    /// One bit for each subject of the slice that may match.
    #[inline]
    pub(super) fn of(&mut self, slice: Slice<'_>) -> u128 {
        while let Some(start) = self.next_start.filter(|start| *start < slice.next) {
            self.activate(start);
        }
        let bits = self.active.iter().fold(0, |bits, (_, filter)| bits | filter.candidates(slice.signatures));
        self.active.retain(|(end, _)| *end > slice.next);
        bits
    }

    /// Activates the next range and those that equal it.
    fn activate(&mut self, start: Position) {
        let first = &self.ahead[0];
        let is_equal =
            |range: &&Range<'_>| (range.start, range.is_literal) == (first.start, first.is_literal);
        let equal;
        (equal, self.ahead) = self.ahead.split_at(self.ahead.iter().take_while(is_equal).count());
        let filter = SignatureFilter::new(equal.iter().map(|range| range.pattern), self.index.token_counts);
        self.active.push((if first.is_literal { start } else { self.index.end_of(first.start) }, filter));
        self.next_start = self.ahead.first().map(|range| self.index.seek(range.start));
    }
}
