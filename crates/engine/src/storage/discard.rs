//! The one way to get rid of a replica's files. They are deleted only with evidence that no acknowledged message goes
//! with them, and are set aside otherwise.
//!
//! Before it is set aside, a replica applies the rest of its log and takes a checkpoint. A damaged one
//! cannot, and is kept as of its last checkpoint. It is deleted when the leader's snapshot is complete,
//! unless the server restarts or the stream is rescued first. A copy from an earlier epoch is deleted only if
//! the meta leader saw that the new epoch includes it, and its log has no gap.

use std::sync::Arc;

use multiraft::GroupId;
use store::{Timestamp, state_file};

use crate::catalogue::Asset;
use crate::storage::layout::{STREAMS, Storage};
use crate::storage::raft_log::Descriptor;
use crate::storage::set_aside::{self, SetAsideCopy};

/// What is known about the messages of a copy that has to go.
#[derive(Debug, Clone)]
pub(crate) enum Evidence {
    /// The deletion of the stream is committed.
    StreamDeleted,
    /// A majority has elected a leader or completed a move, in a history that includes all that the copy committed.
    HeldByMajority,
    /// The copy has no messages, or is an unfinished restore.
    NothingAcknowledged,
    /// The copy of this stream may have messages that no other has.
    Lacking(Arc<Asset>, Doubt),
}

/// Why a copy may have messages that no other has.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Doubt {
    #[error("the stream has continued from another copy")]
    OtherHistory,
    #[error("it differs from the other replicas")]
    Diverged,
    #[error("it is incomplete, and was replaced while the other replicas online were no majority")]
    TooFewCopies,
    #[error("it is incomplete, and is kept until the leader has replaced all of it")]
    Unreplaced,
    #[error("it has a block that was missing and has been put back")]
    ReturnedBlock,
    #[error("its files could not be opened, and the stream has restarted empty")]
    Unreadable,
    #[error("the stream is not in the cluster's catalogue")]
    Unlisted,
}

impl Evidence {
    /// For a copy to which the stream's leader offers a snapshot.
    pub(crate) fn before_snapshot(asset: &Arc<Asset>, copy: &Descriptor) -> Self {
        if copy.epoch == asset.assignment.epoch || asset.assignment.contained.contains(&copy.replica) {
            Self::HeldByMajority
        } else {
            Self::Lacking(Arc::clone(asset), Doubt::OtherHistory)
        }
    }

    /// For a copy whose stream has settled on other servers. `has_forked` says whether this server has retired its
    /// replicas because of a fork.
    pub(crate) fn after_move(asset: &Arc<Asset>, copy: Option<&Descriptor>, has_forked: bool) -> Self {
        let unknown = Descriptor { is_retired: true, ..Descriptor::default() };
        let copy = copy.unwrap_or(&unknown);
        let last_version = copy.membership.version.max(copy.replica.peer().serial().into());
        if has_forked && copy.is_retired || asset.assignment.has_skipped_since(last_version) {
            Self::Lacking(Arc::clone(asset), Doubt::OtherHistory)
        } else {
            Self::before_snapshot(asset, copy)
        }
    }

    pub(crate) fn allows_deletion(&self) -> bool {
        !matches!(self, Self::Lacking(..))
    }
}

/// The copy that was set aside, if any.
pub(crate) type Discarded = Result<Option<SetAsideCopy>, state_file::Error>;

/// Empties the place of a closed replica. `now` names a copy that is set aside.
pub(crate) fn discard(storage: &Storage, group: GroupId, evidence: &Evidence, now: Timestamp) -> Discarded {
    let dir = storage.stream_dir(group);
    // If the group number can be used here again, a power loss must not bring back some of the files.
    let must_sync = match evidence {
        Evidence::Lacking(asset, doubt) => return set_aside::create(storage, asset, &doubt.to_string(), now),
        Evidence::StreamDeleted => storage.is_clustered && storage.disk.list(&dir).is_ok(),
        Evidence::HeldByMajority | Evidence::NothingAcknowledged => true,
    };
    storage.disk.remove_dir_all(&dir)?;
    if must_sync {
        storage.disk.sync_dir(&storage.dir.join(STREAMS))?;
    }
    Ok(None)
}
