//! Completes, compresses and publishes a trace.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use api::event::{ServerInfo, capability};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::document::{Egress, Event, Step};
use super::trace::Trace;
use crate::base::COMPATIBLE_VERSION;
use crate::base::convert::{count, now};
use crate::bus::content_encoding::encode;
use crate::bus::{Bus, Envelope, Publisher};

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

/// Publishes the trace now, or in the background once its streams have answered.
#[cold]
pub(in crate::bus) fn finish(bus: &Arc<Bus>, publisher: &mut Publisher, mut trace: Box<Trace>) {
    let streams = std::mem::take(&mut trace.streams);
    let reserve = || Arc::clone(&bus.traces.waiting).try_acquire_many_owned(count(trace.bytes())).ok();
    let Some(permit) = (!streams.is_empty()).then(reserve).flatten() else {
        for (index, _) in streams {
            trace.record_verdict(index, &Err(NO_VERDICT.to_owned()));
        }
        return publish(bus, publisher, &mut trace);
    };
    let bus = Arc::clone(bus);
    tokio::spawn(async move {
        let deadline = Instant::now() + STREAM_TIMEOUT;
        for (index, verdict) in streams {
            let verdict = timeout_at(deadline, verdict).await.ok().and_then(Result::ok);
            trace.record_verdict(index, &verdict.unwrap_or_else(|| Err(NO_VERDICT.to_owned())));
        }
        let mut publisher = Publisher::new(Arc::clone(&bus));
        publish(&bus, &mut publisher, &mut trace);
        publisher.flush();
        drop(permit);
    });
}

fn publish(bus: &Bus, publisher: &mut Publisher, trace: &mut Trace) {
    if trace.omitted > 0 {
        let error = format!("Trace is too large: {} events or headers were omitted", trace.omitted);
        let step = Step::Egress(Egress { error, ..Egress::default() });
        trace.document.events.push(Event { step, time: now() });
    }
    trace.document.server = server_info(bus);
    let json = serde_json::to_vec(&trace.document).map_err(io::Error::from);
    match json.and_then(|json| encode(json, trace.encoding)) {
        Ok((headers, payload)) => {
            let to = &trace.destination;
            publisher
                .send(&trace.account, &Envelope { to, subject: to, reply: None, headers, payload: &payload });
        }
        Err(error) => tracing::error!("Cannot encode a trace in account {:?}: {error}", trace.account.name()),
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
