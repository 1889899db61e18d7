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
use store::Timestamp;

use super::{Replica, Stage};
use crate::base::clock::api_time;
use crate::base::host::Outgoing;
use crate::catalogue::Assignment;
use crate::machines::shard::context::Context;
use crate::peer::cluster::{
    ClusterView, GroupStatus, GroupView, consumer_group_name, consumer_replicas, peer_id, stream_group_name,
};
use crate::peer::frame::StreamSample;
use crate::runtime::advisory;
use crate::runtime::shared::Shared;

impl Replica {
    pub(super) fn group_view<'a>(&self, cx: &'a Context) -> GroupView<'a> {
        GroupView::new(&cx.raft, self.group, self.leader_watch.recent_commit())
    }

    pub(in crate::machines::shard) fn status(&self, cx: &Context) -> GroupStatus {
        GroupStatus {
            account: Arc::clone(&self.account.name),
            stream: self.entry.name.to_string(),
            raft: cx.raft.status(self.group),
            log_bytes: self.checkpoints.dirty_bytes(),
            cluster: self.cluster_info(cx),
            problem: self.problem(cx),
        }
    }

    /// `None` unless the replica leads and is not handing over.
    pub(in crate::machines::shard) fn sample(&self, cx: &Context) -> Option<StreamSample> {
        let group = (self.stage() == Stage::Leading).then(|| self.group_view(cx))?;
        let mut followers = self.asset.assignment.target.iter().filter(|id| **id != self.descriptor.replica);
        let is_placed = group.status.is_some_and(|status| status.term == self.placed_term);
        Some(StreamSample {
            group: self.group,
            version: self.asset.assignment.version,
            bytes: self.stream.state().bytes,
            is_lagging: followers
                .any(|id| !group.is_current_voter(*id) || self.differing_replicas().contains(id)),
            is_idle: group.status.is_some_and(|status| status.hibernates),
            is_leader_placed: self.is_replicated() && is_placed,
            is_unserved: !self.is_serving() || self.failure().is_some(),
        })
    }

    fn cluster_info(&self, cx: &Context) -> ClusterInfo {
        let view = cx.shared.cluster.load();
        let (asset, assignment) = (&self.asset, &self.asset.assignment);
        if assignment.is_sole() {
            let leader = cx.shared.config.server_name.clone();
            return ClusterInfo { name: view.name.clone(), leader, ..ClusterInfo::default() };
        }
        let replicas = usize::try_from(asset.config.num_replicas).unwrap_or(1);
        let name = stream_group_name(asset.group, replicas, self.is_durable());
        let mut listed = assignment.replicas.clone();
        listed.retain(|id| view.servers.get(&id.node()).is_none_or(|server| !server.is_removed));
        let mut info = view.describe(name, &self.group_view(cx), &listed, &assignment.target);
        for name in self.differing_replicas().iter().map(|id| view.server_name(id.node())) {
            info.replicas.iter_mut().filter(|peer| peer.name == name).for_each(|peer| peer.current = false);
        }
        ClusterInfo {
            leader_since: self.stage().is_leader().then(|| api_time(self.leader_watch.since())),
            system_account: true,
            traffic_account: cx.shared.config.system_account.clone().unwrap_or_default(),
            desired: desired(&view, assignment),
            ..info
        }
    }

    /// Adds the group's state to stream and consumer information.
    pub(super) fn with_cluster_info(&self, cx: &Context, mut response: Response) -> Response {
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
            let own = consumer.config.as_ref().map(|config| consumer_cluster(self, &stream, config));
            consumer.cluster = Some(own.unwrap_or_else(|| stream.clone()));
        }
        response
    }

    fn problem(&self, cx: &Context) -> Option<&'static str> {
        let group = self.group_view(cx);
        let id = self.descriptor.replica;
        if self.stage() == Stage::Abstaining {
            Some("group node missing")
        } else if group.leader().is_none() {
            Some("group node unhealthy")
        } else {
            let is_behind = self.stage() == Stage::Installing || self.applied.index < group.recent_commit;
            let is_learner = self.asset.assignment.target.contains(&id) && !group.is_voter(id);
            (is_behind || is_learner).then_some("stream catching up")
        }
    }

    /// Publishes an advisory of the stream's state machine. A new replicated consumer also gets its leader announced.
    pub(super) fn advise(&self, cx: &mut Context, event: Advisory) {
        let created = match &event {
            Advisory::Consumer(body) if self.is_replicated() && body.action == Action::Create => self
                .entry
                .consumers
                .read()
                .get(body.consumer.as_str())
                .map(|known| Arc::clone(&known.config))
                .map(|config| (body.consumer.clone(), config)),
            _ => None,
        };
        advisory::from_stream(&cx.shared, &mut *cx.outgoing, &self.account.name, event);
        if let Some((name, config)) = created {
            let cluster = consumer_cluster(self, &self.cluster_info(cx), &config);
            announce_consumer_leader(&cx.shared, &mut *cx.outgoing, self, &name, cluster);
        }
    }

    pub(super) fn announce_leader(&self, cx: &mut Context) {
        tracing::debug!("{self} is now led by this server");
        let cluster = self.cluster_info(cx);
        let (shared, outgoing, name) = (&cx.shared, &mut *cx.outgoing, &self.entry.name);
        let subject = format!("ADVISORY.STREAM.LEADER_ELECTED.{name}");
        advisory::publish_twice(shared, outgoing, &self.account.name, &subject, |account| {
            StreamLeaderElected {
                account,
                stream: name.to_string(),
                leader: cluster.leader.clone(),
                replicas: shared.cluster.load().with_self(cluster.replicas.clone()),
                domain: shared.domain(),
            }
        });
        for consumer in self.stream.consumers() {
            let cluster = consumer_cluster(self, &cluster, consumer.config());
            announce_consumer_leader(shared, outgoing, self, consumer.name(), cluster);
        }
    }

    pub(in crate::machines::shard) fn announce_quorum_lost(&self, cx: &mut Context) {
        tracing::warn!("{self} has no quorum: a majority of its replicas must be reachable");
        let replicas = cx.shared.cluster.load().with_self(self.cluster_info(cx).replicas);
        let (shared, outgoing, name) = (&cx.shared, &mut *cx.outgoing, &self.entry.name);
        let subject = format!("ADVISORY.STREAM.QUORUM_LOST.{name}");
        let body = |account| StreamQuorumLost {
            account,
            stream: name.to_string(),
            replicas: replicas.clone(),
            domain: shared.domain(),
        };
        advisory::publish_twice(shared, outgoing, &self.account.name, &subject, body);
        for consumer in self.stream.consumers() {
            let subject = format!("ADVISORY.CONSUMER.QUORUM_LOST.{name}.{}", consumer.name());
            advisory::publish_twice(shared, outgoing, &self.account.name, &subject, |account| {
                let StreamQuorumLost { account, stream, replicas, domain } = body(account);
                ConsumerQuorumLost { account, stream, consumer: consumer.name().to_owned(), replicas, domain }
            });
        }
    }
}

/// A consumer's part of its stream's group, with as many replicas as its configuration asks for.
fn consumer_cluster(replica: &Replica, stream: &ClusterInfo, config: &ConsumerConfig) -> ClusterInfo {
    let (mut cluster, count) = (stream.clone(), consumer_replicas(config, &replica.asset.config));
    // A consumer that does not follow its stream's replica count is not part of a scale.
    let is_changing = replica.asset.assignment.origin.as_ref().is_some_and(|origin| {
        let before =
            StreamConfig { num_replicas: origin.num_replicas, ..StreamConfig::clone(&replica.asset.config) };
        origin.num_replicas == replica.asset.config.num_replicas
            || consumer_replicas(config, &before) != count
    });
    if !is_changing {
        cluster.desired = None;
        if count == 1 {
            return ClusterInfo { name: cluster.name, leader: cluster.leader, ..ClusterInfo::default() };
        }
        cluster.replicas.truncate(count - 1);
    }
    let name = if config.name.is_empty() { &config.durable_name } else { &config.name };
    let is_durable = replica.is_durable() && !config.mem_storage;
    ClusterInfo { raft_group: consumer_group_name(replica.asset.group, name, count, is_durable), ..cluster }
}

/// As on nats-server, an R1 consumer has no election to announce.
fn announce_consumer_leader(
    shared: &Shared,
    outgoing: &mut Outgoing,
    replica: &Replica,
    consumer: &str,
    cluster: ClusterInfo,
) {
    if cluster.raft_group.is_empty() {
        return;
    }
    let (stream, replicas) = (&replica.entry.name, shared.cluster.load().with_self(cluster.replicas));
    let subject = format!("ADVISORY.CONSUMER.LEADER_ELECTED.{stream}.{consumer}");
    advisory::publish_twice(shared, outgoing, &replica.account.name, &subject, |account| {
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
