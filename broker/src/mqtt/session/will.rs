//! The will of a connection that has ended.
//!
//! A will must not follow the messages of a newer connection. One on this server waits for the will. One on another
//! server does not, so the will is dropped if the session's record shows such a connection.
//!
//! A delayed will waits in a task on this server, after it has passed the checks of a PUBLISH. It is never read from a
//! stream: a user who may write `$MQTT.>` could then publish anywhere.

use std::sync::Arc;
use std::time::Duration;

use protocol::mqtt::headers::Metadata;
use protocol::mqtt::{Publish, Qos, Will, topic};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::admission::{Verdict, admit, check_topic, metadata, stamp};
use super::context::Context;
use super::publish::Inbound;
use super::state::StoredSession;
use crate::base::clock;
use crate::bus::{Account, Bus, Envelope, Publisher};
use crate::mqtt::accounts::AccountState;
use crate::mqtt::aliases::Aliases;
use crate::mqtt::close::{Close, quoted};
use crate::mqtt::delayed_wills::Counted;
use crate::mqtt::forward;
use crate::mqtt::message::{Owned, Publication, Stamp};
use crate::mqtt::pipeline::{Entry, Pipeline, Sender, Step};
use crate::mqtt::record::Record;
use crate::mqtt::registry::Watch;
use crate::mqtt::requests::StoreError;
use crate::mqtt::store::{SESSIONS, Store};

/// The approximate size of a waiting will's task.
const TASK_BYTES: usize = 2048;

/// Refuses a will that the streams of nats-server could not take. CONNECT has checked the rest.
pub(super) fn check_will(cx: &Context, will: &Will) -> Result<(), Close> {
    let mut subject = Vec::new();
    topic::to_subject(will.topic.as_bytes(), &mut subject).map_or(Ok(()), |()| check_topic(cx, &subject))
}

/// Publishes the will, or starts its delay.
pub(super) async fn publish_will(
    cx: &mut Context,
    inbound: &mut Inbound,
    stored: &StoredSession,
    will: Box<Will>,
) -> Result<(), Close> {
    let Will { qos, retain, .. } = *will;
    let (topic, properties) = (will.topic.as_bytes(), will.properties.get());
    let publish = Publish { topic, id: 0, qos, retain, properties, payload: &will.payload };
    let delay = will.delay.min(cx.record.expiry.unwrap_or(u32::MAX));
    let must_exist = stored.is_claimed() && (delay == 0 || Some(delay) != cx.record.expiry);
    let claim = Claim { owner: cx.record.owner.clone(), sequence: stored.sequence(), must_exist };
    if delay == 0 {
        if !claim.permits(&will, &cx.account.store, &stored.seat.hash).await? {
            return Ok(());
        }
        inbound.publish(cx, &publish)?;
        return inbound.drain_pipeline(cx).await;
    }
    let (mut metadata, mut subject) = (metadata(cx, &publish), Vec::new());
    let header_len = metadata.live_block(qos, retain).len();
    let verdict = admit(cx, &mut Aliases::default(), &publish, header_len, &mut subject)?;
    let verdict = stamp(cx, &publish, (&subject, verdict), &mut metadata)?;
    if !matches!(verdict, Verdict::Permitted | Verdict::Response) {
        return Ok(());
    }
    let bytes =
        TASK_BYTES + subject.len() + topic.len() + 2 * properties.as_bytes().len() + will.payload.len();
    let delayed = Box::new(Delayed {
        bus: Arc::clone(cx.clients.bus()),
        account: Arc::clone(&cx.binding.account),
        state: Arc::clone(&cx.account),
        counted: cx.account.wills.add(cx.client.holder(), bytes),
        watch: cx.account.registry.watch(&stored.seat.hash),
        claim,
        user: cx.binding.user.clone().unwrap_or_default(),
        login_expires: cx.binding.expires,
        subject,
        metadata,
        will,
    });
    tokio::spawn(delayed.run(Instant::now() + Duration::from_secs(delay.into())));
    Ok(())
}

/// The claim of a will's connection on its session.
struct Claim {
    owner: String,
    sequence: u64,
    /// The record was stored, and does not expire by the time that the will is due.
    must_exist: bool,
}

impl Claim {
    /// Whether the record belongs to a newer connection. Claims are not announced to a server that is paused or cut off.
    async fn is_superseded(&self, store: &Store, hash: &str) -> Result<bool, StoreError> {
        match store.session(hash).await? {
            Some(stored) => Ok(stored.seq > self.sequence
                && Record::decode(&stored.data).is_ok_and(|own| own.owner != self.owner)),
            // A newer clean session has ended already, unless the stream itself has gone back.
            None => Ok(self.must_exist && store.summary(SESSIONS).await?.state.last_seq > self.sequence),
        }
    }

    /// Whether the will may be published now. One that is not stored does not depend on JetStream.
    async fn permits(&self, will: &Will, store: &Store, hash: &str) -> Result<bool, StoreError> {
        match self.is_superseded(store, hash).await {
            Err(_) if will.qos == Qos::AtMostOnce && !will.retain => Ok(true),
            outcome => outcome.map(|is_superseded| !is_superseded),
        }
    }
}

/// A will that waits for its client's return.
struct Delayed {
    bus: Arc<Bus>,
    account: Arc<Account>,
    state: Arc<AccountState>,
    counted: Counted,
    watch: Watch,
    claim: Claim,
    user: String,
    /// In Unix seconds.
    login_expires: Option<i64>,
    /// The subject after mappings.
    subject: Vec<u8>,
    metadata: Metadata,
    will: Box<Will>,
}

impl Delayed {
    async fn run(mut self: Box<Self>, due: Instant) {
        loop {
            tokio::select! {
                biased;
                changed = self.watch.is_due.changed() => match changed {
                    Err(_) => return,
                    Ok(()) if *self.watch.is_due.borrow() => break,
                    Ok(()) => {}
                },
                () = sleep_until(due) => break,
                () = self.counted.cut_short() => break,
            }
            let is_superseded = self.claim.is_superseded(&self.state.store, &self.watch.hash);
            if matches!(Box::pin(is_superseded).await, Ok(true)) {
                return;
            }
        }
        if self.login_expires.is_some_and(|at| at <= clock::unix_seconds()) {
            return;
        }
        self.metadata.start_expiry(clock::unix_millis());
        if let Err(error) = Box::pin(self.publish()).await {
            tracing::warn!("Cannot store the delayed MQTT will on {}: {error}", quoted(&self.subject));
        }
    }

    async fn publish(&self) -> Result<(), StoreError> {
        let (store, Will { qos, retain, payload, .. }) = (&self.state.store, &*self.will);
        if !self.claim.permits(&self.will, store, &self.watch.hash).await? {
            return Ok(());
        }
        let publication = Publication {
            subject: &self.subject,
            qos: *qos,
            retain: *retain,
            payload,
            metadata: &self.metadata,
        };
        let id = &self.bus.event_id();
        let stamp = Stamp { id, server: &store.server, user: &self.user, allows_ttl: store.allows_ttl() };
        let (mut publisher, mut entry) = (Publisher::new(Arc::clone(&self.bus)), Entry::new(None));
        if forward::add_writes(publication, &stamp, &mut entry) {
            entry.deliveries.push(publication.live());
        } else {
            self.send(&mut publisher, &publication.live());
        }
        let (mut pipeline, wake) = (Pipeline::new(self.state.memory.share()), Arc::new(Notify::new()));
        let mut sender = Sender { store, publisher: &mut publisher, wake: &wake };
        pipeline.push(entry, &mut sender);
        loop {
            let step = pipeline.next(&mut sender);
            sender.publisher.flush();
            match (step?, pipeline.deadline(store.requests.timeout())) {
                (Some(Step::Deliver(messages)), _) => {
                    messages.iter().for_each(|own| self.send(sender.publisher, own))
                }
                (Some(Step::Reply(..)), _) | (None, None) => return Ok(()),
                // The pipeline checks the time itself.
                (None, Some(deadline)) => drop(timeout_at(deadline.into(), wake.notified()).await),
            }
        }
    }

    fn send(&self, publisher: &mut Publisher, message: &Owned) {
        let (subject, headers, payload) = (message.subject(), message.headers(), message.body());
        publisher
            .send_or_queue(&self.account, &Envelope { to: subject, subject, reply: None, headers, payload });
    }
}
