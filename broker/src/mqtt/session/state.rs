//! The stored session: claiming, resuming, saving and discarding it.
//!
//! Every write of the record names the sequence that it replaces. A connection that has lost its session to
//! another server therefore cannot change it, even if it missed the announcement of the takeover.

use futures::future::try_join_all;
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
use crate::mqtt::record::{Consumer, Exchange, Record, sids};
use crate::mqtt::settings;
use crate::mqtt::store::{self, Progress};

/// Attempts to write a record that other connections keep changing.
const ATTEMPTS_MAX: usize = 16;
/// The widest range of sequences whose messages are requested again without looking them up.
const BLIND_RANGE_MAX: u64 = 4096;

impl Session {
    /// Claims the session, resumes it if it is persistent, and sends CONNACK.
    pub(in crate::mqtt) async fn open(&mut self) -> Result<(), Close> {
        if self.client.out.is_closing() {
            return Err(CloseReason::ClientClosed.into());
        }
        self.account.store.prepare().await?;
        let is_present = self.claim().await?;
        self.seat.set_claimed(self.sequence);
        let progress = self.inspect_consumers().await?;
        let is_pending = |source: &Source| {
            progress.get(&*source.consumer).is_some_and(|own| source.sequence > own.ack_floor.stream_seq)
        };
        self.outbox = Outbox::recover(std::mem::take(&mut self.record.exchanges), is_pending);
        if is_present && self.outbox.is_idle() {
            self.outbox.skip_to(rand::random());
        }
        shared(&self.client).accept(&self.client.out, is_present);
        self.is_accepted = true;
        let (mut active, mut refusals) = (Vec::new(), Refusals::default());
        for (subject, qos) in self.record.subs.clone() {
            match self.listen(&subject, qos > 0) {
                Ok(()) => active.extend(sids(&subject).map(|(sid, _)| sid)),
                // The consumer stays, so that a mistake in the permissions loses no messages.
                Err(error) => refusals.add(&subject, error),
            }
        }
        self.log_refusals("resume", refusals);
        self.flush();
        self.client.out.flush();
        for sid in active {
            let Some(consumer) = self.record.cons.get(&sid).cloned() else { continue };
            if let Some(progress) = progress.get(&consumer.durable_name) {
                self.request_unacknowledged(&consumer, progress).await?;
            }
            self.attach_consumer(&sid);
        }
        self.last_input = clock::now();
        Ok(())
    }

    /// Writes the record as this connection's. Returns whether an earlier session continues.
    async fn claim(&mut self) -> Result<bool, Close> {
        let mut is_present = false;
        for _ in 0..ATTEMPTS_MAX {
            let (previous, mut stored) = self.load().await?.map_or((0, None), |(at, own)| (at, Some(own)));
            // An attempt whose reply was lost has done its work, but is repeated for the announcement.
            if stored.as_ref().is_none_or(|stored| stored.owner != self.record.owner) {
                let resumed = stored.take_if(|stored| !stored.clean && !self.record.clean);
                is_present = resumed.is_some();
                match &stored {
                    Some(ended) => self.discard(ended).await?,
                    // nats-server leaves such messages behind when a session ends.
                    None if !is_present && !self.record.clean => {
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
                return Ok(is_present);
            }
            self.record.pubrel = releases;
        }
        Err(Close::refuse(Refusal::Unavailable, "another connection keeps changing the session"))
    }

    async fn load(&self) -> Result<Option<(u64, Record)>, Close> {
        let subject = self.account.store.session_subject(&self.seat.hash);
        let Some(stored) = self.account.store.last(store::SESSIONS, &subject).await? else { return Ok(None) };
        let record = Record::decode(&stored.data).map_err(|error| {
            let error = format_args!("message {} of $MQTT_sess is invalid; delete it: {error}", stored.seq);
            Close::refuse(Refusal::Unavailable, error)
        })?;
        if record.id == self.record.id { Ok(Some((stored.seq, record))) } else { Err(collision()) }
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
        let (subject, mut next) = (format!("$MQTT.out.pubrel.{}", self.seat.hash), 1);
        let mut exchanges = Vec::new();
        for _ in 0..u16::MAX {
            let Some(stored) = self.account.store.next_release(&subject, next).await? else { break };
            let id = header::find(&stored.hdrs, b"Nmqtt-PubRel")
                .and_then(|id| str::from_utf8(id).ok()?.parse().ok());
            exchanges.extend(id.map(|id| Exchange(id, true, None)));
            next = stored.seq + 1;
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
        try_join_all(deletions).await?;
        if !record.clean || !self.record.clean {
            store.purge_unreleased(&record.id).await?;
        }
        Ok(())
    }

    /// The positions of the session's consumers, by name. Missing consumers are created again.
    async fn inspect_consumers(&self) -> Result<HashMap<String, Progress>, Close> {
        let (store, mut known) = (&self.account.store, HashMap::new());
        for consumer in self.record.cons.values() {
            match store.progress(&consumer.durable_name).await? {
                Some(progress) => _ = known.insert(consumer.durable_name.clone(), progress),
                None => store.create_consumer(consumer).await?,
            }
        }
        Ok(known)
    }

    /// Makes a consumer repeat the unacknowledged messages first, instead of after `ack_wait`.
    async fn request_unacknowledged(
        &mut self,
        consumer: &Consumer,
        progress: &Progress,
    ) -> Result<(), Close> {
        if progress.num_ack_pending == 0 {
            return Ok(());
        }
        let (mut next, last) =
            (progress.ack_floor.stream_seq.saturating_add(1), progress.delivered.stream_seq);
        let store = &self.account.store;
        for _ in 0..progress.num_ack_pending + BLIND_RANGE_MAX {
            if last.saturating_sub(next) > BLIND_RANGE_MAX {
                let found = store.next(store::MESSAGES, &consumer.filter_subject, next).await?;
                next = found.map_or(u64::MAX, |stored| stored.seq);
            }
            if next > last {
                break;
            }
            // The consumer ignores this for a message that is not pending.
            let subject = store::ack_subject(&consumer.durable_name, next);
            store.requests.notify(&mut self.publisher, subject.as_bytes(), b"-NAK");
            self.publisher.flush();
            next += 1;
        }
        Ok(())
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
                Some((sequence, stored)) if stored.owner == self.record.owner => previous = sequence,
                _ => break,
            }
        }
        Err(Close::error(CloseReason::DuplicateClientId, "the session was taken over or deleted"))
    }

    /// Returns false if the stored record is no longer the one at `previous`.
    async fn write(&mut self, previous: u64, is_claim: bool) -> Result<bool, Close> {
        let json = serde_json::to_vec(&self.record).unwrap_or_else(|_| unreachable!("all keys are strings"));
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
        if must_save || self.has_stored_exchanges {
            self.save().await?;
        }
        actions.retain(|action| !matches!(action, Action::Publish(..)));
        self.perform(actions);
        Ok(())
    }
}
