//! Moves leaderships: to even them out, and away from this server where it cannot serve them well.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::jetstream::stream::Placement;
use multiraft::{GroupId, NodeId};

use super::context::Context;
use super::replica::{Replica, Stage};
use super::replicas::Replicas;
use crate::catalogue::ReplicaId;
use crate::peer::cluster::{ClusterView, GroupView, Succession};

/// Handovers per round for balancing.
const BALANCE_MAX: u64 = 32;
/// The time until a handover shows in the heartbeats, on a fast network.
const HANDOVER_TIME: Duration = Duration::from_millis(750);
/// Handovers of a stream whose account is not loaded here. They are limited because no server may have it.
const UNRESOLVED_HANDOVERS_MAX: u8 = 5;

/// The handovers since a server last came online.
#[derive(Default)]
pub(super) struct Balancer {
    /// Each group is balanced only once, because its successor hands it back if it cannot load the account.
    balanced: BTreeSet<GroupId>,
    /// Handovers per group that were made because its account is not loaded here.
    unresolved: BTreeMap<GroupId, u8>,
}

impl Balancer {
    /// A leader cannot serve an account that its resolver has not loaded, but another replica may be able to.
    pub(super) fn hand_over_unresolved(&mut self, replica: &mut Replica, cx: &mut Context) {
        if !replica.is_replicated() || !replica.account.is_unresolved.load(Relaxed) {
            return;
        }
        let count = self.unresolved.get(&replica.group).copied().unwrap_or(0);
        if count < UNRESOLVED_HANDOVERS_MAX && replica.step_down(cx, Succession::Balanced).is_ok() {
            self.unresolved.insert(replica.group, count + 1);
        }
    }

    /// Moves idle streams to servers that lead fewer. A busy stream stays, because its clients would notice, and so
    /// does one whose leader was chosen by a request.
    pub(super) fn balance(&mut self, replicas: &mut Replicas) {
        let mut view = ClusterView::clone(&replicas.cx.shared.cluster.load());
        let before = replicas.cx.shared.counters.leaders.load(Relaxed);
        if !view.servers.values().any(|server| server.is_online && server.leaders + 1 < before) {
            return;
        }
        let now = replicas.cx.now.monotonic;
        if now < *replicas.cx.shared.next_balancing.lock() {
            return;
        }
        let (mut own, own_disk) = (before, replicas.cx.shared.disk_state());
        let is_movable = |replica: &Replica| {
            replica.is_replicated() && replica.is_serving() && replica.asset.assignment.is_settled
        };
        for group in replicas.select(|replica| is_movable(replica) && !self.balanced.contains(&replica.group))
        {
            replicas.with(group, |replica, cx| {
                let status = cx
                    .raft
                    .status(group)
                    .filter(|status| status.hibernates && status.term != replica.placed_term)?;
                let account = &replica.account.name;
                let to = view.successor(
                    &GroupView::new(&cx.raft, group, status.commit),
                    account,
                    Succession::Balanced,
                );
                let to = to.ok().filter(|to| !view.is_unlinked(to.node(), account))?;
                let server = view
                    .servers
                    .get_mut(&to.node())
                    .filter(|server| server.leaders + 1 < own && !server.disk.is_much_worse_than(own_disk))?;
                (server.leaders, own) = (server.leaders + 1, own - 1);
                self.balanced.insert(group);
                // The peer's count includes these handovers only after some round trips.
                *cx.shared.next_balancing.lock() = now + cx.shared.stretch(HANDOVER_TIME);
                replica.begin_handover(cx, to);
                Some(())
            });
            if before - own >= BALANCE_MAX {
                break;
            }
        }
    }
}

/// Follows the meta leader's request, busy or not, unless the stream has changed since it was surveyed.
pub(super) fn hand_over_to(replica: &mut Replica, cx: &mut Context, node: NodeId) {
    let Some(sample) = replica.sample(cx).filter(|_| replica.asset.assignment.is_settled) else { return };
    if sample.is_lagging || sample.is_leader_placed {
        return;
    }
    let preferred = cx.shared.cluster.load().server_name(node).to_owned();
    let wanted = Placement { preferred, ..Placement::default() };
    match replica.successor(cx, Succession::Requested(Some(&wanted))) {
        Ok(to) => replica.begin_handover(cx, to),
        Err(error) => tracing::debug!("{replica} keeps its leader: {error}"),
    }
}

pub(super) fn hand_over_all(replicas: &mut Replicas) {
    replicas.for_each(Replica::is_replicated, Replica::try_step_down);
}

/// Hands over the streams of accounts whose leafnode remote is down, where a replica's server still has one.
pub(super) fn hand_over_unlinked(replicas: &mut Replicas) {
    let view = replicas.cx.shared.cluster.load_full();
    let Some(own) = view.servers.get(&view.node).filter(|own| !own.unlinked_accounts.is_empty()) else {
        return;
    };
    let is_unlinked = |replica: &Replica| {
        replica.is_replicated() && replica.stage() == Stage::Leading && own.is_unlinked(&replica.account.name)
    };
    replicas.for_each(is_unlinked, |replica, cx| {
        let is_linked = |to: &ReplicaId| !view.is_unlinked(to.node(), &replica.account.name);
        if let Some(to) = replica.successor(cx, Succession::Balanced).ok().filter(is_linked) {
            replica.begin_handover(cx, to);
        }
    });
}
