//! The matches that a search has found beyond the one that its reader asked for.
//!
//! Finding a filter's next message can take the whole index of a block, and readers at different places need more of
//! those than the cache holds. So each reader keeps what the index said about its filter, in a fixed amount of memory.
//!
//! Messages are only removed, or appended with higher sequences, so the list stays a superset of the matches that it covers.

use std::collections::VecDeque;

use super::Filter;

/// The groups of one reader take 4 KiB, and cover at least 16,384 sequences.
const GROUPS_MAX: usize = if cfg!(test) { 8 } else { 512 };

/// A reader's state between calls of [`StreamStore::seek`](super::StreamStore::seek) on one store.
#[derive(Debug, Default)]
pub struct Lookahead(Option<Box<Known>>);

/// The matches of a filter in `start..end`.
#[derive(Debug)]
pub(super) struct Known {
    filter: Filter,
    start: u64,
    end: u64,
    /// `None` if every message matches.
    groups: Option<VecDeque<Group>>,
    /// The sequence from which the offsets of the groups count.
    base: u64,
}

/// The matches among 32 consecutive sequences.
#[derive(Debug, Clone, Copy)]
struct Group {
    offset: u32,
    mask: u32,
}

/// What a lookahead knows of a reader's next message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// It is this one, unless that has been removed.
    At(u64),
    /// Every message before this sequence matches.
    AnyBefore(u64),
    Unknown,
}

impl Lookahead {
    /// Moves `from` past the sequences that are known not to match.
    #[inline]
    pub(super) fn next(&mut self, filter: &Filter, from: &mut u64) -> Next {
        let is_valid =
            |known: &&mut Box<Known>| (known.start..known.end).contains(from) && known.filter == *filter;
        let next = self.0.as_mut().filter(is_valid).map_or(Next::Unknown, |known| known.next(from));
        if next == Next::Unknown {
            self.0 = None;
        }
        next
    }

    pub(super) fn set(&mut self, known: Known) {
        self.0 = Some(Box::new(known));
    }
}

impl Known {
    /// An empty list, to which the matches from `start` on are added in order.
    pub(super) fn list(filter: &Filter, start: u64) -> Self {
        Self { filter: filter.clone(), start, end: start, groups: Some(VecDeque::new()), base: start }
    }

    pub(super) fn all(filter: &Filter, start: u64, end: u64) -> Self {
        Self { end, groups: None, ..Self::list(filter, start) }
    }

    pub(super) fn start(&self) -> u64 {
        self.start
    }

    /// Adds the next match. Returns false if there is no room for it, and the list then ends before it.
    #[inline]
    pub(super) fn push(&mut self, sequence: u64) -> bool {
        self.end = sequence;
        let (Some(groups), Ok(offset)) = (&mut self.groups, u32::try_from(sequence - self.base)) else {
            return false;
        };
        if let Some(last) = groups.back_mut().filter(|last| offset - last.offset < u32::BITS) {
            last.mask |= 1 << (offset - last.offset);
        } else if groups.len() < GROUPS_MAX {
            groups.push_back(Group { offset, mask: 1 });
        } else {
            return false;
        }
        self.cover(sequence);
        true
    }

    /// Records that there is no other match up to this sequence.
    pub(super) fn cover(&mut self, last: u64) {
        self.end = last.saturating_add(1);
    }

    #[inline]
    fn next(&mut self, from: &mut u64) -> Next {
        self.start = *from;
        let Some(groups) = &mut self.groups else { return Next::AnyBefore(self.end) };
        while let Some(group) = groups.front() {
            let first = self.base + u64::from(group.offset);
            let passed = from.saturating_sub(first).min(u32::BITS.into());
            let rest = u64::from(group.mask) >> passed;
            if rest != 0 {
                return Next::At(first + passed + u64::from(rest.trailing_zeros()));
            }
            groups.pop_front();
        }
        *from = self.end;
        Next::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookahead(matches: &[u64], last: u64) -> Lookahead {
        let (mut lookahead, mut known) = (Lookahead::default(), Known::list(&Filter::one("a"), matches[0]));
        if matches.iter().all(|sequence| known.push(*sequence)) {
            known.cover(last);
        }
        lookahead.set(known);
        lookahead
    }

    /// The matches that it returns, and where the search has to continue.
    fn read(mut lookahead: Lookahead, mut from: u64) -> (Vec<u64>, u64) {
        let mut found = Vec::new();
        while let Next::At(sequence) = lookahead.next(&Filter::one("a"), &mut from) {
            found.push(sequence);
            from = sequence + 1;
        }
        assert!(lookahead.0.is_none());
        (found, from)
    }

    #[test]
    fn it_returns_its_matches_and_then_skips_what_it_covers() {
        let matches = [10, 11, 41, 42, 73, 74, 5000];
        assert_eq!(read(lookahead(&matches, 6000), 10), (matches.to_vec(), 6001));
        assert_eq!(read(lookahead(&matches, 6000), 43), (matches[4..].to_vec(), 6001));
    }

    #[test]
    fn it_ends_before_a_match_that_does_not_fit() {
        let matches = Vec::from_iter((1..=20).map(|step| step * 100));
        assert_eq!(
            read(lookahead(&matches, 6000), 100),
            (matches[..GROUPS_MAX].to_vec(), matches[GROUPS_MAX])
        );
        assert_eq!(read(lookahead(&[1, 1 << 40], u64::MAX), 1), (vec![1], 1 << 40));
    }

    #[test]
    fn it_knows_nothing_for_another_filter_or_a_reader_that_goes_back() {
        let mut from = 10;
        assert_eq!((lookahead(&[10, 90], 99).next(&Filter::one("b"), &mut from), from), (Next::Unknown, 10));
        let mut passed = lookahead(&[10, 90], 99);
        assert_eq!(passed.next(&Filter::one("a"), &mut 50), Next::At(90));
        assert_eq!(read(passed, 10), (vec![], 10));
    }
}
