//! SUBSCRIBE and UNSUBSCRIBE.
//!
//! Each filter has a subscription on the bus for QoS 0 messages and, with QoS 1 or 2, a durable consumer. The
//! record names a consumer before it is created and until it is deleted, so that a crash leaves none behind.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use protocol::mqtt::{Filter, Qos, Reason, RetainHandling, SHARED_PREFIX, topic};
use routing::session::client::{SubscribeError, Subscribed};

use super::{Session, lookahead, shared, trace};
use crate::bus::{MqttOptions, Sink, Subscription};
use crate::mqtt::close::{Close, quoted};
use crate::mqtt::group::Group;
use crate::mqtt::mailbox::Inbox;
use crate::mqtt::message::is_reserved;
use crate::mqtt::record::{Consumer, Record, encoded_size, sids, subject_of};
use crate::mqtt::requests::StoreError;
use crate::mqtt::{settings, store};

/// The room for filters in a record when half of `max_payload` is less. The other half is for its consumers and
/// exchanges, and for the base64 encoding in which it is read: a leafnode carries no larger message.
const FILTER_BYTES_MIN: usize = 256 * 1024;
/// The sum of `max_ack_pending` over a session's consumers: there are no more packet identifiers.
const ACK_PENDING_MAX: u64 = u16::MAX as u64;
/// The bytes of a filter's options or of a membership in the encoded record, at most.
const OPTIONS_BYTES: usize = 96;

/// The effects of packets that need JetStream.
#[derive(Debug, Default)]
struct Changes {
    filter_bytes: usize,
    ack_pending: u64,
    must_save: bool,
    /// The subject of the filter and the SID of each new consumer.
    created: Vec<(String, String)>,
    /// The names of the consumers to delete.
    deleted: Vec<String>,
    /// The groups whose consumer is needed.
    joined: Vec<Group>,
}

/// A filter that has passed the checks. JetStream may still refuse its consumer.
#[derive(Debug)]
enum Added {
    Own { subject: String, qos: Qos, replays: bool },
    Shared(Group, Qos),
}

/// Why a filter is refused: the code for the client, and the text for the log.
#[derive(Debug)]
pub(super) struct Refused(pub(super) Reason, pub(super) String);

impl Refused {
    /// Separates JetStream's refusal of a consumer, as at the account's `max_consumers`, from its failure.
    pub(super) fn of_storage(outcome: Result<(), StoreError>) -> Result<Option<Self>, StoreError> {
        match outcome {
            Err(error @ StoreError::Refused { .. }) if !error.is_transient() => {
                Ok(Some(Self(Reason::QuotaExceeded, error.to_string())))
            }
            outcome => outcome.map(|()| None),
        }
    }
}

impl From<SubscribeError> for Refused {
    fn from(error: SubscribeError) -> Self {
        let reason = match error {
            SubscribeError::Denied { .. } => Reason::NotAuthorized,
            SubscribeError::TooMany => Reason::QuotaExceeded,
            SubscribeError::InvalidSubject | SubscribeError::TooManyTokens(_) => Reason::InvalidTopicFilter,
        };
        Self(reason, error.to_string().replace(char::is_control, " "))
    }
}

/// The refused filters of consecutive packets. They share a line in the log, which a client could flood otherwise.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    first: Option<String>,
    count: usize,
}

impl Refusals {
    pub(super) fn add(&mut self, filter: &str, Refused(_, error): &Refused) {
        self.first.get_or_insert_with(|| format!("{}: {error}", quoted(filter.as_bytes())));
        self.count += 1;
    }
}

impl Session {
    pub(super) fn log_refusals(&self, verb: &str, Refusals { first, count }: Refusals) {
        let Some(first) = first else { return };
        let others =
            if count > 1 { format!(" ({} more filters were refused)", count - 1) } else { String::new() };
        self.log_error(format_args!("Cannot {verb} {first}{others}"));
    }

    /// Stops the deliveries of subscriptions that a change of permissions has ended. Their consumers keep the
    /// messages until the client reconnects or subscribes again.
    pub(super) fn detach_forbidden(&mut self) {
        self.detach_forbidden_groups();
        let subscriptions = self.client.subscriptions.lock();
        let active: HashSet<&[u8]> = subscriptions.iter().map(|subscription| &*subscription.sid).collect();
        let rules = self.binding.permissions.as_deref();
        let is_ended = |sid: &String, _: &mut Arc<Subscription>| {
            !active.contains(sid.as_bytes())
                || rules.is_some_and(|rules| !rules.can_subscribe(subject_of(sid).as_bytes(), None))
        };
        for (_, inbox) in self.inboxes.extract_if(is_ended) {
            self.publisher.unsubscribe(&self.binding.account, &inbox);
        }
    }

    /// Handles the SUBSCRIBE packets at the start of `input` together, and returns their size.
    pub(super) async fn subscribe(&mut self, input: &[u8]) -> Result<usize, Close> {
        let run = lookahead::subscribes(input, self.limits(), |packet| trace(&self.client, packet));
        // The client's own retained messages are stored first.
        self.drain_pipeline().await?;
        let mut changes = Changes {
            filter_bytes: self.filter_bytes(),
            ack_pending: self.record.cons.values().map(|consumer| u64::from(consumer.max_ack_pending)).sum(),
            ..Changes::default()
        };
        let mut refusals = Refusals::default();
        let mut accepted = Vec::new();
        for filter in run.packets.iter().flat_map(|(_, filters)| filters) {
            let added =
                self.add(filter, &mut changes).inspect_err(|refused| refusals.add(&filter.name, refused));
            accepted.push(added.map_err(|refused| refused.0));
            tokio::task::coop::consume_budget().await;
        }
        self.update_marking();
        self.publisher.flush();
        self.store_changes(&mut changes).await?;
        let failed = self.attach_groups(std::mem::take(&mut changes.joined)).await?;
        failed.iter().for_each(|(group, refused)| refusals.add(group.key(), refused));
        changes.must_save |= !failed.is_empty() && !self.record.clean;
        self.create_consumers(&mut changes, &mut refusals).await?;
        self.log_refusals("subscribe to", refusals);
        let (mut granted, mut replayed) = (Vec::with_capacity(accepted.len()), BTreeSet::new());
        for added in accepted {
            granted.push(added.and_then(|added| {
                match added {
                    Added::Own { subject, qos, replays } if self.record.subs.contains_key(&subject) => {
                        sids(&subject).for_each(|(sid, _)| self.attach_consumer(&sid));
                        replayed.extend(sids(&subject).filter(|_| replays).map(|(sid, _)| sid));
                        Ok(qos)
                    }
                    Added::Own { .. } => Err(Reason::QuotaExceeded),
                    Added::Shared(group, qos) => failed
                        .iter()
                        .find(|(own, _)| *own == group)
                        .map_or(Ok(qos), |(_, refused)| Err(refused.0)),
                }
            }));
        }
        // The subscriber's interest must be on its way to peers before it can tell anyone to publish.
        self.publisher.flush();
        self.plan_replays(replayed).await?;
        let mut granted = granted.as_slice();
        for (id, filters) in &run.packets {
            let (own, later) = granted.split_at(filters.len());
            self.send(&self.encoder.subscribed(*id, own));
            granted = later;
        }
        self.deliver().await?;
        shared(&self.client).release(&self.client.out);
        self.publisher.mark_dirty(&self.client.out);
        Ok(run.bytes)
    }

    /// The bytes that the filters take in the encoded record, at most.
    fn filter_bytes(&self) -> usize {
        let Record { subs, options, groups, clean, .. } = &self.record;
        let stored = subs.iter().filter(|(_, qos)| self.record.stores(Some(**qos)).is_some());
        let with_options = options.keys().chain(groups.keys()).filter(|_| !clean);
        stored
            .map(|(subject, _)| encoded_size(subject))
            .chain(with_options.map(|key| encoded_size(key) + OPTIONS_BYTES))
            .sum()
    }

    /// Decides whether the client's messages must name its session.
    pub(super) fn update_marking(&mut self) {
        self.marks_messages = self.record.options.values().any(|options| options.no_local);
    }

    /// The group of a shared subscription's filter. In MQTT 3.1.1, `$share` is an ordinary level.
    fn group_of(&self, filter: &str) -> Option<Result<Group, String>> {
        filter.strip_prefix(SHARED_PREFIX).filter(|_| self.encoder.is_5()).map(Group::of_filter)
    }

    fn add(&mut self, filter: &Filter, changes: &mut Changes) -> Result<Added, Refused> {
        let invalid = |error| Refused(Reason::InvalidTopicFilter, error);
        let Some(group) = self.group_of(&filter.name).transpose().map_err(invalid)? else {
            let subject =
                topic::filter_to_subject(&filter.name).map_err(|error| invalid(error.to_string()))?;
            return self.add_filter(subject, filter, changes);
        };
        let is_stored = !self.record.clean && !self.record.groups.contains_key(group.key());
        let bytes = if is_stored { encoded_size(group.key()) + OPTIONS_BYTES } else { 0 };
        self.check_filter(group.subject(), bytes, changes)?;
        let qos = self.add_group(&group, filter)?;
        changes.filter_bytes += bytes;
        changes.must_save |= !self.record.clean;
        if !changes.joined.contains(&group) {
            changes.joined.push(group.clone());
        }
        Ok(Added::Shared(group, qos))
    }

    /// Checks a filter that adds `bytes` to the record.
    fn check_filter(&self, subject: &str, bytes: usize, changes: &Changes) -> Result<(), Refused> {
        let bytes_max = FILTER_BYTES_MIN.max(self.clients.bus().options().limits.max_payload as usize / 2);
        if is_reserved(subject.as_bytes()) {
            Err(Refused(Reason::NotAuthorized, "topics under $MQTT and $JS are reserved".to_owned()))
        } else if subject.len() > self.settings.subject_max {
            let error = format!("its subject exceeds the max_control_line of {}", self.settings.subject_max);
            Err(Refused(Reason::InvalidTopicFilter, error))
        } else if bytes > 0 && changes.filter_bytes + bytes > bytes_max {
            let error =
                format!("the session's stored filters would exceed {bytes_max} bytes; raise max_payload");
            Err(Refused(Reason::QuotaExceeded, error))
        } else {
            Ok(())
        }
    }

    /// Subscribes on the bus and updates the record in memory.
    fn add_filter(
        &mut self,
        subject: String,
        filter: &Filter,
        changes: &mut Changes,
    ) -> Result<Added, Refused> {
        let server_options = self.clients.bus().options();
        let (mqtt, options) = (settings(&server_options), options_of(filter));
        let qos = if mqtt.downgrade_qos2_subscribe { filter.qos.min(Qos::AtLeastOnce) } else { filter.qos };
        let previous = self.record.subs.get(&subject).copied();
        let (was_stored, is_stored) = (self.record.stores(previous), self.record.stores(Some(qos as u8)));
        let stores_options = !self.record.clean && options != self.record.options(&subject);
        let mut bytes = if was_stored.is_none() && is_stored.is_some() { encoded_size(&subject) } else { 0 };
        if stores_options && !self.record.options.contains_key(&subject) {
            bytes += encoded_size(&subject) + OPTIONS_BYTES;
        }
        let missing =
            sids(&subject).filter(|(sid, _)| qos != Qos::AtMostOnce && !self.record.cons.contains_key(sid));
        let ack_pending = changes.ack_pending + missing.count() as u64 * u64::from(mqtt.max_ack_pending);
        self.check_filter(&subject, bytes, changes)?;
        if ack_pending > ACK_PENDING_MAX.max(changes.ack_pending) {
            let error = format!(
                "the session's max_ack_pending would add up to more than {ACK_PENDING_MAX}; lower it"
            );
            return Err(Refused(Reason::QuotaExceeded, error));
        }
        let (client, has_consumer) = (Arc::clone(&self.client), qos != Qos::AtMostOnce);
        for (sid, _) in sids(&subject) {
            shared(&client).hold(sid.as_bytes(), &self.account.memory);
        }
        self.listen(&subject, None, previous.is_none() && has_consumer, options)?;
        (changes.filter_bytes, changes.ack_pending) = (changes.filter_bytes + bytes, ack_pending);
        if options == MqttOptions::default() {
            self.record.options.remove(&subject);
        } else {
            self.record.options.insert(subject.clone(), options);
        }
        self.record.subs.insert(subject.clone(), qos as u8);
        changes.must_save |= was_stored != is_stored || stores_options;
        for (sid, own) in sids(&subject) {
            if !has_consumer {
                self.remove_consumer(&sid, changes);
            } else if !self.record.cons.contains_key(&sid) {
                let session = (&*self.seat.hash, self.record.expiry);
                let consumer = Consumer::new(mqtt, session, own, &self.clients.bus().event_id());
                self.record.cons.insert(sid.clone(), consumer);
                changes.created.push((subject.clone(), sid));
                changes.must_save = true;
            }
        }
        let replays = match filter.retain_handling {
            RetainHandling::Always => true,
            RetainHandling::IfNew => previous.is_none(),
            RetainHandling::Never => false,
        };
        Ok(Added::Own { subject, qos, replays })
    }

    /// Adds all of a filter's subscriptions to the bus, or none. With `has_consumer` they leave QoS 1 and 2
    /// messages to a consumer from the start.
    pub(super) fn listen(
        &mut self,
        subject: &str,
        group: Option<&Group>,
        has_consumer: bool,
        options: MqttOptions,
    ) -> Result<(), Refused> {
        let client = Arc::clone(&self.client);
        // A reload replaces the binding before it takes this lock, so it either sees the subscription or its
        // permissions apply here.
        let mut subscriptions = client.subscriptions.lock();
        self.refresh_binding();
        let (binding, server) = (&self.binding, &self.clients.bus().options().limits);
        let count_max = server.max_subscriptions.into_iter().chain(binding.subscriptions_max()).min();
        let limits = (count_max, server.max_sub_tokens.map(usize::from));
        let (queue, mut added) = (group.map(Group::queue), Vec::new());
        for (sid, own) in bus_subscriptions(subject, group) {
            shared(&client).set_options(sid.as_bytes(), options, &self.mark);
            if has_consumer {
                shared(&client).set_has_consumer(sid.as_bytes(), true);
            }
            let (sink, queue) = (Sink::Client(Arc::clone(&client)), queue.as_deref().map(str::as_bytes));
            let new = Subscription::local(sink, own.as_bytes(), queue, sid.as_bytes());
            match subscriptions.add(&binding.account, new, binding.permissions.as_deref(), limits) {
                Ok(Subscribed::Added) => added.push(sid),
                Ok(Subscribed::Duplicate) => {}
                Err(SubscribeError::TooMany)
                    if subscriptions.iter().any(|old| *old.sid == *sid.as_bytes()) => {}
                Err(error) => {
                    for sid in added.iter().chain([&sid]) {
                        subscriptions.remove(&binding.account, sid.as_bytes(), None);
                        shared(&client).set_has_consumer(sid.as_bytes(), false);
                        shared(&client).set_options(sid.as_bytes(), MqttOptions::default(), "");
                    }
                    return Err(error.into());
                }
            }
        }
        Ok(())
    }

    /// Removes a subscription from the bus.
    pub(super) fn stop_listening(&self, sid: &str) {
        self.client.subscriptions.lock().remove(&self.binding.account, sid.as_bytes(), None);
        shared(&self.client).set_options(sid.as_bytes(), MqttOptions::default(), "");
    }

    /// Subscribes to the deliveries of a subscription's consumer, if it has one.
    pub(super) fn attach_consumer(&mut self, sid: &str) {
        let Some(consumer) = self.record.cons.get(sid) else { return };
        shared(&self.client).set_has_consumer(sid.as_bytes(), true);
        if self.inboxes.contains_key(sid) {
            return;
        }
        let inbox = Arc::new(Inbox {
            client: Arc::clone(&self.client),
            mailbox: Arc::clone(&self.mailbox),
            sid: sid.into(),
            consumer: consumer.durable_name.as_str().into(),
        });
        let subscribed =
            self.publisher.subscribe(&self.binding.account, consumer.deliver_subject.as_bytes(), None, inbox);
        let subscription = subscribed.unwrap_or_else(|_| unreachable!("records hold valid deliver subjects"));
        self.inboxes.insert(sid.to_owned(), subscription);
    }

    fn remove_consumer(&mut self, sid: &str, changes: &mut Changes) {
        shared(&self.client).set_has_consumer(sid.as_bytes(), false);
        if let Some(inbox) = self.inboxes.remove(sid) {
            self.publisher.unsubscribe(&self.binding.account, &inbox);
        }
        let Some(consumer) = self.record.cons.remove(sid) else { return };
        self.outbox.forget(&consumer.durable_name);
        changes.ack_pending = changes.ack_pending.saturating_sub(consumer.max_ack_pending.into());
        changes.deleted.push(consumer.durable_name);
        changes.must_save = true;
    }

    /// Returns whether the session had the filter.
    fn remove_filter(&mut self, subject: &str, changes: &mut Changes) -> bool {
        let removed = self.record.subs.remove(subject);
        self.record.options.remove(subject);
        changes.must_save |= self.record.stores(removed).is_some();
        for (sid, _) in sids(subject) {
            self.stop_listening(&sid);
            self.remove_consumer(&sid, changes);
            self.replays.remove(&sid);
        }
        removed.is_some()
    }

    async fn store_changes(&mut self, changes: &mut Changes) -> Result<(), Close> {
        let (store, deleted) = (&self.account.store, std::mem::take(&mut changes.deleted));
        let deletions = deleted.iter().map(|name| store.delete_consumer(store::MESSAGES, name)).collect();
        store.requests.join(deletions).await?;
        if std::mem::take(&mut changes.must_save) { self.save().await } else { Ok(()) }
    }

    /// Removes the filters whose consumer JetStream refuses.
    async fn create_consumers(
        &mut self,
        changes: &mut Changes,
        refusals: &mut Refusals,
    ) -> Result<(), Close> {
        let (store, mut creations) = (&self.account.store, Vec::new());
        for (subject, sid) in std::mem::take(&mut changes.created) {
            let Some(consumer) = self.record.cons.get(&sid) else { continue };
            creations.push(async move {
                let refusal =
                    Refused::of_storage(store.put_consumer(&consumer.durable_name, consumer).await)?;
                Ok::<_, StoreError>(refusal.map(|refused| (subject, refused)))
            });
        }
        for (subject, error) in store.requests.join(creations).await?.into_iter().flatten() {
            if self.record.subs.contains_key(&subject) {
                refusals.add(&subject, &error);
                self.remove_filter(&subject, changes);
            }
        }
        self.store_changes(changes).await
    }

    /// Handles the UNSUBSCRIBE packets at the start of `input` together, and returns their size.
    pub(super) async fn unsubscribe(&mut self, input: &[u8]) -> Result<usize, Close> {
        self.flush();
        let run = lookahead::unsubscribes(input, self.limits(), |packet| trace(&self.client, packet));
        let (mut changes, mut packets) = (Changes::default(), Vec::new());
        for (id, filters) in &run.packets {
            let mut existed = Vec::with_capacity(filters.len());
            for filter in filters {
                existed.push(self.remove(filter, &mut changes));
                tokio::task::coop::consume_budget().await;
            }
            packets.extend(self.encoder.unsubscribed(*id, &existed));
        }
        self.update_marking();
        self.publisher.flush();
        self.store_changes(&mut changes).await?;
        self.send(&packets);
        Ok(run.bytes)
    }

    /// Returns whether the session had the filter, which an invalid one cannot be.
    fn remove(&mut self, filter: &str, changes: &mut Changes) -> bool {
        let Some(group) = self.group_of(filter) else {
            return topic::filter_to_subject(filter)
                .is_ok_and(|subject| self.remove_filter(&subject, changes));
        };
        let existed = group.is_ok_and(|group| self.remove_group(&group));
        changes.must_save |= existed && !self.record.clean;
        existed
    }
}

pub(super) const fn options_of(filter: &Filter) -> MqttOptions {
    MqttOptions { no_local: filter.no_local, retain_as_published: filter.retain_as_published, id: filter.id }
}

/// The SID and the subject of each subscription on the bus that a filter needs.
pub(super) fn bus_subscriptions<'a>(
    subject: &'a str,
    group: Option<&Group>,
) -> impl Iterator<Item = (String, &'a str)> {
    let suffix = group.map(|group| format!(" ${}", group.name())).unwrap_or_default();
    sids(subject).map(move |(sid, own)| (sid + &suffix, own))
}
