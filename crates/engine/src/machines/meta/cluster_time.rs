//! Exchanges clock readings in heartbeats, sets the engine's clock to the agreed time, and reports skew.
//!
//! A server uses its system clock while that is within a second of the agreed time. After the clocks step
//! back, a stream's own time is ahead. A new leader gives up a lead of over a day only in a mirror, if it
//! exceeds 20 years, or if it would expire messages that another clock has dated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use store::Timestamp;
use store::state_file::Kind;

use super::clock_agreement::{Agreement, Bounds, Poll, Reading};
use super::context::Context;
use super::member::Member;
use super::peers::{Peer, Peers};
use super::super_cluster::Links;
use crate::base::clock::{SKEW_MAX, nanos, offset_of};
use crate::base::host::Now;
use crate::peer::frame::ClockReport;
use crate::runtime::input::ShardInput;
use crate::runtime::shared::Shared;

/// A recent agreed time. It exposes a clock that is behind at the next start.
const FILE: Kind<'static> = Kind { magic: *b"MYELNCLK", version: 1, name: "clock" };
/// The file is rewritten once it is this far from the agreed time.
const SAVE_AFTER: Duration = Duration::from_secs(60);
/// A system clock that is further than this after the time in the file may be wrong.
const DOWNTIME_MAX: Duration = Duration::from_secs(60 * 60);
/// After a start, streams wait this long for other servers to confirm or correct such a clock.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(60);

pub(super) struct ClusterTime {
    agreement: Agreement,
    /// The time in the file.
    saved: Option<Timestamp>,
    /// Nanoseconds that the system clock is ahead of the cluster's time.
    skew: i64,
    /// The monotonic time of the start.
    started: Duration,
}

impl ClusterTime {
    pub(super) fn load(shared: &Shared) -> Self {
        // The file only breaks ties, so an unreadable one counts as missing.
        let read =
            || shared.storage.read_state(&FILE).inspect_err(|error| tracing::warn!("JetStream: {error}"));
        let bytes = shared.config.clustered.then(read).and_then(Result::ok).flatten();
        let saved = bytes.and_then(|bytes| Some(Timestamp(i64::from_le_bytes(bytes.try_into().ok()?))));
        Self { agreement: Agreement::Alone, saved, skew: 0, started: shared.host.now().monotonic }
    }

    /// The clock part of a heartbeat. `system` is a reading of the system clocks.
    pub(super) fn report(&self, system: Now) -> ClockReport {
        let monotonic = nanos(system.monotonic);
        ClockReport { monotonic, system: system.wall.0, agreed: self.agreed_at(system).map(|time| time.0) }
    }

    fn agreed_at(&self, system: Now) -> Option<Timestamp> {
        let Agreement::Agreed(offset) = self.agreement else { return None };
        Some(Timestamp(offset).saturating_add(system.monotonic))
    }

    /// Whether streams have to wait, because no majority has confirmed the time, and it is far from the last one
    /// that was confirmed.
    fn is_doubtful(&self, now: Now) -> bool {
        let is_far = |saved: Timestamp| now.wall < saved || now.wall.saturating_since(saved) > DOWNTIME_MAX;
        matches!(self.agreement, Agreement::Provisional { .. })
            && self.saved.is_some_and(is_far)
            && now.monotonic < self.started + CONFIRMATION_WAIT
    }

    /// In whole milliseconds, which hides the time between the readings of the two clocks.
    pub(super) fn skew_seconds(&self) -> f64 {
        (self.skew / 1_000_000) as f64 / 1e3
    }

    pub(super) fn warning(&self) -> Option<String> {
        let direction = if self.skew > 0 { "ahead of" } else { "behind" };
        (self.skew.unsigned_abs() > SKEW_MAX).then(|| {
            format!(
                "the system clock is {:.1}s {direction} the cluster's time, which streams use instead; \
                 synchronize the clocks of all servers, for example with NTP",
                self.skew_seconds().abs()
            )
        })
    }

    /// Moves the agreed time as the peers' latest readings require.
    pub(super) fn compare_clocks(&mut self, cx: &mut Context, member: &Member, peers: &Peers) {
        let links = Links::new(peers, &member.identity, &member.group.catalogue, cx.ticks);
        // Leafnodes cannot outvote their hub.
        let (is_extension, own) = (links.is_extension, member.identity.cluster);
        let counts = |peer: &&Peer| {
            (is_extension || !peer.hello.profile.is_extension)
                && (own == 0 || [0, own].contains(&peer.hello.cluster))
                && peer.hello.profile.name != cx.shared.config.server_name
        };
        // A server counts once, even while its previous process still looks connected.
        let heard = peers.heard().filter(counts);
        let by_name: BTreeMap<_, _> = heard.map(|peer| (&peer.hello.profile.name, peer)).collect();
        let servers = &member.group.catalogue.servers;
        let members = if is_extension { servers.active().count() } else { servers.electorate().len() };
        let readings = by_name.values().filter_map(|peer| reading_of(peer)).collect();
        self.update(cx, readings, members.max(by_name.len() + 1));
        cx.now.wall = cx.shared.now().wall;
    }

    fn update(&mut self, cx: &Context, peers: Vec<Reading>, servers: usize) {
        let (shared, system) = (&cx.shared, cx.shared.host.now());
        let own = offset_of(system);
        let floor = self.saved.map_or(i64::MIN, |wall| offset_of(Now { wall, ..system }));
        let (before, had_warning) = (self.agreement, self.warning().is_some());
        self.agreement = before.next(&Poll { own, peers, servers, floor });
        cx.cluster.clock().set_offset(self.agreement.offset());
        if self.agreement != Agreement::Alone {
            cx.cluster.clock().discard_lead(system);
        }
        let is_doubtful = self.is_doubtful(shared.now());
        if cx.cluster.set_time_doubtful(is_doubtful) {
            shared.mailboxes.post_to_shards(|| ShardInput::ServingChanged);
        }
        self.skew = self.agreement.offset().map_or(0, |offset| own.saturating_sub(offset));
        match (had_warning, self.warning()) {
            (false, Some(warning)) => tracing::warn!("JetStream: {warning}"),
            (true, None) => {
                tracing::info!("JetStream: the system clock agrees with the cluster's time again")
            }
            _ => {}
        }
        if let Some(time) = self.agreed_at(system) {
            self.save(shared, time);
        }
    }

    fn save(&mut self, shared: &Arc<Shared>, time: Timestamp) {
        if self.saved.is_some_and(|saved| Duration::from_nanos(saved.0.abs_diff(time.0)) < SAVE_AFTER) {
            return;
        }
        self.saved = Some(time);
        let storage = Arc::clone(&shared.storage);
        shared.host.spawn(Box::new(move || {
            if let Err(error) = storage.write_state(&FILE, &time.0.to_le_bytes()) {
                tracing::debug!("JetStream: {error}");
            }
        }));
    }
}

/// A time that the peer's monotonic clock has certainly reached when this server's shows `now`.
pub(super) fn monotonic_of(peer: &Peer, now: Duration) -> Option<i64> {
    Some(peer.hello.clock?.monotonic.saturating_add(nanos(now.saturating_sub(peer.greeted_at))))
}

/// The peer read its clocks between the time in its echo and the arrival of its heartbeat.
fn reading_of(peer: &Peer) -> Option<Reading> {
    let (clock, sent) = (peer.hello.clock?, peer.hello.echo.as_ref()?.monotonic?);
    let bounds = |time: i64| {
        let earliest = time.saturating_sub(nanos(peer.greeted_at));
        Bounds { earliest, latest: time.saturating_sub(sent).max(earliest) }
    };
    Some(Reading { system: bounds(clock.system), agreed: clock.agreed.map(bounds) })
}
