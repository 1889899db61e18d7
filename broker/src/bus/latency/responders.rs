//! Measurements on the responder's server, for requests that came from a peer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use hashbrown::HashMap;
use parking_lot::Mutex;

use super::REMOTE_PREFIX;
use super::metric::{Metric, OK, RemoteHalf, Report, time_ago};
use crate::base::clock;
use crate::base::convert::text;
use crate::bus::requester::details;
use crate::bus::{Account, Bus, Origin};

/// Number of recent requests whose arrival time is kept.
const RECENT_MAX: usize = 16_384;
/// Longest reply subject that is tracked. Servers generate 28 bytes.
const REPLY_BYTES_MAX: usize = 128;

/// Arrival times by reply subject. These subjects are random, so accounts can share the table.
#[derive(Debug, Default)]
pub(in crate::bus) struct Responders(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    arrivals: HashMap<Arc<[u8]>, Instant>,
    order: VecDeque<Arc<[u8]>>,
}

impl Responders {
    /// Records that a measured request has arrived from a peer.
    #[cold]
    pub(in crate::bus) fn arrived(&self, reply: &[u8]) {
        if reply.len() > REPLY_BYTES_MAX {
            return;
        }
        let reply: Arc<[u8]> = reply.into();
        let mut state = self.0.lock();
        if state.order.len() >= RECENT_MAX
            && let Some(oldest) = state.order.pop_front()
        {
            state.arrivals.remove(&oldest);
        }
        state.arrivals.insert(Arc::clone(&reply), clock::now());
        state.order.push_back(reply);
    }

    /// The half for the requester's server, if this is the first response to a recorded request.
    pub(in crate::bus) fn answered(
        &self,
        bus: &Bus,
        account: &Account,
        reply: &[u8],
        origin: Origin<'_>,
    ) -> Option<Report> {
        let total = self.0.lock().arrivals.remove(reply)?.elapsed();
        let responder = details(bus, origin)?;
        let service = total.saturating_sub(responder.rtt);
        let (start, responder) = (time_ago(total), Some(responder));
        let metric = Metric { status: OK, responder, start, service, total, ..Metric::default() };
        let half = RemoteHalf { account: account.name().to_owned(), reply: text(reply), metric };
        let subject = [REMOTE_PREFIX.as_bytes(), subject::tokens(reply).nth_back(1)?].concat();
        Some(Report::new(bus.accounts.system()?, &subject, &half))
    }
}
