//! A stream that is being restored from a backup. It has a group and files, but is not in the catalogue.
//!
//! A marker file exists from before the stream's directory is created until the catalogue has the stream.
//! After a crash, the marker shows that the directory is safe to delete.

use std::path::PathBuf;
use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::publish_scope::PublishScope;
use api::jetstream::stream::Storage as StorageType;
use jetstream::limits::Limits;
use jetstream::stream::restore::{Restore, RestoreError};
use jetstream::{Outside, Stream};
use multiraft::GroupId;
use store::Timestamp;
use store::disk::{self, Open};
use store::state_file;

use crate::base::host::Host;
use crate::catalogue::Asset;
use crate::storage::discard::discard;
use crate::storage::evidence::Evidence;
use crate::storage::layout::{OpenHints, Storage};

/// Archive bytes between checkpoints, which bound memory and open files.
const CHECKPOINT_BYTES: u64 = 64 << 20;
const MARKERS: &str = "restores";

/// The surroundings of a stream that no client can reach yet.
pub(crate) struct Isolated {
    pub(crate) host: Arc<dyn Host>,
    /// The time that the cluster agrees on.
    pub(crate) clock: Box<dyn Fn() -> Timestamp + Send + Sync>,
    pub(crate) limits: Arc<Limits>,
}

impl Outside for Isolated {
    fn now(&self) -> Timestamp {
        (self.clock)()
    }

    fn has_receiver(&self, _subject: &[u8], _group: &[u8]) -> bool {
        false
    }

    fn has_interest(&self, _subject: &[u8]) -> bool {
        false
    }

    fn random(&mut self) -> u64 {
        self.host.random()
    }

    fn limits(&self) -> &Limits {
        &self.limits
    }
}

/// All methods wait for the disk. Dropping a draft deletes its files.
pub(crate) struct Draft {
    pub(crate) asset: Arc<Asset>,
    /// Its creation has been proposed and may commit, so dropping it keeps the files.
    pub(crate) is_proposed: bool,
    storage: Arc<Storage>,
    outside: Isolated,
    restore: Option<Restore>,
    /// Archive bytes that the last checkpoint covers.
    checkpointed: u64,
}

impl Draft {
    pub(crate) fn open(
        storage: Arc<Storage>,
        outside: Isolated,
        asset: Arc<Asset>,
        payload_max: usize,
        scopes: Vec<PublishScope>,
    ) -> Result<Self, ApiError> {
        let mut draft = Self { asset, is_proposed: false, storage, outside, restore: None, checkpointed: 0 };
        if draft.is_durable() {
            mark(&draft.storage, draft.asset.group)
                .map_err(|error| ErrorCode::STREAM_RESTORE.because(error))?;
        }
        let opened = draft.storage.open_stream(&draft.asset, OpenHints::empty(false));
        let (stream, _) = opened.map_err(|error| ErrorCode::STREAM_RESTORE.because(error))?;
        draft.restore = Some(Restore::new(stream, payload_max).with_scopes(scopes));
        Ok(draft)
    }

    fn is_durable(&self) -> bool {
        self.asset.config.storage == StorageType::File
    }

    /// Unpacks the next chunk of the archive.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        let is_durable = self.is_durable();
        let Some(restore) = &mut self.restore else { return Ok(()) };
        restore.push(chunk);
        while restore.advance(&mut self.outside)? {
            if is_durable && restore.unpacked() - self.checkpointed >= CHECKPOINT_BYTES {
                self.checkpointed = restore.unpacked();
                checkpoint_now(restore.stream())?;
            }
            // No shard may be awake to start it.
            self.storage.write_back.take_job().into_iter().for_each(|job| job());
        }
        Ok(())
    }

    /// Ends the archive and makes the stream durable.
    pub(crate) fn finish(&mut self) -> Result<(), RestoreError> {
        let is_durable = self.is_durable();
        let Some(restore) = &mut self.restore else { return Ok(()) };
        restore.finish(&mut self.outside)?;
        // The log starts after index 1, so that lost files are not mistaken for a new, empty stream.
        restore.stream().cover(1);
        if is_durable {
            checkpoint_now(restore.stream())?;
        }
        Ok(())
    }

    /// The configurations of the consumers restored so far. It does not wait for the disk.
    pub(crate) fn consumer_configs(&mut self) -> Vec<Arc<ConsumerConfig>> {
        let consumers = self.restore.iter_mut().flat_map(|restore| restore.stream().consumers());
        consumers.map(|consumer| Arc::clone(consumer.config())).collect()
    }

    /// Takes the stream, now that the catalogue has it.
    pub(crate) fn adopt(mut self) -> Option<Stream> {
        // The next start removes a marker that is left behind.
        if self.is_durable()
            && let Err(error) = unmark(&self.storage, self.asset.group)
        {
            tracing::warn!("JetStream: {error}");
        }
        self.restore.take().map(Restore::into_stream)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        let Some(mut restore) = self.restore.take() else { return };
        restore.cancel(&mut self.outside);
        drop(restore);
        let group = self.asset.group;
        if self.is_durable()
            && !self.is_proposed
            && let Err(error) = remove(&self.storage, group)
        {
            tracing::error!("JetStream: {error}");
        }
    }
}

/// Takes a checkpoint on the calling thread.
fn checkpoint_now(stream: &mut Stream) -> Result<(), store::stream::Error> {
    let job = stream.checkpoint()?;
    stream.checkpoint_done(job())
}

fn marker(storage: &Storage, group: GroupId) -> PathBuf {
    storage.dir.join(MARKERS).join(format!("{group}"))
}

fn mark(storage: &Storage, group: GroupId) -> disk::Result<()> {
    let dir = storage.dir.join(MARKERS);
    storage.disk.create_dir_all(&dir)?;
    storage.disk.sync_dir(&storage.dir)?;
    storage.disk.open(&marker(storage, group), Open::Create)?;
    storage.disk.sync_dir(&dir)
}

fn unmark(storage: &Storage, group: GroupId) -> disk::Result<()> {
    storage.disk.remove_file(&marker(storage, group))?;
    storage.disk.sync_dir(&storage.dir.join(MARKERS))
}

fn remove(storage: &Storage, group: GroupId) -> Result<(), state_file::Error> {
    discard(storage, group, &Evidence::UNFINISHED_RESTORE, Timestamp(0))?;
    Ok(unmark(storage, group)?)
}

/// Removes the markers of interrupted restores, and their files unless `keep` says otherwise.
pub(crate) fn clean_up(storage: &Storage, keep: impl Fn(GroupId) -> bool) -> Result<(), state_file::Error> {
    for group in storage.list_groups(MARKERS)? {
        if !keep(group) {
            tracing::info!("JetStream is removing the files of an interrupted restore: {group}");
            remove(storage, group)?;
        } else {
            unmark(storage, group)?;
        }
    }
    Ok(())
}
