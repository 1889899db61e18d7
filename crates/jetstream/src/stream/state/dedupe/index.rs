//! A hash index of a queue, in 11 to 11.5 bytes per entry. Entries are named by their position, and the oldest has zero.
//!
//! Each bucket is a chain from its newest entry to its oldest, so an entry leaves the queue without a search. The table
//! grows and shrinks by one bucket at a time (linear hashing), and never rehashes more than two chains.

use super::paged::Paged;

/// Entries are numbered consecutively, modulo 2^31. This bit marks a bucket that has one.
const USED: u32 = 1 << 31;

#[derive(Debug, Clone, Copy, Default)]
struct Link {
    hash: u32,
    /// The distance to the next older entry of the bucket, which may have left. Zero if there was none.
    back: u32,
}

#[derive(Debug, Default)]
pub(super) struct Index {
    links: Paged<Link>,
    /// The number of each bucket's newest entry.
    buckets: Paged<u32>,
    /// The number of the oldest entry.
    first: u32,
    /// The positions of the chains that are being rebuilt.
    loose: Vec<usize>,
}

impl Index {
    pub(super) fn len(&self) -> usize {
        self.links.len()
    }

    /// Gives an empty index one more of the buckets for this many entries, which then move no other. Returns false if it
    /// has them all, or is not empty.
    pub(super) fn add_bucket_for(&mut self, entries: usize) -> bool {
        let is_lacking = self.links.len() == 0 && self.buckets.len() < buckets_min(entries);
        if is_lacking {
            self.buckets.push_back(0);
        }
        is_lacking
    }

    /// The allocated bytes.
    pub(super) fn bytes(&self) -> usize {
        self.links.bytes() + self.buckets.bytes() + self.loose.capacity() * size_of::<usize>()
    }

    /// The position of the entry with this hash that `is_wanted` accepts.
    #[inline]
    pub(super) fn find(&self, hash: u32, is_wanted: impl Fn(usize) -> bool) -> Option<usize> {
        if self.links.len() == 0 {
            return None;
        }
        self.chain(self.bucket(hash)).find(|at| self.links[*at].hash == hash && is_wanted(*at))
    }

    /// Adds an entry. The one with the same key that it `replaces` keeps its position, and is no longer found.
    pub(super) fn push_back(&mut self, hash: u32, replaces: Option<usize>) {
        let count = self.buckets.len();
        if count < buckets_min(self.links.len() + 1) {
            self.buckets.push_back(0);
            self.take_chain(parent(count));
        }
        if let Some(replaced) = replaces {
            self.take_chain(self.bucket(hash));
            self.loose.retain(|at| *at != replaced);
        }
        self.link_loose();
        self.links.push_back(Link { hash, back: 0 });
        self.link(self.links.len() - 1);
    }

    /// Removes the oldest entry.
    pub(super) fn pop_front(&mut self) {
        if self.links.len() <= 1 {
            *self = Self::default();
            return;
        }
        let bucket = self.bucket(self.links[0].hash);
        if self.newest(bucket) == Some(0) {
            self.buckets[bucket] = 0;
        }
        self.links.pop_front();
        self.first = self.first.wrapping_add(1);
        let last = self.buckets.len() - 1;
        if last > self.links.len() * 7 / 8 {
            self.take_chain(last);
            self.take_chain(parent(last));
            self.buckets.pop_back();
            self.link_loose();
        }
    }

    #[inline]
    fn bucket(&self, hash: u32) -> usize {
        let bucket = hash as usize & (self.buckets.len().next_power_of_two() - 1);
        if bucket < self.buckets.len() { bucket } else { parent(bucket) }
    }

    #[inline]
    fn newest(&self, bucket: usize) -> Option<usize> {
        let number = self.buckets[bucket];
        (number != 0).then_some((number.wrapping_sub(self.first) & !USED) as usize)
    }

    #[inline]
    fn chain(&self, bucket: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(self.newest(bucket), |at| {
            at.checked_sub(self.links[*at].back as usize).filter(|older| older != at)
        })
    }

    /// Makes an entry the newest of its bucket.
    fn link(&mut self, position: usize) {
        let bucket = self.bucket(self.links[position].hash);
        self.links[position].back = self.newest(bucket).map_or(0, |older| (position - older) as u32);
        self.buckets[bucket] = self.first.wrapping_add(position as u32) | USED;
    }

    fn take_chain(&mut self, bucket: usize) {
        let mut loose = std::mem::take(&mut self.loose);
        loose.extend(self.chain(bucket));
        (self.loose, self.buckets[bucket]) = (loose, 0);
    }

    fn link_loose(&mut self) {
        self.loose.sort_unstable_by(|one, other| other.cmp(one));
        while let Some(position) = self.loose.pop() {
            self.link(position);
        }
    }
}

fn buckets_min(entries: usize) -> usize {
    (entries * 3).div_ceil(4)
}

/// The bucket that has the entries of this one while the table is too small for it.
#[inline]
fn parent(bucket: usize) -> usize {
    bucket - bucket.checked_ilog2().map_or(0, |bit| 1 << bit)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(key: usize) -> u32 {
        twox_hash::XxHash3_64::oneshot(&key.to_le_bytes()) as u32
    }

    fn longest_chain(index: &Index) -> usize {
        (0..index.buckets.len()).map(|bucket| index.chain(bucket).count()).max().unwrap()
    }

    #[test]
    fn an_operation_changes_one_bucket_and_chains_stay_short_while_numbers_wrap() {
        for first in [USED - 3000, u32::MAX - 3000] {
            let (mut index, mut keys) = (Index { first, ..Index::default() }, 0..0);
            for (pushed, popped) in [(5000, 4000), (9000, 9990)] {
                for step in 0..pushed + popped {
                    let before = index.buckets.len();
                    if step < pushed {
                        index.push_back(hash(keys.end), None);
                        keys.end += 1;
                    } else {
                        index.pop_front();
                        keys.start += 1;
                    }
                    assert!(index.buckets.len().abs_diff(before) <= 1);
                }
                for key in 0..keys.end {
                    let found = index.find(hash(key), |at| keys.start + at == key);
                    assert_eq!(found, key.checked_sub(keys.start));
                }
                assert!(longest_chain(&index) < 12 && index.buckets.len() <= keys.len());
            }
        }
    }

    #[test]
    fn a_key_that_repeats_makes_no_long_chain() {
        let mut index = Index::default();
        for position in 0..1000_usize {
            let replaced = index.find(7, |_| true);
            assert_eq!(replaced, position.checked_sub(1));
            index.push_back(7, replaced);
        }
        assert_eq!(longest_chain(&index), 1);
    }
}
