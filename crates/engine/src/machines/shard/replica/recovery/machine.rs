//! The states of a recovery, and the pure function that steps through them.
//!
//! Invariants: files are deleted only with a proof. Before they are set aside, they take up the rest of the log,
//! unless they are too damaged for that.

use bytes::Bytes;
use jetstream::Token;
use multiraft::{Entry, HardState, Position};

use crate::catalogue::ReplicaId;
use crate::peer::frame::Survivor;
use crate::storage::evidence::{Doubt, Epoch, Proof, Verdict, judge_replaced};
use crate::storage::raft_log::{AfterHole, position};

#[derive(Debug, Default)]
pub(in crate::machines::shard::replica) enum Recovery {
    /// The files and the Raft group have everything.
    #[default]
    Idle,
    /// The replica has left its group before it applied these entries.
    Unapplied(Vec<Entry>, Remains),
    /// They are applied, and a checkpoint of the result is running. The replica joins no group until then.
    Saving(Box<Save>, Remains),
    /// The files cover the log up to its end, or up to its hole.
    Saved(Remains),
    /// The damaged copy with this id is set aside until the leader has replaced all of it.
    Replacing(Box<str>, Remains),
}

/// What a replica keeps of its former membership, until it continues from a snapshot or founds an epoch.
#[derive(Debug, Default)]
pub(in crate::machines::shard::replica) struct Remains {
    pub(super) after_hole: Option<Box<AfterHole>>,
    /// Its last report under an id that it lost although it had forgotten nothing.
    pub(super) report: Option<Box<Survivor>>,
}

#[derive(Debug)]
pub(in crate::machines::shard::replica) struct Save {
    /// The log position that the checkpoint covers.
    pub(super) end: Position,
    pub(super) next: AfterSave,
}

/// What a replica does once the entries that it has applied without Raft are durable.
#[derive(Debug)]
pub(in crate::machines::shard::replica) enum AfterSave {
    /// Founds this epoch of its group, as the only member.
    Found { id: ReplicaId, epoch: u32 },
    /// Answers the requests of a purge that removed `purged` messages, and starts as the only copy.
    Start { hard_state: HardState, purges: Vec<Token>, purged: u64 },
    /// Waits to be set aside, or to be compared with the other side of a fork.
    Wait,
}

/// The first four are requests. One that has to wait for a job is repeated afterwards.
#[derive(Debug)]
pub(in crate::machines::shard::replica) enum Event {
    /// The files have to cover the log, so that the sides of a fork can be compared by their messages.
    Compare,
    /// The files have to hold all messages, because they are about to be set aside.
    Depart,
    /// An empty stream has to take the place of the copy.
    Empty(Verdict),
    /// The replica has to restart its group from this copy.
    Found {
        id: ReplicaId,
        epoch: u32,
    },
    /// The log that was read at the opening continues behind lost entries.
    HoleFound(Box<AfterHole>),
    /// The replica is outside its group, with these unapplied entries.
    Left(Vec<Entry>),
    /// The catalogue has taken the id of an intact replica.
    IdLost(Box<Survivor>),
    /// The replica must no longer report under that id.
    ReportOutdated,
    SaveBegan(Box<Save>),
    CheckpointDone,
    Failed,
    /// The copy was set aside under this id, as [`Doubt::Unreplaced`].
    SetAside(Box<str>),
    InstallBegan,
    ChunkInstalled,
    InstallDone,
}

/// What a step has to know about the replica.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    /// A checkpoint or a discard is running.
    pub(super) has_job: bool,
    pub(super) has_files: bool,
    /// The store is open and complete enough for a checkpoint.
    pub(super) can_save: bool,
    /// The copy is in its group, and has no known damage.
    pub(super) is_sound: bool,
    pub(super) epoch: Epoch,
}

#[derive(Debug)]
pub(super) enum Action {
    None,
    /// The request has to wait for the running job.
    Wait,
    /// Applies these entries and takes a checkpoint.
    SaveLog(Vec<Entry>),
    /// The same with the messages behind the hole. The copy can then be no basis for a snapshot.
    SaveAfterHole(Vec<Bytes>),
    /// Discards the files, if there are any, and opens an empty stream.
    Empty(Option<Verdict>),
    Found {
        id: ReplicaId,
        epoch: u32,
        entries: Vec<Entry>,
        after_hole: Option<Box<AfterHole>>,
    },
    /// Does what has waited for the checkpoint.
    Resume(Box<Save>),
    DeleteSetAside(Box<str>, Proof),
}

impl Recovery {
    pub(super) fn step(mut self, event: Event, facts: Facts) -> (Self, Action) {
        let is_busy = facts.has_job || self.is_saving();
        let state = match event {
            Event::Compare | Event::Depart | Event::Empty(_) | Event::Found { .. } if is_busy => {
                return (self, Action::Wait);
            }
            Event::Compare => return self.save_log(facts),
            Event::Depart => return self.save_all(facts),
            Event::Empty(verdict) => return self.empty(facts.has_files.then_some(verdict), facts),
            Event::Found { id, epoch } => {
                let (entries, Remains { after_hole, .. }) = self.into_parts();
                return (Self::Idle, Action::Found { id, epoch, entries, after_hole });
            }
            Event::HoleFound(rest) => {
                let (entries, remains) = self.into_parts();
                Self::Unapplied(entries, Remains { after_hole: Some(rest), ..remains })
            }
            Event::Left(entries) => Self::Unapplied(entries, self.into_parts().1),
            Event::IdLost(report) => {
                let (entries, remains) = self.into_parts();
                Self::Unapplied(entries, Remains { report: Some(report), ..remains })
            }
            Event::ReportOutdated => {
                self.remains_mut().into_iter().for_each(|remains| remains.report = None);
                self
            }
            Event::SaveBegan(save) => Self::Saving(save, self.into_parts().1),
            Event::CheckpointDone => return self.checkpoint_done(facts),
            Event::Failed if self.is_saving() => Self::Unapplied(Vec::new(), self.into_parts().1),
            Event::SetAside(id) => Self::Replacing(id, self.into_parts().1),
            // A snapshot of another epoch does not replace the copy.
            Event::InstallBegan if matches!(self, Self::Replacing(..)) && facts.epoch != Epoch::Current => {
                Self::Idle
            }
            Event::InstallBegan => {
                self.remains_mut().map(std::mem::take);
                self
            }
            // The received messages are newer than the entries.
            Event::ChunkInstalled if matches!(self, Self::Unapplied(..) | Self::Saved(_)) => Self::Idle,
            Event::InstallDone => return self.review_replacement(facts),
            Event::Failed | Event::ChunkInstalled => self,
        };
        (state, Action::None)
    }

    fn save_log(self, facts: Facts) -> (Self, Action) {
        if !facts.can_save || matches!(self, Self::Saved(_)) {
            return (self, Action::None);
        }
        let (entries, remains) = self.into_parts();
        (Self::Unapplied(Vec::new(), remains), Action::SaveLog(entries))
    }

    fn save_all(mut self, facts: Facts) -> (Self, Action) {
        match &mut self {
            Self::Saved(Remains { after_hole: Some(rest), .. }) if !rest.entries.is_empty() => {
                let entries = std::mem::take(&mut rest.entries);
                (self, Action::SaveAfterHole(entries))
            }
            _ => self.save_log(facts),
        }
    }

    fn empty(self, verdict: Option<Verdict>, facts: Facts) -> (Self, Action) {
        let is_set_aside = matches!(verdict, Some(Err(_)));
        match if is_set_aside { self.save_all(facts) } else { (self, Action::None) } {
            (state @ Self::Replacing(..), Action::None) => (state, Action::Empty(verdict)),
            (state, Action::None) => {
                (Self::Unapplied(Vec::new(), state.into_parts().1), Action::Empty(verdict))
            }
            saving => saving,
        }
    }

    fn checkpoint_done(self, facts: Facts) -> (Self, Action) {
        match self {
            Self::Saving(save, remains) if matches!(save.next, AfterSave::Wait) => {
                (Self::Saved(remains), Action::Resume(save))
            }
            Self::Saving(save, _) => (Self::Idle, Action::Resume(save)),
            // A repair ends with a checkpoint.
            _ => self.review_replacement(facts),
        }
    }

    fn review_replacement(self, facts: Facts) -> (Self, Action) {
        let Self::Replacing(id, remains) = self else { return (self, Action::None) };
        match judge_replaced(facts.epoch, facts.is_sound) {
            Ok(proof) => (Self::Idle, Action::DeleteSetAside(id, proof)),
            Err(Doubt::Unreplaced) => (Self::Replacing(id, remains), Action::None),
            Err(_) => (Self::Unapplied(Vec::new(), remains), Action::None),
        }
    }

    /// The unapplied entries and the remains. A copy that is set aside is left to an administrator.
    fn into_parts(self) -> (Vec<Entry>, Remains) {
        match self {
            Self::Idle => Default::default(),
            Self::Unapplied(entries, remains) => (entries, remains),
            Self::Saving(_, remains) | Self::Saved(remains) | Self::Replacing(_, remains) => {
                (Vec::new(), remains)
            }
        }
    }

    pub(super) fn remains(&self) -> Option<&Remains> {
        match self {
            Self::Idle => None,
            Self::Unapplied(_, own) | Self::Saving(_, own) | Self::Saved(own) | Self::Replacing(_, own) => {
                Some(own)
            }
        }
    }

    fn remains_mut(&mut self) -> Option<&mut Remains> {
        match self {
            Self::Idle => None,
            Self::Unapplied(_, own) | Self::Saving(_, own) | Self::Saved(own) | Self::Replacing(_, own) => {
                Some(own)
            }
        }
    }

    /// The position of the last unapplied entry.
    pub(super) fn unapplied_end(&self) -> Option<Position> {
        if let Self::Unapplied(entries, _) = self { entries.last().map(position) } else { None }
    }

    pub(in crate::machines::shard::replica) fn is_saving(&self) -> bool {
        matches!(self, Self::Saving(..))
    }

    /// See [`Remains::report`].
    pub(in crate::machines::shard::replica) fn former_report(&self) -> Option<&Survivor> {
        self.remains()?.report.as_deref()
    }
}
