//! Brings the directory and the local replicas in line with the committed catalogue.
//!
//! This works the same after a commit, a snapshot and a restart. Data is deleted only when the catalogue says
//! that its stream is deleted or has finished moving away. The recovered catalogue may be older than the data
//! on disk, so data that it does not assign to this server stays until the catalogue is current.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use api::jetstream::stream::Storage;
use jetstream::limits::REPLICAS_MAX;

use super::Meta;
use crate::accounts;
use crate::catalogue::{Asset, Catalogue};
use crate::directory::{AccountEntry, ConsumerEntry, StreamEntry};
use crate::frame::StreamUsage;
use crate::health::Progress;
use crate::input::{Assign, ShardInput, StreamInput};
use crate::raft_log::GroupLog;

/// A stream in the directory.
pub(super) struct KnownStream {
    account: Arc<AccountEntry>,
    entry: Arc<StreamEntry>,
    /// A shard has its data.
    is_hosted: bool,
    /// That shard was asked to set the data aside, and has had no assignment since.
    is_leaving: bool,
    /// Its bytes and consumers as its leader reported them, if it is not hosted here.
    remote_usage: (u64, i64),
}

impl Meta {
    /// Opens the local streams at the start.
    pub(super) fn open_streams(&mut self) {
        self.reconcile_all();
        self.sweep_orphans();
        for account in self.shared.directory.entries().iter().filter(|account| !account.is_enabled()) {
            let streams = account.streams.read().len();
            if streams > 0 && !account.is_unresolved.load(SeqCst) {
                tracing::warn!(
                    "account {:?} has no JetStream: its {streams} streams stay on disk, unused",
                    account.name
                );
            }
        }
        self.shared.health.catalogue_is_read();
    }

    pub(super) fn reconcile_all(&mut self) {
        self.reconcile(
            self.streams.keys().copied().chain(self.catalogue.all().map(|asset| asset.group)).collect(),
        );
    }

    pub(super) fn reconcile(&mut self, mut groups: Vec<u64>) {
        // Deletions come first, because a new stream may reuse a name.
        groups.sort_unstable_by_key(|group| (self.catalogue.group(*group).is_some(), *group));
        groups.dedup();
        groups.iter().for_each(|group| self.discard_displaced(*group));
        for group in groups {
            match self.catalogue.group(group).cloned() {
                Some(asset) => self.put_stream(asset),
                None => self.remove_stream(group),
            }
        }
        self.shared.meta_index.store(self.catalogue.applied, SeqCst);
        self.shared.wake_api();
    }

    /// Whether the catalogue knows about this run of the server.
    pub(super) fn is_registered(&self) -> bool {
        self.catalogue
            .servers
            .get(self.identity.node)
            .is_some_and(|own| own.profile.boot == self.identity.boot.id)
    }

    fn is_suspended(&self, asset: &Asset) -> bool {
        let has_lost_memory = asset.config.storage == Storage::Memory && !asset.assignment.is_sole();
        has_lost_memory && !self.is_registered()
            || self.identity.has_pending_amnesia(&self.catalogue) && self.identity.amnesia.covers(asset.group)
    }

    /// An outdated catalogue would recreate a replica that has been removed, or take a replica back to an id
    /// that it has given up.
    fn may_open(&self, asset: &Asset) -> bool {
        // A directory without a log may have been deleted, and have returned in a power loss.
        let is_known = |log: &GroupLog| match &log.descriptor {
            Some(own) => own.replica.peer().serial() <= asset.assignment.version,
            None => log.end().index > 0,
        };
        !self.is_catalogue_suspect || self.orphans.get(&asset.group).is_some_and(is_known)
    }

    fn put_stream(&mut self, asset: Arc<Asset>) {
        let group = asset.group;
        let known = self.streams.remove(&group);
        let is_updated = known
            .as_ref()
            .is_some_and(|known| known.entry.asset.load().config_version != asset.config_version);
        let is_local = asset.assignment.replica_on(self.identity.node).is_some();
        let account = accounts::entry(&self.shared, &asset.account);
        let entry = account.put_stream(&asset, is_local);
        let was_hosted = known.as_ref().is_some_and(|known| known.is_hosted);
        let is_hosted = if was_hosted {
            is_local || !asset.assignment.is_settled
        } else {
            is_local && self.may_open(&asset)
        };
        if is_hosted {
            let log = self.orphans.remove(&group);
            let is_recovering = self.shared.health.progress() == Progress::Catalogue;
            self.shared.health.expect(is_recovering.into());
            // A damaged WAL without a trace of the stream may have lost all of it.
            let is_replayed = match log.as_ref().filter(|log| log.end().index > 0) {
                Some(log) => log.is_whole(),
                None => self.is_wal_intact || !is_recovering && log.is_none(),
            };
            let assign = Assign {
                account: Arc::clone(&account),
                entry: Arc::clone(&entry),
                is_suspended: self.is_suspended(&asset),
                log: log.unwrap_or_default(),
                draft: self.leader.as_mut().and_then(|leader| leader.drafts.remove(&group)),
                asset,
                is_replayed,
                is_recovering,
            };
            self.shared.post(group, StreamInput::Assign(Box::new(assign)));
            if is_updated {
                self.shared.shard(group).push_in_order(ShardInput::Stream(group, StreamInput::Reconfigure));
            }
        } else if was_hosted {
            self.shared.post(group, StreamInput::Destroy { is_deleted: false });
        }
        let remote_usage = known.map(|known| known.remote_usage).unwrap_or_default();
        self.is_usage_stale |= remote_usage != (0, 0);
        self.streams
            .insert(group, KnownStream { account, entry, is_hosted, is_leaving: false, remote_usage });
    }

    /// Sets aside the file streams that exist only in a lost history. Returns true once none is left. Until then
    /// `next` must not be saved: after a restart it would delete their data, or take it for that of other streams.
    pub(super) fn set_aside_lost_streams(&mut self, next: &Catalogue) -> bool {
        let amnesia = &self.identity.amnesia;
        let is_forked =
            amnesia.is_forked && amnesia.all && self.identity.has_pending_amnesia(&self.catalogue);
        let mut is_done = true;
        for (group, known) in self.streams.iter_mut().filter(|(_, known)| known.is_hosted) {
            let old = known.entry.asset.load_full();
            // After a fork, a missing stream may look deleted only because another one had its number.
            let is_lost = next.group(*group).map_or(is_forked, |new| !new.is_same_stream(&old));
            if is_lost && old.config.storage == Storage::File {
                (known.is_leaving, is_done) = (true, false);
                self.shared.post(*group, StreamInput::SetAside(old));
            }
        }
        is_done
    }

    pub(super) fn finish_set_aside(&mut self, group: u64) {
        if let Some(known) = self.streams.get_mut(&group).filter(|known| known.is_leaving) {
            known.is_hosted = false;
        }
    }

    /// Forgets a stream of a lost history whose group number the catalogue has given to another stream.
    fn discard_displaced(&mut self, group: u64) {
        let (Some(known), Some(asset)) = (self.streams.get(&group), self.catalogue.group(group)) else {
            return;
        };
        let old = known.entry.asset.load_full();
        if old.is_same_stream(asset) {
            return;
        }
        tracing::error!(
            "JetStream stream '{} > {}' is not in the cluster's catalogue: stream '{} > {}' has taken its place",
            old.account,
            old.config.name,
            asset.account,
            asset.config.name
        );
        known.account.remove_stream(&known.entry);
        if known.is_hosted {
            self.shared.post(group, StreamInput::Destroy { is_deleted: false });
        }
        self.streams.remove(&group);
        self.is_usage_stale = true;
    }

    fn remove_stream(&mut self, group: u64) {
        let Some(KnownStream { account, entry, is_hosted, .. }) = self.streams.remove(&group) else { return };
        account.remove_stream(&entry);
        self.shared.health.forget(&account.name, &entry.name);
        if !is_hosted {
            self.is_usage_stale = true;
        } else if self.catalogue.is_deleted(group) {
            self.shared.post(group, StreamInput::Destroy { is_deleted: true });
        } else {
            let dir = self.shared.storage.stream_dir(group);
            tracing::warn!(
                "JetStream stream '{} > {}' is not in the rescued catalogue; its files in {} are kept and not used",
                account.name,
                entry.name,
                dir.display()
            );
            let assign = Assign {
                asset: entry.asset.load_full(),
                is_suspended: true,
                log: GroupLog::default(),
                is_replayed: false,
                draft: None,
                is_recovering: false,
                account,
                entry,
            };
            assign.entry.is_local.store(false, SeqCst);
            self.shared.post(group, StreamInput::Assign(Box::new(assign)));
        }
    }

    /// Removes the leftovers of streams that were deleted or have moved away.
    pub(super) fn sweep_orphans(&mut self) {
        let is_catalogue_complete =
            if self.identity.has_peers { self.is_current() } else { self.is_wal_intact };
        if !is_catalogue_complete {
            return;
        }
        let is_obsolete = |group: u64| match self.catalogue.group(group) {
            Some(asset) => {
                asset.assignment.is_settled && asset.assignment.replica_on(self.identity.node).is_none()
            }
            None => self.catalogue.is_deleted(group),
        };
        for (group, _) in self.orphans.extract_if(.., |group, _| is_obsolete(*group)) {
            self.shared.post(group, StreamInput::Destroy { is_deleted: self.catalogue.is_deleted(group) });
        }
    }

    pub(super) fn receive_usage(&mut self, usage: Vec<StreamUsage>) {
        for StreamUsage { group, bytes, consumers, dead_letter_writers } in usage {
            let Some(known) = self.streams.get_mut(&group).filter(|known| !known.is_hosted) else { continue };
            known.remote_usage = (bytes, consumers);
            known.entry.clear_consumers();
            for (number, config) in (0..).zip(dead_letter_writers) {
                let name = if config.effective_name().is_empty() {
                    number.to_string()
                } else {
                    config.effective_name().to_owned()
                };
                known.entry.put_consumer(name.into(), ConsumerEntry { number, config });
            }
            self.is_usage_stale = true;
        }
    }

    /// Adds up each account's usage on other servers.
    pub(super) fn sum_remote_usage(&mut self) {
        if !std::mem::take(&mut self.is_usage_stale) {
            return;
        }
        let mut sums: BTreeMap<(&str, usize), (u64, u64, i64)> = BTreeMap::new();
        for known in self.streams.values().filter(|known| !known.is_hosted) {
            let config = known.entry.config();
            let replicas = usize::try_from(config.num_replicas).unwrap_or(1).clamp(1, REPLICAS_MAX);
            let (memory, storage, consumers) = sums.entry((&known.account.name, replicas)).or_default();
            *if config.storage == Storage::Memory { memory } else { storage } += known.remote_usage.0;
            *consumers += known.remote_usage.1;
        }
        for account in self.shared.directory.entries() {
            for replicas in 1..=REPLICAS_MAX {
                let sum = sums.get(&(&*account.name, replicas)).copied();
                let (memory, storage, consumers) = sum.unwrap_or_default();
                account.usage.tier(replicas).set_remote(memory, storage, consumers);
            }
        }
    }
}
