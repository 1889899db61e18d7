//! Subject entries by id, and a hash table over them. It uses linear hashing, so no insertion pays for a full
//! resize.

use super::SubjectState;

/// The id of no subject.
pub(super) const NONE: u32 = u32::MAX;
/// Entries and buckets are stored in pages of this length, so growth copies little.
const PAGE_BITS: u32 = 10;
const PAGE: usize = 1 << PAGE_BITS;

/// Buckets that are added together, so that the cache misses of their splits overlap.
const GROW: usize = 16;
/// Buckets that one removal drops if the table is less than a quarter full.
const SHRINK: usize = 8;

/// The flag in [`Entry::tagged_prefix`] of a subject whose counters are in [`Overflow`].
const OVERFLOW: u32 = 1 << 31;
/// Prefix numbers are below this.
pub(super) const MAX_PREFIXES: u32 = OVERFLOW - 1;

/// A subject. In streams with very many subjects most have one message, so only that sequence is stored
/// inline.
#[derive(Debug, Clone, Copy)]
struct Entry {
    /// The sequence of the only message, or the index of the counters in [`Overflow`].
    value: u64,
    /// The number of the name's prefix and the [`OVERFLOW`] flag; [`NONE`] if the id is free.
    tagged_prefix: u32,
    /// The address of the rest of the name.
    tail: u32,
}

/// Where a subject's name is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NameRef {
    /// The number of the prefix.
    pub(super) prefix: u32,
    /// The address of the rest.
    pub(super) tail: u32,
}

impl Entry {
    #[inline]
    fn name_ref(&self) -> NameRef {
        NameRef { prefix: self.tagged_prefix & !OVERFLOW, tail: self.tail }
    }

    fn is_free(&self) -> bool {
        self.tagged_prefix == NONE
    }
}

/// The only sequence of a subject, if that fully describes its counters.
#[inline]
fn only_sequence(state: &SubjectState) -> Option<u64> {
    (state.messages == 1 && state.first == state.last).then_some(state.first)
}

/// The counters that do not fit in an [`Entry`].
#[derive(Debug)]
struct Overflow {
    states: PagedVec<SubjectState>,
    /// The head of the free list, which is linked through `first`.
    free: u64,
    used: usize,
}

impl Default for Overflow {
    fn default() -> Self {
        Self { states: PagedVec::default(), free: u64::MAX, used: 0 }
    }
}

impl Overflow {
    #[inline]
    fn add(&mut self, state: SubjectState) -> u64 {
        self.used += 1;
        if self.free == u64::MAX {
            self.states.push(state);
            return self.states.len() as u64 - 1;
        }
        let index = self.free;
        self.free = std::mem::replace(self.states.get_mut(index as usize), state).first;
        index
    }

    #[inline]
    fn remove(&mut self, index: u64) {
        self.states.get_mut(index as usize).first = std::mem::replace(&mut self.free, index);
        self.used -= 1;
        // An overwritten key needs a slot again at once, so a small list is kept.
        if self.used == 0 && self.states.len() > PAGE {
            *self = Self::default();
        }
    }
}

/// A link of a hash chain. Links are stored apart from entries, so that failed lookups and bucket splits
/// touch less memory.
#[derive(Debug, Clone, Copy)]
struct Link {
    /// The hash of the subject's name.
    hash: u32,
    /// The next id in the bucket, or in the free list.
    next: u32,
}

/// A vector that is allocated in pages.
#[derive(Debug)]
struct PagedVec<T>(Vec<Vec<T>>);

impl<T> Default for PagedVec<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> PagedVec<T> {
    fn len(&self) -> usize {
        self.0.last().map_or(0, |last| (self.0.len() - 1) * PAGE + last.len())
    }

    #[inline]
    fn get(&self, at: usize) -> &T {
        &self.0[at >> PAGE_BITS][at & (PAGE - 1)]
    }

    #[inline]
    fn get_mut(&mut self, at: usize) -> &mut T {
        &mut self.0[at >> PAGE_BITS][at & (PAGE - 1)]
    }

    fn push(&mut self, value: T) {
        match self.0.last_mut() {
            Some(last) if last.len() < PAGE => last.push(value),
            Some(_) => {
                let mut page = Vec::with_capacity(PAGE);
                page.push(value);
                self.0.push(page);
            }
            None => self.0.push(vec![value]),
        }
    }

    fn memory(&self) -> usize {
        let pages: usize = self.0.iter().map(|page| page.capacity() * size_of::<T>()).sum();
        pages + self.0.capacity() * size_of::<Vec<T>>()
    }

    fn pop(&mut self) -> Option<T> {
        let value = self.0.last_mut()?.pop();
        if self.0.last().is_some_and(Vec::is_empty) {
            self.0.pop();
        }
        value
    }
}

/// Entries by id and by hash. The id of a removed subject is reused.
#[derive(Debug)]
pub(super) struct Table {
    entries: PagedVec<Entry>,
    /// By id.
    links: PagedVec<Link>,
    overflow: Overflow,
    /// The head of the free list.
    free: u32,
    len: usize,
    /// The first id of each bucket. There is about one bucket per subject.
    buckets: PagedVec<u32>,
}

impl Default for Table {
    fn default() -> Self {
        Self {
            entries: PagedVec::default(),
            links: PagedVec::default(),
            overflow: Overflow::default(),
            free: NONE,
            len: 0,
            buckets: PagedVec::default(),
        }
    }
}

impl Table {
    /// The number of subjects.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Bytes of entries, links and counters, including free ones.
    pub(super) fn record_bytes(&self) -> usize {
        self.entries.len() * (size_of::<Entry>() + size_of::<Link>())
            + self.overflow.states.len() * size_of::<SubjectState>()
    }

    /// Whether a subject has this id.
    #[inline]
    pub(super) fn is_used(&self, id: u32) -> bool {
        let id = id as usize;
        id < self.entries.len() && !self.entries.get(id).is_free()
    }

    /// Where a subject's name is stored. Here and below, the id must be in use.
    #[inline]
    pub(super) fn name_ref(&self, id: u32) -> NameRef {
        self.entries.get(id as usize).name_ref()
    }

    /// Records that the tail of a name has moved.
    pub(super) fn set_tail(&mut self, id: u32, tail: u32) {
        self.entries.get_mut(id as usize).tail = tail;
    }

    /// The counters of a subject.
    #[inline]
    pub(super) fn state(&self, id: u32) -> SubjectState {
        self.state_of(self.entries.get(id as usize))
    }

    #[inline]
    fn state_of(&self, entry: &Entry) -> SubjectState {
        if entry.tagged_prefix & OVERFLOW == 0 {
            return SubjectState { first: entry.value, last: entry.value, messages: 1 };
        }
        *self.overflow.states.get(entry.value as usize)
    }

    /// Changes the counters of a subject.
    #[inline]
    pub(super) fn set_state(&mut self, id: u32, state: SubjectState) {
        let entry = self.entries.get_mut(id as usize);
        match (entry.tagged_prefix & OVERFLOW != 0, only_sequence(&state)) {
            (false, Some(sequence)) => entry.value = sequence,
            (false, None) => {
                entry.value = self.overflow.add(state);
                entry.tagged_prefix |= OVERFLOW;
            }
            (true, Some(sequence)) => {
                self.overflow.remove(entry.value);
                entry.value = sequence;
                entry.tagged_prefix &= !OVERFLOW;
            }
            (true, None) => *self.overflow.states.get_mut(entry.value as usize) = state,
        }
    }

    #[inline]
    fn link(&self, id: u32) -> Link {
        *self.links.get(id as usize)
    }

    /// The id of the entry with this hash that `same` accepts.
    #[inline]
    pub(super) fn find(&self, hash: u32, same: impl Fn(NameRef) -> bool) -> Option<u32> {
        if self.len == 0 {
            return None;
        }
        let mut id = *self.buckets.get(bucket(hash, self.buckets.len()));
        while id != NONE {
            let link = self.link(id);
            if link.hash == hash && same(self.name_ref(id)) {
                return Some(id);
            }
            id = link.next;
        }
        None
    }

    /// Loads the chain that [`Table::find`] will read, and returns the id that it will probably find.
    #[inline]
    pub(super) fn prefetch(&self, hash: u32) -> Option<u32> {
        if self.len == 0 {
            return None;
        }
        let mut id = *self.buckets.get(bucket(hash, self.buckets.len()));
        while id != NONE {
            let link = self.link(id);
            if link.hash == hash {
                return Some(id);
            }
            id = link.next;
        }
        None
    }

    /// Loads the buckets that this many insertions will split.
    pub(super) fn prefetch_growth(&self, insertions: usize) -> u32 {
        let count = self.buckets.len();
        let Some(first) = count.checked_ilog2().map(|bits| count - (1 << bits)) else { return 0 };
        let heads = (first..count.min(first + insertions)).map(|at| *self.buckets.get(at));
        heads.filter(|id| *id != NONE).fold(0, |sum, id| sum ^ self.link(id).hash)
    }

    /// The id that [`Table::insert`] will assign.
    pub(super) fn next_id(&self) -> u32 {
        if self.free == NONE { self.entries.len() as u32 } else { self.free }
    }

    /// Adds a subject with this hash.
    pub(super) fn insert(&mut self, name_ref: NameRef, state: SubjectState, hash: u32) {
        let id = self.next_id();
        assert!(id != NONE, "{NONE} subjects in one stream");
        if self.len >= self.buckets.len() {
            (0..self.len.clamp(1, GROW)).for_each(|_| self.grow());
        }
        let head = self.buckets.get_mut(bucket(hash, self.buckets.len()));
        let link = Link { hash, next: std::mem::replace(head, id) };
        let NameRef { prefix, tail } = name_ref;
        let (value, tagged_prefix) = match only_sequence(&state) {
            Some(sequence) => (sequence, prefix),
            None => (self.overflow.add(state), prefix | OVERFLOW),
        };
        let entry = Entry { value, tagged_prefix, tail };
        if self.free == NONE {
            self.entries.push(entry);
            self.links.push(link);
        } else {
            *self.entries.get_mut(id as usize) = entry;
            self.free = std::mem::replace(self.links.get_mut(id as usize), link).next;
        }
        self.len += 1;
    }

    /// Removes a subject and returns its entry.
    pub(super) fn remove(&mut self, id: u32) -> (NameRef, SubjectState) {
        let entry = *self.entries.get(id as usize);
        let state = self.state_of(&entry);
        if entry.tagged_prefix & OVERFLOW != 0 {
            self.overflow.remove(entry.value);
        }
        let link = self.link(id);
        let at = bucket(link.hash, self.buckets.len());
        let mut before = *self.buckets.get(at);
        if before == id {
            *self.buckets.get_mut(at) = link.next;
        } else {
            while self.link(before).next != id {
                before = self.link(before).next;
            }
            self.links.get_mut(before as usize).next = link.next;
        }
        let next = std::mem::replace(&mut self.free, id);
        self.entries.get_mut(id as usize).tagged_prefix = NONE;
        self.links.get_mut(id as usize).next = next;
        self.len -= 1;
        if self.len == 0 {
            *self = Self::default();
        }
        for _ in 0..SHRINK {
            if self.len * 4 < self.buckets.len() {
                self.shrink();
            }
        }
        (entry.name_ref(), state)
    }

    /// Calls `visit` with each id in use, ascending, and its counters, until it returns false.
    pub(super) fn for_each(&self, visit: &mut dyn FnMut(u32, SubjectState) -> bool) {
        let mut ids = 0..;
        let mut used = self.entries.0.iter().flatten().zip(&mut ids).filter(|(entry, _)| !entry.is_free());
        used.all(|(entry, id)| visit(id, self.state_of(entry)));
    }

    /// Allocated bytes.
    pub(super) fn memory(&self) -> usize {
        self.entries.memory() + self.links.memory() + self.overflow.states.memory() + self.buckets.memory()
    }

    /// Adds a bucket by splitting one.
    fn grow(&mut self) {
        let new = self.buckets.len();
        self.buckets.push(NONE);
        if new == 0 {
            return;
        }
        let old = new - (1 << new.ilog2());
        let mut id = std::mem::replace(self.buckets.get_mut(old), NONE);
        while id != NONE {
            let Link { hash, next } = self.link(id);
            let head = std::mem::replace(self.buckets.get_mut(bucket(hash, new + 1)), id);
            self.links.get_mut(id as usize).next = head;
            id = next;
        }
    }

    /// Merges the last bucket back into the one that it was split from.
    fn shrink(&mut self) {
        let Some(mut id) = self.buckets.pop() else { return };
        let count = self.buckets.len();
        while id != NONE {
            let Link { hash, next } = self.link(id);
            let head = std::mem::replace(self.buckets.get_mut(bucket(hash, count)), id);
            self.links.get_mut(id as usize).next = head;
            id = next;
        }
    }
}

/// The bucket of a hash among `count`: as many low bits as select an existing bucket.
#[inline]
fn bucket(hash: u32, count: usize) -> usize {
    let bits = count.ilog2();
    let wide = hash as usize & ((2 << bits) - 1);
    if wide < count { wide } else { hash as usize & ((1 << bits) - 1) }
}

#[cfg(test)]
mod tests {
    use super::super::SubjectState;
    use super::{NONE, NameRef, PAGE, Table};

    const ONE: SubjectState = SubjectState { first: 1, last: 1, messages: 1 };

    fn name_ref(key: u32) -> NameRef {
        NameRef { prefix: key, tail: key }
    }

    /// Few bits differ, so that chains are long.
    fn hash(key: u32) -> u32 {
        key.wrapping_mul(0x9e37_79b9) >> 22
    }

    fn find(table: &Table, key: u32) -> Option<u32> {
        table.find(hash(key), |found| found.prefix == key)
    }

    #[test]
    fn every_subject_is_found_while_it_grows_and_shrinks() {
        let mut table = Table::default();
        for key in 0..5000 {
            assert_eq!(find(&table, key), None);
            let id = table.next_id();
            table.insert(name_ref(key), ONE, hash(key));
            assert_eq!(find(&table, key), Some(id));
        }
        for key in (0..5000).filter(|key| key % 8 != 0) {
            let id = find(&table, key).unwrap();
            assert_eq!(table.remove(id), (name_ref(key), ONE));
        }
        assert!(table.buckets.len() <= 4 * 625, "{} buckets", table.buckets.len());
        for key in 0..5000 {
            assert_eq!(find(&table, key).is_some(), key % 8 == 0, "{key}");
        }
        table.insert(name_ref(5001), ONE, hash(5001));
        assert_eq!(table.entries.len(), 5000, "a free id is reused");
        for key in (0..5000).filter(|key| key % 8 == 0).chain([5001]) {
            table.remove(find(&table, key).unwrap());
        }
        assert_eq!((table.len(), table.entries.len(), table.free), (0, 0, NONE));
    }

    #[test]
    fn inline_and_overflow_counters_round_trip() {
        // One message, several, and one with stale bounds.
        let kinds = [(7, 7, 1), (7, 9, 2), (7, 9, 1), (u64::MAX, u64::MAX, 1), (0, u64::MAX, u64::MAX)];
        let kinds = kinds.map(|(first, last, messages)| SubjectState { first, last, messages });
        let mut table = Table::default();
        let state = |key: u32, round: u32| kinds[(key * 31 + round) as usize % kinds.len()];
        let keys = 0..4 * PAGE as u32;
        keys.clone().for_each(|key| table.insert(name_ref(key), state(key, 0), hash(key)));
        for round in 0..10 {
            for key in keys.clone() {
                assert_eq!((table.state(key), table.name_ref(key)), (state(key, round), name_ref(key)));
                table.set_state(key, state(key, round + 1));
            }
        }
        for key in keys.clone() {
            table.set_state(key, if key == 0 { kinds[1] } else { ONE });
        }
        assert_eq!(table.overflow.used, 1, "a subject with one message needs no overflow");
        assert!(table.overflow.states.len() < keys.len(), "free slots are reused");
        table.set_state(0, ONE);
        assert_eq!(table.overflow.states.len(), 0, "a large unused list is freed");
        table.set_state(1, kinds[1]);
        assert_eq!(table.remove(1), (name_ref(1), kinds[1]));
        assert_eq!(table.overflow.used, 0);
    }
}
