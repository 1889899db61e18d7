//! How far a source has read its origin, and which delivery it expects next.

use api::jetstream::stream::StreamSource;
use store::Timestamp;

use super::context::Context;
use super::delivery::Delivery;
use super::lineage::Lineage;
use super::mark::{Baseline, EarlierOrigins, Position};
use super::message::Kind;
use super::origin::Start;
use crate::clock::api_time;

/// How a delivery relates to those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Next,
    /// It was accepted before, or comes from a consumer that was replaced.
    Stale,
    /// Deliveries were lost on the way, or the origin has forgotten some.
    Gap,
}

/// The read position of a source. It runs ahead of the committed [`Position`].
#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// Name of the consumer that delivers; empty if there is none.
    pub(super) consumer: Box<str>,
    /// Sequence in the origin of the last accepted message.
    pub(super) sequence: u64,
    /// Consumer sequence of the last delivery.
    pub(super) delivered: u64,
    /// Sequence in the origin of that delivery. It is below `sequence` while the consumer repeats messages.
    pub(super) delivered_sequence: u64,
    /// Messages that the origin has yet to deliver.
    pub(super) lag: u64,
    /// Tells the origin from earlier streams of its name; empty if unknown.
    identity: Box<str>,
    /// The origin was recreated, and no consumer exists on the new stream yet.
    is_recreated: bool,
    earlier: EarlierOrigins,
    /// Where the source has continued after it last left an origin.
    resumed_at: u64,
    baseline: Baseline,
}

impl Cursor {
    pub(super) fn new(Position { sequence, identity, earlier }: Position, baseline: Baseline) -> Self {
        Self { sequence, identity, earlier, baseline, ..Self::default() }
    }

    pub(super) fn identity(&self) -> &str {
        &self.identity
    }

    /// A committed position, as a sequence of the current origin.
    pub(super) fn translate(&self, position: &Position) -> u64 {
        let is_current =
            !self.is_recreated && (position.identity.is_empty() || position.identity == self.identity);
        if is_current { position.sequence } else { self.resumed_at }
    }

    /// Records the history in which the origin has created the consumer. `followed` is the committed one.
    pub(super) fn identify(&mut self, origin: Option<&Lineage>, followed: Option<&Lineage>) {
        let identity = origin.map_or("", Lineage::identity);
        if self.is_recreated
            || !identity.is_empty() && !self.identity.is_empty() && *self.identity != *identity
        {
            self.leave_origin(origin, followed);
        }
        (self.identity, self.is_recreated) = (identity.into(), false);
    }

    /// The origin has refused the known identity.
    pub(super) fn replace_origin(&mut self, origin: Option<&Lineage>, followed: Option<&Lineage>) {
        self.leave_origin(origin, followed);
        (self.delivered, self.is_recreated) = (0, self.sequence == 0);
        if !self.is_recreated {
            self.identity = origin.map_or("", Lineage::identity).into();
        }
    }

    /// Moves behind the messages that the new origin has in common with those read so far.
    fn leave_origin(&mut self, origin: Option<&Lineage>, followed: Option<&Lineage>) {
        let identity = std::mem::take(&mut self.identity);
        if self.sequence > 0 {
            self.earlier.add(identity, self.sequence);
        }
        let shared = self.earlier.0.iter().filter_map(|(identity, last)| {
            match followed.filter(|own| *own.identity() == **identity) {
                Some(followed) => origin?.shared_with(followed, *last),
                None => origin?.shared_with_identity(identity, *last),
            }
        });
        self.sequence = shared.max().unwrap_or(0);
        self.resumed_at = self.sequence;
    }

    /// Moves past a delivery if it is the next one.
    pub(super) fn advance(&mut self, delivery: &Delivery<'_>) -> Order {
        if delivery.consumer != self.consumer.as_bytes() || delivery.deliveries > 1 {
            return Order::Stale;
        }
        let is_next = delivery.number == self.delivered + 1;
        self.lag = delivery.pending.saturating_sub(1);
        if delivery.stream <= self.sequence {
            if is_next {
                (self.delivered, self.delivered_sequence) = (delivery.number, delivery.stream);
            }
            return Order::Stale;
        }
        if !is_next {
            return Order::Gap;
        }
        (self.delivered, self.delivered_sequence) = (delivery.number, delivery.stream);
        self.sequence = delivery.stream;
        Order::Next
    }

    /// Whether a removed source of the same origin has copied this message.
    #[inline]
    pub(super) fn was_copied(&self, delivery: &Delivery<'_>, subject: &[u8]) -> bool {
        self.baseline.copied.contains(delivery, subject, &self.identity)
    }

    /// Where a new consumer starts.
    pub(super) fn start(&self, ctx: &Context<'_>, kind: Kind, config: &StreamSource) -> Start {
        let wanted = config.opt_start_time;
        if kind == Kind::Mirror {
            let is_new = ctx.last_sequence == 0 && ctx.state.messages == 0;
            return match (is_new, config.opt_start_seq, wanted) {
                (false, ..) => Start::Sequence(ctx.last_sequence + 1),
                (true, sequence @ 1.., _) => Start::Sequence(sequence),
                (true, 0, Some(time)) => Start::Time(time),
                (true, 0, None) => Start::First,
            };
        }
        if self.sequence > 0 {
            return Start::Sequence(self.sequence + 1);
        }
        if config.opt_start_seq > 0 {
            return Start::Sequence(config.opt_start_seq);
        }
        // A stream that has removed messages is assumed to have had everything older than its last one.
        let last = self.baseline.last.map(|time| api_time(Timestamp(time)));
        match (wanted, last) {
            (Some(time), Some(last)) if time < last => Start::Time(last),
            (Some(time), _) => Start::Time(time),
            (None, Some(last)) if self.baseline.had_removed && !self.is_recreated => Start::Time(last),
            (None, _) => Start::First,
        }
    }
}
