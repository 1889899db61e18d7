//! What a shard tells the meta leader about its replicas, and other servers about their usage.

use std::collections::BTreeMap;

use multiraft::NodeId;

use crate::base::host::Lane;
use crate::base::room::Footprint;
use crate::directory::{dead_letter_subject, tier_index};
use crate::machines::shard::replicas::Replicas;
use crate::peer::frame::{Body, MetaFrame, StreamUsage, Survey};
use crate::runtime::frames;

/// Keeps the answers to a survey from delaying the heartbeats on their connection.
const SAMPLES_PER_FRAME: usize = 1024;

pub(crate) fn send_conditions(replicas: &mut Replicas) {
    if replicas.cx.agenda.reports.is_empty() {
        return;
    }
    let groups = std::mem::take(&mut replicas.cx.agenda.reports);
    let reports: Vec<_> =
        groups.into_iter().filter_map(|group| replicas.get(group)?.report(&replicas.cx)).collect();
    let cx = &mut replicas.cx;
    if let Some(leader) = cx.shared.cluster.load().meta_leader.filter(|_| !reports.is_empty()) {
        frames::send(
            &cx.shared,
            &mut *cx.outgoing,
            leader,
            Lane::Control,
            Body::Meta(MetaFrame::Reports(reports)),
            b"",
        );
    }
}

/// Describes the streams that this shard leads, for rebalancing.
pub(crate) fn send_samples(replicas: &mut Replicas, Survey { meta_leader, round }: Survey) {
    let mut samples: Vec<_> = replicas
        .iter()
        .filter_map(|replica| replica.leadership.sample(&replica.local, &replica.integrity, &replicas.cx))
        .collect();
    samples.sort_unstable_by_key(|sample| sample.group);
    let cx = &mut replicas.cx;
    let leader = cx.shared.cluster.load().node;
    for part in samples.chunks(SAMPLES_PER_FRAME) {
        let frame = Body::Meta(MetaFrame::Samples { round, leader, samples: part.to_vec() });
        frames::send(&cx.shared, &mut *cx.outgoing, meta_leader, Lane::Control, frame, b"");
    }
}

/// Tells servers without a replica what a stream uses, so that they can enforce the account's limits.
pub(crate) fn send_usage(replicas: &mut Replicas) {
    let view = replicas.cx.shared.cluster.load();
    let mut frames: BTreeMap<NodeId, Vec<StreamUsage>> = BTreeMap::new();
    for group in std::mem::take(&mut replicas.cx.agenda.usage) {
        let Some(replica) = replicas.get(group) else { continue };
        let is_remote = |node: &&NodeId| {
            view.is_online(**node) && replica.local.asset.assignment.replica_on(**node).is_none()
        };
        for node in view.servers.keys().filter(is_remote) {
            let configs = || replica.local.stream.consumers().map(|consumer| consumer.config());
            let by_tier = replica.local.entry.consumers_by_tier(true);
            let (consumers, own_tier) =
                (by_tier.iter().sum(), tier_index(replica.local.entry.config().num_replicas));
            frames.entry(*node).or_default().push(StreamUsage {
                group,
                bytes: replica.local.stream.view().account_bytes(),
                footprint: Footprint::of(&replica.local.stream),
                consumers,
                consumers_by_tier: (by_tier[own_tier] != consumers).then_some(by_tier),
                dead_letter_writers: configs()
                    .filter(|own| dead_letter_subject(own).is_some())
                    .cloned()
                    .collect(),
            });
        }
    }
    let cx = &mut replicas.cx;
    for (node, usage) in frames {
        frames::send(
            &cx.shared,
            &mut *cx.outgoing,
            node,
            Lane::Control,
            Body::Meta(MetaFrame::Usage(usage)),
            b"",
        );
    }
}
