//! Messages between replicas, and the batches that carry them from one server to another.
//!
//! ```text
//! batch  version (1 byte, 2)  frame*
//! frame  length of body (4 bytes)  CRC-32 of body (4 bytes)  body
//! body   group  from  to  kind (1 byte)  flags (1 byte)  fields (1 byte)  number*  [count  entry*]
//! entry  term  length * 2 + is_membership  payload
//! ```
//!
//! Fixed-width integers are little endian and the others LEB128. `fields` has one bit for each number that is not
//! zero. Only appends have entries. Frames are self-contained, so a batch can be split without decoding them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use codec::Put;

use crate::decode::{DecodeError, NUMBER_MAX, take_byte, take_bytes, take_number, take_version};
use crate::membership::Membership;
use crate::types::{Entry, GroupId, PeerId};

const VERSION: u8 = 2;
const FRAME_HEADER_LEN: usize = 8;
/// An append smaller than this fraction of its batch is copied, so that its entries do not pin the batch.
const SHARED_FRACTION: usize = 4;

/// Bits of [`Message::flags`].
pub(crate) mod flag {
    /// A negative response.
    pub(crate) const REJECT: u8 = 1;
    /// A vote request that the leader asked for. It overrides the leader's lease.
    pub(crate) const TRANSFER: u8 = 1 << 1;
    /// An append at the start of the leader's log. A follower that rejects it needs a snapshot.
    pub(crate) const LOG_START: u8 = 1 << 2;
    /// The sender ignores appends until it has restored a snapshot.
    pub(crate) const HELD: u8 = 1 << 3;
    /// The sender will not lead.
    pub(crate) const INELIGIBLE: u8 = 1 << 4;
    /// The sender lost entries that it had acknowledged.
    pub(crate) const FORGOT: u8 = 1 << 5;
}

/// The type of a message. The first six use their fields as raft-rs does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    #[default]
    Append = 1,
    AppendResponse,
    Vote,
    VoteResponse,
    PreVote,
    PreVoteResponse,
    /// `index` and `log_term` name the last entry that the follower acknowledged, `commit` and `commit_term` a
    /// committed entry that it was sent. `hint` is the leader's commit index.
    Heartbeat,
    /// Echoes `round` and reports the follower's `commit`.
    HeartbeatResponse,
    /// A heartbeat without response that lets an up-to-date follower stop ticking.
    Hibernate,
    /// A heartbeat without response that announces a new commit index.
    Commit,
    /// A heartbeat that asks the follower to take over.
    TimeoutNow,
    /// A follower asks for a heartbeat, because the leader may be hibernating.
    Wake,
}

impl Kind {
    pub(crate) const ALL: [Self; 12] = [
        Self::Append,
        Self::AppendResponse,
        Self::Vote,
        Self::VoteResponse,
        Self::PreVote,
        Self::PreVoteResponse,
        Self::Heartbeat,
        Self::HeartbeatResponse,
        Self::Hibernate,
        Self::Commit,
        Self::TimeoutNow,
        Self::Wake,
    ];

    fn from_code(code: u8) -> Option<Self> {
        Self::ALL.get(usize::from(code).checked_sub(1)?).copied()
    }
}

/// One message between two replicas of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) group: GroupId,
    pub(crate) from: PeerId,
    pub(crate) to: PeerId,
    pub(crate) kind: Kind,
    pub(crate) flags: u8,
    pub(crate) term: u64,
    pub(crate) log_term: u64,
    pub(crate) index: u64,
    pub(crate) commit: u64,
    pub(crate) commit_term: u64,
    pub(crate) hint: u64,
    /// The leader's latest round of read barriers.
    pub(crate) round: u64,
    pub(crate) entries: Vec<Entry>,
}

impl Message {
    pub(crate) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Whether it requests a vote or grants one.
    pub(crate) fn is_vote(&self) -> bool {
        self.kind == Kind::Vote || (self.kind == Kind::VoteResponse && !self.has(flag::REJECT))
    }

    /// Appends the message to a batch, which may be empty.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.reserve(self.entries.iter().map(|entry| entry.payload.len() + 8).sum::<usize>() + 64);
        if out.is_empty() {
            out.put_u8(VERSION);
        }
        let header = out.len();
        out.put_bytes(0, FRAME_HEADER_LEN);
        [self.group.0, self.from.0, self.to.0].into_iter().for_each(|id| out.put_varint(id));
        let numbers =
            [self.term, self.log_term, self.index, self.commit, self.commit_term, self.hint, self.round];
        let fields = numbers.iter().rev().fold(0, |fields, number| fields << 1 | u8::from(*number != 0));
        out.put_slice(&[self.kind as u8, self.flags, fields]);
        numbers.into_iter().filter(|number| *number != 0).for_each(|number| out.put_varint(number));
        if self.kind == Kind::Append {
            out.put_varint(self.entries.len() as u64);
            for entry in &self.entries {
                out.put_varint(entry.term);
                out.put_varint((entry.payload.len() as u64) << 1 | u64::from(entry.is_membership));
                out.put_slice(&entry.payload);
            }
        }
        let (mut header, body) = out[header..].split_at_mut(FRAME_HEADER_LEN);
        header.put_u32_le(body.len() as u32);
        header.put_u32_le(crc32fast::hash(body));
    }

    fn decode(mut body: Bytes, batch_len: usize) -> Result<Self, DecodeError> {
        let input = &mut body;
        let group = GroupId(take_number(input, u64::MAX)?);
        let (from, to) = (PeerId(take_number(input, u64::MAX)?), PeerId(take_number(input, u64::MAX)?));
        let (code, flags, fields) = (take_byte(input)?, take_byte(input)?, take_byte(input)?);
        let kind = Kind::from_code(code).ok_or(DecodeError::Kind { code })?;
        let mut numbers = [0; 7];
        for (bit, number) in numbers.iter_mut().enumerate() {
            if fields & (1 << bit) != 0 {
                *number = take_number(input, NUMBER_MAX)?;
            }
        }
        let [term, log_term, index, commit, commit_term, hint, round] = numbers;
        // raft-rs treats a message without term or sender as a local command.
        if term == 0 || from.0 == 0 {
            return Err(DecodeError::Number { number: 0 });
        }
        let entries = Vec::new();
        let mut message = Self {
            group,
            from,
            to,
            kind,
            flags,
            term,
            log_term,
            index,
            commit,
            commit_term,
            hint,
            round,
            entries,
        };
        if kind == Kind::Append {
            let is_small = body.len() * SHARED_FRACTION < batch_len;
            message.decode_entries(&mut if is_small { Bytes::copy_from_slice(&body) } else { body })?;
        }
        Ok(message)
    }

    fn decode_entries(&mut self, input: &mut Bytes) -> Result<(), DecodeError> {
        // An entry takes at least two bytes, which bounds the allocation.
        let count_max = input.len() as u64 / 2;
        let count = take_number(input, count_max)?;
        self.entries.reserve_exact(count as usize);
        let mut floor = self.log_term.max(1);
        for index in self.index + 1..=self.index + count {
            let term = take_number(input, NUMBER_MAX)?;
            if term < floor || term > self.term {
                return Err(DecodeError::Term { index, term, floor, ceiling: self.term });
            }
            floor = term;
            let tagged_len = take_number(input, u64::from(u32::MAX))?;
            let payload = take_bytes(input, (tagged_len >> 1) as usize)?;
            let is_membership = tagged_len & 1 != 0;
            if is_membership {
                Membership::from_entry(index, &payload)?;
            }
            self.entries.push(Entry { index, term, payload, is_membership });
        }
        Ok(())
    }
}

/// Takes the next frame, including its header.
fn take_frame<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let len = FRAME_HEADER_LEN + input.first_chunk().map_or(0, |len| u32::from_le_bytes(*len) as usize);
    let Some((frame, rest)) = input.split_at_checked(len) else {
        return Err(DecodeError::Short { missing: len - input.len() });
    };
    *input = rest;
    Ok(frame)
}

pub(crate) fn decode_batch(batch: &Bytes) -> Result<Vec<Message>, DecodeError> {
    let mut input = &batch[..];
    take_version(&mut input, VERSION)?;
    let mut messages = Vec::new();
    while !input.is_empty() {
        let (header, body) = take_frame(&mut input)?.split_at(FRAME_HEADER_LEN);
        let (found, expected) = ((&header[4..]).get_u32_le(), crc32fast::hash(body));
        if found != expected {
            return Err(DecodeError::Checksum { found, expected });
        }
        messages.push(Message::decode(batch.slice_ref(body), batch.len())?);
    }
    Ok(messages)
}

/// Splits a batch into one batch per shard, keeping the order of messages. A batch for a single shard is not
/// copied. Checksums are left to [`crate::Node::step`].
///
/// # Errors
///
/// If the framing is malformed.
pub fn split_batch(
    bytes: Bytes,
    shard_of: impl Fn(GroupId) -> usize,
) -> Result<Vec<(usize, Bytes)>, DecodeError> {
    let mut input = &bytes[..];
    take_version(&mut input, VERSION)?;
    let mut frames = Vec::new();
    while !input.is_empty() {
        let frame = take_frame(&mut input)?;
        let group = GroupId(take_number(&mut &frame[FRAME_HEADER_LEN..], u64::MAX)?);
        frames.push((shard_of(group), frame));
    }
    if let Some(&(first, _)) = frames.first()
        && frames.iter().all(|(shard, _)| *shard == first)
    {
        return Ok(vec![(first, bytes)]);
    }
    frames.sort_by_key(|(shard, _)| *shard);
    let join = |frames: &[(usize, &[u8])]| {
        let mut batch = Vec::with_capacity(1 + frames.iter().map(|(_, frame)| frame.len()).sum::<usize>());
        batch.push(VERSION);
        frames.iter().for_each(|(_, frame)| batch.extend_from_slice(frame));
        (frames[0].0, Bytes::from(batch))
    };
    Ok(frames.chunk_by(|left, right| left.0 == right.0).map(join).collect())
}

/// Copies a batch without its appends, for a receiver that has no room for entries. Heartbeats, votes and
/// responses remain. The copy ends at the first malformed frame.
#[must_use]
pub fn without_appends(batch: &[u8]) -> Bytes {
    partition(batch, |_, _| {}).into()
}

/// One append of a batch. `prefix` followed by `frame` is a batch of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Append {
    /// The group that sends it.
    pub group: GroupId,
    /// The start of a batch.
    pub prefix: &'static [u8],
    /// The encoded message.
    pub frame: Bytes,
}

/// Takes the appends out of a batch from [`crate::Output::Send`], so that they can wait for a slow link while
/// the other messages go ahead. Returns a batch of those, if there are any. Large appends are not copied.
#[must_use]
pub fn separate_appends(batch: &Bytes) -> (Option<Bytes>, Vec<Append>) {
    let mut appends = Vec::new();
    let others = partition(batch, |group, frame| {
        let is_small = frame.len() * SHARED_FRACTION < batch.len();
        let frame = if is_small { Bytes::copy_from_slice(frame) } else { batch.slice_ref(frame) };
        appends.push(Append { group, prefix: &[VERSION], frame });
    });
    ((others.len() > 1).then(|| others.into()), appends)
}

/// Passes the frames of appends to `take`, and returns a batch of the other frames.
fn partition<'a>(batch: &'a [u8], mut take: impl FnMut(GroupId, &'a [u8])) -> Vec<u8> {
    let append_group = |mut body: &[u8]| {
        let [group, from, to] = [(); 3].map(|()| take_number(&mut body, u64::MAX).ok());
        group.filter(|_| from.and(to).is_some() && body.first() == Some(&(Kind::Append as u8)))
    };
    let (version, mut input) = batch.split_at(batch.len().min(1));
    let mut others = version.to_vec();
    while let Ok(frame) = take_frame(&mut input) {
        match append_group(&frame[FRAME_HEADER_LEN..]) {
            Some(group) => take(GroupId(group), frame),
            None => others.extend_from_slice(frame),
        }
    }
    others
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(group: u64, kind: Kind) -> Message {
        Message {
            group: GroupId(group),
            from: PeerId(1),
            to: PeerId(2),
            kind,
            term: 300,
            ..Message::default()
        }
    }

    fn append(payload: Bytes, is_membership: bool) -> Message {
        let entries = vec![Entry { index: 128, term: 7, payload, is_membership }];
        Message { index: 127, log_term: 7, commit: NUMBER_MAX, entries, ..message(u64::MAX, Kind::Append) }
    }

    fn batch(messages: &[Message]) -> Bytes {
        let mut out = BytesMut::new();
        messages.iter().for_each(|message| message.encode(&mut out));
        out.freeze()
    }

    #[test]
    fn messages_round_trip() {
        let mut messages =
            vec![append(Bytes::new(), false), append(Membership::of([PeerId(4)]).encode(), true)];
        messages.extend(Kind::ALL.map(|kind| Message {
            flags: 5,
            hint: 3,
            round: 9,
            commit_term: 2,
            ..message(5, kind)
        }));
        assert_eq!(decode_batch(&batch(&messages)), Ok(messages));
    }

    #[test]
    fn layouts_are_stable() {
        let bytes = batch(&[Message { flags: flag::REJECT, index: 12, ..message(7, Kind::AppendResponse) }]);
        assert_eq!(bytes[..5], [2, 9, 0, 0, 0]);
        assert_eq!(bytes[9..], [7, 1, 2, 2, 1, 0b101, 0xac, 2, 12]);
        let membership =
            Membership { version: 8, index: 9, learners: vec![PeerId(5)], ..Membership::of([PeerId(4)]) };
        assert_eq!(membership.encode()[..], [1, 8, 9, 1, 4, 0, 1, 5]);
    }

    #[test]
    fn small_appends_do_not_pin_a_large_batch() {
        let bytes = batch(&[append(vec![1; 400].into(), false), append("small".into(), false)]);
        let is_shared =
            |message: &Message| bytes.as_ptr_range().contains(&message.entries[0].payload.as_ptr());
        assert_eq!(Vec::from_iter(decode_batch(&bytes).unwrap().iter().map(is_shared)), [true, false]);
    }

    #[test]
    fn damage_and_truncation_are_detected() {
        let good = batch(&[append("payload".into(), false)]);
        for at in 0..good.len() {
            let mut bad = good.to_vec();
            bad[at] ^= 0x10;
            assert!(decode_batch(&bad.into()).is_err(), "byte {at}");
            // The version byte alone is an empty batch.
            assert_eq!(decode_batch(&good.slice(..at)).is_ok(), at == 1);
            assert_eq!(split_batch(good.slice(..at), |_| 0).is_ok(), at == 1);
        }
    }

    #[test]
    fn impossible_messages_are_refused() {
        let cases = [
            (Message { term: 0, ..message(1, Kind::Vote) }, DecodeError::Number { number: 0 }),
            (Message { index: u64::MAX, ..message(1, Kind::Vote) }, DecodeError::Number { number: u64::MAX }),
            (
                Message { term: 6, ..append(Bytes::new(), false) },
                DecodeError::Term { index: 128, term: 7, floor: 7, ceiling: 6 },
            ),
            (append(Membership::default().encode(), true), DecodeError::Membership),
            (append(Membership::of([PeerId(1); 2]).encode(), true), DecodeError::Membership),
        ];
        for (message, error) in cases {
            assert_eq!(decode_batch(&batch(&[message])), Err(error));
        }
    }

    #[test]
    fn only_appends_are_shed() {
        let all = Kind::ALL.map(|kind| message(300, kind));
        let mixed = [&all[..], &[append("payload".into(), false)], &all].concat();
        assert_eq!(without_appends(&batch(&mixed)), batch(&[&all[1..], &all[1..]].concat()));
    }

    #[test]
    fn separated_appends_are_batches_of_their_own() {
        let (large, small) = (append(vec![1; 400].into(), false), message(3, Kind::Append));
        let heartbeat = message(3, Kind::Heartbeat);
        let mixed = batch(&[heartbeat.clone(), large.clone(), small.clone()]);
        let (others, appends) = separate_appends(&mixed);
        assert_eq!(others, Some(batch(&[heartbeat])));
        for (append, expected) in appends.iter().zip([&large, &small]) {
            assert_eq!(append.group, expected.group);
            assert_eq!([append.prefix, &append.frame].concat(), batch(std::slice::from_ref(expected)));
        }
        let is_shared = |append: &Append| mixed.as_ptr_range().contains(&append.frame.as_ptr());
        assert_eq!(Vec::from_iter(appends.iter().map(is_shared)), [true, false]);
        assert_eq!(separate_appends(&batch(&[large])).0, None);
    }

    #[test]
    fn batches_split_by_shard_in_order() {
        let of =
            |groups: &[u64]| batch(&Vec::from_iter(groups.iter().map(|group| message(*group, Kind::Wake))));
        let bytes = of(&[5, 2, 3]);
        assert_eq!(
            split_batch(bytes.clone(), |group| group.0 as usize % 2),
            Ok(vec![(0, of(&[2])), (1, of(&[5, 3]))])
        );
        assert_eq!(split_batch(bytes.clone(), |_| 4).unwrap()[0].1.as_ptr(), bytes.as_ptr());
    }
}
