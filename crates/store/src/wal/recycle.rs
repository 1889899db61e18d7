//! Recycling: fully released segments become spare files or are removed.

use super::format::Body;
use super::segment::{Spare, segment_name, spare_name};
use super::{Error, GroupId, Record, SPARES_MAX, Wal};

impl Wal {
    /// Recycles the oldest segments that are no longer needed, and returns their number. If there are any, it
    /// syncs the WAL and its directory, so it is best called when no commit is waiting.
    pub fn recycle(&mut self) -> Result<usize, Error> {
        self.check()?;
        let older = self.table.segments.len() - 1;
        let free = self.table.segments.iter().take(older).take_while(|segment| segment.live == 0).count();
        if free == 0 {
            return Ok(0);
        }
        let result = self.free_oldest(free);
        self.record_failure(result)?;
        Ok(free)
    }

    /// Rolls to a new file and reuses none of the existing ones. Spares are removed now, and segments when
    /// [`Self::recycle`] frees them. No file then holds the frames written before this call.
    pub fn renew(&mut self) -> Result<(), Error> {
        self.check()?;
        let result = self.remove_spares().and_then(|()| self.roll());
        self.renewed = self.table.newest().sequence;
        self.record_failure(result)
    }

    /// Whether any segment predates the last [`Self::renew`].
    #[must_use]
    pub fn is_renewing(&self) -> bool {
        self.table.oldest() < self.renewed
    }

    fn remove_spares(&mut self) -> Result<(), Error> {
        while let Some(spare) = self.spares.front() {
            self.disk.remove_file(&self.path(&spare_name(spare.number)))?;
            self.spares.pop_front();
        }
        Ok(())
    }

    pub(super) fn free_oldest(&mut self, count: usize) -> Result<(), Error> {
        let floor = self.table.segments[count].sequence;
        self.carry_forward(count, floor)?;
        self.append_frame(&Body::Floor(floor))?;
        self.write_and_sync()?;
        self.floor = floor;
        for _ in 0..count {
            self.free_first()?;
        }
        Ok(())
    }

    /// Appends again the metadata of live groups that only the `count` oldest segments, all below `floor`,
    /// hold.
    fn carry_forward(&mut self, count: usize, floor: u64) -> Result<(), Error> {
        let mut ids: Vec<GroupId> = self
            .table
            .segments
            .iter()
            .take(count)
            .flat_map(|segment| segment.groups.iter().copied())
            .collect();
        ids.sort_unstable();
        ids.dedup();
        for id in ids {
            let Some(group) = self.table.get(id) else { continue };
            let hard_state = group.hard_state.filter(|_| group.hard_segment < floor);
            let (index, term, checkpoint) = (group.released, group.released_term, group.checkpoint);
            let released = Record::Released { group: id, index, term, checkpoint };
            let released = (1..floor).contains(&group.released_segment).then_some(released);
            if let Some(bytes) = group.descriptor.clone().filter(|_| group.descriptor_segment < floor) {
                self.append_unchecked(Record::Descriptor { group: id, bytes: &bytes })?;
            }
            if let Some(state) = hard_state {
                self.append_unchecked(Record::HardState { group: id, state })?;
            }
            if let Some(record) = released {
                self.append_unchecked(record)?;
            }
        }
        Ok(())
    }

    /// Frees the oldest segment and syncs the directory, so that segments disappear in order. An encrypted
    /// WAL does not keep a plaintext segment as a spare.
    fn free_first(&mut self) -> Result<(), Error> {
        let segment = &self.table.segments[0];
        let path = self.path(&segment_name(segment.sequence));
        let is_reusable = segment.len <= self.options.segment_bytes
            && segment.key.is_some() == self.options.crypt.is_some()
            && segment.sequence >= self.renewed
            && self.spares.len() < SPARES_MAX;
        if is_reusable {
            let spare = Spare { number: segment.sequence, len: segment.len };
            self.disk.rename(&path, &self.path(&spare_name(spare.number)))?;
            // An interrupted roll may have left a spare of this name, which the rename has replaced.
            self.spares.retain(|other| other.number != spare.number);
            self.spares.push_back(spare);
        } else {
            self.disk.remove_file(&path)?;
        }
        self.table.segments.pop_front();
        self.disk.sync_dir(&self.directory)?;
        Ok(())
    }
}
