//! The waiting pull requests of a consumer: which one gets the next message, and how they end.

use std::collections::VecDeque;
use std::time::Duration;

use api::jetstream::consumer::PriorityPolicy;
use bytes::Bytes;
use store::Timestamp;

use super::receiver::{Idle, Receiver};
use super::wire::{heartbeat, send_status};
use crate::consumer::context::Context;
use crate::consumer::state::progress::{Holder, Position};
use crate::requester::Requester;

/// The status that ends a `no_wait` request.
const NO_MESSAGES: &[u8] = b"NATS/1.0 404 No Messages\r\n\r\n";

/// The capacity that an empty queue keeps.
const CAPACITY_KEPT: usize = 8;
/// Up to this many waiting requests are swept for every request that finds the queue full.
const SWEPT_ALWAYS: usize = 512;
/// The pause between sweeps of a longer queue.
const SWEEP_PAUSE: Duration = Duration::from_millis(100);

/// A waiting pull request.
#[derive(Debug)]
pub(super) struct Pull {
    pub(super) reply: Bytes,
    pub(super) holder: Holder,
    /// The client, if the request came through a service import.
    pub(super) requester: Option<Box<Requester>>,
    /// Messages left. A request that starts below one ends with its first message.
    pub(super) batch: i64,
    /// Bytes left; below one for no limit.
    pub(super) bytes: i64,
    /// Messages delivered so far.
    pub(super) delivered: u64,
    pub(super) expires: Option<Timestamp>,
    pub(super) no_wait: bool,
    /// The heartbeat interval in nanoseconds; below one for none.
    pub(super) heartbeat: i64,
    pub(super) heartbeat_at: Option<Timestamp>,
    /// The round of deliveries in which its interest was last checked.
    pub(super) seen: u64,
    pub(super) id: Box<str>,
    pub(super) min_pending: i64,
    pub(super) min_ack_pending: i64,
    pub(super) priority: i64,
}

/// The inputs for selecting a pull request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Choice {
    pub(super) now: Timestamp,
    pub(super) turn: u64,
    /// The size of the message, as `max_bytes` counts it.
    pub(super) size: i64,
    /// The consumer's `num_pending` and `num_ack_pending`.
    pub(super) pending: i64,
    pub(super) ack_pending: i64,
    pub(super) policy: PriorityPolicy,
}

/// Requests in the order in which they are served.
#[derive(Debug, Default)]
pub(super) struct Pulls {
    waiting: VecDeque<Pull>,
    /// The memory that the reply subjects and requesters take.
    reply_bytes: usize,
    no_wait: usize,
    /// No timeout comes before this one.
    pub(super) timeout: Option<Timestamp>,
    /// When `make_room` last swept the queue.
    swept: Option<Timestamp>,
    /// When a request last expired or received a message.
    pub(super) active_at: Timestamp,
}

/// A status with the remaining batch and bytes of a request.
fn ended(line: &str, Pull { batch, bytes, .. }: &Pull) -> Bytes {
    format!("NATS/1.0 {line}\r\nNats-Pending-Messages: {batch}\r\nNats-Pending-Bytes: {bytes}\r\n\r\n").into()
}

impl Pulls {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The memory that the reply subjects and requesters of all requests take.
    pub(super) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pull> {
        self.waiting.iter()
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = Pull> + use<> {
        std::mem::take(self).waiting.into_iter()
    }

    /// Removes requests from the front while `accept` takes them.
    pub(super) fn remove_while(&mut self, mut accept: impl FnMut(&Pull) -> bool) {
        while self.waiting.front().is_some_and(&mut accept) {
            self.take(0);
        }
    }

    /// Adds requests that have waited longer than the present ones.
    pub(super) fn prepend(&mut self, pulls: Vec<Pull>, policy: PriorityPolicy) {
        let active_at = self.active_at;
        for pull in pulls.into_iter().chain(self.drain()) {
            self.add(pull, policy);
        }
        self.active_at = active_at;
    }

    /// Frees the memory of a queue that has become empty.
    pub(super) fn shrink(&mut self) {
        if self.waiting.is_empty() && self.waiting.capacity() > CAPACITY_KEPT {
            self.waiting = VecDeque::new();
        }
    }

    pub(super) fn wanted(&self) -> u64 {
        self.waiting.iter().map(|pull| pull.batch.max(0) as u64).fold(0, u64::saturating_add)
    }

    pub(super) fn add(&mut self, pull: Pull, policy: PriorityPolicy) {
        self.no_wait += usize::from(pull.no_wait);
        self.reply_bytes += pull.reply_bytes();
        self.timeout = self.timeout.into_iter().chain(pull.first_timeout()).min();
        self.insert(pull, policy);
    }

    /// Inserts a request behind all others of its priority.
    fn insert(&mut self, pull: Pull, policy: PriorityPolicy) {
        if policy == PriorityPolicy::Prioritized {
            let index = self.waiting.partition_point(|other| other.priority <= pull.priority);
            self.waiting.insert(index, pull);
        } else {
            self.waiting.push_back(pull);
        }
    }

    fn take(&mut self, index: usize) -> Option<Pull> {
        let pull = self.waiting.remove(index)?;
        self.no_wait -= usize::from(pull.no_wait);
        self.reply_bytes -= pull.reply_bytes();
        Some(pull)
    }

    /// Removes the requests that `has_ended` ends.
    fn remove_if(&mut self, mut has_ended: impl FnMut(&mut Pull) -> bool) {
        let mut index = 0;
        while let Some(pull) = self.waiting.get_mut(index) {
            if has_ended(pull) {
                self.take(index);
            } else {
                index += 1;
            }
        }
    }

    /// Ends the requests that have expired or have no subscriber. Returns the number that are left.
    pub(super) fn sweep(&mut self, ctx: &mut Context<'_>) -> usize {
        self.end_expired(ctx, false)
    }

    /// Like `sweep`. With `is_idle`, it also ends `no_wait` requests. The statuses keep the order of the queue.
    fn end_expired(&mut self, ctx: &mut Context<'_>, is_idle: bool) -> usize {
        let (now, mut active_at) = (ctx.now(), self.active_at);
        self.remove_if(|pull| {
            if pull.is_expired(now) {
                pull.end(ctx, "408 Request Timeout");
                active_at = now;
            }
            pull.is_expired(now) || is_idle && pull.end_when_idle(ctx) || !pull.has_interest(ctx)
        });
        self.active_at = active_at;
        self.waiting.len()
    }

    /// Like `sweep`, but rate-limited for a long queue, where a sweep for each refused request would take
    /// quadratic time.
    pub(super) fn make_room(&mut self, ctx: &mut Context<'_>) -> usize {
        let lately = self.swept.is_some_and(|swept| swept.saturating_add(SWEEP_PAUSE) > ctx.now());
        if lately && self.waiting.len() > SWEPT_ALWAYS {
            return self.waiting.len();
        }
        self.swept = Some(ctx.now());
        self.sweep(ctx)
    }

    /// Sends heartbeats and ends expired requests.
    pub(super) fn handle_timeout(&mut self, ctx: &mut Context<'_>, now: Timestamp, last: Position) {
        // The timeout may belong to a request that has been served since.
        let is_due = self.iter().filter_map(Pull::first_timeout).any(|due| due <= now);
        self.end_expired(ctx, is_due);
        for pull in self.waiting.iter_mut().filter(|pull| pull.heartbeat_at.is_some_and(|due| due <= now)) {
            pull.heartbeat_at = Some(Timestamp(now.0.saturating_add(pull.heartbeat)));
            send_status(ctx, pull.reply.clone(), heartbeat(last, None));
        }
        self.timeout = self.iter().filter_map(Pull::first_timeout).min();
    }

    /// Ends the `no_wait` requests, because there is nothing to deliver.
    pub(super) fn end_no_wait(&mut self, ctx: &mut Context<'_>) {
        if self.no_wait > 0 {
            self.remove_if(|pull| pull.end_when_idle(ctx));
        }
    }

    /// Returns the index of the first request that can take the next message, and ends those before it that
    /// never can. `pinned` is the id of the pinned client.
    pub(super) fn choose(
        &mut self,
        ctx: &mut Context<'_>,
        choice: &Choice,
        pinned: Option<&str>,
    ) -> Result<usize, Idle> {
        let (mut index, mut idle) = (0, Idle::Empty);
        while let Some(pull) = self.waiting.get_mut(index) {
            let status = if pull.is_expired(choice.now) {
                Some("408 Request Timeout")
            } else if pull.seen != choice.turn && !pull.has_interest(ctx) {
                None
            } else if pull.seen != choice.turn && ctx.outside.is_congested(&pull.reply) {
                idle = Idle::Congested;
                index += 1;
                continue;
            } else {
                pull.seen = choice.turn;
                match pull.eligibility(choice, pinned) {
                    Eligibility::Served
                        if matches!(choice.policy, PriorityPolicy::None | PriorityPolicy::Prioritized) =>
                    {
                        return Ok(index);
                    }
                    Eligibility::Served => {
                        // The requests that stand by have had their turn, as on nats-server.
                        self.waiting.rotate_left(index);
                        return Ok(0);
                    }
                    Eligibility::Waits => {
                        index += 1;
                        continue;
                    }
                    Eligibility::Ends(line) => Some(line),
                }
            };
            let pull = self.take(index).ok_or(idle)?;
            if let Some(line) = status {
                pull.end(ctx, line);
            }
        }
        Err(idle)
    }

    /// Gives the request at `index` the id of the new pin.
    pub(super) fn pin(&mut self, index: usize, id: &str) {
        if let Some(pull) = self.waiting.get_mut(index) {
            pull.id = id.into();
        }
    }

    /// Gives the next message to the request at `index`.
    pub(super) fn serve(&mut self, index: usize, choice: &Choice) -> Option<Receiver> {
        let pull = self.waiting.get_mut(index)?;
        if pull.bytes > 0 {
            pull.bytes -= choice.size;
            if pull.bytes == 0 {
                pull.batch = 1;
            }
        }
        pull.batch = pull.batch.saturating_sub(1);
        pull.delivered += 1;
        self.active_at = choice.now;
        if pull.batch <= 0 {
            let pull = self.take(index)?;
            let after = (pull.bytes > 0).then(|| ended("409 Batch Completed", &pull));
            return Some(Receiver { to: pull.reply, after, holder: pull.holder });
        }
        if pull.heartbeat > 0 {
            pull.heartbeat_at = Some(Timestamp(choice.now.0.saturating_add(pull.heartbeat)));
        }
        let (to, holder) = (pull.reply.clone(), pull.holder);
        if self.waiting.len() > 1 {
            let pull = self.waiting.remove(index)?;
            self.insert(pull, choice.policy);
        }
        Some(Receiver { to, after: None, holder })
    }
}

enum Eligibility {
    Served,
    Waits,
    Ends(&'static str),
}

impl Pull {
    /// Whether its client still waits for messages.
    fn has_interest(&mut self, ctx: &Context<'_>) -> bool {
        !self.requester.as_mut().is_some_and(|requester| requester.has_left(ctx.outside))
            && ctx.outside.has_interest(&self.reply)
    }

    fn reply_bytes(&self) -> usize {
        self.reply.len() + self.requester.as_ref().map_or(0, |requester| requester.bytes())
    }

    /// When its expiry or a heartbeat is due.
    fn first_timeout(&self) -> Option<Timestamp> {
        self.expires.into_iter().chain(self.heartbeat_at).min()
    }

    fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|due| due <= now)
    }

    pub(super) fn end(&self, ctx: &mut Context<'_>, line: &str) {
        send_status(ctx, self.reply.clone(), ended(line, self));
    }

    /// Ends a `no_wait` request, and returns whether it did. One with an expiry waits for its first message.
    fn end_when_idle(&self, ctx: &mut Context<'_>) -> bool {
        let ends = self.no_wait && (self.expires.is_none() || self.delivered > 0);
        if ends {
            send_status(ctx, self.reply.clone(), NO_MESSAGES);
        }
        ends
    }

    fn eligibility(&self, choice: &Choice, pinned: Option<&str>) -> Eligibility {
        match choice.policy {
            PriorityPolicy::PinnedClient => match pinned {
                None if !self.id.is_empty() => return Eligibility::Ends("423 Nats-Wrong-Pin-Id"),
                Some(_) if self.id.is_empty() => return Eligibility::Waits,
                Some(pinned) if *self.id != *pinned => return Eligibility::Ends("423 Nats-Wrong-Pin-Id"),
                _ => {}
            },
            PriorityPolicy::Overflow => {
                let unset = self.min_pending <= 0 && self.min_ack_pending <= 0;
                let pending = self.min_pending > 0 && self.min_pending <= choice.pending;
                let ack_pending = self.min_ack_pending > 0 && self.min_ack_pending <= choice.ack_pending;
                if !(unset || pending || ack_pending) {
                    return Eligibility::Waits;
                }
            }
            PriorityPolicy::None | PriorityPolicy::Prioritized => {}
        }
        if self.bytes > 0 && choice.size > self.bytes {
            return Eligibility::Ends("409 Message Size Exceeds MaxBytes");
        }
        Eligibility::Served
    }
}
