//! Service latency tracking: one metric for each sampled request to an exported service.
//!
//! The requester's server measures the request and publishes the metric. It marks the reply subject with
//! `.<server>.T`. A peer that delivers such a request measures the responder's part and sends it to
//! `$SYS.LATENCY.M2.<server>`.

mod metric;
mod requests;
mod responders;

use config::options::{Latency as LatencyOptions, Sampling as SamplingOptions};
use routing::trace::{Latency, Sampling};

const REMOTE_PREFIX: &str = "$SYS.LATENCY.M2.";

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
