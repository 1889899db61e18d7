//! Keeps the volume's queue short while small commits wait for it.
//!
//! A volume serves requests in order, so a WAL sync waits for all bulk data that is in flight. While small commits
//! occur, a stream's file is therefore written out in *pieces* before its sync, one piece at a time on the whole server.
//! A piece is what the volume writes in a few times the duration of a WAL sync. This covers everything that streams
//! sync: the blocks of busy streams and of snapshots, checkpoints, runs and compacted blocks.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{FairMutex, Mutex};
use store::disk::{Disk, File, Open, Result};

/// Further small commits are expected for this long after one.
const EXPECTED_FOR: Duration = Duration::from_secs(2);
/// Cloud volumes count up to this size as one request. Less than this is synced at once.
const PIECE_BYTES_MIN: u64 = 256 << 10;
/// A piece should take this many times as long as a quick WAL sync, so that its own latency costs little throughput.
const SYNCS_PER_PIECE: u32 = 4;
const PIECE_TIME_MIN: Duration = Duration::from_millis(2);
/// The time of a quick sync grows by at most one part in this many with each sync.
const GROWTH_DIVISOR: u32 = 16;
/// The least and the most by which one piece's duration changes the size of the next.
const RESIZE_MIN: f64 = 0.5;
const RESIZE_MAX: f64 = 1.5;

/// Reads the monotonic clock.
pub(crate) type Clock = Box<dyn Fn() -> Duration + Send + Sync>;

/// The pace of one server's bulk writes.
pub(crate) struct Pace {
    clock: Clock,
    small_commits: Mutex<SmallCommits>,
    piece_bytes: AtomicU64,
    /// Locked while a full piece is in flight.
    turn: FairMutex<()>,
}

#[derive(Default)]
struct SmallCommits {
    expected_until: Duration,
    /// Follows the quickest recent WAL sync, which has waited for nothing else.
    quick_sync: Option<Duration>,
}

impl Pace {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            small_commits: Mutex::default(),
            piece_bytes: PIECE_BYTES_MIN.into(),
            turn: FairMutex::new(()),
        }
    }

    /// Records a WAL sync for which a small commit has waited.
    pub(crate) fn record_small_commit(&self, began: Duration, ended: Duration) {
        let (mut commits, duration) = (self.small_commits.lock(), ended.saturating_sub(began));
        commits.expected_until = ended + EXPECTED_FOR;
        let grown = commits.quick_sync.map(|quick| quick + quick / GROWTH_DIVISOR + Duration::from_micros(1));
        commits.quick_sync = Some(grown.map_or(duration, |grown| grown.min(duration)));
    }

    /// How long a piece should take. `None` if no small commit is expected.
    pub(crate) fn piece_time(&self) -> Option<Duration> {
        let (now, commits) = ((self.clock)(), self.small_commits.lock());
        let quick_sync = commits.quick_sync.filter(|_| now < commits.expected_until)?;
        Some(PIECE_TIME_MIN.max(quick_sync * SYNCS_PER_PIECE))
    }

    /// Writes out the dirty bytes, including those that arrive meanwhile, until one piece has taken all that was left.
    fn write_out(&self, file: &dyn File, dirty: &Mutex<Range<u64>>) -> Result<()> {
        let dirty_bytes = || Some(dirty.lock()).map_or(0, |dirty| dirty.end - dirty.start);
        while dirty_bytes() > PIECE_BYTES_MIN
            && let Some(piece_time) = self.piece_time()
        {
            let piece_bytes = self.piece_bytes.load(Relaxed);
            let turn = (dirty_bytes() > piece_bytes).then(|| self.turn.lock());
            let (piece, began) = (take_first(&mut dirty.lock(), piece_bytes), (self.clock)());
            file.write_out(piece)?;
            let duration = (self.clock)().saturating_sub(began);
            // A short piece that is on time says nothing about a full one.
            if turn.is_some() || duration > piece_time {
                self.resize(piece_bytes, piece_time, duration);
            }
            if turn.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn resize(&self, piece_bytes: u64, piece_time: Duration, duration: Duration) {
        if piece_bytes == PIECE_BYTES_MIN && duration > piece_time {
            // The volume's latency has risen. Until a small commit shows otherwise, no write is quicker than this one.
            self.small_commits.lock().quick_sync = Some(duration);
            return;
        }
        let factor = piece_time.div_duration_f64(duration).clamp(RESIZE_MIN, RESIZE_MAX);
        self.piece_bytes.store(PIECE_BYTES_MIN.max((piece_bytes as f64 * factor) as u64), Relaxed);
    }
}

impl fmt::Debug for Pace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pace").field("piece_bytes", &self.piece_bytes).finish_non_exhaustive()
    }
}

fn take_first(range: &mut Range<u64>, bytes: u64) -> Range<u64> {
    let end = range.end.min(range.start + bytes);
    std::mem::replace(&mut range.start, end)..end
}

/// A [`Disk`] whose syncs keep a [`Pace`].
#[derive(Debug)]
pub(crate) struct PacedDisk {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) pace: Arc<Pace>,
}

impl Disk for PacedDisk {
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>> {
        let file = self.disk.open(path, how)?;
        if how == Open::Read {
            return Ok(file);
        }
        Ok(Arc::new(PacedFile { file, pace: Arc::clone(&self.pace), dirty: Mutex::default() }))
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.disk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> Result<Vec<String>> {
        self.disk.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.disk.sync_dir(path)
    }

    fn free_space(&self, path: &Path) -> Result<Option<u64>> {
        self.disk.free_space(path)
    }
}

#[derive(Debug)]
struct PacedFile {
    file: Arc<dyn File>,
    pace: Arc<Pace>,
    /// Spans the writes that are neither written out nor synced. Durability does not depend on it.
    dirty: Mutex<Range<u64>>,
}

impl File for PacedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> Result<Option<usize>> {
        self.file.read_cached(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.file.write_at(bytes, offset)?;
        let (mut dirty, end) = (self.dirty.lock(), offset + bytes.len() as u64);
        *dirty = if dirty.is_empty() { offset..end } else { dirty.start.min(offset)..dirty.end.max(end) };
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        self.pace.write_out(&*self.file, &self.dirty)?;
        *self.dirty.lock() = 0..0;
        self.file.sync()
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.file.set_len(len)
    }

    fn allocate(&self, len: u64) -> Result<()> {
        self.file.allocate(len)
    }

    fn len(&self) -> Result<u64> {
        self.file.len()
    }
}

#[cfg(test)]
mod tests {
    use store::disk::{Action, Error};

    use super::*;

    const MIB: u64 = 1 << 20;
    const LATENCY: Duration = Duration::from_millis(1);

    /// A file on a volume with a fixed latency and rate, which advances the clock.
    #[derive(Debug, Default)]
    struct Volume {
        bytes_per_second: AtomicU64,
        extra_latency: Mutex<Duration>,
        now: Mutex<Duration>,
        pieces: Mutex<Vec<Range<u64>>>,
        syncs: AtomicU64,
    }

    impl File for Volume {
        fn write_out(&self, range: Range<u64>) -> Result<()> {
            let rate = self.bytes_per_second.load(Relaxed);
            if rate == 0 {
                return Err(Error::new(Action::Sync, Path::new("file"), std::io::ErrorKind::Other.into()));
            }
            *self.now.lock() += LATENCY
                + *self.extra_latency.lock()
                + Duration::from_secs_f64((range.end - range.start) as f64 / rate as f64);
            self.pieces.lock().push(range);
            Ok(())
        }
        fn sync(&self) -> Result<()> {
            self.syncs.fetch_add(1, Relaxed);
            Ok(())
        }
        fn write_at(&self, _: &[u8], _: u64) -> Result<()> {
            Ok(())
        }
        fn read_at(&self, _: &mut [u8], _: u64) -> Result<usize> {
            unreachable!()
        }
        fn set_len(&self, _: u64) -> Result<()> {
            unreachable!()
        }
        fn allocate(&self, _: u64) -> Result<()> {
            unreachable!()
        }
        fn len(&self) -> Result<u64> {
            unreachable!()
        }
    }

    fn start(bytes_per_second: u64) -> (Arc<Volume>, PacedFile) {
        let volume = Arc::new(Volume { bytes_per_second: bytes_per_second.into(), ..Volume::default() });
        let timekeeper = Arc::clone(&volume);
        let pace = Arc::new(Pace::new(Box::new(move || *timekeeper.now.lock())));
        (Arc::clone(&volume), PacedFile { file: volume, pace, dirty: Mutex::default() })
    }

    fn commit(volume: &Volume, file: &PacedFile) {
        let now = *volume.now.lock();
        file.pace.record_small_commit(now, now + LATENCY);
    }

    /// Writes and syncs the start of the file, and returns the pieces.
    fn sync(volume: &Volume, file: &PacedFile, bytes: u64) -> Vec<Range<u64>> {
        file.write_at(&vec![0; bytes as usize], 0).unwrap();
        file.sync().unwrap();
        std::mem::take(&mut volume.pieces.lock())
    }

    #[test]
    fn only_bulk_data_is_written_in_pieces_and_only_while_small_commits_are_expected() {
        let (volume, file) = start(100 * MIB);
        assert_eq!(sync(&volume, &file, 8 * MIB), []);
        commit(&volume, &file);
        assert_eq!(sync(&volume, &file, PIECE_BYTES_MIN), []);
        let pieces = sync(&volume, &file, 8 * MIB);
        assert!(pieces[0].start == 0 && pieces.windows(2).all(|pair| pair[0].end == pair[1].start));
        assert!(8 * MIB - pieces.last().unwrap().end <= PIECE_BYTES_MIN);
        *volume.now.lock() += EXPECTED_FOR;
        assert_eq!((sync(&volume, &file, 8 * MIB), volume.syncs.load(Relaxed)), (vec![], 4));
    }

    #[test]
    fn pieces_follow_the_speed_of_the_volume() {
        let (volume, file) = start(0);
        for mebibytes_per_second in [125, 1000, 250, 2000, 125] {
            volume.bytes_per_second.store(mebibytes_per_second * MIB, Relaxed);
            let round = |_| {
                commit(&volume, &file);
                sync(&volume, &file, 8 * MIB).iter().map(|piece| piece.end - piece.start).max().unwrap()
            };
            let largest = Vec::from_iter((0..40).map(round))[39];
            let millis = 1000.0 * largest as f64 / (mebibytes_per_second * MIB) as f64;
            assert!((2.7..3.3).contains(&millis), "{millis} ms at {mebibytes_per_second} MiB/s");
        }
    }

    #[test]
    fn pieces_grow_when_the_latency_rises_between_two_small_commits() {
        let (volume, file) = start(1000 * MIB);
        commit(&volume, &file);
        sync(&volume, &file, 8 * MIB);
        *volume.extra_latency.lock() = 40 * LATENCY;
        let pieces = [8 * MIB; 3].map(|bytes| sync(&volume, &file, bytes).len());
        assert!(pieces[0] < 16 && pieces[2] <= 2, "{pieces:?}");
    }

    #[test]
    fn a_failed_piece_fails_the_sync() {
        let (volume, file) = start(0);
        commit(&volume, &file);
        file.write_at(&vec![0; MIB as usize], 0).unwrap();
        assert!(file.sync().is_err_and(|error| !error.is_transient()));
    }
}
