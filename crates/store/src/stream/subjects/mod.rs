//! The subject index: a hash table from each subject to its counters, and a sorted list for filters.
//!
//! A lookup takes about three memory reads. A subject costs about 50 bytes plus its name: an entry of 16, a
//! hash link of 8, a bucket of 4, 12 in the sorted list plus spare capacity, and the name's header. It costs
//! 24 more while it has several messages. Adjacent subjects share their common prefix.
//!
//! The index knows no messages. When one is removed, the store updates the subject's `first` and `last`, or
//! marks them as [stale].

mod keys;
mod order;
mod range;
mod select;
mod signature;
pub(super) mod stale;
mod table;
mod tails;

use std::hash::BuildHasher;

use hashbrown::DefaultHashBuilder;

use self::keys::{Name, Names};
use self::order::{Order, Position};
use self::signature::TokenCounts;
use self::table::{MAX_PREFIXES, NameRef, Table};
use self::tails::{Tails, for_each_record};
use super::SubjectState;

/// A new prefix must be this many bytes longer than the best existing one.
const PREFIX_GAIN_MIN: usize = 8;
/// The subject this many positions away must have it too, so that enough subjects share it.
const PREFIX_DISTANCE: usize = 8;

/// A smaller index fits in the CPU caches.
const PREFETCH_SUBJECTS_MIN: usize = 4096;

/// Memory per subject outside the table's entries: its bucket, its slot in the sorted list and its name's
/// header.
const SUBJECT_BYTES: usize = 27;

/// A prefix that several subjects share.
#[derive(Debug, Default)]
struct Prefix {
    bytes: Box<[u8]>,
    users: u32,
}

/// Resolves ids to names while the sorted list is borrowed mutably.
struct NameResolver<'a> {
    table: &'a Table,
    tails: &'a Tails,
    prefixes: &'a [Prefix],
}

impl Names for NameResolver<'_> {
    #[inline]
    fn name(&self, id: SubjectId) -> Name<'_> {
        name_of(self.table.name_ref(id), self.tails, self.prefixes)
    }
}

#[inline]
fn name_of<'a>(name_ref: NameRef, tails: &'a Tails, prefixes: &'a [Prefix]) -> Name<'a> {
    Name { prefix: &prefixes[name_ref.prefix as usize].bytes, tail: tails.get(name_ref.tail) }
}

/// A small integer that identifies a subject. It is stable while the subject is in the index, and reused
/// afterwards.
pub type SubjectId = u32;

/// Subjects with their counters.
#[derive(Debug, Default)]
pub struct SubjectIndex {
    hasher: DefaultHashBuilder,
    table: Table,
    order: Order,
    token_counts: TokenCounts,
    tails: Tails,
    /// By number. Prefix 0 is the empty one.
    prefixes: Vec<Prefix>,
    free_prefixes: Vec<u32>,
    /// Total length of all subjects.
    literal_bytes: usize,
    /// The same with each shared prefix counted once.
    stored_bytes: usize,
}

impl SubjectIndex {
    /// An empty index.
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of subjects.
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Whether there are no subjects.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The id of a literal subject.
    #[inline]
    pub fn id(&self, literal: &[u8]) -> Option<SubjectId> {
        self.find(self.hash(literal), literal)
    }

    /// The id of a literal subject if it is `id + 1`, which is usual for subjects that were added in order.
    /// Cheaper than [`Self::id`], but `None` does not mean that the subject is absent.
    #[inline]
    pub fn id_after(&self, id: SubjectId, literal: &[u8]) -> Option<SubjectId> {
        let next = id + 1;
        self.table
            .is_used(next)
            .then_some(next)
            .filter(|next| self.has_name(self.table.name_ref(*next), literal))
    }

    /// The counters of a literal subject.
    #[inline]
    pub fn get(&self, literal: &[u8]) -> Option<SubjectState> {
        self.id(literal).map(|id| self.table.state(id))
    }

    /// The counters of a subject. The id must be in use.
    #[inline]
    pub fn state(&self, id: SubjectId) -> SubjectState {
        self.table.state(id)
    }

    /// The counters of a subject, if the id is in use.
    #[inline]
    pub(crate) fn find_state(&self, id: SubjectId) -> Option<SubjectState> {
        self.table.is_used(id).then(|| self.table.state(id))
    }

    /// Copies the name of a subject into `buffer`. The id must be in use.
    #[inline]
    pub(crate) fn read_name<'a>(&self, id: SubjectId, buffer: &'a mut Vec<u8>) -> &'a [u8] {
        buffer.clear();
        self.name(id).append_to(buffer);
        buffer
    }

    /// Sets the counters of a subject. The id must be in use.
    #[inline]
    pub fn set_state(&mut self, id: SubjectId, state: SubjectState) {
        self.table.set_state(id, state);
    }

    /// Calls `visit` with each subject, in any order, until it returns false. Faster than a sorted traversal.
    pub fn for_each_unordered(&self, visit: &mut dyn FnMut(SubjectId, SubjectState) -> bool) {
        self.table.for_each(visit);
    }

    /// Appends the name of a subject to `to`. The id must be in use.
    pub fn append_bytes(&self, id: SubjectId, to: &mut Vec<u8>) {
        self.name(id).append_to(to);
    }

    /// Counts a subject's newest message. Returns the id, and the previous counters if the subject existed.
    #[inline]
    pub fn append(&mut self, literal: &[u8], sequence: u64) -> (SubjectId, Option<SubjectState>) {
        let hash = self.hash(literal);
        let Some(id) = self.find(hash, literal) else {
            let state = SubjectState { first: sequence, last: sequence, messages: 1 };
            return (self.insert(hash, literal, state), None);
        };
        let before = self.table.state(id);
        let after = SubjectState { last: sequence, messages: before.messages + 1, ..before };
        self.table.set_state(id, after);
        (id, Some(before))
    }

    /// Loads the memory that looking up or adding these subjects will need, so that the cache misses overlap.
    /// Useful for batches of some tens.
    pub fn prefetch<'a>(&self, literals: impl Iterator<Item = &'a [u8]>) {
        if self.len() < PREFETCH_SUBJECTS_MIN {
            return;
        }
        let mut new = 0;
        let found = literals.fold(0, |sum, literal| {
            let Some(id) = self.table.prefetch(self.hash(literal)) else {
                new += 1;
                return sum;
            };
            let tail = self.tails.prefetch(self.table.name_ref(id).tail);
            sum ^ u64::from(tail) ^ self.table.state(id).messages
        });
        std::hint::black_box((found, self.table.prefetch_growth(new)));
    }

    /// Adds a subject if it sorts after all others, and returns its id. Cheaper than [`Self::set`].
    pub fn push(&mut self, literal: &[u8], state: SubjectState) -> Option<SubjectId> {
        let is_last = self.order.last().is_none_or(|last| self.name(last).compare(literal).is_lt());
        is_last.then(|| self.insert_at(self.order.end(), self.hash(literal), literal, state))
    }

    /// Sets the counters of a subject, adding it if necessary. Fastest if new subjects come in byte order.
    pub fn set(&mut self, literal: &[u8], state: SubjectState) -> SubjectId {
        let hash = self.hash(literal);
        match self.find(hash, literal) {
            Some(id) => {
                self.table.set_state(id, state);
                id
            }
            None => self.insert(hash, literal, state),
        }
    }

    /// Removes a literal subject and returns its counters.
    pub fn remove(&mut self, literal: &[u8]) -> Option<SubjectState> {
        let id = self.id(literal)?;
        Some(self.remove_known(id, literal))
    }

    /// Removes a subject and returns its counters. The id must be in use.
    pub fn remove_id(&mut self, id: SubjectId) -> SubjectState {
        let mut literal = Vec::new();
        self.append_bytes(id, &mut literal);
        self.remove_known(id, &literal)
    }

    /// Removes a subject whose id and name are both known, and returns its counters.
    pub fn remove_known(&mut self, id: SubjectId, literal: &[u8]) -> SubjectState {
        let names = NameResolver { table: &self.table, tails: &self.tails, prefixes: &self.prefixes };
        if let Ok(position) = self.order.find(literal, &names) {
            self.order.remove(position, &names);
        }
        let (name_ref, state) = self.table.remove(id);
        self.literal_bytes -= literal.len();
        self.stored_bytes -= self.tails.get(name_ref.tail).len();
        self.tails.release(name_ref.tail);
        self.release_prefix(name_ref.prefix);
        self.compact_tails();
        state
    }

    #[inline]
    fn hash(&self, literal: &[u8]) -> u32 {
        let hash = self.hasher.hash_one(literal);
        (hash ^ (hash >> 32)) as u32
    }

    #[inline]
    fn find(&self, hash: u32, literal: &[u8]) -> Option<SubjectId> {
        self.table.find(hash, |name_ref| self.has_name(name_ref, literal))
    }

    #[inline]
    fn has_name(&self, name_ref: NameRef, literal: &[u8]) -> bool {
        let tail = literal.strip_prefix(&*self.prefixes[name_ref.prefix as usize].bytes);
        tail.is_some_and(|tail| tail == self.tails.get(name_ref.tail))
    }

    #[inline]
    fn name(&self, id: SubjectId) -> Name<'_> {
        name_of(self.table.name_ref(id), &self.tails, &self.prefixes)
    }

    /// The position at which a literal is or would be inserted.
    fn seek(&self, literal: &[u8]) -> Position {
        let names = NameResolver { table: &self.table, tails: &self.tails, prefixes: &self.prefixes };
        match self.order.find(literal, &names) {
            Ok(position) | Err(position) => position,
        }
    }

    fn insert(&mut self, hash: u32, literal: &[u8], state: SubjectState) -> SubjectId {
        self.insert_at(self.seek(literal), hash, literal, state)
    }

    /// Adds a subject at a known position.
    fn insert_at(&mut self, position: Position, hash: u32, literal: &[u8], state: SubjectState) -> SubjectId {
        let prefix = self.choose_prefix(position, literal);
        let id = self.table.next_id();
        let start = self.prefixes[prefix as usize].bytes.len();
        self.prefixes[prefix as usize].users += 1;
        self.literal_bytes += literal.len();
        self.stored_bytes += literal.len() - start;
        let tail = self.tails.store(id, &literal[start..]);
        self.table.insert(NameRef { prefix, tail }, state, hash);
        let names = NameResolver { table: &self.table, tails: &self.tails, prefixes: &self.prefixes };
        let signature = signature::of(literal);
        self.token_counts.insert(signature);
        self.order.insert(position, id, literal, signature, &names);
        self.compact_tails();
        id
    }

    /// Finds or creates the prefix that a new subject shares with its neighbours.
    fn choose_prefix(&mut self, position: Position, literal: &[u8]) -> u32 {
        if self.prefixes.is_empty() {
            self.prefixes.push(Prefix::default());
        }
        let (mut best, mut taken) = (0, 0);
        let neighbours = [self.order.before(position), self.order.at(position)];
        for id in neighbours.into_iter().flatten() {
            let number = self.table.name_ref(id).prefix;
            let prefix = &*self.prefixes[number as usize].bytes;
            if prefix.len() > taken && literal.starts_with(prefix) {
                (best, taken) = (number, prefix.len());
            }
        }
        let further = self.order.at_distance(position, PREFIX_DISTANCE);
        let shared = further.into_iter().flatten().map(|id| self.shared_tokens(id, literal)).max();
        let shared = shared.unwrap_or(0);
        if shared < taken + PREFIX_GAIN_MIN {
            return best;
        }
        let prefix = Prefix { bytes: literal[..shared].into(), users: 0 };
        self.stored_bytes += shared;
        if let Some(number) = self.free_prefixes.pop() {
            self.prefixes[number as usize] = prefix;
            return number;
        }
        assert!(self.prefixes.len() < MAX_PREFIXES as usize, "{MAX_PREFIXES} prefixes in one stream");
        self.prefixes.push(prefix);
        (self.prefixes.len() - 1) as u32
    }

    /// The length of the whole tokens, with separators, that a subject and a literal have in common at the
    /// start.
    fn shared_tokens(&self, id: SubjectId, literal: &[u8]) -> usize {
        let same = self.name(id).shared(literal);
        literal[..same].iter().rposition(|byte| *byte == b'.').map_or(0, |at| at + 1)
    }

    fn release_prefix(&mut self, number: u32) {
        let prefix = &mut self.prefixes[number as usize];
        prefix.users -= 1;
        if prefix.users == 0 && number != 0 {
            self.stored_bytes -= std::mem::take(&mut prefix.bytes).len();
            self.free_prefixes.push(number);
        }
    }

    /// Total length of all subjects.
    pub fn literal_bytes(&self) -> u64 {
        self.literal_bytes as u64
    }

    /// An estimate of [`Self::memory`] in constant time, without the fixed cost of a small index.
    pub fn estimated_memory(&self) -> u64 {
        (self.table.record_bytes() + self.len() * SUBJECT_BYTES + self.stored_bytes) as u64
    }

    /// Allocated bytes.
    pub fn memory(&self) -> usize {
        let prefixes =
            self.prefixes.capacity() * size_of::<Prefix>() + self.free_prefixes.capacity() * size_of::<u32>();
        let shared: usize = self.prefixes.iter().map(|prefix| prefix.bytes.len()).sum();
        self.table.memory() + self.order.memory() + self.tails.memory() + prefixes + shared
    }

    fn compact_tails(&mut self) {
        while let Some(old) = self.tails.take_sparse() {
            for_each_record(&old, |owner, tail| {
                self.table.set_tail(owner, self.tails.store(owner, tail));
            });
        }
    }
}

#[cfg(test)]
mod tests;
