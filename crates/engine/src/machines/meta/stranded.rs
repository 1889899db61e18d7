//! The recent reports of replicas that have no leader.

use std::collections::BTreeMap;

use crate::catalogue::{Asset, ReplicaId};
use crate::peer::frame::Survivor;
use multiraft::GroupId;

/// Ticks for which a report counts.
const REPORT_TICKS: u64 = 25;

#[derive(Default)]
pub(super) struct Stranded {
    /// By group and replica: the tick, the assignment version and the report.
    reports: BTreeMap<(GroupId, ReplicaId), (u64, u32, Survivor)>,
}

impl Stranded {
    pub(super) fn insert(&mut self, asset: &Asset, replica: ReplicaId, survivor: Survivor, tick: u64) {
        self.reports.insert((asset.group, replica), (tick, asset.assignment.version, survivor));
    }

    /// The replica's report about the stream's current assignment.
    pub(super) fn get(&self, asset: &Asset, replica: ReplicaId) -> Option<&Survivor> {
        let (_, version, survivor) = self.reports.get(&(asset.group, replica))?;
        (*version == asset.assignment.version).then_some(survivor)
    }

    /// The groups that have reports, in order.
    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> {
        let mut last = None;
        self.reports.keys().map(|(group, _)| *group).filter(move |group| last.replace(*group) != Some(*group))
    }

    pub(super) fn expire(&mut self, now: u64) {
        self.reports.retain(|_, (tick, ..)| *tick + REPORT_TICKS > now);
    }
}
