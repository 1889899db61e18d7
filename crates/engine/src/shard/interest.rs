//! A replica's subscriptions. Only the leader subscribes, so a stream without one has no responders.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::staging::is_staged;

use super::Shard;
use super::replica::Role;
use crate::directory::StreamEntry;
use crate::handlers::{ApiHandler, BUCKETS, PublishHandler, api_prefixes, takes_acks};
use crate::shared::Shared;

/// Maintenance rounds without a leader after which followers answer direct gets.
const STANDBY_ROUNDS: u32 = 2;
/// The queue group of everything that answers direct gets, so that only the nearest one does.
const DIRECT_QUEUE: Option<&[u8]> = Some(b"_sys_");

fn direct_subjects(shared: &Shared, stream: Option<&str>) -> Vec<String> {
    let Some(stream) = stream else { return Vec::new() };
    let both = |prefix| [format!("{prefix}DIRECT.GET.{stream}"), format!("{prefix}DIRECT.GET.{stream}.>")];
    api_prefixes(shared).flat_map(both).collect()
}

impl Shard {
    pub(super) fn update_interest(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let (shared, outgoing, account) = (&self.shared, &mut *self.outgoing, &replica.account);
        let (config, is_serving) = (replica.entry.config(), replica.is_serving());
        let subjects = if is_serving && !is_staged(&config) { &config.subjects[..] } else { &[] };
        replica.interest.publishes.update(outgoing, &account.name, subjects.to_vec(), None, || {
            Arc::new(PublishHandler {
                mailbox: Arc::clone(&self.mailbox),
                group,
                stream: Arc::clone(&replica.entry),
            })
        });
        // A standalone server has catch-all subscriptions for the rest.
        if !shared.config.clustered {
            return;
        }
        let mut api = direct_subjects(shared, (is_serving && config.allow_direct).then_some(&config.name));
        if let Some(prefix) = api_prefixes(shared).nth(1) {
            let buckets =
                subjects.iter().filter(|subject| BUCKETS.iter().any(|start| subject.starts_with(start)));
            api.extend(buckets.map(|subject| format!("{prefix}{subject}")));
        }
        replica
            .interest
            .api
            .update(outgoing, &account.name, api, DIRECT_QUEUE, || ApiHandler::shared(shared, account));
        let consumers: Vec<Box<str>> = if is_serving {
            replica.stream.consumers().map(|consumer| consumer.name().into()).collect()
        } else {
            replica.interest.consumers.keys().cloned().collect()
        };
        for name in consumers {
            self.update_consumer_interest(group, &name);
        }
        self.update_fallback_interest(group);
    }

    pub(super) fn update_consumer_interest(&mut self, group: u64, name: &str) {
        let Some(replica) = self.replicas.get_mut(&group).filter(|_| self.shared.config.clustered) else {
            return;
        };
        let (shared, outgoing, account) = (&self.shared, &mut *self.outgoing, &replica.account);
        let Some(consumer) = replica.stream.consumer(name).filter(|_| replica.is_serving()) else {
            return replica
                .interest
                .consumers
                .remove(name)
                .unwrap_or_default()
                .clear(outgoing, &account.name);
        };
        let names = format!("{}.{name}", replica.entry.name);
        let mut subjects: Vec<_> =
            api_prefixes(shared).map(|prefix| format!("{prefix}CONSUMER.MSG.NEXT.{names}")).collect();
        // The long forms have a domain and an account hash in front.
        if takes_acks(consumer.config()) {
            subjects.extend([format!("$JS.ACK.{names}.*.*.*.*.*"), format!("$JS.ACK.*.*.{names}.*.*.*.*.>")]);
        }
        if consumer.config().flow_control {
            subjects.extend([format!("$JS.FC.{names}.*"), format!("$JS.FC.*.*.{names}.*")]);
        }
        let subscriptions = replica.interest.consumers.entry(name.into()).or_default();
        subscriptions.update(outgoing, &account.name, subjects, None, || ApiHandler::shared(shared, account));
    }

    /// Direct gets that no stream leader answers: those of a leaderless stream, and those for a mirror's origin
    /// that is in another cluster or domain, or does not allow them.
    pub(super) fn update_fallback_interest(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group).filter(|_| self.shared.config.clustered) else {
            return;
        };
        let (shared, outgoing, account) = (&self.shared, &mut *self.outgoing, &replica.account);
        let config = replica.entry.config();
        let was_current = replica.commit_marks[0] > 0 && replica.applied.index >= replica.commit_marks[0];
        let is_standby =
            replica.role == Role::Following && replica.leaderless_rounds >= STANDBY_ROUNDS && was_current;
        let own = (is_standby && config.allow_direct).then_some(config.name.as_str());
        let answers_nearby = |origin: Arc<StreamEntry>| {
            let (asset, view) = (origin.asset.load(), shared.cluster.load());
            asset.config.allow_direct && view.cluster_of_stream(&asset.assignment) == view.name
        };
        let origin = config.mirror.as_ref().map(|mirror| mirror.name.as_str()).filter(|origin| {
            replica.is_serving()
                && replica.entry.answers_for_origin.load(Relaxed)
                && account.stream(origin.as_bytes()).is_none_or(|origin| !answers_nearby(origin))
        });
        for (subscriptions, stream) in
            [(&mut replica.interest.standby, own), (&mut replica.interest.origin, origin)]
        {
            let subjects = direct_subjects(shared, stream);
            subscriptions.update(outgoing, &account.name, subjects, DIRECT_QUEUE, || {
                ApiHandler::shared(shared, account)
            });
        }
    }
}
