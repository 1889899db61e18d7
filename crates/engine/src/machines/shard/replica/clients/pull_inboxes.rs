//! Ends the pull requests that were lost with a leader, so that their clients ask the next one.
//!
//! The leader sends its followers the reply subject of each pull request, in one frame per turn. About once a second
//! it replaces their list, which drops finished requests and makes up for lost frames. The next leader sends
//! `409 Leadership Change` to the listed subjects, which reaches a client wherever a delivery would.
//!
//! Nothing is logged or acknowledged, and a server that does not know the frame ignores it. A request that has just
//! finished may get a needless status; its last messages may have been lost with the leader.
//!
//! An unreachable client gets the status if it returns within about 10 s. A request that the old leader never
//! read gets none, unless it reuses a recent reply subject.

use std::collections::BTreeSet;
use std::time::Duration;

use codec::{Put, Reader};
use jetstream::Stream;
use jetstream::consumer::LEADERSHIP_CHANGE;
use multiraft::NodeId;
use store::Timestamp;

use crate::base::host::Lane;
use crate::base::message::Outbound;
use crate::catalogue::Asset;
use crate::machines::shard::context::Context;
use crate::peer::frame::{InboxesFrame, StreamFrame};

/// The size limit of a list, enough for about 50,000 subjects. A follower takes as much again in additions.
const LIST_BYTES_MAX: usize = 2 << 20;
/// Additions of this size, or of that of the waiting requests if larger, make the next list due.
const ADDED_BYTES: usize = 16 << 10;
/// The time between lists, for each [`INTERVAL_BYTES`] of their size.
const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_BYTES: usize = 64 << 10;
/// The time that all servers get to learn the new leader's subscriptions. Clients ask again only once.
const DELAY: Duration = Duration::from_millis(100);
/// The delay while the former leader's routes are open. Servers send it requests until it has been silent for 1.25 s,
/// and an election can end after 1 s.
const DELAY_IF_CONNECTED: Duration = Duration::from_millis(850);
/// Lists for which a subject without a subscriber is kept. Its client or leafnode may be reconnecting.
const ATTEMPTS: u8 = 10;

/// The reply subjects of a replicated stream's pull requests. Each list is a sequence of length-prefixed strings.
#[derive(Default)]
pub(crate) struct PullInboxes {
    /// The requests of another leadership than this replica's current one.
    inherited: Vec<u8>,
    /// The newest leader that is known, with its term.
    source: Option<(u64, NodeId)>,
    leader: Option<Box<Leader>>,
}

#[derive(Default)]
struct Leader {
    term: u64,
    /// What the followers hold: the last list, then the additions.
    listed: Vec<u8>,
    /// Offsets in `listed`: the end of the waiting requests, of the last list, and of what has been sent.
    waiting_end: usize,
    list_end: usize,
    sent_end: usize,
    /// When the next list is due, by the monotonic clock and as the shard's deadline.
    due: Option<(Duration, Timestamp)>,
    attempts: u8,
}

impl PullInboxes {
    /// Notes a request that the leader has received.
    pub(crate) fn add(&mut self, reply: Option<&[u8]>) {
        if let (Some(leader), Some(reply)) = (&mut self.leader, reply) {
            leader.listed.put_string(reply);
        }
    }

    pub(crate) fn receive(&mut self, from: NodeId, frame: InboxesFrame, data: &[u8]) {
        if self.source.is_some_and(|(term, _)| term > frame.term) {
            return;
        }
        self.source = Some((frame.term, from));
        if frame.replaces {
            self.inherited = Vec::new();
        }
        if self.inherited.len() + data.len() <= 2 * LIST_BYTES_MAX {
            self.inherited.extend_from_slice(data);
        }
    }

    /// Withdraws this leader's requests, because a planned leader change carries or ends them.
    pub(crate) fn hand_over(&mut self, cx: &mut Context, asset: &Asset) {
        if let Some(leader) = self.leader.take().filter(|leader| !leader.listed.is_empty()) {
            send(cx, asset, InboxesFrame { term: leader.term, replaces: true }, &self.inherited);
        }
    }

    /// Follows the stream's role and sends what is due, at the end of a turn. Returns when it needs the next turn.
    pub(crate) fn advance(&mut self, cx: &mut Context, asset: &Asset, stream: &Stream) -> Option<Timestamp> {
        if !stream.is_leading() || asset.assignment.is_sole() && self.inherited.is_empty() {
            // Its clients got a status while there was no leader to ask, and it may be the next one.
            if let Some(leader) = self.leader.take()
                && !stream.is_leading()
                && self.source.is_none_or(|(term, _)| term <= leader.term)
            {
                self.inherited = encode(&subjects(&leader.listed).chain(subjects(&self.inherited)).collect());
            }
            return None;
        }
        let mut leader = self.leader.take().unwrap_or_else(|| self.begin(cx, asset, stream));
        let is_due = leader.due.is_some_and(|(at, wall)| at <= cx.now.monotonic || wall <= cx.now.wall);
        if is_due {
            leader.due = None;
            leader.attempts = leader.attempts.saturating_add(1);
            self.source = Some((leader.term, cx.shared.cluster.load().node));
            self.end_inherited(cx, asset, stream, leader.attempts < ATTEMPTS);
        }
        let replaces = is_due || leader.listed.len() - leader.list_end > ADDED_BYTES.max(leader.waiting_end);
        if replaces {
            leader.relist(stream, &self.inherited);
        }
        if replaces || leader.sent_end < leader.listed.len() {
            send(cx, asset, InboxesFrame { term: leader.term, replaces }, &leader.listed[leader.sent_end..]);
            leader.sent_end = leader.listed.len();
        }
        if leader.due.is_none() && !leader.listed.is_empty() {
            leader.set_due(cx, INTERVAL * leader.listed.len().div_ceil(INTERVAL_BYTES) as u32);
        }
        self.leader.insert(leader).due.map(|(_, wall)| wall)
    }

    fn begin(&self, cx: &Context, asset: &Asset, stream: &Stream) -> Box<Leader> {
        let term = cx.raft.status(asset.group).map_or(0, |status| status.term);
        let mut leader = Box::new(Leader { term, ..Leader::default() });
        leader.relist(stream, &[]);
        if !self.inherited.is_empty() {
            let view = cx.shared.cluster.load();
            let former = self.source.and_then(|(_, node)| view.servers.get(&node));
            let is_connected = former.is_some_and(|server| server.contact.is_some());
            leader.set_due(cx, if is_connected { DELAY_IF_CONNECTED } else { DELAY });
        }
        leader
    }

    /// Lists the requests that a planned leader change has brought.
    pub(crate) fn take_over(&mut self, stream: &Stream) {
        waiting(stream).for_each(|reply| self.add(Some(reply)));
    }

    /// Ends the inherited requests, except those whose client has asked again.
    fn end_inherited(&mut self, cx: &mut Context, asset: &Asset, stream: &Stream, may_retry: bool) {
        if self.inherited.is_empty() {
            return;
        }
        let mut lost: BTreeSet<&[u8]> = subjects(&self.inherited).collect();
        waiting(stream).for_each(|reply| _ = lost.remove(reply));
        lost.retain(|reply| {
            let is_reachable = cx.outgoing.has_interest(&asset.account, reply);
            if is_reachable {
                cx.outgoing.send(&asset.account, &Outbound::new(reply, LEADERSHIP_CHANGE, b""));
            }
            !is_reachable && may_retry
        });
        self.inherited = encode(&lost);
    }
}

impl Leader {
    /// Starts a new list with the waiting requests, and those that have arrived since the last one.
    fn relist(&mut self, stream: &Stream, inherited: &[u8]) {
        let waiting: BTreeSet<&[u8]> = waiting(stream).chain(subjects(inherited)).collect();
        let mut list = encode(&waiting);
        self.waiting_end = list.len();
        append(&mut list, subjects(&self.listed[self.list_end..]).filter(|reply| !waiting.contains(reply)));
        (self.list_end, self.sent_end, self.listed) = (list.len(), 0, list);
    }

    fn set_due(&mut self, cx: &Context, wait: Duration) {
        self.due = Some((cx.now.monotonic + wait, cx.now.wall.saturating_add(wait)));
    }
}

fn waiting(stream: &Stream) -> impl Iterator<Item = &[u8]> {
    stream.consumers().flat_map(|consumer| consumer.pull_replies())
}

fn subjects(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(list);
    std::iter::from_fn(move || reader.string().ok())
}

fn encode(subjects: &BTreeSet<&[u8]>) -> Vec<u8> {
    let mut list = Vec::new();
    append(&mut list, subjects.iter().copied());
    list
}

fn append<'a>(list: &mut Vec<u8>, subjects: impl Iterator<Item = &'a [u8]>) {
    for subject in subjects {
        if list.len() + subject.len() < LIST_BYTES_MAX {
            list.put_string(subject);
        }
    }
}

fn send(cx: &mut Context, asset: &Asset, frame: InboxesFrame, data: &[u8]) {
    let view = cx.shared.cluster.load();
    let nodes = asset.assignment.replicas.iter().map(|id| id.node());
    for node in nodes.filter(|node| *node != view.node && view.is_online(*node)) {
        // The frame shares a write with the turn's append, but must not take its place in a queue.
        let lane = if cx.shared.transport.links.is_contended(node) {
            Lane::Account(&asset.account)
        } else {
            Lane::Append
        };
        cx.send((asset.group, node), lane, StreamFrame::Inboxes(frame), data);
    }
}
