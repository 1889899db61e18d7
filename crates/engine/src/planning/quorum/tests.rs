//! The policy's verdicts for single states. The [model](super::model) checks sequences of them.

use super::Voter::{Damaged, Intact, Missing, Offline, Reset, Returned, Sound, Vouching};
use super::*;

/// A replicated group on volumes. The logs of its voters grow with their number.
fn group(voters: &[Voter]) -> Group<usize, usize> {
    let running = voters.iter().enumerate().filter(|(_, voter)| **voter != Offline);
    let candidate = |(id, voter): (usize, &Voter)| Candidate {
        id,
        log: (![Missing, Vouching].contains(voter)).then_some(id),
        is_complete: voter.is_complete(),
    };
    Group {
        voters: vec![voters.to_vec()],
        candidates: running.map(candidate).collect(),
        is_half_enough: true,
        awaits_server: voters.contains(&Offline),
        has_missing_store: voters.contains(&Missing),
        has_removed_server: false,
        medium: Medium::Persistent,
        is_unreplicated: false,
        rescue: Rescue::No,
    }
}

fn continues(from: usize, may_lose: bool) -> Verdict<usize> {
    Verdict::Continue { from, may_lose }
}

/// Every list of one to five voters.
fn all_voters() -> impl Iterator<Item = Vec<Voter>> {
    const KINDS: [Voter; 7] = [Sound, Intact, Damaged, Returned, Reset, Missing, Offline];
    (1..=5).flat_map(|count| {
        let list = move |code| (0..count).map(|at| KINDS[code / KINDS.len().pow(at) % KINDS.len()]).collect();
        (0..KINDS.len().pow(count)).map(list)
    })
}

#[test]
fn a_group_on_volumes_loses_nothing_without_permission() {
    for voters in all_voters() {
        if let Verdict::Continue { from, may_lose } = group(&voters).decide() {
            let complete = Vec::from_iter((0..voters.len()).filter(|id| voters[*id].is_complete()));
            assert!(!may_lose && 2 * complete.len() >= voters.len(), "{voters:?}");
            assert_eq!(Some(&from), complete.last(), "{voters:?}");
        }
    }
}

#[test]
fn every_wait_ends_with_the_servers_and_a_rescue() {
    for voters in all_voters() {
        let verdict = group(&voters).decide();
        assert!(verdict != Verdict::AwaitServer || voters.contains(&Offline), "{voters:?}");
        let rescued = Group { rescue: Rescue::IfMajorityLost, ..group(&voters) }.decide();
        let waits = matches!(rescued, Verdict::AwaitServer | Verdict::AwaitStores);
        assert!(!waits || voters.contains(&Offline), "{voters:?}");
    }
}

#[test]
fn only_a_forced_rescue_overrules_a_majority_and_only_a_damaged_one() {
    let decide = |voters, rescue| Group { rescue, ..group(voters) }.decide();
    assert_eq!(decide(&[Sound, Sound, Missing], Rescue::Forced), Verdict::Elect);
    assert_eq!(decide(&[Sound, Damaged, Missing], Rescue::IfMajorityLost), Verdict::Elect);
    assert_eq!(decide(&[Sound, Damaged, Missing], Rescue::Forced), continues(1, true));
}

#[test]
fn half_of_the_voters_continue_from_a_complete_copy() {
    assert_eq!(group(&[Sound, Reset]).decide(), continues(0, false));
    assert_eq!(group(&[Sound, Returned, Missing]).decide(), continues(1, false));
    assert_eq!(Group { is_half_enough: false, ..group(&[Sound, Missing]) }.decide(), Verdict::AwaitStores);
    let joint =
        Group { voters: vec![vec![Sound, Missing], vec![Sound, Missing, Missing]], ..group(&[Sound]) };
    assert_eq!(joint.decide(), Verdict::AwaitStores);
}

#[test]
fn the_medium_decides_about_a_lost_majority() {
    let decide = |voters, medium| Group { medium, ..group(voters) }.decide();
    assert_eq!(decide(&[Sound, Missing, Missing], Medium::Persistent), Verdict::AwaitStores);
    assert_eq!(decide(&[Sound, Missing, Missing], Medium::Ephemeral), continues(0, true));
    assert_eq!(decide(&[Sound, Reset, Reset], Medium::Ephemeral), Verdict::AwaitStores);
    assert_eq!(decide(&[Sound, Reset, Reset], Medium::Memory), continues(2, true));
    assert_eq!(decide(&[Sound, Missing, Offline], Medium::Ephemeral), Verdict::AwaitServer);
}

#[test]
fn an_unreplicated_stream_waits_for_a_store_that_can_return() {
    let single = |voter, medium| Group { is_unreplicated: true, medium, ..group(&[voter]) };
    assert_eq!(single(Missing, Medium::Persistent).decide(), Verdict::AwaitStores);
    assert_eq!(single(Returned, Medium::Persistent).decide(), continues(0, false));
    assert_eq!(single(Reset, Medium::Persistent).decide(), continues(0, true));
    assert_eq!(single(Missing, Medium::Ephemeral).decide(), continues(0, true));
    let rescued = Group { rescue: Rescue::IfMajorityLost, ..single(Missing, Medium::Persistent) };
    assert_eq!(rescued.decide(), continues(0, true));
}

#[test]
fn a_memory_stream_passes_over_an_offline_server_only_with_a_proof() {
    let decide = |voters: &[Voter]| Group { medium: Medium::Memory, ..group(voters) }.decide();
    assert_eq!(decide(&[Sound, Reset, Offline]), Verdict::AwaitServer);
    assert_eq!(decide(&[Sound, Vouching, Offline]), continues(0, false));
    assert_eq!(decide(&[Sound, Sound, Vouching, Vouching, Offline]), continues(1, false));
    assert_eq!(decide(&[Sound, Vouching, Reset, Offline, Offline]), Verdict::AwaitServer);
    // The offline servers may return, and commit with the voter that does not found the epoch.
    assert_eq!(decide(&[Sound, Sound, Vouching, Offline, Offline]), Verdict::AwaitServer);
}

#[test]
fn removed_servers_are_given_up_but_a_missing_store_beside_them_is_not() {
    let decide = |voters| Group { has_removed_server: true, awaits_server: false, ..group(voters) }.decide();
    assert_eq!(decide(&[Sound, Offline, Offline]), continues(0, true));
    assert_eq!(decide(&[Sound, Offline, Missing]), Verdict::AwaitStores);
}

#[test]
fn only_an_ephemeral_catalogue_that_cannot_elect_gives_way() {
    let gives_way = |voters: &[Voter], medium| Group { medium, ..group(voters) }.gives_way();
    assert!(gives_way(&[Sound, Missing, Missing], Medium::Ephemeral));
    assert!(!gives_way(&[Sound, Missing, Missing], Medium::Persistent));
    assert!(!gives_way(&[Sound, Offline, Missing], Medium::Ephemeral));
    assert!(!gives_way(&[Sound, Sound, Sound, Missing, Missing], Medium::Ephemeral));
}

#[test]
fn only_a_server_without_routes_founds_a_cluster_alone() {
    let alone =
        Reach { routes: 0, reached: 0, own_routes: 0, peers: 0, hears_empty_server: false, has_waited: true };
    assert!(alone.is_complete());
    assert!(!Reach { has_waited: false, ..alone }.is_complete());
    let seed = Reach { own_routes: 1, ..alone };
    assert!(!seed.is_complete());
    assert!(Reach { peers: 1, ..seed }.is_complete());
    assert!(Reach { hears_empty_server: true, ..seed }.is_complete());
}
