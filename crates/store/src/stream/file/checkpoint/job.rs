//! The I/O of a checkpoint. The job runs concurrently with the store and shares only the files with it.
//!
//! Crash safety depends on the order: sync the blocks and indexes that the record will name, write the
//! record, and only then remove data that older records named.

use std::sync::Arc;

use bytes::Bytes;

use super::compact::{self, Compactions, Plan};
use crate::crypt::{NONCE_BYTES, OVERHEAD_BYTES};
use crate::disk::{File, Open};
use crate::stream::Error;
use crate::stream::file::files::block_file::BlockFile;
use crate::stream::file::files::reader::encode_index;
use crate::stream::file::files::shared::{
    CHECKPOINT, CHECKPOINT_NEW, Shared, missing_name, overwrite, write_new,
};
use crate::stream::file::format::frames::write_frame;
use crate::stream::file::format::index::Index;
use crate::stream::file::format::journal::{ENCRYPTED, ENCRYPTED_WITH_KEY, Garbage, Journal, PLAIN, Record};
use crate::stream::file::format::record;
use crate::stream::file::runs::schedule::RunWork;

/// Erased messages of one block.
#[derive(Debug)]
pub(crate) struct Wipe {
    pub number: u64,
    /// Sequence, offset and length of each record.
    pub ranges: Vec<(u64, u64, u32)>,
}

/// The input of a checkpoint job.
#[derive(Debug)]
pub(crate) struct Work {
    pub shared: Arc<Shared>,
    pub journal: Journal,
    pub record: Record,
    /// Files of blocks with unsynced writes.
    pub sync: Vec<Arc<BlockFile>>,
    /// One of those files is new, so the directory needs a sync.
    pub has_new_files: bool,
    /// Closed blocks whose index is to be written.
    pub indexes: Vec<(u64, Arc<Index>)>,
    pub garbage: Vec<Garbage>,
    /// Closed blocks whose files are longer than they are, with their lengths.
    pub trims: Vec<(u64, u32)>,
    pub wipes: Vec<Wipe>,
    pub plans: Vec<Plan>,
    pub runs: RunWork,
}

/// The result of a checkpoint job.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub journal: Journal,
    /// The blocks whose index files were written, each with the file's checksum.
    pub indexed: Vec<(u64, u64)>,
    pub compactions: Compactions,
    pub runs: RunWork,
}

/// Encodes a record's body in parts. Only encryption, if the stream has a key, copies its items.
fn encode_body(shared: &Shared, number: u64, record: &Record) -> Result<Vec<Bytes>, Error> {
    let mut parts = record.encode_in_parts();
    let (Some(key), Some(envelope)) = (&shared.key, &shared.envelope) else {
        parts.insert(0, Bytes::from_static(&[PLAIN]));
        return Ok(parts);
    };
    let head = if record.base { [&[ENCRYPTED_WITH_KEY], &envelope[..]].concat() } else { vec![ENCRYPTED] };
    let mut body = Vec::with_capacity(OVERHEAD_BYTES + parts.iter().map(Bytes::len).sum::<usize>());
    body.resize(NONCE_BYTES, 0);
    parts.iter().for_each(|part| body.extend_from_slice(part));
    key.encrypt_tail(body_aad(number).as_bytes(), &mut body, 0)
        .map_err(|error| Error::Failed { reason: error.to_string() })?;
    Ok(vec![head.into(), body.into()])
}

/// The associated data of an encrypted body.
pub(crate) fn body_aad(number: u64) -> String {
    format!("{CHECKPOINT} {number}")
}

impl Work {
    /// Writes the checkpoint. After success, opening the store recovers this checkpoint.
    pub(crate) fn run(mut self) -> Result<Outcome, Error> {
        for file in &self.sync {
            file.sync()?;
        }
        let indexed = self.write_indexes()?;
        if self.has_new_files || !indexed.is_empty() {
            self.shared.disk.sync_dir(&self.shared.dir)?;
        }
        let journal = write_record(&self.shared, self.journal, &self.record)?;
        self.wipe_erased()?;
        self.trim_blocks()?;
        self.remove_garbage()?;
        let compactions = compact::run(&self.shared, self.plans)?;
        self.runs.run(&self.shared);
        self.shared.measure_space();
        Ok(Outcome { journal, indexed, compactions, runs: self.runs })
    }

    fn write_indexes(&mut self) -> Result<Vec<(u64, u64)>, Error> {
        let mut indexed = Vec::with_capacity(self.indexes.len());
        for (number, index) in &self.indexes {
            let (bytes, sum) = encode_index(&self.shared, *number, index)?;
            write_new(&self.shared, &self.shared.index_path(*number), &bytes)?;
            indexed.push((*number, sum));
            if let Some(meta) = self.record.blocks.iter_mut().rfind(|meta| meta.number == *number) {
                meta.index = Some(sum);
            }
        }
        Ok(indexed)
    }

    fn wipe_erased(&self) -> Result<(), Error> {
        for wipe in &self.wipes {
            let file = match self.shared.disk.open(&self.shared.block_path(wipe.number), Open::Write) {
                Err(error) if error.is_not_found() => continue,
                opened => opened?,
            };
            for (sequence, offset, length) in &wipe.ranges {
                let mut record = vec![0; *length as usize];
                record::erase(self.shared.identity, *sequence, &mut record);
                file.write_at(&record, *offset)?;
            }
            file.sync()?;
        }
        Ok(())
    }

    /// No sync is needed, because opening trims a block too.
    fn trim_blocks(&self) -> Result<(), Error> {
        for (number, len) in &self.trims {
            match self.shared.disk.open(&self.shared.block_path(*number), Open::Write) {
                Err(error) if error.is_not_found() => {}
                opened => opened?.set_len(u64::from(*len))?,
            }
        }
        Ok(())
    }

    fn remove_garbage(&self) -> Result<(), Error> {
        for garbage in &self.garbage {
            let path = self.shared.block_path(garbage.number);
            if garbage.wipe {
                overwrite(&self.shared, &path)?;
            }
            // A block that was put back keeps this file until the next start.
            self.shared.remove(&self.shared.path(&missing_name(garbage.number)))?;
            self.shared.remove(&path)?;
            self.shared.remove(&self.shared.index_path(garbage.number))?;
        }
        Ok(())
    }
}

/// Appends a record durably. A base replaces the file.
pub(crate) fn write_record(shared: &Shared, journal: Journal, record: &Record) -> Result<Journal, Error> {
    let number = journal.next;
    let body = encode_body(shared, number, record)?;
    let (path, new) = (shared.path(CHECKPOINT), shared.path(CHECKPOINT_NEW));
    let (file, mut len) = if record.base {
        shared.sync_key()?;
        (shared.create(&new)?, 0)
    } else {
        (shared.disk.open(&path, Open::Write)?, journal.len)
    };
    let sum = write_frame(shared.identity, number, &body, |piece| {
        file.write_at(piece, len).map(|()| len += piece.len() as u64)
    })?;
    file.sync()?;
    drop(file);
    if record.base {
        shared.disk.rename(&new, &path)?;
        shared.disk.sync_dir(&shared.dir)?;
        shared.sync_parent_dirs()?;
        return Ok(Journal { len, base: len, next: number + 1, sum, obsolete: 0 });
    }
    Ok(Journal { len, next: number + 1, sum, ..journal })
}
