//! Collects the samples of a cluster's streams from their leaders, and turns them into the planner's input.

use std::collections::BTreeMap;
use std::time::Duration;

use api::jetstream::stream::Storage;
use multiraft::{GroupId, NodeId};

use super::facts::Facts;
use super::history::History;
use crate::catalogue::Asset;
use crate::peer::frame::{self, Body, MetaFrame, StreamSample};
use crate::planning::rebalancing::{Kind, Stream};

/// How long the leaders have to answer, on a fast network.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// The time that each stream adds to that.
const ANSWER_TIME_PER_STREAM: Duration = Duration::from_micros(100);

pub(super) struct Survey {
    round: u64,
    deadline: Duration,
    expected: usize,
    /// Streams from this group on were created after the survey began.
    first_new_group: GroupId,
    samples: BTreeMap<GroupId, (NodeId, StreamSample)>,
}

impl Survey {
    pub(super) fn new(facts: &Facts<'_>, cluster: &str) -> Self {
        let expected = facts.streams_in(cluster).count();
        let wait = ANSWER_TIME + ANSWER_TIME_PER_STREAM * u32::try_from(expected).unwrap_or(u32::MAX);
        Self {
            round: facts.tick,
            deadline: facts.now + facts.planner.shared.transport.stretch(wait),
            expected,
            first_new_group: facts.planner.catalogue.next_group(),
            samples: BTreeMap::new(),
        }
    }

    pub(super) fn request(&self, facts: &Facts<'_>) -> Body {
        Body::Meta(MetaFrame::Survey(frame::Survey {
            meta_leader: facts.planner.view.node,
            round: self.round,
        }))
    }

    pub(super) fn receive(&mut self, round: u64, leader: NodeId, samples: &[StreamSample]) {
        let old = samples.iter().filter(|sample| round == self.round && sample.group < self.first_new_group);
        self.samples.extend(old.map(|sample| (sample.group, (leader, *sample))));
    }

    pub(super) fn is_over(&self, now: Duration) -> bool {
        self.samples.len() >= self.expected || now >= self.deadline
    }

    pub(super) fn answer(&self, group: GroupId) -> Option<(NodeId, StreamSample)> {
        self.samples.get(&group).copied()
    }

    pub(super) fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.samples.get(&group).map(|(leader, _)| *leader)
    }

    /// The cluster's streams, or the reason to wait if one of them is not settled and current.
    pub(super) fn streams<'a>(
        &self,
        facts: &'a Facts<'_>,
        cluster: &'a str,
        history: &History,
    ) -> Result<Vec<Stream<'a>>, String> {
        let replacements = facts.recent_replacements(cluster);
        let describe = |asset: &'a Asset| {
            let (leader, sample) = self
                .sample(asset)
                .map_err(|fault| format!("stream '{} > {}' {fault}", asset.account, asset.config.name))?;
            let (config, assignment) = (&asset.config, &asset.assignment);
            let (nodes, placement) = (assignment.target_nodes(), config.placement.as_ref());
            // Healing has yet to bring such a stream to its replica count, or into one cluster.
            let is_misplaced = nodes.len() as i64 != config.num_replicas.max(1)
                || nodes.iter().any(|node| facts.planner.view.cluster_of(*node) != cluster);
            let is_file = config.storage == Storage::File;
            // Only on its own server can it continue from the store that has its messages.
            let is_emptied = is_file && assignment.emptied != 0;
            let replacements = if is_file { &replacements[..] } else { &[] };
            Ok(Stream {
                group: asset.group,
                account: &asset.account,
                leader,
                storage: config.storage,
                bytes: sample.bytes,
                memory: facts.planner.footprint(asset).memory_with_copies(config.storage),
                reserved: u64::try_from(config.max_bytes).unwrap_or(0),
                tags: [placement.map_or(&[], |own| &own.tags), &assignment.requested_tags],
                avoided: [&assignment.vacated[..], replacements, &history.banned(asset.group, Kind::Replica)]
                    .concat(),
                avoided_leaders: history.banned(asset.group, Kind::Leader),
                is_fixed: sample.is_unserved || is_misplaced || is_emptied,
                is_leader_placed: sample.is_leader_placed,
                nodes,
            })
        };
        facts.streams_in(cluster).map(|asset| describe(asset)).collect()
    }

    fn sample(&self, asset: &Asset) -> Result<(NodeId, StreamSample), &'static str> {
        let assignment = &asset.assignment;
        match self.samples.get(&asset.group) {
            _ if !assignment.is_settled => Err("is moving or being repaired"),
            Some((_, sample)) if sample.is_lagging => Err("has a replica that is not current"),
            Some(answer) if answer.1.version == assignment.version => Ok(*answer),
            // Waiting for new streams would never end in a cluster that keeps creating them.
            None if asset.group >= self.first_new_group => {
                let leader = assignment.founders.first().map(|id| id.node()).unwrap_or_default();
                Ok((leader, StreamSample { is_unserved: true, ..StreamSample::default() }))
            }
            _ => Err("has no leader that answers"),
        }
    }
}
