//! The blocks of a stream in sequence order, with a tree of their [summaries](Summary).
//!
//! A terabyte is 120,000 blocks, so no recurring operation may visit them all. It asks for the summary of a range, or
//! searches for the blocks whose summary has some property. Both take logarithmic time.
//!
//! Each leaf of the tree stands for a fixed range of sequences, so removing a block does not move the others to
//! another leaf. Any mutable access to a block clears the summaries above it, and the next question computes them again.
//! A node that has a summary has no cleared node below it.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Index, IndexMut, Range};

use super::block::{Block, Coverage};
use super::summary::Summary;
use crate::Timestamp;
use crate::stream::work;

/// The blocks that a new leaf takes.
const LEAF_BLOCKS: usize = if cfg!(test) { 4 } else { 16 };

#[derive(Debug)]
pub(crate) struct BlockList {
    /// Boxed, so that a removal from the middle moves only pointers.
    blocks: VecDeque<Box<Block>>,
    block_bytes: u32,
    /// The first sequence of each block, by its number.
    bases: BTreeMap<u64, u64>,
    /// The number of blocks in each run, by its id.
    members: BTreeMap<u64, usize>,
    /// The sequence at which each leaf in use begins. A block belongs to the leaf that has its first sequence.
    starts: Vec<u64>,
    /// A complete binary tree. The root is node 1, node `n` has the children `2n` and `2n + 1`, and the second half are leaves.
    summaries: Vec<Cell<Option<Summary>>>,
}

/// A node of the tree, with the leaves and blocks below it.
struct Node {
    id: usize,
    leaves: Range<usize>,
    positions: Range<usize>,
}

/// The end of a range at which a search begins.
#[derive(Debug, Clone, Copy)]
pub(crate) enum End {
    First,
    Last,
}

impl End {
    pub(crate) fn take<T>(self, mut items: impl DoubleEndedIterator<Item = T>) -> Option<T> {
        match self {
            Self::First => items.next(),
            Self::Last => items.next_back(),
        }
    }
}

impl BlockList {
    pub(super) fn new(block_bytes: u32) -> Self {
        let (blocks, bases, members, starts, summaries) = Default::default();
        let mut list = Self { blocks, block_bytes, bases, members, starts, summaries };
        list.rebuild();
        list
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.blocks.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    #[inline]
    pub(crate) fn get(&self, at: usize) -> Option<&Block> {
        (at < self.len()).then(|| &self[at])
    }

    pub(crate) fn front(&self) -> Option<&Block> {
        self.get(0)
    }

    #[inline]
    pub(crate) fn back(&self) -> Option<&Block> {
        self.get(self.len().checked_sub(1)?)
    }

    #[inline]
    pub(crate) fn back_mut(&mut self) -> Option<&mut Block> {
        let at = self.len().checked_sub(1)?;
        Some(&mut self[at])
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Block> {
        (0..self.len()).map(|at| &self[at])
    }

    /// The number of blocks that begin at or before a sequence.
    #[inline]
    pub(crate) fn count_up_to(&self, sequence: u64) -> usize {
        if self.blocks.back().is_none_or(|last| last.meta.base <= sequence) {
            return self.len();
        }
        self.blocks.partition_point(|block| block.meta.base <= sequence)
    }

    /// The position of the block with this number.
    pub(crate) fn position_of(&self, number: u64) -> Option<usize> {
        self.bases.get(&number).map(|base| self.count_up_to(*base) - 1)
    }

    /// Adds a block, which must not overlap another.
    pub(crate) fn insert(&mut self, block: Block) {
        let (base, at) = (block.meta.base, self.count_up_to(block.meta.base));
        let begins_leaf =
            at == self.len() && at >= LEAF_BLOCKS && self.leaf_of(at - LEAF_BLOCKS) == self.starts.len() - 1;
        self.bases.insert(block.meta.number, base);
        self.add_member(&block.coverage);
        self.blocks.insert(at, Box::new(block));
        if begins_leaf {
            self.starts.push(base);
        }
        if self.starts.len() > self.summaries.len() / 2 { self.rebuild() } else { self.clear_summaries(at) }
    }

    pub(super) fn remove(&mut self, at: usize) -> Block {
        self.clear_summaries(at);
        let Some(block) = self.blocks.remove(at) else { unreachable!("no block at position {at}") };
        self.bases.remove(&block.meta.number);
        self.remove_member(&block.coverage);
        if self.is_empty() {
            // The sequences may be rewound.
            self.rebuild();
        }
        *block
    }

    /// The only way to change the coverage of a block in the list.
    pub(crate) fn set_coverage(&mut self, at: usize, coverage: Coverage) {
        self.add_member(&coverage);
        let old = std::mem::replace(&mut self[at].coverage, coverage);
        self.remove_member(&old);
    }

    /// The only way to change [`Block::aging_from`] without mutable access.
    pub(crate) fn set_aging_from(&self, at: usize, time: Timestamp) {
        self[at].aging_from.set(time);
        self.clear_summaries(at);
    }

    /// The number of blocks in the run with this id.
    pub(crate) fn members(&self, run: u64) -> usize {
        self.members.get(&run).copied().unwrap_or(0)
    }

    fn add_member(&mut self, coverage: &Coverage) {
        if let Some(member) = coverage.member() {
            *self.members.entry(member.run.id).or_default() += 1;
        }
    }

    fn remove_member(&mut self, coverage: &Coverage) {
        let Some(id) = coverage.member().map(|member| member.run.id) else { return };
        match self.members(id) - 1 {
            0 => self.members.remove(&id),
            rest => self.members.insert(id, rest),
        };
    }

    /// The summary of all blocks.
    pub(crate) fn total(&self) -> Summary {
        self.summary_of(&self.root())
    }

    /// The summary of the blocks at some positions.
    pub(crate) fn summary(&self, positions: Range<usize>) -> Summary {
        self.summary_below(&self.root(), &positions)
    }

    /// The first or last of some positions whose block passes a test. The summary of several blocks has to pass it
    /// if that of one of them does.
    pub(crate) fn find(
        &self,
        positions: Range<usize>,
        end: End,
        test: impl Fn(&Summary) -> bool,
    ) -> Option<usize> {
        self.find_below(&self.root(), &positions, end, &test)
    }

    /// The positions of all blocks that pass such a test, ascending.
    pub(crate) fn find_all(&self, test: impl Fn(&Summary) -> bool) -> impl Iterator<Item = usize> {
        let mut rest = 0..self.len();
        std::iter::from_fn(move || {
            self.find(rest.clone(), End::First, &test).inspect(|at| rest.start = at + 1)
        })
    }

    fn summary_below(&self, node: &Node, positions: &Range<usize>) -> Summary {
        let common = node.common(positions);
        if common.is_empty() {
            Summary::EMPTY
        } else if common == node.positions {
            self.summary_of(node)
        } else if let Some([left, right]) = self.children(node) {
            self.summary_below(&left, positions).join(self.summary_below(&right, positions))
        } else {
            self.summarize(common)
        }
    }

    fn find_below(
        &self,
        node: &Node,
        positions: &Range<usize>,
        end: End,
        test: &dyn Fn(&Summary) -> bool,
    ) -> Option<usize> {
        let common = node.common(positions);
        if common.is_empty() || !test(&self.summary_of(node)) {
            return None;
        }
        match self.children(node) {
            Some(both) => {
                end.take(both.iter().filter_map(|child| self.find_below(child, positions, end, test)))
            }
            None => end.take(common.filter(|at| test(&self.summarize(*at..*at + 1)))),
        }
    }

    fn summary_of(&self, node: &Node) -> Summary {
        work::visit_block();
        let summary = self.summaries[node.id].get().unwrap_or_else(|| match self.children(node) {
            Some([left, right]) => self.summary_of(&left).join(self.summary_of(&right)),
            None => self.summarize(node.positions.clone()),
        });
        self.summaries[node.id].set(Some(summary));
        summary
    }

    /// Visits each block.
    fn summarize(&self, positions: Range<usize>) -> Summary {
        let each = positions.map(|at| Summary::of(&self[at], self.get(at + 1), self.block_bytes));
        each.fold(Summary::EMPTY, Summary::join)
    }

    fn root(&self) -> Node {
        Node { id: 1, leaves: 0..self.summaries.len() / 2, positions: 0..self.len() }
    }

    /// `None` for a leaf.
    fn children(&self, Node { id, leaves, positions }: &Node) -> Option<[Node; 2]> {
        if leaves.len() == 1 {
            return None;
        }
        let middle = leaves.start + leaves.len() / 2;
        let split = self.starts.get(middle).map_or(positions.end, |start| self.count_up_to(start - 1));
        Some([
            Node { id: 2 * id, leaves: leaves.start..middle, positions: positions.start..split },
            Node { id: 2 * id + 1, leaves: middle..leaves.end, positions: split..positions.end },
        ])
    }

    #[inline]
    fn leaf_of(&self, at: usize) -> usize {
        let (base, last) = (self.blocks[at].meta.base, self.starts.len() - 1);
        if self.starts[last] <= base { last } else { self.starts.partition_point(|start| *start <= base) - 1 }
    }

    /// Clears the summaries that depend on a block: its own, and that of the block before it.
    #[inline]
    fn clear_summaries(&self, at: usize) {
        for at in [at.saturating_sub(1), at] {
            let mut id = self.summaries.len() / 2 + self.leaf_of(at);
            // Node 0 never has a summary.
            while self.summaries[id].take().is_some() {
                id /= 2;
            }
        }
    }

    /// Divides the blocks among new leaves, and leaves room for at least half as many again.
    fn rebuild(&mut self) {
        let later = self.blocks.iter().step_by(LEAF_BLOCKS).skip(1).map(|block| block.meta.base);
        self.starts = std::iter::once(0).chain(later).collect();
        let leaves = (self.starts.len() * 3 / 2).next_power_of_two();
        self.summaries = vec![Cell::new(None); 2 * leaves];
    }

    /// Asserts that the tree and the tables agree with the blocks.
    pub(crate) fn check(&self) {
        let mut members = BTreeMap::new();
        for (at, block) in self.iter().enumerate() {
            assert_eq!(self.position_of(block.meta.number), Some(at));
            if let Some(member) = block.coverage.member() {
                assert!(block.is(&member.run.blocks[member.place as usize]));
                *members.entry(member.run.id).or_default() += 1;
            }
        }
        assert_eq!((self.bases.len(), &self.members), (self.len(), &members));
        let len = self.len();
        for positions in [0..len, len / 3..len, len / 5..len / 2] {
            assert_eq!(self.summary(positions.clone()), self.summarize(positions));
        }
    }
}

impl Index<usize> for BlockList {
    type Output = Block;

    #[inline]
    fn index(&self, at: usize) -> &Block {
        work::visit_block();
        &self.blocks[at]
    }
}

impl IndexMut<usize> for BlockList {
    /// The caller must not change the block's number or first sequence.
    #[inline]
    fn index_mut(&mut self, at: usize) -> &mut Block {
        work::visit_block();
        self.clear_summaries(at);
        &mut self.blocks[at]
    }
}

impl Node {
    fn common(&self, positions: &Range<usize>) -> Range<usize> {
        self.positions.start.max(positions.start)..self.positions.end.min(positions.end)
    }
}
