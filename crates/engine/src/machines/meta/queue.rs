//! The changes that wait for the meta leader's decision.
//!
//! They are decided in order of arrival. Under lasting overload that order would answer every client after its
//! timeout. Once the oldest change is late, recent ones therefore go first, and late ones use the capacity that is
//! left. A burst is never cut short, and the changes of one stream always keep their order.
//!
//! A full queue refuses the oldest change, or the newest if none is late.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::catalogue::Asset;
use crate::runtime::input::{Change, Respond};

/// Changes that may wait.
const QUEUE_MAX: usize = 10_000;
/// A change that has waited this long may have lost its client, and can be overtaken.
const LATE: Duration = Duration::from_secs(2);
/// Changes that have waited less overtake it. A burst that arrives within `LATE - RECENT` keeps its order.
const RECENT: Duration = Duration::from_secs(1);

pub(super) type Queued = (Box<Change>, Respond<Option<Arc<Asset>>>);
/// An account and a stream name.
pub(super) type StreamKey = (Arc<str>, String);
/// The time of arrival, and a serial number.
type Ticket = (Duration, u64);

#[derive(Default)]
pub(super) struct ChangeQueue {
    changes: BTreeMap<Ticket, Queued>,
    by_stream: BTreeMap<StreamKey, VecDeque<Ticket>>,
    /// The changes that no earlier change of their stream precedes.
    heads: BTreeSet<Ticket>,
    /// Account purges, which concern many streams. They never overtake, and are never overtaken.
    purges: BTreeSet<Ticket>,
    arrivals: u64,
}

pub(super) fn stream_of(change: &Change) -> Option<StreamKey> {
    let Change::Stream { account, name, .. } = change else { return None };
    Some((Arc::clone(&account.name), name.clone()))
}

impl ChangeQueue {
    /// Adds a change. A full queue returns one to refuse: the oldest if that is late, or else the new one.
    pub(super) fn push(&mut self, queued: Queued, now: Duration) -> Option<Queued> {
        let mut refused = None;
        if self.changes.len() >= QUEUE_MAX {
            let Some(oldest) = self.oldest().filter(|(since, _)| *since + LATE <= now) else {
                return Some(queued);
            };
            refused = self.remove(oldest);
        }
        self.arrivals += 1;
        let ticket = (now, self.arrivals);
        let is_head = stream_of(&queued.0).is_none_or(|stream| {
            let tickets = self.by_stream.entry(stream).or_default();
            tickets.push_back(ticket);
            tickets.len() == 1
        });
        if is_head {
            self.heads.insert(ticket);
        }
        if matches!(*queued.0, Change::PurgeAccount(_)) {
            self.purges.insert(ticket);
        }
        self.changes.insert(ticket, queued);
        refused
    }

    /// Takes the change that is next, unless it has to wait because it `is_blocked`.
    pub(super) fn pop(&mut self, now: Duration, is_blocked: impl Fn(&Change) -> bool) -> Option<Queued> {
        let oldest = self.oldest()?;
        let is_free = |ticket: &Ticket| !is_blocked(&self.changes[ticket].0);
        let recent = (oldest.0 + LATE <= now).then(|| {
            let heads = self.heads.range((now - RECENT, 0)..).copied();
            heads.take_while(|own| self.purges.first().is_none_or(|purge| own < purge)).find(is_free)
        });
        let next = recent.flatten().or_else(|| Some(oldest).filter(is_free))?;
        self.remove(next)
    }

    fn oldest(&self) -> Option<Ticket> {
        self.heads.first().copied()
    }

    fn remove(&mut self, head: Ticket) -> Option<Queued> {
        let queued = self.changes.remove(&head)?;
        self.heads.remove(&head);
        self.purges.remove(&head);
        if let Some(stream) = stream_of(&queued.0)
            && let Some(tickets) = self.by_stream.get_mut(&stream)
        {
            tickets.pop_front();
            self.heads.extend(tickets.front());
            if tickets.is_empty() {
                self.by_stream.remove(&stream);
            }
        }
        Some(queued)
    }
}
