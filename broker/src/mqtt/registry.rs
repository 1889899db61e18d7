//! The sessions of one account that are connected to this server, and their takeover.
//!
//! A connection claims its session by writing the session record. Every server subscribes to the replies to
//! those writes, and closes a connection whose own claim is older. A connection that a full store admits without
//! that write announces itself on the same subjects.
//!
//! A connection with nothing to store sends a *probe* instead: a write that the stream always refuses, with the
//! sequence of the session's record. Every server gets those replies too, in the leader's order. A reply that shows no
//! record is the connection's claim, and closes the others. It has no sequence, so a connection that hears of another
//! while it waits for its own reply writes the record after all.

use std::sync::Arc;
use std::time::Duration;

use api::jetstream::stream::PubAck;
use hashbrown::HashMap;
use jetstream::source::short_hash;
use parking_lot::Mutex;
use protocol::error::CloseReason;
use tokio::sync::{OwnedMutexGuard, watch};

use super::store::{Store, shows_no_record};
use crate::bus::{Account, Bus, Client, Delivery, Handler, MqttEvent};

/// The time in which a connection that is taken over may handle the packets that it has received, and write DISCONNECT.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// The last token of the subject that announces a claim which was not stored.
pub(super) const UNSTORED: &str = "unstored";
/// The token that marks the reply to a probe. The hashes of the client identifier and of the domain follow.
const PROBE: &str = "SQ";

/// The newest connection of each session, by the hash of its identifier.
#[derive(Debug)]
pub(super) struct Registry {
    id: u64,
    /// The hash of this server's name.
    server: String,
    /// The JetStream domain that stores the sessions, or empty. Mappings may lead to another than the configured one,
    /// so it follows this server's claims and probes.
    domain: Mutex<String>,
    slots: Mutex<HashMap<Box<str>, Slot>>,
    /// The sessions whose will waits for its delay. See [`Watch::is_due`].
    watches: Mutex<HashMap<Box<str>, watch::Sender<bool>>>,
}

#[derive(Debug)]
struct Slot {
    client: Arc<Client>,
    /// The sequence of the client's claim, once that is made. It is zero for one that was not stored.
    claimed: Option<u64>,
    /// The sequence of the newest claim of any connection.
    newest: u64,
    /// Whether another server has made a claim without a sequence before the client made its own.
    is_contested: bool,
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

    /// Handles another server's claim that has no sequence.
    fn yield_to_unstored(&mut self) {
        if self.claimed.is_some() {
            self.newest = u64::MAX;
            self.evict();
        } else {
            self.is_contested = true;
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
        for replies in ["$MQTT.JSA.*.SP.*.*", &format!("$MQTT.JSA.*.{PROBE}.*.*.*")] {
            let subscribed = bus.subscribe(account, replies.as_bytes(), None, Arc::clone(&registry) as _);
            assert!(subscribed.is_ok(), "the subject is valid");
        }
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
        let slot = Slot { client, claimed: None, newest: 0, is_contested: false, turn: Arc::clone(&turn) };
        slots.insert(hash.into(), slot);
        Some(turn)
    }

    /// Handles a claim that has no sequence.
    fn note_unstored(&self, hash: &str, is_own: bool) {
        self.watches.lock().remove(hash);
        if !is_own && let Some(slot) = self.slots.lock().get_mut(hash) {
            slot.yield_to_unstored();
        }
    }

    /// Whether a connection or a delayed will of this server has the session.
    fn has(&self, hash: &str) -> bool {
        self.slots.lock().contains_key(hash) || self.watches.lock().contains_key(hash)
    }
}

impl Handler for Registry {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        let token = |index| subject::tokens(delivery.routed_by).nth(index).unwrap_or_default();
        let hash = str::from_utf8(token(4)).ok();
        let Some(hash) = hash.filter(|_| delivery.origin.client().is_none()) else { return false };
        let is_own = token(2) == self.server.as_bytes();
        let reply = &delivery.message.payload[delivery.message.header_len..];
        if token(3) == PROBE.as_bytes() {
            let is_in_domain = || token(5) == short_hash(&self.domain.lock()).as_bytes();
            if self.has(hash) && shows_no_record(reply) && is_in_domain() {
                self.note_unstored(hash, is_own);
            }
            return true;
        } else if token(5) == UNSTORED.as_bytes() {
            self.note_unstored(hash, is_own);
            return true;
        }
        if let Some(watch) = self.watches.lock().get(hash) {
            watch.send_replace(false);
        }
        let mut slots = self.slots.lock();
        let Some(slot) = slots.get_mut(hash) else { return true };
        let ack = serde_json::from_slice::<PubAck>(reply);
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
    /// Claims a session that has no record, without writing one. Returns false if the caller has to write it.
    pub(super) async fn claim_by_probe(&self, store: &Store) -> bool {
        let Some(domain) = store.domain_for_probes() else { return false };
        // A refusal does not name its domain, as an acknowledgement does.
        let kind = format!("{PROBE}.{}.{}", self.hash, short_hash(&domain));
        *self.registry.domain.lock() = domain;
        if !store.probe_session(&self.hash, &kind).await {
            return false;
        }
        let mut slots = self.registry.slots.lock();
        // A later connection to this server may have the slot already, and then waits for this one to close.
        let Some(slot) = slots.get_mut(&self.hash).filter(|slot| slot.client.id == self.client) else {
            return true;
        };
        slot.claimed = (slot.newest == 0 && !slot.is_contested).then_some(0);
        slot.claimed.is_some()
    }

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
