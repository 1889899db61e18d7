//! Saves the state beside the messages as named checkpoint items, and restores it from them.

use std::sync::Arc;
use std::time::Duration;

use api::jetstream::stream::StreamConfig;
use bytes::{Buf, BufMut, Bytes};
use store::Timestamp;
use store::stream::{
    CheckpointJob, Damage, Error as StoreError, Filter, Items, Meter, Recovered, StreamStore,
};

use super::history::{FirstSequence, History};
use super::latest::Latest;
use super::source_scan::SourceScan;
use super::steps::Progress;
use super::{Consumers, Dedupe, JobRecord, ReplicatedState, Schedules};
use crate::consumer::Consumer;
use crate::facts::Identity;
use crate::headers::Known;
use crate::stream::item::{CONSUMER_PREFIX, Change, IDS_PREFIX, Item, SCHEDULES_PREFIX};

const METADATA_VERSION: u8 = 1;
/// The work of decoding a schedule and a consumer's configuration, in items of the meter.
const SCHEDULE_WORK: u64 = 4;
const CONSUMER_WORK: u64 = 16;

/// How long unused files wait for a checkpoint that would be taken anyway.
const GARBAGE_WITHIN: Duration = Duration::from_secs(3);

/// Why a stream cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An item of the checkpoint cannot be read.
    #[error("item {name:?} of the checkpoint cannot be read: {reason}")]
    Item {
        /// The item's name.
        name: String,
        /// The decoding error.
        reason: String,
    },
}

/// The changes that the last checkpoint lacks. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unsaved {
    #[default]
    Nothing,
    /// Entries were applied.
    Entries,
    /// The configuration or the metadata item changed too.
    Metadata,
}

/// Tracks whether the stream needs a checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    unsaved: Unsaved,
    /// When to request a checkpoint that removes unused files.
    garbage_due: Option<Timestamp>,
}

impl Checkpoints {
    pub(crate) fn mark(&mut self, change: Unsaved) {
        self.unsaved = self.unsaved.max(change);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Timestamp> {
        self.garbage_due
    }

    /// Returns true once the store has had unused files, an unfinished erasure or an incomplete index for a while.
    pub(crate) fn watch_garbage(&mut self, store: &dyn StreamStore, now: Timestamp) -> bool {
        let is_due = self.garbage_due.take_if(|due| *due <= now).is_some();
        if !is_due && (store.has_garbage() || store.is_erasing() || store.is_indexing()) {
            self.garbage_due.get_or_insert_with(|| now.saturating_add(GARBAGE_WITHIN));
        }
        is_due
    }

    /// Restarts the wait for unused files, because the stream's clock has changed.
    pub(crate) fn reset_timer(&mut self) {
        self.garbage_due = None;
    }
}

/// The parts of the state that grow with the stream. A snapshot's receiver decodes them in steps.
#[derive(Debug, Default)]
pub(crate) struct Decoded {
    pub(crate) ids: Dedupe,
    schedules: Schedules,
    consumers: Consumers,
}

impl Decoded {
    /// The beginnings of the names of their items.
    pub(crate) const PREFIXES: [&str; 3] = [CONSUMER_PREFIX, IDS_PREFIX, SCHEDULES_PREFIX];

    /// Decodes one such item, and returns the work. `None` if it is malformed.
    pub(crate) fn add(&mut self, name: &str, item: &Bytes) -> Option<u64> {
        let entries = if name.starts_with(IDS_PREFIX) {
            self.ids.add_run(item).then_some(1)?
        } else if name.starts_with(SCHEDULES_PREFIX) {
            SCHEDULE_WORK * self.schedules.add_item(item)? as u64
        } else {
            let (id, consumer) = decode_consumer(item).ok()?;
            self.consumers.insert_restored(id, consumer);
            CONSUMER_WORK + item.len() as u64 / 32
        };
        Some(entries * Meter::ITEM + Meter::cost_of_bytes(item.len() as u64))
    }
}

/// The stream's own counters and flags, as one item.
struct Metadata {
    next_consumer_id: u64,
    first_sequence: FirstSequence,
    is_before_first_entry: bool,
    config_version: u64,
    keeps_schedules: bool,
}

impl Metadata {
    fn encode(&self) -> Bytes {
        let mut item = vec![METADATA_VERSION];
        item.put_u64_le(self.next_consumer_id);
        item.put_u8(u8::from(self.first_sequence == FirstSequence::Explicit));
        item.put_u8(u8::from(self.is_before_first_entry));
        item.put_u64_le(self.config_version);
        // Without the field, the digest is that of earlier releases.
        item.extend(self.keeps_schedules.then_some(1));
        item.into()
    }

    /// Items of earlier releases end after any of the fields.
    fn decode(mut item: &[u8]) -> Option<Self> {
        item.try_get_u8().ok().filter(|version| *version == METADATA_VERSION)?;
        Some(Self {
            next_consumer_id: item.try_get_u64_le().ok()?,
            first_sequence: match item.try_get_u8() {
                Ok(1..) => FirstSequence::Explicit,
                _ => FirstSequence::Implicit,
            },
            is_before_first_entry: item.try_get_u8().is_ok_and(|flag| flag > 0),
            config_version: item.try_get_u64_le().unwrap_or(0),
            keeps_schedules: item.try_get_u8().is_ok_and(|flag| flag > 0),
        })
    }
}

impl ReplicatedState {
    /// Takes the configuration and the log index from a checkpoint. [`Self::restore`] must follow.
    pub(crate) fn open(
        identity: Identity,
        config: Arc<StreamConfig>,
        store: Box<dyn StreamStore>,
        recovered: &Recovered,
    ) -> Result<Self, OpenError> {
        let saved =
            Item::Config.find(&recovered.items).map(|item| serde_json::from_slice::<StreamConfig>(item));
        let saved = saved.transpose().map_err(|error| unreadable(&Item::Config.name(), error))?;
        // An equal configuration stays shared with the catalogue.
        let config = saved.filter(|saved| *saved != *config).map_or(config, Arc::new);
        let mut state = Self::new(identity, config, store);
        state.applied = recovered.applied;
        if recovered.applied > 0 || !recovered.items.is_empty() {
            state.history = History::Active;
            return Ok(state);
        }
        state.checkpoints.mark(Unsaved::Metadata);
        if !recovered.damage.is_empty() {
            state.history.note_content();
        }
        Ok(state)
    }

    /// Restores the other items, and reads from the messages what they lack. The checkpoint of a damaged store
    /// may be older than its messages.
    pub(crate) fn restore(&mut self, recovered: &Recovered) -> Result<(), OpenError> {
        let (items, is_damaged) = (&recovered.items, recovered.damage.iter().any(Damage::is_loss));
        if let Some(item) = Item::Metadata.find(items) {
            let metadata = Metadata::decode(item)
                .ok_or_else(|| unreadable(&Item::Metadata.name(), "unknown version"))?;
            self.consumers.set_next_id(metadata.next_consumer_id);
            self.first_sequence = metadata.first_sequence;
            self.history = if metadata.is_before_first_entry { History::Seeded } else { History::Active };
            self.config_version = metadata.config_version;
            self.keeps_schedules = metadata.keeps_schedules;
        }
        for (name, item) in with_prefix(items, CONSUMER_PREFIX) {
            let (id, consumer) = decode_consumer(item).map_err(|reason| unreadable(name, reason))?;
            self.consumers.insert_restored(id, consumer);
        }
        if let Some(item) = Item::Jobs.find(items) {
            let record = JobRecord::decode(item, self.store.state().last_sequence);
            self.job_record = Some(record.ok_or_else(|| truncated(&Item::Jobs.name()))?);
        }
        if let Some(item) = Item::Lineages.find(items) {
            self.lineages =
                serde_json::from_slice(item).map_err(|error| unreadable(&Item::Lineages.name(), error))?;
        }
        if let Some(item) = Item::Notes.find(items) {
            self.notes =
                serde_json::from_slice(item).map_err(|error| unreadable(&Item::Notes.name(), error))?;
        }
        let pages = Vec::from_iter(with_prefix(items, SCHEDULES_PREFIX).map(|(_, page)| page));
        self.schedules = Schedules::restore(Item::Schedules.find(items), &pages)
            .ok_or_else(|| truncated(&Item::Schedules.name()))?;
        if let Some(item) = Item::UnindexedTtls.find(items) {
            self.unindexed_ttls =
                item.clone().try_get_u64_le().map_err(|_| truncated(&Item::UnindexedTtls.name()))?;
        }
        if Item::Sources.find(items).is_some_and(|item| !self.positions.restore(item.clone())) {
            return Err(truncated(&Item::Sources.name()));
        }
        // Only a checkpoint without the item has sources to search for. Opening is not split into steps.
        let mut scan = SourceScan::new(&self.facts.config, &mut self.positions);
        while scan.step(&*self.store, &mut self.positions, &mut self.steps)? == Progress::Paused {}
        if let Some(item) = Item::Baselines.find(items) {
            self.positions.add_baselines(
                serde_json::from_slice(item).map_err(|error| unreadable(&Item::Baselines.name(), error))?,
            );
        }
        if !self.dedupe.restore(&Vec::from_iter(with_prefix(items, IDS_PREFIX).map(|(_, run)| run))) {
            return Err(truncated(IDS_PREFIX));
        }
        if is_damaged || Item::IdsInMessages.find(items).is_some() {
            self.read_ids()?;
        }
        if let Some(item) = Item::Latest.find(items) {
            self.latest = Latest::decode(item).ok_or_else(|| truncated(&Item::Latest.name()))?;
        }
        if is_damaged || Item::Latest.find(items).is_none() {
            self.read_last_id()?;
        }
        self.hold_open_letters()
    }

    /// Takes over the items that [`Self::restore`] was not given.
    pub(crate) fn adopt(
        &mut self,
        Decoded { mut ids, mut schedules, mut consumers }: Decoded,
    ) -> Result<(), OpenError> {
        ids.set_window(self.config().duplicate_window.duration());
        consumers.set_next_id(consumers.next_id().max(self.consumers.next_id()));
        (self.dedupe, self.consumers) = (ids, consumers);
        if schedules.iter().len() > 0 {
            schedules.mark_saved();
            self.schedules = schedules;
        }
        self.hold_open_letters()
    }

    fn hold_open_letters(&mut self) -> Result<(), OpenError> {
        for (id, consumer) in self.consumers.iter_with_ids() {
            for sequence in consumer.open_letters() {
                self.dead_letters.hold(&*self.store, &self.rules, id, sequence)?;
            }
        }
        Ok(())
    }

    /// Reads the id of the last message, if the store still has it.
    pub(crate) fn read_last_id(&mut self) -> Result<(), StoreError> {
        if let Some(message) = self.store.next(&Filter::All, self.store.state().last_sequence)? {
            self.latest.id_sequence = message.sequence;
            self.latest.id = Known::parse(&message.headers).message_id.unwrap_or_default().to_vec();
        }
        Ok(())
    }

    /// Completes the deduplication window from the headers of stored messages.
    pub(crate) fn read_ids(&mut self) -> Result<(), StoreError> {
        self.checkpoints.mark(Unsaved::Metadata);
        let window = self.config().duplicate_window.duration();
        let Some(last) = self.store.state().last_timestamp.filter(|_| !window.is_zero()) else {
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

    /// Whether a new checkpoint would differ from the last one in more than its log index.
    pub(crate) fn lacks_checkpoint(&self) -> bool {
        self.checkpoints.unsaved != Unsaved::Nothing
            || self.dedupe.has_expired_run()
            || self.store.wants_checkpoint()
    }

    /// Starts a checkpoint with `changes` and the items that changed since the last one.
    pub(crate) fn checkpoint(&mut self, mut changes: Vec<Change>) -> Result<CheckpointJob, StoreError> {
        if self.checkpoints.unsaved >= Unsaved::Metadata {
            changes.extend(self.encode_config().map(|config| (Item::Config, Some(config))));
            changes.push((Item::Metadata, Some(self.encode_metadata())));
            changes.push((Item::IdsInMessages, None));
            changes.extend(self.lineages.encode().map(|item| (Item::Lineages, Some(item))));
            changes.extend(self.unindexed_ttls_item().map(|(name, item)| (name, Some(item))));
        }
        if self.checkpoints.unsaved >= Unsaved::Entries {
            changes.push((Item::Latest, Some(self.latest.encode())));
        }
        self.consumers.changes(|id, consumer| {
            changes.push((Item::Consumer(consumer.name().into()), Some(encode_consumer(id, consumer))));
        });
        for name in self.consumers.take_deleted() {
            if self.consumers.find(&name).is_none() {
                changes.push((Item::Consumer(name), None));
            }
        }
        changes
            .extend(std::mem::take(&mut self.notes.is_unsaved).then(|| (Item::Notes, self.notes.encode())));
        changes.extend(self.schedules.changes());
        let jobs = self.job_record.as_mut().and_then(|record| record.changes());
        changes.extend(jobs.map(|item| (Item::Jobs, Some(item.into()))));
        if let Some(item) = self.positions.changes() {
            changes.extend([(Item::Sources, item), (Item::Baselines, self.positions.encode_baselines())]);
        }
        let runs = self.dedupe.changes(self.store.state().last_sequence);
        changes.extend(runs.into_iter().map(|(last, run)| (Item::Ids(last), run)));
        let changes = changes.into_iter().map(|(item, value)| (item.name(), value)).collect();
        let job = self.store.begin_checkpoint(self.applied, changes)?;
        self.history.note_content();
        self.checkpoints = Checkpoints::default();
        Ok(job)
    }

    /// All items but the schedules, whether they changed or not.
    pub(crate) fn items(&self) -> Items {
        let mut items = vec![(Item::Metadata, self.encode_metadata()), (Item::Latest, self.latest.encode())];
        items.extend(self.encode_config().map(|config| (Item::Config, config)));
        items.extend(self.positions.encode().map(|positions| (Item::Sources, positions)));
        items.extend(self.positions.encode_baselines().map(|item| (Item::Baselines, item)));
        items.extend(self.notes.encode().map(|item| (Item::Notes, item)));
        items.extend(self.unindexed_ttls_item());
        items.extend(self.job_record.as_ref().map(|record| (Item::Jobs, record.encode().into())));
        items.extend(self.lineages.encode().map(|item| (Item::Lineages, item)));
        let ids = self.dedupe.runs(0, self.store.state().last_sequence);
        items.extend(ids.into_iter().map(|(last, run)| (Item::Ids(last), run)));
        for (id, consumer) in self.consumers.iter_with_ids() {
            items.push((Item::Consumer(consumer.name().into()), encode_consumer(id, consumer)));
        }
        items.into_iter().map(|(item, value)| (item.name(), value)).collect()
    }

    fn unindexed_ttls_item(&self) -> Option<(Item, Bytes)> {
        (self.unindexed_ttls > 0)
            .then(|| (Item::UnindexedTtls, self.unindexed_ttls.to_le_bytes().to_vec().into()))
    }

    pub(super) fn encode_config(&self) -> Option<Bytes> {
        serde_json::to_vec(self.config()).ok().map(Bytes::from)
    }

    pub(super) fn encode_metadata(&self) -> Bytes {
        let metadata = Metadata {
            next_consumer_id: self.consumers.next_id(),
            first_sequence: self.first_sequence,
            is_before_first_entry: self.history.is_before_first_entry(),
            config_version: self.config_version,
            keeps_schedules: self.keeps_schedules,
        };
        metadata.encode()
    }
}

fn unreadable(name: &str, reason: impl ToString) -> OpenError {
    OpenError::Item { name: name.to_owned(), reason: reason.to_string() }
}

fn truncated(name: &str) -> OpenError {
    unreadable(name, "ends too early")
}

/// The items whose names start with `prefix`, in order.
fn with_prefix<'a>(items: &'a Items, prefix: &'a str) -> impl Iterator<Item = (&'a Box<str>, &'a Bytes)> {
    items.range(Box::from(prefix)..).take_while(move |(name, _)| name.starts_with(prefix))
}

fn encode_consumer(id: u64, consumer: &Consumer) -> Bytes {
    let mut item = id.to_le_bytes().to_vec();
    consumer.encode_state(&mut item);
    item.into()
}

fn decode_consumer(item: &[u8]) -> Result<(u64, Consumer), String> {
    let (id, state) = item.split_first_chunk().ok_or("too short")?;
    let consumer = Consumer::restore(state).map_err(|error| error.to_string())?;
    Ok((u64::from_le_bytes(*id), consumer))
}
