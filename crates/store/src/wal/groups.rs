//! The WAL's in-memory index: the location of each group's entries, and which segments are still needed.
//!
//! Entries are indexed by *runs*: consecutive entries of one group and term that lie close together in one
//! segment. A run stores the offset of its first entry. The others follow, interleaved with frames of other
//! groups. A busy group therefore costs one run per 64 KiB of WAL, and a quiet one costs one run per entry.

use std::collections::VecDeque;

use bytes::Bytes;
use hashbrown::HashMap;

use super::segment::Segment;
use super::{Gap, GroupId, GroupState, HardState, Record};

/// The maximum span of a run, which bounds the bytes read to find an entry.
const RUN_BYTES: u64 = 64 << 10;

/// Consecutive entries of one group and term in one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) segment: u64,
    pub(super) first: u64,
    pub(super) term: u64,
    /// The offset of the first entry. Segments are smaller than 4 GiB.
    pub(super) offset: u32,
    pub(super) count: u32,
}

impl Run {
    pub(super) fn end(&self) -> u64 {
        self.first + u64::from(self.count)
    }
}

#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) hard_state: Option<HardState>,
    /// Segment with the latest hard state; zero for none.
    pub(super) hard_segment: u64,
    pub(super) descriptor: Option<Bytes>,
    /// Segment with the latest descriptor; zero for none.
    pub(super) descriptor_segment: u64,
    pub(super) released: u64,
    pub(super) released_term: u64,
    /// The checkpoint that the latest release record names.
    pub(super) checkpoint: u64,
    /// Segment with the latest release record; zero for none.
    pub(super) released_segment: u64,
    /// The newest segment that lists this group.
    touched: u64,
    pub(super) runs: VecDeque<Run>,
}

impl Group {
    /// The run that holds an index.
    pub(super) fn run(&self, index: u64) -> Option<&Run> {
        let at = self.runs.partition_point(|run| run.end() <= index);
        self.runs.get(at).filter(|run| run.first <= index)
    }

    /// The last index, or the released index if there are no entries.
    fn last(&self) -> u64 {
        self.runs.back().map_or(self.released, |run| run.end() - 1)
    }
}

/// The index of all groups and segments.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// Oldest first.
    pub(super) segments: VecDeque<Segment>,
    groups: HashMap<GroupId, Group>,
    /// No run that begins before this offset of the newest segment is extended.
    pub(super) barrier: u64,
}

impl Table {
    /// Adds a segment. Records noted from now on belong to it.
    pub(super) fn push_segment(&mut self, segment: Segment) {
        self.segments.push_back(segment);
        self.barrier = 0;
    }

    /// The newest segment. An open WAL always has one.
    pub(super) fn newest(&self) -> &Segment {
        let Some(segment) = self.segments.back() else { unreachable!("a log without a segment") };
        segment
    }

    /// The sequence of the oldest segment.
    pub(super) fn oldest(&self) -> u64 {
        self.segments.front().map_or(0, |segment| segment.sequence)
    }

    pub(super) fn newest_mut(&mut self) -> &mut Segment {
        let Some(segment) = self.segments.back_mut() else { unreachable!("a log without a segment") };
        segment
    }

    /// Stops runs from growing across this offset of the newest segment, where frames cannot be read in
    /// sequence.
    pub(super) fn set_barrier(&mut self, offset: u64) {
        self.barrier = offset;
    }

    pub(super) fn segment(&self, sequence: u64) -> Option<&Segment> {
        let at = self.segments.binary_search_by_key(&sequence, |segment| segment.sequence).ok()?;
        self.segments.get(at)
    }

    pub(super) fn get(&self, group: GroupId) -> Option<&Group> {
        self.groups.get(&group)
    }

    pub(super) fn group_count(&self) -> usize {
        self.groups.len()
    }

    pub(super) fn ids(&self) -> Vec<GroupId> {
        let mut ids: Vec<GroupId> = self.groups.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    pub(super) fn state(&self, id: GroupId) -> Option<GroupState> {
        let group = self.groups.get(&id)?;
        let first = group.runs.front().map_or(group.released + 1, |run| run.first.max(group.released + 1));
        let end = group.runs.back().map_or(first, Run::end);
        Some(GroupState {
            hard_state: group.hard_state,
            descriptor: group.descriptor.clone(),
            released: group.released,
            released_term: group.released_term,
            checkpoint: group.checkpoint,
            entries: first..end,
            last_term: group.runs.back().map_or(group.released_term, |run| run.term),
        })
    }

    pub(super) fn term(&self, id: GroupId, index: u64) -> Option<u64> {
        let group = self.groups.get(&id)?;
        if index <= group.released {
            return (index == group.released && index > 0).then_some(group.released_term);
        }
        group.run(index).map(|run| run.term)
    }

    pub(super) fn oldest_segment_groups(&self) -> Vec<GroupId> {
        let Some(oldest) = self.segments.front().filter(|_| self.segments.len() > 1) else {
            return Vec::new();
        };
        let needs = |id: &GroupId| {
            let first = self.groups.get(id).and_then(|group| group.runs.front());
            first.is_some_and(|run| run.segment == oldest.sequence)
        };
        let mut ids: Vec<GroupId> = oldest.groups.iter().copied().filter(needs).collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// Returns the released and last indexes if an entry with this index would be out of order.
    pub(super) fn order_conflict(&self, id: GroupId, index: u64) -> Option<(u64, u64)> {
        let (released, last) = self.groups.get(&id).map_or((0, 0), |group| (group.released, group.last()));
        let follows = index > released && index <= last + 1;
        (!follows).then_some((released, last))
    }

    /// The missing entries that precede existing ones, sorted by group.
    pub(super) fn gaps(&self) -> Vec<Gap> {
        let mut gaps = Vec::new();
        for id in self.ids() {
            let Some(group) = self.groups.get(&id) else { continue };
            let mut expected = group.released + 1;
            for run in &group.runs {
                if run.first > expected {
                    gaps.push(Gap { group: id, missing: expected..run.first });
                }
                expected = run.end();
            }
        }
        gaps
    }

    /// Indexes a record at this offset of the newest segment.
    pub(super) fn note(&mut self, record: &Record<'_>, offset: u64) {
        match *record {
            Record::Entry { group, index, term, .. } => self.note_entry(group, index, term, offset),
            Record::HardState { group: id, state } => {
                let newest = self.touch(id);
                let group = self.groups.entry(id).or_default();
                group.hard_state = Some(state);
                group.hard_segment = newest;
            }
            Record::Released { group: id, index, term, checkpoint } => {
                let newest = self.touch(id);
                let group = self.groups.entry(id).or_default();
                if index >= group.released {
                    group.released = index;
                    group.released_term = term;
                    group.checkpoint = checkpoint;
                    group.released_segment = newest;
                }
                self.release(id);
            }
            Record::Descriptor { group: id, bytes } => {
                let newest = self.touch(id);
                let group = self.groups.entry(id).or_default();
                group.descriptor = Some(Bytes::copy_from_slice(bytes));
                group.descriptor_segment = newest;
            }
            Record::Reset { group, index, term, checkpoint } => {
                self.truncate(group, 0);
                self.groups.entry(group).or_default().released = 0;
                self.note(&Record::Released { group, index, term, checkpoint }, offset);
            }
            Record::Removed { group } => self.remove(group),
        }
    }

    fn note_entry(&mut self, id: GroupId, index: u64, term: u64, offset: u64) {
        self.touch(id);
        let run = self.run_at(index, term, offset);
        let group = self.groups.entry(id).or_default();
        if index <= group.released {
            return;
        }
        if index <= group.last() {
            self.truncate(id, index);
            // Truncation may leave a run of only released entries, which would pin its segment.
            self.release(id);
            self.groups.entry(id).or_default().runs.push_back(run);
        } else if !push_run(&mut group.runs, run, self.barrier) {
            return;
        }
        self.newest_mut().live += 1;
    }

    /// A run of one entry in the newest segment.
    pub(super) fn run_at(&self, index: u64, term: u64, offset: u64) -> Run {
        Run { segment: self.newest().sequence, first: index, term, offset: offset as u32, count: 1 }
    }

    /// Replaces the entries of a group, from the first of `runs` on, by their copies.
    pub(super) fn replace_runs(&mut self, id: GroupId, runs: VecDeque<Run>) {
        let Some(first) = runs.front() else { return };
        self.truncate(id, first.first);
        for segment in &mut self.segments {
            let count = runs.iter().filter(|run| run.segment == segment.sequence).count();
            if count > 0 {
                segment.live += count;
                segment.groups.push(id);
            }
        }
        self.groups.entry(id).or_default().runs.extend(runs);
        self.release(id);
    }

    /// Lists the group in the newest segment, and returns that segment's sequence.
    fn touch(&mut self, id: GroupId) -> u64 {
        let group = self.groups.entry(id).or_default();
        let Some(newest) = self.segments.back_mut() else { unreachable!("a log without a segment") };
        if group.touched != newest.sequence {
            group.touched = newest.sequence;
            newest.groups.push(id);
        }
        newest.sequence
    }

    /// Drops the group's entries from `index` on.
    fn truncate(&mut self, id: GroupId, index: u64) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        while let Some(run) = group.runs.back_mut() {
            if run.first < index {
                run.count = run.count.min((index - run.first) as u32);
                break;
            }
            release_run(&mut self.segments, run.segment);
            group.runs.pop_back();
        }
    }

    /// Drops the runs whose entries are all released.
    fn release(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        while let Some(run) = group.runs.front().filter(|run| run.end() <= group.released + 1) {
            release_run(&mut self.segments, run.segment);
            group.runs.pop_front();
        }
    }

    fn remove(&mut self, id: GroupId) {
        let Some(group) = self.groups.remove(&id) else { return };
        for run in group.runs {
            release_run(&mut self.segments, run.segment);
        }
    }
}

/// Appends a run of one entry. Returns false if it was merged into the last run.
pub(super) fn push_run(runs: &mut VecDeque<Run>, new: Run, barrier: u64) -> bool {
    if let Some(last) = runs.back_mut() {
        let start = u64::from(last.offset);
        let is_near =
            last.segment == new.segment && start >= barrier && u64::from(new.offset) - start < RUN_BYTES;
        if is_near && last.term == new.term && last.end() == new.first {
            last.count += 1;
            return false;
        }
    }
    runs.push_back(new);
    true
}

/// Decrements a segment's count of live runs.
fn release_run(segments: &mut VecDeque<Segment>, sequence: u64) {
    let found = segments.binary_search_by_key(&sequence, |segment| segment.sequence);
    if let Some(segment) = found.ok().and_then(|at| segments.get_mut(at)) {
        assert!(segment.live > 0, "segment {sequence} is needed by a run that it does not count");
        segment.live -= 1;
    }
}
