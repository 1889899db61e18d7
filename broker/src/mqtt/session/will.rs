//! The will of a connection that has ended.
//!
//! A delayed will waits in a task on this server, after it has passed the checks of a PUBLISH. It is never read from a
//! stream: a user who may write `$MQTT.>` could then publish anywhere.

use std::sync::Arc;
use std::time::Duration;

use protocol::mqtt::headers::Metadata;
use protocol::mqtt::{Publish, Will};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::admission::{Verdict, admit, metadata};
use super::context::Context;
use super::publish::Inbound;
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
use crate::mqtt::registry::{Seat, Watch};
use crate::mqtt::requests::StoreError;

/// The approximate size of a waiting will's task.
const TASK_BYTES: usize = 2048;

/// Publishes the will, or starts its delay. `is_replaced` says that another connection has the session.
pub(super) async fn publish_will(
    cx: &mut Context,
    inbound: &mut Inbound,
    seat: &Seat,
    will: Box<Will>,
    is_replaced: bool,
) -> Result<(), Close> {
    let Will { qos, retain, .. } = *will;
    let (topic, properties) = (will.topic.as_bytes(), will.properties.get());
    let publish = Publish { topic, id: 0, qos, retain, properties, payload: &will.payload };
    let delay = will.delay.min(cx.record.expiry.unwrap_or(u32::MAX));
    if delay == 0 {
        inbound.publish(cx, &publish)?;
        return inbound.drain_pipeline(cx).await;
    }
    let (metadata, mut subject) = (metadata(cx, &publish), Vec::new());
    let header_len = metadata.live_block(qos, retain).len();
    let verdict = admit(cx, &mut Aliases::default(), &publish, header_len, &mut subject)?;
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
        watch: cx.account.registry.watch(&seat.hash),
        owner: cx.record.owner.clone(),
        lineage: cx.record.lineage.clone(),
        user: cx.binding.user.clone().unwrap_or_default(),
        login_expires: cx.binding.expires,
        subject,
        metadata,
        will,
    });
    if is_replaced {
        delayed.watch.claimed.notify_one();
    }
    tokio::spawn(delayed.run(Instant::now() + Duration::from_secs(delay.into())));
    Ok(())
}

/// The state of a will's session, according to its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// No connection has claimed it, or the record cannot be read.
    Unchanged,
    Resumed,
    Ended,
}

/// A will that waits for its client's return.
struct Delayed {
    bus: Arc<Bus>,
    account: Arc<Account>,
    state: Arc<AccountState>,
    counted: Counted,
    watch: Watch,
    owner: String,
    lineage: String,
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
            let is_due = tokio::select! {
                () = sleep_until(due) => true,
                () = self.counted.cut_short() => true,
                () = self.watch.claimed.notified() => false,
            };
            // The record is read at the end too, because a claim is not announced across a partition.
            match Box::pin(self.fate()).await {
                Fate::Resumed => return,
                Fate::Unchanged if !is_due => {}
                Fate::Unchanged | Fate::Ended => break,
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

    async fn fate(&self) -> Fate {
        let stored = match self.state.store.session(&self.watch.hash).await {
            Ok(stored) => stored,
            Err(error) => {
                tracing::warn!(
                    "Cannot read the session of the delayed MQTT will on {}: {error}",
                    quoted(&self.subject)
                );
                return Fate::Unchanged;
            }
        };
        match stored.and_then(|stored| Record::decode(&stored.data).ok()) {
            Some(record) if record.owner == self.owner => Fate::Unchanged,
            Some(record) if record.lineage == self.lineage => Fate::Resumed,
            _ => Fate::Ended,
        }
    }

    async fn publish(&self) -> Result<(), StoreError> {
        let (store, Will { qos, retain, payload, .. }) = (&self.state.store, &*self.will);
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
        publisher.send(&self.account, &Envelope { to: subject, subject, reply: None, headers, payload });
    }
}
