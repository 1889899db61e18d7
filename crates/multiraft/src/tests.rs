//! Tests that drive one node with hand-made messages.

use std::cell::Cell;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::message::{Kind, Message, decode_batch, flag};
use crate::{
    Entry, GroupId, HardState, Membership, Network, Node, NodeConfig, NodeId, Output, PeerId, Position, Role,
    SlowPeer, SnapshotMeta, Start,
};

const GROUP: GroupId = GroupId(1);
const OWN: PeerId = PeerId(1);
const PEER: PeerId = PeerId(2);

fn trio() -> Start {
    Start::new(OWN, Membership::of([OWN, PEER, PeerId(3)]))
}

fn node(start: Start) -> Node {
    let mut node = Node::new(NodeConfig::new(1));
    node.add_group(GROUP, start).unwrap();
    node
}

fn message(kind: Kind) -> Message {
    Message { group: GROUP, from: PEER, to: OWN, kind, term: 1, ..Message::default() }
}

fn entry(index: u64, term: u64) -> Entry {
    Entry { index, term, payload: "x".into(), is_membership: false }
}

fn deliver(node: &mut Node, message: &Message) -> Option<usize> {
    let mut batch = BytesMut::new();
    message.encode(&mut batch);
    node.step(message.from.node(), batch.freeze()).ok()
}

fn poll(node: &mut Node) -> Vec<Output> {
    std::iter::from_fn(|| node.poll()).collect()
}

fn confirm(node: &mut Node, outputs: &[Output]) {
    for output in outputs {
        if let Output::Persist { group, ticket, .. } = output {
            node.persisted(*group, *ticket);
        }
    }
}

/// Polls and confirms writes until nothing is left.
fn settle(node: &mut Node) -> Vec<Output> {
    let next = || node.poll().inspect(|output| confirm(node, std::slice::from_ref(output)));
    std::iter::from_fn(next).collect()
}

fn sent_to_peer(outputs: &[Output]) -> Vec<Message> {
    let messages = |output: &Output| match output {
        Output::Send { node, bytes } if *node == PEER.node() => decode_batch(bytes).unwrap(),
        _ => Vec::new(),
    };
    outputs.iter().flat_map(messages).collect()
}

fn exchange(node: &mut Node, message: &Message) -> Vec<Message> {
    assert_eq!(deliver(node, message), Some(0));
    sent_to_peer(&settle(node))
}

fn ack(index: u64) -> Message {
    Message { index, ..message(Kind::AppendResponse) }
}

fn leader() -> Node {
    elect(node(trio()))
}

fn elect(mut node: Node) -> Node {
    node.campaign(GROUP);
    settle(&mut node);
    for response in [message(Kind::PreVoteResponse), message(Kind::VoteResponse), ack(1)] {
        exchange(&mut node, &response);
    }
    assert_eq!(node.status(GROUP).unwrap().role, Role::Leader);
    node
}

/// tikv/raft-rs#557.
#[test]
fn a_delayed_rejection_does_not_rewind_below_the_matched_index() {
    let mut node = leader();
    (0..5).for_each(|_| node.propose(GROUP, "x".into()).unwrap());
    settle(&mut node);
    exchange(&mut node, &ack(4));
    let rejection = |index, hint| Message { flags: flag::REJECT, hint, log_term: 1, ..ack(index) };
    assert_eq!(exchange(&mut node, &rejection(5, 4))[0].index, 4);
    assert_eq!(exchange(&mut node, &rejection(4, 1)), []);
    assert_eq!(exchange(&mut node, &ack(4))[0].entries, [entry(5, 1), entry(6, 1)]);
}

#[test]
fn an_announced_commit_takes_one_append_before_the_sync_and_one_notice() {
    let mut node = leader();
    (0..3).for_each(|_| node.propose(GROUP, "x".into()).unwrap());
    node.announce_commit(GROUP);
    let outputs = poll(&mut node);
    assert_eq!(Vec::from_iter(sent_to_peer(&outputs).iter().map(|append| append.entries.len())), [3]);
    confirm(&mut node, &outputs);
    let notices = exchange(&mut node, &ack(4));
    assert_eq!(
        Vec::from_iter(notices.iter().map(|notice| (notice.kind, notice.commit))),
        [(Kind::Commit, 4)]
    );
}

#[test]
fn unacknowledged_bytes_per_follower_are_bounded() {
    let mut node = leader();
    let payload = Bytes::from(vec![0; 1 << 20]);
    (0..10).for_each(|_| node.propose(GROUP, payload.clone()).unwrap());
    assert_eq!(sent_to_peer(&settle(&mut node)).len(), 4);
    assert_eq!(exchange(&mut node, &ack(3)).len(), 2);
}

#[test]
fn busy_groups_share_one_cache() {
    for (count, is_cached) in [(1, true), (100, false)] {
        let mut node = Node::new(NodeConfig::new(1));
        (1..=count).map(GroupId).for_each(|group| node.add_group(group, trio()).unwrap());
        node.tick();
        let payload = Bytes::from(vec![0; 1 << 19]);
        let mut batch = BytesMut::new();
        let entries = vec![Entry { payload, ..entry(1, 1) }];
        Message { entries, commit: 1, ..message(Kind::Append) }.encode(&mut batch);
        let batch = batch.freeze();
        node.step(PEER.node(), batch.clone()).unwrap();
        settle(&mut node);
        assert_eq!(node.status(GROUP).unwrap().applied, 1);
        assert_eq!(!batch.is_unique(), is_cached, "{count} groups");
    }
}

#[test]
fn votes_and_acknowledgements_wait_for_the_sync() {
    let append = Message { entries: vec![entry(1, 1)], ..message(Kind::Append) };
    let cases = [
        (message(Kind::Vote), Kind::VoteResponse),
        (append, Kind::AppendResponse),
        (message(Kind::PreVoteResponse), Kind::Vote),
    ];
    for (input, expected) in cases {
        let mut node = node(trio());
        node.campaign(GROUP);
        settle(&mut node);
        deliver(&mut node, &input);
        let outputs = poll(&mut node);
        assert_eq!(sent_to_peer(&outputs), []);
        confirm(&mut node, &outputs);
        assert_eq!(sent_to_peer(&poll(&mut node))[0].kind, expected);
    }
}

#[test]
fn a_hard_state_does_not_commit_the_entries_that_its_write_replaces() {
    let hard_state = HardState { term: 1, ..HardState::default() };
    let mut node = node(Start { hard_state, entries: vec![entry(1, 1), entry(2, 1)], ..trio() });
    deliver(
        &mut node,
        &Message {
            term: 2,
            index: 1,
            log_term: 1,
            commit: 2,
            entries: vec![entry(2, 2)],
            ..message(Kind::Append)
        },
    );
    assert!(matches!(
        node.poll(),
        Some(Output::Persist { hard_state: Some(HardState { term: 2, commit: 1, .. }), .. })
    ));
}

#[test]
fn only_the_receiver_id_must_be_known() {
    let mut node = node(trio());
    assert_eq!(
        deliver(&mut node, &Message { to: PeerId::new(OWN.node(), 1), ..message(Kind::Heartbeat) }),
        Some(1)
    );
    assert_eq!(deliver(&mut node, &Message { from: PeerId(9), ..message(Kind::Heartbeat) }), Some(0));
    assert_eq!(node.status(GROUP).unwrap().leader, Some(PeerId(9)));
}

#[test]
fn a_read_barrier_needs_a_response_to_a_later_heartbeat() {
    let mut node = leader();
    let mut passed = Vec::new();
    for (token, round) in [(5, 0), (6, 1), (7, 1), (8, 2), (9, 3)] {
        node.read_barrier(GROUP, token);
        settle(&mut node);
        deliver(&mut node, &Message { round, ..message(Kind::HeartbeatResponse) });
        passed.push(settle(&mut node).iter().find_map(|output| match output {
            Output::ReadReady { token, .. } => Some(*token),
            _ => None,
        }));
    }
    assert_eq!(passed, [None, Some(5), None, Some(6), Some(8)]);
}

#[test]
fn restore_keeps_a_matching_suffix_and_otherwise_resets() {
    for (term, last, expected_reset) in [(1, 3, None), (2, 2, Some(Position { index: 2, term: 2 }))] {
        let hard_state = HardState { term: 1, ..HardState::default() };
        let mut node =
            node(Start { hard_state, entries: (1..=3).map(|index| entry(index, 1)).collect(), ..trio() });
        let snapshot =
            |index| SnapshotMeta { position: Position { index, term }, membership: trio().membership };
        node.hold(GROUP);
        assert!(node.restore(GROUP, snapshot(2)));
        let reset = settle(&mut node).iter().find_map(|output| match output {
            Output::Persist { reset, membership: Some(_), .. } => Some(*reset),
            _ => None,
        });
        assert_eq!((reset, node.status(GROUP).unwrap().last), (Some(expected_reset), last));
        assert_eq!(node.unapplied(GROUP).len() as u64, last - 2);
        assert!(!node.restore(GROUP, snapshot(1)));
    }
}

#[test]
fn a_rescued_survivor_commits_its_log_and_skips_old_membership_entries() {
    let id = PeerId::new(OWN.node(), 7);
    let membership = Membership { index: 3, ..Membership::of([id]) };
    let change = Entry { payload: trio().membership.encode(), is_membership: true, ..entry(2, 1) };
    let hard_state = HardState { term: 1, vote: Some(PEER), commit: 0 };
    let mut node = node(Start {
        hard_state,
        entries: vec![entry(1, 1), change, entry(3, 1)],
        ..Start::new(id, membership.clone())
    });
    let committed =
        Output::Committed { group: GROUP, entries: vec![entry(1, 1), entry(3, 1)], through: 3, term: 1 };
    assert!(settle(&mut node).contains(&committed));
    assert_eq!((node.membership(GROUP), node.status(GROUP).unwrap().role), (Some(&membership), Role::Leader));
}

#[test]
fn a_late_response_from_before_the_fast_path_neither_passes_nor_blocks_a_read_barrier() {
    let passes = |node: &mut Node, round| {
        deliver(node, &Message { round, ..message(Kind::HeartbeatResponse) });
        settle(node).iter().any(|output| matches!(output, Output::ReadReady { .. }))
    };
    let begin_round = |node: &mut Node| {
        node.read_barrier(GROUP, 1);
        sent_to_peer(&settle(node)).iter().map(|heartbeat| heartbeat.round).max().unwrap()
    };
    let reconfigure = |node: &mut Node, version, voters: &[PeerId]| {
        node.set_target(GROUP, version, voters, &[]);
        for _ in 0..4 {
            settle(node);
            let last = node.status(GROUP).unwrap().last;
            deliver(node, &ack(last));
        }
        assert!(node.is_settled(GROUP));
    };
    for earlier_rounds in [1, 2] {
        let (mut node, mut late) = (leader(), 0);
        for _ in 0..earlier_rounds {
            late = begin_round(&mut node);
            assert!(passes(&mut node, late));
        }
        reconfigure(&mut node, 1, &[OWN]);
        reconfigure(&mut node, 2, &[OWN, PEER]);
        let round = begin_round(&mut node);
        assert!(!passes(&mut node, late));
        assert!(passes(&mut node, round));
    }
}

/// A silent learner keeps the second node on raft-rs.
#[test]
fn the_fast_path_produces_the_same_outputs_as_raft_rs() {
    for seed in 0..200 {
        let random = &mut StdRng::seed_from_u64(seed);
        let last = random.random_range(0..5);
        let start = Start {
            hard_state: HardState { term: 1, vote: Some(OWN), commit: 0 },
            applied: random.random_range(0..=last),
            entries: (1..=last).map(|index| entry(index, 1)).collect(),
            ..Start::new(OWN, Membership::of([OWN]))
        };
        let membership = Membership { learners: vec![PEER], ..start.membership.clone() };
        let mut nodes = [node(start.clone()), node(Start { membership, ..start })];
        let mut unconfirmed = Vec::new();
        for step in 0..40 {
            let count = random.random_range(0..=unconfirmed.len());
            let (confirmed, action) = (Vec::from_iter(unconfirmed.drain(..count)), random.random_range(0..3));
            let [fast, general] = nodes.each_mut().map(|node| {
                confirm(node, &confirmed);
                let proposed = (action == 0).then(|| node.propose(GROUP, "x".into()));
                if action == 1 {
                    node.read_barrier(GROUP, step);
                }
                let mut outputs = poll(node);
                outputs.retain(|output| output.group().is_some());
                (outputs, proposed, node.status(GROUP))
            });
            assert_eq!(fast, general, "seed {seed}, step {step}");
            unconfirmed.extend(fast.0);
        }
    }
}

fn arbitrary_message(random: &mut StdRng, term: u64, last: u64) -> Message {
    let mut near = |value: u64| match random.random_range(0..10) {
        0 => 0,
        1 => random.random_range(0..value + 3),
        2 => value + 1,
        _ => value,
    };
    let [term, log_term, commit_term, index, commit, hint, round] =
        [term, term, term, last, last, last, 1].map(&mut near);
    let mut entries = Vec::new();
    for index in index + 1..index + random.random_range(0..4) {
        let [voters, outgoing] =
            [0.7, 0.2].map(|share| (1..=4).filter(|_| random.random_bool(share)).map(PeerId).collect());
        let payload = Membership { voters, outgoing, ..Membership::default() }.encode();
        entries.push(Entry { index, term, payload, is_membership: random.random_bool(0.3) });
    }
    let (from, kind) =
        (PeerId(random.random_range(1..5)), Kind::ALL[random.random_range(0..Kind::ALL.len())]);
    let flags = if random.random_bool(0.2) { random.random() } else { 0 };
    Message { from, flags, term, log_term, index, commit, commit_term, hint, round, entries, ..message(kind) }
}

#[test]
fn arbitrary_messages_keep_the_log_indexes_in_order() {
    for seed in 0..500 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut node = match seed % 5 {
            0 => node(Start::new(OWN, Membership::default())),
            1 | 2 => node(trio()),
            _ => leader(),
        };
        for _ in 0..80 {
            let before = node.status(GROUP).unwrap();
            deliver(&mut node, &arbitrary_message(random, before.term, before.last));
            match random.random_range(0..8) {
                0 => node.tick(),
                1 => node.campaign(GROUP),
                2 => node.compact(GROUP, before.applied),
                3 => drop(node.propose(GROUP, "x".into())),
                4 => drop(poll(&mut node)),
                _ => drop(settle(&mut node)),
            }
            let after = node.status(GROUP).unwrap();
            assert!(
                [before.applied, after.applied, after.commit, after.last].is_sorted(),
                "seed {seed}: {after:?}"
            );
        }
    }
}

/// A network whose room, in appends, and whose timeouts the test sets.
#[derive(Clone, Default)]
struct Scripted {
    appends: Rc<Cell<u32>>,
    slow_peer: Rc<Cell<Option<SlowPeer>>>,
}

impl Scripted {
    fn slow(election_ticks: u32, response_ticks: u32) -> Self {
        let slow_peer = SlowPeer {
            node: PEER.node(),
            election_ticks,
            response_ticks,
            round_trip_ticks: 0,
            sync_ticks: 0,
        };
        Self { appends: Rc::new(u32::MAX.into()), slow_peer: Rc::new(Some(slow_peer).into()) }
    }
}

impl Network for Scripted {
    fn admit(&self, node: NodeId, _: GroupId, _: u64) -> bool {
        node == PEER.node() && self.appends.replace(self.appends.get().saturating_sub(1)) > 0
    }

    fn reserve(&self, node: NodeId, group: GroupId, bytes: u64) -> bool {
        self.admit(node, group, bytes)
    }

    fn slow_peers(&self) -> Vec<SlowPeer> {
        self.slow_peer.get().into_iter().collect()
    }
}

fn kinds(messages: &[Message]) -> Vec<Kind> {
    messages.iter().map(|message| message.kind).collect()
}

/// Ticks until the node sends a message of this kind to the peer.
fn ticks_until(node: &mut Node, kind: Kind) -> u32 {
    let sends = |_: &u32| {
        node.tick();
        kinds(&sent_to_peer(&settle(node))).contains(&kind)
    };
    (1..1000).find(sends).unwrap()
}

#[test]
fn a_full_network_holds_back_appends_and_probes_but_not_heartbeats() {
    let network = Scripted::default();
    let mut node = leader().with_network(network.clone());
    (0..3).for_each(|_| node.propose(GROUP, vec![0; 1 << 20].into()).unwrap());
    for _ in 0..50 {
        (0..2).for_each(|_| node.tick());
        assert_eq!(kinds(&sent_to_peer(&settle(&mut node))), [Kind::Heartbeat]);
        assert_eq!(exchange(&mut node, &message(Kind::HeartbeatResponse)), []);
    }
    network.appends.set(1);
    node.resume(GROUP);
    let sent = sent_to_peer(&settle(&mut node));
    assert_eq!(Vec::from_iter(sent.iter().map(|append| (append.index, append.entries.len()))), [(1, 1)]);
}

#[test]
fn entries_are_read_only_when_the_network_has_room_for_them() {
    let network = Scripted::default();
    let mut node = leader().with_network(network.clone());
    let large = Entry { payload: vec![0; 2 << 20].into(), ..entry(2, 1) };
    node.propose(GROUP, large.payload.clone()).unwrap();
    settle(&mut node);
    deliver(&mut node, &Message { from: PeerId(3), ..ack(2) });
    let is_read = |output: &Output| matches!(output, Output::NeedEntries { first: 2, .. });
    assert!(!settle(&mut node).iter().any(is_read));
    network.appends.set(1);
    node.resume(GROUP);
    assert!(settle(&mut node).iter().any(is_read));
    assert!(node.supply_entries(GROUP, 2, vec![large]));
    assert_eq!(sent_to_peer(&settle(&mut node))[0].entries.len(), 1);
}

#[test]
fn a_follower_that_is_several_windows_late_is_served_from_memory() {
    let mut node = leader();
    node.tick();
    for index in 2..20 {
        node.propose(GROUP, vec![0; 1 << 20].into()).unwrap();
        settle(&mut node);
        exchange(&mut node, &Message { from: PeerId(3), ..ack(index) });
    }
    // The window holds four entries.
    for index in 2..16 {
        assert_eq!(exchange(&mut node, &ack(index))[0].entries[0].index, index + 4);
    }
}

#[test]
fn a_follower_gives_a_slow_leader_a_longer_timeout_and_lease() {
    let mut node = node(trio()).with_network(Scripted::slow(50, 0));
    exchange(&mut node, &message(Kind::Heartbeat));
    (0..40).for_each(|_| node.tick());
    settle(&mut node);
    deliver(&mut node, &Message { from: PeerId(3), term: 2, ..message(Kind::PreVote) });
    assert_eq!(settle(&mut node), []);
    assert!((10..60).contains(&ticks_until(&mut node, Kind::PreVote)));
}

#[test]
fn a_leader_waits_longer_for_a_slow_or_busy_quorum_unless_that_is_down() {
    for (network, is_down, expected) in [
        (Scripted::slow(30, 0), false, 60),
        (Scripted::slow(0, 100), false, 100),
        (Scripted::slow(30, 100), true, 20),
    ] {
        let mut node = leader().with_network(network);
        node.propose(GROUP, "x".into()).unwrap();
        if is_down {
            node.peer_down(PEER.node());
        }
        assert_eq!(ticks_until(&mut node, Kind::Wake), expected);
    }
}

#[test]
fn a_slow_disk_of_a_voter_lengthens_elections_but_not_the_wait_for_a_leader() {
    let network = Scripted::slow(0, 0);
    network.slow_peer.set(network.slow_peer.get().map(|slow| SlowPeer { sync_ticks: 40, ..slow }));
    let mut node = node(trio()).with_network(network);
    exchange(&mut node, &message(Kind::Heartbeat));
    assert!(ticks_until(&mut node, Kind::PreVote) < 20);
    exchange(&mut node, &Message { term: 2, ..message(Kind::PreVoteResponse) });
    assert!((50..100).contains(&ticks_until(&mut node, Kind::PreVote)));
}

#[test]
fn failed_elections_back_off_until_a_leader_is_known() {
    let mut node = node(trio());
    ticks_until(&mut node, Kind::PreVote);
    assert!(ticks_until(&mut node, Kind::PreVote) < 20);
    for (term, shortest) in (1..).zip([10, 10, 20, 40, 80, 80]) {
        exchange(&mut node, &Message { term, ..message(Kind::PreVoteResponse) });
        let ticks = ticks_until(&mut node, Kind::PreVote);
        assert!((shortest..2 * shortest).contains(&ticks), "term {term}: {ticks}");
    }
    exchange(&mut node, &Message { term: 7, ..message(Kind::Heartbeat) });
    assert!(ticks_until(&mut node, Kind::PreVote) < 20);
}

#[test]
fn an_election_does_not_time_out_while_the_vote_waits_for_the_disk() {
    let mut node = node(trio());
    ticks_until(&mut node, Kind::PreVote);
    deliver(&mut node, &message(Kind::PreVoteResponse));
    let write = poll(&mut node);
    for _ in 0..100 {
        node.tick();
        assert_eq!(poll(&mut node), []);
    }
    confirm(&mut node, &write);
    exchange(&mut node, &message(Kind::VoteResponse));
    exchange(&mut node, &ack(1));
    assert_eq!(node.status(GROUP).unwrap().role, Role::Leader);
}

fn assert_transfers_after_a_slow_sync(mut node: Node) {
    let write = poll(&mut node);
    for _ in 0..50 {
        for from in [PEER, PeerId(3)] {
            deliver(&mut node, &Message { from, ..ack(2) });
        }
        node.tick();
        poll(&mut node);
    }
    confirm(&mut node, &write);
    assert!(kinds(&sent_to_peer(&settle(&mut node))).contains(&Kind::TimeoutNow));
}

#[test]
fn a_transfer_outlasts_the_sync_of_the_commit_index() {
    let mut node = elect(node(Start { durable_commit: true, ..trio() }));
    node.propose(GROUP, "x".into()).unwrap();
    assert!(node.transfer(GROUP, Some(PEER)));
    settle(&mut node);
    deliver(&mut node, &ack(2));
    assert_transfers_after_a_slow_sync(node);
}

#[test]
fn a_transfer_outlasts_the_sync_of_a_slow_leader() {
    let mut node = leader();
    node.propose(GROUP, "x".into()).unwrap();
    assert!(node.transfer(GROUP, Some(PEER)));
    assert_transfers_after_a_slow_sync(node);
}
