//! Chooses the StatefulSet size and the next membership change of a JetStream cluster.
//!
//! A cluster starts as one server and grows only after its id is pinned, so empty pods never found a second
//! cluster. It shrinks one server at a time: evacuate, remove from the meta group, then stop the pod. The
//! removal comes before the stop because a group of two cannot commit it with one member down.

use super::capacity;
use crate::cluster::observed::health::{Health, State};
use crate::live::server::Server;

/// Input of [`next`].
#[derive(Clone, Copy)]
pub struct Input<'a> {
    /// The size that the spec asks for; 0 when hibernating.
    pub wanted: i32,
    /// The current size of the StatefulSet.
    pub current: i32,
    /// The smallest size that includes every existing PVC.
    pub volumes: i32,
    /// The pods that exist.
    pub servers: &'a [Server],
    /// Raft health.
    pub health: &'a Health,
    /// The `unique_tag` option of the servers.
    pub unique_tag: Option<&'a str>,
}

/// A step towards the wanted size, other than resizing the StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Growth waits for the first server to report its cluster id.
    Bootstrap,
    /// The scale-down waits. The text completes "waiting for ...".
    Wait(String),
    /// These streams would not fit on the remaining servers.
    Blocked(Vec<String>),
    /// Move all streams off a server.
    Evacuate {
        /// The server's name.
        server: String,
        /// The number of streams still on it.
        remaining: usize,
    },
    /// Transfer meta leadership to the named server.
    StepDown(String),
    /// Remove the named, empty server from the meta group.
    Remove(String),
}

/// The size that is safe now, and the step that leads further.
#[must_use]
pub fn next(input: &Input<'_>) -> (i32, Option<Change>) {
    let Input { wanted, current, health, .. } = *input;
    if wanted == 0 {
        return (0, None);
    }
    if health.meta.cluster_id.is_none() {
        if (wanted..current).any(|ordinal| may_be_member(input, ordinal)) {
            let waiting_for = "the servers to report one JetStream cluster id, so that streams can be moved";
            return (current, Some(Change::Wait(waiting_for.to_owned())));
        }
        // Retained volumes may hold a cluster, so all their servers start together.
        let size = if current == 0 { input.volumes.max(1) } else { current }.min(wanted);
        return (size, (size < wanted).then_some(Change::Bootstrap));
    }
    // Members without a pod, as after hibernation, are started so that they can be evacuated.
    let size = if current == 0 || health.meta.leader.is_some() {
        current.max(health.span)
    } else if health.state == State::QuorumLost {
        // A NatsCluster that was recreated with fewer replicas needs the retained volumes for its quorum.
        current.max(input.volumes.min(i32::try_from(health.meta.size).unwrap_or(0)))
    } else {
        current
    };
    if wanted >= size {
        return (wanted, None);
    }
    if health.meta.leader.is_some() && health.span < size {
        let leaving = input.servers.iter().find(|server| server.ordinal == size - 1);
        if let Some(server) = leaving.filter(|server| may_hold_streams(server)) {
            let waiting_for = format!(
                "{} to report that it holds no streams (it is not in the meta group; to discard them, delete \
                 its PVC and pod)",
                server.name
            );
            return (size, Some(Change::Wait(waiting_for)));
        }
        return (size - 1, None);
    }
    (size, Some(shrink(input, size)))
}

/// Whether a server reports streams, or is ready but did not answer. A pod that cannot start does not count,
/// so that a failed scale-up can be undone.
fn may_hold_streams(server: &Server) -> bool {
    match &server.replicas {
        Some(replicas) => !replicas.is_empty(),
        None if server.report.is_none() => server.is_ready(),
        None => server.jetstream().is_some_and(|jetstream| jetstream.streams > 0),
    }
}

/// Whether this ordinal may have data of a cluster whose members are not known yet.
fn may_be_member(input: &Input<'_>, ordinal: i32) -> bool {
    match input.servers.iter().find(|server| server.ordinal == ordinal && server.report.is_some()) {
        Some(server) => server.cluster_id().is_some() || may_hold_streams(server),
        None => ordinal < input.volumes,
    }
}

/// The next step in removing the member with the highest ordinal.
fn shrink(input: &Input<'_>, size: i32) -> Change {
    let Input { servers, health, wanted, .. } = *input;
    let server = |ordinal| servers.iter().find(|server| server.ordinal == ordinal);
    let is_known = |server: &Server| {
        server.jetstream().is_some() && (server.ordinal < wanted || server.replicas.is_some())
    };
    // A pod that never joined holds no streams, and may be unable to start.
    let is_outsider =
        |server: &Server| server.ordinal >= wanted && !health.meta.members.contains(&server.name);
    let all_known =
        (0..size).all(|n| server(n).is_some_and(|server| is_known(server) || is_outsider(server)));
    let (Some(leader), Some(first), Some(leaving), true) =
        (&health.meta.leader, server(0), server(size - 1), all_known)
    else {
        return Change::Wait(
            health.obstacle(None).unwrap_or_else(|| "every server to list its streams".to_owned()),
        );
    };
    let misfits = capacity::misfits(servers, wanted, input.unique_tag);
    if !misfits.is_empty() {
        return Change::Blocked(misfits);
    }
    let groups = servers.iter().filter_map(|server| server.jetstream()?.groups.as_ref()).flatten();
    let assigned = groups.filter(|group| group.members.contains(&leaving.name)).count();
    let remaining = assigned.max(leaving.replicas.as_ref().map_or(0, Vec::len));
    if remaining > 0 {
        return Change::Evacuate { server: leaving.name.clone(), remaining };
    }
    if let Some(obstacle) = health.obstacle_among(|name| {
        name != leaving.name && !servers.iter().any(|server| server.name == name && is_outsider(server))
    }) {
        return Change::Wait(obstacle);
    }
    if *leader == leaving.name {
        Change::StepDown(first.name.clone())
    } else {
        Change::Remove(leaving.name.clone())
    }
}
