//! Checks that a stream's state is a function of its log, across replicas and restarts.

use std::collections::BTreeMap;

use multiraft::Role;

use crate::cluster::Image;
use crate::rule::{Checked, ensure};

/// An unreplicated stream does not sync its first entries, because the catalogue can recreate them.
const INITIAL_ENTRIES: u64 = 2;

#[derive(Debug, Clone, Copy)]
struct Sample {
    digest: u64,
    server: usize,
    /// The replica's term, which is at least that of the entry.
    term: u64,
    is_bare: bool,
}

/// The first digest seen at each log index of each group.
#[derive(Debug, Default)]
pub(crate) struct Digests(BTreeMap<(u64, u64), Sample>);

impl Digests {
    pub(crate) fn check(&mut self, image: &Image) -> Checked {
        let Image { server, group, applied, is_bare, .. } = *image;
        let (Some(digest), Some(raft)) = (image.digest, image.status.raft) else { return Ok(()) };
        if applied <= INITIAL_ENTRIES {
            return Ok(());
        }
        let name = &image.config.name;
        let first =
            *self.0.entry((group, applied)).or_insert(Sample { digest, server, term: raft.term, is_bare });
        // A restarted bare stream has no configuration in its digest until it applies an entry.
        let has_restarted_bare = first.is_bare && is_bare && first.server == server && raft.first > applied;
        ensure!(
            first.digest == digest || has_restarted_bare,
            Diverged,
            "{name}: n{server} differs from n{} at index {applied}",
            first.server
        );
        // A term begins with an empty entry. This compares a restarted single server with its earlier self.
        // A bare stream restarts from the catalogue, and logs its configuration again after that entry.
        if let Some(before) = self
            .0
            .get(&(group, applied - 1))
            .filter(|before| raft.role == Role::Leader && before.term < raft.term)
            .filter(|before| !before.is_bare && !is_bare)
        {
            ensure!(
                before.digest == digest,
                Diverged,
                "{name}: n{server} changed at the empty entry {applied}"
            );
        }
        Ok(())
    }
}
