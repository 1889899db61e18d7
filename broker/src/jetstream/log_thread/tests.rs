//! What the log does by the clock: syncs of the weaker mode, and the renewal after an erasure.

use store::disk::fault::FaultDisk;

use super::*;
use crate::jetstream::entropy::SystemEntropy;
use crate::jetstream::inbox::Bounds;

const INTERVAL: Duration = Duration::from_millis(5);

fn batch(index: u64) -> Batch {
    let records = vec![Record::Entry { group: 1, index, term: 1, payload: Bytes::from_static(b"x") }];
    Batch { shard: 0, records, persisted: Vec::new(), bytes: 1 }
}

fn wal_and_inbox() -> (Wal, Arc<Inbox>) {
    let options = wal::Options::new(Arc::new(SystemEntropy));
    let disk = Arc::new(FaultDisk::new(1));
    let (wal, _) = Wal::open(disk, std::path::Path::new("/log"), options, &mut |_| {}).unwrap();
    (wal, Arc::new(Inbox::new(Bounds { messages: 1, bytes: 1 })))
}

#[test]
fn a_sync_that_is_due_is_done_although_the_log_never_rests() {
    let ((wal, inbox), stats) = (wal_and_inbox(), LogStats::default());
    let mut writer = Writer::new(wal, vec![inbox], SyncPolicy::Every(Duration::ZERO));
    for (index, syncs) in [(1, 0), (2, 1)] {
        assert!(writer.complete(&stats, &[batch(index)], false));
        assert_eq!(stats.syncs.load(Relaxed), syncs);
    }
}

#[test]
fn an_erasure_ends_in_a_new_segment_although_nothing_more_is_written() {
    let ((wal, inbox), stats) = (wal_and_inbox(), LogStats::default());
    let mut writer = Writer::new(wal, vec![Arc::clone(&inbox)], SyncPolicy::BeforeAck);
    let only = |record| Batch { records: vec![record], ..batch(0) };
    assert!(writer.complete(&stats, &[batch(1), only(Record::Erased)], false) && inbox.is_empty());
    writer.renewal_due = writer.renewal_due.map(|due| due - RENEW_WITHIN);
    assert!(writer.rest_at().unwrap() <= clock::now());
    writer.rest(&stats);
    let mut asked = VecDeque::new();
    inbox.take(&mut asked, Some(clock::now()), true);
    assert!(matches!(asked.pop_front(), Some(Input::Checkpoint { group: 1 })));
    let released = Record::Released { group: 1, index: 1, term: 1, checkpoint: 1 };
    assert!(writer.complete(&stats, &[only(released)], false));
    assert_eq!((writer.wal.oldest_segment(), writer.rest_at()), (2, writer.mark_due));
}

#[test]
fn a_sync_that_comes_due_while_a_shard_writes_is_done_after_it() {
    let log = Log::new();
    let (wal, inbox) = wal_and_inbox();
    let thread = start(Arc::clone(&log), wal, vec![inbox], SyncPolicy::Every(INTERVAL)).unwrap();
    let synced = log.stats.syncs.load(Relaxed);
    let claim = log.claim().unwrap();
    assert!(claim.write(&batch(1)));
    drop(claim);
    if let Some(claim) = log.claim() {
        let until = clock::now() + 4 * INTERVAL;
        while clock::now() < until {
            std::thread::yield_now();
        }
        drop(claim);
    }
    let until = clock::now() + Duration::from_secs(30);
    while log.stats.syncs.load(Relaxed) == synced {
        assert!(clock::now() < until, "nothing was synced");
        std::thread::yield_now();
    }
    log.stop();
    thread.join().unwrap();
}
