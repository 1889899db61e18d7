//! The stored session: claiming, resuming, saving and discarding it.
//!
//! Every write of the record names the sequence that it replaces. A connection that has lost its session to
//! another server therefore cannot change it, even if it missed the announcement of the takeover.

use api::error::jetstream::ErrorCode;
use hashbrown::HashMap;
use protocol::error::CloseReason;
use protocol::header;
use protocol::mqtt::Qos;
use protocol::mqtt::encode::Refusal;

use super::subscribe::Refusals;
use super::{Session, collision, shared};
use crate::base::clock;
use crate::mqtt::close::Close;
use crate::mqtt::outbox::{Action, Outbox, Source};
use crate::mqtt::reader::Reader;
use crate::mqtt::record::{Exchange, Record, Unacknowledged, sids};
use crate::mqtt::requests::StoreError;
use crate::mqtt::scan::Cursor;
use crate::mqtt::store::{self, Progress, Query};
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
        shared(&self.client).accept(&self.client.out, is_present);
        self.is_accepted = true;
        self.clients.log_connected(&self.client);
        let (mut active, mut refusals) = (Vec::new(), Refusals::default());
        for subject in self.record.subs.clone().into_keys() {
            let has_consumers = sids(&subject).all(|(sid, _)| self.record.cons.contains_key(&sid));
            match self.listen(&subject, has_consumers) {
                Ok(()) => active.extend(sids(&subject).map(|(sid, _)| sid)),
                // The consumer stays, so that a mistake in the permissions loses no messages.
                Err(error) => refusals.add(&subject, error),
            }
        }
        self.log_refusals("resume", refusals);
        self.flush();
        self.client.out.flush();
        self.request_unacknowledged(&active, &progress).await?;
        for sid in active {
            self.attach_consumer(&sid);
        }
        self.last_input = clock::now();
        Ok(())
    }

    /// Writes the record as this connection's. If an earlier session continues, returns its QoS 1 identifiers.
    async fn claim(&mut self) -> Result<Option<Unacknowledged>, Close> {
        let mut unacknowledged = None;
        for _ in 0..ATTEMPTS_MAX {
            let (previous, mut stored) = self.load().await?;
            // An attempt whose reply was lost has done its work, but is repeated for the announcement.
            if stored.as_ref().is_none_or(|stored| stored.owner != self.record.owner) {
                let mut resumed = stored.take_if(|stored| !stored.clean && !self.record.clean);
                unacknowledged = resumed.as_mut().map(|own| std::mem::take(&mut own.unacknowledged));
                match &stored {
                    Some(ended) => self.discard(ended).await?,
                    // nats-server leaves such messages behind when a session ends.
                    None if resumed.is_none() && !self.record.clean => {
                        self.account.store.purge_unreleased(&self.record.id).await?;
                    }
                    None => {}
                }
                self.adopt(resumed.unwrap_or_default()).await?;
            }
            let releases = self.record.pubrel.take();
            if self.write(previous, true).await? {
                if let Some(consumer) = releases {
                    self.account.store.delete_consumer(store::RELEASES, &consumer.durable_name).await?;
                }
                return Ok(unacknowledged);
            }
            self.record.pubrel = releases;
        }
        Err(Close::refuse(Refusal::Unavailable, "another connection keeps changing the session"))
    }

    /// The stored record and its sequence, which is zero for none. A clean session replaces an invalid record.
    async fn load(&self) -> Result<(u64, Option<Record>), Close> {
        let (store, hash) = (&self.account.store, &self.seat.hash);
        let Some(stored) =
            store.get(store::SESSIONS, Query::Last(&store.stored_session_subject(hash))).await?
        else {
            return Ok((0, None));
        };
        let sequence = stored.seq;
        match Record::decode(&stored.data) {
            Ok(record) if record.id == self.record.id => Ok((sequence, Some(record))),
            Ok(_) => Err(collision()),
            Err(error) if self.record.clean => {
                self.log_error(format_args!(
                    "Replacing the invalid message {sequence} of $MQTT_sess: {error}"
                ));
                Ok((sequence, None))
            }
            Err(error) => Err(Close::refuse(
                Refusal::Unavailable,
                format_args!(
                    "message {sequence} of $MQTT_sess is invalid; delete it or connect with a clean session: {error}"
                ),
            )),
        }
    }

    /// Continues with the subscriptions and exchanges of a stored record, including nats-server's open PUBRELs.
    async fn adopt(
        &mut self,
        Record { mut subs, cons, pubrel, mut exchanges, .. }: Record,
    ) -> Result<(), Close> {
        if settings(&self.clients.bus().options()).downgrade_qos2_subscribe {
            subs.values_mut().for_each(|qos| *qos = (*qos).min(Qos::AtLeastOnce as u8));
        }
        if pubrel.is_some() {
            exchanges.extend(self.open_releases().await?);
        }
        let record = &mut self.record;
        (record.subs, record.cons, record.pubrel, record.exchanges) = (subs, cons, pubrel, exchanges);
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
            store.purge_unreleased(&record.id).await?;
        }
        Ok(())
    }

    /// The positions of the session's consumers, by name. Missing consumers are created again.
    async fn inspect_consumers(&self) -> Result<HashMap<String, Progress>, Close> {
        let (store, mut calls) = (&self.account.store, Vec::new());
        for consumer in self.record.cons.values() {
            calls.push(async move {
                let progress = store.progress(&consumer.durable_name).await?;
                if progress.is_none() {
                    store.create_consumer(consumer).await?;
                }
                Ok::<_, StoreError>(progress.map(|progress| (consumer.durable_name.clone(), progress)))
            });
        }
        Ok(store.requests.join(calls).await?.into_iter().flatten().collect())
    }

    /// Stores the subscriptions and the QoS 2 exchanges.
    pub(super) async fn save(&mut self) -> Result<(), Close> {
        self.record.exchanges = if self.record.clean { Vec::new() } else { self.outbox.exchanges() };
        let mut previous = self.sequence;
        for _ in 0..ATTEMPTS_MAX {
            if self.write(previous, false).await? {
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
    async fn write(&mut self, previous: u64, is_claim: bool) -> Result<bool, Close> {
        let json = self.record.encode();
        let saved = self.account.store.save_session(&self.seat.hash, &json, previous, is_claim).await?;
        let Some(sequence) = saved else { return Ok(false) };
        (self.sequence, self.has_stored_exchanges) = (sequence, !self.record.exchanges.is_empty());
        Ok(true)
    }

    /// Deletes a clean session, or stores the last acknowledgements of a persistent one.
    pub(super) async fn leave(&mut self) -> Result<(), Close> {
        if self.record.clean {
            self.discard(&self.record).await?;
            return Ok(self.account.store.delete(store::SESSIONS, self.sequence).await?);
        }
        // The outbox of a session that was never resumed lacks the stored exchanges.
        if !self.is_accepted {
            return Ok(());
        }
        let (mut actions, must_save) = self.outbox.take_actions();
        self.record.unacknowledged = self.outbox.unacknowledged();
        if must_save || self.has_stored_exchanges || !self.record.unacknowledged.is_empty() {
            self.save().await?;
        }
        actions.retain(|action| !matches!(action, Action::Publish(..)));
        self.perform(actions);
        Ok(())
    }

    /// Stores the QoS 1 identifiers for the connection that takes the session over. On this server, that one waits
    /// for the write. Another server has replaced the record already, so the write changes nothing.
    pub(super) async fn hand_over(&mut self) -> Result<(), Close> {
        self.record.unacknowledged = self.outbox.unacknowledged();
        if !self.record.unacknowledged.is_empty() {
            self.record.exchanges = self.outbox.exchanges();
            self.write(self.sequence, false).await?;
        }
        Ok(())
    }
}
