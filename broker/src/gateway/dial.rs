//! Keeps one outbound connection to another cluster.
//!
//! A configured cluster is retried indefinitely. A discovered one is forgotten after `connect_retries` failures,
//! unless one of its servers is still connected to this one.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use budget::Backoff;
use config::options::RouteUrl;
use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep, sleep_until};

use super::session::{self, ConnectError, Started};
use super::{Running, info};
use crate::peer::dial;
use crate::transport::address::canonical;
use crate::transport::stream::{Socket, split_tls};

/// The first pause while no server of a configured cluster listens. It doubles up to the regular pause.
const RETRY_MIN: Duration = Duration::from_millis(50);
/// The largest random addition to a pause.
const JITTER_MAX: Duration = Duration::from_millis(100);
/// The time for a dialled server to send its INFO.
const INFO_TIMEOUT: Duration = Duration::from_secs(5);

/// Dials a cluster whenever it has no connection. Ends only after it has removed the cluster from the directory.
pub(super) async fn maintain(running: Arc<Running>, cluster: String) {
    let is_configured = running.bus.gateways.directory().is_configured(&cluster);
    let (mut failures, mut was_connected) = (0u32, false);
    loop {
        let began = Instant::now();
        let (url, error) = match attempt(&running, &cluster).await {
            Ok((url, Started { connection, session })) => {
                // The session logs its own end, and the runtime reports a panic.
                let _ = session.await;
                if connection.is_accepted.load(Relaxed) {
                    (failures, was_connected) = (0, true);
                    sleep_until(began + dial::ATTEMPT_INTERVAL).await;
                    sleep(dial::jitter(JITTER_MAX)).await;
                    continue;
                }
                (url, ConnectError::NotAccepted)
            }
            Err(failure) => failure,
        };
        failures = failures.saturating_add(1);
        let options = running.bus.options();
        let every =
            if was_connected { options.reconnect_error_reports } else { options.connect_error_reports };
        let kind = if is_configured { "explicit" } else { "implicit" };
        let text =
            format!("Error connecting to {kind} gateway {cluster:?} ({url}) (attempt {failures}): {error}");
        if dial::is_reported(failures, every) {
            tracing::error!("{text}");
        } else {
            tracing::debug!("{text}");
        }
        if !is_configured && failures > running.options.connect_retries && forget(&running, &cluster) {
            return tracing::info!("Forgetting gateway {cluster:?} until it is discovered again");
        }
        let mut pause = dial::pause(failures - 1, running.options.connect_backoff);
        if is_configured && matches!(error, ConnectError::Io(_)) {
            pause = Backoff::new(RETRY_MIN, pause).delay(failures);
        }
        sleep(pause + dial::jitter(JITTER_MAX)).await;
    }
}

/// Removes a discovered cluster that has no inbound connection.
fn forget(running: &Running, cluster: &str) -> bool {
    let gateways = &running.bus.gateways;
    // An inbound connection is registered before its gossip takes this lock, so the cluster cannot be lost.
    let mut directory = gateways.directory();
    let is_gone = gateways.inbounds().iter().all(|inbound| inbound.cluster != cluster);
    if is_gone {
        directory.forget(cluster);
    }
    is_gone
}

/// Tries the cluster's URLs in random order. Returns the address that answered, or the most telling failure.
async fn attempt(running: &Arc<Running>, cluster: &str) -> Result<(String, Started), (String, ConnectError)> {
    let mut urls = running.bus.gateways.directory().urls(cluster);
    urls.shuffle(&mut rand::rng());
    let mut failure = (String::new(), ConnectError::Io(std::io::ErrorKind::AddrNotAvailable.into()));
    for url in urls {
        match solicit(running, cluster, &url).await {
            Ok(started) => return Ok((url.authority(), started)),
            Err(error) if matches!(failure.1, ConnectError::Io(_)) => failure = (url.authority(), error),
            Err(_) => {}
        }
    }
    Err(failure)
}

async fn solicit(running: &Arc<Running>, cluster: &str, url: &RouteUrl) -> Result<Started, ConnectError> {
    let stream = dial::connect_host(&url.host, url.port, dial::TIMEOUT).await?;
    let peer = canonical(stream.peer_addr()?);
    let (socket, tls) = (Socket::new(stream), running.service.tls());
    let (halves, session) = match tls.connector(cluster) {
        None => (socket.split(), None),
        Some(connector) => {
            let (stream, session) = connector.connect(&url.host, socket).await?;
            (split_tls(stream.into()), Some(session))
        }
    };
    let mut wire = session::handshake(running, peer, halves, INFO_TIMEOUT);
    wire.authorized = true;
    wire.limit_silence(session::ping_settings(&running.bus.options()));
    // Credentials are sent only to a server that claims to belong to the cluster.
    let info = session::receive_info(running, &mut wire, cluster).await?;
    wire.send(&[info::connect(running, url, session.is_some()), info::own(running)].concat());
    session::start(running, wire, &info, session, true)
}
