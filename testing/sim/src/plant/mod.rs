//! Bugs that are planted in the host or the disk, to show that the checks can fail. The engine is unchanged.

mod disk;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use store::disk::Disk;
use store::disk::fault::FaultDisk;

use crate::message::{DEAD_LETTERS, JOB_PREFIX, Message, text};
use disk::{BrokenDisk, Defect};

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plant {
    /// The disk skips syncs of files whose path contains this text.
    SyncIgnored(&'static str),
    /// The disk skips the syncs of the WAL shortly before the last power loss. No later write exposes the loss.
    LastSyncsIgnored,
    /// Syncs of block files fail. The disk repeats them and reports the second result.
    SyncRetried,
    /// The disk does not replace a stream's key file when the master key changes.
    KeysKept,
    /// The disk leaves a file behind for each WAL segment that is recycled.
    SegmentsLeaked,
    /// The host hides the engine's damage reports.
    DamageUnreported,
    /// The host panics when it is given a background job.
    JobsPanic,
    /// The host panics when a message is sent to this subject.
    SendPanics(&'static str),
    /// The host keeps a buffer of 32 KiB for each message that it has sent.
    BuffersKept,
    /// The host drops snapshot and repair frames.
    BulkLaneDropped,
    /// The host changes message subjects inside Raft appends, and corrects the checksum.
    AppendsAltered,
    /// The host disables the headers whose name starts with this text.
    HeaderIgnored(&'static str),
    /// The host confirms requests whose subject starts with this text, and drops them.
    RequestFaked(&'static str),
    /// The host confirms the dead letters of the second account, and drops them.
    LettersFaked,
    /// The host empties some of the deliveries to mirrors and sources.
    CopiesEmptied,
    /// The host answers key-value reads from a cache that it never invalidates.
    ReadsCached,
    /// The host does not pass the account's limits to the engine.
    LimitsIgnored,
    /// The host's wall clock is a day ahead, on all servers.
    ClocksAhead,
    /// The host reports a route as closed while replication data is queued on it.
    BusyRoutesClosed,
    /// The host sends each append, snapshot chunk and repair twice.
    FramesRepeated,
    /// The host sends no appends while any server is unreachable.
    AppendsAwaitAllServers,
    /// The host makes a shard wait for the sync of each batch that it gives to the WAL thread.
    ShardsAwaitSyncs,
    /// Deleting a restore point also deletes the segments that were written for it.
    SegmentsExpireWithTheirPoint,
    /// The listing of named backups is always empty.
    HoldsUnlisted,
    /// The host replaces the first text by the second in all message bodies.
    BodyAltered(&'static str, &'static str),
    /// The same in all subjects.
    SubjectAltered(&'static str, &'static str),
}

/// The planted bug of a run, if any, with its state.
#[derive(Debug, Default)]
pub(crate) struct Planted {
    plant: Option<Plant>,
    /// The run is in its last phase.
    pub(crate) is_ending: Arc<AtomicBool>,
    /// Read requests by reply subject.
    reads: BTreeMap<String, Bytes>,
    /// The first answer to each read request.
    cache: BTreeMap<Bytes, Bytes>,
}

impl Planted {
    pub(crate) fn new(plant: Option<Plant>) -> Self {
        Self { plant, ..Self::default() }
    }

    pub(crate) fn is(&self, plant: Plant) -> bool {
        self.plant == Some(plant)
    }

    pub(crate) fn wrap_disk(&self, inner: FaultDisk) -> Arc<dyn Disk> {
        let defect = match self.plant {
            Some(Plant::SyncIgnored(path)) => Defect::SyncIgnored(path),
            Some(Plant::LastSyncsIgnored) => {
                let is_active = Arc::clone(&self.is_ending);
                return Arc::new(BrokenDisk { inner, defect: Defect::SyncIgnored("/log/"), is_active });
            }
            Some(Plant::SyncRetried) => Defect::SyncRetried,
            Some(Plant::KeysKept) => Defect::KeysKept,
            Some(Plant::SegmentsLeaked) => Defect::SegmentsLeaked,
            _ => return Arc::new(inner),
        };
        Arc::new(BrokenDisk { inner, defect, is_active: Arc::new(true.into()) })
    }

    pub(crate) fn alter_message(&mut self, message: &mut Message) {
        match (self.plant, &message.reply) {
            (Some(Plant::HeaderIgnored(name)), _) => {
                message.headers = message.headers.replace(name, "Ignored")
            }
            (Some(Plant::SendPanics(subject)), _) => assert!(message.to != subject, "planted panic"),
            (Some(Plant::BodyAltered(from, to)), _) => {
                message.body = text(&message.body).replace(from, to).into()
            }
            (Some(Plant::SubjectAltered(from, to)), _) => {
                (message.to, message.subject) =
                    (message.to.replace(from, to), message.subject.replace(from, to))
            }
            (Some(Plant::RequestFaked(prefix)), Some(reply)) if message.to.starts_with(prefix) => {
                let body =
                    if prefix == DEAD_LETTERS { r#"{"stream":"DEAD","seq":1,"kept":true}"# } else { "{}" };
                *message = Message::new(reply, body);
            }
            (Some(Plant::LettersFaked), Some(reply))
                if message.to == "S1.k0" && message.body.starts_with(JOB_PREFIX.as_bytes()) =>
            {
                *message = Message::new(reply, r#"{"stream":"S1","seq":1,"kept":true}"#);
            }
            (Some(Plant::ReadsCached), Some(reply)) if message.to.contains(".MSG.GET.") => {
                self.reads.insert(reply.clone(), message.body.clone());
            }
            (Some(Plant::CopiesEmptied), _)
                if message.to != message.subject && message.subject == "KV.k0" =>
            {
                message.body.clear()
            }
            (Some(Plant::ReadsCached), None) => {
                if let Some(request) = self.reads.remove(&message.to) {
                    message.body = self.cache.entry(request).or_insert_with(|| message.body.clone()).clone();
                }
            }
            _ => {}
        }
    }
}

/// Changes a subject in the first message of a Raft batch: version byte, length, checksum, body.
pub(crate) fn alter_append(batch: &mut [u8]) -> Option<()> {
    let (header, rest) = batch.split_at_mut_checked(9)?;
    let body = rest.get_mut(..u32::from_le_bytes(*header[1..].first_chunk()?) as usize)?;
    let subject = body.windows(3).position(|window| window == b".k4")?;
    body[subject + 2] = b'3';
    header[5..].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
    Some(())
}
