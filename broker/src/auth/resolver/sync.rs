//! Keeps directories current: full resolvers exchange their JWTs, and a cache drops old ones.
//!
//! A full resolver sends the hash of its JWTs to a peer. If the peer's differs, it replies with one
//! `key|jwt` message per account. An empty message ends the reply. nats-server speaks the same protocol.
//!
//! A full resolver compares with each peer that connects, and with one peer per `interval`.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use config::options::Resolver as Kind;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep};

use super::backlog::wait_for_room;
use super::changes::Writer;
use super::directory::Directory;
use super::flights::Cause;
use super::key::AccountKey;
use super::{Inbox, Resolver, UpdateError, deletions};
use crate::base::Life;
use crate::bus::{Account, Link, Message, Sink};

/// The subject of requests for all JWTs.
pub const PACK_SUBJECT: &str = "$SYS.REQ.CLAIMS.PACK";
/// The queue group of the resolvers that answer them.
pub const PACK_QUEUE: &str = "responder";

/// Bytes of received JWTs that may wait to be stored. The next synchronisation brings those that are dropped.
const MERGE_BYTES_MAX: usize = 32 << 20;
/// Files that are read between two checks of the receiver's backlog.
const CHUNK: usize = 8;
const TICK: Duration = Duration::from_millis(250);

/// Starts the periodic work of a resolver with a directory.
pub(super) fn start(resolver: &Arc<Resolver>, system: Arc<Account>) {
    if resolver.directory.is_none() {
        return;
    }
    let reply = resolver.reply_subject();
    let inbox = Inbox::new(&resolver.bus, &system, &[&reply], None, MERGE_BYTES_MAX);
    tokio::spawn(merge_replies(Arc::clone(resolver), Arc::clone(&system), inbox));
    deletions::start(resolver, &system);
    tokio::spawn(run(Arc::clone(resolver), system, reply));
}

async fn run(resolver: Arc<Resolver>, system: Arc<Account>, reply: String) {
    let Some(directory) = &resolver.directory else { return };
    let (mut known, mut last) = (HashSet::new(), Instant::now());
    while resolver.bus.life() < Life::Stopping {
        sleep(TICK).await;
        if let Some(mut recent) = resolver.writes.try_lock() {
            recent.expire();
        }
        match &resolver.bus.options().trust.resolver {
            Some(Kind::Full(full)) => {
                let peers = responders(&system);
                // A peer that has just connected is asked at once: either side may have missed pushes.
                let mut asked: Vec<_> = peers.iter().filter(|link| !known.contains(&link.id)).collect();
                if asked.is_empty() && last.elapsed() >= full.interval {
                    asked.extend(peers.choose(&mut rand::rng()));
                }
                for link in asked {
                    request_pack(link, &system, &reply, directory);
                    last = Instant::now();
                }
                known = peers.iter().map(|link| link.id).collect();
            }
            Some(Kind::Cache(cache)) => {
                for key in cache.ttl.map(|ttl| directory.older_than(ttl)).unwrap_or_default() {
                    resolver.run_blocking(move |resolver| resolver.drop_cached(key)).await;
                }
            }
            _ => {}
        }
    }
}

/// The links to peers and to other clusters that have a full resolver.
fn responders(system: &Account) -> Vec<Arc<Link>> {
    let (_, plan) = system.interest.plan(PACK_SUBJECT.as_bytes());
    let groups = plan.groups.iter().filter(|group| *group.name == *PACK_QUEUE.as_bytes());
    let link = |index: &usize| match &plan.routes[*index].sink {
        Sink::Link(link) => Some(Arc::clone(link)),
        _ => None,
    };
    groups
        .flat_map(|group| group.routes.iter().map(|(index, _)| index).chain(&group.gateways))
        .filter_map(link)
        .collect()
}

/// Sends on the link itself, because the bus would choose this server's own member of the queue group.
fn request_pack(link: &Link, system: &Account, reply: &str, directory: &Directory) {
    let (subject, hash) = (PACK_SUBJECT.as_bytes(), directory.hash());
    let message = Message { subject, reply: Some(reply.as_bytes()), header_len: 0, payload: &hash };
    link.send(system.name(), &message, subject, &[PACK_QUEUE.as_bytes()]);
    link.out.flush();
}

async fn merge_replies(resolver: Arc<Resolver>, system: Arc<Account>, mut inbox: Inbox) {
    while let Some(message) = inbox.next().await {
        let text = String::from_utf8_lossy(&message.body).into_owned();
        for line in text.lines() {
            let entry = line.split_once('|').and_then(|(key, token)| Some((AccountKey::parse(key)?, token)));
            let Some((key, token)) = entry else { continue };
            if resolver.directory.as_ref().is_some_and(|directory| directory.has_token(key, token)) {
                continue;
            }
            let token = token.to_owned();
            match resolver.run_blocking(move |resolver| resolver.merge(key, &token, Writer::Peer)).await {
                Ok(Some(change)) => drop(change.wait().await),
                Ok(None) => resolver.report_deletion(&system, key).await,
                // nats-server also stores JWTs that it does not trust, and sends them at every interval.
                Err(UpdateError::Token(error)) => {
                    tracing::debug!("Ignoring account {key} of a peer: {error}")
                }
                Err(error) => tracing::error!("Cannot store account {key} of a peer: {error}"),
            }
        }
    }
}

impl Resolver {
    /// Removes a file whose `ttl` is over. A loaded account stays, and is fetched again. Blocks.
    fn drop_cached(&self, key: AccountKey) {
        let _in_order = self.writes.lock();
        match self.directory.as_ref().map(|directory| directory.remove(key, false)) {
            Some(Err(error)) => tracing::error!("{error}"),
            _ if self.loaded(key.as_str()).is_some() => drop(self.load(key, Cause::Retry)),
            _ => {}
        }
    }

    /// The keys of the stored accounts that have not expired.
    pub fn list(&self) -> Vec<String> {
        self.directory.iter().flat_map(|directory| directory.keys(false)).map(|key| key.to_string()).collect()
    }

    /// The stored JWT of an account.
    pub async fn stored(&self, name: &str) -> Option<String> {
        let key = AccountKey::parse(name)?;
        self.run_blocking(move |resolver| resolver.read_stored(key)).await
    }

    fn read_stored(&self, key: AccountKey) -> Option<String> {
        self.directory.as_ref()?.read(key).inspect_err(|error| tracing::error!("{error}")).ok()?
    }

    /// Answers a request for all JWTs. Expired ones are included, so that they replace older ones.
    pub async fn send_pack(&self, system: &Arc<Account>, reply: &[u8], their_hash: &[u8]) {
        let differs = self.directory.as_ref().filter(|directory| directory.hash() != their_hash);
        for keys in differs.map(|directory| directory.keys(true)).unwrap_or_default().chunks(CHUNK) {
            if !wait_for_room(system, reply).await {
                return;
            }
            let keys = keys.to_vec();
            let read = move |resolver: &Self| {
                let line = |key| Some(format!("{key}|{}", resolver.read_stored(key)?));
                keys.into_iter().filter_map(line).collect::<Vec<_>>()
            };
            for line in self.run_blocking(read).await {
                self.bus.publish(system, reply, None, line.as_bytes());
            }
        }
        self.bus.publish(system, reply, None, b"");
    }
}
