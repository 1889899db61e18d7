//! Completes and compresses a trace.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use api::event::{ServerInfo, capability};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::document::{Egress, Event, Step};
use super::trace::Trace;
use crate::base::COMPATIBLE_VERSION;
use crate::base::convert::{count, now};
use crate::bus::Bus;
use crate::bus::content_encoding::encode;

/// Total size of the traces that wait for streams.
const WAITING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Time for which a trace waits for streams.
const STREAM_TIMEOUT: Duration = Duration::from_secs(5);
const NO_VERDICT: &str = "no result: the stream is overloaded or has changed its leader";

/// State that all traces of a server share.
#[derive(Debug)]
pub struct Traces {
    sequence: AtomicU64,
    waiting: Arc<Semaphore>,
}

impl Default for Traces {
    fn default() -> Self {
        Self { sequence: AtomicU64::new(0), waiting: Arc::new(Semaphore::new(WAITING_BYTES_MAX)) }
    }
}

impl Trace {
    /// Reserves memory for waiting. Returns `None` if no stream checks the message, or too many traces wait already.
    pub(in crate::bus) fn reserve_wait(&self, bus: &Bus) -> Option<OwnedSemaphorePermit> {
        let reserve = || Arc::clone(&bus.traces.waiting).try_acquire_many_owned(count(self.bytes())).ok();
        (!self.streams.is_empty()).then(reserve).flatten()
    }

    /// Records the verdicts of the streams that answer in time.
    pub(in crate::bus) async fn await_streams(&mut self) {
        let deadline = Instant::now() + STREAM_TIMEOUT;
        for (index, verdict) in std::mem::take(&mut self.streams) {
            let verdict = timeout_at(deadline, verdict).await.ok().and_then(Result::ok);
            self.record_verdict(index, &verdict.unwrap_or_else(|| Err(NO_VERDICT.to_owned())));
        }
    }

    /// Completes the document, and returns the headers and payload of its message.
    pub(in crate::bus) fn encode(&mut self, bus: &Bus) -> io::Result<(&'static [u8], Vec<u8>)> {
        for (index, _) in std::mem::take(&mut self.streams) {
            self.record_verdict(index, &Err(NO_VERDICT.to_owned()));
        }
        if self.omitted > 0 {
            let error = format!("Trace is too large: {} events or headers were omitted", self.omitted);
            let step = Step::Egress(Egress { error, ..Egress::default() });
            self.document.events.push(Event { step, time: now() });
        }
        self.document.server = server_info(bus);
        encode(serde_json::to_vec(&self.document)?, self.encoding)
    }
}

fn server_info(bus: &Bus) -> ServerInfo {
    let options = bus.options();
    let jetstream = options.jetstream.enabled;
    ServerInfo {
        name: bus.identity.name.clone(),
        host: options.listen.address.host.clone(),
        id: bus.identity.id.clone(),
        cluster: bus.cluster_name().unwrap_or_default(),
        domain: options.jetstream.domain.clone().filter(|_| jetstream).unwrap_or_default(),
        version: COMPATIBLE_VERSION.to_owned(),
        tags: options.server_tags.iter().map(|tag| tag.trim().to_lowercase()).collect(),
        metadata: options.server_metadata.clone(),
        jetstream,
        flags: if jetstream { capability::JETSTREAM } else { 0 },
        seq: bus.traces.sequence.fetch_add(1, Relaxed) + 1,
        time: now(),
        ..ServerInfo::default()
    }
}
