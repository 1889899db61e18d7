//! Subject ids in byte order, as a B-tree of three levels: the root, groups and leaves. A search reads few
//! names.

use super::keys::{Keys, Names};

/// A leaf with this many subjects is split, and so is a group with this many leaves.
const NODE_CAPACITY: usize = 128;
/// A node this short is merged with a neighbour if together they fill at most three quarters of a node.
const MERGE_LEN: usize = NODE_CAPACITY / 4;

/// A position in the order. The one after a leaf's last subject is equivalent to the start of the next leaf.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    group: usize,
    leaf: usize,
    slot: usize,
}

impl Position {
    pub(super) fn is_in_leaf_of(self, other: Self) -> bool {
        (self.group, self.leaf) == (other.group, other.leaf)
    }
}

/// Adjacent subjects of one leaf.
#[derive(Debug, Clone, Copy)]
pub(super) struct Slice<'a> {
    pub ids: &'a [u32],
    pub signatures: &'a [u32],
    /// The start of the next leaf.
    pub next: Position,
}

impl Slice<'_> {
    /// The subjects whose bits are set.
    #[inline]
    pub(super) fn pick(self, mut bits: u128) -> impl Iterator<Item = u32> {
        std::iter::from_fn(move || {
            let id = *self.ids.get(bits.trailing_zeros() as usize)?;
            bits &= bits - 1;
            Some(id)
        })
    }
}

/// Adjacent subjects with the [signature](super::signature) of each.
#[derive(Debug)]
struct Leaf {
    keys: Keys,
    signatures: Vec<u32>,
}

impl Leaf {
    fn len(&self) -> usize {
        self.keys.len()
    }

    fn ids(&self) -> &[u32] {
        self.keys.ids()
    }

    fn insert(&mut self, slot: usize, id: u32, literal: &[u8], signature: u32) {
        self.keys.insert(slot, id, literal);
        self.signatures.reserve_exact(self.keys.capacity() - self.signatures.len());
        self.signatures.insert(slot, signature);
    }

    fn remove(&mut self, slot: usize) {
        self.keys.remove(slot);
        self.signatures.remove(slot);
    }

    fn split_off(&mut self, slot: usize, names: &impl Names) -> Self {
        let mut keys = self.keys.split_off(slot);
        self.keys.extend_prefix(names);
        keys.extend_prefix(names);
        let mut signatures = Vec::with_capacity(keys.capacity());
        signatures.extend(self.signatures.drain(slot..));
        self.signatures.shrink_to(self.keys.capacity());
        Self { keys, signatures }
    }

    fn join(&mut self, mut upper: Self) {
        self.keys.join(upper.keys);
        self.signatures.append(&mut upper.signatures);
    }

    fn memory(&self) -> usize {
        self.keys.memory() + self.signatures.capacity() * size_of::<u32>()
    }
}

/// Adjacent leaves.
#[derive(Debug)]
struct Group {
    /// The first subject of each leaf.
    firsts: Keys,
    leaves: Vec<Leaf>,
}

/// The root. Groups and leaves are never empty.
#[derive(Debug, Default)]
pub(super) struct Order {
    /// The first subject of each group.
    firsts: Keys,
    groups: Vec<Group>,
}

/// The child that would contain a literal, given the first subject of each child.
fn child_of(firsts: &Keys, literal: &[u8], names: &impl Names) -> usize {
    match firsts.find(literal, names) {
        Ok(at) => at,
        Err(after) => after.saturating_sub(1),
    }
}

impl Order {
    /// The position of a literal, or where it would be inserted.
    pub(super) fn find(&self, literal: &[u8], names: &impl Names) -> Result<Position, Position> {
        let group = child_of(&self.firsts, literal, names);
        let Some(found) = self.groups.get(group) else { return Err(Position::default()) };
        let leaf = child_of(&found.firsts, literal, names);
        let position = |slot| Position { group, leaf, slot };
        found.leaves[leaf].keys.find(literal, names).map(position).map_err(position)
    }

    /// The subjects from `position` up to but excluding `end`, leaf by leaf. No slice is empty.
    #[inline]
    pub(super) fn slices(&self, mut position: Position, end: Position) -> impl Iterator<Item = Slice<'_>> {
        let slices = std::iter::from_fn(move || {
            let Position { group, leaf, slot } = position;
            let leaves = &self.groups.get(group).filter(|_| position < end)?.leaves;
            let slots = slot..if position.is_in_leaf_of(end) { end.slot } else { leaves[leaf].len() };
            position = if leaf + 1 < leaves.len() {
                Position { group, leaf: leaf + 1, slot: 0 }
            } else {
                Position { group: group + 1, leaf: 0, slot: 0 }
            };
            let (ids, signatures) = (&leaves[leaf].ids()[slots.clone()], &leaves[leaf].signatures[slots]);
            Some(Slice { ids, signatures, next: position })
        });
        slices.filter(|slice| !slice.ids.is_empty())
    }

    /// The position after the last subject.
    pub(super) fn end(&self) -> Position {
        let Some(last) = self.groups.last() else { return Position::default() };
        let (group, leaf) = (self.groups.len() - 1, last.leaves.len() - 1);
        Position { group, leaf, slot: last.leaves[leaf].len() }
    }

    /// The subject at a position.
    pub(super) fn at(&self, position: Position) -> Option<u32> {
        self.slices(position, self.end()).next().map(|slice| slice.ids[0])
    }

    /// The subject before a position.
    pub(super) fn before(&self, position: Position) -> Option<u32> {
        let Position { group, leaf, slot } = position;
        let ids = match (slot.checked_sub(1), leaf.checked_sub(1)) {
            (Some(slot), _) => return self.groups.get(group)?.leaves[leaf].ids().get(slot).copied(),
            (None, Some(leaf)) => self.groups.get(group)?.leaves[leaf].ids(),
            (None, None) => self.groups.get(group.checked_sub(1)?)?.leaves.last()?.ids(),
        };
        ids.last().copied()
    }

    /// The subjects `distance` before and after a position, if they are in the same leaf.
    pub(super) fn at_distance(&self, position: Position, distance: usize) -> [Option<u32>; 2] {
        let Some(group) = self.groups.get(position.group) else { return [None; 2] };
        let ids = group.leaves[position.leaf].ids();
        let before = position.slot.checked_sub(distance).and_then(|slot| ids.get(slot));
        [before.copied(), ids.get(position.slot + distance).copied()]
    }

    /// The last subject.
    pub(super) fn last(&self) -> Option<u32> {
        self.groups.last()?.leaves.last()?.ids().last().copied()
    }

    /// Inserts a subject at the position that [`Order::find`] returned. `names` must already resolve it.
    pub(super) fn insert(
        &mut self,
        position: Position,
        id: u32,
        literal: &[u8],
        signature: u32,
        names: &impl Names,
    ) {
        let Position { group, leaf, slot } = position;
        let Some(found) = self.groups.get_mut(group) else {
            let firsts = Keys::one(id, literal);
            let leaf = Leaf { keys: Keys::one(id, literal), signatures: vec![signature] };
            self.groups.push(Group { firsts, leaves: vec![leaf] });
            self.firsts = Keys::one(id, literal);
            return;
        };
        found.leaves[leaf].insert(slot, id, literal, signature);
        if slot == 0 {
            found.firsts.replace(leaf, id, names);
            self.firsts.replace(group, found.firsts.ids()[0], names);
        }
        if found.leaves[leaf].len() >= NODE_CAPACITY {
            let last = group + 1 == self.groups.len();
            self.split_leaf(group, leaf, last && slot + 1 == NODE_CAPACITY, names);
        }
    }

    /// Removes the subject at a position. `names` need not resolve it any more.
    pub(super) fn remove(&mut self, position: Position, names: &impl Names) {
        let Position { group, leaf, slot } = position;
        let found = &mut self.groups[group];
        found.leaves[leaf].remove(slot);
        let length = found.leaves[leaf].len();
        if length == 0 {
            found.leaves.remove(leaf);
            found.firsts.remove(leaf);
        } else {
            if slot == 0 {
                found.firsts.replace(leaf, found.leaves[leaf].ids()[0], names);
            }
            if length <= MERGE_LEN {
                found.merge_leaf(leaf);
            }
        }
        if found.leaves.is_empty() {
            self.groups.remove(group);
            self.firsts.remove(group);
            return;
        }
        if slot == 0 && leaf == 0 {
            self.firsts.replace(group, self.groups[group].firsts.ids()[0], names);
        }
        if self.groups[group].leaves.len() <= MERGE_LEN {
            self.merge_group(group);
        }
    }

    /// Allocated bytes.
    pub(super) fn memory(&self) -> usize {
        let leaves = |group: &Group| {
            let lists: usize = group.leaves.iter().map(Leaf::memory).sum();
            lists + group.leaves.capacity() * size_of::<Leaf>() + group.firsts.memory()
        };
        let groups: usize = self.groups.iter().map(leaves).sum();
        groups + self.groups.capacity() * size_of::<Group>() + self.firsts.memory()
    }

    /// Splits a full leaf. If subjects arrive `in_order`, the lower leaf stays nearly full.
    fn split_leaf(&mut self, group: usize, leaf: usize, in_order: bool, names: &impl Names) {
        let found = &mut self.groups[group];
        let in_order = in_order && leaf + 1 == found.leaves.len();
        let cut = if in_order { NODE_CAPACITY - 1 } else { NODE_CAPACITY / 2 };
        let upper = found.leaves[leaf].split_off(cut, names);
        let first = upper.ids()[0];
        found.leaves.insert(leaf + 1, upper);
        insert_by_number(&mut found.firsts, leaf + 1, first, names);
        if found.leaves.len() >= NODE_CAPACITY {
            let cut = if in_order { NODE_CAPACITY - 1 } else { NODE_CAPACITY / 2 };
            let mut firsts = found.firsts.split_off(cut);
            found.firsts.extend_prefix(names);
            firsts.extend_prefix(names);
            let first = firsts.ids()[0];
            let mut leaves = Vec::with_capacity(NODE_CAPACITY);
            leaves.extend(found.leaves.drain(cut..));
            self.groups.insert(group + 1, Group { firsts, leaves });
            insert_by_number(&mut self.firsts, group + 1, first, names);
        }
    }

    fn merge_group(&mut self, group: usize) {
        let length = self.groups[group].leaves.len();
        let fits = |other: &Group| other.leaves.len() + length <= NODE_CAPACITY - MERGE_LEN;
        let upper = if group > 0 && fits(&self.groups[group - 1]) {
            group
        } else if self.groups.get(group + 1).is_some_and(fits) {
            group + 1
        } else {
            return;
        };
        let Group { firsts, mut leaves } = self.groups.remove(upper);
        self.firsts.remove(upper);
        let lower = &mut self.groups[upper - 1];
        lower.leaves.append(&mut leaves);
        lower.firsts.join(firsts);
    }
}

impl Group {
    fn merge_leaf(&mut self, leaf: usize) {
        let length = self.leaves[leaf].len();
        let fits = |other: &Leaf| other.len() + length <= NODE_CAPACITY - MERGE_LEN;
        let upper = if leaf > 0 && fits(&self.leaves[leaf - 1]) {
            leaf
        } else if self.leaves.get(leaf + 1).is_some_and(fits) {
            leaf + 1
        } else {
            return;
        };
        let joined = self.leaves.remove(upper);
        self.firsts.remove(upper);
        self.leaves[upper - 1].join(joined);
    }
}

fn insert_by_number(keys: &mut Keys, at: usize, id: u32, names: &impl Names) {
    let mut literal = Vec::new();
    names.name(id).append_to(&mut literal);
    keys.insert(at, id, &literal);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::keys::{Name, Names};
    use super::{MERGE_LEN, NODE_CAPACITY, Order, Position, Slice};

    struct Written(Vec<String>);

    impl Names for Written {
        fn name(&self, id: u32) -> Name<'_> {
            let (prefix, tail) = self.0[id as usize].as_bytes().split_at(3);
            Name { prefix, tail }
        }
    }

    fn numbers(order: &Order) -> Vec<u32> {
        let mut found = Vec::new();
        let mut position = Position::default();
        for Slice { ids, signatures, next } in order.slices(position, order.end()) {
            assert!(ids.iter().map(|id| !id).eq(signatures.iter().copied()));
            assert_eq!(order.at(position), Some(ids[0]));
            assert_eq!(order.before(position), found.last().copied());
            found.extend_from_slice(ids);
            position = next;
        }
        assert_eq!(order.last(), found.last().copied());
        found
    }

    fn insert(order: &mut Order, number: u32, names: &Written) {
        let literal = names.0[number as usize].as_bytes();
        let position = order.find(literal, names).unwrap_err();
        order.insert(position, number, literal, !number, names);
        assert!(order.find(literal, names).is_ok());
    }

    const COUNT: u32 = 40_000;

    #[test]
    fn insert_and_remove_keep_order() {
        // Ids are in the order of their names.
        let names = Written((0..COUNT).map(|number| format!("key.{:06}.x", number * 7)).collect());
        let (mut order, mut model) = (Order::default(), BTreeSet::new());
        for number in (0..COUNT).map(|at| at * 7919 % COUNT) {
            insert(&mut order, number, &names);
            model.insert(number);
            if number % 1000 == 0 {
                assert!(numbers(&order).iter().eq(&model));
            }
        }
        assert!(order.groups.len() > 2, "{} groups", order.groups.len());
        for number in (0..COUNT).map(|at| at * 7907 % COUNT).filter(|number| number % 16 != 5) {
            let position = order.find(names.0[number as usize].as_bytes(), &names).unwrap();
            order.remove(position, &names);
            model.remove(&number);
            if number % 1000 == 0 {
                assert!(numbers(&order).iter().eq(&model));
            }
        }
        let leaves: usize = order.groups.iter().map(|group| group.leaves.len()).sum();
        assert!(leaves <= model.len() / MERGE_LEN + 1, "{leaves} leaves");
        for number in model {
            let position = order.find(names.0[number as usize].as_bytes(), &names).unwrap();
            order.remove(position, &names);
        }
        assert!(order.groups.is_empty() && order.firsts.len() == 0);
    }

    #[test]
    fn ascending_subjects_fill_leaves() {
        let names = Written((0..COUNT).map(|number| format!("key.{number:05}.x")).collect());
        let mut order = Order::default();
        (0..COUNT).for_each(|number| insert(&mut order, number, &names));
        let leaves: usize = order.groups.iter().map(|group| group.leaves.len()).sum();
        assert!(leaves <= COUNT as usize / (NODE_CAPACITY - 1) + 1, "{leaves} leaves");
    }
}
