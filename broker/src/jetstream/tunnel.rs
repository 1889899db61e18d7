//! Connects the engine's tunnel to the system account.
//!
//! Clients can neither publish nor receive on the tunnel's subjects, so its messages come from routes, gateways,
//! and leafnodes that are bound to the system account.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use engine::tunnel::{Announcement, POLL_INTERVAL, Publish, Received, Tunnel};
use engine::{Engine, Lane, RoutedPeer};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::threads;
use crate::bus::{Account, Bus, Delivery, Envelope, Handler, Origin, Publisher, extension};

/// The cluster that this server's replicas are placed in. A leafnode without a cluster is its own.
pub(super) fn cluster_name(bus: &Bus) -> String {
    let options = bus.options();
    bus.cluster_name().unwrap_or_else(|| options.cluster_name().unwrap_or(&bus.identity.name).to_owned())
}

#[derive(Debug)]
pub(super) struct TunnelDriver {
    bus: Arc<Bus>,
    account: Arc<Account>,
    /// Held while a frame is published, so that the fragments of two frames do not mix.
    tunnel: Mutex<Tunnel>,
    wake: Notify,
    is_closed: AtomicBool,
}

impl TunnelDriver {
    /// `None` if the server cannot have peers in other clusters.
    pub(super) fn new(bus: &Arc<Bus>, config: &engine::Config) -> Option<Arc<Self>> {
        let account = bus.accounts.system().filter(|_| config.clustered)?;
        let tunnel = Mutex::new(Tunnel::new(&config.server_id, config.domain.as_deref()));
        Some(Arc::new(Self {
            bus: Arc::clone(bus),
            account,
            tunnel,
            wake: Notify::new(),
            is_closed: false.into(),
        }))
    }

    /// Starts to receive, and to announce this server. Even one without gateways and leafnodes listens, because
    /// another server of its cluster may have them.
    pub(super) fn open(self: &Arc<Self>, engine: &Arc<Engine>) {
        self.configure();
        let (driver, engine) = (Arc::downgrade(self), Arc::downgrade(engine));
        let receiver = Arc::new(Receiver { id: self.bus.next_id(), driver, engine: engine.clone() });
        let subjects = self.tunnel.lock().subjects();
        for subject in subjects {
            if let Err(error) = self.bus.subscribe(&self.account, subject.as_bytes(), None, receiver.clone())
            {
                tracing::error!("JetStream cannot reach other clusters: {error}");
            }
        }
        tokio::spawn(Arc::clone(self).run(engine));
    }

    fn configure(&self) {
        let limits = &self.bus.options().limits;
        let own = Announcement {
            name: self.bus.identity.name.clone(),
            cluster: cluster_name(&self.bus),
            payload_max: limits.max_payload as usize,
        };
        self.tunnel.lock().configure(own, usize::try_from(limits.max_pending).unwrap_or(usize::MAX));
    }

    async fn run(self: Arc<Self>, engine: Weak<Engine>) {
        let mut publisher = Publisher::new(Arc::clone(&self.bus));
        while !self.is_closed.load(Relaxed) {
            if extension::is_linked(&self.bus.options()) || self.tunnel.lock().peers().len() > 0 {
                self.configure();
                let has_changed = self.with(&mut publisher, |tunnel, publish| {
                    !self.is_closed.load(Relaxed) && tunnel.poll(threads::monotonic(), publish)
                });
                publisher.flush();
                if let Some(engine) = engine.upgrade().filter(|_| has_changed) {
                    engine.routes_changed();
                }
            }
            // The timeout is the regular poll.
            let _ = tokio::time::timeout(POLL_INTERVAL, self.wake.notified()).await;
        }
    }

    fn with<T>(&self, publisher: &mut Publisher, work: impl FnOnce(&mut Tunnel, Publish<'_>) -> T) -> T {
        work(&mut self.tunnel.lock(), &mut |subject, payload| {
            let subject = subject.as_bytes();
            publisher
                .send(&self.account, &Envelope { to: subject, subject, reply: None, headers: b"", payload });
        })
    }

    pub(super) fn peers(&self) -> Vec<RoutedPeer> {
        self.tunnel.lock().peers().collect()
    }

    /// Buffers a frame in `publisher`. Returns false if it was not sent.
    pub(super) fn send(
        &self,
        publisher: &mut Publisher,
        server_id: &str,
        lane: Lane<'_>,
        parts: &[&[u8]],
    ) -> bool {
        self.with(publisher, |tunnel, publish| tunnel.send(server_id, lane, parts, publish))
    }

    /// Stops announcing this server. Needs a tokio runtime context.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Relaxed);
        let mut publisher = Publisher::new(Arc::clone(&self.bus));
        self.with(&mut publisher, |tunnel, publish| tunnel.close(publish));
        publisher.flush();
        self.wake.notify_one();
    }
}

#[derive(Debug)]
struct Receiver {
    id: u64,
    driver: Weak<TunnelDriver>,
    engine: Weak<Engine>,
}

impl Handler for Receiver {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        // This server's own announcements arrive while the tunnel is locked.
        let is_local = matches!(delivery.origin, Origin::Client(_) | Origin::Internal);
        // Stored and imported messages, whose content a client chose, have a reply subject or headers.
        let message = &delivery.message;
        if is_local || delivery.imported || message.reply.is_some() || message.header_len > 0 {
            return false;
        }
        let Some((driver, engine)) = self.driver.upgrade().zip(self.engine.upgrade()) else { return false };
        let mut tunnel = driver.tunnel.lock();
        let received =
            tunnel.receive(threads::monotonic(), message.payload, |id| driver.bus.links.is_connected(id));
        if tunnel.needs_poll() {
            driver.wake.notify_one();
        }
        drop(tunnel);
        match received {
            Received::Nothing => {}
            Received::Frame(server_id, frame) => engine.receive_frame(&server_id, frame),
            Received::PeersChanged => engine.routes_changed(),
        }
        true
    }
}
