//! Reads the checkpoint file, and reconciles the directory with it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use hashbrown::{HashMap, HashSet};

use crate::Timestamp;
use crate::crypt::ENVELOPE_BYTES;
use crate::disk::{File, Open};
use crate::record::checksum;
use crate::stream::file::checkpoint::job::body_aad;
use crate::stream::file::files::shared::{
    CHECKPOINT, KEY, Name, Shared, block_name, missing_name, overwrite, read,
};
use crate::stream::file::files::{key, missing};
use crate::stream::file::format::frames::{Frame, Frames, PIECE_BYTES, Scan};
use crate::stream::file::format::journal::{ENCRYPTED_WITH_KEY, Garbage, Hints, Journal, PLAIN, Record};
use crate::stream::file::format::meta::BlockMeta;
use crate::stream::{Damage, Error, Items};

/// The merged records of the checkpoint file.
pub(super) struct History {
    /// The last record. The fields below accumulate all records.
    pub last: Record,
    pub blocks: BTreeMap<u64, BlockMeta>,
    pub dead: HashMap<u64, Vec<RangeInclusive<u64>>>,
    pub items: Items,
    pub hints: Hints,
    pub journal: Journal,
    pub needs_base: bool,
    pub has_base: bool,
    pub is_new: bool,
    /// The checkpoint and the names of all its files are known to be durable.
    pub is_confirmed: bool,
    pub damage: Vec<Damage>,
    pub returned: Vec<RangeInclusive<u64>>,
}

impl History {
    pub(super) fn read(shared: &mut Shared, names: &[Name]) -> Result<Self, Error> {
        let path = shared.path(CHECKPOINT);
        let file = match shared.disk.open(&path, Open::Read) {
            Err(error) if error.is_not_found() => None,
            opened => Some(opened?),
        };
        let (missing, length) = (file.is_none(), file.as_ref().map_or(Ok(0), |file| file.len())?);
        let mut scan = Scan::new(shared.identity, length, PIECE_BYTES as u64);
        let mut piece = Vec::new();
        while let Some((file, (at, length))) = file.as_deref().zip(scan.wanted()) {
            piece = read(file, at, length)?;
            scan.feed(&piece);
        }
        let found = scan.found;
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
        let is_confirmed = is_confirmed(shared, &found, length, spare);
        if !missing && !is_confirmed {
            make_durable(&*shared.disk.open(&path, Open::Write)?, &found, length, &piece)?;
        }
        let mut history = Self {
            last: Record { next_block: 1, ..Record::default() },
            blocks: BTreeMap::new(),
            dead: HashMap::new(),
            items: Items::new(),
            hints: Hints::default(),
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
        if let Some(file) = file {
            found.frames.into_iter().try_for_each(|frame| history.replay(shared, &*file, frame))?;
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

    fn replay(&mut self, shared: &Shared, file: &dyn File, mut frame: Frame) -> Result<(), Error> {
        let Some(record) = decode_record(shared, file, &mut frame)? else {
            self.report(&format!("record {} cannot be decoded", frame.number));
            return Ok(());
        };
        if record.base {
            self.has_base = true;
            self.blocks.clear();
            self.dead.clear();
            self.items.clear();
            self.hints = Hints::default();
        }
        self.hints.live.extend(&record.hints.live);
        self.hints.subjects.extend(&record.hints.subjects);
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
    pub(super) fn adopt(&mut self, names: &[Name]) -> Vec<u64> {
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
    pub(super) fn take_back_blocks(&mut self, shared: &Shared, names: &[Name]) -> Result<Vec<Damage>, Error> {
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
    pub(super) fn remove_unknown_files(&self, shared: &Shared, names: &[Name]) -> Result<(), Error> {
        let indexed = |number| self.blocks.get(number).is_some_and(|meta: &BlockMeta| meta.index.is_some());
        // After a large purge, most of the names are unknown.
        let missing = HashSet::<u64>::from_iter(
            names
                .iter()
                .filter_map(|name| if let Name::Missing(number) = name { Some(*number) } else { None }),
        );
        let wiped =
            HashSet::<u64>::from_iter(self.last.dropped.iter().filter(|own| own.wipe).map(|own| own.number));
        for name in names {
            match name {
                Name::Block(number) if shared.options.referenced.0.contains_key(number) => {}
                Name::Block(number) if !self.blocks.contains_key(number) && !missing.contains(number) => {
                    let path = shared.block_path(*number);
                    if wiped.contains(number) {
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
fn is_confirmed(shared: &Shared, found: &Frames, length: u64, spare: Option<&[u8]>) -> bool {
    let last = found.frames.last().map_or(0, |frame| frame.sum);
    let is_whole = found.len == length && !found.damaged && !found.has_bad_copy;
    let envelope = shared.envelope.as_ref().map(<[u8; ENVELOPE_BYTES]>::as_slice);
    is_whole && last != 0 && last == shared.options.confirmed && spare == envelope
}

/// The process may have died between writing a record and syncing it, and the recovered state must survive. The record is
/// rewritten because, after a failed sync, another sync alone would not write the cached pages. A small file is all in
/// its `last_piece`.
fn make_durable(file: &dyn File, found: &Frames, length: u64, last_piece: &[u8]) -> Result<(), Error> {
    if found.len < length {
        file.set_len(found.len)?;
    }
    for at in (found.last..found.len).step_by(PIECE_BYTES) {
        let count = PIECE_BYTES.min((found.len - at) as usize);
        if last_piece.len() as u64 == length {
            file.write_at(&last_piece[at as usize..][..count], at)?;
        } else {
            file.write_at(&read(file, at, count)?, at)?;
        }
    }
    Ok(file.sync()?)
}

/// Only one large body is in memory at a time.
fn decode_record(shared: &Shared, file: &dyn File, frame: &mut Frame) -> Result<Option<Record>, Error> {
    let mut body = std::mem::take(&mut frame.body);
    if body.len() < frame.length {
        body = read(file, frame.at, frame.length)?;
        if checksum(shared.identity, frame.number, &body) != frame.sum {
            return Err(Error::Failed { reason: "the checkpoint file changed while it was read".to_owned() });
        }
    }
    let Some((form, body)) = body.split_first_mut() else { return Ok(None) };
    if *form == PLAIN {
        return Ok(Record::decode(body).ok());
    }
    let Some(key) = &shared.key else {
        let reason = "the stream is encrypted and its key is lost or not configured".to_owned();
        return Err(Error::Damaged(Damage { file: KEY.to_owned(), sequences: None, reason }));
    };
    let skip = if *form == ENCRYPTED_WITH_KEY { ENVELOPE_BYTES } else { 0 };
    let Some(encrypted) = body.get_mut(skip..) else { return Ok(None) };
    let plain = key.decrypt_in_place(body_aad(frame.number).as_bytes(), encrypted).ok();
    Ok(plain.and_then(|plain| Record::decode(plain).ok()))
}
