//! The catalogue: the state machine of the meta group. It records servers, streams and their placement.
//!
//! Consumers live in their stream's group. The catalogue only has a copy of the configurations of [`Durables`].

mod abandoned;
mod account;
mod assignment;
mod backup_claim;
mod durables;
mod format;
mod lineage;
mod servers;
mod subjects;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use api::jetstream::limits::Totals;
use api::jetstream::stream::{Storage, StreamConfig};
use bytes::Bytes;
use jetstream::ClusterVersion;
use multiraft::{GroupId, NodeId};

use abandoned::Abandoned;
pub(crate) use abandoned::AbandonedConsumer;
use account::Account;
pub(crate) use assignment::RESCUE_GAP;
pub(crate) use assignment::{Assignment, FIRST_NODE, Origin, ReplicaId, Rescue};
pub(crate) use backup_claim::{BackupClaim, BackupMove};
pub(crate) use durables::{Durables, DurablesChange};
use format::Snapshot;
pub(crate) use format::{Asset, Command, DecodeError, RaftState, standalone};
pub(crate) use lineage::{Boot, Fork, Lineage, Sighting, WalPosition};
pub(crate) use servers::{Amnesia, META_VOTERS_MAX, Profile, Ranking, Server, ServerState, Servers};

pub(crate) const META_GROUP: GroupId = GroupId(1);
const FIRST_STREAM_GROUP: GroupId = GroupId(16);
/// The most gaps that one rescue skips. The 32-bit numbers have room for 4,096.
const RESCUE_GAPS_MAX: u32 = 9;

/// What is placed on one server.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Load {
    pub(crate) streams: i64,
    pub(crate) replicated: i64,
    /// Streams whose first leader it was.
    pub(crate) founded: i64,
    reserved: [i128; 2],
}

impl Load {
    /// Sum of `max_bytes`.
    pub(crate) fn reserved(&self, storage: Storage) -> u64 {
        u64::try_from(self.reserved[usize::from(storage == Storage::Memory)]).unwrap_or(u64::MAX)
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Catalogue {
    groups: BTreeMap<GroupId, Arc<Asset>>,
    accounts: BTreeMap<Arc<str>, Account>,
    loads: BTreeMap<NodeId, Load>,
    pub(crate) servers: Servers,
    pub(crate) abandoned: Abandoned,
    pub(crate) backup: BackupClaim,
    next_group: GroupId,
    /// Groups with data on disk whose creation a standalone catalogue has lost.
    lost: BTreeSet<GroupId>,
    /// Group numbers skipped by rescues.
    pub(crate) skipped: Vec<Range<GroupId>>,
    /// Index of the last applied entry.
    pub(crate) applied: u64,
}

impl Catalogue {
    /// The catalogue of a standalone server that has only this stream.
    pub(crate) fn of_one(asset: &Asset) -> Self {
        let config =
            Arc::new(StreamConfig { num_replicas: 1, placement: None, ..StreamConfig::clone(&asset.config) });
        let (config_version, assignment) = (asset.config_version + 1, standalone());
        let mut catalogue = Self::default();
        catalogue.apply(Command::Create(Arc::new(Asset {
            config,
            config_version,
            assignment,
            ..asset.clone()
        })));
        catalogue
    }

    /// The finalized version.
    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        self.servers.finalized.unwrap_or_default()
    }

    fn finalize(&mut self, version: ClusterVersion) {
        let early = self.early_sources();
        self.servers.finalized = self.servers.finalized.max(Some(version));
        self.mark_early_sources(early);
    }

    /// The streams whose sources may never have logged where they began, each with its `config_version`. Sources do that
    /// from cluster version 4 on, the first with a finalization.
    pub(crate) fn early_sources(&self) -> Vec<(GroupId, u64)> {
        let early =
            self.all().filter(|asset| self.servers.finalized.is_none() && !asset.config.sources.is_empty());
        early.map(|asset| (asset.group, asset.config_version)).collect()
    }

    /// Records the [`Self::early_sources`] of the catalogue that this finalized one has replaced. A snapshot that release
    /// 0.1.0 has written has no such record.
    pub(crate) fn mark_early_sources(&mut self, early: Vec<(GroupId, u64)>) {
        for (group, version) in early {
            if let Some(old) = self
                .group(group)
                .filter(|old| self.servers.finalized.is_some() && old.early_config_version.is_none())
            {
                self.put(Arc::new(Asset { early_config_version: Some(version), ..Asset::clone(old) }));
            }
        }
    }

    pub(crate) fn get(&self, account: &str, name: &str) -> Option<&Arc<Asset>> {
        self.accounts.get(account)?.get(name)
    }

    pub(crate) fn group(&self, group: GroupId) -> Option<&Arc<Asset>> {
        self.groups.get(&group)
    }

    /// All streams, by group.
    pub(crate) fn all(&self) -> impl ExactSizeIterator<Item = &Arc<Asset>> {
        self.groups.values()
    }

    /// An account's streams, by name.
    pub(crate) fn streams(&self, account: &str) -> impl Iterator<Item = &Arc<Asset>> {
        self.accounts.get(account).into_iter().flat_map(Account::streams)
    }

    /// Whether the subjects overlap those of any stream of the account other than `name`.
    pub(crate) fn overlaps(&self, account: &str, name: &str, subjects: &[String]) -> bool {
        self.accounts.get(account).is_some_and(|account| account.overlaps(name, subjects))
    }

    /// An account's stream counts and reservations, by replicas and storage.
    pub(crate) fn totals(&self, account: &str) -> impl Iterator<Item = Totals> {
        self.accounts.get(account).into_iter().flat_map(Account::totals)
    }

    pub(crate) fn has_file_streams(&self) -> bool {
        self.accounts.values().flat_map(Account::totals).any(|totals| totals.storage == Storage::File)
    }

    pub(crate) fn load(&self, node: NodeId) -> Load {
        self.loads.get(&node).copied().unwrap_or_default()
    }

    pub(crate) fn next_group(&self) -> GroupId {
        self.next_group.max(FIRST_STREAM_GROUP)
    }

    /// How many group numbers have been used or skipped.
    pub(crate) fn groups_created(&self) -> u64 {
        self.next_group().0 - FIRST_STREAM_GROUP.0
    }

    /// Whether no command has ever changed it.
    pub(crate) fn is_untouched(&self) -> bool {
        *self == Self { applied: self.applied, ..Self::default() }
    }

    /// Whether it holds streams, or knows of data whose stream it has lost.
    pub(crate) fn is_populated(&self) -> bool {
        !self.groups.is_empty() || !self.lost.is_empty()
    }

    /// Whether a committed entry has deleted the group. Data of other unknown groups is kept.
    pub(crate) fn is_deleted(&self, group: GroupId) -> bool {
        group < self.next_group
            && !self.groups.contains_key(&group)
            && !self.lost.contains(&group)
            && !self.skipped.iter().any(|range| range.contains(&group))
    }

    /// Records which groups on a standalone server's disk were never created, so that their numbers are not
    /// reused. Returns true if that set has changed.
    pub(crate) fn find_lost(&mut self, on_disk: impl Iterator<Item = GroupId>) -> bool {
        let is_lost = |group: &GroupId| !self.groups.contains_key(group) && !self.is_deleted(*group);
        let lost: BTreeSet<GroupId> = on_disk.filter(is_lost).collect();
        if let Some(last) = lost.last() {
            self.next_group = self.next_group.max(GroupId(last.0.saturating_add(1)));
        }
        std::mem::replace(&mut self.lost, lost) != self.lost
    }

    pub(crate) fn lost(&self) -> &BTreeSet<GroupId> {
        &self.lost
    }

    /// Applies a command and returns the groups that it affects.
    pub(crate) fn apply(&mut self, command: Command) -> Vec<GroupId> {
        let changed = match command {
            Command::Create(asset) => {
                self.next_group = self.next_group.max(GroupId(asset.group.0 + 1));
                self.get(&asset.account, &asset.config.name).is_none().then(|| self.put(asset))
            }
            Command::Update { account, config, assignment } => self.update(account, config, assignment),
            Command::Delete { account, name } => {
                self.get(&account, &name).map(|asset| asset.group).inspect(|group| self.remove(*group))
            }
            Command::Reserve { group } => {
                self.next_group = self.next_group.max(GroupId(group.0 + 1));
                None
            }
            Command::AbandonConsumers { account, consumers } => {
                self.abandoned.add(account, consumers);
                None
            }
            Command::ForgetConsumers { account, consumers } => {
                self.abandoned.remove(&account, consumers);
                None
            }
            Command::ClaimBackup(next) => {
                self.backup.replace(next);
                None
            }
            Command::RecordDurables(change) => self.record_durables(change),
            Command::Assign { group, assignment } => self.assign(group, assignment),
            Command::Register { node, profile, amnesia, replaces, lineage } => {
                return self.register(node, (*profile, lineage), amnesia, replaces);
            }
            Command::RemoveServer { node, at, is_offline } => {
                self.change_server(node, |server, _| {
                    (server.state, server.is_given_up) = (ServerState::Removed(at), is_offline)
                });
                None
            }
            Command::ReadmitServer { node } => {
                self.change_server(node, |server, _| {
                    (server.state, server.is_evacuated) = (ServerState::Active, false)
                });
                None
            }
            Command::MarkEvacuated { node } => {
                self.servers.get_mut(node).into_iter().for_each(|server| server.is_evacuated = true);
                None
            }
            Command::PromoteServer { node } => {
                self.servers.promoted = Some(node);
                self.servers.ranking.absent.remove(&node);
                self.servers.version += 1;
                None
            }
            Command::RankServers(ranking) => {
                self.servers.ranking = ranking;
                self.servers.version += 1;
                None
            }
            Command::Finalize(version) => {
                self.finalize(version);
                None
            }
            Command::ReplaceMetaReplica { node } => {
                self.change_server(node, |server, fresh_id| server.meta_replica = fresh_id);
                None
            }
        };
        changed.into_iter().collect()
    }

    fn update(
        &mut self,
        account: Arc<str>,
        config: Arc<StreamConfig>,
        assignment: Option<Arc<Assignment>>,
    ) -> Option<GroupId> {
        let old = Arc::clone(self.get(&account, &config.name)?);
        let assignment = assignment.unwrap_or_else(|| Arc::clone(&old.assignment));
        let config_version = old.config_version + 1;
        Some(self.put(Arc::new(Asset { account, config, config_version, assignment, ..Asset::clone(&old) })))
    }

    fn change_server(&mut self, node: NodeId, change: impl FnOnce(&mut Server, ReplicaId)) {
        self.servers.version += 1;
        let fresh_id = ReplicaId::new(node, self.servers.version);
        if let Some(server) = self.servers.get_mut(node) {
            change(server, fresh_id);
        }
        self.servers.prune(|node| !self.loads.contains_key(&node));
    }

    fn register(
        &mut self,
        node: NodeId,
        (profile, lineage): (Profile, Lineage),
        amnesia: Amnesia,
        replaces: Option<NodeId>,
    ) -> Vec<GroupId> {
        let old = self.servers.get(node).map(|server| &server.profile);
        let has_restarted = old.is_none_or(|old| old.boot != profile.boot);
        let has_forgotten = old.is_some_and(|old| old.incarnation != profile.incarnation);
        let amnesia = if has_forgotten { amnesia } else { Amnesia::default() };
        let is_joining = old.is_none() && node != FIRST_NODE;
        if old.is_none() {
            let (state, meta_replica) = (ServerState::Active, ReplicaId::STANDALONE);
            let (profile, lineage) = Default::default();
            self.servers.list.push(Server {
                node,
                profile,
                state,
                meta_replica,
                lineage,
                is_evacuated: false,
                is_given_up: false,
            });
            self.servers.last_node = self.servers.last_node.max(node);
        }
        if profile.version() < ClusterVersion(3) {
            // Such a server ignored the ranking, and a stored log has to apply as it did then.
            self.servers.ranking = Ranking::default();
        }
        if amnesia.is_forked {
            self.fence_fork(node);
        }
        let started = profile.started;
        self.change_server(node, |server, fresh_id| {
            server.profile = profile;
            server.is_evacuated &= !has_restarted;
            server.is_given_up = false;
            if has_restarted || has_forgotten {
                server.lineage = lineage;
            }
            if is_joining || amnesia.covers(META_GROUP) {
                server.meta_replica = fresh_id;
            }
        });
        if let Some(old) = replaces {
            self.change_server(old, |server, _| server.state = ServerState::Replaced);
        }
        let from = replaces.unwrap_or(node);
        let hosted = self.all().filter(|asset| asset.assignment.replica_on(from).is_some());
        let hosted: Vec<_> = hosted.cloned().collect();
        for asset in &hosted {
            let old = &asset.assignment;
            let is_emptied = has_restarted && asset.config.storage == Storage::Memory;
            if replaces.is_some() || amnesia.covers(asset.group) || is_emptied && !old.is_sole() {
                self.assign(asset.group, old.replace(from, node).into());
            } else if is_emptied {
                self.assign(asset.group, Assignment { emptied: started, ..Assignment::clone(old) }.into());
            }
        }
        hosted.iter().map(|asset| asset.group).collect()
    }

    /// Stops the streams that have a replica on a server from another history.
    fn fence_fork(&mut self, node: NodeId) {
        self.skip_numbers(RESCUE_GAP);
        let hosted = self.all().filter(|asset| asset.assignment.replica_on(node).is_some());
        for old in hosted.cloned().collect::<Vec<_>>() {
            let mut asset = skip_versions(&old, RESCUE_GAP, Rescue::IfMajorityLost);
            let is_forked = asset.assignment.replicas.len() > 1;
            asset.assignment = Arc::new(Assignment { is_forked, ..asset.assignment.fence() });
            self.put(Arc::new(asset));
        }
    }

    /// Increases with every rescue and fork. Of two catalogues of one cluster, that of the later epoch prevails.
    pub(crate) fn epoch(&self) -> u32 {
        self.servers.version / RESCUE_GAP
    }

    /// Skips the group numbers, nodes, meta replica ids and backup claims that lost entries may have used.
    fn skip_numbers(&mut self, gap: u32) {
        let next_group = self.next_group();
        self.next_group = GroupId(next_group.0 + u64::from(gap));
        self.skipped.push(next_group..self.next_group);
        self.servers.version += gap;
        self.servers.last_node.0 += gap;
        // Earlier versions had no claims, and a stored log has to apply as it did then.
        if self.cluster_version() >= ClusterVersion(7) {
            self.backup.claim.serial += u64::from(gap);
        }
    }

    /// Makes this copy the start of a new meta group, after the old one has lost its majority. `streams` applies
    /// to the streams that have lost theirs.
    ///
    /// Servers skip different amounts, so two rescues that do not know of each other share no numbers. When they
    /// meet, the one with the higher ids takes the servers of the other.
    pub(crate) fn rescue(&mut self, by: NodeId, streams: Rescue) {
        let rank = self.servers.active().position(|server| server.node == by).unwrap_or(0);
        let gap = RESCUE_GAP * (rank as u32 % RESCUE_GAPS_MAX + 1);
        self.skip_numbers(gap);
        self.servers.ranking = Ranking::default();
        for server in &mut self.servers.list {
            server.meta_replica = ReplicaId::new(server.node, self.servers.version);
        }
        for old in self.all().cloned().collect::<Vec<_>>() {
            self.put(Arc::new(skip_versions(&old, gap, streams)));
        }
    }

    fn assign(&mut self, group: GroupId, assignment: Arc<Assignment>) -> Option<GroupId> {
        let asset = Asset { assignment, ..Asset::clone(self.group(group)?) };
        Some(self.put(Arc::new(asset)))
    }

    fn record_durables(&mut self, change: DurablesChange) -> Option<GroupId> {
        let old = self.group(change.group)?;
        let durables = Some(Arc::new(Durables::changed(old.durables.as_deref(), change)?));
        Some(self.put(Arc::new(Asset { durables, ..Asset::clone(old) })))
    }

    fn put(&mut self, asset: Arc<Asset>) -> GroupId {
        let group = asset.group;
        self.remove(group);
        self.count(&asset, 1);
        self.accounts.entry(Arc::clone(&asset.account)).or_default().insert(Arc::clone(&asset));
        self.groups.insert(group, asset);
        group
    }

    fn remove(&mut self, group: GroupId) {
        let Some(asset) = self.groups.remove(&group) else { return };
        self.count(&asset, -1);
        let Some(account) = self.accounts.get_mut(&asset.account) else { return };
        account.remove(&asset);
        if account.streams().next().is_none() {
            self.accounts.remove(&asset.account);
        }
    }

    fn count(&mut self, asset: &Asset, sign: i64) {
        let Asset { config, assignment, .. } = asset;
        for id in &assignment.replicas {
            let load = self.loads.entry(id.node()).or_default();
            load.streams += sign;
            load.replicated += sign * i64::from(config.num_replicas > 1);
            load.founded += sign * i64::from(assignment.founders.first() == Some(id));
            load.reserved[usize::from(config.storage == Storage::Memory)] +=
                i128::from(sign) * i128::from(config.max_bytes.max(0));
            if load.streams == 0 {
                self.loads.remove(&id.node());
            }
        }
    }

    pub(crate) fn encode(&self, raft: Option<RaftState>) -> Bytes {
        let snapshot = Snapshot {
            applied: self.applied,
            next_group: self.next_group,
            lost: self.lost.clone(),
            skipped: self.skipped.clone(),
            servers: self.servers.clone(),
            abandoned: self.abandoned.clone(),
            backup: self.backup,
            raft,
            streams: self.all().cloned().collect(),
        };
        format::encode(snapshot, self.servers.finalized)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<(Self, Option<RaftState>), DecodeError> {
        let Snapshot { applied, next_group, lost, skipped, servers, abandoned, backup, raft, streams } =
            format::decode(bytes)?;
        let mut catalogue =
            Self { applied, next_group, lost, skipped, servers, abandoned, backup, ..Self::default() };
        for asset in streams {
            catalogue.put(asset);
        }
        Ok((catalogue, raft))
    }
}

/// Skips the versions of a stream that lost entries may have used.
fn skip_versions(old: &Asset, gap: u32, rescue: Rescue) -> Asset {
    let assignment = Arc::new(Assignment {
        version: old.assignment.version + gap,
        is_settled: false,
        rescue,
        ..Assignment::clone(&old.assignment)
    });
    Asset { assignment, config_version: old.config_version + u64::from(gap), ..old.clone() }
}
