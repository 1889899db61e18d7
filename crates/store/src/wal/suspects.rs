//! Damage attribution: uses summaries to find the groups that lost a record which nothing later replaces.

use std::collections::BTreeSet;
use std::ops::Range;

use hashbrown::HashMap;

use super::GroupId;
use super::format::{DESCRIPTOR, HARD_STATE, Item, RELEASED, REMOVED, RESET};
use super::groups::{Run, Table};
use super::summary::Summary;

/// Damaged ranges that may wait for their summaries. Beyond that the loss counts as unknown.
const UNEXPLAINED_MAX: usize = 1024;

/// Segment sequence and offset.
type Address = (u64, u64);

/// Collects evidence while recovery scans the WAL. Does nothing before the first damage.
#[derive(Debug, Default)]
pub(super) struct Attribution {
    is_unknown: bool,
    /// Damaged ranges, by segment, that no summary has covered yet.
    unexplained: Vec<(u64, Range<u64>)>,
    /// Records in damaged ranges, by segment.
    lost: Vec<(u64, Item)>,
    /// The last intact record of each group and kind after the first damage.
    latest: HashMap<(GroupId, u8), Address>,
}

impl Attribution {
    /// Notes damage; `None` stands for the whole segment.
    pub(super) fn note_damage(&mut self, segment: u64, range: Option<Range<u64>>) {
        match range {
            Some(range) if self.unexplained.len() < UNEXPLAINED_MAX => {
                self.unexplained.push((segment, range))
            }
            _ => self.is_unknown = true,
        }
    }

    pub(super) fn note_record(&mut self, segment: u64, item: Item) {
        if !self.unexplained.is_empty() || !self.lost.is_empty() {
            self.latest.insert((item.group, item.kind), (segment, item.offset));
        }
    }

    pub(super) fn note_summary(&mut self, summary: &Summary<'_>) {
        self.unexplained.retain_mut(|(segment, range)| {
            if *segment == summary.segment && summary.range.contains(&range.start) {
                let lost = summary.items().filter(|item| range.contains(&item.offset));
                self.lost.extend(lost.map(|item| (*segment, item)));
                range.start = summary.range.end;
            }
            range.start < range.end
        });
    }

    /// See [`super::Report::suspects`].
    pub(super) fn suspects(&self, table: &Table) -> Option<Vec<GroupId>> {
        if self.is_unknown || !self.unexplained.is_empty() {
            return None;
        }
        let needed = self.lost.iter().filter(|(segment, item)| !self.is_obsolete(table, *segment, item));
        let mut groups: BTreeSet<GroupId> = needed.map(|(_, item)| item.group).collect();
        groups.extend(table.gaps().iter().map(|gap| gap.group));
        Some(groups.into_iter().collect())
    }

    /// Whether the group's state is the same with and without a lost record.
    fn is_obsolete(&self, table: &Table, segment: u64, lost: &Item) -> bool {
        let address = (segment, lost.offset);
        let is_followed_by = |kind| self.latest.get(&(lost.group, kind)).is_some_and(|at| *at > address);
        if is_followed_by(REMOVED) {
            return true;
        }
        let Some(group) = table.get(lost.group) else { return false };
        let is_later = |run: &Run| (run.segment, u64::from(run.offset)) > address;
        match lost.kind {
            HARD_STATE | DESCRIPTOR | RESET | REMOVED => is_followed_by(lost.kind),
            _ if is_followed_by(RESET) => true,
            RELEASED => is_followed_by(RELEASED) && lost.index <= group.released,
            // A released entry still matters if it truncated older entries, which are now back.
            _ if lost.index <= group.released => group.runs.front().is_none_or(is_later),
            _ => group.run(lost.index).is_some_and(is_later),
        }
    }
}
