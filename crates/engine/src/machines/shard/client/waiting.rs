//! The one queue in which a stream's client input waits, whatever the reason.
//!
//! The queue knows no rules for its release. The replica routes the oldest input again in each turn, as it routes new input.

use std::sync::atomic::Ordering::Relaxed;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use budget::Queue;

use super::pull_timer::PullTimer;
use crate::base::mailbox::Weighted;
use crate::directory::StreamEntry;
use crate::machines::shard::context::Context;
use crate::machines::shard::context::addressee::Addressee;
use crate::runtime::input::ClientInput;

/// What an input waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The stream is about to serve.
    Start,
    /// The leader's disk or followers are behind, a removal is unfinished, or the server has just resumed from a pause.
    Room,
    /// The next leader, after a planned change.
    Successor,
}

#[derive(Default)]
pub(crate) struct Waiting {
    queue: Queue<Item, 1>,
    /// The items that are [ordered](ClientInput::is_ordered).
    ordered: usize,
}

struct Item {
    input: ClientInput,
    reason: Reason,
    timer: Option<Box<PullTimer>>,
}

impl Waiting {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether messages or requests wait, which no other message or request may overtake.
    #[inline]
    pub(crate) fn has_backlog(&self) -> bool {
        self.ordered > 0
    }

    pub(crate) fn has_room(&self, cx: &Context) -> bool {
        cx.admission.may_queue(self.queue.len(), self.queue.bytes())
    }

    pub(crate) fn inputs(&self) -> impl Iterator<Item = &ClientInput> {
        self.queue.iter().map(|item| &item.input)
    }

    /// Adds an input, or refuses it if the queue is full.
    pub(crate) fn push(&mut self, cx: &mut Context, entry: &StreamEntry, input: ClientInput, reason: Reason) {
        // The API bounds the number of requests.
        if !self.has_room(cx) && !matches!(input, ClientInput::Request(..) | ClientInput::Reconfigure) {
            let code = if reason.slows_publishers(cx) {
                ErrorCode::STREAM_TOO_MANY_REQUESTS
            } else {
                ErrorCode::CLUSTER_NOT_LEADER
            };
            return input.refuse(cx, Some(&Addressee::of(&entry.asset.load())), &code.into());
        }
        if self.is_empty() {
            cx.agenda.waiting.push_back(entry.asset.load().group);
        }
        let timer = if let ClientInput::Pull(pull) = &input {
            cx.agenda.waiting_pulls.insert(entry.asset.load().group);
            Some(Box::new(PullTimer::new(pull, cx.now.monotonic)))
        } else {
            None
        };
        self.ordered += usize::from(input.is_ordered());
        self.append(cx, Item { input, reason, timer });
        self.publish_congestion(cx, entry);
    }

    fn append(&mut self, cx: &Context, item: Item) {
        // A timer has a decoded copy of its request.
        let bytes = size_of::<Item>()
            + item.input.size()
            + item.timer.as_ref().map_or(0, |_| size_of::<PullTimer>() + item.input.size());
        self.queue.push_back(item, bytes, [&cx.admission.backlog_bytes]);
    }

    /// Takes the oldest input. [`Self::publish_congestion`] follows a series of calls.
    pub(crate) fn pop(&mut self, cx: &Context) -> Option<ClientInput> {
        let Item { mut input, timer, .. } = self.queue.pop_front()?;
        self.ordered -= usize::from(input.is_ordered());
        if let (Some(timer), ClientInput::Pull(pull)) = (timer, &mut input) {
            timer.finish(pull, cx.now.monotonic);
        }
        Some(input)
    }

    /// Refuses all input, other than what `stays`.
    pub(crate) fn refuse(
        &mut self,
        cx: &mut Context,
        entry: &StreamEntry,
        error: &ApiError,
        stays: impl Fn(&ClientInput) -> bool,
    ) {
        if self.is_empty() {
            return;
        }
        let (stream, mut old) = (Addressee::of(&entry.asset.load()), std::mem::take(&mut self.queue));
        while let Some(item) = old.pop_front() {
            if stays(&item.input) {
                self.append(cx, item);
            } else {
                self.ordered -= usize::from(item.input.is_ordered());
                item.input.refuse(cx, Some(&stream), error);
            }
        }
        self.publish_congestion(cx, entry);
    }

    /// Moves the pulls to the end, so that they get no job whose ack has waited too.
    pub(crate) fn put_pulls_last(&mut self, cx: &Context) {
        let (mut old, mut pulls) = (std::mem::take(&mut self.queue), Vec::new());
        while let Some(item) = old.pop_front() {
            if item.timer.is_some() { pulls.push(item) } else { self.append(cx, item) }
        }
        pulls.into_iter().for_each(|pull| self.append(cx, pull));
    }

    /// Ends the expired pulls, and sends the heartbeats that are due.
    pub(crate) fn tick(&mut self, cx: &mut Context, entry: &StreamEntry) {
        let asset = entry.asset.load();
        self.queue.retain(|item| {
            let (Some(timer), ClientInput::Pull(pull)) = (&mut item.timer, &mut item.input) else {
                return true;
            };
            cx.agenda.waiting_pulls.insert(asset.group);
            timer.tick(cx, &asset.account, pull)
        });
    }

    /// Tells the stream's publishers whether to slow down.
    pub(crate) fn publish_congestion(&self, cx: &Context, entry: &StreamEntry) {
        let is_congested = cx.admission.is_congested(self.queue.len(), self.queue.bytes())
            && self.queue.iter().next_back().is_some_and(|item| item.reason.slows_publishers(cx));
        // Publishers read it for every message, so it is written only when it changes.
        if entry.is_congested.load(Relaxed) != is_congested {
            entry.is_congested.store(is_congested, Relaxed);
        }
    }

    /// Charges the queue to this shard, and puts it on the agenda.
    pub(crate) fn join_shard(&mut self, cx: &mut Context, entry: &StreamEntry) {
        if !self.is_empty() {
            let group = entry.asset.load().group;
            self.queue.transfer([&cx.admission.backlog_bytes]);
            cx.agenda.waiting.push_back(group);
            cx.agenda.waiting_pulls.insert(group);
        }
    }
}

impl Reason {
    /// Whether this server is sure to be the one that stores the stream's messages.
    fn slows_publishers(self, cx: &Context) -> bool {
        match self {
            // With an outdated catalogue, the stream may be on another server, whose publishers must not notice this one.
            Self::Start => cx.shared.cluster.is_serving() && !cx.shared.cluster.load().is_fenced,
            Self::Room => true,
            Self::Successor => false,
        }
    }
}
