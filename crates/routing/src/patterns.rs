//! The entries of an allow or deny list, indexed by subject.
//!
//! Tenants and leafnode peers choose these lists, so the cost of a check must not grow with their length.

use std::ops::Deref;
use std::sync::Arc;

/// One subject pattern of a rule, for subscriptions with an optional queue pattern (`"orders.* workers"`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    /// Subject, wildcards allowed.
    pub subject: Box<[u8]>,
    /// Queue name pattern; `None` speaks of plain and queue subscriptions alike.
    pub queue: Option<Box<[u8]>>,
}

impl Pattern {
    /// Splits `"subject"` or `"subject queue"`.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut words = text.split_ascii_whitespace();
        let subject = words.next().unwrap_or("").as_bytes().into();
        Self { subject, queue: words.next().map(|queue| queue.as_bytes().into()) }
    }
}

/// Patterns in their configured order. Clones share the list and its index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PatternList {
    entries: Arc<[Pattern]>,
    subjects: subject::Patterns,
}

impl PatternList {
    /// Parses each text with [`Pattern::parse`].
    #[must_use]
    pub fn parse(texts: &[impl AsRef<str>]) -> Self {
        texts.iter().map(|text| Pattern::parse(text.as_ref())).collect()
    }

    /// This list followed by more entries.
    #[must_use]
    pub fn with(&self, more: impl IntoIterator<Item = Pattern>) -> Self {
        self.iter().cloned().chain(more).collect()
    }

    /// Whether the subject of any entry matches a literal subject.
    #[inline]
    pub(crate) fn matches(&self, literal: &[u8]) -> bool {
        self.subjects.matches(literal)
    }

    /// Whether `test` holds for an entry whose subject covers all of `subject`.
    pub fn any_covering(&self, subject: &[u8], mut test: impl FnMut(&Pattern) -> bool) -> bool {
        self.subjects.any_superset(subject, |at| {
            subject::is_subset(subject, &self.entries[at].subject) && test(&self.entries[at])
        })
    }

    /// Whether `test` holds for an entry whose subject overlaps `subject`.
    pub(crate) fn any_overlapping(&self, subject: &[u8], mut test: impl FnMut(&Pattern) -> bool) -> bool {
        self.subjects.any_overlapping(subject, |at| {
            subject::overlaps(subject, &self.entries[at].subject) && test(&self.entries[at])
        })
    }
}

impl Default for PatternList {
    fn default() -> Self {
        Self::from_iter([])
    }
}

impl FromIterator<Pattern> for PatternList {
    fn from_iter<I: IntoIterator<Item = Pattern>>(patterns: I) -> Self {
        let entries: Arc<[Pattern]> = patterns.into_iter().collect();
        Self { subjects: entries.iter().map(|entry| &entry.subject).collect(), entries }
    }
}

impl Deref for PatternList {
    type Target = [Pattern];

    fn deref(&self) -> &[Pattern] {
        &self.entries
    }
}
