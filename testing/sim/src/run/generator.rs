//! Turns a seed into a script, before anything runs.
//!
//! Each script leaves out some actions and favours others (swarm testing). A fault that needs many steps of one kind,
//! and none of another, is too rare under fixed weights.

use std::collections::BTreeSet;

use super::actions::{ACTIONS, Action, Needs, Play};
use super::script::{Script, Step};
use super::setting::Setting;
use crate::random::Random;
use crate::time::{MICROSECOND, MILLISECOND};
use crate::workload::STREAMS;

const ROUNDS: usize = 3;

pub(super) struct Generator {
    random: Random,
    servers: usize,
    /// The actions to choose from, with their weights in this script.
    weights: Vec<(&'static Action, u64)>,
    steps: Vec<Step>,
}

impl Generator {
    pub(super) fn script(seed: u64, servers: usize, has_backups: bool) -> Script {
        let mut random = Random::new(!seed);
        let mut settings = choose_settings(&mut random, servers, has_backups);
        // A generator of its own leaves the other scripts as they are. The second account has one application at a time.
        let is_free = !settings.contains(&Setting::Neighbour) && !settings.contains(&Setting::Rebalancing);
        settings.extend((is_free && Random::new(seed).one_in(2)).then_some(Setting::Tenants));
        let possible =
            ACTIONS.iter().filter(|action| action.needs.is_met(servers, |own| settings.contains(&own)));
        let weights =
            possible.map(|action| (action, action.weight * random.choose([0, 1, 1, 1, 4]))).collect();
        let mut generator = Self { random, servers, weights, steps: Vec::new() };
        if settings.contains(&Setting::Growth) {
            generator.add_start();
            generator.add_work(40, Some(20));
            generator.add("grow", 0);
        }
        generator.add_start();
        (0..ROUNDS).for_each(|_| generator.add_round());
        Script { servers, seed, settings, steps: generator.steps }
    }

    /// Requests of all kinds, without faults.
    pub(super) fn requests(random: Random, servers: usize, count: u64, has_tenants: bool) -> Vec<Step> {
        let possible =
            ACTIONS.iter().filter(|own| has_tenants || !matches!(own.needs, Needs::With(Setting::Tenants)));
        let weights = possible.map(|action| (action, action.weight)).collect();
        let mut generator = Self { random, servers, weights, steps: Vec::new() };
        generator.add_work(count, None);
        generator.steps
    }

    /// The clients may begin before the cluster has formed.
    fn add_start(&mut self) {
        if self.random.one_in(4) {
            self.add_work(15, Some(4));
        }
        self.add("audit", 0);
    }

    fn add_round(&mut self) {
        let victim = self.random.index(self.servers);
        let (requests, fault_interval) = (20 + self.random.below(40), self.random.choose([3, 5, 10, 20]));
        if self.add("rebalance", victim) {
            self.add_fault();
        } else {
            self.add("open-neighbour", 0);
            self.add("open-tenants", 0);
        }
        self.add("create-streams", 0);
        self.add("copy-disk", victim);
        self.add("change-delays", 0);
        self.add_work(requests, Some(fault_interval));
        if self.random.below(10) < if self.servers == 1 { 3 } else { 9 } {
            self.add_some(|play| matches!(play, Play::Loss(_)), victim);
        }
        let before_return = self.random.below(requests);
        self.add_work(before_return, Some(fault_interval));
        self.add("attach-volumes", 0);
        self.add_work(requests - before_return, Some(fault_interval));
        self.add("audit", 0);
        self.add("use-backups", 0);
        if self.random.below(12) < if self.servers == 1 { 2 } else { 5 } {
            let server = self.random.index(self.servers);
            self.add_some(|play| matches!(play, Play::Episode(_)), server);
        }
    }

    /// Adds requests, with a fault about every `fault_interval` of them.
    fn add_work(&mut self, requests: u64, fault_interval: Option<u64>) {
        for _ in 0..requests {
            if fault_interval.is_some_and(|interval| self.random.one_in(interval)) {
                self.add_fault();
            }
            if self.random.one_in(if self.servers == 1 { 2 } else { 12 }) {
                self.add("start", 0);
            }
            if self.random.one_in(100) {
                self.add("create-streams", 0);
            }
            let stream = self.random.index(STREAMS.len());
            self.add_some(|play| matches!(play, Play::Request(..)), stream);
            let longest = if self.random.one_in(40) { 2500 } else { self.random.choose([1, 1, 5, 30, 150]) };
            if let Some(step) = self.steps.last_mut() {
                step.pause += self.random.below(longest * MILLISECOND / MICROSECOND) * MICROSECOND;
            }
        }
    }

    fn add_fault(&mut self) {
        let server = self.random.index(self.servers);
        self.add_some(|play| matches!(play, Play::Machine(_) | Play::Change(_)), server);
        if self.random.one_in(3) {
            self.add("start", 0);
        }
    }

    /// Adds an action of one kind, by weight.
    fn add_some(&mut self, is_of_kind: fn(Play) -> bool, target: usize) {
        let choices = self.weights.iter().filter(|(action, _)| is_of_kind(action.play));
        let tickets = choices.flat_map(|(action, weight)| (0..*weight).map(|_| action.name));
        if let Some(name) = self.random.pick(tickets) {
            self.add(name, target);
        }
    }

    /// Returns whether the action is possible in this script.
    fn add(&mut self, name: &str, target: usize) -> bool {
        let Some(&(action, _)) = self.weights.iter().find(|(action, _)| action.name == name) else {
            return false;
        };
        self.steps.push(Step { action, target, seed: self.random.next_u64() as u32, pause: 0 });
        true
    }
}

fn choose_settings(random: &mut Random, servers: usize, has_backups: bool) -> BTreeSet<Setting> {
    let (is_cluster, syncs_lazily) = (servers > 1, random.one_in(8));
    let choices = [
        (Setting::Backups, has_backups),
        (Setting::LazySyncs, syncs_lazily),
        (Setting::AccountLimits, random.one_in(6)),
        (Setting::Growth, random.one_in(6) && is_cluster && !syncs_lazily),
        (Setting::Ephemeral, random.one_in(6) && is_cluster),
        (Setting::Rebalancing, random.one_in(5) && is_cluster),
        (Setting::OldVersion, random.one_in(4)),
        (Setting::ManyShards, random.one_in(11)),
        (Setting::ShardMoves, random.one_in(3)),
        (Setting::Neighbour, random.one_in(3) && is_cluster),
    ];
    choices.into_iter().filter(|(_, is_chosen)| *is_chosen).map(|(setting, _)| setting).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::script::SERVER_COUNTS;

    fn actions(seed: u64) -> BTreeSet<&'static str> {
        let script = Generator::script(seed, SERVER_COUNTS[seed as usize % 6], seed.is_multiple_of(4));
        script.steps.iter().map(|step| step.action.name).collect()
    }

    #[test]
    fn every_action_is_generated() {
        let generated = BTreeSet::from_iter((0..200).flat_map(actions));
        assert_eq!(generated, ACTIONS.iter().map(|action| action.name).collect());
    }

    #[test]
    fn some_scripts_leave_out_even_the_most_frequent_request() {
        let without = (0..100).filter(|seed| !actions(*seed).contains("publish")).count();
        assert!((5..40).contains(&without), "{without}");
    }
}
