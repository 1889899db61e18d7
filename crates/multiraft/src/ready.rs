//! The work that a consensus core hands to its group.

use crate::membership::Membership;
use crate::message::Message;
use crate::output::{Output, Role};
use crate::types::{Entry, HardState, PeerId, Position};

/// The state that is durable once a write and all earlier ones are confirmed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Receipt {
    pub(crate) last: u64,
    pub(crate) term: u64,
    pub(crate) commit: u64,
    pub(crate) membership_index: u64,
}

/// The fields of an [`Output::Persist`].
#[derive(Debug, Default)]
pub(crate) struct Write {
    pub(crate) hard_state: Option<HardState>,
    pub(crate) reset: Option<Position>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) membership: Option<Membership>,
    pub(crate) receipt: Receipt,
}

/// The fields of an [`Output::Committed`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) entries: Vec<Entry>,
    pub(crate) through: Position,
}

/// Messages and notifications of a replicated group.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// Sent at once.
    pub(crate) messages: Vec<Message>,
    /// Sent when every write issued so far is durable.
    pub(crate) after_sync: Vec<Message>,
    pub(crate) events: Vec<Output>,
}

/// The fields of an [`Output::Role`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) role: Role,
    pub(crate) term: u64,
    pub(crate) leader: Option<PeerId>,
}

impl Standing {
    /// An elected leader counts as a candidate until it has applied an entry of its own term.
    pub(crate) fn elected(id: PeerId, term: u64, applied: Position) -> Self {
        if applied.term == term {
            Self { role: Role::Leader, term, leader: Some(id) }
        } else {
            Self { role: Role::Candidate, term, leader: None }
        }
    }
}
