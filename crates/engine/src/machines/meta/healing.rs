//! The meta leader's reaction to replica reports and to servers that are gone.

use std::sync::Arc;
use std::time::Duration;

use multiraft::NodeId;
use store::Timestamp;

use super::context::Context;
use super::decide::{assign, cancel_move, restore_config};
use super::epochs;
use super::leader::Leader;
use super::raft::MetaGroup;
use crate::catalogue::{Asset, Assignment, Command, Durables, DurablesChange, ReplicaId};
use crate::peer::frame::{Condition, ReplicaReport};

/// How long a move waits for an offline target.
const TARGET_WAIT: Duration = Duration::from_secs(30);

pub(super) fn handle_report(
    leader: &mut Leader,
    cx: &mut Context,
    meta: &mut MetaGroup,
    ReplicaReport { group, version, replica, condition, lost_config }: ReplicaReport,
) {
    let Some(asset) = leader.overlay().group(group).cloned() else { return };
    let assignment = &asset.assignment;
    if let Some((config, version)) = lost_config.filter(|_| assignment.replicas.contains(&replica)) {
        if version > asset.config_version {
            let (account, name) = (&asset.account, &config.name);
            tracing::warn!(
                "JetStream stream '{account} > {name}' keeps settings that the catalogue lacked; check them"
            );
        }
        for command in restore_config(leader.overlay(), &asset, &config, version).commands {
            leader.propose(meta, command);
        }
    }
    let is_pending = version == assignment.version && !assignment.is_settled;
    let next = match condition {
        _ if !assignment.replicas.contains(&replica) => None,
        Condition::Retired => Some(assignment.replace(replica.node(), replica.node())),
        Condition::Settled => is_pending.then(|| assignment.settle()),
        Condition::Stranded(survivor) if is_pending => {
            leader.stranded.insert(&asset, replica, *survivor, cx.ticks);
            epochs::refound(leader, cx, &asset)
        }
        Condition::Stranded(_) => None,
    };
    if let Some(next) = next {
        leader.propose(meta, assign(&asset, next));
    }
}

/// Records the durables that a stream's leader reports, unless the report is a repeat or its sender has been replaced.
pub(super) fn record_durables(
    leader: &mut Leader,
    meta: &mut MetaGroup,
    sender: ReplicaId,
    change: DurablesChange,
) {
    let is_current = leader.overlay().group(change.group).is_some_and(|asset| {
        asset.assignment.replicas.contains(&sender)
            && Durables::version_of(asset.durables.as_deref()) == change.version
    });
    if is_current {
        leader.propose(meta, Command::RecordDurables(change));
    }
}

/// Cancels the moves whose target is removed or stays offline, if their source can keep the stream.
fn cancel_lost_moves(leader: &mut Leader, cx: &mut Context, meta: &mut MetaGroup) {
    let (servers, presence) = (&leader.overlay().servers, &leader.presence);
    let lost_target = |asset: &Arc<Asset>| {
        let origin = asset.assignment.origin.as_deref()?;
        let target = asset.assignment.target_nodes();
        let age = cx.now.wall.saturating_since(Timestamp(origin.since));
        let is_lost = |node: &NodeId| {
            !servers.is_active(*node)
                || presence.offline_for(*node).is_some_and(|time| time.min(age) >= TARGET_WAIT)
        };
        let mut sources = origin.nodes.iter().filter(|node| !target.contains(node));
        let may_return = origin.num_replicas == asset.config.num_replicas
            && origin.nodes.len() == target.len()
            && sources.all(|node| servers.is_active(*node) && presence.online_for(*node).is_some());
        let lost = target.iter().copied().filter(|node| !origin.nodes.contains(node)).find(is_lost);
        lost.filter(|_| may_return).map(|node| (Arc::clone(asset), node))
    };
    for (asset, node) in leader.overlay().all().filter_map(lost_target).collect::<Vec<_>>() {
        tracing::warn!(
            "JetStream stream '{} > {}' returns to its previous servers and placement, because server {:?}, \
                 to which it was moving, is offline or removed",
            asset.account,
            asset.config.name,
            cx.shared.cluster.load().server_name(node)
        );
        let decision = cancel_move(&asset, &leader.overlay().servers);
        leader.execute(cx, meta, decision, None, Box::new(|_, _| {}));
    }
}

/// Cancels rebalancing's moves to a store that is being replaced, because its replacement may be temporary.
pub(super) fn cancel_automatic_moves(leader: &mut Leader, meta: &mut MetaGroup, to: NodeId) {
    let is_affected =
        |asset: &&Arc<Asset>| asset.assignment.automatic_move().is_some_and(|(_, own)| own == to);
    let affected = leader.overlay().all().filter(is_affected);
    let successor = |node| leader.overlay().servers.successor(node);
    for command in
        Vec::from_iter(affected.filter_map(|asset| Some(assign(asset, asset.assignment.revert(successor)?))))
    {
        leader.propose(meta, command);
    }
}

/// Lets a stream use an evacuated server again once it has all its replicas, or once that server was removed.
fn end_evacuations(leader: &mut Leader, meta: &mut MetaGroup) {
    let catalogue = leader.overlay();
    let shorten = |asset: &Arc<Asset>| {
        let Assignment { evacuated, target, is_settled, .. } = &*asset.assignment;
        let is_whole = *is_settled && target.len() as i64 >= asset.config.num_replicas;
        let remains = |node: &NodeId| !is_whole && catalogue.servers.is_active(*node);
        (!evacuated.iter().all(remains)).then(|| {
            let evacuated = evacuated.iter().copied().filter(remains).collect();
            assign(asset, Assignment { evacuated, ..Assignment::clone(&asset.assignment) })
        })
    };
    for command in catalogue.all().filter_map(shorten).collect::<Vec<_>>() {
        leader.propose(meta, command);
    }
}

/// Moves streams off removed servers, and restores replica counts when servers become available.
pub(super) fn heal(leader: &mut Leader, cx: &mut Context, meta: &mut MetaGroup) {
    cancel_lost_moves(leader, cx, meta);
    end_evacuations(leader, meta);
    leader.stranded.expire(cx.ticks);
    let is_misplaced = |asset: &&Arc<Asset>| {
        let Assignment { target, is_settled, .. } = &*asset.assignment;
        *is_settled && target.len() as i64 != asset.config.num_replicas.max(1)
            || target.iter().any(|id| !leader.overlay().servers.is_active(id.node()))
    };
    for asset in leader.overlay().all().filter(is_misplaced).cloned().collect::<Vec<_>>() {
        let mut planner = leader.planner(cx);
        planner.ha_assets_max = None;
        planner.avoided.extend(&asset.assignment.evacuated);
        let old = asset.assignment.target_nodes();
        let mut nodes = old.clone();
        nodes.retain(|node| planner.catalogue.servers.is_active(*node));
        nodes.truncate(usize::try_from(asset.config.num_replicas).unwrap_or(1).max(1));
        // Without enough servers the stream runs with as many replicas as there is room for.
        let mut config = (*asset.config).clone();
        while (nodes.len() as i64) < asset.config.num_replicas {
            config.num_replicas = nodes.len() as i64 + 1;
            match planner.select(Some(&asset), &config, nodes.clone(), planner.home(&asset)) {
                Ok(more)
                    if more.starts_with(&nodes)
                        && more.last().is_some_and(|node| planner.view.is_online(*node)) =>
                {
                    nodes = more
                }
                _ => break,
            }
        }
        if nodes.is_empty() {
            nodes = planner.select_refuge(&asset).unwrap_or_default();
        }
        if !nodes.is_empty() && nodes != old {
            leader.propose(meta, assign(&asset, asset.assignment.retarget(&nodes)));
        }
    }
    for (asset, nodes) in leader.planner(cx).regroup() {
        leader.propose(meta, assign(&asset, asset.assignment.retarget(&nodes)));
    }
}
