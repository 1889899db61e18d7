//! Decides whether a copy can be deleted without losing an acknowledged message.
//!
//! Every automatic deletion takes a [`Proof`], and only this module can create one.

use std::sync::Arc;

use multiraft::GroupId;

use crate::catalogue::{Asset, Catalogue};
use crate::storage::raft_log::Descriptor;

/// Permits the deletion of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Proof(Reason);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// The deletion of the stream is committed.
    StreamDeleted,
    /// A majority has elected a leader or completed a move, in a history that includes all that the copy committed.
    HeldByMajority,
    /// The copy has no messages, or is an unfinished restore.
    NothingAcknowledged,
    /// This server has a later copy of the same history, without damage.
    Replaced,
}

/// Why a copy may have messages that no other has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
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

/// Whether a copy is deleted or set aside.
pub(crate) type Verdict = Result<Proof, Doubt>;

/// A verdict, with what is needed to carry it out.
#[derive(Debug, Clone)]
pub(crate) enum Evidence {
    Sufficient(Proof),
    /// The copy of this stream may have messages that no other has.
    Lacking(Arc<Asset>, Doubt),
}

impl Evidence {
    pub(super) const UNFINISHED_RESTORE: Self = Self::Sufficient(Proof(Reason::NothingAcknowledged));

    pub(crate) fn new(asset: &Arc<Asset>, verdict: Verdict) -> Self {
        verdict.map_or_else(|doubt| Self::Lacking(Arc::clone(asset), doubt), Self::Sufficient)
    }

    /// For a stream that a committed entry has deleted.
    pub(crate) fn of_deletion(catalogue: &Catalogue, group: GroupId) -> Option<Self> {
        catalogue.is_deleted(group).then_some(Self::Sufficient(Proof(Reason::StreamDeleted)))
    }

    /// For a copy whose stream has settled on other servers. `has_forked` says whether this server has retired its
    /// replicas because of a fork.
    pub(crate) fn after_move(
        asset: &Arc<Asset>,
        copy: Option<&Descriptor>,
        contents: Contents,
        has_forked: bool,
    ) -> Self {
        let unknown = Descriptor { is_retired: true, ..Descriptor::default() };
        let copy = copy.unwrap_or(&unknown);
        let last_version = copy.membership.version.max(copy.replica.peer().serial().into());
        let is_other_history =
            has_forked && copy.is_retired || asset.assignment.has_skipped_since(last_version);
        let epoch = if is_other_history { Epoch::Other } else { Epoch::of(copy, asset) };
        Self::new(asset, judge(Cause::Move, epoch, contents))
    }

    pub(crate) fn allows_deletion(&self) -> bool {
        matches!(self, Self::Sufficient(_))
    }

    pub(crate) fn is_stream_deleted(&self) -> bool {
        matches!(self, Self::Sufficient(Proof(Reason::StreamDeleted)))
    }
}

/// Why a copy has to go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The stream has settled on other servers.
    Move,
    /// The leader offers a snapshot, and the copy cannot be its basis.
    Snapshot {
        /// The copy is not the remainder of an earlier snapshot.
        was_complete: bool,
        has_room_for_two: bool,
        /// The other replicas that are online are a majority.
        has_other_majority: bool,
    },
    /// The stream restarts empty, because no copy is usable.
    EmptyRestart,
}

/// How the epoch of a copy relates to that of its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Epoch {
    Current,
    /// An earlier one. The meta leader has seen that the current epoch includes the copy's log.
    Contained,
    Other,
}

impl Epoch {
    pub(crate) fn of(copy: &Descriptor, asset: &Asset) -> Self {
        if copy.epoch == asset.assignment.epoch {
            Self::Current
        } else if asset.assignment.contained.contains(&copy.replica) {
            Self::Contained
        } else {
            Self::Other
        }
    }
}

/// What an open replica knows about its copy. The default stands for one that is not open.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Contents {
    /// It is readable, and has neither messages nor unapplied entries.
    pub(crate) is_empty: bool,
    pub(crate) is_diverged: bool,
    /// Its log continues behind lost entries.
    pub(crate) has_hole: bool,
    pub(crate) has_returned_block: bool,
}

/// Decides about a copy that has to go. Its contents count before anything that the cluster knows.
pub(crate) fn judge(cause: Cause, epoch: Epoch, contents: Contents) -> Verdict {
    if contents.has_returned_block {
        return Err(Doubt::ReturnedBlock);
    }
    // The meta leader has compared the logs only up to the hole.
    if contents.has_hole && epoch != Epoch::Current {
        return Err(Doubt::OtherHistory);
    }
    if contents.is_empty && !contents.has_hole {
        return Ok(Proof(Reason::NothingAcknowledged));
    }
    match (cause, epoch) {
        _ if contents.is_diverged => Err(Doubt::Diverged),
        (Cause::EmptyRestart, _) => Err(Doubt::Unreadable),
        (_, Epoch::Other) => Err(Doubt::OtherHistory),
        // The leader may have damage too.
        (Cause::Snapshot { was_complete: true, has_room_for_two: true, .. }, Epoch::Current) => {
            Err(Doubt::Unreplaced)
        }
        (Cause::Snapshot { was_complete: true, has_other_majority: false, .. }, Epoch::Current) => {
            Err(Doubt::TooFewCopies)
        }
        (Cause::Snapshot { .. } | Cause::Move, _) => Ok(Proof(Reason::HeldByMajority)),
    }
}

/// Decides about a copy that was set aside as [`Doubt::Unreplaced`], from the state of its replacement.
pub(crate) fn judge_replaced(epoch: Epoch, is_sound: bool) -> Verdict {
    match epoch {
        Epoch::Current if is_sound => Ok(Proof(Reason::Replaced)),
        Epoch::Current => Err(Doubt::Unreplaced),
        Epoch::Contained | Epoch::Other => Err(Doubt::OtherHistory),
    }
}
