//! A replica's subscriptions. Followers subscribe only to direct gets, and only with `direct-gets: replicas`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::staging::is_staged;
use jetstream::Stream;
use multiraft::GroupId;
use protocol::peer::HOLD_PREFIX;

use crate::base::host::{Outgoing, Subscription};
use crate::directory::{AccountEntry, StreamEntry};
use crate::machines::shard::context::Context;
use crate::runtime::handlers::{
    ApiHandler, BUCKETS, HoldHandler, PublishHandler, SourceHandler, Subscriptions, answers_direct_gets,
    api_prefixes, takes_acks,
};
use crate::runtime::shared::Shared;

/// The queue group of direct gets and pulls, which clients cannot join. Only the nearest subscriber takes each.
pub(super) const SYSTEM_QUEUE: Option<&[u8]> = Some(b"_sys_");

/// A replica's subscriptions.
#[derive(Default)]
pub(super) struct Interest {
    pub(super) publishes: Subscriptions,
    /// While the leader drains: publishes that other servers have already sent.
    late_publishes: Subscriptions,
    /// During a handover: makes publishers wait. These begin before the subscriptions above end, and end after the
    /// next leader's have begun.
    holds: Subscriptions,
    /// In a cluster: direct gets, and bucket subjects under the domain's prefix.
    api: Subscriptions,
    /// Direct gets on a follower.
    follower_gets: Subscriptions,
    /// Direct gets for a mirror's origin.
    origin: Subscriptions,
    /// In a cluster, by consumer: pulls; and acks and flow control.
    consumers: BTreeMap<Box<str>, [Subscriptions; 2]>,
    sources: BTreeMap<u64, Subscription>,
}

impl Interest {
    /// Ends all subscriptions.
    pub(super) fn clear(&mut self, outgoing: &mut Outgoing, account: &str) {
        let Self { publishes, late_publishes, holds, api, follower_gets, origin, consumers, sources } =
            std::mem::take(self);
        for mut subscriptions in [publishes, late_publishes, holds, api, follower_gets, origin]
            .into_iter()
            .chain(consumers.into_values().flatten())
        {
            subscriptions.clear(outgoing, account);
        }
        sources.into_values().for_each(|subscription| outgoing.unsubscribe(account, subscription));
    }
}

pub(super) fn direct_subjects(shared: &Shared, stream: Option<&str>) -> Vec<String> {
    let Some(stream) = stream else { return Vec::new() };
    let both = |prefix| [format!("{prefix}DIRECT.GET.{stream}"), format!("{prefix}DIRECT.GET.{stream}.>")];
    api_prefixes(shared).flat_map(both).collect()
}

/// `names` is `<stream>.<consumer>`.
pub(super) fn pull_subjects(shared: &Shared, names: &str) -> Vec<String> {
    api_prefixes(shared).map(|prefix| format!("{prefix}CONSUMER.MSG.NEXT.{names}")).collect()
}

/// The long form has a domain and an account hash in front of the `names`.
pub(super) fn ack_subjects(names: &str) -> Vec<String> {
    vec![format!("$JS.ACK.{names}.*.*.*.*.*"), format!("$JS.ACK.*.*.{names}.*.*.*.*.>")]
}

/// The subjects of a bucket under the domain's prefix.
pub(super) fn domain_subjects(shared: &Shared, subjects: &[String]) -> Vec<String> {
    let Some(prefix) = api_prefixes(shared).nth(1) else { return Vec::new() };
    let buckets = subjects.iter().filter(|subject| BUCKETS.iter().any(|start| subject.starts_with(start)));
    buckets.map(|subject| format!("{prefix}{subject}")).collect()
}

/// Brings a replica's subscriptions in line with its role and its stream.
pub(in crate::machines::shard) struct Subscriber<'a> {
    pub(super) interest: &'a mut Interest,
    pub(super) group: GroupId,
    pub(super) account: &'a Arc<AccountEntry>,
    pub(super) entry: &'a Arc<StreamEntry>,
    pub(super) stream: &'a Stream,
    pub(super) is_serving: bool,
    /// It is recovering, and queues its messages meanwhile.
    pub(super) has_early_input: bool,
    /// It finishes its work before a handover.
    pub(super) is_draining: bool,
    /// It takes pulls, acks and direct gets for its successor, and holds publishers.
    pub(super) is_relaying: bool,
    /// It is a follower that shares the direct gets with its leader.
    pub(super) is_reading: bool,
}

impl Subscriber<'_> {
    pub(crate) fn update(&mut self, cx: &mut Context) {
        let holds = self.is_relaying && !self.is_serving;
        if holds {
            let (shared, subjects) = (&cx.shared, &self.entry.config().subjects);
            let held = subjects.iter().cloned().chain(domain_subjects(shared, subjects));
            let held = held.map(|subject| format!("{HOLD_PREFIX}{subject}")).collect();
            self.interest
                .holds
                .update(&mut *cx.outgoing, &self.account.name, held, None, || Arc::new(HoldHandler));
        }
        self.update_inputs(cx);
        if !holds {
            self.interest.holds.clear(&mut *cx.outgoing, &self.account.name);
        }
    }

    fn update_inputs(&mut self, cx: &mut Context) {
        let (shared, outgoing, account) = (&cx.shared, &mut *cx.outgoing, self.account);
        let (config, is_serving) = (self.entry.config(), self.is_serving);
        let takes_messages = is_serving || self.has_early_input;
        let subjects = if takes_messages && !is_staged(&config) { &config.subjects[..] } else { &[] };
        let Interest { publishes, late_publishes, .. } = self.interest;
        if self.is_draining {
            publishes.withdraw(outgoing, &account.name, late_publishes);
        } else {
            late_publishes.clear(outgoing, &account.name);
        }
        publishes.update(outgoing, &account.name, subjects.to_vec(), None, || {
            Arc::new(PublishHandler {
                shards: Arc::clone(&shared.mailboxes.shards),
                group: self.group,
                stream: Arc::clone(self.entry),
            })
        });
        // A standalone server has catch-all subscriptions for the rest.
        if !shared.config.clustered {
            return;
        }
        let takes_gets = (is_serving || self.is_relaying) && config.allow_direct;
        let mut api = direct_subjects(shared, takes_gets.then_some(&config.name));
        api.extend(domain_subjects(shared, subjects));
        self.interest
            .api
            .update(outgoing, &account.name, api, SYSTEM_QUEUE, || ApiHandler::shared(shared, account));
        let consumers: Vec<Box<str>> = if is_serving {
            self.stream.consumers().map(|consumer| consumer.name().into()).collect()
        } else {
            self.interest.consumers.keys().cloned().collect()
        };
        for name in consumers {
            self.update_consumer(cx, &name);
        }
        self.update_fallback(cx);
    }

    pub(crate) fn update_consumer(&mut self, cx: &mut Context, name: &str) {
        if !cx.shared.config.clustered {
            return;
        }
        let takes_input = self.is_serving || self.is_relaying;
        let (shared, outgoing, account) = (&cx.shared, &mut *cx.outgoing, self.account);
        let Some(consumer) = self.stream.consumer(name).filter(|_| takes_input) else {
            let ended = self.interest.consumers.remove(name).into_iter().flatten();
            return ended.for_each(|mut subscriptions| subscriptions.clear(outgoing, &account.name));
        };
        let names = format!("{}.{name}", self.entry.name);
        let pulls = pull_subjects(shared, &names);
        let mut subjects = if takes_acks(consumer.config()) { ack_subjects(&names) } else { Vec::new() };
        if consumer.config().flow_control {
            subjects.extend([format!("$JS.FC.{names}.*"), format!("$JS.FC.*.*.{names}.*")]);
        }
        let [to_pulls, to_acks] = self.interest.consumers.entry(name.into()).or_default();
        // Two leaders are subscribed during a handover. A repeated ack is harmless, and a queue group could take
        // it to a consumer of the same name in another domain.
        to_pulls.update(outgoing, &account.name, pulls, SYSTEM_QUEUE, || ApiHandler::shared(shared, account));
        to_acks.update(outgoing, &account.name, subjects, None, || ApiHandler::shared(shared, account));
    }

    pub(crate) fn add_source(&mut self, cx: &mut Context, number: u64, subject: &[u8]) {
        let handler = SourceHandler {
            shards: Arc::clone(&cx.shared.mailboxes.shards),
            stream: Arc::clone(self.entry),
            number,
        };
        let subscription = cx.outgoing.subscribe(&self.account.name, subject, None, Arc::new(handler));
        self.interest.sources.insert(number, subscription);
    }

    pub(crate) fn remove_source(&mut self, cx: &mut Context, number: u64) {
        if let Some(subscription) = self.interest.sources.remove(&number) {
            cx.outgoing.unsubscribe(&self.account.name, subscription);
        }
    }

    /// Direct gets besides those of the stream's leader: those that a follower takes, and those for a mirror's origin
    /// that is offline, is in another cluster or domain, or does not allow them.
    pub(crate) fn update_fallback(&mut self, cx: &mut Context) {
        if !cx.shared.config.clustered {
            return;
        }
        let (shared, outgoing, account) = (&cx.shared, &mut *cx.outgoing, self.account);
        let config = self.entry.config();
        let own = (self.is_reading && config.allow_direct).then_some(config.name.as_str());
        let answers_nearby =
            |origin: Arc<StreamEntry>| answers_direct_gets(&origin.asset.load(), &shared.cluster.load());
        let origin = config.mirror.as_ref().map(|mirror| mirror.name.as_str()).filter(|origin| {
            (self.is_serving || self.is_reading)
                && self.entry.answers_for_origin.load(Relaxed)
                && account.stream(origin.as_bytes()).is_none_or(|origin| !answers_nearby(origin))
        });
        for (subscriptions, stream) in
            [(&mut self.interest.follower_gets, own), (&mut self.interest.origin, origin)]
        {
            let subjects = direct_subjects(shared, stream);
            subscriptions.update(outgoing, &account.name, subjects, SYSTEM_QUEUE, || {
                ApiHandler::shared(shared, account)
            });
        }
    }
}
