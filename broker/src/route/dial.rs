//! Dials routes. Configured routes are retried indefinitely, gossiped ones `connect_retries` times. Host
//! names are resolved at every attempt.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use budget::Backoff;
use config::options::RouteUrl;
use protocol::info::Info;
use tokio::time::{Instant, sleep, timeout};

use super::handshake::{self, HandshakeError, Origin};
use crate::bus::Slot;
use crate::peer::dial;
use crate::route::RouteService;

/// First retry delay for a configured route that is unreachable. It doubles up to the regular pause.
const RETRY_MIN: Duration = Duration::from_millis(50);
/// The largest random addition to the pause between two handshakes for one slot.
const JITTER_MAX: Duration = Duration::from_millis(500);
/// Interval at which a complete pool is checked again.
const WATCH_INTERVAL: Duration = Duration::from_secs(10);

/// An address to keep connections to.
#[derive(Debug, Clone)]
pub(super) struct Target {
    url: RouteUrl,
    origin: Origin,
    /// Server expected there, once known.
    peer_id: Option<String>,
}

impl Target {
    /// An address of the configuration.
    pub(super) fn configured(url: RouteUrl) -> Self {
        Self { url, origin: Origin::Configured, peer_id: None }
    }

    /// Name of the task that dials it.
    pub(super) fn key(&self) -> String {
        self.url.authority()
    }
}

/// Starts to dial `target`.
pub(super) fn start(service: &Arc<RouteService>, target: Target) {
    let key = target.key();
    let task = tokio::spawn(maintain(Arc::clone(service), target));
    service.register_task(&key, task.abort_handle());
}

/// Dials a gossiped server, unless it is connected or being dialled.
pub(super) fn start_gossiped(service: &Arc<RouteService>, info: &Info) {
    let routes = &service.bus.links;
    if info.server_id == service.bus.identity.id || routes.is_connected(&info.server_id) {
        return;
    }
    let Some(url) = parse_url(&info.ip) else { return };
    let target = Target { url, origin: Origin::Gossiped, peer_id: Some(info.server_id.clone()) };
    if !service.is_dialling(&target.key()) {
        tracing::debug!("Route to {} learnt from a peer", target.key());
        start(service, target);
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
        // Any later change ends the waits below.
        changes.mark_unchanged();
        let Some(slot) = next_slot(&service, &target) else {
            // Check again after a change or the timeout.
            let _ = timeout(WATCH_INTERVAL, changes.changed()).await;
            continue;
        };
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
                service.bus.links.resolve_configured(&target.key(), &peer_id);
                if target.peer_id.as_ref() != Some(&peer_id) {
                    // Attempts on a previous process must not delay the pool of this one.
                    attempted.retain(|slot, _| *slot == Slot::Pool(0));
                }
                target.peer_id = Some(peer_id);
            }
            Err(HandshakeError::Itself) => {
                return service.bus.links.resolve_configured(&target.key(), &service.bus.identity.id);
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

/// Tries every address that the name has now, in random order.
async fn attempt(service: &Arc<RouteService>, target: &Target, slot: Slot) -> Result<String, HandshakeError> {
    let addresses =
        dial::resolve(&target.url.host, target.url.port).await.map_err(HandshakeError::Unreachable)?;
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
    if dial::is_reported(failures, every) {
        tracing::error!("Error trying to connect to route (attempt {failures}) {}: {error}", target.url);
    } else {
        tracing::debug!("Error trying to connect to route (attempt {failures}) {}: {error}", target.url);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
