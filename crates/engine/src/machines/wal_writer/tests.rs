//! The writer's timers, and its handling of disk errors.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use api::event::ClientInfo;
use jetstream::command::{Store, Traits, encode_store};
use parking_lot::Mutex;
use store::crypt::SeededEntropy;
use store::disk::fault::{ENOSPC, Effect, FaultDisk, Operation, Rule};
use store::stream::{Cache, Expiry, FileOptions, FileStore, StreamStore};

use super::*;
use crate::base::host::{Host, InterestObserver, Job, Now, Publisher, Routes};
use crate::base::settings::{Config, Settings};
use crate::runtime::cluster_state::ClusterWriter;
use crate::runtime::input::ShardInput;

const GROUP: GroupId = GroupId(16);
const BUSY: GroupId = GroupId(17);

/// A host that has a clock, and collects jobs. With a disk, each change to that takes a millisecond.
#[derive(Default)]
struct Clock(Mutex<Now>, OnceLock<Arc<FaultDisk>>, Mutex<Vec<Job>>);

impl Host for Clock {
    fn now(&self) -> Now {
        let mut now = *self.0.lock();
        now.monotonic += Duration::from_millis(self.1.get().map_or(0, |disk| disk.changes()));
        now
    }
    fn random(&self) -> u64 {
        unreachable!()
    }
    fn publisher(&self) -> Box<dyn Publisher> {
        unreachable!()
    }
    fn watch_interest(&self, _: &str, _: InterestObserver) -> crate::InterestWatch {
        unreachable!()
    }
    fn client(&self, _: u64) -> ClientInfo {
        unreachable!()
    }
    fn routes(&self) -> Routes {
        unreachable!()
    }
    fn write_wal(&self, batch: Batch) {
        assert!(batch.is_empty());
    }
    fn write_wal_in_place(&self, _: &Batch) -> Option<bool> {
        unreachable!()
    }
    fn spawn(&self, job: Job) {
        self.2.lock().push(job);
    }
}

fn start(sync: SyncPolicy) -> (WalWriter, Arc<Clock>, Arc<FaultDisk>) {
    let (clock, disk) = (Arc::new(Clock::default()), Arc::new(FaultDisk::new(1)));
    let options = wal::Options {
        segment_bytes: wal::SEGMENT_BYTES_MIN,
        ..wal::Options::new(Arc::new(SeededEntropy::new(1)))
    };
    let config = Config { sync, ..Config::new("server", disk.clone(), "/".into(), options.clone()) };
    let (wal, _) = Wal::open(disk.clone(), Path::new("/log"), options, &mut |_| {}).unwrap();
    let cluster = ClusterWriter::new(clock.now()).reader();
    let shared = Shared::new(clock.clone(), config, Settings::default(), Arc::default(), cluster);
    (WalWriter::new(wal, &shared), clock, disk)
}

fn batch(records: impl IntoIterator<Item = Record>) -> Batch {
    let mut batch = Batch { owner: Owner::Shard(0), ..Batch::default() };
    records.into_iter().for_each(|record| batch.push(GROUP, record));
    batch
}

fn entry(index: u64) -> Record {
    Record::Entry(Entry { index, term: 1, is_membership: false, payload: vec![1; 1000].into() })
}

fn run_next_timer(writer: &mut WalWriter, clock: &Clock) {
    clock.0.lock().monotonic = writer.deadline().unwrap();
    writer.handle_timeout();
}

fn events(writer: &WalWriter) -> Vec<WalEvent> {
    let mut inputs = VecDeque::new();
    writer.cx.mailboxes.shards[0].take(&mut inputs, true);
    inputs
        .into_iter()
        .filter_map(|input| if let ShardInput::Wal(event) = input { Some(event) } else { None })
        .collect()
}

#[test]
fn an_interval_sync_happens_whether_the_wal_is_busy_or_idle() {
    let interval = Duration::from_secs(2);
    let (mut writer, clock, _) = start(SyncPolicy::Every(interval));
    for (index, syncs) in [(1, 0), (2, 1), (3, 1)] {
        assert!(writer.write_in_place(&batch([entry(index)])));
        assert_eq!(writer.cx.stats.syncs.load(Relaxed), syncs);
        clock.0.lock().monotonic += interval;
    }
    run_next_timer(&mut writer, &clock);
    assert_eq!(writer.cx.stats.syncs.load(Relaxed), 2);
}

#[test]
fn an_erasure_replaces_the_segment_without_further_writes() {
    let (mut writer, clock, _) = start(SyncPolicy::BeforeAck);
    assert!(writer.write_in_place(&batch([entry(1), Record::Erased])));
    run_next_timer(&mut writer, &clock);
    assert_eq!(writer.deadline(), Some(RENEW_WITHIN));
    run_next_timer(&mut writer, &clock);
    assert!(matches!(events(&writer)[..], [WalEvent::Reclaim { group: GROUP }]));
    assert!(writer.write_in_place(&batch([Record::Released(Position { index: 1, term: 1 }, 1)])));
    assert_eq!((writer.wal.oldest_segment(), writer.deadline()), (2, writer.mark_due));
}

#[test]
fn stalled_batches_are_written_once_and_confirmed_in_order() {
    let (mut writer, clock, disk) = start(SyncPolicy::BeforeAck);
    disk.inject(Rule::new(Operation::Create, Effect::Fail(ENOSPC)));
    // The WAL would refuse entry 1 a second time.
    let first = [entry(1), Record::Released(Position { index: 1, term: 1 }, 1)];
    assert!(!writer.write_in_place(&batch(first.into_iter().chain((2..=20).map(entry)))));
    writer.write(vec![batch([entry(21)])]);
    run_next_timer(&mut writer, &clock);
    assert!(events(&writer).is_empty() && writer.cx.stats.stall.lock().is_some());
    disk.clear_rules();
    run_next_timer(&mut writer, &clock);
    let [WalEvent::Persisted(first), WalEvent::Persisted(second)] = &events(&writer)[..] else {
        panic!("expected two confirmations")
    };
    assert_eq!((first.bytes, second.bytes), (20_000, 1000));
    assert_eq!(writer.wal.group(in_wal(GROUP)).unwrap().entries, 2..22);
    assert!(writer.cx.stats.stall.lock().is_none() && writer.cx.health.restart_reason().is_none());
}

#[test]
fn a_failed_sync_confirms_nothing_and_needs_a_restart() {
    let (mut writer, _, disk) = start(SyncPolicy::BeforeAck);
    disk.inject(Rule::new(Operation::Sync, Effect::Fail(ENOSPC)).once());
    writer.write(vec![batch([entry(1)])]);
    writer.write(vec![batch([entry(2)])]);
    assert!(matches!(events(&writer)[..], [WalEvent::Failed(_)]));
    assert!(writer.deadline().is_none() && writer.cx.health.restart_reason().is_some());
}

#[test]
fn a_group_is_not_relocated_again_before_new_data_arrives() {
    let (mut writer, _, _) = start(SyncPolicy::BeforeAck);
    writer.write(vec![batch((1..=60).map(entry))]);
    writer.write(vec![batch([Record::Relocate])]);
    let position = writer.wal.position();
    writer.write(vec![batch([Record::Relocate])]);
    assert!(writer.wal.oldest_segment() > 1);
    assert_eq!(writer.wal.position(), position);
}

/// A batch with entry 1 of [`GROUP`], and entry 1 of [`BUSY`], which is written ahead.
fn mixed_batch(disk: &Arc<FaultDisk>) -> Batch {
    let options = FileOptions::new(1, Arc::new(Cache::new(0)));
    let (mut store, _) = FileStore::open(disk.clone(), Path::new("/stream"), options).unwrap();
    let message = Store {
        sequence: 1,
        timestamp: store::Timestamp(1),
        subject: b"s",
        headers: b"",
        payload: &vec![1; 2 << 20],
        expiry: Expiry::MaxAge,
        traits: Traits::default(),
    };
    let mut payload = bytes::BytesMut::new();
    encode_store(&message, &mut payload);
    let large = Entry { index: 1, term: 1, is_membership: false, payload: payload.freeze() };
    let chunks = store.write_ahead(1, &large.payload, &mut [message.as_append()].into_iter());
    let mut batch = batch([entry(1)]);
    batch.push(BUSY, Record::WrittenAhead(large, chunks));
    batch.receipt.sessions = vec![(BUSY, 1), (GROUP, 2)];
    batch
}

fn busy_batch(record: Record) -> Batch {
    let mut batch = batch([]);
    batch.push(BUSY, record);
    batch
}

fn finish_block_sync(writer: &mut WalWriter, host: &Clock) {
    let job = host.2.lock().pop().unwrap();
    job();
    writer.write(vec![Batch::default()]);
}

/// The number of records and the sessions of each confirmation.
fn confirmed(writer: &WalWriter) -> Vec<(usize, Vec<(GroupId, u64)>)> {
    let receipt = |event| match event {
        WalEvent::Persisted(receipt) => Some((receipt.records, receipt.sessions)),
        _ => None,
    };
    events(writer).into_iter().filter_map(receipt).collect()
}

fn logged(writer: &WalWriter, group: GroupId) -> Option<std::ops::Range<u64>> {
    writer.wal.group(in_wal(group)).map(|group| group.entries)
}

#[test]
fn only_a_groups_own_records_wait_for_the_sync_of_its_blocks() {
    let (mut writer, host, disk) = start(SyncPolicy::BeforeAck);
    writer.write(vec![mixed_batch(&disk)]);
    assert_eq!(confirmed(&writer), [(1, vec![(GROUP, 2)])]);
    assert!(writer.write_in_place(&batch([entry(2)])) && !writer.write_in_place(&busy_batch(entry(2))));
    assert_eq!(
        (confirmed(&writer), logged(&writer, GROUP), logged(&writer, BUSY)),
        (vec![], Some(1..3), None)
    );
    assert_eq!(writer.cx.stats.oldest_block_sync.load(Relaxed), 1);
    finish_block_sync(&mut writer, &host);
    assert_eq!(
        (confirmed(&writer), logged(&writer, BUSY)),
        (vec![(1, vec![(BUSY, 1)]), (1, vec![])], Some(1..3))
    );
    let stats = &writer.cx.stats;
    assert!(stats.bytes_in_blocks.load(Relaxed) > 1 << 20 && stats.oldest_block_sync.load(Relaxed) == 0);
}

#[test]
fn entries_are_logged_whole_if_the_sync_of_their_blocks_fails_or_the_wal_closes_first() {
    for is_closed in [false, true] {
        let (mut writer, host, disk) = start(SyncPolicy::BeforeAck);
        writer.write(vec![mixed_batch(&disk)]);
        writer.write(vec![busy_batch(entry(2))]);
        if is_closed {
            writer.close();
        } else {
            disk.inject(Rule::new(Operation::Sync, Effect::Fail(ENOSPC)).once());
            finish_block_sync(&mut writer, &host);
        }
        assert_eq!((logged(&writer, BUSY), writer.cx.stats.bytes_in_blocks.load(Relaxed)), (Some(1..3), 0));
        assert!(writer.cx.stats.failure.get().is_none());
    }
}

#[test]
fn a_busy_group_does_not_slow_itself_with_its_small_entries() {
    let (mut writer, host, disk) = start(SyncPolicy::BeforeAck);
    writer.write(vec![mixed_batch(&disk).split_off(BUSY)]);
    finish_block_sync(&mut writer, &host);
    writer.write(vec![busy_batch(entry(2))]);
    assert!(writer.cx.pace.piece_time().is_none());
    writer.write(vec![batch([entry(1)])]);
    assert!(writer.cx.pace.piece_time().is_some());
}

#[test]
fn the_sync_of_a_block_counts_towards_the_sync_time() {
    let (mut writer, host, disk) = start(SyncPolicy::BeforeAck);
    let busy = mixed_batch(&disk).split_off(BUSY);
    assert!(host.1.set(disk).is_ok());
    let micros = |writer: &WalWriter| writer.cx.stats.sync_micros.swap(0, Relaxed);
    writer.write(vec![batch([entry(1)])]);
    micros(&writer);
    writer.write(vec![batch([entry(2)]), busy]);
    let alone = micros(&writer);
    finish_block_sync(&mut writer, &host);
    // The block's file and the two directories above it.
    assert_eq!(micros(&writer) - alone, 3000);
}

#[test]
fn a_commit_does_not_wait_for_the_read_of_a_follower() {
    let (mut writer, host, _) = start(SyncPolicy::BeforeAck);
    writer.write(vec![batch((1..=60).map(entry).chain([Record::Read(2..61, 58_500)]))]);
    assert_eq!(writer.cx.stats.syncs.load(Relaxed), 1);
    assert!(!events(&writer).iter().any(|event| matches!(event, WalEvent::Entries { .. })));
    host.2.lock().pop().unwrap()();
    let [WalEvent::Entries { first: 2, entries, .. }] = &events(&writer)[..] else {
        panic!("expected entries")
    };
    assert!(entries.iter().map(|entry| entry.index).eq(2..=60));
}
