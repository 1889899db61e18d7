//! The stored session: claiming, resuming, saving and discarding it.
//!
//! Every write of the record names the sequence that it replaces. A connection that has lost its session to
//! another server therefore cannot change it, even if it missed the announcement of the takeover.
//!
//! On a server without routes, gateways and leafnodes, no takeover can be missed. A clean session there has a record only
//! for its will, for its consumers, or to replace an earlier record.
//!
//! A clean session replaces an invalid record, and a persistent one gets return code 3. On a full store,
//! UNSUBSCRIBE works if it frees enough room, and a session of version 5 keeps its earlier expiry time until
//! its record can be written.
//!
//! An expired session's QoS 2 messages that wait for PUBREL stay until its client ID returns. So does its
//! record if its server crashed. After `$MQTT_sess` is replaced, a connection closes when it next updates a
//! session that the stream lacks.

use api::error::jetstream::ErrorCode;
use protocol::error::CloseReason;
use protocol::header;
use protocol::mqtt::{Qos, Reason};

use super::context::Context;
use super::groups::ensure_consumer;
use crate::base::clock;
use crate::bus::MqttOptions;
use crate::bus::extension::is_alone;
use crate::mqtt::close::Close;
use crate::mqtt::group::Group;
use crate::mqtt::outbox::Outbox;
use crate::mqtt::reader::Reader;
use crate::mqtt::record::{Exchange, Record, Unacknowledged, granted_expiry, inactive_threshold};
use crate::mqtt::registry::{Seat, UNSTORED};
use crate::mqtt::requests::StoreError;
use crate::mqtt::scan::Cursor;
use crate::mqtt::settings;
use crate::mqtt::store::{self, Query, Save};

/// Attempts to write a record that other connections keep changing.
const ATTEMPTS_MAX: usize = 16;

/// A connection's claim on its stored session.
#[derive(Debug)]
pub(super) struct StoredSession {
    pub(super) seat: Seat,
    /// The sequence of the stored record; zero until the session is claimed, and if it has none.
    sequence: u64,
    /// Whether the end of the connection must replace the stored record: it has QoS 2 exchanges, or lacks the claim.
    is_stale: bool,
}

impl StoredSession {
    pub(super) const fn new(seat: Seat) -> Self {
        Self { seat, sequence: 0, is_stale: false }
    }

    pub(super) const fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(super) const fn is_claimed(&self) -> bool {
        self.sequence > 0
    }

    /// Makes the session this connection's. If an earlier session continues, returns its QoS 1 identifiers.
    pub(super) async fn claim(
        &mut self,
        cx: &mut Context,
        has_will: bool,
    ) -> Result<Option<Unacknowledged>, Close> {
        let store = &cx.account.store;
        let stores_nothing =
            cx.record.expiry == Some(0) && !has_will && is_alone(&cx.clients.bus().options());
        if stores_nothing && !cx.connect_options.clean_start {
            store.refresh_domains().await?;
        }
        store.move_session(&self.seat.hash).await?;
        if stores_nothing && store.lacks_session(&self.seat.hash).await? {
            cx.record.clean = true;
            self.seat.set_claimed(0);
            return Ok(None);
        }
        Box::pin(self.claim_by_write(cx)).await
    }

    /// Writes the record as this connection's.
    async fn claim_by_write(&mut self, cx: &mut Context) -> Result<Option<Unacknowledged>, Close> {
        let mut unacknowledged = None;
        for _ in 0..ATTEMPTS_MAX {
            let (previous, mut stored) = self.load(cx).await?;
            if previous == 0 && !cx.connect_options.clean_start {
                cx.account.store.refresh_domains().await?;
                if cx.account.store.move_session(&self.seat.hash).await? {
                    continue;
                }
            }
            // An attempt whose reply was lost has done its work, but is repeated for the announcement.
            if stored.as_ref().is_none_or(|stored| stored.owner != cx.record.owner) {
                let continues = match &stored {
                    Some(stored) if !cx.connect_options.clean_start => is_alive(cx, stored).await?,
                    _ => false,
                };
                let mut resumed = stored.take_if(|_| continues);
                if let Some(resumed) = &resumed {
                    delete_retired(cx, resumed).await?;
                }
                // A resumed session may have stored QoS 2 state, even if it ends with this connection.
                cx.record.clean = cx.record.expiry == Some(0) && !continues;
                unacknowledged = resumed.as_mut().map(|own| std::mem::take(&mut own.unacknowledged));
                match &stored {
                    Some(ended) => discard(cx, ended).await?,
                    // nats-server leaves such messages behind when a session ends.
                    None if resumed.is_none() && !cx.record.clean => {
                        cx.account.store.purge_unreleased(&cx.record.token()).await?;
                    }
                    None => {}
                }
                self.adopt(cx, resumed.unwrap_or_default()).await?;
            }
            let releases = cx.record.pubrel.take();
            let is_written = match self.write(cx, previous, Save::Claim).await {
                Err(error)
                    if error.is_full()
                        && releases.is_none()
                        && (cx.record.clean || unacknowledged.is_some()) =>
                {
                    self.claim_without_write(cx, previous).await?;
                    true
                }
                outcome => outcome?,
            };
            if is_written {
                if let Some(consumer) = releases {
                    cx.account.store.delete_consumer(store::RELEASES, &consumer.durable_name).await?;
                }
                self.seat.set_claimed(self.sequence);
                return Ok(unacknowledged);
            }
            cx.record.pubrel = releases;
        }
        Err(Close::refuse(Reason::ServerUnavailable, "another connection keeps changing the session"))
    }

    /// A full store admits the sessions that need no new record: a resumed one, which may drain it, and a clean one.
    async fn claim_without_write(&mut self, cx: &Context, previous: u64) -> Result<(), StoreError> {
        if !cx.record.clean {
            (self.sequence, self.is_stale) = (previous, true);
        } else if previous > 0 {
            cx.account.store.delete(store::SESSIONS, previous).await?;
        }
        cx.account.store.requests.announce(&format!("SP.{}.{UNSTORED}", self.seat.hash));
        Ok(())
    }

    /// The stored record and its sequence, which is zero for none. A clean start replaces an invalid record.
    async fn load(&self, cx: &Context) -> Result<(u64, Option<Record>), Close> {
        let Some(stored) = cx.account.store.session(&self.seat.hash).await? else {
            return Ok((0, None));
        };
        let sequence = stored.seq;
        match Record::decode(&stored.data) {
            Ok(record) if record.id == cx.record.id => Ok((sequence, Some(record))),
            Ok(_) => Err(collision()),
            Err(error) if cx.connect_options.clean_start => {
                cx.log_error(format_args!("Replacing the invalid message {sequence} of $MQTT_sess: {error}"));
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
        &self,
        cx: &mut Context,
        Record {
            mut subs,
            cons,
            pubrel,
            mut exchanges,
            newest_exchange,
            expiry,
            options,
            groups,
            ..
        }: Record,
    ) -> Result<(), Close> {
        let server_options = cx.clients.bus().options();
        if settings(&server_options).downgrade_qos2_subscribe {
            subs.values_mut().for_each(|qos| *qos = (*qos).min(Qos::AtLeastOnce as u8));
        }
        if pubrel.is_some() {
            exchanges.extend(self.open_releases(cx).await?);
        }
        let record = &mut cx.record;
        (record.subs, record.cons, record.pubrel, record.exchanges) = (subs, cons, pubrel, exchanges);
        record.newest_exchange = newest_exchange;
        record.groups = groups;
        if cx.encoder.is_5() || cx.connect_options.is_bridge {
            record.options = options;
        } else {
            // This client could not end the options of version 5.
            record.groups.values_mut().for_each(|member| member.options = MqttOptions::default());
        }
        if cx.encoder.is_5() || expiry.is_some() {
            record.follow_expiry(settings(&server_options));
        }
        Ok(())
    }

    /// The PUBRELs that nats-server has stored for this session.
    async fn open_releases(&self, cx: &Context) -> Result<Vec<Exchange>, Close> {
        let filter = format!("$MQTT.out.pubrel.{}", self.seat.hash);
        let last = match cx.account.store.get(store::RELEASES, Query::Last(&filter)).await {
            Err(error) if error.is(&[ErrorCode::STREAM_NOT_FOUND]) => 0,
            newest => newest?.map_or(0, |newest| newest.seq),
        };
        let mut cursors = [Cursor { filter, first: 1, last, is_single: false }];
        let (mut reader, mut exchanges) = (Reader::new(&cx.account, store::RELEASES), Vec::new());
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

    /// Stores the subscriptions and the QoS 2 exchanges.
    pub(super) async fn save(&mut self, cx: &mut Context, outbox: &Outbox) -> Result<(), Close> {
        self.save_as(cx, outbox, Save::Update).await
    }

    /// The same, but returns false if the store is full and the session is still this connection's.
    pub(super) async fn try_save(&mut self, cx: &mut Context, outbox: &Outbox) -> Result<bool, Close> {
        let Err(full) = self.replace(cx, outbox, Save::Update).await? else { return Ok(true) };
        if self.load(cx).await?.0 == self.sequence { Ok(false) } else { Err(full.into()) }
    }

    /// Stores a persistent session again that a restore or a rescue has undone.
    pub(super) async fn save_if_lost(&mut self, cx: &mut Context, outbox: &Outbox) -> Result<(), Close> {
        if cx.record.clean {
            return Ok(());
        }
        match self.load(cx).await? {
            (sequence, Some(_)) if sequence == self.sequence => return Ok(()),
            (sequence, None) => self.sequence = sequence,
            // The save continues this connection's own record, and closes the connection for any other.
            (_, Some(_)) => {}
        }
        self.save(cx, outbox).await
    }

    async fn save_as(&mut self, cx: &mut Context, outbox: &Outbox, save: Save) -> Result<(), Close> {
        Ok(self.replace(cx, outbox, save).await??)
    }

    /// The inner error is that of a full store.
    async fn replace(
        &mut self,
        cx: &mut Context,
        outbox: &Outbox,
        save: Save,
    ) -> Result<Result<(), StoreError>, Close> {
        cx.record.exchanges = if cx.record.clean { Vec::new() } else { outbox.exchanges() };
        cx.record.newest_exchange = outbox.newest_exchange();
        let mut previous = self.sequence;
        for _ in 0..ATTEMPTS_MAX {
            let is_written = match self.write(cx, previous, save).await {
                Err(error) if error.is_full() => return Ok(Err(error)),
                outcome => outcome?,
            };
            if is_written {
                cx.record.exchanges = Vec::new();
                return Ok(Ok(()));
            }
            // The conflict may be with an attempt whose reply was lost.
            match self.load(cx).await? {
                (sequence, Some(stored)) if stored.owner == cx.record.owner => previous = sequence,
                _ => break,
            }
        }
        Err(Close::error(CloseReason::DuplicateClientId, "the session was taken over or deleted"))
    }

    /// Returns false if the stored record is no longer the one at `previous`.
    async fn write(&mut self, cx: &mut Context, previous: u64, save: Save) -> Result<bool, StoreError> {
        let json = cx.record.encode();
        let saved = cx.account.store.save_session(&self.seat.hash, &json, previous, save).await?;
        let Some(sequence) = saved else { return Ok(false) };
        (self.sequence, self.is_stale) = (sequence, !cx.record.exchanges.is_empty());
        Ok(true)
    }

    /// Deletes a session that ends with its connection.
    pub(super) async fn delete(&self, cx: &Context) -> Result<(), Close> {
        discard(cx, &cx.record).await?;
        Ok(cx.account.store.delete(store::SESSIONS, self.sequence).await?)
    }

    /// Stores the deadline and the open exchanges of a session that outlives its connection. Returns whether DISCONNECT
    /// has changed its expiry interval.
    pub(super) async fn suspend(
        &mut self,
        cx: &mut Context,
        outbox: &Outbox,
        must_save: bool,
    ) -> Result<bool, Close> {
        cx.record.unacknowledged = outbox.unacknowledged();
        let (options, expiry) = (cx.clients.bus().options(), cx.record.expiry);
        let is_changed = cx.encoder.is_5()
            && expiry != granted_expiry(settings(&options), cx.connect_options.session_expiry);
        if is_changed {
            cx.record.follow_expiry(settings(&options));
        }
        if let Some((seconds, ttl)) = expiry.zip(inactive_threshold(settings(&options), expiry)) {
            cx.record.expires_at = Some(clock::unix_millis() + 1000 * u64::from(seconds));
            self.save_as(cx, outbox, Save::Expiring(ttl)).await?;
        } else if must_save || is_changed || self.is_stale || !cx.record.unacknowledged.is_empty() {
            self.save(cx, outbox).await?;
        }
        Ok(is_changed)
    }

    /// Stores the QoS 1 identifiers for the connection that takes the session over. On this server, that one waits
    /// for the write. Another server has replaced the record already, so the write changes nothing.
    pub(super) async fn hand_over(&mut self, cx: &mut Context, outbox: &Outbox) -> Result<(), Close> {
        cx.record.unacknowledged = outbox.unacknowledged();
        if !cx.record.unacknowledged.is_empty() {
            cx.record.exchanges = outbox.exchanges();
            cx.record.newest_exchange = outbox.newest_exchange();
            self.write(cx, self.sequence, Save::Update).await?;
        }
        Ok(())
    }
}

/// Whether a stored session has not expired. One that lost its server has no deadline, and lasts as long as its
/// consumers.
async fn is_alive(cx: &Context, stored: &Record) -> Result<bool, Close> {
    if stored.has_ended(clock::unix_millis()) {
        return Ok(false);
    } else if stored.expiry.is_none() || stored.expires_at.is_some() || stored.cons.is_empty() {
        return Ok(true);
    }
    let store = &cx.account.store;
    let calls = stored.cons.iter().map(|consumer| store.progress(&consumer.durable_name)).collect();
    Ok(store.requests.join(calls).await?.iter().any(Option::is_some))
}

/// Deletes the consumers that a session has given up.
pub(super) async fn delete_retired(cx: &Context, record: &Record) -> Result<(), Close> {
    let store = &cx.account.store;
    let deletions = record.retired.iter().map(|name| store.delete_consumer(store::MESSAGES, name)).collect();
    store.requests.join(deletions).await?;
    Ok(())
}

/// Deletes everything of a session except its record.
pub(super) async fn discard(cx: &Context, record: &Record) -> Result<(), Close> {
    delete_retired(cx, record).await?;
    let store = &cx.account.store;
    let of_messages = record.cons.iter().map(|consumer| (store::MESSAGES, consumer));
    let consumers = of_messages.chain(record.pubrel.as_deref().map(|consumer| (store::RELEASES, consumer)));
    let mut deletions = Vec::new();
    for (stream, consumer) in consumers {
        deletions.push(store.delete_consumer(stream, &consumer.durable_name));
    }
    store.requests.join(deletions).await?;
    if !record.clean || !cx.record.clean {
        store.purge_unreleased(&record.token()).await?;
    }
    Ok(())
}

/// Applies an expiry interval that DISCONNECT has changed. A missing consumer is not created, since the next
/// connection may have deleted it.
pub(super) async fn update_thresholds(cx: &Context) -> Result<(), Close> {
    let store = &cx.account.store;
    store
        .requests
        .join(cx.record.cons.iter().map(|consumer| store.update_consumer(consumer)).collect())
        .await?;
    for group in cx.record.groups.keys().filter_map(|key| Group::of_key(key)) {
        if let Err(refused) = ensure_consumer(cx, &group).await? {
            cx.log_error(format_args!(
                "Cannot extend the shared subscription {:?}: {}",
                group.key(),
                refused.1
            ));
        }
    }
    Ok(())
}

/// The refusal of a client whose identifier has the hash of another.
pub(in crate::mqtt) fn collision() -> Close {
    Close::refuse(
        Reason::InvalidClientId,
        "the session of another client ID has the same hash; use a different ID",
    )
}
