//! Decides which server handles a request, and forwards it there.
//!
//! If a majority of a stream's replicas is offline, or no leader appears in time, a replica whose server has
//! run for `STARTUP` answers stream info from its own state.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use api::error::jetstream::ErrorCode;
use multiraft::NodeId;

use super::context::find_stream;
use crate::base::host::{Lane, Outgoing};
use crate::base::message::Inbound;
use crate::directory::{AccountEntry, StreamEntry};
use crate::peer::cluster::{ClusterView, META_QUORUM_WAIT};
use crate::peer::frame::{ApiFrame, Body};
use crate::peer::request::{ApiRequest, Stage, UpdateKind};
use crate::runtime::frames;
use crate::runtime::shared::Shared;

/// A request that was forwarded this often is refused.
const HOPS_MAX: u8 = 40;
/// The longest default timeout of the clients' JetStream requests.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// For this long after a start, a replica without a leader has probably just not met its peers.
const STARTUP: Duration = Duration::from_secs(10);
const UNAVAILABLE: Route = Route::Wait(ErrorCode::CLUSTER_NOT_AVAIL);

pub(super) enum Route {
    Here,
    /// Here, once a read barrier has shown that this server's catalogue is current.
    Confirm,
    /// Here, from the state of a replica that has no leader.
    Leaderless,
    To(NodeId),
    /// No owner is known. This is the error if that lasts.
    Wait(ErrorCode),
}

/// How long a request waits for its owner. It covers an election, and is shorter than clients' timeouts
/// unless elections take longer than by default.
pub(super) fn patience(shared: &Shared, request: &ApiRequest, code: ErrorCode) -> Duration {
    match request.itinerary.stage {
        _ if request.itinerary.hops >= HOPS_MAX => Duration::ZERO,
        // The other streams of the list would wait too.
        Stage::ListItem { .. } if request.is_health_check() || code == ErrorCode::STREAM_OFFLINE => {
            Duration::ZERO
        }
        _ if code == ErrorCode::STREAM_OFFLINE || code == ErrorCode::CONSUMER_OFFLINE => {
            Duration::from_millis(500)
        }
        Stage::RemovalProposed(_) => META_QUORUM_WAIT,
        Stage::New
            if request.itinerary.path == "SERVER.REMOVE" && shared.cluster.load().awaits_meta_quorum =>
        {
            META_QUORUM_WAIT
        }
        // It ends with an error just before it would be overdue.
        Stage::New | Stage::Confirmed if is_for_opening_stream(request) => {
            CLIENT_TIMEOUT - Duration::from_millis(500)
        }
        Stage::Restored { .. } => Duration::from_secs(3600),
        Stage::Created { .. } | Stage::Updated { .. } => shared.transport.stretch(Duration::from_secs(10)),
        _ => shared.transport.stretch(Duration::from_millis(2500)),
    }
}

/// A stream's name is the third or fourth token of the path.
fn is_for_opening_stream(request: &ApiRequest) -> bool {
    let mut names = request.itinerary.path.split('.').skip(2).take(2);
    names.any(|name| request.account.stream(name.as_bytes()).is_some_and(|stream| stream.is_opening()))
}

/// Whether the client has probably given up on a request that has had no effect yet.
pub(super) fn is_overdue(shared: &Shared, request: &ApiRequest, now: Duration) -> bool {
    let age = request.age(now);
    age > CLIENT_TIMEOUT && request.is_unstarted() && age > shared.transport.stretch(CLIENT_TIMEOUT)
}

pub(super) fn route(shared: &Shared, request: &mut ApiRequest) -> Route {
    let ApiRequest { account, itinerary, .. } = &*request;
    if let Some(route) = never_forwarded(shared, account) {
        return route;
    }
    if shared.cluster.meta_index() < itinerary.meta_index {
        return UNAVAILABLE;
    }
    let view = shared.cluster.load();
    if view.is_fenced && !account.is_system {
        return UNAVAILABLE;
    }
    let to_meta = |here| to_meta_leader(&view, here);
    // Only a current catalogue can say that something does not exist. That of a lone server always is.
    let is_current = !matches!(itinerary.stage, Stage::New) || view.size == 1 && view.servers.len() == 1;
    let current_catalogue = || if is_current { Route::Here } else { to_meta(Route::Confirm) };
    let stream = |name: &str| find_stream(shared, request, name);
    let to_stream = |name: &str| {
        stream(name).map_or_else(current_catalogue, |own| to_leader(&view, &own, itinerary.hops))
    };
    let is_stuck_here = |own: Arc<StreamEntry>| own.is_local() && view.is_stuck_shrinking(&own.asset.load());
    let is_unsettled = |own: Arc<StreamEntry>| !own.asset.load().assignment.is_settled;
    match &itinerary.stage {
        Stage::Updated { name, kind: UpdateKind::Update } if stream(name).is_some_and(is_stuck_here) => {
            return Route::Here;
        }
        Stage::Restored { name } if stream(name).is_some_and(is_unsettled) => return UNAVAILABLE,
        Stage::Created { name }
        | Stage::Updated { name, .. }
        | Stage::Restored { name }
        | Stage::ListItem { name, .. } => return to_stream(name),
        Stage::DeadLetters(batch) => return to_stream(batch.next_stream()),
        Stage::Deleted { remaining, .. } => return to_remaining(&view, remaining),
        Stage::RemovalProposed(node) => return for_removal(&view, *node, false),
        Stage::ServerRemoved(node) => return for_removal(&view, *node, true),
        Stage::RescueRefused(_) => return Route::Here,
        _ => {}
    }
    match *itinerary.path.split('.').collect::<Vec<_>>() {
        ["META", "RESCUE"] if account.is_system && itinerary.hops == 0 => to_best_catalogue(&view),
        ["ACCOUNT", ..] | ["META", "LEADER", _] => to_meta(Route::Here),
        ["SERVER", "REMOVE" | "EVACUATE" | "RESCUE"] => to_meta(Route::Here),
        ["BACKUP", _] | ["META", "UPGRADE", _] if account.is_system => to_meta(Route::Here),
        _ if account.is_system => Route::Here,
        ["INFO"] | ["STREAM", "NAMES" | "LIST"] => current_catalogue(),
        ["STREAM", "UPDATE", name] if matches!(itinerary.stage, Stage::New) => {
            // Validation needs the stream's consumers. Its leader knows them best, but an update works without.
            let Some(stream) = stream(name) else { return to_meta(Route::Here) };
            if let Route::To(node) = to_leader(&view, &stream, itinerary.hops)
                && itinerary.hops < 3
            {
                return Route::To(node);
            }
            request.itinerary.stage = Stage::HasConsumers(stream.consumer_configs());
            request.itinerary.hops = 0;
            to_meta(Route::Here)
        }
        ["STREAM", "CREATE", _] if view.awaits_meta_quorum => Route::Here,
        ["STREAM", "CREATE" | "UPDATE" | "DELETE" | "RESTORE" | "CANCEL_MOVE" | "RESCUE", _]
        | ["STREAM", "PEER", _, _] => to_meta(Route::Here),
        ["STREAM", "MSG" | "LEADER", _, name]
        | ["CONSUMER", "DURABLE" | "LEADER" | "PEER", _, name, _]
        | ["CONSUMER", "JOBS", _, name, _, ..] => to_stream(name),
        ["STREAM", "INFO", name] => for_info(shared, request, name, to_stream(name)),
        ["CONSUMER", "INFO", name, _] => for_consumer(to_stream(name)),
        ["STREAM", _, name] | ["CONSUMER", _, name, ..] => to_stream(name),
        _ => Route::Here,
    }
}

/// A server's removal waits until it has committed, and then until the server's vote no longer counts.
fn for_removal(view: &ClusterView, node: NodeId, is_announced: bool) -> Route {
    if !is_announced && view.servers.get(&node).is_some_and(|server| !server.is_removed) {
        UNAVAILABLE
    } else if is_announced && view.meta_voters.contains(&node) {
        Route::Wait(ErrorCode::CLUSTER_SERVER_MEMBER_CHANGE_INFLIGHT)
    } else {
        Route::Here
    }
}

/// The local replica answers for a group that cannot elect a leader, or has not done so in time.
fn for_info(shared: &Shared, request: &ApiRequest, name: &str, route: Route) -> Route {
    let (Route::Wait(_), Some(stream)) = (&route, find_stream(shared, request, name)) else { return route };
    let (view, asset, now) = (shared.cluster.load(), stream.asset.load(), shared.now());
    let patience = patience(shared, request, ErrorCode::CLUSTER_NOT_AVAIL);
    let has_waited = request.waiting_since.is_some_and(|since| now.monotonic >= since + patience);
    let may_answer = stream.is_local()
        && stream.is_running.load(SeqCst)
        && !asset.assignment.is_sole()
        && !view.is_stalled
        && shared.cluster.is_serving()
        && now.wall.saturating_since(shared.cluster.started()) >= STARTUP
        && (has_waited || view.has_only_minority(&asset.assignment));
    if may_answer { Route::Leaderless } else { route }
}

/// The route of an account's requests if they all stay on this server.
fn never_forwarded(shared: &Shared, account: &AccountEntry) -> Option<Route> {
    if account.is_unresolved.load(SeqCst) {
        return Some(Route::Wait(ErrorCode::NOT_ENABLED_FOR_ACCOUNT));
    }
    (!shared.config.clustered || !account.is_enabled() && !account.is_system).then_some(Route::Here)
}

/// `here` is the route if this server is the meta leader.
fn to_meta_leader(view: &ClusterView, here: Route) -> Route {
    match view.meta_leader {
        Some(node) if node == view.node => here,
        Some(node) if view.is_online(node) => Route::To(node),
        _ => UNAVAILABLE,
    }
}

/// The next online server that has to drop a deleted stream, this one first.
fn to_remaining(view: &ClusterView, remaining: &[NodeId]) -> Route {
    let next = remaining.iter().find(|node| view.is_online(**node));
    next.filter(|_| !remaining.contains(&view.node)).map_or(Route::Here, |node| Route::To(*node))
}

/// A consumer is offline when its stream is.
fn for_consumer(route: Route) -> Route {
    match route {
        Route::Wait(code) if code == ErrorCode::STREAM_OFFLINE => Route::Wait(ErrorCode::CONSUMER_OFFLINE),
        route => route,
    }
}

fn to_leader(view: &ClusterView, stream: &StreamEntry, hops: u8) -> Route {
    match stream.leader().filter(|_| stream.is_local()) {
        Some(node) if node == view.node => return Route::Here,
        Some(node) if view.is_online(node) => return Route::To(node),
        _ if stream.is_local() && stream.is_running.load(SeqCst) && !view.is_stalled => return UNAVAILABLE,
        _ => {}
    }
    // Any running replica knows the leader. One that is shutting down could take the request with it, so it comes last.
    let asset = stream.asset.load();
    let nodes = asset.assignment.replicas.iter().map(|id| id.node());
    let mut online = Vec::from_iter(nodes.filter(|node| *node != view.node && view.is_online(*node)));
    online.sort_by_key(|node| view.servers.get(node).is_some_and(|server| server.is_leaving));
    match online.into_iter().cycle().nth(usize::from(hops / 2)) {
        Some(node) => Route::To(node),
        None if stream.is_local() => UNAVAILABLE,
        None => Route::Wait(ErrorCode::STREAM_OFFLINE),
    }
}

fn to_best_catalogue(view: &ClusterView) -> Route {
    let online = view.servers.iter().filter(|(_, server)| server.is_online);
    let best =
        online.max_by_key(|(_, server)| (!server.is_extension, server.meta_log)).map(|(node, _)| *node);
    best.filter(|node| *node != view.node).map_or(Route::Here, Route::To)
}

/// Sends a request on its account's route connection, so that it stays behind the client's earlier messages.
pub(super) fn forward(shared: &Shared, outgoing: &mut Outgoing, request: &ApiRequest, to: NodeId) -> bool {
    let mut itinerary = request.itinerary.clone();
    itinerary.hops = itinerary.hops.saturating_add(1);
    itinerary.age_millis =
        u64::try_from(request.age(shared.host.now().monotonic).as_millis()).unwrap_or(u64::MAX);
    itinerary.origin.get_or_insert_with(|| shared.cluster.load().node);
    if let Some(connection) = request.connection {
        itinerary.client = Some(Box::new(shared.host.client(connection)));
    }
    let Inbound { subject, reply, headers, payload } = &request.message;
    let reply = reply.subject().map_or(&[][..], |subject| subject);
    let (account, lengths) = (Arc::clone(&request.account.name), [subject.len(), reply.len(), headers.len()]);
    let frame = Body::Api(Box::new(ApiFrame::Forward { account, itinerary, lengths }));
    frames::send(
        shared,
        outgoing,
        to,
        Lane::Account(&request.account.name),
        frame,
        &[subject, reply, headers, payload].concat(),
    )
}
