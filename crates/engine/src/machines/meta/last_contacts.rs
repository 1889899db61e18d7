//! The last contact with each store, which shows whether a replaced store can have data that this server lacks.
//!
//! A store is *witnessed* if its server heard this one until it went, and another store took its name soon afterwards.
//! It had no time to serve without this server in between. The contacts are kept only in memory, so a server that was
//! down is no witness. Nor is one that was paused.

use std::collections::BTreeMap;
use std::time::Duration;

use multiraft::NodeId;

use crate::catalogue::Servers;
use crate::peer::frame::Hello;

/// The time within which a server has to be replaced if it has announced its shutdown. Pods can take minutes.
const AFTER_SHUTDOWN: Duration = Duration::from_secs(300);
/// The same if its routes have closed. They also do so if a proxy fails, and the server then carries on.
const AFTER_CLOSE: Duration = Duration::from_secs(10);
/// A longer delay of a heartbeat, or gap before the routes close, shows that contact was interrupted, as by a pause.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// Times are monotonic.
#[derive(Debug)]
struct Contact {
    heard_at: Duration,
    /// The server still heard this one.
    is_mutual: bool,
    /// How soon it has to be replaced. `None` while it runs, or if it has only fallen silent.
    replace_within: Option<Duration>,
    /// When the first process with another store started under its name.
    replaced_at: Option<Duration>,
}

impl Contact {
    fn is_witnessed(&self) -> bool {
        let (Some(within), Some(replaced_at)) = (self.replace_within, self.replaced_at) else { return false };
        self.is_mutual && replaced_at <= self.heard_at + within && self.heard_at <= replaced_at + DELAY_MAX
    }
}

#[derive(Default)]
pub(super) struct LastContacts {
    /// For the stores in the catalogue.
    by_store: BTreeMap<u64, Contact>,
    /// Until then, a heartbeat may have waited in its socket while this server was paused.
    stale_until: Duration,
}

impl LastContacts {
    /// Follows the time between two turns. During a pause, a server may have returned and served without this one.
    pub(super) fn advance(&mut self, before: Duration, now: Duration) {
        if now > before + DELAY_MAX {
            self.by_store.retain(|_, contact| contact.replaced_at.is_some());
            self.stale_until = now + DELAY_MAX;
        }
    }

    pub(super) fn hear(&mut self, servers: &Servers, hello: &Hello, now: Duration) {
        let profile = &hello.profile;
        for record in servers.iter().map(|server| &server.profile) {
            if record.store == profile.store {
                let replace_within = hello.is_leaving.then_some(AFTER_SHUTDOWN);
                let is_mutual = hello.echo.is_some() && now >= self.stale_until;
                self.by_store.insert(
                    record.store,
                    Contact { heard_at: now, is_mutual, replace_within, replaced_at: None },
                );
            } else if record.name == profile.name
                && !record.is_elsewhere(profile)
                && let Some(contact) = self.by_store.get_mut(&record.store)
            {
                // A heartbeat that has waited in a queue gives too late a time.
                let started_at = now.saturating_sub(hello.uptime);
                contact.replaced_at = Some(contact.replaced_at.map_or(started_at, |at| at.min(started_at)));
            }
        }
        if self.by_store.len() > servers.iter().count() {
            self.by_store.retain(|store, _| servers.iter().any(|server| server.profile.store == *store));
        }
    }

    /// The routes to a server have closed. That counts only if this server has heard it just before, and was not paused.
    pub(super) fn close(&mut self, store: u64, now: Duration) {
        if let Some(contact) =
            self.by_store.get_mut(&store).filter(|contact| now <= contact.heard_at + DELAY_MAX)
        {
            contact.replace_within.get_or_insert(AFTER_CLOSE);
        }
    }

    /// The servers whose stores are witnessed.
    pub(super) fn witnessed(&self, servers: &Servers) -> Vec<NodeId> {
        let is_witnessed = |store| self.by_store.get(&store).is_some_and(Contact::is_witnessed);
        servers.iter().filter(|server| is_witnessed(server.profile.store)).map(|server| server.node).collect()
    }
}
