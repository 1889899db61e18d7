//! This server as a member of a cluster, and the steps that change its place: founding, joining, leaving, giving up
//! replica ids, and rescue.
//!
//! Each step keeps the identity, the meta replica and the local streams consistent, on disk and in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use multiraft::HardState;

use super::admission::registration;
use super::context::Context;
use super::leader::Leader;
use super::own_identity::OwnIdentity;
use super::peers::Peers;
use super::raft::{MetaGroup, report_failure, write_catalogue};
use super::reconcile::{Desired, Streams};
use super::upgrade::Upgrade;
use crate::catalogue::{Amnesia, Boot, Catalogue, Command, RESCUE_GAP, Rescue};
use crate::peer::frame::{Admission, Hello};
use crate::runtime::input::LEADER_IS_KNOWN;
use crate::runtime::shared::Shared;
use crate::storage::identity::Identity;
use crate::storage::recovery::Recovered;

pub(super) struct Member {
    pub(super) identity: OwnIdentity,
    pub(super) group: MetaGroup,
    pub(super) streams: Streams,
    /// Exists for one term.
    pub(super) leader: Option<Leader>,
    /// The store was empty at the start, and has neither led nor joined a meta group.
    is_store_new: bool,
}

impl Member {
    pub(super) fn new(shared: &Arc<Shared>, recovered: Recovered) -> Self {
        let Recovered { identity, is_recorded, catalogue, meta, streams, is_wal_intact, is_new } = recovered;
        let has_peers = identity.has_peers;
        Self {
            group: MetaGroup::new(shared, &identity, catalogue, meta),
            identity: OwnIdentity::new(identity, is_recorded),
            streams: Streams::new(streams, is_wal_intact),
            leader: None,
            is_store_new: is_new && !has_peers,
        }
    }

    pub(super) fn is_populated(&self) -> bool {
        self.group.catalogue.is_populated()
            || self.streams.has_orphans()
            || self.leader.as_ref().is_some_and(|leader| leader.overlay().is_populated())
    }

    pub(super) fn is_registered(&self) -> bool {
        self.identity.is_registered(&self.group.catalogue)
    }

    pub(super) fn has_pending_amnesia(&self) -> bool {
        self.identity.has_pending_amnesia(&self.group.catalogue)
    }

    /// As the meta leader, finalizes the minimum version despite any hold, and an upgrade that is due. A new cluster has no
    /// release to return to, so it starts at the highest version that all servers which are about to join support.
    pub(super) fn finalize_upgrade(&mut self, cx: &Context, peers: &Peers) {
        let Some(leader) = &mut self.leader else { return };
        let supported = cx.shared.config.supported_version;
        let mut first = supported.minimum();
        if std::mem::take(&mut self.is_store_new) {
            let versions = peers.heard().map(|peer| peer.hello.profile.version());
            first = versions.filter(|version| *version >= first).fold(supported, Ord::min);
        }
        if leader.overlay().cluster_version() < first {
            leader.propose(&mut self.group, Command::Finalize(first));
        }
        let upgrade = Upgrade { catalogue: leader.overlay(), view: &cx.shared.cluster.load(), supported };
        if let Some(command) = upgrade.finalize_if_due() {
            leader.propose(&mut self.group, command);
        }
    }

    /// Runs `work` on the local streams, with the state that they should have.
    pub(super) fn with_streams<T>(
        &mut self,
        cx: &Context,
        work: impl FnOnce(&mut Streams, &Desired<'_>) -> T,
    ) -> T {
        let Context { shared, cluster, .. } = cx;
        work(&mut self.streams, &Desired { shared, cluster, identity: &self.identity, meta: &self.group })
    }

    pub(super) fn demote(&mut self, cx: &mut Context) {
        if let Some(leader) = self.leader.take() {
            self.streams.orphan_drafts();
            leader.resign(cx);
        }
    }

    pub(super) fn stop_raft(&mut self, cx: &mut Context) {
        if self.leader.is_some() {
            cx.shared.counters.stopped_leaders.fetch_add(1, SeqCst);
        }
        self.demote(cx);
        self.group.stop(cx);
    }

    pub(super) fn fail(&mut self, cx: &mut Context, error: &dyn std::error::Error) {
        report_failure(&cx.shared, error);
        self.stop_raft(cx);
    }

    /// Gives up the meta replica's id. The heartbeats ask the leader for a new one.
    pub(super) fn retire(&mut self, cx: &mut Context) {
        self.stop_raft(cx);
        // The log goes with the id, so the file has to hold everything that was acted on.
        self.group.write_detached(&cx.shared);
        self.identity.retire_meta_replica(&cx.shared);
    }

    /// Gives up the ids of the replicas in `amnesia`. `lost` is the witness that has exposed the loss.
    pub(super) fn give_up_ids(&mut self, cx: &mut Context, amnesia: Amnesia, lost: Option<Boot>) {
        self.identity.forget(&cx.shared, &self.group.catalogue, amnesia, lost);
        if self.identity.is_meta_retired {
            self.retire(cx);
        } else {
            self.identity.save(&cx.shared);
        }
        cx.has_news = true;
        self.with_streams(cx, Streams::reconcile_all);
    }

    /// Takes a leader's catalogue. Returns true if it has, so that the streams have to follow.
    pub(super) fn install_snapshot(&mut self, cx: &mut Context, bytes: &[u8]) -> bool {
        let checked = self.group.check_snapshot(bytes).inspect_err(|error| self.fail(cx, error));
        let Ok(Some(snapshot)) = checked else { return false };
        let is_saved = self.with_streams(cx, |streams, desired| {
            streams.set_aside_lost_streams(desired, &snapshot.catalogue)
        }) && write_catalogue(&cx.shared, bytes);
        if is_saved && !self.group.restore(cx, snapshot) {
            self.retire(cx);
        }
        is_saved
    }

    pub(super) fn found(&mut self, cx: &mut Context) {
        let cluster = cx.shared.host.random().max(1);
        if self.identity.change(&cx.shared, |identity| identity.cluster = cluster) {
            tracing::info!("JetStream is creating cluster {cluster:016x}");
            self.group.found(cx, &self.identity);
        }
    }

    /// Sets all file streams aside, so that the server can leave its cluster. Returns true once none is left.
    pub(super) fn set_aside_streams(&mut self, cx: &Context) -> bool {
        !self.streams.has_orphans()
            && self.with_streams(cx, |streams, desired| {
                streams.set_aside_lost_streams(desired, &Catalogue::default())
            })
    }

    /// Leaves a cluster of which it has no streams, to join another. Returns false if the store cannot be written.
    pub(super) fn abandon(&mut self, cx: &mut Context) -> bool {
        if !self.drop_catalogue(cx) {
            return false;
        }
        tracing::info!("JetStream is leaving cluster {:016x} for another one", self.identity.cluster);
        self.identity =
            OwnIdentity::new(Identity::standalone(cx.shared.host.random(), self.identity.boot), false);
        true
    }

    fn drop_catalogue(&mut self, cx: &mut Context) -> bool {
        // The next cluster has its own version.
        (self.group.catalogue.servers.finalized, self.is_store_new) = (None, false);
        // The file may still list streams that the log has deleted.
        if self.group.catalogue.applied > 0 && !self.group.write_detached(&cx.shared) {
            return false;
        }
        self.stop_raft(cx);
        self.group.clear();
        self.with_streams(cx, Streams::reconcile_all);
        true
    }

    /// Why this server cannot take the place that a meta leader offers. An id may never go back, and a rescue saves a
    /// much later one before anything else.
    pub(super) fn obstacle(&self, leader: &Hello, offer: &Admission) -> Option<String> {
        let (own, offered) = (self.identity.meta_replica.peer().serial(), offer.meta_replica.peer().serial());
        // A new leader may briefly offer a slightly earlier id.
        let is_ahead =
            self.identity.cluster == leader.cluster && own.saturating_sub(offered) > RESCUE_GAP / 2;
        (is_ahead && self.group.is_catalogue_suspect && self.group.view().leader().is_none()).then(|| {
            "this server has failed in the midst of a rescue, and the cluster has continued without it; move its store \
             away and start with an empty one"
                .to_owned()
        })
    }

    /// Takes the place that a meta leader offers, if that is a new one.
    pub(super) fn join(
        &mut self,
        cx: &mut Context,
        leader: &Hello,
        Admission { meta_replica, incarnation }: Admission,
    ) {
        let is_joining = self.identity.cluster == 0 && !self.is_populated();
        let is_renewed = self.identity.cluster == leader.cluster && meta_replica > self.identity.meta_replica;
        if !(is_joining || is_renewed) || incarnation != self.identity.incarnation {
            return;
        }
        // The old log is about to go, so the file has to hold everything that was acted on.
        let is_prepared =
            if is_joining { self.drop_catalogue(cx) } else { self.group.write_detached(&cx.shared) };
        let take_place = |next: &mut Identity| {
            (next.cluster, next.node, next.meta_replica) =
                (leader.cluster, meta_replica.node(), meta_replica);
            (next.is_meta_retired, next.has_peers) = (false, true);
        };
        if is_prepared && self.identity.change(&cx.shared, take_place) {
            tracing::info!(
                "JetStream is joining cluster {:016x} through server {:?}",
                leader.cluster,
                leader.profile.name
            );
            self.stop_raft(cx);
            self.group.start_empty(cx, meta_replica, HardState::default());
        }
    }

    /// Restarts the meta group from this server's log. Changes that only lost servers had are gone.
    pub(super) fn rescue(&mut self, cx: &mut Context, own: &Hello, streams: Rescue) -> Result<(), ApiError> {
        let refuse = |reason: &str| ErrorCode::CLUSTER_RESCUE.because(reason);
        let (status, node) = (self.group.status(), self.identity.node);
        if status.is_some_and(|status| status.leader.is_some()) {
            return Err(refuse(LEADER_IS_KNOWN));
        }
        let mut catalogue = self.group.catalogue_at_log_end().map_err(|error| refuse(&error.to_string()))?;
        if self.identity.cluster == 0 || !catalogue.servers.is_active(node) {
            return Err(refuse("raft: not a voting member"));
        }
        catalogue.apply(registration(own, (node, None)));
        catalogue.rescue(node, streams);
        let id = catalogue.servers.get(node).map(|server| server.meta_replica).unwrap_or_default();
        let take_id = |next: &mut Identity| (next.meta_replica, next.is_meta_retired) = (id, false);
        let unwritable = || refuse("the store cannot be written; see the server log");
        if !self.group.write_detached(&cx.shared) || !self.identity.change(&cx.shared, take_id) {
            return Err(unwritable());
        }
        self.stop_raft(cx);
        let previous = std::mem::replace(&mut self.group.catalogue, catalogue);
        if !self.group.start_alone(cx, id, status.map_or(0, |status| status.term) + 1) {
            self.group.catalogue = previous;
            return Err(unwritable());
        }
        self.group.is_catalogue_suspect = false;
        tracing::warn!("JetStream meta group was rescued: it continues from this server's catalogue");
        self.with_streams(cx, Streams::reconcile_all);
        Ok(())
    }
}
