//! Brings the directory and the local replicas in line with the committed catalogue.
//!
//! This works the same after a commit, a snapshot and a restart. Data is discarded only when the catalogue says
//! that its stream is deleted or has finished moving away. The recovered catalogue may be older than the data
//! on disk, so data that it does not assign to this server stays until the catalogue is current.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use api::jetstream::stream::Storage;
use jetstream::limits::REPLICAS_MAX;
use multiraft::GroupId;

use super::own_identity::OwnIdentity;
use super::raft::MetaGroup;
use crate::base::health::Progress;
use crate::catalogue::{Asset, Catalogue};
use crate::directory::{AccountEntry, ConsumerEntry, StreamEntry, tier_index};
use crate::peer::frame::StreamUsage;
use crate::runtime::accounts;
use crate::runtime::cluster_state::ClusterWriter;
use crate::runtime::input::{Assign, ClientInput, ControlInput, Departure, ShardInput};
use crate::runtime::shared::Shared;
use crate::storage::draft::Draft;
use crate::storage::evidence::{Contents, Doubt, Evidence};
use crate::storage::raft_log::GroupLog;

/// The streams in the directory, and the data on disk.
pub(super) struct Streams {
    known: BTreeMap<GroupId, KnownStream>,
    /// Data on disk that no shard has opened.
    orphans: BTreeMap<GroupId, GroupLog>,
    /// Local streams that stay closed until the minimum cluster version is finalized.
    held_back: BTreeSet<GroupId>,
    /// Restored streams whose creation this leader has proposed.
    drafts: BTreeMap<GroupId, Box<Draft>>,
    is_wal_intact: bool,
    is_usage_stale: bool,
}

/// The state that the streams are brought in line with.
pub(super) struct Desired<'a> {
    pub(super) shared: &'a Arc<Shared>,
    pub(super) cluster: &'a ClusterWriter,
    pub(super) identity: &'a OwnIdentity,
    pub(super) meta: &'a MetaGroup,
}

impl Desired<'_> {
    fn discard(&self, group: GroupId, evidence: Evidence) {
        self.shared.mailboxes.post(group, ControlInput::Depart(Departure::Judged(evidence)));
    }

    /// Whether this catalogue has finalized the formats that an open stream writes.
    fn has_minimum_version(&self, catalogue: &Catalogue) -> bool {
        catalogue.cluster_version() >= self.shared.config.supported_version.minimum()
    }

    fn is_suspended(&self, asset: &Asset) -> bool {
        let (identity, catalogue) = (self.identity, &self.meta.catalogue);
        let has_lost_memory = asset.config.storage == Storage::Memory && !asset.assignment.is_sole();
        has_lost_memory && !identity.is_registered(catalogue)
            || identity.has_pending_amnesia(catalogue) && identity.amnesia.covers(asset.group)
    }
}

/// A stream in the directory.
struct KnownStream {
    account: Arc<AccountEntry>,
    entry: Arc<StreamEntry>,
    /// A shard has its data.
    is_hosted: bool,
    /// That shard was asked to set the data aside, and has had no assignment since.
    is_leaving: bool,
    /// Its bytes and consumers as its leader reported them, if it is not hosted here.
    remote_usage: (u64, i64),
}

impl Streams {
    pub(super) fn new(on_disk: BTreeMap<GroupId, GroupLog>, is_wal_intact: bool) -> Self {
        Self {
            known: BTreeMap::new(),
            orphans: on_disk,
            held_back: BTreeSet::new(),
            drafts: BTreeMap::new(),
            is_wal_intact,
            is_usage_stale: false,
        }
    }

    pub(super) fn has_orphans(&self) -> bool {
        !self.orphans.is_empty()
    }

    /// Keeps a restored stream until its creation has committed.
    pub(super) fn add_draft(&mut self, mut draft: Box<Draft>) {
        draft.is_proposed = true;
        self.drafts.insert(draft.asset.group, draft);
    }

    /// Closes the drafts of a former leader. Their files stay, because their creation may still commit.
    pub(super) fn orphan_drafts(&mut self) {
        for group in std::mem::take(&mut self.drafts).into_keys() {
            self.orphans.entry(group).or_default();
        }
    }

    /// Opens the local streams at the start.
    pub(super) fn open(&mut self, desired: &Desired<'_>) {
        self.reconcile_all(desired);
        self.sweep_orphans(desired);
        for account in desired.shared.directory.entries().iter().filter(|account| !account.is_enabled()) {
            let streams = account.streams.read().len();
            if streams > 0 && !account.is_unresolved.load(SeqCst) {
                tracing::warn!(
                    "account {:?} has no JetStream: its {streams} streams stay on disk, unused. To move them to \
                     another account, start with the earlier configuration, run `nats backup account`, and restore \
                     that as a user of the new account",
                    account.name
                );
            }
        }
        // A standalone server is about to finalize. Others need their routes for that, which wait for the recovery.
        if self.held_back.is_empty() || desired.shared.config.clustered {
            desired.shared.health.catalogue_is_read();
        }
    }

    pub(super) fn reconcile_all(&mut self, desired: &Desired<'_>) {
        self.reconcile(
            desired,
            self.known.keys().copied().chain(desired.meta.catalogue.all().map(|asset| asset.group)).collect(),
        );
    }

    pub(super) fn reconcile(&mut self, desired: &Desired<'_>, mut groups: Vec<GroupId>) {
        let has_minimum = desired.has_minimum_version(&desired.meta.catalogue);
        let is_released = has_minimum && !self.held_back.is_empty();
        if is_released {
            groups.extend(&self.held_back);
        }
        // Deletions come first, because a new stream may reuse a name.
        groups.sort_unstable_by_key(|group| (desired.meta.catalogue.group(*group).is_some(), *group));
        groups.dedup();
        groups.iter().for_each(|group| self.discard_displaced(desired, *group));
        for group in groups {
            match desired.meta.catalogue.group(group).cloned() {
                Some(asset) => self.put_stream(desired, asset, has_minimum),
                None => self.remove_stream(desired, group),
            }
        }
        if is_released && desired.shared.health.progress() == Progress::Catalogue {
            desired.shared.health.catalogue_is_read();
        }
        desired.cluster.set_meta_index(desired.meta.catalogue.applied);
        desired.shared.mailboxes.wake_api();
    }

    /// An outdated catalogue would recreate a replica that has been removed, or take a replica back to an id
    /// that it has given up.
    fn may_open(&self, desired: &Desired<'_>, asset: &Asset) -> bool {
        // A directory without a log may have been deleted, and have returned in a power loss.
        let is_known = |log: &GroupLog| match &log.descriptor {
            Some(own) => own.replica.peer().serial() <= asset.assignment.version,
            None => log.end().index > 0,
        };
        !desired.meta.is_catalogue_suspect || self.orphans.get(&asset.group).is_some_and(is_known)
    }

    fn put_stream(&mut self, desired: &Desired<'_>, asset: Arc<Asset>, has_minimum: bool) {
        let group = asset.group;
        let known = self.known.remove(&group);
        let is_updated = known
            .as_ref()
            .is_some_and(|known| known.entry.asset.load().config_version != asset.config_version);
        let is_local = asset.assignment.replica_on(desired.identity.node).is_some();
        let account = accounts::entry(desired.shared, &asset.account);
        let entry = account.put_stream(&asset, is_local);
        let was_hosted = known.as_ref().is_some_and(|known| known.is_hosted);
        let was_held_back = self.held_back.remove(&group);
        let is_hosted = if was_hosted {
            is_local || !asset.assignment.is_settled
        } else {
            let may_open = is_local && self.may_open(desired, &asset);
            self.held_back.extend((may_open && !has_minimum).then_some(group));
            may_open && has_minimum
        };
        if is_hosted {
            let log = self.orphans.remove(&group);
            let is_recovering = desired.shared.health.progress() == Progress::Catalogue;
            if is_recovering {
                desired.shared.health.expect(&account.name, &entry.name);
            }
            // A damaged WAL without a trace of the stream may have lost all of it.
            let is_replayed = match log.as_ref().filter(|log| log.end().index > 0) {
                Some(log) => log.is_whole(),
                None => self.is_wal_intact || !is_recovering && !was_held_back && log.is_none(),
            };
            let assign = Assign {
                account: Arc::clone(&account),
                entry: Arc::clone(&entry),
                is_suspended: desired.is_suspended(&asset),
                log: log.unwrap_or_default(),
                draft: self.drafts.remove(&group),
                asset,
                is_replayed,
                is_recovering,
            };
            desired.shared.mailboxes.post(group, ControlInput::Assign(Box::new(assign)));
            if is_updated {
                desired
                    .shared
                    .mailboxes
                    .shard(group)
                    .push_in_order(ShardInput::Stream(group, ClientInput::Reconfigure.into()));
            }
        } else if was_hosted {
            let has_forked = desired.identity.amnesia.is_forked;
            desired
                .shared
                .mailboxes
                .post(group, ControlInput::Depart(Departure::Moved { asset, has_forked }));
        }
        let remote_usage = known.map(|known| known.remote_usage).unwrap_or_default();
        self.is_usage_stale |= remote_usage != (0, 0);
        self.known.insert(group, KnownStream { account, entry, is_hosted, is_leaving: false, remote_usage });
    }

    /// Sets aside the file streams that exist only in a lost history. Returns true once none is left. Until then
    /// `next` must not be saved: after a restart it would delete their data, or take it for that of other streams.
    pub(super) fn set_aside_lost_streams(&mut self, desired: &Desired<'_>, next: &Catalogue) -> bool {
        let amnesia = &desired.identity.amnesia;
        let is_forked =
            amnesia.is_forked && amnesia.all && desired.identity.has_pending_amnesia(&desired.meta.catalogue);
        let is_lost = |old: &Arc<Asset>| {
            // After a fork, a missing stream may look deleted only because another one had its number.
            let is_unlisted = is_forked || !next.is_deleted(old.group);
            old.config.storage == Storage::File
                && next.group(old.group).map_or(is_unlisted, |new| !new.is_same_stream(old))
        };
        let local =
            self.known.iter().filter(|(group, known)| known.is_hosted || self.held_back.contains(group));
        let lost = Vec::from_iter(local.map(|(_, known)| known.entry.asset.load_full()).filter(is_lost));
        for old in &lost {
            // Only an open stream can be set aside.
            if self.held_back.contains(&old.group) {
                self.put_stream(desired, Arc::clone(old), desired.has_minimum_version(next));
            }
            if let Some(known) = self.known.get_mut(&old.group).filter(|known| known.is_hosted) {
                known.is_leaving = true;
                desired.discard(old.group, Evidence::Lacking(Arc::clone(old), Doubt::Unlisted));
            }
        }
        lost.is_empty()
    }

    pub(super) fn finish_set_aside(&mut self, group: GroupId) {
        if let Some(known) = self.known.get_mut(&group).filter(|known| known.is_leaving) {
            known.is_hosted = false;
        }
    }

    /// Forgets a stream of a lost history whose group number the catalogue has given to another stream.
    fn discard_displaced(&mut self, desired: &Desired<'_>, group: GroupId) {
        let (Some(known), Some(asset)) = (self.known.get(&group), desired.meta.catalogue.group(group)) else {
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
            desired.discard(group, Evidence::Lacking(old, Doubt::Unlisted));
        }
        self.known.remove(&group);
        self.is_usage_stale = true;
    }

    fn remove_stream(&mut self, desired: &Desired<'_>, group: GroupId) {
        let Some(KnownStream { account, entry, is_hosted, .. }) = self.known.remove(&group) else { return };
        self.held_back.remove(&group);
        account.remove_stream(&entry);
        // Its mirrors now answer its direct gets.
        for mirror in account.mirrors(&entry.name).iter().filter(|mirror| mirror.is_local()) {
            desired.shared.mailboxes.post(mirror.group, ClientInput::Reconfigure);
        }
        desired.shared.health.forget(&account.name, &entry.name);
        if !is_hosted {
            self.is_usage_stale = true;
        } else if let Some(evidence) = Evidence::of_deletion(&desired.meta.catalogue, group) {
            desired.discard(group, evidence);
        } else {
            desired.discard(group, Evidence::Lacking(entry.asset.load_full(), Doubt::Unlisted));
        }
    }

    /// Discards the leftovers of streams that were deleted or have moved away.
    pub(super) fn sweep_orphans(&mut self, desired: &Desired<'_>) {
        let is_catalogue_complete =
            if desired.identity.has_peers { desired.meta.is_current() } else { self.is_wal_intact };
        if !is_catalogue_complete || !desired.has_minimum_version(&desired.meta.catalogue) {
            return;
        }
        let is_obsolete = |group: GroupId| match desired.meta.catalogue.group(group) {
            Some(asset) => {
                asset.assignment.is_settled && asset.assignment.replica_on(desired.identity.node).is_none()
            }
            None => desired.meta.catalogue.is_deleted(group),
        };
        for (group, log) in self.orphans.extract_if(.., |group, _| is_obsolete(*group)) {
            let (catalogue, has_forked) = (&desired.meta.catalogue, desired.identity.amnesia.is_forked);
            let after_move =
                |asset| Evidence::after_move(asset, log.descriptor.as_ref(), Contents::default(), has_forked);
            let evidence = catalogue.group(group).map(after_move);
            let Some(evidence) = evidence.or_else(|| Evidence::of_deletion(catalogue, group)) else {
                continue;
            };
            // The newest messages may be only in the log, so the replica is opened before it is set aside.
            if let (Evidence::Lacking(asset, _), Some(known)) = (&evidence, self.known.get(&group)) {
                let assign = Assign {
                    account: Arc::clone(&known.account),
                    entry: Arc::clone(&known.entry),
                    asset: Arc::clone(asset),
                    is_suspended: true,
                    is_replayed: log.end().index > 0 && log.is_whole(),
                    log,
                    draft: None,
                    is_recovering: false,
                };
                desired.shared.mailboxes.post(group, ControlInput::Assign(Box::new(assign)));
            }
            desired.discard(group, evidence);
        }
    }

    pub(super) fn receive_usage(&mut self, usage: Vec<StreamUsage>) {
        for StreamUsage { group, bytes, footprint, consumers, consumers_by_tier, dead_letter_writers } in
            usage
        {
            let Some(known) = self.known.get_mut(&group).filter(|known| !known.is_hosted) else { continue };
            known.remote_usage = (bytes, consumers);
            *known.entry.footprint.lock() = footprint;
            let own_tier = tier_index(known.entry.config().num_replicas);
            *known.entry.reported_consumers.lock() = consumers_by_tier
                .unwrap_or_else(|| std::array::from_fn(|tier| if tier == own_tier { consumers } else { 0 }));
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
    pub(super) fn sum_remote_usage(&mut self, shared: &Shared) {
        if !std::mem::take(&mut self.is_usage_stale) {
            return;
        }
        let mut sums: BTreeMap<(&str, usize), (u64, u64, i64)> = BTreeMap::new();
        for known in self.known.values().filter(|known| !known.is_hosted) {
            let config = known.entry.config();
            let replicas = usize::try_from(config.num_replicas).unwrap_or(1).clamp(1, REPLICAS_MAX);
            let (memory, storage, consumers) = sums.entry((&known.account.name, replicas)).or_default();
            *if config.storage == Storage::Memory { memory } else { storage } += known.remote_usage.0;
            *consumers += known.remote_usage.1;
        }
        for account in shared.directory.entries() {
            for replicas in 1..=REPLICAS_MAX {
                let sum = sums.get(&(&*account.name, replicas)).copied();
                let (memory, storage, consumers) = sum.unwrap_or_default();
                account.usage.tier(replicas).set_remote(memory, storage, consumers);
            }
        }
    }
}
