//! Keeps the catalogue's record of a stream's durable consumers current, while this replica leads.
//!
//! One report is on its way at a time, and names only the consumers that have changed. All are compared with the record
//! at the start of a term, and if another leader's report arrives late.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jetstream::stream::Durable;
use store::Timestamp;

use crate::base::host::Lane;
use crate::catalogue::{Durables, DurablesChange};
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::local::Local;
use crate::peer::frame::{Body, MetaFrame};
use crate::runtime::frames;

/// The shortest time between two reports, so that a series of creations shares the syncs of the meta group.
const PAUSE: Duration = Duration::from_millis(50);
/// The time after which a report counts as lost.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A report ends at this size, because it shares its connection with heartbeats.
const REPORT_BYTES_MAX: usize = 128 << 10;

#[derive(Default)]
pub(crate) struct DurableReports {
    /// The version of the record that this term has last seen.
    version: Option<u64>,
    /// The consumers that may differ from the record.
    changed: BTreeSet<Arc<str>>,
    /// The monotonic time of the last report.
    sent_at: Option<Duration>,
    /// The record has not changed since that report.
    is_unconfirmed: bool,
    /// Delays a shutdown while there are changes.
    shutdown_guard: Option<Arc<()>>,
}

impl DurableReports {
    /// A consumer was created, updated or deleted.
    pub(crate) fn consumer_changed(&mut self, local: &mut Local, cx: &mut Context, name: &str) {
        if self.version.is_some() && (self.is_unconfirmed || difference(local, name).is_some()) {
            self.changed.insert(name.into());
            local.touch(cx);
        }
    }

    /// Sends a report if one is due. Returns when to call again.
    #[inline]
    pub(crate) fn advance(&mut self, local: &Local, cx: &mut Context) -> Option<Timestamp> {
        let version = Durables::version_of(local.asset.durables.as_deref());
        if self.version != Some(version) {
            self.follow_record(local, cx, version);
        }
        let due = if self.changed.is_empty() { None } else { self.report(local, cx, version) };
        self.shutdown_guard = due.map(|_| Arc::clone(&cx.shared.counters.unreported_durables));
        due
    }

    fn follow_record(&mut self, local: &Local, cx: &Context, version: u64) {
        if !local.is_serving() || !Durables::are_needed(&local.asset.config, cx.shared.config.clustered) {
            return;
        }
        let is_own = std::mem::take(&mut self.is_unconfirmed) && self.version == version.checked_sub(1);
        self.version = Some(version);
        if !is_own {
            let recorded = local.asset.durables.iter().flat_map(|own| own.by_name.keys().map(|name| &**name));
            let names = local.stream.consumers().map(|consumer| consumer.name()).chain(recorded);
            self.changed = names.filter(|name| difference(local, name).is_some()).map(Arc::from).collect();
        }
    }

    fn report(&mut self, local: &Local, cx: &mut Context, version: u64) -> Option<Timestamp> {
        let wait = if self.is_unconfirmed { RETRY_AFTER } else { PAUSE };
        let left = self.sent_at.map_or(Duration::ZERO, |sent| (sent + wait).saturating_sub(cx.now.monotonic));
        if !left.is_zero() {
            return Some(cx.now.wall.saturating_add(left));
        }
        let consumers = self.next_changes(local);
        // Even an empty report keeps an unconfirmed one from taking effect later.
        if consumers.is_empty() && !self.is_unconfirmed {
            return None;
        }
        (self.sent_at, self.is_unconfirmed) = (Some(cx.now.monotonic), true);
        if let Some(leader) = cx.shared.cluster.load().meta_leader {
            let change = DurablesChange { group: local.group, version, consumers };
            let frame = Body::Meta(MetaFrame::Durables(local.descriptor.replica, change));
            frames::send(&cx.shared, &mut *cx.outgoing, leader, Lane::Control, frame, b"");
        }
        Some(cx.now.wall.saturating_add(RETRY_AFTER))
    }

    /// The differences that fit into one report. Forgets the consumers that have none, unless an unconfirmed report may
    /// yet change their record.
    fn next_changes(&mut self, local: &Local) -> Vec<(Arc<str>, Option<Durable>)> {
        let (mut changes, mut equal, mut bytes) = (Vec::new(), Vec::new(), 0);
        for name in &self.changed {
            let Some(durable) = difference(local, name) else {
                equal.extend((!self.is_unconfirmed).then(|| Arc::clone(name)));
                continue;
            };
            bytes += name.len() + serde_json::to_vec(&durable).map_or(0, |json| json.len());
            changes.push((Arc::clone(name), durable));
            if bytes >= REPORT_BYTES_MAX {
                break;
            }
        }
        equal.iter().for_each(|name| _ = self.changed.remove(name));
        changes
    }
}

/// What the record should have under this name, if it has something else. A lost durable stays in it until it is restored.
fn difference(local: &Local, name: &str) -> Option<Option<Durable>> {
    let recorded = local.asset.durables.as_ref().and_then(|record| record.by_name.get(name));
    let actual = local.stream.view().durable(name);
    (recorded != actual.as_ref() && !recorded.is_some_and(|own| local.stream.view().has_lost(own)))
        .then_some(actual)
}
