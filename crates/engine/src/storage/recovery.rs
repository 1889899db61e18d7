//! Reads the store at the start: the WAL, the cluster identity and the catalogue.
//!
//! A server without peers salvages what it can, and refuses to start without an intact catalogue. A server
//! with peers records which groups the damage may affect, and fetches those from the cluster.
//!
//! If the catalogue or a checkpoint is ahead of the WAL, its position is recorded in the WAL first. A
//! checkpoint that the WAL does not confirm is synced again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use multiraft::{GroupId, HardState, Membership, Position, Start};
use store::stream::Damage;
use store::wal::{self, Wal};

use crate::base::health::{Fault, Health, Report};
use crate::base::host::Host;
use crate::base::settings::Config;
use crate::base::wal_batch::{Batch, Record};
use crate::catalogue::{Amnesia, Boot, Catalogue, Command, META_GROUP, RaftState, ReplicaId};
use crate::storage::catalogue_file::{self, CatalogueError};
use crate::storage::draft;
use crate::storage::identity::Identity;
use crate::storage::layout::{CATALOGUE, STREAMS, Storage};
use crate::storage::raft_log::{Descriptor, GroupLog, is_command};

/// The WAL's directory.
const WAL: &str = "log";

/// Why JetStream cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A file operation failed.
    #[error("JetStream storage: {0}")]
    Disk(#[from] store::disk::Error),
    /// The files of an interrupted restore cannot be removed.
    #[error("JetStream storage: {0}")]
    Restore(#[source] store::state_file::Error),
    /// The WAL cannot be opened.
    #[error("JetStream WAL in {}: {source}", path.display())]
    Log {
        /// Its directory.
        path: PathBuf,
        /// The cause.
        source: wal::Error,
    },
    /// The catalogue cannot be read. Nothing is deleted or recreated.
    #[error("JetStream catalogue {}: {reason}", path.display())]
    Catalogue {
        /// Its file.
        path: PathBuf,
        /// The cause and the remedy.
        reason: String,
    },
    /// The store's place in its cluster cannot be established.
    #[error("JetStream store {}: {reason}", path.display())]
    Identity {
        /// The store directory.
        path: PathBuf,
        /// The cause and the remedy.
        reason: String,
    },
}

/// The state that the meta machine starts from.
pub(crate) struct Recovered {
    pub(crate) identity: Identity,
    /// Whether `identity` is on disk with this run in it.
    pub(crate) is_recorded: bool,
    /// With every entry applied that this server may have acted on.
    pub(crate) catalogue: Catalogue,
    pub(crate) meta: MetaLog,
    /// The streams that have anything on disk.
    pub(crate) streams: BTreeMap<GroupId, GroupLog>,
    pub(crate) is_wal_intact: bool,
    /// No release has stored anything here. An interrupted first start may have left Raft's own entries.
    pub(crate) is_new: bool,
}

/// The meta group's recovered Raft state.
#[derive(Default)]
pub(crate) struct MetaLog {
    /// `None` if the replica has to join from a snapshot.
    pub(crate) start: Option<(Descriptor, Start)>,
    /// The term and vote of a replica that has not joined yet.
    pub(crate) hard_state: HardState,
    /// Records that bring the WAL in line with the catalogue file.
    pub(crate) batch: Batch,
}

pub(crate) fn recover(
    config: &Config,
    storage: &Storage,
    host: &dyn Host,
    health: &Health,
) -> Result<(Wal, Recovered), StartError> {
    storage.disk.create_dir_all(&storage.dir.join(STREAMS))?;
    let OpenedWal { wal, mut groups, mut damage, mut amnesia, end } = open_wal(config, storage)?;
    health.log_is_read();
    let mut identity = load_identity(storage, host)?;
    identity.restart(host.random(), end);
    let log = groups.remove(&META_GROUP).unwrap_or_default();
    let meta_end = log.end().index;
    let mut catalogue = Catalogue::default();
    let meta = read_catalogue(storage, &identity, log, &mut catalogue);
    let has_peers =
        identity.has_peers && !meta.as_ref().is_ok_and(|meta| is_last_server(meta, &catalogue, &amnesia));
    let is_wal_intact = damage.is_empty();
    if !has_peers && !is_wal_intact {
        let next = meta_end.max(catalogue.applied) + 1;
        let text = format!(
            "group {META_GROUP}, the catalogue, may lack entries from {next} on: recent stream \
             creations, updates and deletions may be lost"
        );
        damage.insert(0, text);
    }
    let meta = match meta {
        Ok(meta) => meta,
        Err(reason @ (CatalogueError::Damaged(_) | CatalogueError::Denied(_))) if has_peers => {
            tracing::error!("JetStream catalogue is damaged and will be fetched from the cluster: {reason}");
            amnesia.groups.insert(META_GROUP);
            MetaLog::default()
        }
        Err(error) => {
            damage.iter().for_each(|reason| tracing::error!("JetStream WAL is damaged: {reason}"));
            return Err(catalogue_error(storage, &error, &catalogue));
        }
    };
    check_membership(config, &identity, &catalogue)?;

    if has_peers && !amnesia.is_empty() {
        identity.forget(amnesia.clone(), host.random(), &catalogue);
        identity.save(storage).map_err(|error| identity_error(storage, error.to_string()))?;
    }
    let is_recorded = identity.cluster != 0 && identity.save(storage).is_ok();
    // In a cluster, a restore's creation may still commit. Its files go once the catalogue is current.
    draft::clean_up(storage, |group| has_peers || catalogue.group(group).is_some())
        .map_err(StartError::Restore)?;
    let directories = storage.list_groups(STREAMS)?;
    if has_peers {
        // A replica whose removal is still in the WAL would pass for a copy of an unknown epoch.
        groups.retain(|_, log| !log.is_empty());
    } else {
        damage.extend(quarantine(storage, &mut catalogue, &directories, &groups));
    }
    for group in directories {
        groups.entry(group).or_default();
    }
    for (group, log) in groups.iter_mut().filter(|_| !has_peers && !is_wal_intact) {
        log.is_suspect = amnesia.covers(*group);
    }
    for reason in damage {
        health.report(Report::of_log(Fault::Damaged(Damage::somewhere(reason))));
    }
    let is_new = is_wal_intact && groups.is_empty() && catalogue.is_untouched();
    Ok((wal, Recovered { identity, is_recorded, catalogue, meta, streams: groups, is_wal_intact, is_new }))
}

struct OpenedWal {
    wal: Wal,
    groups: BTreeMap<GroupId, GroupLog>,
    damage: Vec<String>,
    /// The groups that the damage may affect.
    amnesia: Amnesia,
    end: u64,
}

fn open_wal(config: &Config, storage: &Storage) -> Result<OpenedWal, StartError> {
    let path = storage.dir.join(WAL);
    let mut groups: BTreeMap<GroupId, GroupLog> = BTreeMap::new();
    let opened = Wal::open(Arc::clone(&storage.disk), &path, config.wal.clone(), &mut |record| {
        groups.entry(GroupId(record.group().0)).or_default().replay(record);
    });
    let (wal, report) = opened.map_err(|source| StartError::Log { path, source })?;
    if groups.values().any(|log| log.is_unreadable) {
        return Err(identity_error(
            storage,
            "it was written by a newer release; upgrade this server".to_owned(),
        ));
    }
    if report.torn_bytes > 0 {
        tracing::info!(
            "JetStream WAL: discarded {} bytes at its end that were never synced",
            report.torn_bytes
        );
    }
    let mut damage: Vec<String> = report.damage.iter().map(ToString::to_string).collect();
    damage.extend(report.gaps.iter().map(|gap| {
        format!("group {:016x} lacks entries {} to {}", gap.group.0, gap.missing.start, gap.missing.end - 1)
    }));
    let suspects = report.suspects.iter().flatten().chain(report.gaps.iter().map(|gap| &gap.group));
    let all = report.suspects.is_none() || groups.is_empty();
    let amnesia = Amnesia { all, groups: suspects.map(|group| GroupId(group.0)).collect(), is_forked: false };
    if groups.is_empty() && !storage.list_groups(STREAMS)?.is_empty() {
        damage.push("stream directories exist, but the WAL is missing".to_owned());
    }
    Ok(OpenedWal { wal, groups, damage, amnesia, end: report.end })
}

fn identity_error(storage: &Storage, reason: String) -> StartError {
    StartError::Identity { path: storage.dir.clone(), reason }
}

const REJOIN: &str =
    "restore the files `identity` and `identity-copy`, or move the store away to rejoin empty";

fn load_identity(storage: &Storage, host: &dyn Host) -> Result<Identity, StartError> {
    let loaded =
        Identity::load(storage).map_err(|reason| identity_error(storage, format!("{reason}; {REJOIN}")))?;
    Ok(loaded.unwrap_or_else(|| Identity::standalone(host.random(), Boot::default())))
}

fn check_membership(config: &Config, identity: &Identity, catalogue: &Catalogue) -> Result<(), StartError> {
    let others = catalogue.servers.active().filter(|server| server.node != identity.node);
    let others: Vec<_> = others.map(|server| server.profile.name.as_str()).collect();
    let reason = if identity.cluster == 0 && catalogue.servers.iter().count() > 1 {
        format!("it belongs to a cluster, but its identity is missing; {REJOIN}")
    } else if !config.clustered && !others.is_empty() {
        format!(
            "it belongs to a cluster with {}, but the server is configured to run standalone; restore its \
             `cluster` block, gateway or leafnode remote. To run standalone, first remove the other servers with \
             `nats server cluster peer-remove`",
            others.join(", ")
        )
    } else {
        return Ok(());
    };
    Err(StartError::Identity { path: config.dir.clone(), reason })
}

/// Whether a server that has had peers is alone now. A damaged log may have lost the entries that added them, so
/// it has to show that they left.
fn is_last_server(meta: &MetaLog, catalogue: &Catalogue, amnesia: &Amnesia) -> bool {
    meta.start.as_ref().is_some_and(|(own, _)| own.is_sole_voter())
        && catalogue.servers.active().count() == 1
        && (catalogue.servers.iter().count() > 1 || !amnesia.covers(META_GROUP))
}

/// `partial` is as much of the catalogue as could be read.
fn catalogue_error(storage: &Storage, error: &CatalogueError, partial: &Catalogue) -> StartError {
    let reason = match error {
        CatalogueError::Damaged(_) if partial.is_populated() => format!(
            "{error}, so only an earlier state is readable; to start from the last intact catalogue file, move {} \
             away. Changes since each stream's last checkpoint are then missing, and the files of newer streams \
             are kept but not used",
            storage.dir.join(WAL).display()
        ),
        CatalogueError::Damaged(_) => format!(
            "{error}, and there is no usable copy; restore the file from a snapshot of the volume, or move {} away \
             to start without streams",
            storage.dir.display()
        ),
        CatalogueError::Denied(_) | CatalogueError::Unreadable(_) => error.to_string(),
    };
    StartError::Catalogue { path: storage.dir.join(CATALOGUE.name), reason }
}

/// Loads the snapshot into `catalogue` and applies the committed entries.
fn read_catalogue(
    storage: &Storage,
    identity: &Identity,
    mut log: GroupLog,
    catalogue: &mut Catalogue,
) -> Result<MetaLog, CatalogueError> {
    let damaged = |error: &dyn std::fmt::Display| CatalogueError::Damaged(error.to_string());
    let (mut saved, mut source) = (None, None);
    if let Some(file) = catalogue_file::read(storage, log.released.index)? {
        (*catalogue, saved, source) = (file.catalogue, file.raft, Some(file.source));
    }
    let (id, index) = (identity.meta_replica, catalogue.applied);
    let standalone = ReplicaId::STANDALONE;
    let mut descriptor =
        log.descriptor.take().unwrap_or_else(|| Descriptor::founder(standalone, &[standalone], 0));
    let mut batch = Batch::default();
    // An installed snapshot reaches the file before the WAL, and a damaged WAL may end before the file.
    let mut term = (log.end().index < index).then(|| log.end().term.max(1));
    if let Some(RaftState { term: saved_term, membership, .. }) = saved.filter(|saved| saved.replica == id) {
        let membership = Membership::decode(&membership).map_err(|error| damaged(&error))?;
        let is_new = descriptor.replica != id || !descriptor.has_joined();
        let is_ahead = index >= log.released.index && log.term_at(index) != Some(saved_term);
        term = (is_new || is_ahead).then_some(saved_term);
        if is_new || membership.index > descriptor.membership.index {
            descriptor = Descriptor { replica: id, membership, ..Descriptor::default() };
        }
    }
    if descriptor.replica != id || !descriptor.has_joined() {
        let hard_state = if descriptor.replica == id { log.hard_state } else { HardState::default() };
        return Ok(MetaLog { hard_state, ..MetaLog::default() });
    }
    if let Some(term) = term {
        log = GroupLog {
            released: Position { index, term },
            hard_state: log.hard_state,
            ..GroupLog::default()
        };
        batch.push(META_GROUP, Record::Reset(log.released, 0));
    }
    if identity.cluster != 0 {
        batch.push(META_GROUP, descriptor.record());
    }
    let tail = log.tail(index, 0);
    // A sole voter commits whatever it has synced, up to its next membership change.
    let alone = tail.entries.iter().take_while(|entry| {
        descriptor.is_sole_voter() && (!entry.is_membership || entry.index <= descriptor.membership.index)
    });
    let commit = alone.last().map_or(0, |entry| entry.index).max(log.hard_state.commit);
    for entry in tail.entries.iter().take_while(|entry| entry.index <= commit) {
        if is_command(entry) {
            catalogue.apply(Command::decode(&entry.payload)?);
        }
        catalogue.applied = entry.index;
    }
    if let Some(first) = tail.hole {
        return Err(damaged(&format!("WAL entries from index {first} are missing")));
    }
    source.inspect(|source| source.repair(storage));
    let start = tail.start(&descriptor, log.hard_state);
    Ok(MetaLog { start: Some((descriptor, start)), batch, ..MetaLog::default() })
}

/// Finds streams whose creation the catalogue has lost, and describes them. Each keeps a directory, and is
/// reported at every start, until an administrator removes that directory.
fn quarantine(
    storage: &Storage,
    catalogue: &mut Catalogue,
    directories: &BTreeSet<GroupId>,
    logs: &BTreeMap<GroupId, GroupLog>,
) -> Vec<String> {
    let logged = logs.iter().filter(|(group, log)| log.end().index > 0 && !catalogue.lost().contains(group));
    let on_disk: Vec<GroupId> = logged.map(|(group, _)| group).chain(directories).copied().collect();
    if catalogue.find_lost(on_disk.into_iter()) {
        let create = |group: &GroupId| storage.disk.create_dir_all(&storage.stream_dir(*group));
        let created = catalogue.lost().iter().try_for_each(create);
        let synced = created.and_then(|()| storage.disk.sync_dir(&storage.dir.join(STREAMS)));
        let saved =
            synced.map_err(Into::into).and_then(|()| catalogue_file::write(storage, &catalogue.encode(None)));
        if let Err(error) = saved {
            tracing::error!("JetStream: {error}");
        }
    }
    let describe = |group: &GroupId| {
        format!(
            "group {META_GROUP}, the catalogue, lacks the entry that created the stream in {}: its files \
             are kept and not used",
            storage.stream_dir(*group).display()
        )
    };
    catalogue.lost().iter().map(describe).collect()
}
