//! Measurements on the requester's server. Each ends with exactly one report.

use std::time::{Duration, Instant};

use api::event::ClientInfo;
use hashbrown::HashMap;
use parking_lot::Mutex;

use super::metric::{Failure, Measurement, RemoteHalf, Report};
use crate::base::clock;
use crate::bus::requester::details;
use crate::bus::{Account, Bus, Origin};

/// Open measurements per exporting account. Further requests are not sampled.
const OPEN_MAX: usize = 8192;
/// Time for which a routed response waits for the peer's half. Then it is reported without a responder.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(2);

/// Open measurements by exporting account and reply subject.
#[derive(Debug, Default)]
pub(in crate::bus) struct Requests(Mutex<State>);

type ByReply = HashMap<Box<[u8]>, Box<Open>>;

#[derive(Debug, Default)]
struct State {
    accounts: HashMap<Box<str>, ByReply>,
    is_sweeping: bool,
}

#[derive(Debug)]
struct Open {
    measurement: Measurement,
    /// The importer's interest generation at which the requester was last known to be subscribed. `None` if it
    /// never was.
    subscribed_at: Option<u64>,
    /// The time until a routed response arrived.
    elapsed: Option<Duration>,
    /// The service time and responder that a peer reported.
    remote: Option<(Duration, Option<ClientInfo>)>,
}

impl Requests {
    /// Returns false at the limit. Calls `start_sweeper` if none is running.
    pub(super) fn insert(
        &self,
        reply: &[u8],
        measurement: Measurement,
        start_sweeper: impl FnOnce(),
    ) -> bool {
        let interest = &measurement.importer.interest;
        let generation = interest.generation();
        let subscribed_at = interest.has_interest(&measurement.reply).then_some(generation);
        let mut state = self.0.lock();
        let open = state.accounts.entry(measurement.exporter.name().into()).or_default();
        if open.len() >= OPEN_MAX {
            return false;
        }
        open.insert(reply.into(), Box::new(Open { measurement, subscribed_at, elapsed: None, remote: None }));
        if !std::mem::replace(&mut state.is_sweeping, true) {
            start_sweeper();
        }
        true
    }

    /// Ends the measurement of a request that had no receiver.
    pub(in crate::bus) fn undelivered(&self, bus: &Bus, exporter: &Account, reply: &[u8]) -> Option<Report> {
        let open = self.0.lock().accounts.get_mut(exporter.name())?.remove(reply)?;
        Some(open.measurement.failed(bus, Failure::NoResponder))
    }

    /// Records a response. Call it before the delivery, which may end the requester's subscription.
    pub(in crate::bus) fn answered(
        &self,
        bus: &Bus,
        exporter: &Account,
        reply: &[u8],
        origin: Origin<'_>,
    ) -> Option<Report> {
        let responder = details(bus, origin);
        let mut state = self.0.lock();
        let table = state.accounts.get_mut(exporter.name())?;
        let open = table.get_mut(reply).filter(|open| open.elapsed.is_none())?;
        let elapsed = open.measurement.started.elapsed();
        let failure = open.failure(clock::now());
        if failure.is_none()
            && open.remote.is_none()
            && matches!(origin, Origin::Route(_) | Origin::Gateway(_))
        {
            open.elapsed = Some(elapsed);
            return None;
        }
        let Open { measurement, remote, .. } = *table.remove(reply)?;
        drop(state);
        let (service, responder) = match (responder, remote) {
            (Some(local), _) => (elapsed.saturating_sub(local.rtt), Some(local)),
            (None, Some(remote)) => remote,
            (None, None) => (elapsed, None),
        };
        Some(match failure {
            Some(failure) => measurement.failed(bus, failure),
            None => measurement.answered(bus, elapsed, service, responder),
        })
    }

    /// Adds a peer's half, which may arrive before or after the response.
    pub(super) fn add_remote(&self, bus: &Bus, half: RemoteHalf) -> Option<Report> {
        let (service, responder) = (half.metric.service, half.metric.responder);
        let mut state = self.0.lock();
        let table = state.accounts.get_mut(half.account.as_str())?;
        let open = table.get_mut(half.reply.as_bytes())?;
        let Some(elapsed) = open.elapsed else {
            open.remote.get_or_insert((service, responder));
            return None;
        };
        let open = table.remove(half.reply.as_bytes())?;
        drop(state);
        Some(open.measurement.answered(bus, elapsed, service, responder))
    }

    /// Ends the measurements that have failed or waited too long for a peer. Also returns whether any remain; if
    /// none does, the sweeper must stop.
    pub(super) fn sweep(&self, bus: &Bus, now: Instant) -> (Vec<Report>, bool) {
        let mut ended = Vec::new();
        let mut state = self.0.lock();
        state.accounts.retain(|_, table| {
            ended.extend(table.extract_if(|_, open| match open.elapsed {
                Some(elapsed) => now > open.measurement.started + elapsed + REMOTE_TIMEOUT,
                None => open.failure(now).is_some(),
            }));
            !table.is_empty()
        });
        state.is_sweeping = !state.accounts.is_empty();
        let is_sweeping = state.is_sweeping;
        drop(state);
        let report = |(reply, mut open): (Box<[u8]>, Box<Open>)| {
            open.measurement.exporter.responses.forget(&reply);
            match open.elapsed {
                Some(elapsed) => open.measurement.answered(bus, elapsed, elapsed, None),
                None => {
                    let failure = open.failure(now).unwrap_or(Failure::RequesterGone);
                    open.measurement.failed(bus, failure)
                }
            }
        };
        (ended.into_iter().map(report).collect(), is_sweeping)
    }
}

impl Open {
    fn failure(&mut self, now: Instant) -> Option<Failure> {
        let Measurement { importer, reply, started, threshold, .. } = &self.measurement;
        let generation = importer.interest.generation();
        if self.subscribed_at.is_some_and(|known| known != generation) {
            if !importer.interest.has_interest(reply) {
                return Some(Failure::RequesterGone);
            }
            self.subscribed_at = Some(generation);
        }
        (now.saturating_duration_since(*started) > *threshold).then_some(Failure::Timeout)
    }
}
