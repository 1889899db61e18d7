//! The stored session: claiming, resuming, saving and discarding it.
//!
//! Every write of the record names the sequence that it replaces. A connection that has lost its session to
//! another server therefore cannot change it, even if it missed the announcement of the takeover.

use api::error::jetstream::ErrorCode;
use hashbrown::HashMap;
use protocol::error::CloseReason;
use protocol::header;
use protocol::mqtt::encode::Terms;
use protocol::mqtt::{Qos, Reason};

use super::subscribe::Refusals;
use super::{Session, collision, shared};
use crate::base::clock;
use crate::mqtt::aliases::ALIAS_MAX;
use crate::mqtt::close::Close;
use crate::mqtt::group::Group;
use crate::mqtt::outbox::{Action, Outbox, Source};
use crate::mqtt::pipeline::ENTRIES_MAX;
use crate::mqtt::reader::Reader;
use crate::mqtt::record::{Exchange, Record, Unacknowledged, granted_expiry, inactive_threshold, sids};
use crate::mqtt::requests::StoreError;
use crate::mqtt::scan::Cursor;
use crate::mqtt::store::{self, Progress, Query, Save};
use crate::mqtt::{session_streams, settings, sweeper};

/// Attempts to write a record that other connections keep changing.
const ATTEMPTS_MAX: usize = 16;

impl Session {
    /// Claims the session, resumes it if it is persistent, and sends CONNACK.
    pub(in crate::mqtt) async fn open(&mut self) -> Result<(), Close> {
        if self.client.out.is_closing() {
            return Err(CloseReason::ClientClosed.into());
        }
        let store = &self.account.store;
        if store.prepare(Box::pin(session_streams::convert(store))).await? {
            sweeper::start(&self.account);
        }
        if self.encoder.is_5() {
            Box::pin(store.enable_ttl()).await;
        }
        let resumed = self.claim().await?;
        let is_present = resumed.is_some();
        self.seat.set_claimed(self.sequence);
        let progress = self.inspect_consumers().await?;
        let is_pending = |source: &Source| {
            progress.get(&*source.consumer).is_some_and(|own| source.sequence > own.ack_floor.stream_seq)
        };
        self.outbox = Outbox::recover(std::mem::take(&mut self.record.exchanges), is_pending);
        self.outbox.park(resumed.unwrap_or_default(), is_pending);
        if is_present && self.outbox.is_idle() {
            self.outbox.skip_to(rand::random());
        }
        self.accept(is_present);
        self.update_marking();
        let (mut active, mut refusals) = (Vec::new(), Refusals::default());
        for subject in self.record.subs.clone().into_keys() {
            let has_consumers = sids(&subject).all(|(sid, _)| self.record.cons.contains_key(&sid));
            match self.listen(&subject, None, has_consumers, self.record.options(&subject)) {
                Ok(()) => active.extend(sids(&subject).map(|(sid, _)| sid)),
                // The consumer stays, so that a mistake in the permissions loses no messages.
                Err(error) => refusals.add(&subject, &error),
            }
        }
        let groups = self.resume_groups(&mut refusals);
        self.flush();
        self.client.out.flush();
        for (group, refused) in self.attach_groups(groups).await? {
            refusals.add(group.key(), &refused);
        }
        self.log_refusals("resume", refusals);
        self.request_unacknowledged(&active, &progress).await?;
        for sid in active {
            self.attach_consumer(&sid);
        }
        self.last_input = clock::now();
        Ok(())
    }

    fn accept(&mut self, session_present: bool) {
        let expiry = self.record.expiry.unwrap_or(u32::MAX);
        let terms = Terms {
            session_present,
            receive_max: ENTRIES_MAX,
            packet_max: u32::try_from(self.settings.payload_max).unwrap_or(u32::MAX).max(1),
            alias_max: ALIAS_MAX,
            rejects_qos_2: self.settings.rejects_qos_2,
            session_expiry: Some(expiry).filter(|expiry| *expiry != self.connect_options.session_expiry),
            assigned_id: self.connect_options.is_id_assigned.then_some(&self.record.id),
        };
        shared(&self.client).accept(&self.client.out, &terms);
        self.is_accepted = true;
        self.clients.log_connected(&self.client);
    }

    /// Writes the record as this connection's. If an earlier session continues, returns its QoS 1 identifiers.
    async fn claim(&mut self) -> Result<Option<Unacknowledged>, Close> {
        let mut unacknowledged = None;
        for _ in 0..ATTEMPTS_MAX {
            let (previous, mut stored) = self.load().await?;
            // An attempt whose reply was lost has done its work, but is repeated for the announcement.
            if stored.as_ref().is_none_or(|stored| stored.owner != self.record.owner) {
                let continues = match &stored {
                    Some(stored) if !self.connect_options.clean_start => self.is_alive(stored).await?,
                    _ => false,
                };
                let mut resumed = stored.take_if(|_| continues);
                // A resumed session may have stored QoS 2 state, even if it ends with this connection.
                self.record.clean = self.record.expiry == Some(0) && !continues;
                unacknowledged = resumed.as_mut().map(|own| std::mem::take(&mut own.unacknowledged));
                match &stored {
                    Some(ended) => self.discard(ended).await?,
                    // nats-server leaves such messages behind when a session ends.
                    None if resumed.is_none() && !self.record.clean => {
                        self.account.store.purge_unreleased(&self.record.token()).await?;
                    }
                    None => {}
                }
                self.adopt(resumed.unwrap_or_default()).await?;
            }
            let releases = self.record.pubrel.take();
            if self.write(previous, Save::Claim).await? {
                if let Some(consumer) = releases {
                    self.account.store.delete_consumer(store::RELEASES, &consumer.durable_name).await?;
                }
                return Ok(unacknowledged);
            }
            self.record.pubrel = releases;
        }
        Err(Close::refuse(Reason::ServerUnavailable, "another connection keeps changing the session"))
    }

    /// Whether a stored session has not expired. One that lost its server has no deadline, and lasts as long as its
    /// consumers.
    async fn is_alive(&self, stored: &Record) -> Result<bool, Close> {
        if stored.has_ended(clock::unix_millis()) {
            return Ok(false);
        } else if stored.expiry.is_none() || stored.expires_at.is_some() || stored.cons.is_empty() {
            return Ok(true);
        }
        let store = &self.account.store;
        let calls = stored.cons.values().map(|consumer| store.progress(&consumer.durable_name)).collect();
        Ok(store.requests.join(calls).await?.iter().any(Option::is_some))
    }

    /// The stored record and its sequence, which is zero for none. A clean start replaces an invalid record.
    async fn load(&self) -> Result<(u64, Option<Record>), Close> {
        let Some(stored) = self.account.store.session(&self.seat.hash).await? else {
            return Ok((0, None));
        };
        let sequence = stored.seq;
        match Record::decode(&stored.data) {
            Ok(record) if record.id == self.record.id => Ok((sequence, Some(record))),
            Ok(_) => Err(collision()),
            Err(error) if self.connect_options.clean_start => {
                self.log_error(format_args!(
                    "Replacing the invalid message {sequence} of $MQTT_sess: {error}"
                ));
                Ok((sequence, None))
            }
            Err(error) => Err(Close::refuse(
                Reason::ServerUnavailable,
                format_args!(
                    "message {sequence} of $MQTT_sess is invalid; delete it or connect with a clean session: {error}"
                ),
            )),
        }
    }

    /// Continues with the subscriptions and exchanges of a stored record, including nats-server's open PUBRELs.
    async fn adopt(
        &mut self,
        Record { mut subs, cons, pubrel, mut exchanges, expiry, lineage, options, groups, .. }: Record,
    ) -> Result<(), Close> {
        let server_options = self.clients.bus().options();
        if settings(&server_options).downgrade_qos2_subscribe {
            subs.values_mut().for_each(|qos| *qos = (*qos).min(Qos::AtLeastOnce as u8));
        }
        if pubrel.is_some() {
            exchanges.extend(self.open_releases().await?);
        }
        let record = &mut self.record;
        (record.subs, record.cons, record.pubrel, record.exchanges) = (subs, cons, pubrel, exchanges);
        record.lineage =
            if lineage.is_empty() && self.encoder.is_5() { record.owner.clone() } else { lineage };
        // A client of MQTT 3.1.1 could not end the subscriptions and options of version 5.
        if self.encoder.is_5() {
            (record.options, record.groups) = (options, groups);
        }
        if self.encoder.is_5() || expiry.is_some() {
            record.follow_expiry(settings(&server_options));
        }
        Ok(())
    }

    /// The PUBRELs that nats-server has stored for this session.
    async fn open_releases(&self) -> Result<Vec<Exchange>, Close> {
        let filter = format!("$MQTT.out.pubrel.{}", self.seat.hash);
        let last = match self.account.store.get(store::RELEASES, Query::Last(&filter)).await {
            Err(error) if error.is(&[ErrorCode::STREAM_NOT_FOUND]) => 0,
            newest => newest?.map_or(0, |newest| newest.seq),
        };
        let mut cursors = [Cursor { filter, first: 1, last, is_single: false }];
        let (mut reader, mut exchanges) = (Reader::new(&self.account, store::RELEASES), Vec::new());
        let mut room = usize::from(u16::MAX);
        while room > 0 {
            let page = reader.page(&cursors, room).await?;
            room -= page.messages.len();
            for (_, stored) in page.messages {
                let id = header::find(&stored.hdrs, b"Nmqtt-PubRel")
                    .and_then(|id| str::from_utf8(id).ok()?.parse().ok());
                exchanges.extend(id.map(|id| Exchange(id, true, None)));
            }
            let Some(next) = page.next else { break };
            cursors[0].first = next.sequence;
        }
        Ok(exchanges)
    }

    /// Deletes everything of a session except its record.
    async fn discard(&self, record: &Record) -> Result<(), Close> {
        let store = &self.account.store;
        let of_messages = record.cons.values().map(|consumer| (store::MESSAGES, consumer));
        let consumers =
            of_messages.chain(record.pubrel.as_deref().map(|consumer| (store::RELEASES, consumer)));
        let mut deletions = Vec::new();
        for (stream, consumer) in consumers {
            deletions.push(store.delete_consumer(stream, &consumer.durable_name));
        }
        store.requests.join(deletions).await?;
        if !record.clean || !self.record.clean {
            store.purge_unreleased(&record.token()).await?;
        }
        Ok(())
    }

    /// The positions of the session's consumers, by name. Missing consumers are created again, and the thresholds of
    /// the others are updated.
    async fn inspect_consumers(&self) -> Result<HashMap<String, Progress>, Close> {
        let (store, mut calls) = (&self.account.store, Vec::new());
        for consumer in self.record.cons.values() {
            calls.push(async move {
                let name = &consumer.durable_name;
                let progress = store.progress(name).await?;
                match &progress {
                    None => store.put_consumer(name, consumer).await?,
                    Some(own) if consumer.follows_expiry => {
                        store.set_inactive_threshold(name, &own.config, consumer.inactive_threshold).await?;
                    }
                    Some(_) => {}
                }
                Ok::<_, StoreError>(progress.map(|progress| (consumer.durable_name.clone(), progress)))
            });
        }
        Ok(store.requests.join(calls).await?.into_iter().flatten().collect())
    }

    /// Stores the subscriptions and the QoS 2 exchanges.
    pub(super) async fn save(&mut self) -> Result<(), Close> {
        self.save_as(Save::Update).await
    }

    async fn save_as(&mut self, save: Save) -> Result<(), Close> {
        self.record.exchanges = if self.record.clean { Vec::new() } else { self.outbox.exchanges() };
        let mut previous = self.sequence;
        for _ in 0..ATTEMPTS_MAX {
            if self.write(previous, save).await? {
                self.record.exchanges = Vec::new();
                return Ok(());
            }
            // The conflict may be with an attempt whose reply was lost.
            match self.load().await? {
                (sequence, Some(stored)) if stored.owner == self.record.owner => previous = sequence,
                _ => break,
            }
        }
        Err(Close::error(CloseReason::DuplicateClientId, "the session was taken over or deleted"))
    }

    /// Returns false if the stored record is no longer the one at `previous`.
    async fn write(&mut self, previous: u64, save: Save) -> Result<bool, Close> {
        let json = self.record.encode();
        let saved = self.account.store.save_session(&self.seat.hash, &json, previous, save).await?;
        let Some(sequence) = saved else { return Ok(false) };
        (self.sequence, self.has_stored_exchanges) = (sequence, !self.record.exchanges.is_empty());
        Ok(true)
    }

    /// Deletes a session that ends with its connection, or stores its deadline and its last acknowledgements.
    pub(super) async fn leave(&mut self) -> Result<(), Close> {
        if self.record.expiry == Some(0) {
            self.discard(&self.record).await?;
            return Ok(self.account.store.delete(store::SESSIONS, self.sequence).await?);
        }
        // The outbox of a session that was never resumed lacks the stored exchanges.
        if !self.is_accepted {
            return Ok(());
        }
        let (mut actions, must_save) = self.outbox.take_actions();
        self.record.unacknowledged = self.outbox.unacknowledged();
        let (options, expiry) = (self.clients.bus().options(), self.record.expiry);
        let is_changed = self.encoder.is_5()
            && expiry != granted_expiry(settings(&options), self.connect_options.session_expiry);
        if is_changed {
            self.record.follow_expiry(settings(&options));
        }
        if let Some((seconds, ttl)) = expiry.zip(inactive_threshold(settings(&options), expiry)) {
            self.record.expires_at = Some(clock::unix_millis() + 1000 * u64::from(seconds));
            self.save_as(Save::Expiring(ttl)).await?;
        } else if must_save
            || is_changed
            || self.has_stored_exchanges
            || !self.record.unacknowledged.is_empty()
        {
            self.save().await?;
        }
        actions.retain(|action| !matches!(action, Action::Publish(..)));
        self.perform(actions);
        self.flush();
        if is_changed { Box::pin(self.update_thresholds()).await } else { Ok(()) }
    }

    /// Applies an expiry interval that DISCONNECT has changed. A missing consumer is not created, since the next
    /// connection may have deleted it.
    async fn update_thresholds(&self) -> Result<(), Close> {
        let (store, mut calls) = (&self.account.store, Vec::new());
        for consumer in self.record.cons.values() {
            calls.push(async move {
                let Some(own) = store.progress(&consumer.durable_name).await? else { return Ok(()) };
                store
                    .set_inactive_threshold(&consumer.durable_name, &own.config, consumer.inactive_threshold)
                    .await
            });
        }
        store.requests.join(calls).await?;
        for group in self.record.groups.keys().filter_map(|key| Group::of_key(key)) {
            if let Err(refused) = self.ensure_consumer(&group).await? {
                self.log_error(format_args!(
                    "Cannot extend the shared subscription {:?}: {}",
                    group.key(),
                    refused.1
                ));
            }
        }
        Ok(())
    }

    /// Stores the QoS 1 identifiers for the connection that takes the session over. On this server, that one waits
    /// for the write. Another server has replaced the record already, so the write changes nothing.
    pub(super) async fn hand_over(&mut self) -> Result<(), Close> {
        self.record.unacknowledged = self.outbox.unacknowledged();
        if !self.record.unacknowledged.is_empty() {
            self.record.exchanges = self.outbox.exchanges();
            self.write(self.sequence, Save::Update).await?;
        }
        Ok(())
    }
}
