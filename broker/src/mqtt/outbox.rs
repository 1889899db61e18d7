//! The outgoing QoS 1 and 2 exchanges of a session, as a sans-IO state machine.
//!
//! QoS 2 survives the loss of a server because the driver stores [`Outbox::exchanges`] before it performs the
//! actions of a change:
//!
//! - Before PUBLISH, the message's packet identifier is stored, so it is repeated under the same one.
//! - Before PUBREL, the release is stored, so the message is never published again.
//! - An exchange is forgotten only after PUBCOMP and after its consumer has confirmed the acknowledgement.
//!
//! A restored or recreated stream uses sequences again. Only its later timestamp tells such a message from a redelivery.
//!
//! QoS 1 messages get new identifiers after a crash of their server, or if the client reconnects to another
//! server before the old connection has ended.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use protocol::mqtt::encode::Flags;
use protocol::mqtt::{Ack, Qos};

use super::message::Owned;
use super::record::{Exchange, Unacknowledged};
use super::store::ack_subject;

/// The most QoS 1 identifiers that a record keeps. Later messages get new ones.
const UNACKNOWLEDGED_MAX: usize = 4096;

/// A message of a consumer.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Source {
    pub(super) consumer: Arc<str>,
    pub(super) sequence: u64,
}

/// A message and the subject that acknowledges it.
type Origin = (Source, Box<[u8]>);

/// A message for the client.
#[derive(Debug)]
pub(super) struct Outgoing {
    pub(super) message: Owned,
    /// The outbox sets the packet identifier.
    pub(super) flags: Flags,
    /// `None` for a retained message.
    pub(super) origin: Option<Origin>,
    /// Its timestamp in the stream, in Unix nanoseconds; zero without an origin.
    pub(super) time: u64,
}

impl Outgoing {
    /// Its approximate size in memory.
    pub(super) fn size(&self) -> usize {
        size_of::<Self>() + self.message.size() + self.origin.as_ref().map_or(0, |(_, ack)| ack.len())
    }
}

/// Work for the driver, in order.
#[derive(Debug)]
pub(super) enum Action {
    /// Send PUBLISH.
    Publish(Flags, Owned),
    /// Send PUBREL.
    Release(u16),
    /// Acknowledge a message on this subject.
    Acknowledge(Box<[u8]>),
    /// The same, and report the consumer's confirmation to [`Outbox::confirmed`].
    Confirm(Source, Box<[u8]>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Published by an earlier connection or for an ended subscription. It keeps its identifier until the consumer
    /// delivers it again or the client answers.
    Parked,
    /// Waits for PUBACK or PUBREC.
    Published,
    /// Waits for PUBCOMP.
    Released,
    /// Waits for the consumer's confirmation.
    Completed,
}

impl Stage {
    /// Only exchanges that wait for the client fill the window. The others may need a delivery, which a full
    /// queue would hold up.
    const fn is_open(self) -> bool {
        matches!(self, Self::Published | Self::Released)
    }
}

#[derive(Debug)]
struct InFlight {
    qos: Qos,
    stage: Stage,
    /// Its place in the order of sending.
    number: u64,
    /// `None` once the consumer has nothing more to do with it.
    origin: Option<Origin>,
    /// When its PUBREL was last sent.
    released_at: Option<Instant>,
}

/// A consumer's message that is queued or in flight.
#[derive(Debug, Clone, Copy)]
struct Known {
    /// The packet identifier; `None` while it is queued.
    id: Option<u16>,
    /// Its timestamp is no later than this; `None` if an earlier connection has not recorded it.
    time: Option<u64>,
}

/// The messages that are queued for the client or in flight.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    queue: VecDeque<Outgoing>,
    queued_bytes: usize,
    in_flight: HashMap<u16, InFlight>,
    known: HashMap<Source, Known>,
    open: usize,
    started: u64,
    last_id: u16,
    actions: Vec<Action>,
    must_save: bool,
    /// No PUBREL is due again before this time.
    repeat_at: Option<Instant>,
}

impl Outbox {
    /// Resumes the exchanges of an earlier connection. `is_pending` says whether a consumer will deliver a
    /// message again, and `newest` is from [`Self::newest_exchange`].
    pub(super) fn recover(
        exchanges: Vec<Exchange>,
        newest: Option<u64>,
        is_pending: impl Fn(&Source) -> bool,
    ) -> Self {
        let mut outbox = Self::default();
        for Exchange(id, is_released, source) in exchanges {
            if id == 0 || outbox.in_flight.contains_key(&id) {
                continue;
            }
            let source = source.map(|(consumer, sequence)| Source { consumer: consumer.into(), sequence });
            let origin = source.filter(&is_pending).map(|source| {
                let ack = ack_subject(&source.consumer, source.sequence).into_bytes().into();
                (source, ack)
            });
            // A message that cannot be repeated is released, which frees the identifier in the client too.
            let must_release = is_released || origin.is_none();
            outbox.insert(id, Qos::ExactlyOnce, Stage::Parked, origin, newest);
            if must_release {
                outbox.acknowledge(Ack::Received, id);
            }
        }
        outbox
    }

    /// Reserves the identifiers under which an earlier connection has sent QoS 1 messages, as MQTT 3.1.1 requires in
    /// section 4.4.
    pub(super) fn park(&mut self, unacknowledged: Unacknowledged, is_pending: impl Fn(&Source) -> bool) {
        for (consumer, messages) in unacknowledged {
            let consumer: Arc<str> = consumer.into();
            for (id, sequence) in messages {
                let source = Source { consumer: Arc::clone(&consumer), sequence };
                if id != 0
                    && !self.in_flight.contains_key(&id)
                    && !self.contains(&source)
                    && is_pending(&source)
                {
                    let ack = ack_subject(&consumer, sequence).into_bytes().into();
                    self.insert(id, Qos::AtLeastOnce, Stage::Parked, Some((source, ack)), None);
                }
            }
        }
    }

    /// The sequences of a consumer's messages that an earlier connection has sent.
    pub(super) fn parked(&self, consumer: &str) -> impl Iterator<Item = u64> {
        let parked = self.in_flight.values().filter(|sent| sent.stage == Stage::Parked);
        let sources = parked.filter_map(|sent| Some(&sent.origin.as_ref()?.0));
        sources.filter(move |source| *source.consumer == *consumer).map(|source| source.sequence)
    }

    /// The QoS 1 messages in flight, to store when the connection ends.
    pub(super) fn unacknowledged(&self) -> Unacknowledged {
        let mut all: Vec<_> =
            self.in_flight.iter().filter(|(_, sent)| sent.qos == Qos::AtLeastOnce).collect();
        all.sort_unstable_by_key(|(_, sent)| sent.number);
        let mut stored = Unacknowledged::new();
        let sources = all.into_iter().filter_map(|(id, sent)| Some((*id, &sent.origin.as_ref()?.0)));
        for (id, source) in sources.take(UNACKNOWLEDGED_MAX) {
            stored.entry(source.consumer.to_string()).or_default().push((id, source.sequence));
        }
        stored
    }

    /// Continues after this identifier. A client may remember those of an earlier connection that the record
    /// lacks, for example after a migration, so a resumed session starts at a random one.
    pub(super) const fn skip_to(&mut self, id: u16) {
        self.last_id = id;
    }

    /// The QoS 2 exchanges to store.
    pub(super) fn exchanges(&self) -> Vec<Exchange> {
        let mut all: Vec<_> =
            self.in_flight.iter().filter(|(_, sent)| sent.qos == Qos::ExactlyOnce).collect();
        all.sort_unstable_by_key(|(_, sent)| sent.number);
        let exchange = |(id, sent): (&u16, &InFlight)| {
            let source =
                sent.origin.as_ref().map(|(source, _)| (source.consumer.to_string(), source.sequence));
            Exchange(*id, matches!(sent.stage, Stage::Released | Stage::Completed), source)
        };
        all.into_iter().map(exchange).collect()
    }

    /// The latest timestamp among the messages of [`Self::exchanges`], if all are known.
    pub(super) fn newest_exchange(&self) -> Option<u64> {
        let exchanges = self.in_flight.values().filter(|sent| sent.qos == Qos::ExactlyOnce);
        let mut times = exchanges.filter_map(|sent| Some(self.known.get(&sent.origin.as_ref()?.0)?.time));
        times.try_fold(None, |newest, time| Some(newest.max(Some(time?))))?
    }

    /// Takes a consumer's delivery. A message that the client already has is repeated only if `may_repeat`.
    pub(super) fn offer(&mut self, outgoing: Outgoing, may_repeat: bool) {
        let Some((source, ack)) = &outgoing.origin else { return self.start(outgoing) };
        let known = self.known.get_mut(source);
        let is_reused = known.as_ref().and_then(|known| known.time).is_some_and(|time| time < outgoing.time);
        let Some(known) = known.filter(|_| !is_reused) else {
            if is_reused {
                self.disown(source);
            }
            self.known.insert(source.clone(), Known { id: None, time: Some(outgoing.time) });
            self.queued_bytes += outgoing.size();
            return self.queue.push_back(outgoing);
        };
        known.time = Some(outgoing.time);
        let Some((id, sent)) = known.id.and_then(|id| Some((id, self.in_flight.get(&id)?))) else { return };
        match sent.stage {
            Stage::Published if !may_repeat => {}
            Stage::Parked | Stage::Published => {
                let flags = Flags { qos: sent.qos, id, is_duplicate: true, ..outgoing.flags };
                self.actions.push(Action::Publish(flags, outgoing.message));
                self.set_stage(id, Stage::Published);
            }
            Stage::Released | Stage::Completed => {
                self.actions.push(Action::Confirm(source.clone(), ack.clone()))
            }
        }
    }

    /// Lets the client finish a message that its stream no longer has, without acknowledging the sequence's new message.
    #[cold]
    fn disown(&mut self, source: &Source) {
        self.confirmed(source);
        if self.known.remove(source).is_some() {
            let origin =
                self.queue.iter_mut().find_map(|queued| queued.origin.take_if(|(own, _)| own == source));
            self.queued_bytes -= origin.map_or(0, |(_, ack)| ack.len());
        }
    }

    /// The number of exchanges that may start.
    pub(super) fn room(&self, window: usize) -> usize {
        window.saturating_sub(self.open).min(usize::from(u16::MAX) - self.in_flight.len())
    }

    /// Whether another exchange may start.
    pub(super) fn has_room(&self, window: usize) -> bool {
        self.room(window) > 0
    }

    /// Starts queued exchanges while there is room, up to about `bytes_max`.
    pub(super) fn promote(&mut self, window: usize, bytes_max: usize) {
        let floor = self.queued_bytes.saturating_sub(bytes_max);
        while self.has_room(window) && self.queued_bytes > floor {
            let Some(outgoing) = self.queue.pop_front() else { break };
            self.queued_bytes -= outgoing.size();
            self.start(outgoing);
        }
    }

    /// Marks the messages that wait for room as duplicates. nats-server leaves them to a redelivery, so its clients
    /// get them with DUP.
    pub(super) fn mark_waiting(&mut self, window: usize) {
        if !self.has_room(window) {
            let unmarked = self.queue.iter_mut().rev().take_while(|outgoing| !outgoing.flags.is_duplicate);
            unmarked.for_each(|outgoing| outgoing.flags.is_duplicate = true);
        }
    }

    /// Sends a message ahead of the queue. There must be [room](Self::has_room).
    pub(super) fn start(&mut self, Outgoing { message, mut flags, origin, time }: Outgoing) {
        if flags.qos == Qos::AtMostOnce {
            self.actions.push(Action::Publish(flags, message));
            if let Some((source, ack)) = origin {
                self.known.remove(&source);
                self.actions.push(Action::Acknowledge(ack));
            }
            return;
        }
        flags.id = self.free_id();
        self.insert(flags.id, flags.qos, Stage::Published, origin, Some(time));
        self.must_save |= flags.qos == Qos::ExactlyOnce;
        self.actions.push(Action::Publish(flags, message));
    }

    /// Identifiers are used in turn, so that a client never sees one again right after it acknowledged it.
    fn free_id(&self) -> u16 {
        let mut candidates = (self.last_id..u16::MAX).chain(0..self.last_id).map(|before| before + 1);
        candidates
            .find(|id| !self.in_flight.contains_key(id))
            .unwrap_or_else(|| unreachable!("there is room"))
    }

    fn insert(&mut self, id: u16, qos: Qos, stage: Stage, origin: Option<Origin>, time: Option<u64>) {
        if let Some((source, _)) = &origin {
            self.known.insert(source.clone(), Known { id: Some(id), time });
        }
        (self.last_id, self.started) = (id, self.started + 1);
        self.open += usize::from(stage.is_open());
        self.in_flight.insert(id, InFlight { qos, stage, number: self.started, origin, released_at: None });
    }

    /// Handles PUBACK, PUBREC or PUBCOMP.
    pub(super) fn acknowledge(&mut self, ack: Ack, id: u16) {
        let sent = self.in_flight.get_mut(&id);
        match (ack, sent) {
            (Ack::Accepted, Some(sent)) if sent.qos == Qos::AtLeastOnce => {
                if let Some((source, ack)) = sent.origin.take() {
                    self.known.remove(&source);
                    self.actions.push(Action::Acknowledge(ack));
                }
                self.set_stage(id, Stage::Completed);
            }
            (
                Ack::Received,
                Some(InFlight {
                    qos: Qos::ExactlyOnce, stage: Stage::Parked | Stage::Published, origin, ..
                }),
            ) => {
                self.actions.extend(origin.clone().map(|(source, ack)| Action::Confirm(source, ack)));
                self.actions.push(Action::Release(id));
                self.must_save = true;
                self.set_stage(id, Stage::Released);
            }
            // The client must be able to finish an exchange that is over or unknown.
            (Ack::Received, _) => self.actions.push(Action::Release(id)),
            (Ack::Complete, Some(sent)) if sent.stage == Stage::Released => {
                self.set_stage(id, Stage::Completed)
            }
            _ => {}
        }
    }

    /// Ends an exchange whose PUBLISH was not sent, or was refused by the client. The message is not repeated.
    pub(super) fn discard(&mut self, id: u16) {
        match self.in_flight.get(&id) {
            Some(InFlight {
                qos: Qos::ExactlyOnce, stage: Stage::Parked | Stage::Published, origin, ..
            }) => {
                self.actions.extend(origin.clone().map(|(source, ack)| Action::Confirm(source, ack)));
                self.must_save = true;
                self.set_stage(id, Stage::Completed);
            }
            _ => self.acknowledge(Ack::Accepted, id),
        }
    }

    /// Removes the messages of some consumers when the connection ends. Returns the subjects that acknowledge them.
    pub(super) fn withdraw(&mut self, is_selected: impl Fn(&str) -> bool) -> Vec<Box<[u8]>> {
        let in_flight = self.in_flight.values().map(|sent| &sent.origin);
        let origins = in_flight.chain(self.queue.iter().map(|outgoing| &outgoing.origin)).flatten();
        let (mut consumers, mut acks) = (HashSet::new(), Vec::new());
        for (source, ack) in origins.filter(|(source, _)| is_selected(&source.consumer)) {
            consumers.insert(Arc::clone(&source.consumer));
            acks.push(ack.clone());
        }
        consumers.iter().for_each(|consumer| self.forget(consumer));
        acks
    }

    /// Removes the messages of some consumers that wait for room.
    pub(super) fn take_queued(&mut self, is_selected: impl Fn(&str) -> bool) -> VecDeque<Outgoing> {
        let is_taken =
            |own: &Outgoing| own.origin.as_ref().is_some_and(|(source, _)| is_selected(&source.consumer));
        let (taken, kept): (VecDeque<_>, _) = std::mem::take(&mut self.queue).into_iter().partition(is_taken);
        for (source, _) in taken.iter().filter_map(|own| own.origin.as_ref()) {
            self.known.remove(source);
        }
        self.queue = kept;
        self.queued_bytes = self.queue.iter().map(Outgoing::size).sum();
        taken
    }

    /// Removes the pending [`Action::Acknowledge`]s, which do not depend on the stored exchanges.
    pub(super) fn take_acknowledgements(&mut self) -> Vec<Action> {
        self.actions.extract_if(.., |action| matches!(action, Action::Acknowledge(_))).collect()
    }

    /// Records that PUBREL was sent, so that it is repeated after `ack_wait`.
    pub(super) fn note_release(&mut self, id: u16, now: Instant, ack_wait: Duration) {
        if let Some(sent) = self.in_flight.get_mut(&id).filter(|sent| sent.stage == Stage::Released) {
            sent.released_at = Some(now);
            self.repeat_at.get_or_insert(now + ack_wait);
        }
    }

    /// When to call [`Self::repeat_releases`].
    pub(super) const fn repeat_at(&self) -> Option<Instant> {
        self.repeat_at
    }

    /// Repeats the PUBREL packets that have waited `ack_wait` for PUBCOMP, if `may_repeat`.
    pub(super) fn repeat_releases(&mut self, now: Instant, ack_wait: Duration, may_repeat: bool) {
        if self.repeat_at.is_none_or(|at| now < at) {
            return;
        }
        let released = self.in_flight.iter().filter(|(_, sent)| sent.stage == Stage::Released);
        let released =
            released.filter_map(|(id, sent)| Some((sent.number, *id, sent.released_at? + ack_wait)));
        let (mut due, later): (Vec<_>, Vec<_>) = released.partition(|(_, _, at)| may_repeat && *at <= now);
        due.sort_unstable();
        self.actions.extend(due.into_iter().map(|(_, id, _)| Action::Release(id)));
        // A search visits every exchange, so packets that are due at about the same time share one.
        self.repeat_at = later.into_iter().map(|(_, _, at)| at.max(now + ack_wait / 8)).min();
    }

    /// The consumer will not deliver this message again.
    pub(super) fn confirmed(&mut self, source: &Source) {
        let Some(&Known { id: Some(id), .. }) = self.known.get(source) else { return };
        self.known.remove(source);
        let Some(sent) = self.in_flight.get_mut(&id) else { return };
        sent.origin = None;
        match sent.stage {
            Stage::Parked if sent.qos == Qos::ExactlyOnce => self.acknowledge(Ack::Received, id),
            stage => self.set_stage(id, stage),
        }
    }

    /// Whether this message is queued or in flight.
    pub(super) fn contains(&self, source: &Source) -> bool {
        self.known.contains_key(source)
    }

    /// Drops the messages of a deleted consumer and frees their part of the window. The client may still finish
    /// the QoS 2 exchanges that have begun.
    pub(super) fn forget(&mut self, consumer: &str) {
        let is_own =
            |origin: &Option<Origin>| origin.as_ref().is_some_and(|(own, _)| &*own.consumer == consumer);
        self.queue.retain(|outgoing| !is_own(&outgoing.origin));
        self.queued_bytes = self.queue.iter().map(Outgoing::size).sum();
        let own = self.in_flight.iter().filter(|(_, sent)| is_own(&sent.origin));
        let own: Vec<_> =
            own.filter_map(|(id, sent)| Some((*id, sent.qos, sent.origin.clone()?.0))).collect();
        for (id, qos, source) in own {
            self.confirmed(&source);
            if qos == Qos::AtLeastOnce {
                self.set_stage(id, Stage::Completed);
            } else if self.in_flight.get(&id).is_some_and(|sent| sent.stage == Stage::Published) {
                self.set_stage(id, Stage::Parked);
            }
        }
        self.known.retain(|source, _| &*source.consumer != consumer);
    }

    fn set_stage(&mut self, id: u16, stage: Stage) {
        let Some(sent) = self.in_flight.get_mut(&id) else { return };
        self.open = self.open + usize::from(stage.is_open()) - usize::from(sent.stage.is_open());
        sent.stage = stage;
        if stage == Stage::Completed && sent.origin.is_none() {
            self.in_flight.remove(&id);
        }
    }

    /// The pending actions, and whether the exchanges must be stored before them.
    pub(super) fn take_actions(&mut self) -> (Vec<Action>, bool) {
        (std::mem::take(&mut self.actions), std::mem::take(&mut self.must_save))
    }

    /// Bytes that wait for room.
    pub(super) const fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Whether nothing is queued, in flight or left to do.
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.in_flight.is_empty() && self.actions.is_empty()
    }

    /// Frees the memory of an idle outbox.
    pub(super) fn shrink(&mut self) {
        if self.is_idle() {
            *self = Self { last_id: self.last_id, ..Self::default() };
        }
    }
}

#[cfg(test)]
mod tests;
