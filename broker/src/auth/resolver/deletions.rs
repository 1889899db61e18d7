//! Brings deletions to full resolvers that missed them.
//!
//! A full resolver keeps the signed request that deleted an account. When a peer offers that account, it refuses the
//! JWT and publishes the request with its time. The same JWT may have been pushed again since, so the later event
//! wins: a resolver deletes a file that is older than the deletion, and answers with the JWT of a newer one.
//!
//! The time of a file is therefore that of its push. A copy from a peer gets the JWT's issue time, so that copying
//! never outranks a deletion. nats-server takes no part in this.

use std::sync::Arc;

use config::options::Resolver as Kind;
use serde::{Deserialize, Serialize};

use super::backlog::wait_for_room;
use super::changes::{Writer, capacity, deletion};
use super::directory::Directory;
use super::key::AccountKey;
use super::verify::Verified;
use super::{DirectoryError, Inbox, Resolver, UpdateError};
use crate::base::clock;
use crate::bus::Account;

const SUBJECT: &str = "$SYS.MYELIN.CLAIMS.EVENT";
/// Bytes of events that may wait. The next synchronisation repeats those that are dropped.
const EVENTS_BYTES_MAX: usize = 8 << 20;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The latest change of an account that a resolver knows.
#[derive(Debug, Serialize, Deserialize)]
struct Event {
    account: String,
    /// Unix nanoseconds.
    time: i64,
    change: Change,
}

/// Both hold a JWT that the operator signed, so a user of the system account cannot make one up.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Change {
    Deleted(String),
    Pushed(String),
}

/// Applies the events of peers, if this is a full resolver.
pub(super) fn start(resolver: &Arc<Resolver>, system: &Arc<Account>) {
    if resolver.full_directory().is_none() {
        return;
    }
    let mut inbox = Inbox::new(&resolver.bus, system, &[SUBJECT], None, EVENTS_BYTES_MAX);
    let (resolver, system) = (Arc::clone(resolver), Arc::clone(system));
    tokio::spawn(async move {
        while let Some(message) = inbox.next().await {
            let Ok(event) = serde_json::from_slice::<Event>(&message.body) else { continue };
            match resolver.run_blocking(move |resolver| resolver.apply_event(&event)).await {
                Ok(Some(answer)) => resolver.publish_event(&system, &answer).await,
                Ok(None) => {}
                Err(error) => {
                    tracing::error!("Cannot apply a peer's deletion or push of an account: {error}")
                }
            }
        }
    });
}

impl Resolver {
    fn full_directory(&self) -> Option<&Directory> {
        self.directory.as_ref().filter(|_| matches!(self.bus.options().trust.resolver, Some(Kind::Full(_))))
    }

    /// Keeps a request that deletes accounts at `time`. Blocks.
    pub(super) fn record_deletion(
        &self,
        keys: &[AccountKey],
        request: &str,
        time: i64,
    ) -> Result<(), DirectoryError> {
        self.full_directory().map_or(Ok(()), |directory| directory.record_deletion(keys, request, time))
    }

    /// The time for the file of a JWT that was not pushed, or `None` if the account was deleted since its issue.
    pub(super) fn merge_time(
        &self,
        directory: &Directory,
        new: &Verified,
        writer: Writer,
    ) -> Result<Option<i64>, DirectoryError> {
        let now = clock::unix_nanos();
        if self.is_cache() {
            return Ok(Some(now));
        }
        let issued = new.claims.issued_at.saturating_mul(NANOS_PER_SECOND).min(now);
        Ok(match directory.deletion(new.key)? {
            Some((_, deleted)) if writer == Writer::Peer && issued <= deleted => None,
            // The configuration asks for the account, which counts as a push.
            Some(_) if writer != Writer::Peer => Some(now),
            _ => Some(issued.max(directory.written(new.key).unwrap_or(0))),
        })
    }

    /// Tells the peers if an account that one of them has offered is deleted.
    pub(super) async fn report_deletion(&self, system: &Arc<Account>, key: AccountKey) {
        let read = move |resolver: &Self| {
            resolver.full_directory().map_or(Ok(None), |directory| directory.deletion(key))
        };
        match self.run_blocking(read).await {
            Ok(Some((request, time))) => {
                let event = Event { account: key.to_string(), time, change: Change::Deleted(request) };
                self.publish_event(system, &event).await;
            }
            Ok(None) => {}
            Err(error) => tracing::error!("{error}"),
        }
    }

    async fn publish_event(&self, system: &Arc<Account>, event: &Event) {
        if wait_for_room(system, SUBJECT.as_bytes()).await {
            self.bus.publish(
                system,
                SUBJECT.as_bytes(),
                None,
                serde_json::json!(event).to_string().as_bytes(),
            );
        }
    }

    /// Applies an event unless a later one is known. Returns the push that overrides a deletion. Blocks.
    fn apply_event(&self, event: &Event) -> Result<Option<Event>, UpdateError> {
        let (Some(directory), Some(key)) = (self.full_directory(), AccountKey::parse(&event.account)) else {
            return Ok(None);
        };
        let (options, mut recent) = (self.bus.options(), self.writes.lock());
        match (&event.change, directory.written(key)) {
            (Change::Deleted(_), None) => {}
            (Change::Deleted(_), Some(time)) if time > event.time => {
                let pushed = directory.read(key)?.map(Change::Pushed);
                return Ok(pushed.map(|change| Event { account: key.to_string(), time, change }));
            }
            (Change::Deleted(request), Some(_)) => {
                match deletion(&options, request, event.time / NANOS_PER_SECOND) {
                    Ok(keys) if keys.contains(&key) => {
                        tracing::info!("Deleting account {key}, which a peer reports as deleted");
                        directory.record_deletion(&[key], request, event.time)?;
                        self.remove(key, &mut recent)?;
                    }
                    Ok(_) => {
                        tracing::warn!("Keeping account {key}: a peer's deletion request does not list it")
                    }
                    Err(error) => {
                        tracing::warn!("Keeping account {key}, which a peer reports as deleted: {error}")
                    }
                }
            }
            (Change::Pushed(token), written) => {
                let deleted = directory.deletion(key)?.map(|(_, time)| time);
                let known = deleted.or_else(|| written.filter(|_| directory.has_token(key, token)));
                if known.is_some_and(|time| time < event.time) {
                    let pushed = Verified::decode(&options, key, token)?;
                    directory.write(
                        key,
                        (&pushed.token, pushed.claims.expires),
                        event.time,
                        capacity(&options),
                        true,
                    )?;
                    recent.pushed(key, pushed.claims.issued_at);
                    self.queue_change(key, Some(pushed.into_spec(&options)));
                }
            }
        }
        Ok(None)
    }
}
