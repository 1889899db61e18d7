//! Moves entries that cannot be released yet to a separate file, so that their segments can be recycled.
//!
//! While `<group>.aside` exists, it overrides the segments for that group. It is a [`state_file`] with the
//! group's record bodies, each prefixed by its length as a u32. The segments mark these entries as released
//! without a checkpoint, so the owner notices if the file is lost. The entries return to the segments before
//! the group's next record, and when the WAL is opened.

use std::path::PathBuf;

use super::format::Body;
use super::segment::aside_name;
use super::{Error, GroupId, Record, Wal};
use crate::state_file::{self, CONTENT_BYTES_MAX, Kind};

impl Wal {
    /// Moves a group's entries out of the segments. Returns false and changes nothing if there are none, if
    /// they cannot be read or written, or if they exceed the size limit of a state file.
    pub fn set_aside(&mut self, group: GroupId) -> Result<bool, Error> {
        self.check()?;
        if self.aside.contains(&group) && self.group(group).is_some_and(|state| !state.entries.is_empty()) {
            // An earlier move was interrupted, and the segments may hold only some of the entries.
            self.restore_if_aside(group)?;
        }
        let Some(state) = self.group(group).filter(|state| !state.entries.is_empty()) else {
            return Ok(false);
        };
        let Some(content) = self.encode_group(group) else { return Ok(false) };
        let (path, name) = self.aside_file(group);
        let written =
            state_file::write(&*self.disk, &path, &kind(&name), &content, self.options.crypt.as_deref());
        self.aside.insert(group);
        if written.is_err() {
            // The segments still hold everything. The WAL fails only if a leftover file could override them.
            let removed = state_file::remove(&*self.disk, &path).map_err(Error::from);
            self.record_failure(removed)?;
            self.aside.remove(&group);
            return Ok(false);
        }
        let (index, term) = (state.entries.end - 1, state.last_term);
        let released = self.append_unchecked(Record::Released { group, index, term, checkpoint: 0 });
        self.record_failure(released).map(|()| true)
    }

    /// Visits records that describe the current state of a group, bringing its entries back if they were set
    /// aside.
    pub fn replay(&mut self, group: GroupId, visit: &mut dyn FnMut(Record<'_>)) -> Result<(), Error> {
        self.check()?;
        self.restore_if_aside(group)?;
        self.describe(group, visit)
    }

    fn restore_if_aside(&mut self, group: GroupId) -> Result<(), Error> {
        if self.aside.contains(&group) {
            let result = self.restore_aside(group, &mut |_| {});
            self.record_failure(result)?;
            self.aside.remove(&group);
        }
        Ok(())
    }

    fn encode_group(&self, group: GroupId) -> Option<Vec<u8>> {
        let mut content = Vec::new();
        let described = self.describe(group, &mut |record| {
            if content.len() <= CONTENT_BYTES_MAX {
                put(&mut content, record);
            }
        });
        (described.is_ok() && content.len() <= CONTENT_BYTES_MAX).then_some(content)
    }

    /// Visits records that rebuild the group's current state from any earlier state.
    fn describe(&self, group: GroupId, visit: &mut dyn FnMut(Record<'_>)) -> Result<(), Error> {
        let Some(known) = self.table.get(group) else { return Ok(()) };
        visit(Record::Removed { group });
        if let Some(state) = known.hard_state {
            visit(Record::HardState { group, state });
        }
        if let Some(bytes) = &known.descriptor {
            visit(Record::Descriptor { group, bytes });
        }
        let (index, term, checkpoint) = (known.released, known.released_term, known.checkpoint);
        visit(Record::Released { group, index, term, checkpoint });
        // Read each run separately, because damage may have left gaps.
        for run in &known.runs {
            let wanted = run.first.max(known.released + 1)..run.end();
            for entry in self.read(group, wanted, usize::MAX)? {
                visit(entry.record(group));
            }
        }
        Ok(())
    }

    /// Restores a set-aside group before `record` is appended. A removal skips that, so it needs no space for
    /// the entries.
    pub(super) fn end_aside(&mut self, record: Record<'_>) -> Result<(), Error> {
        let Record::Removed { group } = record else {
            return self.restore_aside(record.group(), &mut |_| {}).map(drop);
        };
        self.append_unchecked(record)?;
        self.write_and_sync()?;
        Ok(state_file::remove(&*self.disk, &self.aside_file(group).0)?)
    }

    /// Appends a group's set-aside records, passes them to `visit`, and removes the file. After a crash, the
    /// next open repeats this. Returns false if the file was damaged.
    pub(super) fn restore_aside(
        &mut self,
        group: GroupId,
        visit: &mut dyn FnMut(Record<'_>),
    ) -> Result<bool, Error> {
        let (path, name) = self.aside_file(group);
        let (content, is_intact) =
            match state_file::read(&*self.disk, &path, &kind(&name), self.options.crypt.as_deref()) {
                Ok(Some(content)) => (content.bytes, true),
                Ok(None) => (Vec::new(), true),
                Err(state_file::Error::Damaged { .. }) => (Vec::new(), false),
                Err(error) => return Err(error.into()),
            };
        let mut rest = &content[..];
        while let Some(record) = take(&mut rest) {
            self.append_unchecked(record)?;
            visit(record);
        }
        self.write_and_sync()?;
        state_file::remove(&*self.disk, &path)?;
        Ok(is_intact)
    }

    fn aside_file(&self, group: GroupId) -> (PathBuf, String) {
        let name = aside_name(group);
        (self.path(&name), name)
    }
}

fn kind(name: &str) -> Kind<'_> {
    Kind { magic: *b"MYELNASD", version: 2, name }
}

fn put(content: &mut Vec<u8>, record: Record<'_>) {
    let body = Body::Record(record);
    content.extend_from_slice(&(body.length() as u32).to_le_bytes());
    body.encode(content);
}

fn take<'a>(content: &mut &'a [u8]) -> Option<Record<'a>> {
    let (length, rest) = content.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *content = rest;
    let Body::Record(record) = Body::decode(body)? else { return None };
    Some(record)
}
