//! Connects the engine to the message bus.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::event::ClientInfo;
use bytes::Bytes;
use engine::{Batch, Engine, Host, Job, Lane, Now, Outbound, Routes, Watchers};
use jetstream::effect::Priority;
use tokio::sync::oneshot;

use super::tunnel::TunnelDriver;
use super::wal_thread::WalThread;
use super::workers::Workers;
use super::{peers, threads};
use crate::base::clock;
use crate::bus::accounts::AccountCache;
use crate::bus::message_trace::{Accepted, StreamCheck};
use crate::bus::{self, Account, Bus, Delivery, Envelope, FrameHandler, InterestObserver, Origin, Side};

pub(super) struct BrokerHost {
    pub(super) bus: Arc<Bus>,
    pub(super) wal: Arc<WalThread>,
    pub(super) workers: Workers,
    pub(super) openers: Workers,
    pub(super) syncers: Workers,
    pub(super) readers: Workers,
    pub(super) background_readers: Workers,
    /// Absent without clustering or without a system account.
    pub(super) tunnel: Option<Arc<TunnelDriver>>,
}

impl Host for BrokerHost {
    fn now(&self) -> Now {
        Now { monotonic: threads::monotonic(), wall: store::Timestamp(clock::unix_nanos()) }
    }

    fn random(&self) -> u64 {
        rand::random()
    }

    fn publisher(&self) -> Box<dyn engine::Publisher> {
        let bus = Arc::clone(&self.bus);
        Box::new(BusPublisher {
            inner: bus::Publisher::new(Arc::clone(&bus)),
            accounts: AccountCache::default(),
            tunnel: self.tunnel.clone(),
            bus,
        })
    }

    fn watch_interest(&self, account: &str, observer: engine::InterestObserver) -> engine::InterestWatch {
        // An account that is no longer configured may return with a reload. The reference keeps it until then.
        let account = self.bus.accounts.for_peer(account);
        Box::new(account.inspect(|account| account.interest.observe(Arc::new(Observer(observer)))))
    }

    fn client(&self, id: u64) -> ClientInfo {
        self.bus.client_info(Some(id))
    }

    fn routes(&self) -> Routes {
        peers::routes(&self.bus, self.tunnel.as_deref())
    }

    fn has_leafnodes(&self, account: &str) -> bool {
        let account = self.bus.accounts.for_peer(account);
        account.is_some_and(|account| account.leafnodes() > 0 || account.interest.has_leafnodes())
    }

    fn load_account(&self, account: &str) {
        self.bus.accounts.for_peer(account);
    }

    fn write_wal(&self, batch: Batch) {
        self.wal.write(batch);
    }

    fn write_wal_in_place(&self, batch: &Batch) -> Option<bool> {
        self.wal.write_in_place(batch)
    }

    fn spawn(&self, job: Job) {
        self.workers.spawn(job);
    }

    fn spawn_opening(&self, job: Job) {
        self.openers.spawn(job);
    }

    fn spawn_sync(&self, job: Job) {
        self.syncers.spawn(job);
    }

    fn spawn_read(&self, priority: Priority, job: Job) {
        match priority {
            Priority::Foreground => self.readers.spawn(job),
            Priority::Background => self.background_readers.spawn(job),
        }
    }
}

struct Observer(engine::InterestObserver);

impl InterestObserver for Observer {
    fn changed(&self, subject: &[u8], _queue: Option<&[u8]>, _side: Side) {
        (self.0)(subject);
    }
}

/// Passes frames and route changes to the engine.
#[derive(Debug)]
pub(super) struct Frames(pub(super) Arc<Engine>);

impl FrameHandler for Frames {
    fn frame(&self, server_id: &str, frame: Bytes) {
        self.0.receive_frame(server_id, frame);
    }

    fn peer_changed(&self, _server_id: &str, _connected: bool) {
        self.0.routes_changed();
    }

    fn cluster_id(&self) -> Option<u64> {
        Some(self.0.cluster().id).filter(|id| *id != 0).or_else(|| self.0.settings().cluster_id)
    }

    fn is_replaced(&self, server_id: &str) -> bool {
        self.0.cluster().replaced.iter().any(|id| **id == *server_id)
    }
}

/// Looks subjects up in the engine's directory.
#[derive(Debug)]
pub(super) struct Streams(pub(super) Arc<Engine>);

impl bus::StreamSubjects for Streams {
    fn is_stored(&self, account: &str, literal: &[u8]) -> bool {
        self.0.directory().entry(account).is_some_and(|account| account.stores(literal))
    }
}

struct EngineHandler {
    id: u64,
    is_in_system_account: bool,
    inner: Arc<dyn engine::Handler>,
}

impl EngineHandler {
    #[inline]
    fn message<'a>(&self, delivery: &Delivery<'a>) -> engine::Message<'a> {
        // Another account must not choose the subject that a stream stores.
        let bus::Message { subject, reply, header_len, payload } =
            if delivery.imported && !self.inner.copies_stream() {
                delivery.as_routed()
            } else {
                delivery.message
            };
        engine::Message { to: delivery.routed_by, subject, reply, header_len, payload }
    }
}

impl std::fmt::Debug for EngineHandler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "JetStream handler {}", self.id)
    }
}

impl bus::Handler for EngineHandler {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        let client = match delivery.origin {
            // A standalone server answers only local clients in this account. `myelin request` counts as one, under an
            // id that no connection has.
            Origin::Internal if self.is_in_system_account => Some(self.id),
            origin => origin.client_id(),
        };
        let message = self.message(delivery);
        if bus::worker::is_pull(delivery.routed_by) && self.inner.is_catch_all() {
            let (payload, header_len) = bus::worker::with_header(delivery);
            return self.inner.deliver(&engine::Message { header_len, payload: &payload, ..message }, client);
        }
        self.inner.deliver(&message, client)
    }

    fn check(&self, delivery: &Delivery<'_>) -> Option<StreamCheck> {
        let (sender, verdict) = oneshot::channel();
        let done = move |result: Result<engine::Preview, api::ApiError>| {
            let accepted = result.map(|preview| Accepted {
                subject: preview.subject.to_vec(),
                no_interest: preview.no_interest,
            });
            // The trace may have been sent without waiting.
            let _ = sender.send(accepted.map_err(|error| error.description));
        };
        let stream = self.inner.preview(&self.message(delivery), Box::new(done))?;
        Some(StreamCheck { stream, verdict })
    }

    fn is_congested(&self) -> bool {
        self.inner.is_congested()
    }

    fn counts_as_interest(&self) -> bool {
        !self.inner.is_catch_all()
    }
}

struct BusPublisher {
    bus: Arc<Bus>,
    inner: bus::Publisher,
    accounts: AccountCache,
    tunnel: Option<Arc<TunnelDriver>>,
}

impl BusPublisher {
    /// Returns the default if the account does not exist.
    fn in_account<T: Default>(
        &mut self,
        name: &str,
        work: impl FnOnce(&mut bus::Publisher, &Arc<Account>) -> T,
    ) -> T {
        self.accounts
            .get(&self.bus.accounts, name.as_bytes())
            .map(|account| work(&mut self.inner, account))
            .unwrap_or_default()
    }
}

impl engine::Publisher for BusPublisher {
    fn send(&mut self, account: &str, message: &Outbound<'_>) {
        let Outbound { to, subject, reply, headers, payload } = *message;
        self.in_account(account, |inner, account| {
            inner.send_or_queue(account, &Envelope { to, subject, reply, headers, payload })
        });
    }

    fn has_interest(&mut self, account: &str, subject: &[u8]) -> bool {
        self.in_account(account, |inner, account| inner.has_interest(account, subject))
    }

    fn has_receiver(&mut self, account: &str, subject: &[u8], queue: &[u8]) -> bool {
        self.in_account(account, |inner, account| inner.has_receiver(account, subject, queue))
    }

    fn is_congested(&mut self, account: &str, subject: &[u8]) -> bool {
        self.in_account(account, |inner, account| inner.is_congested(account, subject))
    }

    fn has_literal_interest(&mut self, account: &str, subject: &[u8]) -> bool {
        self.in_account(account, |inner, account| inner.has_literal_interest(account, subject))
    }

    fn watchers(&mut self, account: &str, subject: &[u8]) -> Watchers {
        match self.in_account(account, |inner, account| inner.plain_subscribers(account, subject)) {
            (_, true) => Watchers::Remote,
            (true, _) => Watchers::Local,
            _ => Watchers::None,
        }
    }

    fn show(&mut self, account: &str, message: &Outbound<'_>) {
        let Outbound { subject, headers, payload, .. } = *message;
        let payload = &[headers, payload].concat();
        let message = bus::Message { subject, reply: None, header_len: headers.len(), payload };
        self.in_account(account, |inner, account| inner.send_to_clients(account, message));
    }

    fn subscribe(
        &mut self,
        account: &str,
        subject: &[u8],
        queue: Option<&[u8]>,
        handler: Arc<dyn engine::Handler>,
    ) -> engine::Subscription {
        let id = self.bus.next_id();
        Box::new(self.in_account(account, |inner, account| {
            let handler =
                Arc::new(EngineHandler { id, is_in_system_account: account.is_system(), inner: handler });
            let subscribed = inner.subscribe(account, subject, queue, handler);
            subscribed
                .inspect_err(|error| tracing::error!("JetStream in account {:?}: {error}", account.name()))
                .ok()
        }))
    }

    fn withdraw(&mut self, account: &str, subscription: &engine::Subscription) {
        if let Some(Some(subscription)) = subscription.downcast_ref::<Option<Arc<bus::Subscription>>>() {
            self.in_account(account, |_, account| account.interest.withdraw(account.name(), subscription));
        }
    }

    fn unsubscribe(&mut self, account: &str, subscription: engine::Subscription) {
        if let Some(Some(subscription)) = subscription.downcast_ref::<Option<Arc<bus::Subscription>>>() {
            self.in_account(account, |inner, account| inner.unsubscribe(account, subscription));
        }
    }

    fn send_frame(&mut self, server_id: &str, lane: Lane<'_>, parts: &[&[u8]]) -> bool {
        let route_lane = match lane {
            Lane::Control => bus::Lane::Control,
            Lane::Append => bus::Lane::Append,
            Lane::Bulk => bus::Lane::Bulk,
            Lane::Account(name) => bus::Lane::Account(name),
        };
        self.inner.send_frame(server_id, route_lane, parts)
            || self.tunnel.as_ref().is_some_and(|tunnel| tunnel.send(&mut self.inner, server_id, lane, parts))
    }

    fn flush_frames(&mut self, server_id: &str, on_drained: engine::Waker) -> usize {
        self.inner.flush_replication(server_id, on_drained)
    }

    fn count_replication(&mut self, account: &str, messages: u64, bytes: u64) {
        self.in_account(account, |_, account| {
            account.traffic.route_sent_messages.fetch_add(messages, Relaxed);
            account.traffic.route_sent_bytes.fetch_add(bytes, Relaxed);
        });
    }

    fn random(&mut self) -> u64 {
        self.inner.random().next_u64()
    }

    fn secret(&mut self) -> u64 {
        rand::random()
    }

    fn flush(&mut self) {
        self.inner.flush();
    }
}
