//! The directory tree of a simulated disk: the visible names, the durable names, and the unsynced changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::Loss;
use super::random::Random;

/// The target of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Node {
    Directory,
    File(u64),
}

type Names = BTreeMap<PathBuf, Node>;

#[derive(Debug, Clone, Default)]
pub(super) struct Tree {
    live: Names,
    durable: Names,
    /// Unsynced changes, in order.
    pending: Vec<Change>,
}

/// An atomic change to one or more names.
#[derive(Debug, Clone)]
struct Change {
    edits: Vec<(PathBuf, Option<Node>)>,
}

impl Tree {
    pub(super) fn get(&self, path: &Path) -> Option<Node> {
        if is_root(path) { Some(Node::Directory) } else { self.live.get(path).copied() }
    }

    /// Whether the path's parent directory exists.
    pub(super) fn has_parent(&self, path: &Path) -> bool {
        path.parent().is_some_and(|parent| self.get(parent) == Some(Node::Directory))
    }

    pub(super) fn children(&self, path: &Path) -> Vec<PathBuf> {
        self.live.keys().filter(|child| child.parent() == Some(path)).cloned().collect()
    }

    /// Everything below the path, the deepest last.
    pub(super) fn below(&self, path: &Path) -> Vec<PathBuf> {
        self.live.keys().filter(|other| other.starts_with(path) && *other != path).cloned().collect()
    }

    pub(super) fn files(&self) -> impl Iterator<Item = (&PathBuf, u64)> {
        self.live.iter().filter_map(|(path, node)| match node {
            Node::File(id) => Some((path, *id)),
            Node::Directory => None,
        })
    }

    /// Changes names in one step, durable once the directory is synced.
    pub(super) fn change(&mut self, edits: Vec<(PathBuf, Option<Node>)>) {
        let change = Change { edits };
        apply(&mut self.live, &change);
        self.pending.push(change);
    }

    /// Makes the directory's changes durable, with any earlier changes to the same names.
    pub(super) fn sync(&mut self, directory: &Path) {
        self.keep_recreated(directory);
        let mut wanted = BTreeSet::new();
        let mut synced = vec![false; self.pending.len()];
        for (at, change) in self.pending.iter().enumerate().rev() {
            let touches = |path: &Path| path.parent() == Some(directory) || wanted.contains(path);
            if change.edits.iter().any(|(path, _)| touches(path)) {
                synced[at] = true;
                wanted.extend(change.edits.iter().map(|(path, _)| path.clone()));
            }
        }
        for (change, synced) in std::mem::take(&mut self.pending).into_iter().zip(synced) {
            if synced {
                apply(&mut self.durable, &change);
            } else {
                self.pending.push(change);
            }
        }
    }

    /// A directory that was removed and created again is another inode. Its synced names must outlive the
    /// older removal, so the removal and the creation cancel out.
    fn keep_recreated(&mut self, directory: &Path) {
        let is_of_directory = |change: &Change| matches!(&change.edits[..], [(path, _)] if path == directory);
        if let Some(removal) =
            self.pending.iter().position(|own| is_of_directory(own) && own.edits[0].1.is_none())
        {
            let later = self.pending.split_off(removal);
            self.pending.extend(later.into_iter().filter(|change| !is_of_directory(change)));
        }
    }

    /// Simulates a power loss. A change survives only if the earlier changes to the same names and their
    /// directories do.
    pub(super) fn crash(&mut self, loss: Loss, random: &mut Random) {
        let pending = std::mem::take(&mut self.pending);
        let choice = match loss {
            Loss::Nothing => 0,
            Loss::Everything => 1,
            Loss::Random => random.below(4),
        };
        let kept_max = if choice == 2 { random.below(pending.len() + 1) } else { pending.len() };
        let mut lost = BTreeSet::<PathBuf>::new();
        for (at, change) in pending.iter().enumerate() {
            let is_kept = match choice {
                0 => true,
                1 => false,
                2 => at < kept_max,
                _ => random.coin(),
            };
            let is_cut_off = |path: &Path| path.ancestors().any(|above| lost.contains(above));
            if is_kept && !change.edits.iter().any(|(path, _)| is_cut_off(path)) {
                apply(&mut self.durable, change);
            } else {
                lost.extend(change.edits.iter().map(|(path, _)| path.clone()));
            }
        }
        self.drop_orphans();
        self.live.clone_from(&self.durable);
    }

    /// Deletes a name from the visible, durable and pending state.
    pub(super) fn vanish(&mut self, path: &Path) {
        self.live.remove(path);
        self.durable.remove(path);
        for change in &mut self.pending {
            change.edits.retain(|(other, _)| other != path);
        }
    }

    /// Drops the names whose directory did not survive. Parents sort before their children.
    fn drop_orphans(&mut self) {
        let mut directories = BTreeSet::new();
        self.durable.retain(|path, node| {
            let keeps = path.parent().is_some_and(|parent| is_root(parent) || directories.contains(parent));
            if keeps && *node == Node::Directory {
                directories.insert(path.clone());
            }
            keeps
        });
    }
}

fn is_root(path: &Path) -> bool {
    path.parent().is_none()
}

fn apply(names: &mut Names, change: &Change) {
    for (path, node) in &change.edits {
        match node {
            Some(node) => {
                names.insert(path.clone(), *node);
            }
            None => {
                if names.remove(path) == Some(Node::Directory) {
                    names.retain(|other, _| !other.starts_with(path));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(tree: &mut Tree, path: &str, id: u64) {
        tree.change(vec![(path.into(), Some(Node::File(id)))]);
    }

    fn rename(tree: &mut Tree, from: &str, to: &str, id: u64) {
        tree.change(vec![(from.into(), None), (to.into(), Some(Node::File(id)))]);
    }

    fn names(tree: &Tree) -> Vec<String> {
        tree.live.iter().map(|(path, node)| format!("{}={node:?}", path.display())).collect()
    }

    #[test]
    fn names_survive_once_their_directory_is_synced() {
        for seed in 0..50 {
            let mut tree = Tree::default();
            tree.change(vec![("/d".into(), Some(Node::Directory))]);
            tree.sync(Path::new("/"));
            create(&mut tree, "/d/a", 1);
            rename(&mut tree, "/d/a", "/d/b", 1);
            tree.sync(Path::new("/d"));
            tree.crash(Loss::Random, &mut Random::new(seed));
            assert_eq!(names(&tree), ["/d=Directory", "/d/b=File(1)"]);
        }
    }

    #[test]
    fn unsynced_changes_to_one_name_survive_in_order() {
        let mut found: Vec<_> = (0..200)
            .map(|seed| {
                let mut tree = Tree::default();
                create(&mut tree, "/a", 1);
                create(&mut tree, "/b", 2);
                rename(&mut tree, "/a", "/c", 1);
                tree.crash(Loss::Random, &mut Random::new(seed));
                names(&tree)
            })
            .collect();
        found.sort();
        found.dedup();
        let expected: [&[&str]; 6] = [
            &[],
            &["/a=File(1)"],
            &["/a=File(1)", "/b=File(2)"],
            &["/b=File(2)"],
            &["/b=File(2)", "/c=File(1)"],
            &["/c=File(1)"],
        ];
        assert_eq!(found, expected);
    }

    /// `/d` with file `old` is durable. It is then removed, and created again with file `new`.
    fn recreated() -> Tree {
        let mut tree = Tree::default();
        tree.change(vec![("/d".into(), Some(Node::Directory))]);
        create(&mut tree, "/d/old", 1);
        ["/d", "/"].into_iter().for_each(|directory| tree.sync(Path::new(directory)));
        for (path, node) in [("/d/old", None), ("/d", None), ("/d", Some(Node::Directory))] {
            tree.change(vec![(path.into(), node)]);
        }
        create(&mut tree, "/d/new", 2);
        tree
    }

    #[test]
    fn the_removal_of_a_directory_spares_the_names_in_its_successor() {
        let mut tree = recreated();
        ["/d", "/"].into_iter().for_each(|directory| tree.sync(Path::new(directory)));
        tree.crash(Loss::Everything, &mut Random::new(0));
        assert_eq!(names(&tree), ["/d=Directory", "/d/new=File(2)"]);
    }

    #[test]
    fn a_directory_and_its_successor_share_no_names() {
        for seed in 0..200 {
            let mut tree = recreated();
            tree.crash(Loss::Random, &mut Random::new(seed));
            assert!(tree.files().count() <= 1, "{:?}", names(&tree));
        }
    }

    #[test]
    fn a_file_is_lost_with_its_directory() {
        let mut tree = Tree::default();
        tree.change(vec![("/d".into(), Some(Node::Directory))]);
        create(&mut tree, "/d/a", 1);
        tree.sync(Path::new("/d"));
        tree.crash(Loss::Everything, &mut Random::new(0));
        assert_eq!(names(&tree), Vec::<String>::new());
    }
}
