//! The messages for a stream without replicas that is still recovering after a start.
//!
//! The server accepts clients before a large stream is open. Core and MQTT publishers cannot tell, so the stream
//! subscribes at once. Its messages wait within the limits of a leader's backlog, and become that backlog.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::error::jetstream::ErrorCode;
use api::jetstream::staging::is_staged;
use budget::Queue;

use crate::base::mailbox::Weighted;
use crate::base::message::Inbound;
use crate::directory::StreamEntry;
use crate::machines::shard::addressee::Addressee;
use crate::machines::shard::context::Context;
use crate::runtime::handlers::{PublishHandler, Subscriptions};
use crate::runtime::input::{Assign, ClientInput};

pub(in crate::machines::shard) struct EarlyInput {
    stream: Addressee,
    entry: Arc<StreamEntry>,
    /// The replica takes these over when it is open.
    pub(super) subscriptions: Subscriptions,
    pub(super) queue: Queue<ClientInput, 1>,
}

impl EarlyInput {
    /// Subscribes to the stream's subjects, unless it is not going to serve or has to win an election first.
    pub(crate) fn begin(cx: &mut Context, assign: &Assign) -> Option<Box<Self>> {
        let Assign { account, entry, asset, is_recovering, .. } = assign;
        if !(*is_recovering && asset.assignment.is_sole() && account.is_enabled()) || is_staged(&asset.config)
        {
            return None;
        }
        let mut subscriptions = Subscriptions::default();
        subscriptions.update(&mut *cx.outgoing, &account.name, asset.config.subjects.clone(), None, || {
            let shards = Arc::clone(&cx.shared.mailboxes.shards);
            Arc::new(PublishHandler { shards, group: asset.group, stream: Arc::clone(entry) })
        });
        let (stream, entry) = (Addressee::of(asset), Arc::clone(entry));
        Some(Box::new(Self { stream, entry, subscriptions, queue: Queue::default() }))
    }

    /// Keeps a message, or refuses it if the queue is full.
    pub(crate) fn push(&mut self, cx: &mut Context, message: Inbound) {
        // With an outdated catalogue, the stream may be on another server, whose publishers must not notice this one.
        let is_current = cx.shared.cluster.is_serving() && !cx.shared.cluster.load().is_fenced;
        let input = ClientInput::Publish(message);
        if cx.admission.may_queue(self.queue.len(), self.queue.bytes()) {
            let bytes = size_of::<ClientInput>() + input.size();
            self.queue.push_back(input, bytes, [&cx.admission.backlog_bytes]);
            self.entry.is_congested.store(
                is_current && cx.admission.is_congested(self.queue.len(), self.queue.bytes()),
                Relaxed,
            );
        } else {
            let code =
                if is_current { ErrorCode::STREAM_TOO_MANY_REQUESTS } else { ErrorCode::CLUSTER_NOT_LEADER };
            input.refuse(cx, Some(&self.stream), &code.into());
        }
    }

    /// Refuses the messages of a stream that will not serve. None of them was acknowledged.
    pub(crate) fn discard(mut self, cx: &mut Context) {
        self.subscriptions.clear(&mut *cx.outgoing, &self.stream.account);
        self.entry.is_congested.store(false, Relaxed);
        if !self.queue.is_empty() {
            let (account, name, count) = (&self.stream.account, &self.entry.name, self.queue.len());
            tracing::warn!(
                "JetStream stream '{account} > {name}' cannot serve, and drops {count} waiting messages"
            );
        }
        while let Some(input) = self.queue.pop_front() {
            input.refuse(cx, Some(&self.stream), &ErrorCode::CLUSTER_NOT_LEADER.into());
        }
    }
}
