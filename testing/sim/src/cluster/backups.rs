//! The servers' backup settings, and the record of their streams' states that restore points are compared with.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backup::Keys;
use engine::{BackupSettings, Engine};
use jetstream::Stream;
use jetstream::consumer::Consumer;
use parking_lot::Mutex;
use store::crypt::{Entropy, SeededEntropy};
use store::disk::fault::FaultDisk;
use store::stream::Message;

use super::bucket::{ObjectStore, SimBucket};
use super::image::Contents;
use super::world::World;

/// What a restore has to bring back.
#[derive(Debug, PartialEq)]
pub(crate) struct State {
    pub(crate) last_sequence: u64,
    pub(crate) messages: Vec<Message>,
    /// The committed state of each consumer, as JSON.
    pub(crate) consumers: BTreeMap<String, serde_json::Value>,
}

/// By group and log index, with the digest. A rescue or a rollback uses indexes again.
pub(crate) type States = BTreeMap<(u64, u64), Vec<(u64, State)>>;

#[derive(Clone)]
pub(crate) struct Backups {
    pub(crate) store: Arc<Mutex<ObjectStore>>,
    /// `None` if states are not recorded.
    pub(crate) states: Option<Arc<Mutex<States>>>,
    pub(crate) interval: Duration,
    pub(crate) retention: Duration,
    pub(crate) segment_bytes: u64,
    pub(crate) is_encrypted: bool,
}

impl Backups {
    pub(crate) fn keys(&self, seed: u64) -> Arc<Keys> {
        let entropy: Arc<dyn Entropy> = Arc::new(SeededEntropy::new(seed));
        Arc::new(Keys::new(self.is_encrypted.then_some(&b"backup key"[..]), &entropy))
    }

    pub(super) fn settings(
        &self,
        world: &Arc<Mutex<World>>,
        server: usize,
        disk: &FaultDisk,
    ) -> BackupSettings {
        let (store, seed) = (Arc::clone(&self.store), world.lock().random.next_u64());
        BackupSettings {
            bucket: Arc::new(SimBucket { store, world: Arc::clone(world), server, disk: disk.clone() }),
            keys: self.keys(seed),
            interval: self.interval,
            retention: self.retention,
            exclude: Vec::new(),
            segment_bytes: self.segment_bytes,
        }
    }

    /// Records the leaders' states in each shard's next turn. After a turn of the backup machine, that is the turn
    /// which takes its captures. The messages are read through the store's ordinary interface.
    pub(super) fn record_states(&self, engine: &Engine) {
        let Some(states) = self.states.clone() else { return };
        engine.inspect(move |shard| {
            for (_, stream) in shard.streams() {
                if stream.is_leading() && !stream.is_applying() {
                    record(&mut states.lock(), stream);
                }
            }
        });
    }
}

fn record(states: &mut States, stream: &Stream) -> Option<()> {
    let (known, digest) = (
        states.entry((stream.facts().identity.group, stream.applied())).or_default(),
        stream.view().digest(),
    );
    if known.iter().any(|(own, _)| *own == digest) {
        return None;
    }
    let Contents { last_sequence, messages, .. } = Contents::of(stream)?;
    let mut consumers = BTreeMap::new();
    for consumer in stream.consumers().filter(|consumer| !consumer.config().direct) {
        let mut committed = Vec::new();
        consumer.encode_state(&mut committed);
        let consumer = Consumer::restore(&committed).ok()?;
        let document = serde_json::to_value(consumer.document(consumer.ack_floor(), last_sequence)).ok()?;
        consumers.insert(consumer.name().to_owned(), document);
    }
    known.push((digest, State { last_sequence, messages: messages.into_values().collect(), consumers }));
    Some(())
}
