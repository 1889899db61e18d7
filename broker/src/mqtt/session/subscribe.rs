//! SUBSCRIBE and UNSUBSCRIBE.
//!
//! Each filter has a subscription on the bus for QoS 0 messages and, with QoS 1 or 2, a durable consumer. The
//! record names a consumer before it is created and until it is deleted, so that a crash leaves none behind.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use protocol::mqtt::{Qos, encode, topic};
use routing::session::client::{SubscribeError, Subscribed};

use super::{Session, lookahead, shared, trace};
use crate::bus::{Sink, Subscription};
use crate::mqtt::close::{Close, quoted};
use crate::mqtt::mailbox::Inbox;
use crate::mqtt::message::is_reserved;
use crate::mqtt::record::{Consumer, encoded_size, sids, subject_of};
use crate::mqtt::requests::StoreError;
use crate::mqtt::{settings, store};

/// The room for filters in a record when half of `max_payload` is less. The other half is for its consumers and
/// exchanges, and for the base64 encoding in which it is read: a leafnode carries no larger message.
const FILTER_BYTES_MIN: usize = 256 * 1024;
/// The sum of `max_ack_pending` over a session's consumers: there are no more packet identifiers.
const ACK_PENDING_MAX: u64 = u16::MAX as u64;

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
}

/// The refused filters of consecutive packets. They share a line in the log, which a client could flood otherwise.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    first: Option<String>,
    count: usize,
}

impl Refusals {
    pub(super) fn add(&mut self, filter: &str, error: impl std::fmt::Display) {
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
        let stored = self.record.subs.iter().filter(|(_, qos)| self.record.stores(Some(**qos)).is_some());
        let mut changes = Changes {
            filter_bytes: stored.map(|(subject, _)| encoded_size(subject)).sum(),
            ack_pending: self.record.cons.values().map(|consumer| u64::from(consumer.max_ack_pending)).sum(),
            ..Changes::default()
        };
        let mut refusals = Refusals::default();
        let mut accepted = Vec::new();
        for (filter, qos) in run.packets.iter().flat_map(|(_, filters)| filters) {
            let added = self.add_filter(filter, *qos, &mut changes);
            accepted.push(added.map_err(|error| refusals.add(filter, error)).ok());
            tokio::task::coop::consume_budget().await;
        }
        self.publisher.flush();
        self.store_changes(&mut changes).await?;
        self.create_consumers(&mut changes, &mut refusals).await?;
        self.log_refusals("subscribe to", refusals);
        let (mut granted, mut subscribed) = (Vec::with_capacity(accepted.len()), BTreeSet::new());
        for filter in accepted {
            let filter = filter.filter(|(subject, _)| self.record.subs.contains_key(subject));
            for (sid, _) in filter.iter().flat_map(|(subject, _)| sids(subject)) {
                self.attach_consumer(&sid);
                subscribed.insert(sid);
            }
            granted.push(filter.map(|(_, qos)| qos));
        }
        // The subscriber's interest must be on its way to peers before it can tell anyone to publish.
        self.publisher.flush();
        self.plan_replays(subscribed).await?;
        let mut granted = granted.as_slice();
        for (id, filters) in &run.packets {
            let (own, later) = granted.split_at(filters.len());
            self.send(&encode::subscribed(*id, own));
            granted = later;
        }
        self.deliver().await?;
        shared(&self.client).release(&self.client.out);
        self.publisher.mark_dirty(&self.client.out);
        Ok(run.bytes)
    }

    /// Subscribes on the bus and updates the record in memory. Returns the subject and the granted QoS.
    fn add_filter(&mut self, filter: &str, qos: Qos, changes: &mut Changes) -> Result<(String, Qos), String> {
        let options = self.clients.bus().options();
        let mqtt = settings(&options);
        let qos = if mqtt.downgrade_qos2_subscribe { qos.min(Qos::AtLeastOnce) } else { qos };
        let subject = topic::filter_to_subject(filter).map_err(|error| error.to_string())?;
        let previous = self.record.subs.get(&subject).copied();
        let (was_stored, is_stored) = (self.record.stores(previous), self.record.stores(Some(qos as u8)));
        let is_added = was_stored.is_none() && is_stored.is_some();
        let filter_bytes = changes.filter_bytes + if is_added { encoded_size(&subject) } else { 0 };
        let filter_bytes_max = FILTER_BYTES_MIN.max(options.limits.max_payload as usize / 2);
        let missing =
            sids(&subject).filter(|(sid, _)| qos != Qos::AtMostOnce && !self.record.cons.contains_key(sid));
        let ack_pending = changes.ack_pending + missing.count() as u64 * u64::from(mqtt.max_ack_pending);
        if is_reserved(subject.as_bytes()) {
            return Err("topics under $MQTT and $JS are reserved".to_owned());
        } else if subject.len() > self.settings.subject_max {
            return Err(format!("its subject exceeds the max_control_line of {}", self.settings.subject_max));
        } else if is_added && filter_bytes > filter_bytes_max {
            return Err(format!(
                "the session's stored filters would exceed {filter_bytes_max} bytes; raise max_payload"
            ));
        } else if ack_pending > ACK_PENDING_MAX.max(changes.ack_pending) {
            return Err(format!(
                "the session's max_ack_pending would add up to more than {ACK_PENDING_MAX}; lower it"
            ));
        }
        let (client, has_consumer) = (Arc::clone(&self.client), qos != Qos::AtMostOnce);
        for (sid, _) in sids(&subject) {
            shared(&client).hold(sid.as_bytes(), &self.account.memory);
        }
        self.listen(&subject, previous.is_none() && has_consumer)?;
        (changes.filter_bytes, changes.ack_pending) = (filter_bytes, ack_pending);
        self.record.subs.insert(subject.clone(), qos as u8);
        changes.must_save |= was_stored != is_stored;
        for (sid, own) in sids(&subject) {
            if !has_consumer {
                self.remove_consumer(&sid, changes);
            } else if !self.record.cons.contains_key(&sid) {
                let session = (&*self.seat.hash, self.record.clean);
                let consumer = Consumer::new(mqtt, session, own, &self.clients.bus().event_id());
                self.record.cons.insert(sid.clone(), consumer);
                changes.created.push((subject.clone(), sid));
                changes.must_save = true;
            }
        }
        Ok((subject, qos))
    }

    /// Adds all of a filter's subscriptions to the bus, or none. With `has_consumer` they leave QoS 1 and 2
    /// messages to a consumer from the start.
    pub(super) fn listen(&mut self, subject: &str, has_consumer: bool) -> Result<(), String> {
        let client = Arc::clone(&self.client);
        // A reload replaces the binding before it takes this lock, so it either sees the subscription or its
        // permissions apply here.
        let mut subscriptions = client.subscriptions.lock();
        self.refresh_binding();
        let (binding, options) = (&self.binding, self.clients.bus().options());
        let count_max = options.limits.max_subscriptions.into_iter().chain(binding.subscriptions_max()).min();
        let limits = (count_max, options.limits.max_sub_tokens.map(usize::from));
        let mut added = Vec::new();
        for (sid, own) in sids(subject) {
            if has_consumer {
                shared(&client).set_has_consumer(sid.as_bytes(), true);
            }
            let new =
                Subscription::local(Sink::Client(Arc::clone(&client)), own.as_bytes(), None, sid.as_bytes());
            match subscriptions.add(&binding.account, new, binding.permissions.as_deref(), limits) {
                Ok(Subscribed::Added) => added.push(sid),
                Ok(Subscribed::Duplicate) => {}
                Err(SubscribeError::TooMany)
                    if subscriptions.iter().any(|old| *old.sid == *sid.as_bytes()) => {}
                Err(error) => {
                    for sid in added.iter().chain([&sid]) {
                        subscriptions.remove(&binding.account, sid.as_bytes(), None);
                        shared(&client).set_has_consumer(sid.as_bytes(), false);
                    }
                    return Err(error.to_string().replace(char::is_control, " "));
                }
            }
        }
        Ok(())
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

    fn remove_filter(&mut self, subject: &str, changes: &mut Changes) {
        let removed = self.record.subs.remove(subject);
        changes.must_save |= self.record.stores(removed).is_some();
        for (sid, _) in sids(subject) {
            self.client.subscriptions.lock().remove(&self.binding.account, sid.as_bytes(), None);
            self.remove_consumer(&sid, changes);
            self.replays.remove(&sid);
        }
    }

    async fn store_changes(&mut self, changes: &mut Changes) -> Result<(), Close> {
        let (store, deleted) = (&self.account.store, std::mem::take(&mut changes.deleted));
        let deletions = deleted.iter().map(|name| store.delete_consumer(store::MESSAGES, name)).collect();
        store.requests.join(deletions).await?;
        if std::mem::take(&mut changes.must_save) { self.save().await } else { Ok(()) }
    }

    /// Removes the filters whose consumer JetStream refuses, for example at the account's `max_consumers`.
    async fn create_consumers(
        &mut self,
        changes: &mut Changes,
        refusals: &mut Refusals,
    ) -> Result<(), Close> {
        let (store, mut creations) = (&self.account.store, Vec::new());
        for (subject, sid) in std::mem::take(&mut changes.created) {
            let Some(consumer) = self.record.cons.get(&sid) else { continue };
            creations.push(async move {
                match store.create_consumer(consumer).await {
                    Err(error @ StoreError::Refused { .. }) if !error.is_transient() => {
                        Ok(Some((subject, error)))
                    }
                    outcome => outcome.map(|()| None),
                }
            });
        }
        for (subject, error) in store.requests.join(creations).await?.into_iter().flatten() {
            if self.record.subs.contains_key(&subject) {
                refusals.add(&subject, error);
                self.remove_filter(&subject, changes);
            }
        }
        self.store_changes(changes).await
    }

    /// Handles the UNSUBSCRIBE packets at the start of `input` together, and returns their size.
    pub(super) async fn unsubscribe(&mut self, input: &[u8]) -> Result<usize, Close> {
        self.flush();
        let run = lookahead::unsubscribes(input, self.limits(), |packet| trace(&self.client, packet));
        let (filters, mut changes) =
            (run.packets.iter().flat_map(|(_, filters)| filters), Changes::default());
        // A filter without a subject was never subscribed to.
        let subjects: Vec<_> = filters.filter_map(|filter| topic::filter_to_subject(filter).ok()).collect();
        for subject in subjects {
            self.remove_filter(&subject, &mut changes);
            tokio::task::coop::consume_budget().await;
        }
        self.publisher.flush();
        self.store_changes(&mut changes).await?;
        for (id, _) in &run.packets {
            self.send(&encode::unsubscribed(*id));
        }
        Ok(run.bytes)
    }
}
