//! The jobs that were replayed to a consumer, and what it needs to recognise its dead letters.
//!
//! A replayed job is not in the stream, so no other consumer, limit or mirror sees it. The consumer holds the message
//! until it is acknowledged, and tracks it like any other under an *alias*: its sequence with the top bit set. No
//! stream reaches that range, so removals and the ack floor pass it by. Clients see the original sequence.
//!
//! A job has no other copy, so it lasts as long as a message of the stream would: nothing removes a consumer that holds
//! one, or its dead-letter subject, except the loss or deletion of the whole stream.
//!
//! The dead letter is in another Raft group, and is deleted after the job has committed here. A *receipt* covers the
//! time between, so that a repeated replay adds nothing. Dropping receipts starts a new *epoch*. A replay that read its
//! letters in an earlier one may hold deleted letters, and has to read again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use codec::{Put, Reader};
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use store::Timestamp;
use store::stream::Message;
use twox_hash::XxHash3_64;

use crate::command::{STORED_SEQUENCE_MAX, is_storable_subject};

/// The bit that makes a sequence an alias. All aliases are above it, and all stored sequences below.
pub(crate) const ALIAS: u64 = 1 << 63;
/// The memory of a consumer's jobs, which each of its checkpoints writes. A single job may be larger.
pub(crate) const JOBS_BYTES_MAX: usize = 8 << 20;
/// The memory of a job besides its content.
const JOB_BYTES: usize = 256;
/// Receipts of 64 interrupted replays.
const RECEIPTS_MAX: usize = 16_384;

#[inline]
pub(crate) fn is_alias(sequence: u64) -> bool {
    sequence >= ALIAS
}

/// The sequence that clients see.
#[inline]
pub(crate) fn original(sequence: u64) -> u64 {
    sequence & !ALIAS
}

/// The receipt for a dead letter with this replay id.
pub(crate) fn receipt(id: &str) -> u64 {
    XxHash3_64::oneshot(id.as_bytes())
}

/// Signs a consumer's dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Signer {
    pub(crate) key: [u64; 2],
    /// Messages up to this sequence may have a dead letter from before the key existed.
    pub(crate) unsigned_up_to: u64,
}

impl Signer {
    fn mac(&self, job: &Message) -> Hmac<Sha256> {
        let key = self.key.map(u64::to_le_bytes);
        let Ok(mut mac) = Hmac::new_from_slice(key.as_flattened()) else {
            unreachable!("any key length is valid")
        };
        let numbers = [original(job.sequence).to_le_bytes(), job.timestamp.0.to_le_bytes()];
        for part in [numbers.as_flattened(), &job.subject, &job.headers, &job.payload] {
            Mac::update(&mut mac, &(part.len() as u64).to_le_bytes());
            Mac::update(&mut mac, part);
        }
        mac
    }

    /// The first half of the job's HMAC, in hexadecimal.
    pub(crate) fn sign(&self, job: &Message) -> String {
        let tag = self.mac(job).finalize().into_bytes();
        format!("{:032x}", u128::from_be_bytes(std::array::from_fn(|at| tag[at])))
    }

    pub(crate) fn verifies(&self, job: &Message, signature: &[u8]) -> bool {
        let tag = str::from_utf8(signature).ok().and_then(|text| u128::from_str_radix(text, 16).ok());
        tag.is_some_and(|tag| self.mac(job).verify_truncated_left(&tag.to_be_bytes()).is_ok())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Job {
    /// Its sequence is the alias.
    pub(crate) message: Message,
    pub(crate) replayed_at: Timestamp,
}

impl Job {
    pub(crate) fn size(&self) -> usize {
        JOB_BYTES + self.message.subject.len() + self.message.headers.len() + self.message.payload.len()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let Message { sequence, timestamp, subject, headers, payload } = &self.message;
        out.put_varint(original(*sequence));
        out.put_signed(timestamp.0);
        [subject, headers, payload].into_iter().for_each(|part| out.put_string(part));
        out.put_signed(self.replayed_at.0);
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        let message = Message {
            sequence: ALIAS | reader.varint().ok().filter(|own| *own <= STORED_SEQUENCE_MAX)?,
            timestamp: Timestamp(reader.signed().ok()?),
            subject: Bytes::copy_from_slice(reader.string().ok().filter(|own| is_storable_subject(own))?),
            headers: Bytes::copy_from_slice(reader.string().ok()?),
            payload: Bytes::copy_from_slice(reader.string().ok()?),
        };
        Some(Self { message, replayed_at: Timestamp(reader.signed().ok()?) })
    }
}

/// The content of a `Command::Replay`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplayChange {
    pub(crate) jobs: Vec<Job>,
    /// The receipts for those jobs.
    pub(crate) receipts: Vec<u64>,
    /// The receipts whose dead letters are deleted.
    pub(crate) settled: Vec<u64>,
}

impl ReplayChange {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_jobs(&mut out, self.jobs.iter());
        put_numbers(&mut out, self.receipts.iter());
        put_numbers(&mut out, self.settled.iter());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let reader = &mut Reader::new(bytes);
        Some(Self {
            jobs: read_jobs(reader)?,
            receipts: read_numbers(reader)?,
            settled: read_numbers(reader)?,
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Replays {
    pub(crate) signer: Option<Signer>,
    /// The jobs that were replayed since the consumer was created or reset.
    pub(crate) count: u64,
    pub(crate) epoch: u64,
    /// Oldest first.
    pub(crate) receipts: VecDeque<u64>,
    jobs: BTreeMap<u64, Job>,
    bytes: usize,
}

impl Replays {
    /// The unfinished jobs, by alias.
    pub(crate) fn jobs(&self) -> &BTreeMap<u64, Job> {
        &self.jobs
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn apply(&mut self, change: &ReplayChange) {
        change.jobs.iter().for_each(|job| self.insert(job.clone()));
        self.count = self.count.saturating_add(change.jobs.len() as u64);
        self.receipts.extend(&change.receipts);
        self.receipts.drain(..self.receipts.len().saturating_sub(RECEIPTS_MAX));
        if !change.settled.is_empty() {
            let settled = BTreeSet::from_iter(&change.settled);
            self.receipts.retain(|receipt| !settled.contains(receipt));
            self.epoch = self.epoch.wrapping_add(1);
        }
    }

    fn insert(&mut self, job: Job) {
        self.remove(job.message.sequence);
        self.bytes += job.size();
        self.jobs.insert(job.message.sequence, job);
    }

    pub(super) fn remove(&mut self, alias: u64) {
        self.bytes -= self.jobs.remove(&alias).map_or(0, |job| job.size());
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_byte(self.signer.is_some().into());
        let signer = self.signer.iter().flat_map(|own| [own.key[0], own.key[1], own.unsigned_up_to]);
        signer.chain([self.count, self.epoch]).for_each(|number| out.put_varint(number));
        put_numbers(out, self.receipts.iter());
        put_jobs(out, self.jobs.values());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        let (is_signed, mut number) = (reader.u8().ok()? != 0, || reader.varint().ok());
        let signer = if is_signed {
            Some(Signer { key: [number()?, number()?], unsigned_up_to: number()? })
        } else {
            None
        };
        let (count, epoch) = (number()?, number()?);
        let mut replays =
            Self { signer, count, epoch, receipts: read_numbers(reader)?.into(), ..Self::default() };
        read_jobs(reader)?.into_iter().for_each(|job| replays.insert(job));
        Some(replays)
    }
}

fn put_jobs<'a>(out: &mut Vec<u8>, jobs: impl ExactSizeIterator<Item = &'a Job>) {
    out.put_varint(jobs.len() as u64);
    jobs.for_each(|job| job.encode(out));
}

fn read_jobs(reader: &mut Reader<'_>) -> Option<Vec<Job>> {
    (0..reader.count(1).ok()?).map(|_| Job::decode(reader)).collect()
}

fn put_numbers<'a>(out: &mut Vec<u8>, numbers: impl ExactSizeIterator<Item = &'a u64>) {
    out.put_varint(numbers.len() as u64);
    numbers.for_each(|number| out.put_varint(*number));
}

fn read_numbers(reader: &mut Reader<'_>) -> Option<Vec<u64>> {
    (0..reader.count(1).ok()?).map(|_| reader.varint().ok()).collect()
}
