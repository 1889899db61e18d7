//! Turns a requested change into catalogue commands, or refuses it. Changes nothing itself.

use super::upgrade::Upgrade;
use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::advisory::Action;
use api::jetstream::metadata::{REQUIRED_LEVEL, copy_read_only_entries};
use api::jetstream::request::{StreamMove, StreamRequest};
use api::jetstream::stream::{Storage, StreamConfig, seal, unsealed};
use jetstream::source::keep_consumer_names;
use multiraft::NodeId;

use crate::catalogue::{
    self, Asset, Assignment, Catalogue, Command, Durables, FIRST_NODE, Origin, Rescue, Server, ServerState,
    Servers,
};
use crate::directory::AccountEntry;
use crate::peer::cluster::{ClusterView, peer_id};
use crate::planning::dead_letter_cycles::{self, PendingGuard};
use crate::planning::placement::{self, Unplaced};
use crate::planning::validate;
use crate::runtime::input::{Change, StreamChange};
use crate::runtime::shared::Shared;
use crate::storage::draft::Draft;

#[derive(Default)]
pub(super) struct Decision {
    pub(super) commands: Vec<Command>,
    /// The stream that the change concerns.
    pub(super) asset: Option<Arc<Asset>>,
    pub(super) advisories: Vec<(Arc<Asset>, Action)>,
    pub(super) guard: Option<PendingGuard>,
    pub(super) draft: Option<Box<Draft>>,
    pub(super) evacuated: Option<Evacuation>,
}

/// A server whose replicas a decision moves away.
#[derive(Clone, Copy)]
pub(super) struct Evacuation {
    pub(super) node: NodeId,
    /// Rebalancing may fill it again, so the catalogue does not record the evacuation.
    pub(super) is_temporary: bool,
}

impl Decision {
    pub(super) fn of(asset: &Arc<Asset>, command: Command) -> Self {
        Self { commands: vec![command], asset: Some(Arc::clone(asset)), ..Self::default() }
    }

    fn announced(asset: &Arc<Asset>, command: Command, action: Action, guard: Option<PendingGuard>) -> Self {
        Self { advisories: vec![(Arc::clone(asset), action)], guard, ..Self::of(asset, command) }
    }
}

pub(super) fn assign(asset: &Asset, assignment: Assignment) -> Command {
    Command::Assign { group: asset.group, assignment: assignment.into() }
}

fn delete(asset: &Arc<Asset>) -> Command {
    Command::Delete { account: Arc::clone(&asset.account), name: asset.config.name.as_str().into() }
}

/// Each update raises the version by one. The stream asks again if these do not reach its own.
pub(super) fn restore_config(
    catalogue: &Catalogue,
    asset: &Arc<Asset>,
    lost: &StreamConfig,
    version: u64,
) -> Decision {
    const UPDATES_MAX: usize = 64;
    // The assignment stays, and another stream may have taken the subjects meanwhile.
    let (listed, is_taken) = (&*asset.config, catalogue.overlaps(&asset.account, &lost.name, &lost.subjects));
    let config = &Arc::new(StreamConfig {
        num_replicas: listed.num_replicas,
        placement: listed.placement.clone(),
        subjects: if is_taken { listed } else { lost }.subjects.clone(),
        ..lost.clone()
    });
    let update = |_| Command::Update {
        account: Arc::clone(&asset.account),
        config: Arc::clone(config),
        assignment: None,
    };
    let commands: Vec<_> = (asset.config_version..version).take(UPDATES_MAX).map(update).collect();
    Decision { asset: (!commands.is_empty()).then(|| Arc::clone(asset)), commands, ..Decision::default() }
}

/// The facts that the meta leader decides on.
pub(super) struct Planner<'a> {
    pub(super) catalogue: &'a Catalogue,
    pub(super) shared: &'a Shared,
    pub(super) view: Arc<ClusterView>,
    /// Servers that get no new replicas.
    pub(super) avoided: Vec<NodeId>,
    /// `max_ha_assets`. It does not apply to a replica that replaces another one.
    pub(super) ha_assets_max: Option<u32>,
    pub(super) now: i64,
}

impl Planner<'_> {
    pub(super) fn decide(mut self, change: Change) -> Result<Decision, ApiError> {
        match change {
            Change::Barrier | Change::StepDown(_) | Change::RescueServer(_) => Ok(Decision::default()),
            Change::Stream { account, name, change } => self.change_stream(&account, &name, change),
            Change::PurgeAccount(account) => Ok(Decision {
                commands: self.catalogue.streams(&account).map(delete).collect(),
                advisories: self
                    .catalogue
                    .streams(&account)
                    .map(|asset| (Arc::clone(asset), Action::Delete))
                    .collect(),
                ..Decision::default()
            }),
            Change::FinalizeUpgrade => {
                let supported = self.shared.config.supported_version;
                let command =
                    Upgrade { catalogue: self.catalogue, view: &self.view, supported }.finalize()?;
                Ok(Decision { commands: Vec::from_iter(command), ..Decision::default() })
            }
            Change::ClaimBackup(next) => {
                Ok(Decision { commands: vec![Command::ClaimBackup(next)], ..Decision::default() })
            }
            Change::RemoveServer(name) => self.remove_server(&name),
            Change::EvacuateServer { server, is_temporary } => self.evacuate_server(&server, is_temporary),
        }
    }

    fn remove_server(&self, name: &str) -> Result<Decision, ApiError> {
        let node = self.active_server(name)?;
        let electorate = self.catalogue.servers.electorate();
        let others = || electorate.iter().filter(|server| server.node != node);
        let (online, all) =
            (others().filter(|server| self.view.is_online(server.node)).count(), others().count());
        if self.view.is_online(node) && 2 * online <= all {
            return Err(ErrorCode::CLUSTER_NO_PEERS.because(format!(
                "without server {name:?}, {online} of {all} servers are online, which is no quorum; start or \
                 remove the offline servers first"
            )));
        }
        let removal = Command::RemoveServer { node, at: self.now, is_offline: !self.view.is_online(node) };
        Ok(Decision { commands: vec![removal], ..Decision::default() })
    }

    fn change_stream(
        &mut self,
        account: &Arc<AccountEntry>,
        name: &str,
        change: StreamChange,
    ) -> Result<Decision, ApiError> {
        let existing = self.catalogue.get(&account.name, name).ok_or(ErrorCode::STREAM_NOT_FOUND);
        match change {
            StreamChange::Create { request, may_wait, origin } => {
                let config = validate::create(self.catalogue, account, name, &request)?;
                if let Ok(asset) = existing {
                    return Ok(Decision { asset: Some(Arc::clone(asset)), ..Decision::default() });
                }
                let guard = dead_letter_cycles::check_stream(account, &config)?;
                let nodes = match self.place_new(&config, origin, may_wait) {
                    Err(unplaced) if may_wait && unplaced.lacks_servers => return Ok(Decision::default()),
                    placed => placed?,
                };
                let asset = self.new_asset(account, config, &nodes);
                let command = Command::Create(Arc::clone(&asset));
                Ok(Decision::announced(&asset, command, Action::Create, Some(guard)))
            }
            StreamChange::Update(request, consumers) => {
                let config = validate::update(self.catalogue, account, name, &request, &consumers)?;
                self.update_stream(account, existing?, config)
            }
            StreamChange::RestoreConfig { group, config, version } => {
                let asset = existing.ok().filter(|asset| asset.group == group);
                Ok(asset.map_or_else(Decision::default, |asset| {
                    restore_config(self.catalogue, asset, &config, version)
                }))
            }
            StreamChange::Delete => Ok(Decision::of(existing?, delete(existing?))),
            StreamChange::Reserve(request, origin) => {
                let config = self.restorable(account, name, *request)?.0;
                self.place_new(&config, origin, false)?;
                let asset = self.new_asset(account, config, &[self.view.node]);
                Ok(Decision::of(&asset, Command::Reserve { group: asset.group }))
            }
            StreamChange::Adopt(request, draft, origin) => {
                // The stream was built on this server, and moves to its place like any other.
                let guard = self.restorable(account, name, *request)?.1;
                let (mut asset, nodes) =
                    (Arc::clone(&draft.asset), self.place_new(&draft.asset.config, origin, false)?);
                if nodes != [self.view.node] {
                    Arc::make_mut(&mut asset).assignment = asset.assignment.retarget(&nodes).into();
                }
                let decision = Decision::announced(
                    &asset,
                    Command::Create(Arc::clone(&asset)),
                    Action::Create,
                    Some(guard),
                );
                Ok(Decision { draft: Some(draft), ..decision })
            }
            StreamChange::EvacuatePeer(peer) => self.evacuate_peer(existing?, &peer),
            StreamChange::RemovePeer(peer) => self.remove_peer(existing?, &peer),
            StreamChange::Move(wanted) => self.move_stream(existing?, wanted),
            StreamChange::CancelMove => {
                cancel_move(&self.without_destination(existing?), &self.catalogue.servers)
            }
            StreamChange::Rescue => self.rescue_stream(existing?),
        }
    }

    /// An update that changes nothing needs no log entry. It is announced all the same, as by nats-server.
    fn update_stream(
        &self,
        account: &Arc<AccountEntry>,
        asset: &Arc<Asset>,
        mut config: StreamConfig,
    ) -> Result<Decision, ApiError> {
        keep_consumer_names(&asset.config, &mut config);
        let guard = dead_letter_cycles::check_stream(account, &config)?;
        let assignment = self.place_update(asset, &config)?.map(Arc::new);
        let is_unchanged = assignment.is_none() && config == *asset.config;
        let command =
            Command::Update { account: Arc::clone(&account.name), config: config.into(), assignment };
        let decision = Decision::announced(asset, command, Action::Modify, Some(guard));
        Ok(if is_unchanged { Decision { commands: Vec::new(), ..decision } } else { decision })
    }

    fn new_asset(&self, account: &AccountEntry, config: StreamConfig, nodes: &[NodeId]) -> Arc<Asset> {
        let has_record = Durables::are_needed(&config, self.shared.config.clustered);
        Arc::new(Asset {
            account: Arc::clone(&account.name),
            group: self.catalogue.next_group(),
            created: api::jetstream::staging::created(&config).unwrap_or(self.now),
            config: config.into(),
            config_version: 0,
            durables: has_record.then(Arc::default),
            early_config_version: None,
            assignment: if nodes == [FIRST_NODE] {
                catalogue::standalone()
            } else {
                Assignment::new(nodes).into()
            },
        })
    }

    /// Validates the configuration of a backup. Unlike a new stream, it may be sealed.
    fn restorable(
        &self,
        account: &Arc<AccountEntry>,
        name: &str,
        mut request: StreamRequest,
    ) -> Result<(StreamConfig, PendingGuard), ApiError> {
        let is_sealed = request.config.sealed;
        request.config = unsealed(request.config);
        let mut config = match validate::create(self.catalogue, account, name, &request) {
            Ok(config) if self.catalogue.get(&account.name, name).is_none() => config,
            Err(error) if !ErrorCode::STREAM_NAME_EXIST.is(&error) => return Err(error),
            _ => return Err(ErrorCode::STREAM_NAME_EXIST_RESTORE_FAILED.into()),
        };
        // The backup of an old nats-server has no API level, and keeps that until its first update.
        config.metadata.retain(|key, _| key != REQUIRED_LEVEL || request.config.metadata.contains_key(key));
        copy_read_only_entries(&mut config.metadata, Some(&request.config.metadata));
        let guard = dead_letter_cycles::check_stream(account, &config)?;
        if is_sealed {
            seal(&mut config);
        }
        Ok((config, guard))
    }

    pub(super) fn server(&self, name: &str) -> Option<&Server> {
        let mut known = self.catalogue.servers.iter().filter(|server| server.state != ServerState::Replaced);
        known.find(|server| server.profile.name == name || peer_id(&server.profile.name) == name)
    }

    pub(super) fn active_server(&self, name: &str) -> Result<NodeId, ErrorCode> {
        let server = self.server(name).filter(|server| server.is_active());
        server.map(|server| server.node).ok_or(ErrorCode::CLUSTER_SERVER_NOT_MEMBER)
    }

    /// Checks that the stream's servers can reserve a larger `max_bytes`.
    pub(super) fn check_growth(&self, asset: &Asset, config: &StreamConfig) -> Result<(), ErrorCode> {
        let growth = u64::try_from(config.max_bytes.max(0) - asset.config.max_bytes.max(0)).unwrap_or(0);
        let mut servers =
            asset.assignment.target.iter().filter_map(|id| self.catalogue.servers.get(id.node()));
        let fits = servers.all(|server| {
            let reserved = self.catalogue.load(server.node).reserved(config.storage);
            growth <= server.profile.bytes_max(config.storage).saturating_sub(reserved)
        });
        match config.storage {
            _ if fits => Ok(()),
            Storage::Memory => Err(ErrorCode::MEMORY_RESOURCES_EXCEEDED),
            Storage::File => Err(ErrorCode::STORAGE_RESOURCES_EXCEEDED),
        }
    }

    /// A requested move, which can be cancelled until it has settled.
    pub(super) fn retarget(&self, asset: &Asset, nodes: &[NodeId]) -> Assignment {
        let mut next = asset.assignment.retarget(nodes);
        let origin = next.origin.get_or_insert_with(|| {
            Box::new(Origin {
                nodes: asset.assignment.target_nodes(),
                num_replicas: asset.config.num_replicas,
                placement: asset.config.placement.clone(),
                since: self.now,
                is_automatic: false,
            })
        });
        origin.is_automatic = false;
        next
    }

    /// Keeps rebalancing from undoing a request that takes the stream off `node`.
    pub(super) fn vacate(&self, mut assignment: Assignment, node: NodeId) -> Assignment {
        assignment.vacated.retain(|own| *own != node && self.catalogue.servers.is_active(*own));
        assignment.vacated.push(node);
        assignment
    }

    /// Keeps rebalancing from repeating a move of its own that a request cancels.
    fn without_destination(&self, asset: &Arc<Asset>) -> Arc<Asset> {
        let Some((_, to)) = asset.assignment.automatic_move() else { return Arc::clone(asset) };
        let assignment = self.vacate(Assignment::clone(&asset.assignment), to).into();
        Arc::new(Asset { assignment, ..Asset::clone(asset) })
    }

    fn move_stream(&mut self, asset: &Arc<Asset>, wanted: StreamMove) -> Result<Decision, ApiError> {
        let is_elsewhere = |given: &str, own: &str| !given.is_empty() && given != own;
        if is_elsewhere(&wanted.cluster, self.home(asset))
            || is_elsewhere(&wanted.domain, &self.shared.domain())
        {
            return Err(ErrorCode::CLUSTER_SERVER_NOT_MEMBER.into());
        }
        let (mut config, has_new_tags) = (StreamConfig::clone(&asset.config), !wanted.tags.is_empty());
        config.placement.get_or_insert_default().tags.extend_from_slice(&wanted.tags);
        let named = (!wanted.server.is_empty()).then(|| self.active_server(&wanted.server)).transpose()?;
        let asset = &without_automatic_move(asset, named, &self.catalogue.servers);
        // Without a server name, a replica that lacks the tags goes first.
        let has_tags = |node: &NodeId| {
            let server = self.catalogue.servers.get(*node);
            server.is_some_and(|own| placement::matches_tags(config.placement.as_ref(), &own.profile.tags))
        };
        let nodes = asset.assignment.target_nodes().into_iter();
        let node = nodes.filter(|node| named.is_none_or(|named| named == *node)).min_by_key(has_tags);
        let node = node.ok_or(ErrorCode::CLUSTER_PEER_NOT_MEMBER)?;
        if !asset.assignment.replicas.iter().any(|id| self.view.is_online(id.node())) {
            return Err(ErrorCode::STREAM_OFFLINE.into());
        }
        if asset.assignment.requested_origin().is_some() {
            return Err(ErrorCode::STREAM_MOVE_IN_PROGRESS.into());
        }
        self.avoided.push(node);
        // Tags that no server of the stream's cluster has take the whole stream to another one.
        let next = self.move_off(asset, &config, node).or_else(|error| {
            let nodes = self
                .select_elsewhere(Some(asset), &config, self.home(asset), Unplaced::default())
                .ok()
                .filter(|_| has_new_tags);
            nodes.map(|nodes| self.retarget(asset, &nodes)).ok_or(error)
        });
        let mut next = self.vacate(next?, node);
        if has_new_tags {
            next.requested_tags = wanted.tags;
        }
        Ok(Decision::of(asset, assign(asset, next)))
    }

    /// Gives up the offline replicas, and lets the stream continue from the best of the others.
    fn rescue_stream(&self, asset: &Arc<Asset>) -> Result<Decision, ApiError> {
        let replicas = asset.assignment.replicas.iter().map(|id| id.node());
        let online: Vec<NodeId> = replicas.filter(|node| self.view.is_online(*node)).collect();
        // The new replicas of an unfinished move may be empty, and must not replace the only copies.
        let may_return = |origin: &&Origin| {
            online.len() < asset.assignment.replicas.len()
                && origin.nodes.iter().any(|node| self.catalogue.servers.is_active(*node))
        };
        let origin = asset.assignment.origin.as_deref().filter(may_return);
        if !online.iter().any(|node| origin.is_none_or(|origin| origin.nodes.contains(node))) {
            return Err(ErrorCode::STREAM_OFFLINE.into());
        }
        let next = asset.assignment.retarget(&online);
        let next = Assignment { replicas: next.target.clone(), rescue: Rescue::Forced, origin: None, ..next };
        Ok(Decision::of(asset, assign(asset, next)))
    }
}

/// The stream as a request sees it that overrides rebalancing, unless the request names the new server.
fn without_automatic_move(asset: &Arc<Asset>, named: Option<NodeId>, servers: &Servers) -> Arc<Asset> {
    let is_overridden = asset.assignment.automatic_move().is_some_and(|(_, to)| named != Some(to));
    match asset.assignment.revert(|node| servers.successor(node)).filter(|_| is_overridden) {
        Some(assignment) => Arc::new(Asset { assignment: assignment.into(), ..Asset::clone(asset) }),
        None => Arc::clone(asset),
    }
}

pub(super) fn cancel_move(asset: &Arc<Asset>, servers: &Servers) -> Result<Decision, ApiError> {
    let origin = asset.assignment.origin.clone().ok_or(ErrorCode::STREAM_RECONFIGURE_NOT_IN_PROGRESS)?;
    let Origin { nodes, num_replicas, placement, is_automatic, .. } = *origin;
    let nodes = Vec::from_iter(nodes.into_iter().map(|node| servers.successor(node)));
    let config = Arc::new(StreamConfig { num_replicas, placement, ..StreamConfig::clone(&asset.config) });
    let reverted = Arc::new(Asset { config: Arc::clone(&config), ..Asset::clone(asset) });
    let mut next = Assignment { origin: None, ..asset.assignment.retarget(&nodes) };
    if !is_automatic {
        next.vacated.retain(|node| !nodes.contains(node));
        next.requested_tags.clear();
    }
    let assignment = Some(Arc::new(next));
    let command = Command::Update { account: Arc::clone(&asset.account), config, assignment };
    Ok(Decision::announced(&reverted, command, Action::Modify, None))
}
