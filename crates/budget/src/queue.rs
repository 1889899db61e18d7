//! A queue that is charged for its items.

use std::collections::VecDeque;

use crate::{Counter, Permit};

/// Items with their sizes. An empty queue holds no memory, and its first item chooses the counters.
#[derive(Debug)]
pub struct Queue<T, const N: usize = 2> {
    items: VecDeque<(T, usize)>,
    permit: Option<Permit<N>>,
}

impl<T, const N: usize> Default for Queue<T, N> {
    fn default() -> Self {
        Self { items: VecDeque::new(), permit: None }
    }
}

impl<T, const N: usize> Queue<T, N> {
    /// Whether it has no items.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The number of items.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// The charged bytes.
    pub fn bytes(&self) -> usize {
        self.permit.as_ref().map_or(0, |permit| permit.get() as usize)
    }

    /// The items, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.items.iter().map(|(item, _)| item)
    }

    /// Appends an item that takes `bytes`, whatever the limit.
    pub fn push_back(&mut self, item: T, bytes: usize, counters: [&Counter; N]) {
        self.permit.get_or_insert_with(|| Permit::new(counters, 0)).add(bytes);
        self.items.push_back((item, bytes));
    }

    /// Like [`Self::push_back`], but the item goes first.
    pub fn push_front(&mut self, item: T, bytes: usize, counters: [&Counter; N]) {
        self.push_back(item, bytes, counters);
        self.items.rotate_right(1);
    }

    /// Takes the first item.
    #[inline]
    pub fn pop_front(&mut self) -> Option<T> {
        let (item, bytes) = self.items.pop_front()?;
        self.shrink_to(self.bytes() - bytes);
        Some(item)
    }

    /// Drops the items for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        self.items.retain_mut(|(item, _)| keep(item));
        self.shrink_to(self.items.iter().map(|(_, bytes)| bytes).sum());
    }

    /// Moves the charge to other counters.
    pub fn transfer(&mut self, counters: [&Counter; N]) {
        self.permit = self.permit.take().map(|permit| Permit::new(counters, permit.get()));
    }

    fn shrink_to(&mut self, bytes: usize) {
        match &self.permit {
            Some(permit) if !self.items.is_empty() => permit.set(bytes as u64),
            _ => *self = Self::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_follow_the_items() {
        let ([first, second], mut queue) = (<[Counter; 2]>::default(), Queue::default());
        queue.push_back('b', 20, [&first]);
        queue.push_back('c', 300, [&first]);
        queue.push_front('a', 1, [&first]);
        assert_eq!((String::from_iter(queue.iter()), first.get()), ("abc".to_owned(), 321));
        assert_eq!((queue.pop_front(), first.get()), (Some('a'), 320));
        queue.transfer([&second]);
        queue.retain(|item| *item == 'c');
        assert_eq!((first.get(), second.get(), queue.bytes()), (0, 300, 300));
        drop(queue);
        assert_eq!(second.get(), 0);
    }
}
