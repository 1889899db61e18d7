//! The latency metric, as nats-server defines it, and its arithmetic.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Time;
use api::duration::nanos;
use api::event::ClientInfo;
use routing::trace::{Latency, SampledHeaders};
use serde::{Deserialize, Serialize};

use crate::base::{clock, convert};
use crate::bus::{Account, Bus};

const METRIC_TYPE: &str = "io.nats.server.metric.v1.service_latency";
pub(super) const OK: u16 = 200;

/// Why a request got no response.
#[derive(Debug, Clone, Copy)]
pub(in crate::bus) enum Failure {
    /// It had no reply subject.
    NoReply,
    /// The requester unsubscribed from the reply subject.
    RequesterGone,
    /// The service has no subscriber.
    NoResponder,
    /// The export's response threshold has passed.
    Timeout,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Metric {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) id: String,
    pub(super) timestamp: Time,
    pub(super) status: u16,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) description: String,
    #[serde(rename = "requestor", skip_serializing_if = "Option::is_none")]
    pub(super) requester: Option<ClientInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) responder: Option<ClientInfo>,
    #[serde(skip_serializing_if = "SampledHeaders::is_empty")]
    pub(super) header: SampledHeaders,
    pub(super) start: Time,
    #[serde(with = "nanos")]
    pub(super) service: Duration,
    #[serde(with = "nanos")]
    pub(super) system: Duration,
    #[serde(with = "nanos")]
    pub(super) total: Duration,
}

/// The part that the responder's server measures.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RemoteHalf {
    pub(super) account: String,
    #[serde(rename = "req_id")]
    pub(super) reply: String,
    #[serde(rename = "m2")]
    pub(super) metric: Metric,
}

/// A message that the caller must publish.
#[derive(Debug)]
pub(in crate::bus) struct Report {
    pub(in crate::bus) account: Arc<Account>,
    pub(in crate::bus) subject: Box<[u8]>,
    pub(in crate::bus) payload: Vec<u8>,
}

impl Report {
    pub(super) fn new(account: Arc<Account>, subject: &[u8], document: &impl Serialize) -> Self {
        // These documents hold only strings and numbers, so encoding cannot fail.
        Self { account, subject: subject.into(), payload: serde_json::to_vec(document).unwrap_or_default() }
    }
}

/// A sampled request, as it crossed the import.
#[derive(Debug)]
pub(in crate::bus) struct Measurement {
    pub(in crate::bus) exporter: Arc<Account>,
    pub(in crate::bus) importer: Arc<Account>,
    /// The reply subject in the importing account.
    pub(in crate::bus) reply: Box<[u8]>,
    pub(in crate::bus) settings: Arc<Latency>,
    pub(in crate::bus) threshold: Duration,
    pub(in crate::bus) requester: ClientInfo,
    pub(in crate::bus) headers: SampledHeaders,
    pub(in crate::bus) started: Instant,
}

impl Measurement {
    /// The metric of a request without a response.
    pub(in crate::bus) fn failed(self, bus: &Bus, failure: Failure) -> Report {
        let (status, description) = match failure {
            Failure::NoReply => (400, "Bad Request"),
            Failure::RequesterGone => (408, "Request Timeout"),
            Failure::NoResponder => (503, "Service Unavailable"),
            Failure::Timeout => (504, "Service Timeout"),
        };
        self.report(bus, Metric { status, description: description.to_owned(), ..Metric::default() })
    }

    /// The metric of a response that arrived after `elapsed`, of which the responder worked for `service`.
    pub(super) fn answered(
        self,
        bus: &Bus,
        elapsed: Duration,
        service: Duration,
        responder: Option<ClientInfo>,
    ) -> Report {
        let rtt = responder.as_ref().map_or(Duration::ZERO, |responder| responder.rtt);
        let system = elapsed.saturating_sub(service.saturating_add(rtt));
        let total = elapsed + self.requester.rtt;
        self.report(bus, Metric { status: OK, responder, service, system, total, ..Metric::default() })
    }

    fn report(self, bus: &Bus, outcome: Metric) -> Report {
        let metric = Metric {
            kind: METRIC_TYPE.to_owned(),
            id: bus.event_id(),
            timestamp: convert::now(),
            start: time_ago(self.started.elapsed() + self.requester.rtt),
            requester: Some(self.requester),
            header: self.headers,
            ..outcome
        };
        Report::new(self.exporter, &self.settings.results, &metric)
    }
}

/// The wall clock time that long ago.
pub(super) fn time_ago(duration: Duration) -> Time {
    convert::time(clock::unix_nanos().saturating_sub(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)))
}
