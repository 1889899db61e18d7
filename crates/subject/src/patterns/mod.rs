//! A fixed list of patterns that can be searched without looking at each of them.
//!
//! Sorted by token, the list is an implicit trie: patterns with the same leading tokens are adjacent, and a
//! binary search finds those that continue with a given token.

mod trie;

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use crate::matching::matches;
use crate::subject::{ONE, REST, has_empty_token, tokens};
use trie::Trie;

/// Up to this many patterns, trying each is faster than searching.
const SCAN_MAX: usize = 8;

/// Patterns in their original order, with a search index. Clones share both.
#[derive(Debug, Clone)]
pub struct Patterns {
    list: Arc<[Box<[u8]>]>,
    /// `None` for a short list.
    index: Option<Arc<Index>>,
}

#[derive(Debug)]
struct Index {
    /// Positions in the list, sorted by token.
    sorted: Box<[usize]>,
    /// Built for the first literal, because lists that are only validated never need it.
    trie: OnceLock<Trie>,
}

impl<P: AsRef<[u8]>> FromIterator<P> for Patterns {
    fn from_iter<I: IntoIterator<Item = P>>(patterns: I) -> Self {
        let list: Arc<[Box<[u8]>]> = patterns.into_iter().map(|pattern| pattern.as_ref().into()).collect();
        let index = (list.len() > SCAN_MAX).then(|| {
            let mut sorted: Box<[usize]> = (0..list.len()).collect();
            sorted.sort_by(|left, right| tokens(&list[*left]).cmp(tokens(&list[*right])));
            Arc::new(Index { sorted, trie: OnceLock::new() })
        });
        Self { list, index }
    }
}

impl PartialEq for Patterns {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.list, &other.list) || self.list == other.list
    }
}

impl Eq for Patterns {}

impl Deref for Patterns {
    type Target = [Box<[u8]>];

    fn deref(&self) -> &Self::Target {
        &self.list
    }
}

impl Patterns {
    /// Whether the list is long enough that callers should search it instead of iterating.
    pub fn is_indexed(&self) -> bool {
        self.index.is_some()
    }

    /// Whether any pattern matches the literal subject.
    #[inline]
    pub fn matches(&self, literal: &[u8]) -> bool {
        match &self.index {
            Some(index) => {
                !has_empty_token(literal) && index.trie.get_or_init(|| Trie::new(&self.list)).matches(literal)
            }
            None => self.list.iter().any(|pattern| matches(literal, pattern)),
        }
    }

    /// Whether `test` holds for any position. Skips only patterns that are no superset of `subject`.
    pub fn any_superset(&self, subject: &[u8], mut test: impl FnMut(usize) -> bool) -> bool {
        self.search(subject, false, &mut test)
    }

    /// Whether `test` holds for any position. Skips only patterns that do not overlap `subject`.
    pub fn any_overlapping(&self, subject: &[u8], mut test: impl FnMut(usize) -> bool) -> bool {
        self.search(subject, true, &mut test)
    }

    /// With `expand`, wildcards in `subject` stand for any token; otherwise they are ordinary tokens.
    fn search(&self, subject: &[u8], expand: bool, test: &mut dyn FnMut(usize) -> bool) -> bool {
        let Some(index) = &self.index else { return (0..self.list.len()).any(test) };
        let mut test_all = |group: &[usize]| group.iter().any(|at| test(*at));
        // Each group shares its first `offset` bytes, which fit the tokens of `subject` before `rest`.
        let mut open = vec![(&index.sorted[..], 0, tokens(subject))];
        while let Some((group, offset, mut rest)) = open.pop() {
            let token_of = |at: &usize| self.list[*at].get(offset..).and_then(|tail| tokens(tail).next());
            let with_token = |token: Option<&[u8]>| {
                let from = &group[group.partition_point(|at| token_of(at) < token)..];
                &from[..from.partition_point(|at| token_of(at) == token)]
            };
            let token = rest.next();
            let found = match token {
                None => with_token(None),
                Some(REST) if expand => group,
                Some(_) => with_token(Some(REST)),
            };
            if test_all(found) {
                return true;
            }
            let mut descend = |child| {
                if let Some(token) = <[usize]>::first(child).and_then(token_of) {
                    open.push((child, offset + token.len() + 1, rest.clone()));
                }
            };
            match token {
                None => {}
                Some(ONE) if expand => {
                    let mut next = 0;
                    while let Some(at) = group.get(next) {
                        let child = with_token(token_of(at));
                        next += child.len();
                        descend(child);
                    }
                }
                Some(ONE | REST) => descend(with_token(Some(ONE))),
                Some(_) => [token, Some(ONE)].map(with_token).into_iter().for_each(descend),
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{is_subset, is_valid, overlaps};

    /// All subjects of up to three of these tokens, invalid ones too.
    fn subjects() -> Vec<Vec<u8>> {
        let tokens = ["a", "a-", "b", "*", ">", ""];
        let mut all = tokens.map(str::to_owned).to_vec();
        for at in 0..tokens.len() * (1 + tokens.len()) {
            all.extend(tokens.map(|token| format!("{}.{token}", all[at])));
        }
        all.into_iter().map(String::into_bytes).collect()
    }

    #[test]
    fn searches_agree_with_trying_every_pattern() {
        let subjects = subjects();
        for skip in 0..7 {
            let patterns: Patterns =
                subjects.iter().filter(|subject| is_valid(subject)).skip(skip).step_by(7).collect();
            assert!(patterns.is_indexed());
            for subject in &subjects {
                assert_eq!(
                    patterns.matches(subject),
                    patterns.iter().any(|pattern| matches(subject, pattern))
                );
                for (at, pattern) in patterns.iter().enumerate() {
                    assert!(
                        !is_subset(subject, pattern) || patterns.any_superset(subject, |found| found == at)
                    );
                    assert!(
                        !overlaps(subject, pattern) || patterns.any_overlapping(subject, |found| found == at)
                    );
                }
            }
        }
    }

    #[test]
    fn unrelated_patterns_are_not_visited() {
        let patterns: Patterns = (0..10_000).map(|number| format!("s.*.{number}")).collect();
        assert!(!patterns.any_overlapping(b"s.*.77", |at| at != 77));
        assert!(!patterns.any_superset(b"s.x.77", |at| at != 77));
    }
}
