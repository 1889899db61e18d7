//! The sessions of one account that are connected to this server, and their takeover.
//!
//! A connection claims its session by writing the session record. Every server subscribes to the replies to
//! those writes, and closes a connection whose own claim is older. A connection that a full store admits without
//! that write announces itself on the same subjects.

use std::sync::Arc;
use std::time::Duration;

use api::jetstream::stream::PubAck;
use hashbrown::HashMap;
use parking_lot::Mutex;
use protocol::error::CloseReason;
use tokio::sync::{OwnedMutexGuard, watch};

use crate::bus::{Account, Bus, Client, Delivery, Handler, MqttEvent};

/// The time in which a connection that is taken over may handle the packets that it has received, and write DISCONNECT.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// The last token of the subject that announces a claim which was not stored.
pub(super) const UNSTORED: &str = "unstored";

/// The newest connection of each session, by the hash of its identifier.
#[derive(Debug)]
pub(super) struct Registry {
    id: u64,
    /// The hash of this server's name.
    server: String,
    /// The JetStream domain that stores the sessions, or empty. Mappings may lead to another than the configured one,
    /// so it follows the replies to this server's claims.
    domain: Mutex<String>,
    slots: Mutex<HashMap<Box<str>, Slot>>,
    /// The sessions whose will waits for its delay. See [`Watch::is_due`].
    watches: Mutex<HashMap<Box<str>, watch::Sender<bool>>>,
}

#[derive(Debug)]
struct Slot {
    client: Arc<Client>,
    /// The sequence of the client's claim, once that is stored.
    claimed: Option<u64>,
    /// The sequence of the newest claim of any connection.
    newest: u64,
    /// Held by a connection for as long as it may change the session.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Slot {
    fn evict(&self) {
        if let Some(mqtt) = self.client.mqtt.as_ref().filter(|_| !self.client.out.is_closing()) {
            mqtt.notify(MqttEvent::Replaced);
            let out = Arc::clone(&self.client.out);
            tokio::spawn(async move {
                tokio::time::sleep(CLOSE_WITHIN).await;
                out.abort(CloseReason::DuplicateClientId);
            });
        }
    }

    fn is_outdated(&self) -> bool {
        self.claimed.is_some_and(|claimed| claimed < self.newest)
    }
}

impl Registry {
    /// Subscribes to the claims of all servers.
    pub(super) fn start(bus: &Bus, account: &Account, server: &str, domain: &str) -> Arc<Self> {
        let (server, domain) = (server.to_owned(), Mutex::new(domain.to_owned()));
        let registry = Arc::new(Self {
            id: bus.next_id(),
            server,
            domain,
            slots: Mutex::default(),
            watches: Mutex::default(),
        });
        let subscribed = bus.subscribe(account, b"$MQTT.JSA.*.SP.*.*", None, Arc::clone(&registry) as _);
        assert!(subscribed.is_ok(), "the subject is valid");
        registry
    }

    /// Closes the session's previous connection to this server, and waits until that has finished. Returns `None`
    /// if another identifier with the same hash is connected.
    pub(super) async fn enter(self: &Arc<Self>, hash: &str, client: &Arc<Client>) -> Option<Seat> {
        let turn = self.replace(hash, client)?;
        let mut seat = Seat { registry: Arc::clone(self), hash: hash.into(), client: client.id, turn: None };
        seat.turn = Some(turn.lock_owned().await);
        Some(seat)
    }

    /// Reports the claims of a session from now on. An earlier watch of it is cancelled.
    pub(super) fn watch(self: &Arc<Self>, hash: &str) -> Watch {
        let (sender, is_due) = watch::channel(false);
        self.watches.lock().insert(hash.into(), sender);
        Watch { registry: Arc::clone(self), hash: hash.into(), is_due }
    }

    /// Makes the session's delayed will due, and waits until it is published.
    pub(super) async fn end_will_delay(&self, hash: &str) {
        let Some(sender) = self.watches.lock().remove(hash) else { return };
        sender.send_replace(true);
        sender.closed().await;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.lock().is_empty()
    }

    /// Reports an event to every connection.
    pub(super) fn notify_all(&self, event: MqttEvent) {
        for mqtt in self.slots.lock().values().filter_map(|slot| slot.client.mqtt.as_ref()) {
            mqtt.notify(event);
        }
    }

    fn replace(&self, hash: &str, client: &Arc<Client>) -> Option<Arc<tokio::sync::Mutex<()>>> {
        let mut slots = self.slots.lock();
        let turn = match slots.get(hash) {
            None => Arc::default(),
            Some(slot) if slot.client.mqtt_id() != client.mqtt_id() => return None,
            Some(slot) => {
                slot.evict();
                Arc::clone(&slot.turn)
            }
        };
        let client = Arc::clone(client);
        slots.insert(hash.into(), Slot { client, claimed: None, newest: 0, turn: Arc::clone(&turn) });
        Some(turn)
    }
}

impl Handler for Registry {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        let hash = subject::tokens(delivery.routed_by).nth(4).and_then(|hash| str::from_utf8(hash).ok());
        let Some(hash) = hash.filter(|_| delivery.origin.client().is_none()) else { return false };
        let is_own = subject::tokens(delivery.routed_by).nth(2) == Some(self.server.as_bytes());
        if subject::tokens(delivery.routed_by).nth(5) == Some(UNSTORED.as_bytes()) {
            self.watches.lock().remove(hash);
            if let Some(slot) =
                self.slots.lock().get_mut(hash).filter(|slot| !is_own && slot.claimed.is_some())
            {
                slot.newest = u64::MAX;
                slot.evict();
            }
            return true;
        }
        if let Some(watch) = self.watches.lock().get(hash) {
            watch.send_replace(false);
        }
        let mut slots = self.slots.lock();
        let Some(slot) = slots.get_mut(hash) else { return true };
        let ack = serde_json::from_slice::<PubAck>(&delivery.message.payload[delivery.message.header_len..]);
        let Some(ack) = ack.ok().filter(|ack| ack.error.is_none()) else { return true };
        let mut domain = self.domain.lock();
        if is_own {
            domain.clone_from(&ack.domain);
        }
        if ack.domain == *domain {
            slot.newest = slot.newest.max(ack.seq);
            if slot.is_outdated() {
                slot.evict();
            }
        }
        true
    }
}

/// The interest in the claims of one session.
#[derive(Debug)]
pub(super) struct Watch {
    registry: Arc<Registry>,
    pub(super) hash: Box<str>,
    /// Set to true if a clean start waits for the will, and to false if a connection may have claimed the session.
    /// Only the record says whether one has. Closed if the will is cancelled.
    pub(super) is_due: watch::Receiver<bool>,
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut watches = self.registry.watches.lock();
        if watches.get(&self.hash).is_some_and(|own| own.subscribe().same_channel(&self.is_due)) {
            watches.remove(&self.hash);
        }
    }
}

/// A connection's exclusive use of its session on this server.
#[derive(Debug)]
pub(super) struct Seat {
    registry: Arc<Registry>,
    pub(super) hash: Box<str>,
    client: u64,
    turn: Option<OwnedMutexGuard<()>>,
}

impl Seat {
    /// Records the sequence of the connection's claim, and closes it if a newer one is known.
    pub(super) fn set_claimed(&self, sequence: u64) {
        let mut slots = self.registry.slots.lock();
        if let Some(slot) = slots.get_mut(&self.hash).filter(|slot| slot.client.id == self.client) {
            slot.claimed = Some(sequence);
            if slot.is_outdated() {
                slot.evict();
            }
        }
    }

    /// Whether a connection to another server is known to have claimed the session.
    pub(super) fn is_outdated(&self) -> bool {
        let slots = self.registry.slots.lock();
        slots.get(&self.hash).is_some_and(|slot| slot.client.id == self.client && slot.is_outdated())
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut slots = self.registry.slots.lock();
        if slots.get(&self.hash).is_some_and(|slot| slot.client.id == self.client) {
            slots.remove(&self.hash);
        }
    }
}
