//! The members of a group, and the steps from one membership to another.
//!
//! A membership entry holds the complete new membership:
//!
//! ```text
//! format (1 byte, 1)  version  index  count voter*  count outgoing*  count learner*
//! ```

use bytes::{BufMut, Bytes, BytesMut};
use codec::Put;

use crate::decode::{DecodeError, NUMBER_MAX, take_number, take_version};
use crate::types::{PeerId, Position};

/// The most members that a target may name.
pub const MEMBERS_MAX: usize = 256;
/// During a change, a group holds the old voters as well as the target's members.
const TRANSITION_MAX: usize = 2 * MEMBERS_MAX;
const FORMAT: u8 = 1;

/// The replicas of a group. Empty on a joiner that has not restored a snapshot yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// Version of the target that led to this membership.
    pub version: u64,
    /// Index of the entry that set it; 0 for the initial membership.
    pub index: u64,
    /// The voters. In a joint membership, the new voters.
    pub voters: Vec<PeerId>,
    /// The old voters of a joint membership; otherwise empty.
    pub outgoing: Vec<PeerId>,
    /// Replicas that receive the log but count for no quorum.
    pub learners: Vec<PeerId>,
}

/// The Raft state that belongs to a snapshot of the state machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last entry that the snapshot includes.
    pub position: Position,
    /// The membership at that entry.
    pub membership: Membership,
}

impl Membership {
    /// An initial membership of version 0.
    #[must_use]
    pub fn of(voters: impl Into<Vec<PeerId>>) -> Self {
        Self { voters: voters.into(), ..Self::default() }
    }

    /// Whether there are no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.voters.is_empty() && self.outgoing.is_empty() && self.learners.is_empty()
    }

    /// Whether decisions need a majority of both the old and the new voters.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether `peer` is an old or a new voter.
    #[must_use]
    pub fn is_voter(&self, peer: PeerId) -> bool {
        self.voters.contains(&peer) || self.outgoing.contains(&peer)
    }

    /// Every member, once.
    pub fn members(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.all_voters().chain(self.learners.iter().copied())
    }

    /// The stored and transmitted form.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(FORMAT);
        out.put_varint(self.version);
        out.put_varint(self.index);
        for list in [&self.voters, &self.outgoing, &self.learners] {
            out.put_varint(list.len() as u64);
            list.iter().for_each(|peer| out.put_varint(peer.0));
        }
        out.freeze()
    }

    /// Reads the result of [`Self::encode`].
    ///
    /// # Errors
    ///
    /// If the bytes are malformed or the membership contradicts itself.
    pub fn decode(mut bytes: &[u8]) -> Result<Self, DecodeError> {
        let input = &mut bytes;
        take_version(input, FORMAT)?;
        let (version, index) = (take_number(input, u64::MAX)?, take_number(input, NUMBER_MAX)?);
        let mut list = || -> Result<Vec<PeerId>, DecodeError> {
            let count = take_number(input, TRANSITION_MAX as u64)?;
            (0..count).map(|_| take_number(input, u64::MAX).map(PeerId)).collect()
        };
        let membership = Self { version, index, voters: list()?, outgoing: list()?, learners: list()? };
        if membership.is_empty() || membership.is_valid() {
            Ok(membership)
        } else {
            Err(DecodeError::Membership)
        }
    }

    /// Decodes the payload of the membership entry at `index`.
    pub(crate) fn from_entry(index: u64, payload: &[u8]) -> Result<Self, DecodeError> {
        let membership = Self::decode(payload)?;
        if membership.is_empty() { Err(DecodeError::Membership) } else { Ok(Self { index, ..membership }) }
    }

    pub(crate) fn is_valid(&self) -> bool {
        let is_distinct = |voters: &[PeerId]| {
            let mut all = [voters, &self.learners, &[PeerId(0)]].concat();
            all.sort_unstable();
            all.windows(2).all(|pair| pair[0] != pair[1])
        };
        !self.voters.is_empty()
            && self.members().count() <= TRANSITION_MAX
            && is_distinct(&self.voters)
            && is_distinct(&self.outgoing)
    }

    pub(crate) fn all_voters(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.voters.iter().chain(self.outgoing.iter().filter(|peer| !self.voters.contains(peer))).copied()
    }

    pub(crate) fn is_sole_voter(&self, peer: PeerId) -> bool {
        self.voters == [peer] && !self.is_joint()
    }

    pub(crate) fn is_sole_member(&self, peer: PeerId) -> bool {
        self.is_sole_voter(peer) && self.learners.is_empty()
    }

    /// Whether the voters for which `counts` holds can decide.
    pub fn has_quorum(&self, counts: impl Fn(PeerId) -> bool) -> bool {
        let majority =
            |voters: &[PeerId]| voters.iter().filter(|peer| counts(**peer)).count() > voters.len() / 2;
        majority(&self.voters) && (!self.is_joint() || majority(&self.outgoing))
    }

    pub(crate) fn has_reached(&self, target: &Self) -> bool {
        self.version == target.version
            && !self.is_joint()
            && same_set(&self.voters, &target.voters)
            && same_set(&self.learners, &target.learners)
    }

    /// The next membership on the way to `target`, or `None` if there is nothing to do.
    ///
    /// Old voters leave a joint membership as learners and are dropped by a further entry. Once that entry
    /// commits, a majority of the new voters knows that the joint phase is over and no longer needs their votes.
    pub(crate) fn next_step(&self, target: Option<&Self>) -> Option<Self> {
        let non_voters =
            |of: &Self| of.members().filter(|peer| !self.voters.contains(peer)).collect::<Vec<_>>();
        if self.is_joint() {
            return Some(Self { outgoing: Vec::new(), learners: non_voters(self), ..self.clone() });
        }
        let target = target.filter(|target| target.version >= self.version && !self.has_reached(target))?;
        let mut next = Self { version: target.version, learners: non_voters(target), ..self.clone() };
        if same_set(&next.learners, &self.learners) && !same_set(&self.voters, &target.voters) {
            next.outgoing = std::mem::replace(&mut next.voters, target.voters.clone());
            next.learners.retain(|peer| !target.voters.contains(peer));
        }
        Some(next)
    }
}

fn same_set(left: &[PeerId], right: &[PeerId]) -> bool {
    left == right || (left.len() == right.len() && left.iter().all(|peer| right.contains(peer)))
}
