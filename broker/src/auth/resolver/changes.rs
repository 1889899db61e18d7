//! Updates and deletions of accounts: by request, from peers, and from the configuration.

use std::sync::Arc;
use std::time::{Duration, Instant};

use config::options::{Options, Resolver as Kind};
use hashbrown::HashMap;
use jwt::{AccountClaims, GenericClaims};

use super::capacity::keep_limits_that_fit;
use super::directory::{Capacity, Directory};
use super::installer::Queued;
use super::key::AccountKey;
use super::verify::{Verified, check_order};
use super::{DirectoryError, Resolver, TokenError};
use crate::base::clock;
use crate::bus::accounts::check_mappings;

/// Time for a push or deletion to reach all servers. Until then, a peer's answer may predate it.
const PROPAGATION: Duration = Duration::from_secs(30);

/// An account JWT was not stored.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// The JWT is refused.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The directory failed.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
}

/// A request to delete accounts was refused, or failed in part.
#[derive(Debug, thiserror::Error)]
pub enum DeleteError {
    /// The request is not acceptable.
    #[error("delete accounts request by {issuer} failed - {reason}")]
    Refused {
        /// The key that signed the request, if it can be decoded.
        issuer: String,
        /// The rule that it breaks.
        reason: String,
    },
    /// Some files could not be removed.
    #[error("deleted {deleted} accounts, failed for {failed} - {first}")]
    Incomplete {
        /// Accounts that were deleted.
        deleted: usize,
        /// Accounts that were not.
        failed: usize,
        /// The first error.
        first: DirectoryError,
    },
}

/// The origin of a JWT that replaces a stored one only if it is newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    Peer,
    /// `resolver_preload` at the start.
    Preload,
    /// A changed entry of `resolver_preload`.
    Reload,
}

/// The times of recent changes, each with the `iat` of the pushed JWT, or `None` for a deletion.
#[derive(Debug, Default)]
pub(super) struct Recent(HashMap<AccountKey, (Instant, Option<i64>)>);

impl Recent {
    pub(super) fn pushed(&mut self, key: AccountKey, issued_at: i64) {
        self.0.insert(key, (clock::now(), Some(issued_at)));
    }

    pub(super) fn expire(&mut self) {
        self.0.retain(|_, (time, _)| time.elapsed() < PROPAGATION);
        self.0.shrink_to(16);
    }
}

impl Resolver {
    /// Applies a pushed JWT, unless the stored one is newer. `name` is the account that the request's subject
    /// names. Returns the account's key if the JWT can be decoded, and whether the JWT was kept: only a full
    /// resolver keeps accounts that it does not use.
    pub async fn update(
        &self,
        name: Option<String>,
        text: String,
    ) -> (Option<String>, Result<bool, UpdateError>) {
        let (account, pushed) = self
            .run_blocking(move |resolver| {
                let token = jwt::creds::jwt(&text);
                let claims = match AccountClaims::decode(token) {
                    Ok(claims) => claims,
                    Err(error) => return (None, Err(TokenError::from(error).into())),
                };
                let name = name.unwrap_or_else(|| claims.subject.clone());
                let pushed = resolver.push(&name, token, claims);
                (Some(name), pushed)
            })
            .await;
        let (key, is_stored, queued) = match pushed {
            Ok(pushed) => pushed,
            Err(error) => return (account, Err(error)),
        };
        let is_used = queued.wait().await;
        // New imports should work once the push is acknowledged, but tools wait only about a second.
        self.wait_for_imports(key, Some(tokio::time::Instant::now() + self.timeout() / 4)).await;
        (account, Ok(is_stored || is_used))
    }

    fn push(
        &self,
        name: &str,
        token: &str,
        claims: AccountClaims,
    ) -> Result<(AccountKey, bool, Queued), UpdateError> {
        let options = self.bus.options();
        let verified = Verified::check(&options, name, token, claims)?;
        let issuer = Some(verified.claims.issuer.as_str());
        options.trust.check_period(issuer, clock::unix_seconds()).map_err(TokenError::Invalid)?;
        check_mappings(&verified.claims).map_err(TokenError::Invalid)?;
        let key = verified.key;
        let mut recent = self.writes.lock();
        check_order(verified.claims.issued_at, self.latest_issue(&options, key))?;
        let is_kept = |directory: &&Directory| {
            matches!(options.trust.resolver, Some(Kind::Full(_)))
                || directory.contains(key)
                || self.loaded(name).is_some()
                || self.provisional.get().is_some_and(|system| system.account.name() == name)
        };
        let directory = self.directory.as_ref().filter(is_kept);
        if let Some(directory) = directory {
            directory.write(
                key,
                (token, verified.claims.expires),
                clock::unix_nanos(),
                capacity(&options),
                true,
            )?;
            recent.pushed(key, verified.claims.issued_at);
        } else {
            recent.0.remove(&key);
        }
        let mut spec = verified.into_spec(&options);
        if let Some((old, new)) = self.loaded(name).zip(Arc::get_mut(&mut spec)) {
            keep_limits_that_fit(&options, key, &old.spec, new);
        }
        Ok((key, directory.is_some(), self.queue_change(key, Some(spec))))
    }

    /// The issue time of the account's newest trusted JWT, even if that has expired or was deleted. Blocks.
    fn latest_issue(&self, options: &Options, key: AccountKey) -> Option<i64> {
        let stored = match &self.directory {
            Some(directory) => directory.read(key).ok().flatten().or_else(|| directory.read_removed(key)),
            None => options.trust.preload.get(key.as_str()).cloned(),
        };
        let stored = stored.and_then(|text| Verified::decode(options, key, &text).ok());
        let loaded = self.loaded(key.as_str()).and_then(|entry| self.issued_at(&entry.spec));
        loaded.max(stored.map(|stored| stored.claims.issued_at))
    }

    /// Stores a JWT unless the stored one is at least as new. Blocks.
    pub(super) fn merge(
        &self,
        key: AccountKey,
        text: &str,
        writer: Writer,
    ) -> Result<Option<Queued>, UpdateError> {
        let token = jwt::creds::jwt(text);
        let Some(directory) = self.directory.as_ref().filter(|directory| !directory.has_token(key, token))
        else {
            return Ok(None);
        };
        let options = self.bus.options();
        let new = Verified::decode(&options, key, token)?;
        let recent = self.writes.lock();
        let is_outdated = |(_, change): &(_, Option<i64>)| {
            change.is_none_or(|pushed| new.claims.issued_at <= pushed && directory.contains(key))
        };
        if writer == Writer::Peer && recent.0.get(&key).is_some_and(is_outdated) {
            return Ok(None);
        }
        let Some(written) = self.merge_time(directory, &new, writer)? else { return Ok(None) };
        // A stored JWT that is unreadable or not trusted is replaced. If a cache has evicted the file,
        // the loaded JWT is compared instead.
        let stored =
            directory.read(key).ok().flatten().and_then(|text| Verified::decode(&options, key, &text).ok());
        let loaded = self.loaded(key.as_str()).and_then(|entry| self.issued_at(&entry.spec));
        let is_newer = match stored.map(|stored| stored.claims) {
            None => loaded.is_none_or(|issued_at| new.claims.issued_at >= issued_at),
            Some(old) if old.issued_at != new.claims.issued_at => old.issued_at < new.claims.issued_at,
            Some(old) => writer == Writer::Reload || writer == Writer::Peer && old.id != new.claims.id,
        };
        if !is_newer {
            return Ok(None);
        }
        // A preloaded JWT that a power failure damages is written again at the next start.
        directory.write(
            key,
            (token, new.claims.expires),
            written,
            capacity(&options),
            writer != Writer::Preload,
        )?;
        Ok(Some(self.queue_change(key, Some(new.into_spec(&options)))))
    }

    /// Deletes the accounts that an operator's self-signed request lists, and returns their number.
    pub async fn delete(&self, text: String) -> Result<usize, DeleteError> {
        let (queued, mut errors) = self
            .run_blocking(move |resolver| {
                let options = resolver.bus.options();
                let request = jwt::creds::jwt(&text);
                let keys = deletion(&options, request, clock::unix_seconds())?;
                let (mut queued, mut errors) = (Vec::new(), Vec::new());
                let mut recent = resolver.writes.lock();
                // The accounts are deleted even without the record, as on a full disk.
                if let Err(error) = resolver.record_deletion(&keys, request, clock::unix_nanos()) {
                    tracing::error!("{error}; a server that is down may restore the deleted accounts");
                }
                for key in keys {
                    match resolver.remove(key, &mut recent) {
                        Ok(change) => queued.push(change),
                        Err(error) => errors.push(error),
                    }
                }
                Ok::<_, DeleteError>((queued, errors.into_iter()))
            })
            .await?;
        let (deleted, failed) = (queued.len(), errors.len());
        for change in queued {
            change.wait().await;
        }
        errors.next().map_or(Ok(deleted), |first| Err(DeleteError::Incomplete { deleted, failed, first }))
    }

    pub(super) fn remove(&self, key: AccountKey, recent: &mut Recent) -> Result<Queued, DirectoryError> {
        let keep_copy =
            matches!(&self.bus.options().trust.resolver, Some(Kind::Full(full)) if !full.hard_delete);
        if let Some(directory) = &self.directory {
            directory.remove(key, keep_copy)?;
        }
        recent.0.insert(key, (clock::now(), None));
        Ok(self.queue_change(key, None))
    }

    /// Indexes the directory and stores the preloaded accounts. Blocks.
    pub(super) fn open_directory(&self) -> Result<(), DirectoryError> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let stored = directory.scan()?.len();
        tracing::info!("Account JWTs: {stored} in {}", directory.path().display());
        for (key, token) in preloads(&self.bus.options()) {
            match self.merge(key, token, Writer::Preload) {
                Ok(_) => {}
                Err(UpdateError::Directory(error @ DirectoryError::Io { .. })) => return Err(error),
                Err(error) => tracing::warn!("Ignoring preloaded account {key}: {error}"),
            }
        }
        Ok(())
    }

    /// Applies changed files and changed entries of `resolver_preload`. Unchanged entries are skipped, so that
    /// a reload does not undo a push. Blocks.
    pub(super) fn reload(&self, old: &Options) -> Vec<Queued> {
        let options = self.bus.options();
        let mut queued = self.directory.as_ref().map(|directory| self.rescan(directory)).unwrap_or_default();
        let is_changed =
            |(key, token): &(AccountKey, &String)| old.trust.preload.get(key.as_str()) != Some(token);
        for (key, token) in preloads(&options).filter(is_changed) {
            let result = if self.directory.is_some() {
                self.merge(key, token, Writer::Reload).map_err(|error| error.to_string())
            } else {
                let spec = self.spec(key, token).map_err(|error| error.to_string());
                spec.map(|spec| Some(self.queue_change(key, Some(spec))))
            };
            match result {
                Ok(change) => queued.extend(change),
                Err(error) => tracing::error!("Ignoring preloaded account {key}: {error}"),
            }
        }
        let is_removed = |key: &AccountKey| {
            !options.trust.preload.contains_key(key.as_str())
                && options.system_account_name() != Some(key.as_str())
        };
        if self.is_memory() {
            let removed = preloads(old).map(|(key, _)| key).filter(is_removed);
            queued.extend(removed.map(|key| self.queue_change(key, None)));
        }
        if old.trust.trusted_keys != options.trust.trusted_keys {
            queued.push(self.queue_trust_check());
        }
        queued
    }

    fn rescan(&self, directory: &Directory) -> Vec<Queued> {
        let _in_order = self.writes.lock();
        let changed = directory.scan().inspect_err(|error| tracing::error!("{error}")).unwrap_or_default();
        let read = |key: AccountKey| {
            let text = directory.read(key).inspect_err(|error| tracing::error!("{error}")).ok()??;
            let spec =
                self.spec(key, &text).inspect_err(|error| tracing::error!("Ignoring {key}.jwt: {error}"));
            Some(self.queue_change(key, Some(spec.ok()?)))
        };
        changed.into_iter().filter_map(read).collect()
    }
}

fn preloads(options: &Options) -> impl Iterator<Item = (AccountKey, &String)> {
    options.trust.preload.iter().filter_map(|(name, token)| Some((AccountKey::parse(name)?, token)))
}

pub(super) fn capacity(options: &Options) -> Capacity {
    match &options.trust.resolver {
        Some(Kind::Cache(cache)) => Capacity::Evict(cache.limit),
        Some(Kind::Full(full)) => Capacity::Refuse(full.limit.unwrap_or(u64::MAX)),
        _ => Capacity::Refuse(u64::MAX),
    }
}

/// Checks a request to delete accounts that was made at `time`, in Unix seconds. Returns their keys.
pub(super) fn deletion(options: &Options, token: &str, time: i64) -> Result<Vec<AccountKey>, DeleteError> {
    let claims = GenericClaims::decode(token)
        .map_err(|error| DeleteError::Refused { issuer: String::new(), reason: error.to_string() })?;
    let key = |entry: &serde_json::Value| AccountKey::parse(entry.as_str()?);
    let list = claims.nats.0.get("accounts").and_then(serde_json::Value::as_array);
    let keys: Option<Vec<_>> = list.and_then(|list| list.iter().map(key).collect());
    let is_system = |key: &AccountKey| options.system_account_name() == Some(key.as_str());
    let reason = match keys {
        _ if matches!(&options.trust.resolver, Some(Kind::Full(full)) if !full.allow_delete) => {
            "delete must be enabled in server config"
        }
        _ if !claims.is_self_signed() => "not self signed",
        _ if !options.trust.trusted_keys.contains(&claims.issuer) => "not trusted",
        _ if options.trust.check_period(Some(claims.issuer.as_str()), time).is_err() => {
            "the operator's JWT has expired or is not valid yet"
        }
        _ if claims.is_expired(time) => "request has expired",
        None => "malformed request",
        Some(keys) if keys.iter().any(is_system) => "not allowed to delete system account",
        Some(keys) => return Ok(keys),
    };
    Err(DeleteError::Refused { issuer: claims.issuer, reason: reason.to_owned() })
}
