//! The input for a stream without replicas that is still recovering after a start.
//!
//! The server accepts clients before a large stream is open. They cannot tell, so the stream subscribes at once.
//! Publishes, acks, direct gets and pulls wait within the limits of a leader's backlog, and become that backlog.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};

use api::error::jetstream::ErrorCode;
use api::jetstream::staging::is_staged;
use budget::Queue;

use super::early_pulls::EarlyPulls;
use super::interest::{SYSTEM_QUEUE, ack_subjects, direct_subjects, domain_subjects, pull_subjects};
use crate::base::mailbox::Weighted;
use crate::directory::StreamEntry;
use crate::machines::shard::addressee::Addressee;
use crate::machines::shard::context::Context;
use crate::runtime::handlers::{ApiHandler, PublishHandler, Subscriptions};
use crate::runtime::input::{Assign, ClientInput};

pub(in crate::machines::shard) struct EarlyInput {
    stream: Addressee,
    entry: Arc<StreamEntry>,
    /// The replica takes these over when it is open.
    pub(super) subscriptions: Subscriptions,
    /// In a cluster: pulls, direct gets and a bucket's puts under the domain prefix; and acks.
    requests: [Subscriptions; 2],
    queue: Queue<ClientInput, 1>,
    pulls: EarlyPulls,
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
        let mut requests = [Subscriptions::default(), Subscriptions::default()];
        if cx.shared.config.clustered {
            let (shared, names) = (&cx.shared, format!("{}.*", entry.name));
            let gets = direct_subjects(shared, asset.config.allow_direct.then_some(&entry.name));
            let puts = domain_subjects(shared, &asset.config.subjects);
            let wanted = [
                ([pull_subjects(shared, &names), gets, puts].concat(), SYSTEM_QUEUE),
                (ack_subjects(&names), None),
            ];
            for (own, (subjects, queue)) in requests.iter_mut().zip(wanted) {
                own.update(&mut *cx.outgoing, &account.name, subjects, queue, || {
                    ApiHandler::shared(shared, account)
                });
            }
        }
        entry.is_opening.store(true, Release);
        let (stream, entry) = (Addressee::of(asset), Arc::clone(entry));
        let (queue, pulls) = Default::default();
        Some(Box::new(Self { stream, entry, subscriptions, requests, queue, pulls }))
    }

    /// Whether such input waits here. API requests wait in the API machine.
    #[inline]
    pub(crate) fn takes(input: &ClientInput) -> bool {
        use ClientInput::{DirectGet, EarlyAck, Publish, Pull};
        matches!(input, Publish(_) | EarlyAck(_) | DirectGet(_) | Pull(_))
    }

    /// Keeps input, or refuses it if its queue is full.
    pub(crate) fn push(&mut self, cx: &mut Context, input: ClientInput) {
        // With an outdated catalogue, the stream may be on another server, whose publishers must not notice this one.
        let is_current = cx.shared.cluster.is_serving() && !cx.shared.cluster.load().is_fenced;
        match input {
            ClientInput::Pull(pull) if self.pulls.has_room(cx) => self.pulls.push(cx, &self.stream, pull),
            _ if !matches!(input, ClientInput::Pull(_))
                && cx.admission.may_queue(self.queue.len(), self.queue.bytes()) =>
            {
                self.enqueue(cx, input);
                let is_congested = cx.admission.is_congested(self.queue.len(), self.queue.bytes());
                self.entry.is_congested.store(is_current && is_congested, Relaxed);
            }
            _ => {
                let code = if is_current {
                    ErrorCode::STREAM_TOO_MANY_REQUESTS
                } else {
                    ErrorCode::CLUSTER_NOT_LEADER
                };
                input.refuse(cx, Some(&self.stream), &code.into());
            }
        }
    }

    fn enqueue(&mut self, cx: &Context, input: ClientInput) {
        let bytes = size_of::<ClientInput>() + input.size();
        self.queue.push_back(input, bytes, [&cx.admission.backlog_bytes]);
    }

    pub(crate) fn tick(&mut self, cx: &mut Context) {
        self.pulls.tick(cx, &self.stream);
    }

    /// Ends the wait, and returns the input. The pulls come last, so they get no job whose ack has waited too.
    pub(super) fn finish(mut self, cx: &mut Context) -> Queue<ClientInput, 1> {
        self.entry.is_opening.store(false, Release);
        for subscriptions in self.requests.iter_mut().chain([&mut self.subscriptions]) {
            subscriptions.clear(&mut *cx.outgoing, &self.stream.account);
        }
        self.tick(cx);
        while let Some(pull) = self.pulls.pop(cx.now.monotonic) {
            self.enqueue(cx, ClientInput::Pull(pull));
        }
        self.queue
    }

    /// Refuses the input of a stream that will not serve. None of it was acknowledged.
    pub(crate) fn discard(self, cx: &mut Context) {
        let (stream, entry) = (self.stream.clone(), Arc::clone(&self.entry));
        let mut queue = self.finish(cx);
        entry.is_congested.store(false, Relaxed);
        let count = queue.iter().filter(|input| matches!(input, ClientInput::Publish(_))).count();
        if count > 0 {
            let (account, name) = (&stream.account, &entry.name);
            tracing::warn!(
                "JetStream stream '{account} > {name}' cannot serve, and drops {count} waiting messages"
            );
        }
        while let Some(input) = queue.pop_front() {
            input.refuse(cx, Some(&stream), &ErrorCode::CLUSTER_NOT_LEADER.into());
        }
    }
}
