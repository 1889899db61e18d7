//! The input for a stream without replicas that is still recovering after a start.
//!
//! The server accepts clients before a large stream is open. They cannot tell, so the stream subscribes at once.
//! Its publishes, acks, direct gets and pulls wait in the queue that the replica takes over.

use std::sync::Arc;
use std::sync::atomic::Ordering::Release;

use api::error::jetstream::ErrorCode;
use api::jetstream::staging::is_staged;

use super::interest::{SYSTEM_QUEUE, ack_subjects, direct_subjects, domain_subjects, pull_subjects};
use crate::directory::StreamEntry;
use crate::machines::shard::client::waiting::Waiting;
use crate::machines::shard::context::Context;
use crate::runtime::handlers::{ApiHandler, PublishHandler, Subscriptions};
use crate::runtime::input::{Assign, ClientInput};

pub(in crate::machines::shard) struct EarlyInput {
    pub(crate) entry: Arc<StreamEntry>,
    /// The replica takes these over when it is open.
    pub(super) subscriptions: Subscriptions,
    /// In a cluster: pulls, direct gets and a bucket's puts under the domain prefix; and acks.
    requests: [Subscriptions; 2],
    /// The input, until the replica is open.
    pub(crate) waiting: Waiting,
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
        Some(Box::new(Self {
            entry: Arc::clone(entry),
            subscriptions,
            requests,
            waiting: Waiting::default(),
        }))
    }

    /// Whether the subscriptions bring such input. API requests wait in the API machine.
    #[inline]
    pub(crate) fn takes(input: &ClientInput) -> bool {
        use ClientInput::{DirectGet, EarlyAck, Publish, Pull};
        matches!(input, Publish(_) | EarlyAck(_) | DirectGet(_) | Pull(_))
    }

    /// Ends the subscriptions that the replica has not taken over.
    pub(super) fn unsubscribe(&mut self, cx: &mut Context) {
        self.entry.is_opening.store(false, Release);
        for subscriptions in self.requests.iter_mut().chain([&mut self.subscriptions]) {
            subscriptions.clear(&mut *cx.outgoing, &self.entry.asset.load().account);
        }
    }

    /// Refuses the input of a stream that will not serve. None of it was acknowledged.
    pub(crate) fn discard(mut self, cx: &mut Context) {
        self.unsubscribe(cx);
        let count = self.waiting.inputs().filter(|input| matches!(input, ClientInput::Publish(_))).count();
        if count > 0 {
            let (account, name) = (&self.entry.asset.load().account, &self.entry.name);
            tracing::warn!(
                "JetStream stream '{account} > {name}' cannot serve, and drops {count} waiting messages"
            );
        }
        self.waiting.refuse(cx, &self.entry, &ErrorCode::CLUSTER_NOT_LEADER.into(), |_| false);
    }
}
