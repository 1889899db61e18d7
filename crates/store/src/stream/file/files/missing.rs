//! Remembers the blocks that a start did not find, so that a file which is put back counts as data and not as garbage.
//!
//! The file `<n>.missing` holds one checkpoint record, with the block's metadata and its deletions until then.

use super::shared::{Name, Shared, block_name, missing_name, parse_name, write_new};
use crate::stream::Error;
use crate::stream::file::format::frames::{frames, put_frame};
use crate::stream::file::format::journal::Record;

pub(crate) fn write(shared: &Shared, number: u64, record: &Record) -> Result<(), Error> {
    let (name, mut bytes) = (missing_name(number), Vec::new());
    put_frame(shared.identity, 0, &shared.encrypt(&name, record.encode())?, &mut bytes);
    write_new(shared, &shared.path(&name), &bytes)?;
    Ok(shared.disk.sync_dir(&shared.dir)?)
}

/// `None` if the file cannot be read.
pub(crate) fn read(shared: &Shared, number: u64) -> Option<Record> {
    let name = missing_name(number);
    let bytes = shared.read_all(&shared.path(&name)).ok()?;
    let frame = frames(shared.identity, &bytes).frames.pop()?;
    Record::decode(&shared.decrypt(&name, frame.body.to_vec())?).ok()
}

/// Whether the names in a stream's directory include a block that was put back, and that the stream may not be using.
#[must_use]
pub fn has_returned_block(names: &[String]) -> bool {
    names
        .iter()
        .any(|name| matches!(parse_name(name), Name::Missing(number) if names.contains(&block_name(number))))
}
