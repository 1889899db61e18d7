//! A short sorted list of subject ids, used as a B-tree node. It stores the subjects' common prefix and the
//! next four bytes of each, so a search seldom has to read a name.

use std::cmp::Ordering;

/// The length of a hint.
const HINT: usize = size_of::<u32>();

/// The capacity grows by this many subjects.
const GROWTH: usize = 24;

/// A subject's name, in two parts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Name<'a> {
    pub(super) prefix: &'a [u8],
    pub(super) tail: &'a [u8],
}

impl Name<'_> {
    /// Compares the name with a literal.
    pub(super) fn compare(&self, literal: &[u8]) -> Ordering {
        let shared = self.prefix.len().min(literal.len());
        self.prefix[..shared].cmp(&literal[..shared]).then_with(|| {
            if self.prefix.len() > literal.len() {
                return Ordering::Greater;
            }
            self.tail.cmp(&literal[shared..])
        })
    }

    pub(super) fn starts_with(&self, start: &[u8]) -> bool {
        match start.strip_prefix(self.prefix) {
            Some(rest) => self.tail.starts_with(rest),
            None => self.prefix.starts_with(start),
        }
    }

    /// The length of the common prefix of the name and a literal.
    pub(super) fn shared(&self, literal: &[u8]) -> usize {
        let shared = shared(self.prefix, literal);
        if shared < self.prefix.len() { shared } else { shared + self::shared(self.tail, &literal[shared..]) }
    }

    pub(super) fn append_to(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self.prefix);
        bytes.extend_from_slice(self.tail);
    }

    fn hint(&self, at: usize) -> u32 {
        match at.checked_sub(self.prefix.len()) {
            Some(at) => hint(&self.tail[at.min(self.tail.len())..]),
            None => {
                let bytes = self.prefix[at..].iter().chain(self.tail).chain(&[0; HINT]);
                bytes.take(HINT).fold(0, |hint, byte| (hint << 8) | u32::from(*byte))
            }
        }
    }
}

/// Resolves ids to names.
pub(super) trait Names {
    fn name(&self, id: u32) -> Name<'_>;
}

/// Subjects in byte order.
#[derive(Debug, Default)]
pub(super) struct Keys {
    /// A common prefix of all subjects, not necessarily the longest.
    shared: Box<[u8]>,
    /// The bytes of each subject after that prefix, big-endian and padded with zeros.
    hints: Vec<u32>,
    ids: Vec<u32>,
}

impl Keys {
    /// A list of one subject.
    pub(super) fn one(id: u32, literal: &[u8]) -> Self {
        Self { shared: literal.into(), hints: vec![0], ids: vec![id] }
    }

    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }

    pub(super) fn capacity(&self) -> usize {
        self.ids.capacity()
    }

    pub(super) fn ids(&self) -> &[u32] {
        &self.ids
    }

    /// A binary search for a literal.
    pub(super) fn find(&self, literal: &[u8], names: &impl Names) -> Result<usize, usize> {
        let Some(rest) = literal.strip_prefix(&*self.shared) else {
            return Err(if *literal < *self.shared { 0 } else { self.len() });
        };
        let hint = hint(rest);
        let low = self.hints.partition_point(|other| *other < hint);
        let same = self.hints[low..].partition_point(|other| *other == hint);
        let found = self.ids[low..low + same].binary_search_by(|id| names.name(*id).compare(literal));
        found.map(|at| low + at).map_err(|at| low + at)
    }

    /// Inserts a subject at the position that [`Keys::find`] returned.
    pub(super) fn insert(&mut self, at: usize, id: u32, literal: &[u8]) {
        self.truncate_prefix(shared(&self.shared, literal));
        if self.ids.len() == self.ids.capacity() {
            self.hints.reserve_exact(GROWTH);
            self.ids.reserve_exact(GROWTH);
        }
        self.hints.insert(at, hint(&literal[self.shared.len()..]));
        self.ids.insert(at, id);
    }

    /// Replaces a subject. The list must stay sorted.
    pub(super) fn replace(&mut self, at: usize, id: u32, names: &impl Names) {
        let name = names.name(id);
        self.truncate_prefix(name.shared(&self.shared));
        self.hints[at] = name.hint(self.shared.len());
        self.ids[at] = id;
    }

    pub(super) fn remove(&mut self, at: usize) {
        self.hints.remove(at);
        self.ids.remove(at);
    }

    /// Removes and returns the subjects from `at` on.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let room = self.len() - at + GROWTH;
        let (mut hints, mut ids) = (Vec::with_capacity(room), Vec::with_capacity(room));
        hints.extend(self.hints.drain(at..));
        ids.extend(self.ids.drain(at..));
        self.hints.shrink_to(at + 1);
        self.ids.shrink_to(at + 1);
        Self { shared: self.shared.clone(), hints, ids }
    }

    /// Appends a list whose subjects are all greater.
    pub(super) fn join(&mut self, mut upper: Self) {
        let shared = shared(&self.shared, &upper.shared);
        self.truncate_prefix(shared);
        upper.truncate_prefix(shared);
        self.hints.append(&mut upper.hints);
        self.ids.append(&mut upper.ids);
    }

    /// Extends the common prefix as far as possible, and recomputes the hints.
    pub(super) fn extend_prefix(&mut self, names: &impl Names) {
        let [first, .., last] = self.ids.as_slice() else { return };
        let mut bytes = Vec::new();
        names.name(*first).append_to(&mut bytes);
        let shared = names.name(*last).shared(&bytes);
        if shared > self.shared.len() {
            bytes.truncate(shared);
            self.shared = bytes.into();
            for (hint, id) in self.hints.iter_mut().zip(&self.ids) {
                *hint = names.name(*id).hint(shared);
            }
        }
    }

    /// Allocated bytes.
    pub(super) fn memory(&self) -> usize {
        self.shared.len() + (self.hints.capacity() + self.ids.capacity()) * size_of::<u32>()
    }

    /// Shortens the common prefix, and shifts the removed bytes into the hints.
    fn truncate_prefix(&mut self, length: usize) {
        if length == self.shared.len() {
            return;
        }
        let cut = &self.shared[length..];
        let (start, shift) = (hint(cut), 8 * cut.len() as u32);
        for hint in &mut self.hints {
            *hint = start | hint.checked_shr(shift).unwrap_or(0);
        }
        self.shared = self.shared[..length].into();
    }
}

#[inline]
fn hint(bytes: &[u8]) -> u32 {
    match bytes.first_chunk() {
        Some(bytes) => u32::from_be_bytes(*bytes),
        None => {
            bytes.iter().chain(&[0; HINT]).take(HINT).fold(0, |hint, byte| (hint << 8) | u32::from(*byte))
        }
    }
}

fn shared(left: &[u8], right: &[u8]) -> usize {
    left.iter().zip(right).take_while(|(left, right)| left == right).count()
}

#[cfg(test)]
mod tests {
    use super::{Keys, Name, Names};

    struct List(Vec<&'static str>);

    impl Names for List {
        fn name(&self, id: u32) -> Name<'_> {
            let (prefix, tail) = self.0[id as usize].as_bytes().split_at(self.0[id as usize].len() / 3);
            Name { prefix, tail }
        }
    }

    #[test]
    fn hints_follow_changes_of_the_common_prefix() {
        let names = List(vec![
            "abcdefgh",
            "abcdefgi",
            "abcde",
            "abcdf",
            "abc",
            "abd\u{1}",
            "b",
            "a",
            "abcdefghi",
            "abcdefg",
        ]);
        let mut keys = Keys::one(0, b"abcdefgh");
        for (id, literal) in names.0.iter().enumerate().skip(1) {
            let at = keys.find(literal.as_bytes(), &names).unwrap_err();
            keys.insert(at, id as u32, literal.as_bytes());
            for (id, hint) in keys.ids.iter().zip(&keys.hints) {
                assert_eq!(*hint, names.name(*id).hint(keys.shared.len()), "{literal}");
            }
        }
        let sorted: Vec<&str> = keys.ids.iter().map(|id| names.0[*id as usize]).collect();
        assert!(sorted.is_sorted(), "{sorted:?}");
        for (at, literal) in sorted.iter().enumerate() {
            assert_eq!(keys.find(literal.as_bytes(), &names), Ok(at));
        }
        let mut upper = keys.split_off(2);
        upper.ids.truncate(6);
        upper.hints.truncate(6);
        upper.extend_prefix(&names);
        assert_eq!(&*upper.shared, b"abcd");
        keys.join(upper);
        assert_eq!(keys.find(b"abcde", &names), Ok(2));
        assert_eq!(keys.find(b"abcdefgi", &names), Ok(6));
    }
}
