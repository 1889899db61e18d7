//! Replicated groups on a simulated network.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "helpers of a test")]

mod disk;
mod net;
mod storm;

use multiraft::{GroupId, NodeId, PeerId};
use net::{Net, STEPS_PER_TICK};

const GROUP: GroupId = GroupId(1);
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

/// Five servers, with all groups on the first `voters` and led by A.
fn cluster(voters: u64, groups: u64) -> Net {
    let mut net = Net::new(5, voters, groups, 1);
    net.groups().into_iter().for_each(|group| net.node(A).campaign(group));
    net.advance_until(Net::has_converged);
    net
}

fn commit(net: &mut Net, count: usize) {
    let (leader, before) = (net.leader(GROUP).unwrap(), net.payloads(GROUP).len());
    assert!((before..before + count).all(|number| net.propose(leader, GROUP, &number.to_string())));
    net.advance_until(|net| net.payloads(GROUP).len() == before + count);
}

#[test]
fn committed_entries_outlive_their_leader() {
    let mut net = cluster(3, 1);
    assert!(!net.propose(B, GROUP, "refused"));
    commit(&mut net, 3);
    net.crash(A);
    net.advance_until(Net::has_leaders);
    commit(&mut net, 1);
    net.start_all();
    net.advance_until(Net::has_converged);
    assert_eq!(net.payloads(GROUP), ["0", "1", "2", "3"]);
}

#[test]
fn only_an_announced_commit_takes_messages_of_its_own() {
    const ROUNDS: u64 = 100;
    let mut net = cluster(3, 1);
    let before = net.counts.batches;
    (0..ROUNDS).for_each(|_| commit(&mut net, 1));
    // Each follower gets an append and responds. A tick adds a notice or a heartbeat to every few rounds.
    let batches = net.counts.batches - before;
    assert!((4 * ROUNDS..6 * ROUNDS).contains(&batches), "{batches}");

    for is_announced in [false, true].repeat(STEPS_PER_TICK as usize) {
        let index = net.node(A).status(GROUP).unwrap().last + 1;
        assert!(net.propose(A, GROUP, "x"));
        if is_announced {
            net.node(A).announce_commit(GROUP);
        }
        net.advance_until(|net| net.running(A, GROUP).applied == index);
        let delay = net.advance_until(|net| [B, C].iter().all(|id| net.running(*id, GROUP).applied == index));
        assert!(delay <= if is_announced { 1 } else { STEPS_PER_TICK + 1 }, "{delay} steps");
    }
}

#[test]
fn an_isolated_leader_neither_commits_nor_reads_and_steps_down() {
    let mut net = cluster(3, 1);
    net.isolate(A);
    assert!(net.propose(A, GROUP, "lost"));
    net.read(A, GROUP);
    net.advance_until(|net| net.has_leaders() && !net.claimants(GROUP).contains(&A));
    commit(&mut net, 1);
    net.cut.clear();
    net.advance_until(Net::has_converged);
    assert_eq!(net.payloads(GROUP), ["0"]);
    assert_eq!(net.counts.barriers, 0);
}

#[test]
fn a_lagging_follower_needs_a_snapshot_only_beyond_the_log() {
    for (retained, snapshots) in [(100, 0), (99, 1)] {
        let mut net = cluster(3, 1);
        net.crash(C);
        commit(&mut net, 100);
        net.checkpoint(A, retained);
        net.start_all();
        net.advance_until(Net::has_converged);
        assert_eq!(net.counts.snapshots, snapshots);
    }
}

#[test]
fn a_new_group_needs_no_timeout_when_peers_add_it_late() {
    let mut net = Net::new(3, 3, 1, 1);
    net.delete(B, GROUP);
    net.delete(C, GROUP);
    net.node(A).campaign(GROUP);
    net.advance_by(2);
    net.create(GROUP, PeerId(2), net.targets[&GROUP].clone());
    assert!(net.advance_until(Net::has_leaders) <= 6);
    net.create(GROUP, PeerId(3), net.targets[&GROUP].clone());
    assert!(net.advance_until(Net::has_converged) <= 3);
}

#[test]
fn a_group_grows_and_shrinks_under_load_without_a_role_change() {
    let mut net = cluster(1, 1);
    let (role_changes, mut proposed) = (net.running(A, GROUP).role_changes, 0);
    for size in [3, 5, 1, 1, 2] {
        net.retarget(GROUP, &net.ids()[..size], &[]);
        proposed += 1 + net.advance_until(|net| {
            assert!(net.propose(A, GROUP, "load"));
            net.node(A).is_settled(GROUP)
        });
        assert_eq!(net.node(A).progress(GROUP).len(), size);
    }
    net.advance_until(Net::is_idle);
    assert_eq!(net.payloads(GROUP).len() as u64, proposed);
    assert_eq!((net.running(A, GROUP).role_changes, net.counts.snapshots), (role_changes, 5));
}

#[test]
fn a_hibernating_leader_hands_over_before_its_removal() {
    let mut net = cluster(1, 1);
    net.advance_until(Net::is_idle);
    net.retarget(GROUP, &[B], &[]);
    assert!(net.advance_until(Net::has_converged) < 5 * STEPS_PER_TICK);
    assert_eq!(net.claimants(GROUP), [B]);
}

#[test]
fn a_dead_joiner_is_not_promoted_and_the_move_can_be_cancelled() {
    let mut net = cluster(1, 1);
    net.crash(B);
    net.retarget(GROUP, &[A, B], &[]);
    net.advance_by(500);
    assert_eq!(net.node(A).membership(GROUP).unwrap().learners, [PeerId::new(B, 1)]);
    commit(&mut net, 1);
    net.retarget(GROUP, &[A], &[]);
    net.advance_until(Net::has_converged);
}

#[test]
fn transfers_avoid_ineligible_replicas_and_time_out() {
    let mut net = cluster(3, 1);
    net.node(B).set_eligible(GROUP, false);
    net.advance_by(2);
    assert!(!net.node(A).transfer(GROUP, Some(PeerId(2))));
    assert!(net.propose(A, GROUP, "before") && net.node(A).transfer(GROUP, None));
    assert!(!net.propose(A, GROUP, "during"));
    assert!(net.advance_until(|net| net.leader(GROUP) == Some(C)) < STEPS_PER_TICK);
    net.crash(A);
    assert!(net.node(C).transfer(GROUP, Some(PeerId(1))));
    net.advance_until(|net| !net.node(C).status(GROUP).unwrap().is_transferring);
    commit(&mut net, 1);
    assert_eq!(net.payloads(GROUP), ["before", "1"]);
}

#[test]
fn a_held_replica_votes_but_stores_only_the_first_entry_of_a_term() {
    let mut net = cluster(3, 1);
    net.advance_until(Net::is_idle);
    net.crash(A);
    net.node(B).hold(GROUP);
    net.advance_until(|net| {
        net.running(B, GROUP).download = None;
        net.has_leaders()
    });
    assert!(net.propose(C, GROUP, "later"));
    for _ in 0..3 * STEPS_PER_TICK {
        net.running(B, GROUP).download = None;
        net.advance();
    }
    let status = net.node(B).status(GROUP).unwrap();
    assert_eq!((status.vote, status.last, status.applied), (Some(PeerId(3)), 2, 1));
}

#[test]
fn held_voters_get_their_snapshots_from_a_leader_that_has_applied_nothing() {
    for voters in [2, 3] {
        let mut net = Net::new(3, voters, 1, 1);
        [B, C].into_iter().for_each(|id| net.node(id).hold(GROUP));
        net.advance_until(Net::has_converged);
        commit(&mut net, 1);
    }
}

#[test]
fn a_hibernating_learner_notices_that_its_leader_has_stepped_down() {
    let mut net = cluster(2, 1);
    net.retarget(GROUP, &[A, B], &[C]);
    net.advance_until(|net| net.has_converged() && net.is_idle());
    net.crash(B);
    net.advance_until(|net| net.node(C).status(GROUP).unwrap().leader.is_none());
    net.start_all();
    net.advance_until(Net::has_converged);
}

#[test]
fn a_held_voter_gets_its_snapshot_from_a_leader_that_restarted_behind_it() {
    let mut net = cluster(2, 1);
    commit(&mut net, 3);
    net.advance_until(Net::is_idle);
    net.crash(A);
    net.node(B).hold(GROUP);
    net.start_all();
    net.advance_until(Net::has_converged);
    commit(&mut net, 1);
}

#[test]
fn a_rolled_back_replica_is_reported_and_replaced_on_the_same_server() {
    let mut net = cluster(3, 1);
    let old = net.server(C).disks.clone();
    commit(&mut net, 5);
    net.advance_until(Net::is_idle);
    net.crash(C);
    net.server(C).disks = old;
    net.start_all();
    net.advance_by(3 * STEPS_PER_TICK);
    assert_eq!(net.counts.forgot, [(A, PeerId(3)), (C, PeerId(3))].into());
    net.delete(C, GROUP);
    net.retarget(GROUP, &[A, B, C], &[]);
    net.advance_until(Net::has_converged);
    assert_eq!(net.node(A).membership(GROUP).unwrap().voters[2], PeerId::new(C, 1));
}

#[test]
fn idle_groups_stay_silent_when_a_follower_is_unreachable() {
    let mut net = cluster(3, 20);
    net.advance_until(Net::is_idle);
    let batches = net.counts.batches;
    net.cut.insert((C, A));
    net.advance_by(500);
    assert_eq!(net.counts.batches, batches);
    commit(&mut net, 1);
    net.advance_until(|net| net.node(A).is_idle());
    net.cut.clear();
    net.advance_by(STEPS_PER_TICK);
    let awake = net.groups().into_iter().filter(|group| !net.node(A).status(*group).unwrap().hibernates);
    assert_eq!(Vec::from_iter(awake), [GROUP]);
}

#[test]
fn hibernating_groups_replace_a_dead_leader_quickly_and_in_waves() {
    let mut net = cluster(3, 30);
    net.advance_until(Net::is_idle);
    net.crash(A);
    assert!(net.advance_until(|net| net.leader(GROUP).is_some()) <= 4 * STEPS_PER_TICK);
    assert!(net.advance_until(Net::has_leaders) <= 4 * STEPS_PER_TICK);
    assert!(net.groups().into_iter().all(|group| net.node(B).status(group).unwrap().term == 2));
    net.advance_until(Net::is_idle);
    net.crash(B);
    net.advance_by(STEPS_PER_TICK);
    assert!(net.groups().into_iter().all(|group| net.leader(group).is_none()));
}

#[test]
fn hibernating_groups_recover_from_a_restart_that_no_peer_noticed() {
    let mut net = cluster(3, 10);
    for id in [A, B, C] {
        net.advance_until(Net::is_idle);
        net.crash(id);
        net.start_all();
        assert!(net.advance_until(Net::has_converged) < 10 * STEPS_PER_TICK);
    }
}
