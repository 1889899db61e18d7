//! SUBSCRIBE and UNSUBSCRIBE.
//!
//! Each filter has a subscription on the bus for QoS 0 messages and, with QoS 1 or 2, a place in a durable consumer.
//! The record names a consumer before it is created and until it is deleted, so that a crash leaves none behind.
//! The record is saved before the consumers change, so that only the session's owner changes them.
//!
//! In the record, a filter counts as its subject plus 5 bytes. With subscription options, it counts as twice
//! that plus `OPTIONS_BYTES`.
//!
//! Messages published before SUBACK may be missed. Paho's `test_subscribe_options` and
//! `test_request_response` fail for that reason: they publish before the other client's SUBACK.

use std::collections::{BTreeMap, BTreeSet};

use protocol::mqtt::{Filter, Qos, Reason, RetainHandling, SHARED_PREFIX, topic};

use super::admission::check_escapes;
use super::context::{Context, shared};
use super::deliver::Deliveries;
use super::filters::{Refusals, Refused, listen, options_of, stop_listening};
use super::groups::add_group;
use super::lookahead::Run;
use super::state::{StoredSession, delete_retired};
use crate::bus::MqttOptions;
use crate::mqtt::close::Close;
use crate::mqtt::consumers::{SHARED_MAX, Stage, filter_of};
use crate::mqtt::group::Group;
use crate::mqtt::message::is_reserved;
use crate::mqtt::record::{Record, encoded_size};
use crate::mqtt::requests::StoreError;
use crate::mqtt::settings;
use crate::mqtt::sid::sids;
use crate::mqtt::store::{self, Query};

/// The room for filters in a record when half of `max_payload` is less. The other half is for its consumers and
/// exchanges, and for the base64 encoding in which it is read: a leafnode carries no larger message.
const FILTER_BYTES_MIN: usize = 256 * 1024;
/// The sum of `max_ack_pending` over a session's consumers: there are no more packet identifiers.
const ACK_PENDING_MAX: u64 = u16::MAX as u64;
/// The bytes of a filter's options or of a membership in the encoded record, at most.
const OPTIONS_BYTES: usize = 96;
/// A bridge's messages do not return to it, and those that it gets stay retained on its side.
const BRIDGE_OPTIONS: MqttOptions = MqttOptions { no_local: true, retain_as_published: true, id: 0 };

/// The changes that consecutive packets make to a session's subscriptions. They share round trips to JetStream.
#[derive(Debug)]
pub(super) struct Changes<'a> {
    cx: &'a mut Context,
    stored: &'a mut StoredSession,
    deliveries: &'a mut Deliveries,
    filter_bytes: usize,
    must_save: bool,
    /// The subject of the filter and the SID of each subscription that has got a place in a consumer.
    placed: Vec<(String, String)>,
    /// The names of the consumers to create or update.
    changed: BTreeSet<String>,
    /// The groups whose consumer is needed.
    joined: Vec<Group>,
}

/// A filter that has passed the checks. JetStream may still refuse its consumer.
#[derive(Debug)]
enum Added {
    Own { subject: String, qos: Qos, replays: bool },
    Shared(Group, Qos),
}

impl<'a> Changes<'a> {
    pub(super) fn new(
        cx: &'a mut Context,
        stored: &'a mut StoredSession,
        deliveries: &'a mut Deliveries,
    ) -> Self {
        let (placed, changed, joined) = Default::default();
        Self { cx, stored, deliveries, filter_bytes: 0, must_save: false, placed, changed, joined }
    }

    /// Handles SUBSCRIBE packets together. The new subscriptions' messages are held until the caller releases them.
    pub(super) async fn subscribe(mut self, run: &Run<Filter>) -> Result<(), Close> {
        self.filter_bytes = self.stored_filter_bytes();
        let mut refusals = Refusals::default();
        let mut accepted = Vec::new();
        for filter in run.packets.iter().flat_map(|(_, filters)| filters) {
            let added = self.add(filter).inspect_err(|refused| refusals.add(&filter.name, refused));
            accepted.push(added.map_err(|refused| refused.0));
            tokio::task::coop::consume_budget().await;
        }
        self.cx.update_marking();
        self.cx.publisher.flush();
        self.avoid_earlier_messages(&mut refusals).await?;
        self.store_changes(&mut refusals).await?;
        let failed = self.deliveries.groups.attach(self.cx, std::mem::take(&mut self.joined)).await?;
        failed.iter().for_each(|(group, refused)| refusals.add(group.key(), refused));
        self.must_save |= !failed.is_empty() && !self.cx.record.clean;
        self.store_changes(&mut refusals).await?;
        refusals.log(self.cx, "subscribe to");
        let (mut granted, mut replayed) = (Vec::with_capacity(accepted.len()), BTreeSet::new());
        for added in accepted {
            granted.push(added.and_then(|added| {
                match added {
                    Added::Own { subject, qos, replays } if self.cx.record.subs.contains_key(&subject) => {
                        sids(&subject).for_each(|(sid, _)| self.deliveries.attach_consumer(self.cx, &sid));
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
        self.cx.publisher.flush();
        self.deliveries.replays.plan(self.cx, replayed).await?;
        let mut granted = granted.as_slice();
        for (id, filters) in &run.packets {
            let (own, later) = granted.split_at(filters.len());
            self.cx.send(&self.cx.encoder.subscribed(*id, own));
            granted = later;
        }
        Ok(())
    }

    /// The bytes that the filters take in the encoded record, at most.
    fn stored_filter_bytes(&self) -> usize {
        let Record { subs, options, groups, clean, .. } = &self.cx.record;
        let stored = subs.iter().filter(|(_, qos)| self.cx.record.stores(Some(**qos)).is_some());
        let with_options = options.keys().chain(groups.keys()).filter(|_| !clean);
        stored
            .map(|(subject, _)| encoded_size(subject))
            .chain(with_options.map(|key| encoded_size(key) + OPTIONS_BYTES))
            .sum()
    }

    fn add(&mut self, filter: &Filter) -> Result<Added, Refused> {
        let invalid = |error| Refused(Reason::InvalidTopicFilter, error);
        let Some(group) = group_of(&filter.name).transpose().map_err(invalid)? else {
            let subject =
                topic::filter_to_subject(&filter.name).map_err(|error| invalid(error.to_string()))?;
            return self.add_filter(subject, filter);
        };
        let is_stored = !self.cx.record.clean && !self.cx.record.groups.contains_key(group.key());
        let bytes = if is_stored { encoded_size(group.key()) + OPTIONS_BYTES } else { 0 };
        self.check_filter(group.subject(), bytes)?;
        let before = self.cx.record.groups.get(group.key()).copied();
        let qos = add_group(self.cx, &group, filter)?;
        self.filter_bytes += bytes;
        self.must_save |= !self.cx.record.clean && before.as_ref() != self.cx.record.groups.get(group.key());
        if !self.joined.contains(&group) {
            self.joined.push(group.clone());
        }
        Ok(Added::Shared(group, qos))
    }

    /// Checks a filter that adds `bytes` to the record.
    fn check_filter(&self, subject: &str, bytes: usize) -> Result<(), Refused> {
        let bytes_max = FILTER_BYTES_MIN.max(self.cx.clients.bus().options().limits.max_payload as usize / 2);
        let (filters, by_memory) = (&self.cx.record.subs, self.cx.clients.bus().buffers.subscriptions_max());
        if is_reserved(subject.as_bytes()) {
            Err(Refused(Reason::NotAuthorized, "topics under $MQTT and $JS are reserved".to_owned()))
        } else if subject.len() > self.cx.settings.subject_max {
            let error =
                format!("its subject exceeds the max_control_line of {}", self.cx.settings.subject_max);
            Err(Refused(Reason::InvalidTopicFilter, error))
        } else if bytes > 0 && self.filter_bytes + bytes > bytes_max {
            let error =
                format!("the session's stored filters would exceed {bytes_max} bytes; raise max_payload");
            Err(Refused(Reason::QuotaExceeded, error))
        } else if by_memory.is_some_and(|max| filters.len() >= max as usize) && !filters.contains_key(subject)
        {
            Err(Refused(Reason::QuotaExceeded, "the server is nearly out of memory".to_owned()))
        } else {
            check_escapes(&self.cx.account.store, subject.as_bytes())
                .map_err(|error| Refused(Reason::InvalidTopicFilter, error))
        }
    }

    /// Subscribes on the bus and updates the record in memory.
    fn add_filter(&mut self, subject: String, filter: &Filter) -> Result<Added, Refused> {
        let server_options = self.cx.clients.bus().options();
        let mqtt = settings(&server_options);
        let options = if self.cx.connect_options.is_bridge { BRIDGE_OPTIONS } else { options_of(filter) };
        let qos = if mqtt.downgrade_qos2_subscribe { filter.qos.min(Qos::AtLeastOnce) } else { filter.qos };
        let previous = self.cx.record.subs.get(&subject).copied();
        let (was_stored, is_stored) =
            (self.cx.record.stores(previous), self.cx.record.stores(Some(qos as u8)));
        let stores_options = !self.cx.record.clean && options != self.cx.record.options(&subject);
        let mut bytes = if was_stored.is_none() && is_stored.is_some() { encoded_size(&subject) } else { 0 };
        if stores_options && !self.cx.record.options.contains_key(&subject) {
            bytes += encoded_size(&subject) + OPTIONS_BYTES;
        }
        self.check_filter(&subject, bytes)?;
        let has_consumer = qos != Qos::AtMostOnce;
        let missing = sids(&subject).map(|(sid, _)| sid);
        let missing: Vec<_> =
            missing.filter(|sid| has_consumer && self.cx.record.cons.of(sid).is_none()).collect();
        for (sid, _) in sids(&subject) {
            shared(&self.cx.client).hold(sid.as_bytes(), &self.cx.account.memory);
        }
        let outcome = missing
            .iter()
            .try_for_each(|sid| self.place(sid, 0))
            .and_then(|()| listen(self.cx, &subject, None, previous.is_none() && has_consumer, options));
        if outcome.is_err() {
            self.cx.record.cons.retain(|sid| missing.iter().all(|own| own != sid));
        }
        outcome?;
        self.filter_bytes += bytes;
        if options == MqttOptions::default() {
            self.cx.record.options.remove(&subject);
        } else {
            self.cx.record.options.insert(subject.clone(), options);
        }
        self.cx.record.subs.insert(subject.clone(), qos as u8);
        self.must_save |= was_stored != is_stored || stores_options || !missing.is_empty();
        self.placed.extend(missing.into_iter().map(|sid| (subject.clone(), sid)));
        sids(&subject).filter(|_| !has_consumer).for_each(|(sid, _)| self.remove_consumer(&sid));
        let replays = match filter.retain_handling {
            RetainHandling::Always => true,
            RetainHandling::IfNew => previous.is_none(),
            RetainHandling::Never => false,
        };
        Ok(Added::Own { subject, qos, replays })
    }

    /// Adds a subscription to a consumer that delivers no message up to the sequence `earlier`, or to a new one.
    fn place(&mut self, sid: &str, earlier: u64) -> Result<(), Refused> {
        let may_share = self.cx.account.store.is_held_by_myelin();
        if let Some(consumer) =
            self.cx.record.cons.share(sid, |own| may_share && own.takes_filter_after(earlier))
        {
            self.changed.insert(consumer.durable_name.clone());
            return Ok(());
        }
        let mut consumer = self.cx.plan_consumer(&self.stored.seat.hash);
        let taken = self.cx.record.cons.ack_pending_max();
        if earlier > 0 && taken > ACK_PENDING_MAX / 2 {
            // Other sessions' messages must not use up the limit. This is a filter's part of a shared consumer.
            consumer.max_ack_pending = consumer.max_ack_pending.div_ceil(SHARED_MAX as u32);
        }
        if taken + u64::from(consumer.max_ack_pending) > ACK_PENDING_MAX {
            let error = format!(
                "the session's max_ack_pending would add up to more than {ACK_PENDING_MAX}; lower it"
            );
            return Err(Refused(Reason::QuotaExceeded, error));
        }
        consumer.sids.push(sid.to_owned());
        self.changed.insert(consumer.durable_name.clone());
        self.cx.record.cons.push(consumer);
        Ok(())
    }

    /// Moves a subscription to a later consumer if its own would deliver messages that precede the subscription. The
    /// stream keeps such messages for other sessions.
    async fn avoid_earlier_messages(&mut self, refusals: &mut Refusals) -> Result<(), Close> {
        let (store, mut calls) = (&self.cx.account.store, Vec::new());
        for (subject, sid) in &self.placed {
            if self.cx.record.cons.of(sid).is_some_and(|own| own.stage == Stage::Created) {
                calls.push(async move {
                    let found = store.get(store::MESSAGES, Query::Last(&filter_of(sid))).await?;
                    Ok::<_, StoreError>(found.map(|last| (subject.clone(), sid.clone(), last.seq)))
                });
            }
        }
        for (subject, sid, earlier) in store.requests.join(calls).await?.into_iter().flatten() {
            if self.cx.record.cons.of(&sid).is_none_or(|own| own.takes_filter_after(earlier)) {
                continue;
            }
            self.vacate(&sid);
            if let Err(refused) = self.place(&sid, earlier) {
                refusals.add(&subject, &refused);
                self.remove_filter(&subject);
            }
        }
        Ok(())
    }

    /// Ends a subscription's deliveries with QoS 1 and 2.
    fn remove_consumer(&mut self, sid: &str) {
        self.vacate(sid);
        self.deliveries.detach_consumer(self.cx, sid);
    }

    /// Takes a subscription out of its consumer, which is deleted if it has no other.
    fn vacate(&mut self, sid: &str) {
        let Some(name) = self.cx.record.cons.remove(sid) else { return };
        if self.cx.record.cons.named(&name).is_some() {
            self.changed.insert(name);
        } else {
            self.deliveries.outbox.forget(&name);
            self.cx.record.retired.push(name);
        }
        self.must_save = true;
    }

    /// Returns whether the session had the filter.
    fn remove_filter(&mut self, subject: &str) -> bool {
        let removed = self.cx.record.subs.remove(subject);
        self.cx.record.options.remove(subject);
        self.must_save |= self.cx.record.stores(removed).is_some();
        for (sid, _) in sids(subject) {
            stop_listening(self.cx, &sid);
            self.remove_consumer(&sid);
            self.deliveries.replays.cancel(&sid);
        }
        removed.is_some()
    }

    /// Saves the record and changes the consumers. Removes the new filters whose consumer JetStream refuses.
    async fn store_changes(&mut self, refusals: &mut Refusals) -> Result<(), Close> {
        while std::mem::take(&mut self.must_save) {
            // A full store gets room for the record from the messages of the filters that end.
            let is_saved = if self.placed.is_empty() {
                self.stored.try_save(self.cx, &self.deliveries.outbox).await?
            } else {
                self.stored.save(self.cx, &self.deliveries.outbox).await.map(|()| true)?
            };
            delete_retired(self.cx, &self.cx.record).await?;
            self.cx.record.retired = Vec::new();
            let failed = self.write_consumers().await?;
            if !is_saved {
                self.stored.save(self.cx, &self.deliveries.outbox).await?;
            }
            for (subject, sid) in std::mem::take(&mut self.placed) {
                if let Some(refused) =
                    self.cx.record.cons.of(&sid).and_then(|own| failed.get(&own.durable_name))
                {
                    refusals.add(&subject, refused);
                    self.remove_filter(&subject);
                }
            }
        }
        Ok(())
    }

    /// Creates and updates the consumers that have changed. Returns JetStream's refusals by name.
    async fn write_consumers(&mut self) -> Result<BTreeMap<String, Refused>, Close> {
        let (store, changed, mut calls) =
            (&self.cx.account.store, std::mem::take(&mut self.changed), Vec::new());
        for consumer in self.cx.record.cons.iter_mut().filter(|own| changed.contains(&own.durable_name)) {
            calls.push(async move {
                let write = async {
                    let exists =
                        consumer.stage != Stage::Planned && store.update_consumer(consumer).await?.is_some();
                    if !exists {
                        consumer.starts_after = store.create_consumer(consumer).await?;
                    }
                    Ok(())
                };
                let refusal = Refused::of_storage(write.await)?;
                Ok::<_, StoreError>(refusal.map(|refused| (consumer.durable_name.clone(), refused)))
            });
        }
        let failed = store.requests.join(calls).await?.into_iter().flatten().collect();
        let planned = self.cx.record.cons.iter_mut().filter(|own| own.stage == Stage::Planned);
        planned.for_each(|consumer| consumer.stage = Stage::Created);
        Ok(failed)
    }

    /// Handles UNSUBSCRIBE packets together.
    pub(super) async fn unsubscribe(mut self, run: &Run<String>) -> Result<(), Close> {
        let mut packets = Vec::new();
        for (id, filters) in &run.packets {
            let mut existed = Vec::with_capacity(filters.len());
            for filter in filters {
                existed.push(self.remove(filter));
                tokio::task::coop::consume_budget().await;
            }
            packets.extend(self.cx.encoder.unsubscribed(*id, &existed));
        }
        self.cx.update_marking();
        self.cx.publisher.flush();
        self.store_changes(&mut Refusals::default()).await?;
        self.cx.send(&packets);
        Ok(())
    }

    /// Returns whether the session had the filter, which an invalid one cannot be.
    fn remove(&mut self, filter: &str) -> bool {
        // A stored MQTT 3.1.1 session may have `$share` as an ordinary level, as nats-server reads it.
        let was_own = topic::filter_to_subject(filter).is_ok_and(|subject| self.remove_filter(&subject));
        let group = group_of(filter).and_then(Result::ok);
        let was_member = group.is_some_and(|group| self.deliveries.groups.remove(self.cx, &group));
        self.must_save |= was_member && !self.cx.record.clean;
        was_own || was_member
    }
}

/// The group of a shared subscription's filter.
fn group_of(filter: &str) -> Option<Result<Group, String>> {
    filter.strip_prefix(SHARED_PREFIX).map(Group::of_filter)
}
