//! `/raftz`: the Raft state of the meta group and of replicated streams.

use std::time::Duration;

use api::duration::short_text;
use api::jetstream::cluster::PeerInfo;
use api::jetstream::stream::StreamState;
use api::monitor::{Raftz, RaftzGroup, RaftzOptions, RaftzPeer};
use config::options::DEFAULT_SYSTEM_ACCOUNT;
use engine::{ClusterView, GroupStatus, peer_id};
use multiraft::{PeerId, Role};

use super::{PageError, Reporter, cluster};

const META_GROUP: &str = "_meta_";

/// `/raftz`. Blocks until the shards have answered.
pub fn raftz(reporter: &Reporter, options: &RaftzOptions) -> Result<Raftz, PageError> {
    let engine =
        reporter.engine().filter(|engine| engine.config().clustered).ok_or(PageError::NoRaftGroups)?;
    let (view, own) = (engine.cluster(), &engine.config().server_name);
    let system = engine.config().system_account.as_deref().unwrap_or(DEFAULT_SYSTEM_ACCOUNT);
    let account = if options.account.is_empty() { system } else { &options.account };
    let mut document = Raftz::new();
    let mut add = |name: &str, group| {
        let group = RaftzGroup { system_account: true, traffic_account: system.to_owned(), ..group };
        if options.group.is_empty() || options.group == name {
            document.entry(account.to_owned()).or_default().insert(name.to_owned(), group);
        }
    };
    if account == system {
        add(
            META_GROUP,
            RaftzGroup { size: view.size, quorum_needed: view.quorum, ..describe(&view, own, &view.meta) },
        );
    } else {
        for group in cluster::groups(engine)? {
            if *group.account == *account && !group.cluster.raft_group.is_empty() {
                add(&group.cluster.raft_group, describe(&view, own, &group));
            }
        }
    }
    Ok(document)
}

fn describe(view: &ClusterView, own_name: &str, group: &GroupStatus) -> RaftzGroup {
    let replicas = &group.cluster.replicas;
    let leader_commit = group.raft.filter(|raft| raft.role == Role::Leader).map_or(0, |raft| raft.commit);
    let peer = |replica: &PeerInfo| RaftzPeer {
        name: replica.name.clone(),
        known: !replica.pending,
        last_replicated_index: leader_commit.saturating_sub(replica.lag),
        last_seen: short_text(Duration::from_nanos(replica.active.0.unsigned_abs())),
    };
    let voters = 1 + replicas.iter().filter(|replica| !replica.pending).count();
    let closed = RaftzGroup {
        id: peer_id(own_name),
        state: "CLOSED".to_owned(),
        size: replicas.len() + 1,
        quorum_needed: voters / 2 + 1,
        peers: replicas.iter().map(|replica| (replica.peer.clone(), peer(replica))).collect(),
        ..RaftzGroup::default()
    };
    let Some(raft) = group.raft else { return closed };
    let id = |peer: Option<PeerId>| {
        peer.and_then(|peer| view.servers.get(&peer.node()))
            .map(|server| peer_id(&server.name))
            .unwrap_or_default()
    };
    let state = match raft.role {
        Role::Leader => "LEADER",
        Role::Follower => "FOLLOWER",
        Role::Candidate => "CANDIDATE",
    };
    RaftzGroup {
        state: state.to_owned(),
        committed: raft.commit,
        applied: raft.applied,
        catching_up: raft.leader.is_some() && group.problem.is_some(),
        leader: id(raft.leader),
        leader_since: group.cluster.leader_since,
        ever_had_leader: raft.leader.is_some() || raft.commit > 0,
        term: raft.term,
        voted_for: id(raft.vote),
        pterm: raft.last_term,
        pindex: raft.last,
        wal: StreamState {
            messages: (raft.last + 1).saturating_sub(raft.first),
            bytes: group.log_bytes,
            first_seq: raft.first,
            last_seq: raft.last,
            ..StreamState::default()
        },
        ..closed
    }
}
