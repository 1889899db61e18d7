//! A queue with random access that grows and shrinks by small pages, so it never copies or doubles all its entries.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

const PAGE_ENTRIES: usize = 1024;

/// No page is empty, and all but the first and the last are full.
#[derive(Debug, Default)]
pub(super) struct Paged<T> {
    pages: VecDeque<VecDeque<T>>,
    len: usize,
}

impl<T> Paged<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The allocated bytes.
    pub(super) fn bytes(&self) -> usize {
        let first = self.pages.front().map_or(0, VecDeque::capacity);
        let last = self.pages.back().filter(|_| self.pages.len() > 1).map_or(0, VecDeque::capacity);
        let entries = first + self.pages.len().saturating_sub(2) * PAGE_ENTRIES + last;
        entries * size_of::<T>() + self.pages.capacity() * size_of::<VecDeque<T>>()
    }

    pub(super) fn push_back(&mut self, entry: T) {
        match self.pages.back_mut().filter(|page| page.len() < PAGE_ENTRIES) {
            Some(page) => page.push_back(entry),
            None => self.pages.push_back(VecDeque::from([entry])),
        }
        self.len += 1;
    }

    pub(super) fn pop_front(&mut self) -> Option<T> {
        self.pop(0, VecDeque::pop_front)
    }

    pub(super) fn pop_back(&mut self) -> Option<T> {
        self.pop(self.pages.len().checked_sub(1)?, VecDeque::pop_back)
    }

    fn pop(&mut self, number: usize, take: impl FnOnce(&mut VecDeque<T>) -> Option<T>) -> Option<T> {
        let page = self.pages.get_mut(number)?;
        let entry = take(page);
        self.len -= 1;
        if page.is_empty() {
            self.pages.remove(number);
            shrink(&mut self.pages);
        } else {
            shrink(page);
        }
        entry
    }

    /// The page of a position, and the position in that page.
    #[inline]
    fn locate(&self, position: usize) -> (usize, usize) {
        match position.checked_sub(self.pages[0].len()) {
            Some(later) => (1 + later / PAGE_ENTRIES, later % PAGE_ENTRIES),
            None => (0, position),
        }
    }
}

/// Halves a queue that is mostly unused.
pub(super) fn shrink<T>(queue: &mut VecDeque<T>) {
    if queue.len() < queue.capacity() / 4 {
        queue.shrink_to(queue.capacity() / 2);
    }
}

impl<T> Index<usize> for Paged<T> {
    type Output = T;

    #[inline]
    fn index(&self, position: usize) -> &T {
        let (page, at) = self.locate(position);
        &self.pages[page][at]
    }
}

impl<T> IndexMut<usize> for Paged<T> {
    #[inline]
    fn index_mut(&mut self, position: usize) -> &mut T {
        let (page, at) = self.locate(position);
        &mut self.pages[page][at]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_behaves_like_one_queue_and_knows_its_size() {
        let (mut paged, mut model) = (Paged::default(), VecDeque::new());
        for (pushed, from_front, from_back) in [(5000, 1500, 700), (300, 2900, 0), (3000, 10, 3190)] {
            for entry in 0..pushed {
                paged.push_back(entry);
                model.push_back(entry);
            }
            (0..from_front).for_each(|_| assert_eq!(paged.pop_front(), model.pop_front()));
            (0..from_back).for_each(|_| assert_eq!(paged.pop_back(), model.pop_back()));
            assert!((0..paged.len()).map(|at| paged[at]).eq(model.iter().copied()));
            let entries: usize = paged.pages.iter().map(VecDeque::capacity).sum();
            let pages = paged.pages.capacity() * size_of::<VecDeque<u32>>();
            assert_eq!(paged.bytes(), entries * size_of::<u32>() + pages);
        }
        assert_eq!((paged.pop_front(), paged.pop_back()), (None::<u32>, None));
    }
}
