//! SUBSCRIBE and UNSUBSCRIBE.
//!
//! Each filter has a subscription on the bus for QoS 0 messages and, with QoS 1 or 2, a durable consumer. The
//! record names a consumer before it is created and until it is deleted, so that a crash leaves none behind.

use std::collections::BTreeSet;

use protocol::mqtt::{Filter, Qos, Reason, RetainHandling, SHARED_PREFIX, topic};

use super::admission::check_escapes;
use super::context::{Context, shared};
use super::deliver::Deliveries;
use super::filters::{Refusals, Refused, listen, options_of, stop_listening};
use super::groups::add_group;
use super::lookahead::Run;
use super::state::StoredSession;
use crate::bus::MqttOptions;
use crate::mqtt::close::Close;
use crate::mqtt::group::Group;
use crate::mqtt::message::is_reserved;
use crate::mqtt::record::{Consumer, Record, encoded_size};
use crate::mqtt::requests::StoreError;
use crate::mqtt::sid::sids;
use crate::mqtt::{settings, store};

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

impl<'a> Changes<'a> {
    pub(super) fn new(
        cx: &'a mut Context,
        stored: &'a mut StoredSession,
        deliveries: &'a mut Deliveries,
    ) -> Self {
        let (created, deleted, joined) = (Vec::new(), Vec::new(), Vec::new());
        Self {
            cx,
            stored,
            deliveries,
            filter_bytes: 0,
            ack_pending: 0,
            must_save: false,
            created,
            deleted,
            joined,
        }
    }

    /// Handles SUBSCRIBE packets together. The new subscriptions' messages are held until the caller releases them.
    pub(super) async fn subscribe(mut self, run: &Run<Filter>) -> Result<(), Close> {
        self.filter_bytes = self.stored_filter_bytes();
        self.ack_pending =
            self.cx.record.cons.values().map(|consumer| u64::from(consumer.max_ack_pending)).sum();
        let mut refusals = Refusals::default();
        let mut accepted = Vec::new();
        for filter in run.packets.iter().flat_map(|(_, filters)| filters) {
            let added = self.add(filter).inspect_err(|refused| refusals.add(&filter.name, refused));
            accepted.push(added.map_err(|refused| refused.0));
            tokio::task::coop::consume_budget().await;
        }
        self.cx.update_marking();
        self.cx.publisher.flush();
        self.store_changes().await?;
        let failed = self.deliveries.groups.attach(self.cx, std::mem::take(&mut self.joined)).await?;
        failed.iter().for_each(|(group, refused)| refusals.add(group.key(), refused));
        self.must_save |= !failed.is_empty() && !self.cx.record.clean;
        self.create_consumers(&mut refusals).await?;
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
        let missing = sids(&subject)
            .filter(|(sid, _)| qos != Qos::AtMostOnce && !self.cx.record.cons.contains_key(sid));
        let ack_pending = self.ack_pending + missing.count() as u64 * u64::from(mqtt.max_ack_pending);
        self.check_filter(&subject, bytes)?;
        if ack_pending > ACK_PENDING_MAX.max(self.ack_pending) {
            let error = format!(
                "the session's max_ack_pending would add up to more than {ACK_PENDING_MAX}; lower it"
            );
            return Err(Refused(Reason::QuotaExceeded, error));
        }
        let has_consumer = qos != Qos::AtMostOnce;
        for (sid, _) in sids(&subject) {
            shared(&self.cx.client).hold(sid.as_bytes(), &self.cx.account.memory);
        }
        listen(self.cx, &subject, None, previous.is_none() && has_consumer, options)?;
        (self.filter_bytes, self.ack_pending) = (self.filter_bytes + bytes, ack_pending);
        if options == MqttOptions::default() {
            self.cx.record.options.remove(&subject);
        } else {
            self.cx.record.options.insert(subject.clone(), options);
        }
        self.cx.record.subs.insert(subject.clone(), qos as u8);
        self.must_save |= was_stored != is_stored || stores_options;
        for (sid, own) in sids(&subject) {
            if !has_consumer {
                self.remove_consumer(&sid);
            } else if !self.cx.record.cons.contains_key(&sid) {
                let session = (&*self.stored.seat.hash, self.cx.record.expiry);
                let consumer = Consumer::new(mqtt, session, own, &self.cx.clients.bus().event_id());
                self.cx.record.cons.insert(sid.clone(), consumer);
                self.created.push((subject.clone(), sid));
                self.must_save = true;
            }
        }
        let replays = match filter.retain_handling {
            RetainHandling::Always => true,
            RetainHandling::IfNew => previous.is_none(),
            RetainHandling::Never => false,
        };
        Ok(Added::Own { subject, qos, replays })
    }

    fn remove_consumer(&mut self, sid: &str) {
        self.deliveries.detach_consumer(self.cx, sid);
        let Some(consumer) = self.cx.record.cons.remove(sid) else { return };
        self.deliveries.outbox.forget(&consumer.durable_name);
        self.ack_pending = self.ack_pending.saturating_sub(consumer.max_ack_pending.into());
        self.deleted.push(consumer.durable_name);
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

    async fn store_changes(&mut self) -> Result<(), Close> {
        let (store, deleted) = (&self.cx.account.store, std::mem::take(&mut self.deleted));
        let deletions = deleted.iter().map(|name| store.delete_consumer(store::MESSAGES, name)).collect();
        store.requests.join(deletions).await?;
        if std::mem::take(&mut self.must_save) {
            self.stored.save(self.cx, &self.deliveries.outbox).await
        } else {
            Ok(())
        }
    }

    /// Removes the filters whose consumer JetStream refuses.
    async fn create_consumers(&mut self, refusals: &mut Refusals) -> Result<(), Close> {
        let (store, mut creations) = (&self.cx.account.store, Vec::new());
        for (subject, sid) in std::mem::take(&mut self.created) {
            let Some(consumer) = self.cx.record.cons.get(&sid) else { continue };
            creations.push(async move {
                let refusal =
                    Refused::of_storage(store.put_consumer(&consumer.durable_name, consumer).await)?;
                Ok::<_, StoreError>(refusal.map(|refused| (subject, refused)))
            });
        }
        for (subject, error) in store.requests.join(creations).await?.into_iter().flatten() {
            if self.cx.record.subs.contains_key(&subject) {
                refusals.add(&subject, &error);
                self.remove_filter(&subject);
            }
        }
        self.store_changes().await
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
        self.store_changes().await?;
        self.cx.send(&packets);
        Ok(())
    }

    /// Returns whether the session had the filter, which an invalid one cannot be.
    fn remove(&mut self, filter: &str) -> bool {
        // For an earlier release, `$share` was an ordinary level in MQTT 3.1.1.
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
