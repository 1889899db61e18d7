//! Recovery of a file store to its last checkpoint.
//!
//! Recovery merges the checkpoint records, truncates or removes data that they do not cover, loads each
//! block's index and deletions, and rebuilds the subject index from those. Runs stand in for the indexes
//! that they cover. Missing or damaged messages are
//! reported and marked as deleted, which the next checkpoint records.
//!
//! A replicated store keeps missing messages for repair if their index survives. After any other loss it
//! opens as incomplete and refuses checkpoints, so the loss is found again at every start.

mod history;
pub(super) mod repair;
pub(super) mod scrub;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use self::history::History;
use crate::Timestamp;
use crate::disk::{Disk, File, Open};
use crate::stream::file::blocks::active::ActiveBlock;
use crate::stream::file::blocks::block::{Block, Coverage, IndexLocation};
use crate::stream::file::blocks::write_ahead::{Held, Target};
use crate::stream::file::blocks::{Blocks, counters};
use crate::stream::file::checkpoint::Checkpoints;
use crate::stream::file::files::missing;
use crate::stream::file::files::options::FileOptions;
use crate::stream::file::files::reader::read_index;
use crate::stream::file::files::scan::{self, Lost};
use crate::stream::file::files::shared::{Name, Shared, block_name, create_dir, parse_name};
use crate::stream::file::format::chunk::{ChunkCodec, HEADER};
use crate::stream::file::format::index::{Index, UNKNOWN};
use crate::stream::file::format::journal::{Garbage, Record};
use crate::stream::file::format::meta::BlockMeta;
use crate::stream::file::runs::preload::{Preloaded, Recorded, preload};
use crate::stream::subjects::SubjectIndex;
use crate::stream::work::{self, Work};
use crate::stream::{Damage, Error, Recovered, SubjectState};

/// The state of a store at its last checkpoint.
pub(crate) struct Opened {
    pub blocks: Blocks,
    pub subjects: SubjectIndex,
    pub expiries: BTreeSet<(Timestamp, u64)>,
    pub checkpoints: Checkpoints,
    pub last_sequence: u64,
    pub last_timestamp: Option<Timestamp>,
}

pub(crate) fn open(
    disk: Arc<dyn Disk>,
    dir: &Path,
    options: FileOptions,
) -> Result<(Opened, Recovered), Error> {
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
    let (opened, mut recovered) = builder.finish();
    if !opened.blocks.list.is_empty() {
        opened.blocks.shared.measure_space();
    }
    recovered.damage.extend(unused);
    Ok((opened, recovered))
}

/// Rebuilds the store, block by block.
struct Builder {
    blocks: Blocks,
    history: History,
    /// The other blocks are added to its subjects and expiries.
    preloaded: Preloaded,
    missing: Vec<u64>,
    /// Sequence of the last slot so far.
    last: u64,
    /// The newest timestamp of the blocks so far that no run covers.
    newest: Option<Timestamp>,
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
            blocks: Blocks::new(shared, &history.hints.subjects),
            history,
            preloaded: Preloaded::default(),
            missing: Vec::new(),
            last: 0,
            newest: None,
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
            self.blocks.dropped.extend(dropped);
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
            live: history.hints.live.iter().copied().collect(),
            changed_subjects: &self.blocks.changed_subjects,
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
                self.blocks.list.insert(block);
                continue;
            }
            // Only the last block may take appends, and an adopted one can turn out to follow any other.
            let is_last = Some(meta.base) == last && adopted.is_empty();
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
                self.blocks.dropped.push(Garbage { number: meta.number, wipe: false });
                if !overlaps {
                    self.blocks.lost_subjects.note(None, self.stored_up_to(meta.last));
                }
                let (sequences, reason) =
                    (Some(meta.base..=meta.last), "nothing in it belongs to the stream".to_owned());
                self.history.damage.push(Damage { file: block_name(meta.number), sequences, reason });
                continue;
            }
            (self.last, self.newest) = (meta.last, self.newest.max(Some(meta.newest)));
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

    /// `None` if the file is missing or damaged, which is reported.
    fn read_index(&mut self, shared: &Shared, meta: &BlockMeta) -> Result<Option<Index>, Error> {
        match read_index(shared, meta) {
            Err(Error::Damaged(damage)) => {
                self.history.damage.push(damage);
                Ok(None)
            }
            read => read.map(Some),
        }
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
        block.mark_dead(Some(&index), &dead);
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
            self.blocks.dropped.push(Garbage { number: meta.number, wipe: !block.erase.is_empty() });
            return;
        }
        match source {
            // The stream's first read is that of its first message, for the time in its state.
            IndexSource::File if self.blocks.list.is_empty() => {
                self.blocks.set_cursor(meta.number, index.into_layout());
            }
            IndexSource::File => {}
            IndexSource::Scan => block.index_location = IndexLocation::Memory(Arc::new(index)),
            IndexSource::ScanOfActive => {
                work::add(Work::Entry, index.slots() as usize);
                block.index_location = IndexLocation::Active;
                self.blocks.active = Some(ActiveBlock::new(index));
            }
        }
        self.blocks.list.insert(block);
    }

    /// Marks lost messages as deleted, and reports those that were live. `dead` holds the earlier deletions,
    /// ascending.
    fn write_off(&mut self, block: &mut Block, index: &Index, lost: Vec<Lost>, dead: &[RangeInclusive<u64>]) {
        for Lost { sequences, reason, is_exact } in lost {
            let slots = index.slot_from(*sequences.start())..index.slots_to(*sequences.end());
            let mut any = !is_exact && !covers(dead, &sequences);
            if any {
                self.blocks.lost_subjects.note(None, self.stored_up_to(*sequences.end()));
            }
            for slot in slots.filter(|slot| block.delete(*slot, index.sequence(*slot))) {
                self.blocks.lost_subjects.note(index.subject(slot), index.sequence(slot));
                any = true;
            }
            if any {
                let file = block_name(block.meta.number);
                self.history.damage.push(Damage { file, sequences: Some(sequences), reason });
            }
        }
        for slot in 0..index.slots() {
            if index.subject_id(slot) == UNKNOWN && block.delete(slot, index.sequence(slot)) {
                // The checkpoint that recorded this erasure is lost.
                self.blocks.is_incomplete.set(self.blocks.is_replicated);
            }
        }
    }

    /// Limits the end of a lost range, which is open in an adopted block, to the sequences that are known to be used.
    fn stored_up_to(&self, sequence: u64) -> u64 {
        sequence.min(self.last.max(self.history.last.last_sequence))
    }

    fn finish(self) -> (Opened, Recovered) {
        let Self { blocks, history, preloaded, missing, last, newest } = self;
        let Preloaded { runs, subjects, expiries, .. } = preloaded;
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
            missing,
            runs,
            items: history.items,
            journal: history.journal,
            needs_base: history.needs_base,
            has_erased_slots: blocks.list.total().has_erased,
            ..Checkpoints::default()
        };
        // After the loss of the checkpoint, only the blocks know where the stream ends.
        let (last_sequence, last_timestamp) = if last > history.last.last_sequence {
            (last, newest)
        } else {
            (history.last.last_sequence, history.last.last_timestamp)
        };
        (Opened { blocks, subjects, expiries, checkpoints, last_sequence, last_timestamp }, recovered)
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
