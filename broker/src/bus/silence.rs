//! Finds routes whose server has stopped answering, so that queue groups can avoid them.
//!
//! A machine that loses power leaves its connections open until the regular PINGs run out, which takes minutes. A
//! server that is sent messages and sends nothing back is therefore probed. Any byte on any of its routes counts as
//! an answer, and time is counted in checks, so neither a slow link nor a pause of this server makes a peer silent.
//!
//! A single connection can stall too, for example when a NAT gateway forgets it. Heartbeats take another connection
//! than replication does, so no election would end that. The replication connection is therefore watched on its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use hashbrown::{HashMap, HashSet};
use parking_lot::RwLock;
use protocol::client::encode;
use protocol::error::CloseReason;

use super::{Bus, Link, Slot};
use crate::base::Life;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Checks without input after which a peer is probed.
const QUIET_CHECKS: u32 = 2;
/// The time to answer a probe, in addition to [`ROUND_TRIPS`] of the route's.
const ANSWER_TIME: Duration = Duration::from_secs(1);
const ROUND_TRIPS: u32 = 4;
/// The same for a peer that sends heartbeats, whose spacing does not depend on the round trip. It has to be avoided
/// before a new stream leader tells its clients to pull again, which is at least 1.85 s after the last heartbeat.
const HEARTBEAT_ANSWER_TIME: Duration = Duration::from_millis(500);
/// Checks in which a peer sends on its other routes while its replication connection is silent, before that is closed.
const STALL_CHECKS: u32 = 12;

/// The routes of silent servers, by connection ID.
#[derive(Debug, Default)]
pub(super) struct SilentRoutes {
    /// Spares the publish path the lock.
    is_any: AtomicBool,
    ids: RwLock<HashSet<u64>>,
}

impl SilentRoutes {
    #[inline]
    pub(super) fn contains(&self, link: &Link) -> bool {
        self.is_any.load(Relaxed) && self.ids.read().contains(&link.id)
    }
}

/// Watches the routes for the life of the server.
pub async fn watch_routes(bus: Arc<Bus>) {
    let mut watches = HashMap::<String, (Watch, StallWatch)>::new();
    while bus.options().cluster.is_some() && bus.life() < Life::Stopping {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let (mut earlier, mut silent) = (std::mem::take(&mut watches), HashSet::new());
        let mut all = bus.links.all();
        all.sort_by(|one, other| one.agreement.peer_id.cmp(&other.agreement.peer_id));
        let peers = bus.links.peers();
        for routes in all.chunk_by(|one, other| one.agreement.peer_id == other.agreement.peer_id) {
            let id = &routes[0].agreement.peer_id;
            // JetStream's heartbeats show a loss before any message is sent into it.
            let has_heartbeats = bus.options().jetstream.enabled
                && peers.iter().any(|peer| peer.server_id == *id && peer.jetstream && peer.speaks_frames);
            let (watch, stall_watch) =
                watches.entry_ref(id.as_str()).or_insert(earlier.remove(id).unwrap_or_default());
            let rtt = routes.iter().filter_map(|route| route.rtt()).min().unwrap_or_default();
            let traffic = Traffic::of(routes);
            if let Some(route) = routes.iter().find(|route| route.agreement.slot == Slot::Replication) {
                let is_peer_heard = traffic.reads != watch.heard.reads;
                match stall_watch.check(route.id, route.reads(), is_peer_heard, rtt) {
                    Verdict::Answering => {}
                    Verdict::Probe => probe(route),
                    Verdict::Silent => close_stalled(route),
                }
            }
            match watch.check(traffic, has_heartbeats, answer_time(has_heartbeats, rtt)) {
                Verdict::Answering => {}
                Verdict::Probe => routes.iter().for_each(|route| probe(route)),
                Verdict::Silent => silent.extend(routes.iter().map(|route| route.id)),
            }
        }
        bus.silent_routes.is_any.store(!silent.is_empty(), Relaxed);
        *bus.silent_routes.ids.write() = silent;
    }
}

fn answer_time(has_heartbeats: bool, rtt: Duration) -> Duration {
    if has_heartbeats { HEARTBEAT_ANSWER_TIME } else { ANSWER_TIME + rtt * ROUND_TRIPS }
}

fn probe(route: &Link) {
    route.out.append(encode::PING);
    route.out.flush();
}

fn close_stalled(route: &Link) {
    let peer = &route.agreement.peer_name;
    tracing::warn!(
        "The replication connection to server {peer:?} has stalled while its other routes work; reconnecting"
    );
    route.out.abort(CloseReason::StaleConnection);
}

/// The counters of all routes to one server.
#[derive(Debug, Clone, Copy, Default)]
struct Traffic {
    reads: u64,
    messages_sent: u64,
}

impl Traffic {
    fn of(routes: &[Arc<Link>]) -> Self {
        Self {
            reads: routes.iter().map(|route| route.reads()).sum(),
            messages_sent: routes.iter().map(|route| route.out.sent().messages).sum(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Answering,
    Probe,
    Silent,
}

/// The state of one peer.
#[derive(Debug, Default)]
struct Watch {
    /// The counters when the peer was last heard.
    heard: Traffic,
    quiet_checks: u32,
    /// Checks since the probe was sent.
    probe_checks: Option<u32>,
}

impl Watch {
    fn check(&mut self, traffic: Traffic, is_always_used: bool, answer_time: Duration) -> Verdict {
        if traffic.reads != self.heard.reads {
            *self = Self { heard: traffic, ..Self::default() };
            return Verdict::Answering;
        }
        self.quiet_checks = self.quiet_checks.saturating_add(1);
        if let Some(checks) = &mut self.probe_checks {
            *checks = checks.saturating_add(1);
            let is_overdue = CHECK_INTERVAL * *checks >= answer_time;
            return if is_overdue { Verdict::Silent } else { Verdict::Answering };
        }
        let is_used = is_always_used || traffic.messages_sent != self.heard.messages_sent;
        if is_used && self.quiet_checks >= QUIET_CHECKS {
            self.probe_checks = Some(0);
            return Verdict::Probe;
        }
        Verdict::Answering
    }
}

/// The state of one peer's replication connection. Flow control keeps its queues short, so an answer is never far behind.
#[derive(Debug, Default)]
struct StallWatch {
    connection: u64,
    watch: Watch,
    stalled_checks: u32,
}

impl StallWatch {
    fn check(&mut self, connection: u64, reads: u64, is_peer_heard: bool, rtt: Duration) -> Verdict {
        if connection != self.connection {
            *self = Self { connection, ..Self::default() };
        }
        let verdict = self.watch.check(Traffic { reads, messages_sent: 0 }, true, answer_time(false, rtt));
        if verdict != Verdict::Silent {
            self.stalled_checks = 0;
            return verdict;
        }
        self.stalled_checks += u32::from(is_peer_heard);
        if self.stalled_checks >= STALL_CHECKS { Verdict::Silent } else { Verdict::Answering }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of checks until the verdict, if it is reached.
    fn checks_until(watch: &mut Watch, traffic: Traffic, rtt_millis: u64, verdict: Verdict) -> Option<u32> {
        let answer_time = answer_time(false, Duration::from_millis(rtt_millis));
        (1..100).find(|_| watch.check(traffic, false, answer_time) == verdict)
    }

    #[test]
    fn a_peer_with_heartbeats_is_silent_after_one_second_at_any_distance() {
        for rtt in [1, 500].map(Duration::from_millis) {
            let mut watch = Watch::default();
            let is_silent =
                |_: &u32| watch.check(Traffic::default(), true, answer_time(true, rtt)) == Verdict::Silent;
            assert_eq!((1..100).find(is_silent), Some(4));
        }
    }

    #[test]
    fn a_connection_is_stalled_only_while_its_server_is_heard_on_others() {
        let closing_check = |reads: fn(u64) -> u64, is_peer_heard| {
            let mut watch = StallWatch::default();
            (1..100).find(|at| watch.check(1, reads(*at), is_peer_heard, Duration::ZERO) == Verdict::Silent)
        };
        assert_eq!(closing_check(|_| 0, true), Some(17));
        assert_eq!([closing_check(|_| 0, false), closing_check(|at| at / 12, true)], [None; 2]);
    }

    #[test]
    fn a_peer_is_silent_only_after_it_has_left_a_probe_unanswered() {
        for (rtt_millis, checks) in [(0, 4), (500, 12)] {
            let (mut watch, used) = (Watch::default(), Traffic { reads: 0, messages_sent: 1 });
            assert_eq!(checks_until(&mut watch, Traffic::default(), rtt_millis, Verdict::Probe), None);
            assert_eq!(checks_until(&mut watch, used, rtt_millis, Verdict::Probe), Some(1));
            assert_eq!(checks_until(&mut watch, used, rtt_millis, Verdict::Silent), Some(checks));
            assert_eq!(
                checks_until(&mut watch, Traffic { reads: 1, ..used }, rtt_millis, Verdict::Silent),
                None
            );
        }
    }
}
