//! Applies the connection and leafnode limits in an account's JWT to the whole cluster, and to the clusters behind gateways.
//!
//! Every server publishes an account's number of connections when it changes, and every 30 seconds. Logins do
//! not wait for peers, so an account can exceed its limit briefly; its newest connections are then closed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Inbox, Resolver};
use crate::bus::accounts::{AccountObserver, Changes};
use crate::bus::{Account, Bus};

const EVENTS: &str = "$SYS.SERVER.ACCOUNT.*.CONNS";
/// Bytes of events that may wait.
const EVENTS_BYTES_MAX: usize = 8 << 20;
/// A count is dropped if two periodic events do not confirm it.
const COUNT_AGE_MAX: Duration = Duration::from_secs(70);
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// Accounts whose specs have changed, each with whether it has a connection limit.
#[derive(Debug, Default)]
struct Changed {
    accounts: Mutex<BTreeMap<String, bool>>,
    added: Notify,
}

impl AccountObserver for Changed {
    fn changed(&self, changes: &Changes) {
        let limited = changes.iter().map(|(name, spec)| {
            (
                name.clone(),
                spec.as_ref()
                    .is_some_and(|spec| spec.limits.connections_max.or(spec.limits.leafnodes_max).is_some()),
            )
        });
        self.accounts.lock().extend(limited);
        self.added.notify_one();
    }
}

struct Counts {
    resolver: Arc<Resolver>,
    system: Arc<Account>,
    reply: String,
    /// Opened for the first account with a limit, because peers build events only if there is interest.
    inbox: Option<Inbox>,
    /// For each account with a limit, the clients and leafnodes by server ID, and the time of the report.
    accounts: BTreeMap<String, BTreeMap<String, ([u32; 2], Instant)>>,
    /// The peers whose link for the system account is open, and the servers of other clusters.
    peers: BTreeSet<String>,
}

pub(super) fn start(resolver: &Arc<Resolver>, system: &Arc<Account>) {
    if resolver.bus.cluster_name().is_none() {
        return;
    }
    let changed = Arc::new(Changed::default());
    resolver.bus.accounts.observe(Arc::clone(&changed) as _);
    let counts = Counts {
        resolver: Arc::clone(resolver),
        system: Arc::clone(system),
        reply: resolver.reply_subject(),
        inbox: None,
        accounts: BTreeMap::new(),
        peers: BTreeSet::new(),
    };
    tokio::spawn(counts.run(changed));
}

impl Counts {
    async fn run(mut self, changed: Arc<Changed>) {
        let mut routes = self.resolver.bus.links.changes();
        let mut gateways = self.resolver.bus.gateways.changes();
        let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
        loop {
            let event = async { self.inbox.as_mut()?.next().await };
            tokio::select! {
                Some(event) = event => drop(self.record(&event.body)),
                () = changed.added.notified() => {
                    let accounts = std::mem::take(&mut *changed.accounts.lock());
                    accounts.into_iter().for_each(|(name, is_limited)| self.track(name, is_limited));
                }
                Ok(()) = async { tokio::select! { a = routes.changed() => a, b = gateways.changed() => b } } => {
                    self.sweep();
                    // A new peer's subscriptions arrive shortly after its link.
                    sweep.reset_after(Duration::from_millis(250));
                }
                _ = sweep.tick() => {
                    self.sweep();
                    self.ask_new_peers();
                }
            }
        }
    }

    fn track(&mut self, name: String, is_limited: bool) {
        if !is_limited {
            self.accounts.remove(&name);
        } else if !self.accounts.contains_key(&name) {
            let subjects = [EVENTS, &self.reply];
            let open = || Inbox::new(&self.resolver.bus, &self.system, &subjects, None, EVENTS_BYTES_MAX);
            self.inbox.get_or_insert_with(open);
            self.ask(&name);
            self.accounts.insert(name.clone(), BTreeMap::new());
        }
        self.apply(&name);
    }

    fn ask(&self, name: &str) {
        let subject = format!("$SYS.REQ.ACCOUNT.{name}.CONNS");
        self.resolver.bus.publish(&self.system, subject.as_bytes(), Some(self.reply.as_bytes()), b"");
    }

    fn ask_new_peers(&mut self) {
        let links = self.resolver.bus.links.all().into_iter().filter(|link| link.carries(self.system.name()));
        let mut peers = self.resolver.bus.gateways.servers();
        peers.extend(links.map(|link| link.agreement.peer_id.clone()));
        if !peers.is_subset(&self.peers) {
            self.accounts.keys().for_each(|name| self.ask(name));
        }
        self.peers = peers;
    }

    /// Returns `None` if the event is ignored.
    fn record(&mut self, body: &[u8]) -> Option<()> {
        let event: Value = serde_json::from_slice(body).ok()?;
        let (name, server) = (event["acc"].as_str()?, event["server"]["id"].as_str()?);
        let count = |key: &str| u32::try_from(event[key].as_u64()?).ok();
        let count = [count("conns")?, count("leafnodes").unwrap_or(0)];
        let servers = self.accounts.get_mut(name).filter(|_| is_reachable(&self.resolver.bus, server))?;
        servers.insert(server.to_owned(), (count, Instant::now()));
        self.apply(name);
        Some(())
    }

    /// Drops the counts of servers that have left or are silent.
    fn sweep(&mut self) {
        let bus = &self.resolver.bus;
        self.peers.retain(|server| is_reachable(bus, server));
        let mut changed = Vec::new();
        for (name, servers) in &mut self.accounts {
            let before = servers.len();
            servers.retain(|server, (_, time)| time.elapsed() < COUNT_AGE_MAX && is_reachable(bus, server));
            changed.extend((servers.len() < before).then(|| name.clone()));
        }
        changed.iter().for_each(|name| self.apply(name));
    }

    fn apply(&self, name: &str) {
        // The account may not be visible yet.
        let Some(account) = self.resolver.bus.accounts.for_peer(name) else { return };
        let counts = || self.accounts.get(name).into_iter().flat_map(BTreeMap::values);
        let total = |kind: usize| counts().fold(0, |sum, (count, _)| count[kind].saturating_add(sum));
        account.set_remote_connections(total(0));
        account.set_remote_leafnodes(total(1));
        let limits = account.limits();
        if limits.connections_max.is_some_and(|max| account.connections() > max)
            || limits.leafnodes_max.is_some_and(|max| account.leafnodes() > max)
        {
            self.resolver.observers.lock().iter().for_each(|observer| observer(&account));
        }
    }
}

fn is_reachable(bus: &Bus, server_id: &str) -> bool {
    bus.links.is_connected(server_id) || bus.gateways.reaches(server_id)
}
