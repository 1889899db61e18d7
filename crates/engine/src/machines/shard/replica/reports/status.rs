//! Describes a replica for API responses, advisories and monitoring.

use std::sync::Arc;

use api::jetstream::advisory::{
    Action, ConsumerLeaderElected, ConsumerQuorumLost, StreamLeaderElected, StreamQuorumLost,
};
use api::jetstream::cluster::{
    ClusterInfo, DesiredClusterInfo, DesiredOrigin, DesiredPeerInfo, DesiredStatus, MigrationStep,
};
use api::jetstream::consumer::{ConsumerConfig, ConsumerInfo};
use api::jetstream::stream::StreamConfig;
use jetstream::Response;
use jetstream::effect::Advisory;
use jetstream::problems::{self, Losses};
use store::Timestamp;

use crate::base::clock::api_time;
use crate::base::host::Outgoing;
use crate::catalogue::Assignment;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::integrity::Integrity;
use crate::machines::shard::replica::leadership::Leadership;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::local::stage::Stage;
use crate::machines::shard::replica::log::Checkpointer;
use crate::peer::cluster::{
    ClusterView, GroupStatus, consumer_group_name, consumer_replicas, peer_id, stream_group_name,
};
use crate::runtime::advisory;
use crate::runtime::shared::Shared;

/// Read access to the parts of a replica.
pub(crate) struct Reporter<'a> {
    pub(crate) local: &'a Local,
    pub(crate) leadership: &'a Leadership,
    pub(crate) integrity: &'a Integrity,
    pub(crate) checkpoints: &'a Checkpointer,
}

impl Reporter<'_> {
    pub(crate) fn status(&self, cx: &Context) -> GroupStatus {
        GroupStatus {
            account: Arc::clone(&self.local.account.name),
            stream: self.local.entry.name.to_string(),
            raft: cx.raft.status(self.local.group),
            log_bytes: self.checkpoints.dirty_bytes(),
            cluster: self.cluster_info(cx),
            problem: self.problem(cx),
        }
    }

    fn cluster_info(&self, cx: &Context) -> ClusterInfo {
        let view = cx.shared.cluster.load();
        let (asset, assignment) = (&self.local.asset, &self.local.asset.assignment);
        if assignment.is_sole() {
            let leader = cx.shared.config.server_name.clone();
            return ClusterInfo { name: view.name.clone(), leader, ..ClusterInfo::default() };
        }
        let replicas = usize::try_from(asset.config.num_replicas).unwrap_or(1);
        let name = stream_group_name(asset.group, replicas, self.local.is_durable());
        let mut listed = assignment.replicas.clone();
        listed.retain(|id| view.servers.get(&id.node()).is_none_or(|server| !server.is_removed));
        let mut info =
            view.describe(name, &self.leadership.group_view(self.local, cx), &listed, &assignment.target);
        for name in self.integrity.differing_replicas().iter().map(|id| view.server_name(id.node())) {
            info.replicas.iter_mut().filter(|peer| peer.name == name).for_each(|peer| peer.current = false);
        }
        ClusterInfo {
            leader_since: self.local.stage().is_leader().then(|| api_time(self.leadership.watch().since())),
            system_account: true,
            traffic_account: cx.shared.config.system_account.clone().unwrap_or_default(),
            desired: desired(&view, assignment),
            ..info
        }
    }

    /// Adds the parts of a response that the stream does not know.
    pub(crate) fn complete(&self, cx: &Context, response: Response) -> Response {
        let mut response = self.with_cluster_info(cx, response);
        if let Response::StreamPage { info, .. } = &mut response
            && info.health.is_some()
        {
            let dead_letters = self.local.account.dead_letter_subjects.count_in(&self.local.stream);
            let assignment = &self.local.asset.assignment;
            let restarted = assignment.branch.as_ref().map_or(0, |own| own.began).max(assignment.emptied);
            let restarted =
                (restarted > 0 && self.local.is_durable()).then(|| api_time(Timestamp(restarted)));
            let quorum_full_at = cx.quorum_full_at(self.local.group, self.local.asset.config.storage);
            problems::add_to_stream(
                info,
                Losses {
                    restarted,
                    was_damaged: self.local.stream.view().last_loss().is_some(),
                    dead_letters,
                },
                &self.local.stream.view().near_limits(&self.local.account.limits.load(), quorum_full_at),
            );
        }
        response
    }

    fn with_cluster_info(&self, cx: &Context, mut response: Response) -> Response {
        if !cx.shared.config.clustered {
            return response;
        }
        let consumers: &mut [ConsumerInfo] = match &mut response {
            Response::Stream(info) | Response::StreamPage { info, .. } => {
                info.cluster = Some(self.cluster_info(cx));
                return response;
            }
            Response::Consumer(info) | Response::Reset { info, .. } => std::slice::from_mut(info),
            Response::Consumers { infos, .. } => infos,
            _ => return response,
        };
        let stream = self.cluster_info(cx);
        for consumer in consumers {
            let own = consumer.config.as_ref().map(|config| consumer_cluster(self.local, &stream, config));
            consumer.cluster = Some(own.unwrap_or_else(|| stream.clone()));
        }
        response
    }

    fn problem(&self, cx: &Context) -> Option<&'static str> {
        let group = self.leadership.group_view(self.local, cx);
        let id = self.local.descriptor.replica;
        if self.local.stage() == Stage::Abstaining {
            Some("group node missing")
        } else if self.local.stage() == Stage::Installing
            && cx.catch_ups.without_room.contains_key(&self.local.group)
        {
            Some("stream waits for room on this server; see its log")
        } else if group.leader().is_none() {
            Some("group node unhealthy")
        } else {
            let is_behind =
                self.local.stage() == Stage::Installing || self.local.applied.index < group.recent_commit;
            let is_learner = self.local.asset.assignment.target.contains(&id) && !group.is_voter(id);
            (is_behind || is_learner).then_some("stream catching up")
        }
    }

    /// Publishes an advisory of the stream's state machine. A new replicated consumer also gets its leader announced.
    pub(crate) fn advise(&self, cx: &mut Context, event: Advisory) {
        let created = match &event {
            Advisory::Consumer(body) if self.local.is_replicated() && body.action == Action::Create => self
                .local
                .entry
                .consumers
                .read()
                .get(body.consumer.as_str())
                .map(|known| Arc::clone(&known.config))
                .map(|config| (body.consumer.clone(), config)),
            _ => None,
        };
        advisory::from_stream(&cx.shared, &mut *cx.outgoing, &self.local.account.name, event);
        if let Some((name, config)) = created {
            let cluster = consumer_cluster(self.local, &self.cluster_info(cx), &config);
            announce_consumer_leader(&cx.shared, &mut *cx.outgoing, self.local, &name, cluster);
        }
    }

    pub(crate) fn announce_leader(&self, cx: &mut Context) {
        cx.election_log.record(self.local, &cx.shared.config.server_name, cx.now.monotonic);
        let cluster = self.cluster_info(cx);
        let (shared, outgoing, name) = (&cx.shared, &mut *cx.outgoing, &self.local.entry.name);
        let subject = format!("ADVISORY.STREAM.LEADER_ELECTED.{name}");
        advisory::publish_twice(shared, outgoing, &self.local.account.name, &subject, |account| {
            StreamLeaderElected {
                account,
                stream: name.to_string(),
                leader: cluster.leader.clone(),
                replicas: shared.cluster.load().with_self(cluster.replicas.clone()),
                domain: shared.domain(),
            }
        });
        for consumer in self.local.stream.consumers() {
            let cluster = consumer_cluster(self.local, &cluster, consumer.config());
            announce_consumer_leader(shared, outgoing, self.local, consumer.name(), cluster);
        }
    }

    pub(crate) fn announce_quorum_lost(&self, cx: &mut Context) {
        tracing::warn!("{} has no quorum: a majority of its replicas must be reachable", self.local);
        let replicas = cx.shared.cluster.load().with_self(self.cluster_info(cx).replicas);
        let (shared, outgoing, name) = (&cx.shared, &mut *cx.outgoing, &self.local.entry.name);
        let subject = format!("ADVISORY.STREAM.QUORUM_LOST.{name}");
        let body = |account| StreamQuorumLost {
            account,
            stream: name.to_string(),
            replicas: replicas.clone(),
            domain: shared.domain(),
        };
        advisory::publish_twice(shared, outgoing, &self.local.account.name, &subject, body);
        for consumer in self.local.stream.consumers() {
            let subject = format!("ADVISORY.CONSUMER.QUORUM_LOST.{name}.{}", consumer.name());
            advisory::publish_twice(shared, outgoing, &self.local.account.name, &subject, |account| {
                let StreamQuorumLost { account, stream, replicas, domain } = body(account);
                ConsumerQuorumLost { account, stream, consumer: consumer.name().to_owned(), replicas, domain }
            });
        }
    }
}

/// A consumer's part of its stream's group, with as many replicas as its configuration asks for.
fn consumer_cluster(local: &Local, stream: &ClusterInfo, config: &ConsumerConfig) -> ClusterInfo {
    let (mut cluster, count) = (stream.clone(), consumer_replicas(config, &local.asset.config));
    // A consumer that does not follow its stream's replica count is not part of a scale.
    let is_changing = local.asset.assignment.origin.as_ref().is_some_and(|origin| {
        let before =
            StreamConfig { num_replicas: origin.num_replicas, ..StreamConfig::clone(&local.asset.config) };
        origin.num_replicas == local.asset.config.num_replicas || consumer_replicas(config, &before) != count
    });
    if !is_changing {
        cluster.desired = None;
        if count == 1 {
            return ClusterInfo { name: cluster.name, leader: cluster.leader, ..ClusterInfo::default() };
        }
        cluster.replicas.truncate(count - 1);
    }
    let name = if config.name.is_empty() { &config.durable_name } else { &config.name };
    let is_durable = local.is_durable() && !config.mem_storage;
    ClusterInfo { raft_group: consumer_group_name(local.asset.group, name, count, is_durable), ..cluster }
}

/// As on nats-server, an R1 consumer has no election to announce.
fn announce_consumer_leader(
    shared: &Shared,
    outgoing: &mut Outgoing,
    local: &Local,
    consumer: &str,
    cluster: ClusterInfo,
) {
    if cluster.raft_group.is_empty() {
        return;
    }
    let (stream, replicas) = (&local.entry.name, shared.cluster.load().with_self(cluster.replicas));
    let subject = format!("ADVISORY.CONSUMER.LEADER_ELECTED.{stream}.{consumer}");
    advisory::publish_twice(shared, outgoing, &local.account.name, &subject, |account| {
        ConsumerLeaderElected {
            account,
            stream: stream.to_string(),
            consumer: consumer.to_owned(),
            leader: cluster.leader.clone(),
            replicas: replicas.clone(),
            domain: shared.domain(),
        }
    });
}

/// Describes a move or scale in progress.
fn desired(view: &ClusterView, assignment: &Assignment) -> Option<DesiredClusterInfo> {
    let origin = assignment.origin.as_deref()?;
    let describe = |node| {
        let name = view.server_name(node);
        DesiredPeerInfo { name: name.to_owned(), offline: !view.is_online(node), peer: peer_id(name) }
    };
    let replicas: Vec<_> = assignment.target_nodes().into_iter().map(describe).collect();
    let (step, description) = match replicas.iter().find(|replica| replica.offline) {
        Some(replica) => (MigrationStep::Unavailable, format!("server {:?} is offline", replica.name)),
        None => (MigrationStep::Catchup, "waiting for the replicas to catch up".to_owned()),
    };
    Some(DesiredClusterInfo {
        created: api_time(Timestamp(origin.since)),
        name: view.cluster_of_stream(assignment).to_owned(),
        replicas,
        origin: Some(DesiredOrigin {
            replicas: origin.num_replicas,
            placement: origin.placement.clone(),
            retention: None,
        }),
        status: Some(DesiredStatus { description, step, error: String::new() }),
    })
}
