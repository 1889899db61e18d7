//! Service latency tracking: one metric for each sampled request to an exported service.
//!
//! The requester's server measures the request and publishes the metric. It marks the reply subject with
//! `.<server>.T`. A peer that delivers such a request measures the responder's part and sends it to
//! `$SYS.LATENCY.M2.<server>`.

mod metric;
mod requests;
mod responders;

use std::sync::{Arc, Weak};
use std::time::Duration;

use config::options::{Latency as LatencyOptions, Sampling as SamplingOptions};
use metric::RemoteHalf;
pub(super) use metric::{Failure, Measurement, Report};
use routing::trace::{Latency, Sampling};

use super::{Bus, Delivery, Handler};
use crate::base::{Life, clock};

const REPLY_PREFIX: &[u8] = b"_R_.";
const REPLY_SUFFIX: &[u8] = b".T";
const REMOTE_PREFIX: &str = "$SYS.LATENCY.M2.";
/// Interval at which open measurements are checked for timeouts and departed requesters.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// The open measurements of this server.
#[derive(Debug, Default)]
pub struct Tracker {
    /// Requests from this server's clients.
    pub(super) requests: requests::Requests,
    /// Requests that peers have sent to this server's clients.
    pub(super) responders: responders::Responders,
}

/// Converts an export's `latency` setting.
pub fn lower(options: &LatencyOptions) -> Latency {
    let sampling = match options.sampling {
        SamplingOptions::Percent(percent) => Sampling::Percent(percent),
        SamplingOptions::Headers => Sampling::Headers,
    };
    Latency { sampling, results: options.subject.as_bytes().into() }
}

/// Subscribes to the measurements of peers. Call it before routes and gateways open.
pub fn start(bus: &Arc<Bus>) {
    let Some(system) = bus.accounts.system().filter(|_| bus.cluster_name().is_some()) else { return };
    let handler = Arc::new(RemoteHandler { id: bus.next_id(), bus: Arc::downgrade(bus) });
    let subject = format!("{REMOTE_PREFIX}{}", server_token(bus));
    let subscribed = bus.subscribe(&system, subject.as_bytes(), None, handler);
    assert!(subscribed.is_ok(), "invalid system subject {subject:?}");
}

/// Whether a subject is the reply subject of a measured request.
#[inline]
pub(super) fn is_tracked(subject: &[u8]) -> bool {
    subject.ends_with(REPLY_SUFFIX) && subject.starts_with(REPLY_PREFIX)
}

/// Starts a measurement and marks its reply subject, unless the account has too many open ones.
pub(super) fn track(bus: &Arc<Bus>, reply: &mut Vec<u8>, measurement: Measurement) {
    let marked = [reply, &b"."[..], server_token(bus).as_bytes(), REPLY_SUFFIX].concat();
    if bus.latency.requests.insert(&marked, measurement, || drop(tokio::spawn(sweep(Arc::clone(bus))))) {
        *reply = marked;
    }
}

/// Runs while there are open measurements.
async fn sweep(bus: Arc<Bus>) {
    let mut is_active = true;
    while is_active && bus.life() < Life::Stopping {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let reports;
        (reports, is_active) = bus.latency.requests.sweep(&bus, clock::now());
        reports.iter().for_each(|report| publish(&bus, report));
    }
}

fn publish(bus: &Arc<Bus>, report: &Report) {
    bus.publish(&report.account, &report.subject, None, &report.payload);
}

/// Identifies this server in subjects.
fn server_token(bus: &Bus) -> &str {
    &bus.identity.id[bus.identity.id.len() - 8..]
}

#[derive(Debug)]
struct RemoteHandler {
    id: u64,
    bus: Weak<Bus>,
}

impl Handler for RemoteHandler {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        let Some(bus) = self.bus.upgrade() else { return false };
        match serde_json::from_slice::<RemoteHalf>(&delivery.message.payload[delivery.message.header_len..]) {
            Ok(half) => {
                bus.latency.requests.add_remote(&bus, half).iter().for_each(|report| publish(&bus, report))
            }
            Err(error) => tracing::warn!("Ignored a latency measurement from a peer: {error}"),
        }
        true
    }
}
