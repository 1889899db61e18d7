//! State transfer and repair between two streams.

use std::path::Path;
use std::sync::Arc;

use api::jetstream::consumer::ConsumerAction;
use api::jetstream::stream::{Retention, Storage, StreamConfig};
use bytes::Bytes;
use jetstream::effect::{Effect, Effects};
use jetstream::facts::StreamFacts;
use jetstream::stream::transfer::{self, Export, ExportError, InstallError, Installed, Installer};
use jetstream::{Request, Stream};
use serde_json::json;
use store::disk::fault::{FaultDisk, Loss};
use store::stream::{Cache, FileOptions, FileStore, MemoryStore, Meter, Recovered};

use crate::stream::harness::{Bench, World, block, content_digest};
use crate::stream::model::{Random, config, facts, step};
use crate::stream::retention::put;

/// Messages that one step of an install may remove.
const STEP: u64 = 3;

/// A follower on its own disk.
struct Replica {
    stream: Stream,
    disk: FaultDisk,
    world: World,
    effects: Effects,
}

fn open(disk: &FaultDisk, facts: &StreamFacts) -> Stream {
    let StreamFacts { identity, config, .. } = facts.clone();
    if config.storage == Storage::Memory {
        return Stream::new(identity, config, Box::new(MemoryStore::new()), Recovered::default()).unwrap();
    }
    let options = FileOptions::new(8, Arc::new(Cache::new(1 << 20)));
    let options = FileOptions { block_bytes: 4096, is_replicated: true, is_replayed: true, ..options };
    let (store, recovered) = FileStore::open(Arc::new(disk.clone()), Path::new("/s"), options).unwrap();
    Stream::new(identity, config, Box::new(store), recovered).unwrap()
}

impl Replica {
    fn empty(facts: &StreamFacts) -> Self {
        let disk = FaultDisk::new(2);
        Self { stream: open(&disk, facts), disk, world: World::new(), effects: Effects::default() }
    }

    fn copy_of(sender: &mut Stream) -> Self {
        let mut replica = Self::empty(sender.facts());
        replica.catch_up(sender);
        replica
    }

    fn install(&mut self, chunk: &Bytes) -> Result<bool, InstallError> {
        self.world.limits.server.turn_work = STEP * Meter::ITEM;
        loop {
            let before = self.stream.state().messages;
            let installed =
                Installer::new(&mut self.stream, &mut self.world, &mut self.effects).install(chunk)?;
            // Dropping all blocks is one step.
            let after = self.stream.state().messages;
            assert!(before <= after + STEP || after == 0, "a step removed too many messages");
            if installed != Installed::Step {
                return Ok(installed == Installed::Snapshot);
            }
        }
    }

    /// Returns the number of bytes transferred.
    fn catch_up(&mut self, sender: &mut Stream) -> usize {
        let chunks = chunks(sender, &transfer::basis(&self.stream));
        for (at, chunk) in chunks.iter().enumerate() {
            assert_eq!(self.install(chunk).unwrap(), at + 1 == chunks.len());
        }
        assert!(self.stream.view().lacks_checkpoint() && !self.stream.view().is_installing());
        assert_eq!((self.stream.applied(), self.stream.state()), (sender.applied(), sender.state()));
        self.checkpoint();
        chunks.iter().map(Bytes::len).sum()
    }

    fn checkpoint(&mut self) {
        let job = self.stream.checkpoint().unwrap();
        self.stream.checkpoint_done(job()).unwrap();
    }

    fn crash(&mut self) {
        self.disk.crash(Loss::Random);
        self.world = World::new();
        self.stream = open(&self.disk, self.stream.facts());
    }

    /// The file and offset of a text on disk.
    fn find(&self, text: &str) -> Option<(std::path::PathBuf, usize)> {
        let find = |path: &Path| memchr::memmem::find(&self.disk.read(path)?, text.as_bytes());
        self.disk.files().into_iter().find_map(|path| find(&path).map(|at| (path, at)))
    }

    fn corrupt(&mut self, text: &str) {
        let (path, at) = self.find(text).unwrap();
        assert!(self.disk.flip_bit(&path, at as u64 * 8));
        self.crash();
    }
}

fn chunks(sender: &mut Stream, basis: &[u8]) -> Vec<Bytes> {
    let mut export = Export::pin(sender, basis).unwrap();
    std::iter::from_fn(|| export.read(1000).unwrap()).collect()
}

/// A leader with 100 messages of 200 bytes that start with `<sequence>`.
fn populated() -> Bench {
    let mut bench = Bench::with(r#""allow_direct":true"#);
    for sequence in 1..=100 {
        bench.publish("s.a", Bytes::new(), format!("{:200}", format!("<{sequence}>")).into(), None);
    }
    bench.settle();
    bench
}

fn delete(bench: &mut Bench, sequence: u64, erase: bool) {
    bench.request(Request::DeleteMessage { sequence, erase });
    bench.settle();
}

/// One transfer while the leader works and the receiver may crash. Returns whether it completed.
fn transfer_under_load(bench: &mut Bench, replica: &mut Replica, random: &mut Random) -> bool {
    let mut export = Export::pin(&mut bench.stream, &transfer::basis(&replica.stream)).unwrap();
    let (pinned, mut unacked) = (bench.stream.state(), Vec::new());
    let digest = content_digest(&mut bench.stream);
    loop {
        step(bench, random, &mut unacked);
        let chunk = export.read(400).unwrap().unwrap();
        if replica.install(&chunk).unwrap() {
            assert_eq!((replica.stream.applied(), replica.stream.state()), (export.index(), pinned));
            assert_eq!(content_digest(&mut replica.stream), digest);
            let used = replica.world.limits.account_usage.used(replica.stream.config().storage);
            assert_eq!(used, pinned.bytes);
            return true;
        }
        match random.below(25) {
            0 => {
                replica.crash();
                return false;
            }
            1..5 => replica.checkpoint(),
            _ => {}
        }
    }
}

#[test]
fn a_snapshot_and_the_log_after_it_give_the_state_of_the_leader() {
    let mut completed = 0;
    for seed in 1..=24 {
        let retention = [Retention::Limits, Retention::Interest, Retention::WorkQueue][seed % 3];
        let storage = if seed % 4 == 0 { Storage::Memory } else { Storage::File };
        let mut bench = Bench::new(StreamConfig { storage, ..config(retention) });
        if storage == Storage::Memory {
            bench.stream = Replica::empty(bench.stream.facts()).stream;
            bench.effects = Effects::default();
            bench.stream.lead(&mut bench.world, &mut bench.effects);
        }
        let (mut random, mut unacked) = (Random(seed as u64 * 0x9e37_79b9), Vec::new());
        let mut replica = Replica::empty(bench.stream.facts());
        for round in 0..8 {
            (0..30).for_each(|_| step(&mut bench, &mut random, &mut unacked));
            if !transfer_under_load(&mut bench, &mut replica, &mut random) {
                continue;
            }
            if storage == Storage::File && round % 2 == 0 {
                replica.checkpoint();
                replica.crash();
            }
            bench.holding = false;
            bench.settle();
            for (index, entry) in &bench.log[replica.stream.applied() as usize..] {
                replica.stream.apply(&mut replica.world, &mut replica.effects, *index, entry);
            }
            assert_eq!(facts(&replica.stream), facts(&bench.stream), "seed {seed}, round {round}");
            assert_eq!(
                replica.stream.view().digest(),
                bench.stream.view().digest(),
                "seed {seed}, round {round}"
            );
            completed += 1;
        }
    }
    assert!(completed > 50, "only {completed} transfers completed");
}

fn publish_ids(bench: &mut Bench, ids: std::ops::Range<u64>) {
    for id in ids {
        bench.publish("s.a", block(&[&format!("Nats-Msg-Id: {id}")]), Bytes::new(), None);
        if id % 100 == 0 {
            bench.settle();
        }
    }
    bench.settle();
}

/// Installs a snapshot in small steps. Returns the work of each step.
fn install_in_turns(leader: &mut Bench, follower: &mut Bench) -> Vec<u64> {
    let mut export = Export::pin(&mut leader.stream, &transfer::basis(&follower.stream)).unwrap();
    let mut steps = Vec::new();
    follower.world.limits.server.turn_work = 32 * Meter::ITEM;
    while let Some(chunk) = export.read(512 << 10).unwrap() {
        let mut installed = Installed::Step;
        while installed == Installed::Step {
            follower.settle();
            let before = follower.stream.store().meter().spent();
            installed = Installer::new(&mut follower.stream, &mut follower.world, &mut follower.effects)
                .install(&chunk)
                .unwrap();
            steps.push(follower.stream.store().meter().spent() - before);
        }
    }
    assert_eq!(follower.stream.view().items(), leader.stream.view().items());
    follower.log.clone_from(&leader.log);
    steps
}

#[test]
fn ten_times_the_messages_and_ids_take_more_steps_to_install_but_no_larger_ones() {
    for limit in [1, -1] {
        let [few, many] = [400, 4000].map(|ids| {
            let mut leader = Bench::with(&format!(r#""duplicate_window":60000000000,"max_msgs":{limit}"#));
            for first in (0..ids).step_by(200) {
                publish_ids(&mut leader, first..first + 200);
                leader.checkpoint();
            }
            let mut follower = Bench::follower(leader.config.clone());
            let steps = install_in_turns(&mut leader, &mut follower);
            follower.stream.lead(&mut follower.world, &mut follower.effects);
            publish_ids(&mut follower, 0..ids + 1);
            assert_eq!(follower.stream.state().last_sequence, ids + 1);
            // Each id costs an item to index, and each message one to append.
            let items = if limit == 1 { ids } else { 2 * ids };
            assert!(steps.iter().sum::<u64>() >= items * Meter::ITEM, "the work was not charged");
            (steps.len(), steps.into_iter().max().unwrap())
        });
        assert!(many.0 > 5 * few.0 && many.1 <= few.1 + few.1 / 2, "{few:?} {many:?}");
    }
}

#[test]
fn a_snapshot_shares_the_ids_that_the_receiver_has_saved_and_leaves_the_old_ones_to_the_driver() {
    let mut leader = Bench::with(r#""duplicate_window":60000000000"#);
    let mut follower = Bench::follower(leader.config.clone());
    let [first, second] = [0..300, 300..400].map(|ids| {
        publish_ids(&mut leader, ids);
        leader.checkpoint();
        install_in_turns(&mut leader, &mut follower);
        assert!(follower.settle().iter().any(|effect| matches!(effect, Effect::Free(_))));
        follower.checkpoint();
        follower.stream.view().items().remove("ids/000000000000012c").unwrap()
    });
    assert_eq!(first.as_ptr(), second.as_ptr());
    follower.restart();
    publish_ids(&mut follower, 0..401);
    assert_eq!(follower.stream.state().last_sequence, 401);
}

#[test]
fn an_interrupted_install_survives_a_restart_and_resumes() {
    let mut bench = populated();
    let mut replica = Replica::empty(bench.stream.facts());
    for chunk in &chunks(&mut bench.stream, &transfer::basis(&replica.stream))[..20] {
        assert!(!replica.install(chunk).unwrap());
    }
    replica.checkpoint();
    replica.crash();
    assert!(replica.stream.view().is_installing());
    assert!(matches!(
        Export::pin(&mut replica.stream, &transfer::basis(&bench.stream)),
        Err(ExportError::NotIntact)
    ));
    let resumed = replica.catch_up(&mut bench.stream);
    assert!(resumed < 8000, "{resumed} bytes were sent again");
    replica.crash();
    assert!(!replica.stream.view().is_installing());
    assert_eq!(facts(&replica.stream), facts(&bench.stream));
}

#[test]
fn an_abandoned_install_keeps_its_messages() {
    let mut bench = populated();
    let mut replica = Replica::copy_of(&mut bench.stream);
    let before = replica.stream.state();
    delete(&mut bench, 2, false);
    let header = chunks(&mut bench.stream, &transfer::basis(&replica.stream)).remove(0);
    assert!(!replica.install(&header).unwrap() && replica.stream.view().is_installing());
    Installer::new(&mut replica.stream, &mut replica.world, &mut replica.effects).abandon().unwrap();
    replica.checkpoint();
    replica.crash();
    assert_eq!((replica.stream.view().is_installing(), replica.stream.state()), (false, before));
}

#[test]
fn corrupt_misordered_and_old_chunks_are_refused() {
    let mut bench = populated();
    let mut replica = Replica::empty(bench.stream.facts());
    let old = chunks(&mut bench.stream, &transfer::basis(&replica.stream));
    delete(&mut bench, 2, false);
    let new = chunks(&mut bench.stream, &transfer::basis(&replica.stream));
    for at in 0..new[0].len() {
        let mut flipped = new[0].to_vec();
        flipped[at] ^= 4;
        for chunk in [flipped.into(), new[0].slice(..at)] {
            assert!(matches!(replica.install(&chunk), Err(InstallError::Malformed(_))));
        }
    }
    new[..5].iter().for_each(|chunk| assert!(!replica.install(chunk).unwrap()));
    for chunk in [&new[4], &new[6], &old[5]] {
        assert!(matches!(replica.install(chunk), Err(InstallError::OutOfOrder)));
    }
    let refused = old.iter().find_map(|chunk| replica.install(chunk).err());
    assert!(matches!(refused, Some(InstallError::Diverged(_))), "{refused:?}");
    let mut replica = Replica::copy_of(&mut bench.stream);
    assert!(matches!(replica.install(&old[0]), Err(InstallError::Outdated { .. })));
    assert!(!replica.stream.view().is_installing());
}

#[test]
fn a_missed_erasure_reaches_the_disk_of_the_receiver() {
    let mut bench = populated();
    let mut replica = Replica::copy_of(&mut bench.stream);
    assert!(replica.find("<50>").is_some());
    delete(&mut bench, 50, true);
    bench.checkpoint();
    bench.restart();
    replica.catch_up(&mut bench.stream);
    assert_eq!(replica.find("<50>"), None);
    assert!(replica.effects.queue.iter().any(|effect| matches!(effect, Effect::Erased)));
}

#[test]
fn a_receiver_erases_other_messages_only_if_the_sender_has_forgotten_an_erasure() {
    for has_forgotten in [false, true] {
        let mut bench = populated();
        let mut replica = Replica::copy_of(&mut bench.stream);
        delete(&mut bench, 50, true);
        if has_forgotten {
            bench.checkpoint();
            bench.restart();
        }
        for (sequence, erase) in [(1, false), (2, true), (49, false), (100, true)] {
            delete(&mut bench, sequence, erase);
        }
        replica.catch_up(&mut bench.stream);
        assert_eq!(["<2>", "<50>", "<100>"].map(|text| replica.find(text)), [None, None, None]);
        assert_eq!(["<1>", "<49>"].map(|text| replica.find(text).is_none()), [has_forgotten; 2]);
        assert_eq!(content_digest(&mut replica.stream), content_digest(&mut bench.stream));
    }
}

#[test]
fn an_erased_message_leaves_the_disk_of_a_receiver_that_drops_its_block() {
    let mut bench = populated();
    let mut replica = Replica::copy_of(&mut bench.stream);
    delete(&mut bench, 50, true);
    bench.request(Request::Purge(Default::default()));
    bench.publish("s.a", Bytes::new(), Bytes::from_static(b"new"), None);
    bench.settle();
    replica.catch_up(&mut bench.stream);
    assert_eq!(replica.find("<50>"), None);
    replica.crash();
    assert_eq!(content_digest(&mut replica.stream), content_digest(&mut bench.stream));
}

#[test]
fn a_consumer_waits_at_a_damaged_message_until_it_is_repaired() {
    let mut bench = populated();
    let mut replica = Replica::copy_of(&mut bench.stream);
    replica.corrupt("<3>");
    let mut peer = std::mem::replace(&mut bench.stream, replica.stream);
    bench.stream.lead(&mut bench.world, &mut bench.effects);
    let config = serde_json::from_str(r#"{"durable_name":"c","ack_policy":"explicit"}"#).unwrap();
    bench.request(Request::CreateConsumer {
        config,
        action: ConsumerAction::default(),
        pedantic: false,
        if_new: None,
    });
    bench.settle();
    let delivered = |bench: &mut Bench| {
        Vec::from_iter(bench.settle().into_iter().filter_map(|effect| match effect {
            Effect::Deliver(deliver) => Some(deliver.payload.slice(..3)),
            _ => None,
        }))
    };
    bench.pull("4");
    assert_eq!(delivered(&mut bench), ["<1>", "<2>"]);
    assert_eq!((bench.stream.view().damaged(), bench.stream.state().messages), (Some(3..=3), 100));
    transfer::repair(&mut bench.stream, transfer::read_repair(&mut peer, 3..=3, 1000).unwrap()).unwrap();
    assert_eq!(delivered(&mut bench), ["<3>", "<4>"]);
}

#[test]
fn two_damaged_replicas_repair_each_other() {
    let mut bench = populated();
    let [mut one, mut other] = [(); 2].map(|()| Replica::copy_of(&mut bench.stream));
    one.corrupt("<3>");
    one.corrupt("<5>");
    other.corrupt("<4>");
    let mut cursor = transfer::ScrubCursor::default();
    while cursor.advance(&mut one.stream, &one.world, &mut Default::default(), &mut { usize::MAX })
        != std::task::Poll::Ready(true)
    {
        cursor.stop_waiting();
    }
    assert_eq!(one.stream.view().damaged(), Some(3..=5));
    transfer::repair(&mut one.stream, transfer::read_repair(&mut other.stream, 3..=5, 1000).unwrap())
        .unwrap();
    assert_eq!(other.stream.view().damaged(), Some(4..=4));
    transfer::repair(&mut other.stream, transfer::read_repair(&mut one.stream, 4..=4, 1000).unwrap())
        .unwrap();
    for replica in [one, other] {
        assert_eq!((replica.stream.view().damaged(), facts(&replica.stream)), (None, facts(&bench.stream)));
    }
}

#[test]
fn a_loss_without_an_index_needs_a_rebuild_until_it_is_written_off() {
    let mut bench = populated();
    let mut replica = Replica::copy_of(&mut bench.stream);
    replica.corrupt("<99>");
    for _ in 0..2 {
        assert!(replica.stream.view().needs_rebuild() && replica.stream.checkpoint().is_err());
        assert!(matches!(
            Export::pin(&mut replica.stream, &transfer::basis(&bench.stream)),
            Err(ExportError::NotIntact)
        ));
        replica.crash();
    }
    transfer::write_off_damage(&mut replica.stream);
    replica.checkpoint();
    replica.crash();
    assert_eq!((replica.stream.view().needs_rebuild(), replica.stream.state().messages), (false, 99));
}

#[test]
fn gaps_at_the_start_in_the_middle_and_at_the_end_are_removed_in_steps() {
    for erase in [false, true] {
        let mut bench = populated();
        let mut replica = Replica::copy_of(&mut bench.stream);
        (1..=100)
            .filter(|sequence| sequence % 30 != 0)
            .for_each(|sequence| delete(&mut bench, sequence, erase));
        replica.catch_up(&mut bench.stream);
        assert_eq!(content_digest(&mut replica.stream), content_digest(&mut bench.stream));
    }
}

#[test]
fn a_digest_in_steps_ignores_the_changes_between_them() {
    let mut bench = populated();
    let expected = content_digest(&mut bench.stream);
    let mut digest = bench.stream.begin_content_digest().unwrap();
    assert_eq!(digest.advance(1).unwrap(), None);
    delete(&mut bench, 50, true);
    bench.publish("s.a", Bytes::new(), Bytes::from_static(b"new"), None);
    bench.settle();
    bench.checkpoint();
    assert_eq!((0..1000).find_map(|_| digest.advance(1).unwrap()), Some(expected));
    assert_ne!(content_digest(&mut bench.stream), expected);
}

#[test]
fn consumers_and_schedules_are_installed_in_steps() {
    let mut bench = Bench::with(r#""allow_msg_schedules":true"#);
    let headers = block(&["Nats-Schedule: @every 1h", "Nats-Schedule-Target: s.target"]);
    (0..1000).for_each(|number| bench.publish(&format!("s.{number}"), headers.clone(), Bytes::new(), None));
    bench.settle();
    (0..20).for_each(|number| put(&mut bench, json!({"durable_name": format!("c{number}")})).unwrap());
    let mut replica = Replica::empty(bench.stream.facts());
    let mut chunks = chunks(&mut bench.stream, &transfer::basis(&replica.stream));
    let last = chunks.pop().unwrap();
    chunks.iter().for_each(|chunk| assert!(!replica.install(chunk).unwrap()));
    let mut install =
        || Installer::new(&mut replica.stream, &mut replica.world, &mut replica.effects).install(&last);
    let steps = (0..).take_while(|_| install().unwrap() == Installed::Step).count();
    assert_eq!(steps, 20 + 1000_usize.div_ceil(128));
    replica.checkpoint();
    replica.crash();
    assert_eq!(replica.stream.view().digest(), bench.stream.view().digest());
}
