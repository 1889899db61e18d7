//! Recovery of a file store to its last checkpoint.
//!
//! Recovery merges the checkpoint records, truncates or removes data that they do not cover, loads each
//! block's index and deletions, and rebuilds the subject index from those. Runs stand in for the indexes
//! that they cover. Missing or damaged messages are
//! reported and marked as deleted, which the next checkpoint records.
//!
//! A replicated store keeps missing messages for repair if their index survives. After any other loss it
//! opens as incomplete and refuses checkpoints, so the loss is found again at every start.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use hashbrown::HashMap;

use super::FileStore;
use super::block::{Block, BlockMeta, Coverage, IndexLocation};
use super::blocks::Blocks;
use super::checkpoint::{Checkpoints, Garbage};
use super::chunk::{ChunkCodec, HEADER};
use super::counters;
use super::index::{Detail, Index, UNKNOWN};
use super::job::{ENCRYPTED_WITH_KEY, PLAIN, body_aad, overwrite};
use super::journal::{self, Frame, Frames, Journal, Record};
use super::options::FileOptions;
use super::runs::preload::{Preloaded, Recorded, preload};
use super::scan::{self, Lost};
use super::shared::{
    CHECKPOINT, KEY, Name, Shared, block_name, create_dir, index_name, missing_name, parse_name,
};
use super::write::ActiveBlock;
use super::write_ahead::{Held, Target};
use super::{index_file, key, missing};
use crate::Timestamp;
use crate::crypt::ENVELOPE_BYTES;
use crate::disk::{Disk, File, Open};
use crate::stream::subjects::SubjectIndex;
use crate::stream::{Damage, Error, Items, Recovered, SubjectState};

pub(super) fn open(
    disk: Arc<dyn Disk>,
    dir: &Path,
    options: FileOptions,
) -> Result<(FileStore, Recovered), Error> {
    let mut shared = Shared::new(disk, dir, options);
    let names = match shared.disk.list(dir) {
        Err(error) if error.is_not_found() => Vec::new(),
        listed => listed?,
    };
    let names: Vec<Name> = names.iter().map(|name| parse_name(name)).collect();
    let mut history = History::read(&mut shared, &names)?;
    let mut adopted = Vec::new();
    if !history.is_new && !history.is_confirmed {
        // The last directory sync may have failed, so existing names may not be durable.
        shared.disk.sync_dir(&shared.dir)?;
        for parent in create_dir(&*shared.disk, dir)? {
            shared.disk.sync_dir(&parent)?;
        }
        if !history.has_base {
            adopted = history.adopt(&names);
        }
    }
    shared.options.referenced.0.retain(|_, referenced| referenced.last_index > history.last.applied);
    let unused = history.take_back_blocks(&shared, &names)?;
    history.remove_unknown_files(&shared, &names)?;
    let mut builder = Builder::new(Arc::new(shared), history);
    builder.hold_referenced()?;
    builder.preload(&names)?;
    builder.load_blocks(&adopted)?;
    let (store, mut recovered) = builder.finish();
    recovered.damage.extend(unused);
    Ok((store, recovered))
}

/// The merged records of the checkpoint file.
struct History {
    /// The last record. The fields below accumulate all records.
    last: Record,
    blocks: BTreeMap<u64, BlockMeta>,
    dead: HashMap<u64, Vec<RangeInclusive<u64>>>,
    items: Items,
    journal: Journal,
    needs_base: bool,
    has_base: bool,
    is_new: bool,
    /// The checkpoint and the names of all its files are known to be durable.
    is_confirmed: bool,
    damage: Vec<Damage>,
    returned: Vec<RangeInclusive<u64>>,
}

impl History {
    fn read(shared: &mut Shared, names: &[Name]) -> Result<Self, Error> {
        let path = shared.path(CHECKPOINT);
        let (bytes, missing) = match shared.read_all(&path) {
            Ok(bytes) => (bytes, false),
            Err(error) if error.is_not_found() => (Vec::new(), true),
            Err(error) => return Err(error.into()),
        };
        let found = journal::frames(shared.identity, &bytes);
        let spare = key::spare(&found);
        let has_blocks = names.iter().any(|name| matches!(name, Name::Block(_)));
        let is_new = missing && (!has_blocks || shared.options.is_replayed);
        let is_key_rewrapped = if is_new {
            shared.mark_new();
            if names.contains(&Name::Key) && !shared.options.referenced.0.is_empty() {
                key::open(shared, None)?;
            } else {
                key::create(shared);
            }
            false
        } else if missing && !names.contains(&Name::Key) {
            key::recover(shared)?;
            false
        } else {
            key::open(shared, spare)?
        };
        let is_confirmed = is_confirmed(shared, &found, bytes.len(), spare);
        if !missing && !is_confirmed {
            // The process may have died between writing a record and syncing it, and the recovered state must
            // survive. The record is rewritten because, after a failed sync, another sync alone would not
            // write the cached pages.
            let file = shared.disk.open(&path, Open::Write)?;
            if found.len < bytes.len() as u64 {
                file.set_len(found.len)?;
            }
            if let Some(last) = bytes.get(found.last as usize..found.len as usize) {
                file.write_at(last, found.last)?;
            }
            file.sync()?;
        }
        let mut history = Self {
            last: Record { next_block: 1, ..Record::default() },
            blocks: BTreeMap::new(),
            dead: HashMap::new(),
            items: Items::new(),
            journal: Journal::default(),
            needs_base: is_key_rewrapped || found.has_bad_copy,
            has_base: false,
            is_new,
            is_confirmed,
            damage: Vec::new(),
            returned: Vec::new(),
        };
        if found.damaged {
            history.report("a record and its copy are damaged");
        }
        for frame in &found.frames {
            history.replay(shared, frame)?;
        }
        if history.has_base {
            history.journal = Journal { len: found.len, base: found.first, ..history.journal };
        } else if !history.is_new {
            history.report(if missing { "file is missing" } else { "no readable base record" });
        }
        Ok(history)
    }

    fn report(&mut self, reason: &str) {
        self.needs_base = true;
        self.damage.push(Damage { file: CHECKPOINT.to_owned(), sequences: None, reason: reason.to_owned() });
    }

    fn replay(&mut self, shared: &Shared, frame: &Frame) -> Result<(), Error> {
        let Some(record) = decode_record(shared, frame)? else {
            self.report(&format!("record {} cannot be decoded", frame.number));
            return Ok(());
        };
        if record.base {
            self.has_base = true;
            self.blocks.clear();
            self.dead.clear();
            self.items.clear();
        }
        for meta in &record.blocks {
            self.blocks.insert(meta.number, *meta);
        }
        for (number, runs) in &record.dead {
            self.dead.entry(*number).or_default().extend(runs.iter().cloned());
        }
        for Garbage { number, .. } in &record.dropped {
            self.blocks.remove(number);
            self.dead.remove(number);
        }
        for (name, value) in &record.items {
            match value {
                Some(value) => self.items.insert(name.clone(), value.clone()),
                None => self.items.remove(name),
            };
        }
        self.journal.next = frame.number + 1;
        self.journal.sum = frame.sum;
        self.last = record;
        Ok(())
    }

    /// Adds the block files that no record mentions, for a checkpoint file without a base. Returns their
    /// numbers.
    fn adopt(&mut self, names: &[Name]) -> Vec<u64> {
        let mut adopted = Vec::new();
        for name in names {
            let Name::Block(number) = *name else { continue };
            self.last.next_block = self.last.next_block.max(number + 1);
            if self.blocks.contains_key(&number) {
                continue;
            }
            let (oldest, newest) = (Timestamp(i64::MAX), Timestamp(i64::MIN));
            let (base, last) = (0, u64::MAX);
            let meta = BlockMeta { number, base, last, slots: 0, len: u32::MAX, oldest, newest, index: None };
            self.blocks.insert(number, meta);
            adopted.push(number);
        }
        adopted
    }

    /// Adds the blocks that an earlier start has given up, and that are there again. Reports those that do not fit.
    fn take_back_blocks(&mut self, shared: &Shared, names: &[Name]) -> Result<Vec<Damage>, Error> {
        let mut unused = Vec::new();
        for name in names {
            let Name::Missing(number) = *name else { continue };
            let is_present = names.contains(&Name::Block(number));
            if is_present && self.blocks.contains_key(&number) || number >= self.last.next_block {
                shared.remove(&shared.path(&missing_name(number)))?;
            } else if is_present && self.take_back(shared, number).is_none() {
                let reason =
                    "it is not used, because the stream was replicated or compacted without it; move it away";
                unused.push(Damage { file: block_name(number), sequences: None, reason: reason.to_owned() });
            }
        }
        Ok(unused)
    }

    fn take_back(&mut self, shared: &Shared, number: u64) -> Option<()> {
        let mut record = missing::read(shared, number).filter(|_| !shared.options.is_replicated)?;
        let fits =
            |meta: &BlockMeta| self.blocks.values().all(|own| own.last < meta.base || meta.last < own.base);
        let meta = record.blocks.pop().filter(fits)?;
        self.returned.push(meta.base..=meta.last);
        self.blocks.insert(number, BlockMeta { index: None, ..meta });
        self.dead.insert(number, record.dead.into_iter().flat_map(|(_, runs)| runs).collect());
        self.last.dropped.retain(|garbage| garbage.number != number);
        self.needs_base = true;
        Some(())
    }

    /// Removes the files that no record mentions. For a new store, these are the remains of a crash before
    /// the first checkpoint.
    fn remove_unknown_files(&self, shared: &Shared, names: &[Name]) -> Result<(), Error> {
        let indexed = |number| self.blocks.get(number).is_some_and(|meta: &BlockMeta| meta.index.is_some());
        for name in names {
            match name {
                Name::Block(number) if shared.options.referenced.0.contains_key(number) => {}
                Name::Block(number)
                    if !self.blocks.contains_key(number) && !names.contains(&Name::Missing(*number)) =>
                {
                    let path = shared.block_path(*number);
                    if self.last.dropped.contains(&Garbage { number: *number, wipe: true }) {
                        overwrite(shared, &path)?;
                    }
                    shared.remove(&path)?;
                }
                Name::Index(number) if !indexed(number) => shared.remove(&shared.index_path(*number))?,
                Name::Leftover(file) => shared.remove(&shared.path(file))?,
                Name::Key if self.is_new && shared.options.referenced.0.is_empty() => {
                    shared.remove(&shared.path(KEY))?
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Whether a file of this length holds exactly the checkpoint that is known to be durable. A checkpoint is
/// written after its files are synced. Only the key file may have been replaced since, which the copy in the
/// base reveals.
fn is_confirmed(shared: &Shared, found: &Frames, length: usize, spare: Option<&[u8]>) -> bool {
    let last = found.frames.last().map_or(0, |frame| frame.sum);
    let is_whole = found.len == length as u64 && !found.damaged && !found.has_bad_copy;
    let envelope = shared.envelope.as_ref().map(<[u8; ENVELOPE_BYTES]>::as_slice);
    is_whole && last != 0 && last == shared.options.confirmed && spare == envelope
}

fn decode_record(shared: &Shared, frame: &Frame) -> Result<Option<Record>, Error> {
    let Some((form, body)) = frame.body.split_first() else { return Ok(None) };
    if *form == PLAIN {
        return Ok(Record::decode(body).ok());
    }
    if shared.key.is_none() {
        let reason = "the stream is encrypted and its key is lost or not configured".to_owned();
        return Err(Error::Damaged(Damage { file: KEY.to_owned(), sequences: None, reason }));
    }
    let skip = if *form == ENCRYPTED_WITH_KEY { ENVELOPE_BYTES } else { 0 };
    let Some(encrypted) = body.get(skip..) else { return Ok(None) };
    let plain = shared.decrypt(&body_aad(frame.number), encrypted.to_vec());
    Ok(plain.and_then(|plain| Record::decode(&plain).ok()))
}

/// Rebuilds the store, block by block.
struct Builder {
    blocks: Blocks,
    history: History,
    /// The other blocks are added to its subjects and expiries.
    preloaded: Preloaded,
    dropped: Vec<Garbage>,
    missing: Vec<u64>,
    /// Sequence of the last slot so far.
    last: u64,
}

/// A block's recovered index and lost messages.
struct RecoveredIndex {
    index: Index,
    source: IndexSource,
    lost: Vec<Lost>,
}

#[derive(PartialEq, Eq)]
enum IndexSource {
    File,
    /// Rebuilt by scanning a block that is closed or cannot be appended to.
    Scan,
    /// Rebuilt by scanning the active block, which has no index file.
    ScanOfActive,
}

impl Builder {
    fn new(shared: Arc<Shared>, history: History) -> Self {
        Self {
            blocks: Blocks::new(shared),
            history,
            preloaded: Preloaded::default(),
            dropped: Vec::new(),
            missing: Vec::new(),
            last: 0,
        }
    }

    /// Keeps the files that the WAL refers to until a checkpoint covers their entries.
    fn hold_referenced(&mut self) -> Result<(), Error> {
        let shared = self.blocks.shared.clone();
        for (&number, referenced) in &shared.options.referenced.0 {
            let last = &mut self.history.last;
            last.next_block = last.next_block.max(number + 1);
            let file = match shared.reopen_block(number) {
                Err(error) if error.is_not_found() => continue,
                opened => opened?,
            };
            let block_len = self.history.blocks.get(&number).map(|meta| meta.len);
            let at = block_len.unwrap_or(0);
            let len = file.len()?.min(referenced.end.max(at).into()) as u32;
            file.set_len(len.into())?;
            let dropped = last.dropped.iter().find(|garbage| garbage.number == number);
            self.dropped.extend(dropped);
            let is_block = dropped.is_some() || block_len.is_some();
            self.blocks.ahead.hold(number, Held { last_index: referenced.last_index, len, is_block });
            if dropped.is_none() {
                self.blocks.ahead.resume(&shared, Target { block: number, file, at });
            }
        }
        Ok(())
    }

    fn preload(&mut self, names: &[Name]) -> Result<(), Error> {
        let ids = Vec::from_iter(
            names.iter().filter_map(|name| if let Name::Run(id) = name { Some(*id) } else { None }),
        );
        if ids.is_empty() {
            return Ok(());
        }
        let (shared, history) = (&self.blocks.shared, &self.history);
        let is_complete = |meta: &&BlockMeta| {
            let length =
                shared.disk.open(&shared.block_path(meta.number), Open::Read).and_then(|file| file.len());
            length.is_ok_and(|length| length == u64::from(meta.len))
        };
        let indexed = names.iter().filter_map(|name| {
            if let Name::Index(number) = name { history.blocks.get(number) } else { None }
        });
        // A damaged checkpoint may have lost deletions that the runs rely on.
        let blocks = indexed.filter(|_| history.damage.is_empty()).filter(is_complete);
        let recorded = Recorded {
            blocks: blocks.map(|meta| (meta.number, *meta)).collect(),
            dead: &history.dead,
            erasing: history.last.erase.iter().map(|(number, _)| *number).collect(),
        };
        self.preloaded = preload(shared, ids, &recorded)?;
        Ok(())
    }

    fn load_blocks(&mut self, adopted: &[u64]) -> Result<(), Error> {
        let mut all: Vec<BlockMeta> = self.history.blocks.values().copied().collect();
        let last = all.iter().map(|meta| meta.base).max();
        let mut found = Vec::with_capacity(all.len());
        all.sort_unstable_by_key(|meta| meta.base);
        for meta in all {
            if let Some(block) = self.preloaded.blocks.remove(&meta.number) {
                self.last = meta.last;
                self.blocks.list.push_back(block);
                continue;
            }
            let is_last = Some(meta.base) == last && !adopted.contains(&meta.number);
            let (meta, one) = self.recover_index(meta, is_last)?;
            found.push((meta, one));
            // Adopted blocks can be sorted only after scanning. Without any, add each block at once, so that
            // not all indexes are in memory together.
            if adopted.is_empty() {
                self.add_blocks(&mut found);
            }
        }
        found.sort_by_key(|(meta, _)| (meta.base, meta.number));
        self.add_blocks(&mut found);
        Ok(())
    }

    fn add_blocks(&mut self, found: &mut Vec<(BlockMeta, RecoveredIndex)>) {
        for (meta, one) in found.drain(..) {
            let overlaps = !self.blocks.list.is_empty() && meta.base <= self.last;
            if overlaps || one.index.slots() == 0 {
                self.dropped.push(Garbage { number: meta.number, wipe: false });
                let (sequences, reason) =
                    (Some(meta.base..=meta.last), "nothing in it belongs to the stream".to_owned());
                self.history.damage.push(Damage { file: block_name(meta.number), sequences, reason });
                continue;
            }
            self.last = meta.last;
            self.add_block(meta, one);
        }
    }

    /// Truncates a block to its recorded length, and loads or rebuilds its index.
    fn recover_index(
        &mut self,
        mut meta: BlockMeta,
        is_last: bool,
    ) -> Result<(BlockMeta, RecoveredIndex), Error> {
        let shared = self.blocks.shared.clone();
        let len = match shared.disk.open(&shared.block_path(meta.number), Open::Write) {
            Ok(file) => {
                let len = file.len()?;
                if len > u64::from(meta.len) && self.blocks.ahead.held(meta.number).is_none() {
                    file.set_len(u64::from(meta.len))?;
                }
                len.min(u64::from(meta.len)) as u32
            }
            Err(error) if error.is_not_found() => {
                self.note_missing(&shared, meta);
                0
            }
            Err(error) => return Err(error.into()),
        };
        if meta.index.is_some()
            && let Some(index) = self.read_index(&shared, &meta)?
        {
            let lost = truncated_messages(&shared.chunk_codec(meta.number), &index, len, meta.len);
            return Ok((meta, RecoveredIndex { index, source: IndexSource::File, lost }));
        }
        let scanned = scan::block(&shared, &meta)?;
        let whole = scanned.lost.is_empty() && scanned.len == meta.len;
        let source = if is_last && whole && meta.index.is_none() {
            IndexSource::ScanOfActive
        } else {
            IndexSource::Scan
        };
        let index = scanned.index;
        if meta.last == u64::MAX {
            complete_from_index(&mut meta, &index, len);
        }
        meta.slots = index.slots();
        Ok((meta, RecoveredIndex { index, source, lost: scanned.lost }))
    }

    /// Writes the `.missing` file of a block. A replicated stream is repaired from its peers instead.
    fn note_missing(&mut self, shared: &Shared, meta: BlockMeta) {
        // The runs of different checkpoints are in no order, so each gets a list of its own.
        let runs = self.history.dead.get(&meta.number).into_iter().flatten();
        let dead = runs.map(|run| (meta.number, vec![run.clone()])).collect();
        let record = Record { blocks: vec![meta], dead, ..Record::default() };
        // The stream has to open on a full disk too.
        if !shared.options.is_replicated && missing::write(shared, meta.number, &record).is_ok() {
            self.missing.push(meta.number);
        }
    }

    fn read_index(&mut self, shared: &Shared, meta: &BlockMeta) -> Result<Option<Index>, Error> {
        let reason = match shared.read_all(&shared.index_path(meta.number)) {
            Ok(bytes) => match index_file::open(shared, meta, bytes, Detail::Subjects) {
                Ok(index) => return Ok(Some(index)),
                Err(reason) => reason,
            },
            Err(error) if error.is_not_found() => "file is missing",
            Err(error) => return Err(error.into()),
        };
        let (file, reason) = (index_name(meta.number), reason.to_owned());
        self.history.damage.push(Damage { file, sequences: None, reason });
        Ok(None)
    }

    fn add_block(&mut self, mut meta: BlockMeta, found: RecoveredIndex) {
        let RecoveredIndex { index, source, mut lost } = found;
        if source != IndexSource::File {
            meta.index = None;
        }
        let mut block = Block::with_meta(meta, IndexLocation::File);
        block.changed = source == IndexSource::Scan;
        let mut dead = self.history.dead.remove(&meta.number).unwrap_or_default();
        dead.sort_unstable_by_key(|run| *run.start());
        block.mark_dead(&index, &dead);
        if let Some(member) =
            self.preloaded.members.remove(&meta.number).filter(|_| source == IndexSource::File)
        {
            block.coverage = Coverage::Run(member);
        }
        let erase = self.history.last.erase.iter().filter(|(number, _)| *number == meta.number);
        for sequence in erase.flat_map(|(_, runs)| runs.iter().cloned().flatten()) {
            block.erase.extend(index.find(sequence).filter(|slot| block.dead.contains(*slot)));
        }
        if self.blocks.is_replicated && source == IndexSource::File {
            for Lost { sequences, reason, .. } in lost.drain(..) {
                self.blocks.mark_unreadable(meta.number, index.slots_of(&sequences));
                let damage = Damage { file: block_name(meta.number), sequences: Some(sequences), reason };
                self.blocks.note(damage.repairable());
            }
        }
        self.write_off(&mut block, &index, lost, &dead);
        block.count_live(&index, &mut self.preloaded.expiries);
        count_subjects(&block, &index, &mut self.preloaded.subjects);
        if block.live == 0 && source != IndexSource::ScanOfActive {
            self.dropped.push(Garbage { number: meta.number, wipe: !block.erase.is_empty() });
            return;
        }
        match source {
            IndexSource::File => {}
            IndexSource::Scan => block.index_location = IndexLocation::Memory(Arc::new(index)),
            IndexSource::ScanOfActive => {
                block.index_location = IndexLocation::Active;
                self.blocks.active = Some(ActiveBlock::new(index));
            }
        }
        self.blocks.list.push_back(block);
    }

    /// Marks lost messages as deleted, and reports those that were live. `dead` holds the earlier deletions,
    /// ascending.
    fn write_off(&mut self, block: &mut Block, index: &Index, lost: Vec<Lost>, dead: &[RangeInclusive<u64>]) {
        for Lost { sequences, reason, is_exact } in lost {
            let slots = index.slot_from(*sequences.start())..index.slots_to(*sequences.end());
            let mut any = !is_exact && !covers(dead, &sequences);
            for slot in slots {
                if block.dead.insert(slot) {
                    any = true;
                    block.newly_dead.push((slot, index.sequence(slot)));
                }
            }
            if any {
                let file = block_name(block.meta.number);
                self.history.damage.push(Damage { file, sequences: Some(sequences), reason });
            }
        }
        for slot in 0..index.slots() {
            if index.subject_id(slot) == UNKNOWN && block.dead.insert(slot) {
                // The checkpoint that recorded this erasure is lost.
                self.blocks.is_incomplete.set(self.blocks.is_replicated);
                block.newly_dead.push((slot, index.sequence(slot)));
            }
        }
    }

    fn finish(self) -> (FileStore, Recovered) {
        let Self {
            blocks,
            history,
            preloaded: Preloaded { runs, subjects, expiries, .. },
            dropped,
            missing,
            last,
        } = self;
        let (messages, bytes) = blocks
            .list
            .iter()
            .fold((0, 0), |(count, bytes), block| (count + u64::from(block.live), bytes + block.live_bytes));
        if blocks.is_replicated && history.damage.iter().any(Damage::is_loss) {
            blocks.is_incomplete.set(true);
        }
        let recovered = Recovered {
            applied: history.last.applied,
            items: history.items.clone(),
            damage: history.damage,
            returned: history.returned,
        };
        let checkpoints = Checkpoints {
            next_block: history.last.next_block,
            dropped,
            missing,
            runs,
            items: history.items,
            journal: history.journal,
            needs_base: history.needs_base,
            has_erased_slots: blocks.list.iter().any(|block| !block.erase.is_empty()),
            ..Checkpoints::default()
        };
        let store = FileStore {
            blocks,
            subjects,
            planner: Default::default(),
            expiries,
            messages,
            bytes,
            last_sequence: history.last.last_sequence.max(last),
            last_timestamp: history.last.last_timestamp,
            first: Cell::new(None),
            prefix: None,
            checkpoints,
            bookmarks: Default::default(),
            failed: None,
        };
        (store, recovered)
    }
}

/// Whether the ascending `runs` contain every sequence of `range`.
fn covers(runs: &[RangeInclusive<u64>], range: &RangeInclusive<u64>) -> bool {
    let mut next = *range.start();
    for run in runs {
        if next > *range.end() || *run.start() > next {
            break;
        }
        next = next.max(run.end().saturating_add(1));
    }
    next > *range.end()
}

/// The messages that extend beyond the end of a truncated file, or whose compressed or encrypted chunk does.
fn truncated_messages(codec: &ChunkCodec, index: &Index, len: u32, expected: u32) -> Vec<Lost> {
    let mut lost = Vec::new();
    for (number, chunk) in index.chunks.iter().enumerate() {
        let remains = len.saturating_sub(chunk.at.saturating_add(HEADER as u32));
        if remains >= chunk.stored {
            continue;
        }
        let mut slots = index.chunk_slots(number as u32);
        if codec.is_plain(chunk.stored, index.chunk_length(number as u32)) {
            let is_cut = |slot: &u32| {
                let (position, length) = index.position_and_length(*slot);
                position - chunk.raw + length > remains
            };
            slots.start = slots.clone().find(is_cut).unwrap_or(slots.end);
        }
        if !slots.is_empty() {
            let reason = if len == 0 {
                "file is missing or empty".to_owned()
            } else {
                format!("truncated to {len} of {expected} bytes")
            };
            let sequences = index.sequence(slots.start)..=index.sequence(slots.end - 1);
            lost.push(Lost { sequences, reason, is_exact: true });
        }
    }
    lost
}

/// Fills in the metadata of an adopted block from its index.
fn complete_from_index(meta: &mut BlockMeta, index: &Index, len: u32) {
    meta.len = len;
    meta.base = index.base;
    meta.last = index.slots().checked_sub(1).map_or(index.base, |slot| index.sequence(slot));
    for chunk in &index.chunks {
        meta.oldest = meta.oldest.min(chunk.oldest);
        meta.newest = meta.newest.max(chunk.newest);
    }
}

/// Adds the live messages of a block to the subjects.
fn count_subjects(block: &Block, index: &Index, subjects: &mut SubjectIndex) {
    let slots = index.slots();
    if block.live == 0 {
        return;
    }
    let names = &index.names;
    let mut states: Vec<Option<SubjectState>> = vec![None; names.len() as usize];
    if block.dead.is_clear() {
        for id in 0..names.len() {
            let span = names.span(id);
            let (first, last) = (index.sequence(span.first), index.sequence(span.last));
            states[id as usize] = Some(SubjectState { first, last, messages: u64::from(span.count) });
        }
    } else {
        for slot in (0..slots).filter(|slot| !block.dead.contains(*slot)) {
            let sequence = index.sequence(slot);
            let Some(state) = states.get_mut(index.subject_id(slot) as usize) else { continue };
            let state = state.get_or_insert(SubjectState { first: sequence, last: sequence, messages: 0 });
            state.last = sequence;
            state.messages += 1;
        }
    }
    let of_each = states.into_iter().enumerate();
    counters::merge(subjects, of_each.filter_map(|(id, state)| Some((names.get(id as u32), state?))));
}
