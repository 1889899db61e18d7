//! Default limits and buffer sizes, derived from the volume and the memory limit.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use config::options::JetStream as Options;
use store::disk::Disk;
use store::state_file::{self, Kind};
use store::stream::BLOCK_BYTES_DEFAULT;
use store::wal::SEGMENT_BYTES_DEFAULT;

use super::store_dir::{entries, os_disk};
use crate::base::{memory_limit, platform};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
/// Assumed if the file system reports no size.
const SPACE_FALLBACK: u64 = 1 << 40;
/// Memory that the default `max_memory_store` leaves to the rest of the server.
const SERVER_MEMORY: u64 = 64 * MIB;
/// The default of `max_buffered_msgs`, up to two shards.
const BUFFERED_MESSAGES: usize = 100_000;
/// WAL segments that the space above the storage limit is sized for.
const HEADROOM_SEGMENTS: u64 = 16;
/// The volume's size and the space that the store had on it: two little-endian u64.
const SPACE_FILE: Kind<'static> = Kind { magic: *b"MYELNSPC", version: 1, name: "space" };

/// The resources of this server. They are measured once, so a reload changes no default.
#[derive(Debug, Clone, Copy)]
pub(super) struct Capacity {
    /// The memory limit, or the machine's memory.
    memory: u64,
    /// Free space plus the store's own files, possibly as saved by an earlier start.
    space: u64,
    /// The same as measured at this start, if that is less.
    usable: u64,
}

impl Capacity {
    /// Measures the machine and the locked store directory.
    pub(super) fn measure(dir: &Path) -> Self {
        let machine = platform::machine_memory();
        let memory = memory_limit::detect().map_or(machine, |limit| limit.min(machine));
        let free = os_disk().free_space(dir).ok().flatten();
        let measured = free.map(|free| free.saturating_add(allocated_bytes(dir)));
        let space = measured.and_then(|space| stable_space(dir, space)).unwrap_or(SPACE_FALLBACK);
        Self { memory, space, usable: space.min(measured.unwrap_or(space)) }
    }

    /// `max_memory_store`.
    pub(super) fn memory_store(self, options: &Options) -> u64 {
        let quarter = self.memory / 4;
        options
            .max_memory_store
            .unwrap_or_else(|| self.memory.saturating_sub(SERVER_MEMORY).clamp(quarter, 3 * quarter))
    }

    /// The memory budget. The rest of the limit is for the kernel. A larger `max_memory_store` raises the budget, so
    /// that the store can be filled.
    pub(super) fn memory_budget(self, options: &Options) -> u64 {
        let store = self.memory_store(options);
        (self.memory - self.memory / 16).max(store.saturating_add(store / 4))
    }

    /// The memory that is assumed to be in use besides what is charged. Replication and backups take it in bursts, which
    /// may come after the state has grown. It leaves room for a configured `max_memory_store`.
    pub(super) fn uncharged_min(self, options: &Options, is_clustered: bool) -> u64 {
        let store = options.max_memory_store.unwrap_or(0);
        let room = (self.memory_budget(options) / 8 * 7).saturating_sub(store.saturating_add(store / 16));
        if is_clustered || options.backup.is_some() {
            SERVER_MEMORY.min(self.memory / 4).min(room)
        } else {
            0
        }
    }

    /// The size of a block. The index of a block with many subjects takes as much memory, and several are read at once.
    pub(super) fn block_bytes(self, options: &Options) -> u32 {
        let bytes = self.segment_bytes(options).min((self.memory / 128).max(MIB));
        u32::try_from(bytes).unwrap_or(u32::MAX).min(BLOCK_BYTES_DEFAULT)
    }

    /// Disk space for file streams together with their indexes and message ids. Those count against
    /// `max_file_store` only as far as the volume has no room for them beside the WAL and the reserve.
    pub(super) fn indexed_storage(self, options: &Options) -> u64 {
        let headroom = HEADROOM_SEGMENTS * self.segment_bytes(options) + self.reserve_bytes();
        self.file_store(options).max(self.usable.saturating_sub(headroom))
    }

    /// `max_file_store`.
    pub(super) fn file_store(self, options: &Options) -> u64 {
        options.max_file_store.unwrap_or(self.space / 4 * 3)
    }

    /// `max_working_memory`.
    pub(super) fn working_memory(self, options: &Options) -> u64 {
        options.max_working_memory.unwrap_or_else(|| (self.memory / 8).min(1024 * MIB))
    }

    /// The cap of message ids, which have one only if `max_working_memory` is set.
    pub(super) fn id_bytes(self, options: &Options) -> u64 {
        let borrowed = self.memory_store(options).min(self.memory / 4);
        options.max_working_memory.map_or(u64::MAX, |bytes| bytes.saturating_add(borrowed))
    }

    /// The limit of each queue that is usually empty, such as API requests or the chunks of a restore.
    pub(super) fn queue_bytes(self, payload_max: u64) -> usize {
        usize::try_from((self.memory / 8).max(2 * payload_max)).unwrap_or(usize::MAX)
    }

    /// Shards that the memory allows. More would leave each too small a queue for a burst of one stream.
    pub(super) fn shards_max(self) -> usize {
        (self.memory / (128 * MIB)).max(1) as usize
    }

    /// `max_buffered_size`, for each of this many shards.
    pub(super) fn buffered_bytes(self, options: &Options, shards: usize, payload_max: u64) -> u64 {
        options
            .max_buffered_bytes
            .unwrap_or_else(|| (self.memory / 8 / shards as u64).max(2 * payload_max).min(128 * MIB))
    }

    /// `max_outstanding_catchup`.
    pub(super) fn catchup_bytes(self, options: &Options) -> u64 {
        options.max_outstanding_catchup.unwrap_or_else(|| (self.memory / 32).min(64 * MIB))
    }

    /// Bytes that one shard may have unsynced or uncommitted.
    pub(super) fn inflight_bytes(self, options: &Options, shards: usize) -> u64 {
        (self.memory / 16 / shards as u64).min(self.segment_bytes(options))
    }

    /// The size of a WAL segment. The space above `max_file_store` has to hold about seven segments, as much
    /// again in deleted messages that wait for a checkpoint, and the reserve. Recovery loads the WAL into
    /// memory.
    pub(super) fn segment_bytes(self, options: &Options) -> u64 {
        let limit = self.file_store(options);
        let headroom = self.usable.saturating_sub(limit).max(self.usable / 8);
        let bytes = (headroom / HEADROOM_SEGMENTS).min((limit / 4).max(4 * MIB)).min(self.memory / 32);
        (bytes - bytes % (64 * KIB)).clamp(64 * KIB, SEGMENT_BYTES_DEFAULT)
    }

    /// The space that is set aside for a full disk.
    pub(super) fn reserve_bytes(self) -> u64 {
        (self.space / 32).min(8 * MIB)
    }
}

/// The window of a route connection. A stream pauses its publishers at 25 % of `max_buffered_size` and refuses them at
/// 80 %, so there is room for the windows of four peers.
pub(super) fn route_window(buffered_bytes: usize) -> usize {
    (buffered_bytes / 8).clamp(2 << 20, 64 << 20)
}

/// The space available to the store. An earlier start's value is kept unless the volume was resized or has
/// much more room now, so that other users of the volume do not change the limits at every restart.
fn stable_space(dir: &Path, space: u64) -> Option<u64> {
    let (disk, path) = (os_disk(), dir.join(SPACE_FILE.name));
    let volume = rustix::fs::statvfs(dir).ok().map(|stat| stat.f_blocks.saturating_mul(stat.f_frsize))?;
    // A missing or damaged file only means that the new measurement counts.
    if let Ok(Some(content)) = state_file::read(&disk, &path, &SPACE_FILE, None)
        && let (&[saved_volume, saved_space], []) = content.bytes.as_chunks()
        && volume.abs_diff(u64::from_le_bytes(saved_volume)) <= volume / 100
        && space - space / 8 <= u64::from_le_bytes(saved_space)
    {
        return Some(u64::from_le_bytes(saved_space));
    }
    let content = [volume, space].map(u64::to_le_bytes);
    if let Err(error) = state_file::write(&disk, &path, &SPACE_FILE, content.as_flattened(), None) {
        tracing::warn!("JetStream's default storage limit may differ after a restart: {error}");
    }
    Some(space)
}

fn allocated_bytes(path: &Path) -> u64 {
    let of_entry = |path: &Path| match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(path),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    entries(path).map(|entry| of_entry(&entry)).sum()
}

/// `max_buffered_msgs`. Streams start on the home shards, so by default those have room for a burst to all shards.
pub(super) fn buffered_messages(options: &Options, shards: usize) -> usize {
    let default = BUFFERED_MESSAGES * shards.max(engine::HOME_SHARDS) / engine::HOME_SHARDS;
    options.max_buffered_messages.map_or(default, |count| count as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_shards_queue_more_messages_unless_the_limit_is_set() {
        let limits = |options| [1, 2, 8].map(|shards| buffered_messages(&options, shards));
        assert_eq!(limits(Options::default()), [100_000, 100_000, 400_000]);
        assert_eq!(limits(Options { max_buffered_messages: Some(7), ..Options::default() }), [7; 3]);
    }

    const LARGE: Capacity = Capacity { memory: 64 << 30, space: 1 << 40, usable: 1 << 40 };

    #[test]
    fn memory_defaults_follow_the_limit() {
        let options = Options::default();
        for (memory, expected) in
            [(128, [64, 16, 16, 4]), (256, [192, 32, 16, 8]), (65536, [49152, 1024, 128, 64])]
        {
            let capacity = Capacity { memory: memory * MIB, ..LARGE };
            let shards = capacity.shards_max().min(16);
            let sizes = [
                capacity.memory_store(&options),
                capacity.working_memory(&options),
                capacity.buffered_bytes(&options, shards, MIB),
                capacity.inflight_bytes(&options, shards),
            ];
            assert_eq!(sizes.map(|bytes| bytes / MIB), expected, "{memory} MiB");
        }
    }

    #[test]
    fn a_cluster_sets_memory_aside_unless_the_memory_store_needs_it() {
        let small = Capacity { memory: 256 * MIB, ..LARGE };
        let aside = |store: Option<u64>, is_clustered| {
            let options = Options { max_memory_store: store.map(|size| size * MIB), ..Options::default() };
            small.uncharged_min(&options, is_clustered) / MIB
        };
        assert_eq!(
            [aside(None, false), aside(None, true), aside(Some(64), true), aside(Some(192), true)],
            [0, 64, 64, 6]
        );
    }

    #[test]
    fn segments_follow_the_volume_and_the_limit() {
        for (space, limit, expected) in [
            (32, 24, 512 * KIB),
            (32, 1024, 256 * KIB),
            (1024, 896, 8 * MIB),
            (65536, 20, 5 * MIB),
            (65536, 32768, 64 * MIB),
        ] {
            let options = Options { max_file_store: Some(limit * MIB), ..Options::default() };
            assert_eq!(
                Capacity { space: space * MIB, usable: space * MIB, ..LARGE }.segment_bytes(&options),
                expected,
                "{limit} of {space} MiB"
            );
        }
    }

    #[test]
    fn indexes_count_against_the_limits_only_where_resources_are_short() {
        let limit = Some(24 * MIB);
        let options = Options { max_file_store: limit, max_memory_store: limit, ..Options::default() };
        let small = Capacity { memory: 128 * MIB, space: 32 * MIB, usable: 32 * MIB };
        assert_eq!([small.indexed_storage(&options), small.memory_budget(&options)], [24 * MIB, 120 * MIB]);
        assert!(LARGE.indexed_storage(&options) > 1000 << 30 && LARGE.memory_budget(&options) > 48 << 30);
    }

    #[test]
    fn segments_shrink_when_other_files_have_filled_the_volume() {
        assert_eq!(Capacity { usable: 32 * MIB, ..LARGE }.segment_bytes(&Options::default()), 256 * KIB);
    }

    #[test]
    fn default_shares_fit_beside_a_memory_store_of_a_quarter() {
        let options = Options::default();
        for memory in [64, 128, 256, 1024, 65536].map(|size| size * MIB) {
            let capacity = Capacity { memory, ..LARGE };
            let shards = capacity.shards_max().min(16);
            let per_shard =
                capacity.buffered_bytes(&options, shards, MIB) + capacity.inflight_bytes(&options, shards);
            let sum = memory / 4
                + memory / crate::bus::buffers::OUTBOUND_PART
                + capacity.working_memory(&options)
                + capacity.catchup_bytes(&options)
                + per_shard * shards as u64;
            assert!(sum <= memory / 100 * 85, "{sum} of {memory}");
        }
    }
}
