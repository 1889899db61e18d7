//! Seeded runs that combine every fault with every operation.

use multiraft::NodeId;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::cluster::net::{Counts, Faults, Net};

fn storm(seed: u64) -> Counts {
    println!("seed {seed}");
    let mut net = Net::new(5, 1 + seed % 5, 2, seed);
    for _ in 0..60 {
        net.faults = Faults {
            loss: net.rng.random_range(0..30),
            duplication: net.rng.random_range(0..20),
            delay: *[0, 2, 5, 30, 100].choose(&mut net.rng).unwrap(),
            slow_disk: net.rng.random_range(0..90),
        };
        disturb(&mut net);
        let load = *[0, 5, 30].choose(&mut net.rng).unwrap();
        for _ in 0..net.rng.random_range(1..200) {
            for group in net.groups() {
                for id in net.claimants(group) {
                    if net.chance(load) {
                        net.propose(id, group, &format!("{}-{}", net.step, id.0));
                    } else if net.chance(load) {
                        net.read(id, group);
                    }
                }
            }
            net.advance();
        }
    }
    net.faults = Faults::default();
    net.cut.clear();
    net.start_all();
    for id in net.ids() {
        net.groups().into_iter().for_each(|group| net.node(id).set_eligible(group, true));
    }
    net.advance_until(|net| net.has_converged() && net.is_idle());
    for group in net.groups() {
        assert!(net.propose(net.leader(group).unwrap(), group, "last"));
        net.advance_until(|net| net.payloads(group).last().is_some_and(|payload| payload == "last"));
    }
    assert_eq!(net.counts.forgot, [].into());
    net.counts
}

fn disturb(net: &mut Net) {
    let mut ids = net.ids();
    ids.shuffle(&mut net.rng);
    let group = *net.groups().choose(&mut net.rng).unwrap();
    let id: NodeId = net.leader(group).filter(|_| net.chance(40)).unwrap_or(ids[0]);
    let is_running = net.server(id).node.is_some();
    match net.rng.random_range(0..18) {
        0 => net.isolate(id),
        1 => net.cut.extend([(ids[0], ids[1]), (ids[0], ids[2])]),
        2..=4 => net.cut.clear(),
        5 | 6 => net.crash(id),
        7 => {
            ids.into_iter().for_each(|id| net.crash(id));
            net.start_all();
        }
        8 | 9 => {
            let retained = net.rng.random_range(0..5);
            net.checkpoint(id, retained);
        }
        10..=12 => {
            let members = net.rng.random_range(1..=5);
            let (voters, learners) = ids[..members].split_at(net.rng.random_range(1..=members));
            net.retarget(group, voters, learners);
        }
        13 if is_running => drop(net.node(id).transfer(group, None)),
        14 if is_running => {
            let is_eligible = net.chance(50);
            net.node(id).set_eligible(group, is_eligible);
            net.node(id).campaign(group);
        }
        _ => net.start_all(),
    }
}

#[test]
fn storms_lose_nothing_and_converge() {
    let runs = Vec::from_iter((0..20).map(storm));
    assert!(
        runs.iter().filter(|run| run.snapshots > 0 && run.barriers > 0 && run.log_reads > 0).count() > 15
    );
}

#[test]
#[ignore = "long"]
fn long_storms_lose_nothing_and_converge() {
    assert!((20..400).map(storm).all(|run| run.batches > 0));
}

#[test]
fn a_seed_determines_the_run() {
    assert_eq!(storm(99), storm(99));
}
