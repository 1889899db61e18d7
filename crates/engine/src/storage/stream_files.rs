//! The disk work of opening a replica. It needs nothing of the shard, so a worker can do it.

use jetstream::Stream;
use jetstream::stream::OpenError;
use multiraft::NodeId;
use store::stream::{CHECKPOINT, Damage, Error as StoreError};

use crate::catalogue::{Asset, Assignment, ReplicaId};
use crate::storage::draft::Draft;
use crate::storage::layout::{OpenHints, Storage};
use crate::storage::raft_log::{Descriptor, GroupLog};

/// What is known about a replica before its files are read.
pub(crate) struct Source<'a> {
    pub(crate) asset: &'a Asset,
    pub(crate) log: &'a mut GroupLog,
    pub(crate) is_replayed: bool,
    pub(crate) is_suspended: bool,
    pub(crate) draft: Option<Box<Draft>>,
}

/// A replica's stream at its last checkpoint.
pub(crate) struct Loaded {
    pub(crate) stream: Result<(Stream, Vec<Damage>), OpenError>,
    pub(crate) descriptor: Descriptor,
    /// The replica may continue under the id in its descriptor.
    pub(crate) is_usable: bool,
    /// It is usable, and no other member of its group could repair it.
    pub(crate) is_alone: bool,
    /// The files from before the opening, if their replica was removed or was being replaced by a snapshot.
    pub(crate) old_files: Option<Vec<String>>,
}

/// Opens the replica on the server `node`. It syncs only if the stream has files.
pub(crate) fn load(storage: &Storage, node: NodeId, source: Source<'_>) -> Loaded {
    let Source { asset, log, is_replayed, is_suspended, draft } = source;
    let own = asset.assignment.replica_on(node);
    let descriptor = log.descriptor.clone().unwrap_or_else(|| initial_descriptor(&asset.assignment, own));
    let is_member = own == Some(descriptor.replica);
    let is_usable = is_member && !is_suspended && !descriptor.is_retired;
    let expanded = log.expand_stubs(&mut storage.reference_reader(asset.group));
    let is_alone = is_usable && (descriptor.is_alone() || has_only_learners(&descriptor, log));
    let referenced = log.referenced.clone();
    let hints = OpenHints { confirmed: log.checkpoint, is_replayed, is_replicated: !is_alone, referenced };
    // A copy of another epoch is deleted for a snapshot before its descriptor has the mark of an install.
    let is_replaced = descriptor.is_installing || descriptor.epoch != asset.assignment.epoch;
    // Opening removes and creates files, so they are listed first.
    let old_files = (!is_member || is_replaced).then(|| storage.stream_files(asset.group));
    let stream = match (draft.and_then(|draft| draft.adopt()), expanded) {
        (Some(stream), _) => Ok((stream, Vec::new())),
        (None, Err(error)) => Err(error.into()),
        (None, Ok(())) if is_alone => open_only_copy(storage, asset, hints, log),
        (None, Ok(())) => storage.open_stream(asset, hints),
    };
    Loaded { stream, descriptor, is_usable, is_alone, old_files }
}

/// Whether the log shows that no other member has become a voter, and has every entry that a learner may have.
fn has_only_learners(descriptor: &Descriptor, log: &GroupLog) -> bool {
    let mut later = log.entries.iter().filter(|entry| entry.index > descriptor.membership.index);
    descriptor.is_sole_voter()
        && !descriptor.is_installing
        && !later.any(|entry| entry.is_membership)
        && !log.has_hole()
        && !log.has_stub_after(0)
}

/// Opens a stream without peers. If its checkpoint is lost and the log holds its whole history, its blocks are deleted:
/// replayed onto them, a purge or a limit would remove messages that were stored after it.
fn open_only_copy(
    storage: &Storage,
    asset: &Asset,
    hints: OpenHints,
    log: &GroupLog,
) -> Result<(Stream, Vec<Damage>), OpenError> {
    let (stream, damage) = storage.open_stream(asset, hints)?;
    let has_only_blocks = stream.applied() == 0 && damage.iter().any(|own| own.file == CHECKPOINT);
    if !has_only_blocks || !log.is_whole() || log.has_stub_after(0) || log.entries.is_empty() {
        return Ok((stream, damage));
    }
    drop(stream);
    // Without a checkpoint, opening deletes every file that the log does not refer to.
    storage.remove_checkpoint(asset.group).map_err(StoreError::from)?;
    let hints = OpenHints { referenced: log.referenced.clone(), ..OpenHints::empty(false) };
    Ok((storage.open_stream(asset, hints)?.0, damage))
}

/// The descriptor of a replica that has none in the WAL. Any but a founder has yet to join.
fn initial_descriptor(assignment: &Assignment, own: Option<ReplicaId>) -> Descriptor {
    match own {
        Some(id) if assignment.is_sole() => {
            Descriptor { epoch: assignment.epoch, ..Descriptor::founder(id, &[id], assignment.version) }
        }
        Some(id) if assignment.epoch == 0 && assignment.founders.contains(&id) => {
            Descriptor::founder(id, &assignment.founders, 0)
        }
        _ => Descriptor::default(),
    }
}
