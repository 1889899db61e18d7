//! The servers and streams of one cluster, and the rules for where a replica or a leader may go.

use api::jetstream::stream::Storage;
use multiraft::{GroupId, NodeId};

use super::{Kind, Move};
use crate::planning::location::{Crowding, Location};
use crate::planning::placement;

/// The index of a storage type in the arrays of a server.
pub(super) fn slot(storage: Storage) -> usize {
    usize::from(storage == Storage::Memory)
}

/// A server that takes part in rebalancing. Pairs are for file streams and memory streams.
#[derive(Debug, Clone, Default)]
pub(crate) struct Server<'a> {
    pub(crate) node: NodeId,
    pub(crate) tags: &'a [String],
    pub(crate) location: Option<Location>,
    /// Its tag with the prefix `unique_tag`.
    pub(crate) zone: Option<&'a str>,
    /// Accounts whose leafnode remote is down.
    pub(crate) unlinked_accounts: &'a [String],
    /// Its disk is full or slow, so it only gives.
    pub(crate) has_bad_disk: bool,
    /// Bytes that it can take.
    pub(crate) room: [u64; 2],
    /// The memory that it can give to new replicas.
    pub(crate) memory_room: u64,
    /// The `max_bytes` that it can reserve.
    pub(crate) unreserved: [u64; 2],
    /// Replicated streams that it can take.
    pub(crate) ha_assets_room: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Stream<'a> {
    pub(crate) group: GroupId,
    pub(crate) account: &'a str,
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) leader: NodeId,
    pub(crate) storage: Storage,
    /// Bytes of one replica.
    pub(crate) bytes: u64,
    /// The memory that a replica needs.
    pub(crate) memory: u64,
    /// Its `max_bytes`, or zero.
    pub(crate) reserved: u64,
    /// The tags of its placement, and those of a move request.
    pub(crate) tags: [&'a [String]; 2],
    /// Servers that must not get a replica, and replicas that must not get the leadership.
    pub(crate) avoided: Vec<NodeId>,
    pub(crate) avoided_leaders: Vec<NodeId>,
    /// It counts towards the load, but does not move.
    pub(crate) is_fixed: bool,
    /// A request has chosen the leader, so neither the leadership nor that replica moves.
    pub(crate) is_leader_placed: bool,
}

impl Stream<'_> {
    pub(super) fn is_replicated(&self) -> bool {
        self.nodes.len() > 1
    }
}

/// The load of one server.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Load {
    pub(super) replicas: u64,
    pub(super) bytes: [u64; 2],
    /// Replicated streams that it leads.
    pub(super) leaders: u64,
}

/// Within the planner, a server is known by its index in `servers` and `loads`.
#[derive(Debug, Clone)]
pub(crate) struct Layout<'a> {
    pub(super) servers: Vec<Server<'a>>,
    pub(super) loads: Vec<Load>,
    pub(super) streams: Vec<Stream<'a>>,
    /// Replicas must be in different zones.
    has_zones: bool,
}

impl<'a> Layout<'a> {
    /// Replicas on other servers than these neither count nor move.
    pub(crate) fn new(mut servers: Vec<Server<'a>>, mut streams: Vec<Stream<'a>>, has_zones: bool) -> Self {
        servers.sort_by_key(|server| server.node);
        streams.sort_by_key(|stream| stream.group);
        if servers.iter().any(|server| server.location.is_none()) {
            servers.iter_mut().for_each(|server| server.location = None);
        }
        let mut layout =
            Self { loads: vec![Load::default(); servers.len()], servers, streams: Vec::new(), has_zones };
        for stream in &mut streams {
            for node in &stream.nodes {
                let Some(index) = layout.index(*node) else {
                    // The zone of that replica is not known here.
                    stream.is_fixed |= has_zones;
                    continue;
                };
                let load = &mut layout.loads[index];
                load.replicas += 1;
                load.bytes[slot(stream.storage)] += stream.bytes;
                load.leaders += u64::from(stream.is_replicated() && stream.leader == *node);
            }
        }
        Self { streams, ..layout }
    }

    /// The same layout, as if the bad disks were fast and had room.
    pub(crate) fn with_good_disks(mut self) -> Self {
        for server in self.servers.iter_mut().filter(|server| server.has_bad_disk) {
            (server.has_bad_disk, server.room[slot(Storage::File)]) = (false, u64::MAX);
        }
        self
    }

    pub(super) fn index(&self, node: NodeId) -> Option<usize> {
        self.servers.binary_search_by_key(&node, |server| server.node).ok()
    }

    fn position(&self, group: GroupId) -> Option<usize> {
        self.streams.binary_search_by_key(&group, |stream| stream.group).ok()
    }

    /// Whether a move that was planned earlier is still allowed.
    pub(crate) fn allows(&self, planned: &Move) -> bool {
        let (Some(stream), Some(to)) = (self.position(planned.group), self.index(planned.to)) else {
            return false;
        };
        let stream = &self.streams[stream];
        match planned.kind {
            Kind::Replica => stream.nodes.contains(&planned.from) && self.may_move(stream, planned.from, to),
            Kind::Leader => {
                stream.leader == planned.from
                    && stream.nodes.contains(&planned.to)
                    && self.may_lead(stream, to)
            }
        }
    }

    /// Whether the stream's replica on `from` may move to the server with the index `to`.
    pub(super) fn may_move(&self, stream: &Stream<'_>, from: NodeId, to: usize) -> bool {
        let (server, slot) = (&self.servers[to], slot(stream.storage));
        let is_held = stream.is_fixed || stream.is_leader_placed && stream.leader == from;
        let is_excluded = stream.nodes.contains(&server.node) || stream.avoided.contains(&server.node);
        let fits = stream.bytes < server.room[slot]
            && stream.memory <= server.memory_room
            && stream.reserved <= server.unreserved[slot]
            && (!stream.is_replicated() || server.ha_assets_room > 0);
        !is_held
            && !is_excluded
            && fits
            && can_serve(server, stream)
            && stream.tags.iter().all(|wanted| placement::has_tags(wanted, server.tags))
            && self.keeps_zones_apart(stream, from, server)
            && self.crowding(stream, from, server.node) <= self.crowding(stream, from, from)
    }

    /// How crowded the stream's replica on `from` would be on the server `at`.
    pub(super) fn crowding(&self, stream: &Stream<'_>, from: NodeId, at: NodeId) -> Crowding {
        let location = |node: NodeId| self.servers[self.index(node)?].location;
        let others = stream.nodes.iter().copied().filter(|node| *node != from).filter_map(location);
        location(at).map(|own| own.crowding(others)).unwrap_or_default()
    }

    fn keeps_zones_apart(&self, stream: &Stream<'_>, from: NodeId, to: &Server<'_>) -> bool {
        let Some(zone) = to.zone else { return !self.has_zones };
        let mut kept = stream.nodes.iter().filter(|node| **node != from).filter_map(|node| self.index(*node));
        // Placement tags that name a zone override the rule that zones differ.
        stream.tags.iter().copied().flatten().any(|tag| tag.eq_ignore_ascii_case(zone))
            || kept.all(|index| self.servers[index].zone != Some(zone))
    }

    /// Whether the stream's replica on the server with this index may become its leader.
    pub(super) fn may_lead(&self, stream: &Stream<'_>, to: usize) -> bool {
        let server = &self.servers[to];
        let is_held = stream.is_fixed || stream.is_leader_placed;
        !is_held && !stream.avoided_leaders.contains(&server.node) && can_serve(server, stream)
    }

    /// Changes the layout as the move is expected to.
    pub(super) fn apply(&mut self, planned: &Move) {
        let places = (self.position(planned.group), self.index(planned.from), self.index(planned.to));
        let (Some(position), Some(from), Some(to)) = places else {
            unreachable!("the move was planned on this layout")
        };
        let mut leader = to;
        if planned.kind == Kind::Replica {
            self.move_replica(position, from, to);
            let voters = self.streams[position].nodes.iter().filter_map(|node| self.index(*node));
            leader = voters.min_by_key(|index| self.loads[*index].leaders).unwrap_or(to);
        }
        let stream = &mut self.streams[position];
        if stream.leader == planned.from {
            stream.leader = self.servers[leader].node;
            self.loads[from].leaders -= u64::from(stream.is_replicated());
            self.loads[leader].leaders += u64::from(stream.is_replicated());
        }
    }

    fn move_replica(&mut self, position: usize, from: usize, to: usize) {
        let stream = &mut self.streams[position];
        let (slot, ha_assets) = (slot(stream.storage), u64::from(stream.is_replicated()));
        let (source, destination) = (self.servers[from].node, self.servers[to].node);
        stream.nodes.iter_mut().filter(|node| **node == source).for_each(|node| *node = destination);
        self.loads[from].replicas -= 1;
        self.loads[from].bytes[slot] -= stream.bytes;
        self.loads[to].replicas += 1;
        self.loads[to].bytes[slot] += stream.bytes;
        // The source gets no room, since it may have been over its limits.
        let server = &mut self.servers[to];
        server.room[slot] -= stream.bytes;
        server.memory_room = server.memory_room.saturating_sub(stream.memory);
        server.unreserved[slot] -= stream.reserved;
        server.ha_assets_room -= ha_assets;
    }

    /// The replicas and leaders, and the bytes, that servers have above the mean.
    pub(super) fn surplus(&self) -> (u64, u64) {
        let above_mean = |value: fn(&Load) -> u64| {
            let mean = self.loads.iter().map(value).sum::<u64>().div_ceil(self.loads.len().max(1) as u64);
            self.loads.iter().map(|load| value(load).saturating_sub(mean)).sum::<u64>()
        };
        (
            above_mean(|load| load.replicas) + above_mean(|load| load.leaders),
            above_mean(|load| load.bytes[0]) + above_mean(|load| load.bytes[1]),
        )
    }
}

/// This applies to every new replica, because any of them may become the leader.
fn can_serve(server: &Server<'_>, stream: &Stream<'_>) -> bool {
    !server.has_bad_disk && server.unlinked_accounts.iter().all(|account| account != stream.account)
}
