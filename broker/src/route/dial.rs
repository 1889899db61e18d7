//! Dials routes. Configured routes are retried indefinitely, gossiped ones `connect_retries` times. Host
//! names are resolved at every attempt.
//!
//! A task keeps the pool to one peer. A name may stand for several servers, so it is also resolved at intervals, and
//! each further address gets a task of its own.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use budget::Backoff;
use config::options::RouteUrl;
use futures::future::{FutureExt as _, OptionFuture, join};
use protocol::info::Info;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::handshake::{self, HandshakeError, Origin};
use crate::bus::Slot;
use crate::peer::dial;
use crate::route::RouteService;
use crate::transport::address::canonical;

/// First retry delay for a configured route that is unreachable. It doubles up to the regular pause.
const RETRY_MIN: Duration = Duration::from_millis(50);
/// The largest random addition to the pause between two handshakes for one slot.
const JITTER_MAX: Duration = Duration::from_millis(500);
/// Interval at which a complete pool is checked, a name is resolved again, and a route to this server is retried.
const WATCH_INTERVAL: Duration = Duration::from_secs(10);

/// An address to keep connections to.
#[derive(Debug, Clone)]
pub(super) struct Target {
    url: RouteUrl,
    origin: Origin,
    /// One of the addresses of the URL's host, if the task dials no other.
    address: Option<SocketAddr>,
    /// Server expected there, once known.
    peer_id: Option<String>,
}

impl Target {
    /// An address of the configuration.
    pub(super) fn configured(url: RouteUrl) -> Self {
        Self { url, origin: Origin::Configured, address: None, peer_id: None }
    }

    /// The address in a gossiped INFO, if it has one.
    pub(super) fn gossiped(info: &Info) -> Option<Self> {
        let peer_id = Some(info.server_id.clone());
        Some(Self { url: parse_url(&info.ip)?, origin: Origin::Gossiped, address: None, peer_id })
    }

    /// Name of the task that dials it.
    pub(super) fn key(&self) -> String {
        self.url.authority()
    }

    /// Records the server that a configured route leads to. One address does not speak for its name: an empty server
    /// that has reached only itself would create a cluster.
    fn record_peer(&self, service: &RouteService, server_id: &str) {
        if self.address.is_none() {
            service.bus.links.resolve_configured(&self.key(), server_id);
        }
    }

    /// Whether it is a configured name, whose addresses may change.
    fn is_name(&self) -> bool {
        self.origin == Origin::Configured && self.url.host.parse::<IpAddr>().is_err()
    }
}

/// Starts to dial `target`.
pub(super) fn start(service: &Arc<RouteService>, target: Target) {
    let key = target.key();
    let name = target.is_name().then(|| discover(Arc::clone(service), target.url.clone()));
    let task = tokio::spawn(join(maintain(Arc::clone(service), target), OptionFuture::from(name)));
    service.register_task(&key, task.abort_handle());
}

/// Dials every address of a name that has several. Gossip alone cannot join two groups of servers that have each
/// reached only their own.
async fn discover(service: Arc<RouteService>, url: RouteUrl) {
    // The tasks end with this one, when a reload removes the route.
    let (mut tasks, mut dialled) = (JoinSet::new(), HashSet::new());
    // The name's own task dials first.
    let mut pause = dial::ATTEMPT_INTERVAL;
    loop {
        sleep(std::mem::replace(&mut pause, WATCH_INTERVAL)).await;
        while let Some(Ok(address)) = tasks.try_join_next() {
            dialled.remove(&address);
        }
        // The name's own task reports a failure, and dials a single address.
        let addresses = dial::resolve(&url.host, url.port).await.ok().filter(|all| all.len() > 1);
        for address in addresses.into_iter().flatten().filter(|address| dialled.insert(*address)) {
            let target =
                Target { url: url.clone(), origin: Origin::Gossiped, address: Some(address), peer_id: None };
            tasks.spawn(maintain(Arc::clone(&service), target).map(move |()| address));
        }
    }
}

/// Parses a gossiped `nats-route://host:port/`. Unlike in a configuration, an IPv6 host may lack its brackets.
fn parse_url(text: &str) -> Option<RouteUrl> {
    let (scheme, rest) = text.split_once("://")?;
    let (host, port) = rest.trim_end_matches('/').rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let port = port.parse().ok()?;
    Some(RouteUrl { scheme: scheme.to_owned(), username: None, password: None, host: host.to_owned(), port })
}

/// Keeps all slots to the target connected.
async fn maintain(service: Arc<RouteService>, mut target: Target) {
    let mut has_connected = false;
    let mut attempted: HashMap<Slot, Instant> = HashMap::new();
    let mut failures = 0;
    let mut changes = service.bus.links.changes();
    let mut unreachable = false;
    loop {
        let slot = await_slot(&mut changes, || next_slot(&service, &target)).await;
        if unreachable && target.origin == Origin::Configured {
            // A new peer may be the one that this route leads to, so a change ends the wait early.
            let delay = Backoff::new(RETRY_MIN, pause(&service, failures)).delay(failures);
            sleep(RETRY_MIN).await;
            let _ = timeout(delay, changes.changed()).await;
        } else if let Some(last) = attempted.get(&slot) {
            let pause = pause(&service, failures) + dial::jitter(JITTER_MAX);
            sleep(pause.saturating_sub(last.elapsed())).await;
        }
        attempted.insert(slot.clone(), Instant::now());
        let outcome = attempt(&service, &target, slot).await;
        unreachable = matches!(outcome, Err(HandshakeError::Unreachable(_)));
        match outcome {
            Ok(peer_id) | Err(HandshakeError::Duplicate(peer_id)) => {
                (failures, has_connected) = (0, true);
                target.record_peer(&service, &peer_id);
                if target.peer_id.as_ref() != Some(&peer_id) {
                    // Attempts on a previous process must not delay the pool of this one.
                    attempted.retain(|slot, _| *slot == Slot::Pool(0));
                }
                target.peer_id = Some(peer_id);
            }
            Err(HandshakeError::Itself) if target.origin == Origin::Gossiped => return,
            // A load balancer may choose another server next time.
            Err(HandshakeError::Itself) => {
                target.peer_id.take_if(|id| !service.bus.links.is_connected(id));
                if target.peer_id.is_none() {
                    target.record_peer(&service, &service.bus.identity.id);
                    sleep(WATCH_INTERVAL).await;
                }
            }
            Err(HandshakeError::Stopping) => return,
            Err(e) => {
                failures += 1;
                report(&service, &target, failures, has_connected, &e);
                let retries =
                    service.bus.options().cluster.as_ref().map_or(0, |cluster| cluster.connect_retries);
                let gone = target.peer_id.as_ref().is_none_or(|id| !service.bus.links.is_connected(id));
                if target.origin == Origin::Gossiped && failures > retries && gone {
                    return;
                }
            }
        }
    }
}

/// Repeats `check` until it finds a slot. A change during or after the last check stays unseen in `changes`.
async fn await_slot(changes: &mut watch::Receiver<u64>, check: impl Fn() -> Option<Slot>) -> Slot {
    loop {
        changes.mark_unchanged();
        if let Some(slot) = check() {
            return slot;
        }
        // Check again after a change or the timeout.
        let _ = timeout(WATCH_INTERVAL, changes.changed()).await;
    }
}

/// The next slot to dial. The server that dialled the first connection dials the others too.
fn next_slot(service: &RouteService, target: &Target) -> Option<Slot> {
    let Some(peer_id) = &target.peer_id else { return Some(Slot::Pool(0)) };
    let routes = &service.bus.links;
    let missing = routes.missing_slot(peer_id, &routes.wanted_layout(&service.bus.options()))?;
    let ours = missing == Slot::Pool(0) || !routes.is_led_by_peer(peer_id);
    ours.then_some(missing)
}

fn pause(service: &RouteService, failures: u32) -> Duration {
    let backoff = service.bus.options().cluster.as_ref().is_some_and(|cluster| cluster.connect_backoff);
    dial::pause(failures, backoff)
}

/// The addresses to try, in random order. A pool grows at the address of its first connection.
async fn addresses(service: &RouteService, target: &Target) -> std::io::Result<Vec<SocketAddr>> {
    let first = target.peer_id.as_ref().and_then(|id| service.bus.links.get(id, &Slot::Pool(0)));
    let all = match target.address {
        Some(address) => vec![address],
        None => dial::resolve(&target.url.host, target.url.port).await?,
    };
    let Some(first) = first.filter(|link| link.solicited && all.len() > 1) else { return Ok(all) };
    // The resolver's form has the scope of a link-local address.
    Ok(vec![all.into_iter().find(|address| canonical(*address) == first.peer).unwrap_or(first.peer)])
}

async fn attempt(service: &Arc<RouteService>, target: &Target, slot: Slot) -> Result<String, HandshakeError> {
    let addresses = addresses(service, target).await.map_err(HandshakeError::Unreachable)?;
    let mut failure = HandshakeError::Unreachable(std::io::Error::other("the host name has no address"));
    let mut found_itself = false;
    for address in addresses {
        let stream = match dial::connect(address, dial::TIMEOUT).await {
            Ok(stream) => stream,
            Err(e) => {
                failure = HandshakeError::Unreachable(e);
                continue;
            }
        };
        match handshake::solicit(service, stream, &target.url, (slot.clone(), target.origin)).await {
            // A name for the whole cluster resolves to this server too.
            Err(HandshakeError::Itself) => found_itself = true,
            outcome => return outcome,
        }
    }
    Err(if found_itself { HandshakeError::Itself } else { failure })
}

/// Logs the first failure, and then every `connect_error_reports` or `reconnect_error_reports` attempts.
fn report(
    service: &RouteService,
    target: &Target,
    failures: u32,
    has_connected: bool,
    error: &HandshakeError,
) {
    let options = service.bus.options();
    let every = if has_connected { options.reconnect_error_reports } else { options.connect_error_reports };
    // A name may have an address on which no server listens, such as its IPv6 one.
    if target.address.is_none() && dial::is_reported(failures, every) {
        tracing::error!("Error trying to connect to route (attempt {failures}) {}: {error}", target.url);
    } else {
        tracing::debug!("Error trying to connect to route (attempt {failures}) {}: {error}", target.url);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_change_of_peers_during_a_check_causes_another_at_once() {
        let (sender, mut changes) = watch::channel(0);
        // The peer leaves just after the first check has found its pool complete.
        let check = || (sender.send_replace(1) == 1).then_some(Slot::Pool(0));
        assert_eq!(await_slot(&mut changes, check).now_or_never(), Some(Slot::Pool(0)));
    }

    #[test]
    fn addresses_told_by_peers_are_understood() {
        let url = parse_url("nats-route://10.0.0.7:6222/").unwrap();
        assert_eq!((url.host.as_str(), url.port), ("10.0.0.7", 6222));
        assert_eq!(parse_url("nats-route://[::1]:6222/").unwrap().host, "::1");
        for bad in ["", "nats-route://", "nats-route://host/", "host:1"] {
            assert!(parse_url(bad).is_none(), "{bad:?}");
        }
    }
}
