//! What a checkpoint holds beside the messages: configuration, numbers, consumers, schedules, positions of sources, message ids.

use std::time::Duration;

use api::jetstream::stream::StreamConfig;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use store::Timestamp;
use store::stream::{CheckpointDone, CheckpointJob, Error as StoreError, Filter, Items};

use super::headers::Known;
use super::latest::Latest;
use super::{OpenError, Stream};
use crate::consumer::Consumer;
use crate::effect::{Effect, Effects};

const CONFIG: &str = "config";
const FACTS: &str = "facts";
const LATEST: &str = "latest";
const SCHEDULES: &str = "schedules";
const SOURCES: &str = "sources";
/// In front of the last sequence of a run of message ids.
const IDS: &str = "ids/";
/// What checkpoints of earlier versions have instead of runs.
const IDS_IN_MESSAGES: &str = "ids";
/// In front of the name of a consumer.
const CONSUMER: &str = "consumer/";

/// What stands for the checkpoint of a bare stream: it has none, and what came before is covered by the configuration that the catalogue has. Only for a
/// stream to which nothing more is done before it is opened again: then its first command is its configuration of that time.
pub const BARE: u64 = u64::MAX;

/// How long files that nothing needs may wait for a checkpoint that comes anyway.
const GARBAGE_WITHIN: Duration = Duration::from_secs(3);

/// Version of the items that are not JSON.
const VERSION: u8 = 1;

/// The configuration in a checkpoint, if there is one.
pub(super) fn config(items: &Items) -> Result<Option<StreamConfig>, OpenError> {
    let Some(bytes) = items.get(CONFIG) else { return Ok(None) };
    serde_json::from_slice(bytes).map(Some).map_err(|error| unreadable(CONFIG, error))
}

fn unreadable(name: &str, reason: impl ToString) -> OpenError {
    OpenError::Item { name: name.to_owned(), reason: reason.to_string() }
}

impl Stream {
    /// Name of the newest checkpoint that is on stable storage; zero if there is none and it needs one.
    pub fn newest_checkpoint(&self) -> u64 {
        if self.bare { BARE } else { self.store.newest_checkpoint() }
    }

    /// Would a checkpoint hold anything but the index of the log that the last one lacks?
    pub fn lacks_checkpoint(&self) -> bool {
        self.changed || self.dirty || self.dedupe.has_expired_run() || self.store.wants_checkpoint()
    }

    /// Asks for a checkpoint when the store has had garbage for a while.
    pub(super) fn watch_garbage(&mut self, now: Timestamp, effects: &mut Effects) {
        if self.checkpoint_due.take_if(|due| *due <= now).is_some() {
            effects.push(Effect::Checkpoint);
        } else if self.store.has_garbage() {
            self.checkpoint_due.get_or_insert_with(|| now.saturating_add(GARBAGE_WITHIN));
        }
    }

    /// Makes the next checkpoint free the space that the store's `reclaimable_bytes` reports.
    pub fn request_compaction(&mut self, is_urgent: bool) {
        self.store.request_compaction(is_urgent);
    }

    /// Collects what changed since the last checkpoint. The job may run anywhere; its result goes to `checkpoint_done`.
    pub fn checkpoint(&mut self) -> Result<CheckpointJob, StoreError> {
        self.check_complete()?;
        let mut changes = Vec::from_iter(self.transfer.take_change());
        if self.dirty {
            if let Ok(config) = serde_json::to_vec(&*self.facts.config) {
                changes.push((CONFIG.into(), Some(config.into())));
            }
            changes.push((FACTS.into(), Some(self.encode_facts())));
            changes.push((IDS_IN_MESSAGES.into(), None));
        }
        if self.dirty || self.changed {
            changes.push((LATEST.into(), Some(self.latest.encode())));
        }
        self.consumers.changes(|id, consumer| {
            changes.push((item_name(consumer.name()), Some(encode_consumer(id, consumer))));
        });
        for name in self.consumers.take_deleted() {
            if self.consumers.find(&name).is_none() {
                changes.push((item_name(&name), None));
            }
        }
        if let Some(schedules) = self.schedules.changes() {
            changes.push((SCHEDULES.into(), Some(schedules)));
        }
        if let Some(positions) = self.positions.changes() {
            changes.push((SOURCES.into(), positions));
        }
        for (last, run) in self.dedupe.changes(self.store.state().last_sequence) {
            changes.push((run_name(last), run));
        }
        let job = self.store.begin_checkpoint(self.applied, changes)?;
        self.bare = false;
        self.dirty = false;
        self.changed = false;
        self.checkpoint_due = None;
        Ok(job)
    }

    /// All checkpoint items of the committed state. With the same messages, `new` rebuilds the stream from them.
    pub fn items(&self) -> Items {
        let mut items = Items::from([
            (FACTS.into(), self.encode_facts()),
            (LATEST.into(), self.latest.encode()),
            (SCHEDULES.into(), self.schedules.encode()),
        ]);
        items.extend(serde_json::to_vec(&*self.facts.config).map(|config| (CONFIG.into(), config.into())));
        items.extend(self.positions.encode().map(|positions| (SOURCES.into(), positions)));
        items.extend(
            self.dedupe.run(0, self.store.state().last_sequence).map(|(last, run)| (run_name(last), run)),
        );
        for (id, consumer) in self.consumers.iter_with_ids() {
            items.insert(item_name(consumer.name()), encode_consumer(id, consumer));
        }
        items
    }

    /// The checkpoint item with the stream's own counters and flags.
    pub(super) fn encode_facts(&self) -> Bytes {
        let mut facts = BytesMut::new();
        facts.put_u8(VERSION);
        facts.put_u64_le(self.consumers.next_id());
        facts.put_u8(u8::from(self.begun));
        facts.put_u8(u8::from(self.fresh));
        facts.put_u64_le(self.config_version);
        facts.freeze()
    }

    /// Takes the result of a checkpoint's job.
    pub fn checkpoint_done(&mut self, done: Result<CheckpointDone, StoreError>) -> Result<(), StoreError> {
        self.store.finish_checkpoint(done)
    }

    /// Takes over what a checkpoint holds, and reads from the messages what it does not. Of a store that is damaged, the checkpoint may be older
    /// than its messages.
    pub(super) fn restore(&mut self, items: &Items, damaged: bool) -> Result<(), OpenError> {
        if let Some(mut facts) = items.get(FACTS).cloned() {
            if facts.len() < 9 || facts.get_u8() != VERSION {
                return Err(unreadable(FACTS, "unknown version"));
            }
            self.consumers.set_next_id(facts.get_u64_le());
            // Checkpoints of earlier versions do not tell.
            self.begun = facts.try_get_u8().is_ok_and(|begun| begun > 0);
            self.fresh = facts.try_get_u8().is_ok_and(|fresh| fresh > 0);
            self.config_version = facts.try_get_u64_le().unwrap_or(0);
        }
        for (name, item) in with_prefix(items, CONSUMER) {
            let restored = restore_consumer(item);
            let (id, consumer) = restored.map_err(|reason| unreadable(name, reason))?;
            self.consumers.insert_restored(id, consumer);
        }
        if let Some(item) = items.get(SCHEDULES)
            && !self.schedules.restore(item.clone())
        {
            return Err(unreadable(SCHEDULES, "ends too early"));
        }
        if let Some(item) = items.get(SOURCES)
            && !self.positions.restore(item.clone())
        {
            return Err(unreadable(SOURCES, "ends too early"));
        }
        self.find_positions()?;
        for (name, run) in with_prefix(items, IDS) {
            if !self.dedupe.restore(run) {
                return Err(unreadable(name, "ends too early"));
            }
        }
        if damaged || items.contains_key(IDS_IN_MESSAGES) {
            self.read_ids()?;
        }
        if let Some(item) = items.get(LATEST) {
            self.latest = Latest::decode(item).ok_or_else(|| unreadable(LATEST, "ends too early"))?;
        }
        if damaged || !items.contains_key(LATEST) {
            self.read_last_id()?;
        }
        Ok(())
    }

    /// Reads the id of the last message, if that is still there.
    pub(super) fn read_last_id(&mut self) -> Result<(), StoreError> {
        if let Some(message) = self.store.next(&Filter::All, self.store.state().last_sequence)? {
            self.latest.id_sequence = message.sequence;
            self.latest.id = Known::parse(&message.headers).message_id.unwrap_or_default().to_vec();
        }
        Ok(())
    }

    /// Reads the ids of the window that no checkpoint has from the headers of stored messages.
    pub(super) fn read_ids(&mut self) -> Result<(), StoreError> {
        self.dirty = true;
        let window = self.facts.config.duplicate_window.duration();
        let (Some(last), false) = (self.store.state().last_timestamp, window.is_zero()) else {
            return Ok(());
        };
        let mut next = self.store.sequence_at(last.saturating_sub(window))?.max(self.dedupe.newest() + 1);
        while let Some(message) = self.store.next(&Filter::All, next)? {
            next = message.sequence + 1;
            if let Some(id) = Known::parse(&message.headers).message_id {
                self.dedupe.insert(id, message.sequence, message.timestamp);
            }
        }
        Ok(())
    }
}

/// Items whose names begin like this, in order.
fn with_prefix<'a>(items: &'a Items, prefix: &'a str) -> impl Iterator<Item = (&'a Box<str>, &'a Bytes)> {
    items.range(Box::from(prefix)..).take_while(move |(name, _)| name.starts_with(prefix))
}

fn run_name(last_sequence: u64) -> Box<str> {
    format!("{IDS}{last_sequence:016x}").into()
}

fn encode_consumer(id: u64, consumer: &Consumer) -> Bytes {
    let mut item = id.to_le_bytes().to_vec();
    consumer.encode_state(&mut item);
    item.into()
}

fn item_name(consumer: &str) -> Box<str> {
    format!("{CONSUMER}{consumer}").into()
}

/// A consumer's number and the rest.
fn restore_consumer(item: &[u8]) -> Result<(u64, Consumer), String> {
    let (id, state) = item.split_first_chunk().ok_or("too short")?;
    let consumer = Consumer::restore(state).map_err(|error| error.to_string())?;
    Ok((u64::from_le_bytes(*id), consumer))
}
