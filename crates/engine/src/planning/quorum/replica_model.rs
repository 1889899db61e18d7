//! An exhaustive check of the policy for one epoch of a stream whose servers restart, fall silent or lose their volumes.
//!
//! It covers what the [model of epochs](super::model) leaves out: memory streams, and streams with one replica. A log is
//! a prefix of the committed writes. The policy decides for any set of servers that answer, and that ends the run.

use stateright::{Checker, Model, Property};

use super::{Candidate, Group, Medium, Verdict, Voter};
use crate::catalogue::Rescue;

const WRITES_MAX: u8 = 2;

/// A voter's copy, with the number of writes that it has or had.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Replica {
    Running(u8),
    /// Its server runs with an empty store, and the volume can return.
    Detached(u8),
    Returned(u8),
    /// A clean restart has emptied it.
    Stopped(u8),
    /// A crash or the end of its pod has emptied it.
    Gone,
}

impl Replica {
    /// The writes that it can still bring back.
    fn held(self) -> Option<u8> {
        match self {
            Self::Running(writes) | Self::Detached(writes) | Self::Returned(writes) => Some(writes),
            Self::Stopped(_) | Self::Gone => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Outcome {
    LeftBehindMore,
    HidLoss,
    ContinuedBesideSilence,
    /// All servers answer, no store can return, and the stream waits.
    WaitedInVain,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    copies: Vec<Replica>,
    writes: u8,
    outcome: Option<Outcome>,
}

/// The sets of servers are bit masks.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    Write(u8),
    Change(usize, Replica),
    Decide(u8),
}

#[derive(Debug, Clone, Copy)]
struct Stream {
    replicas: usize,
    medium: Medium,
    /// The policy of release 068e3bd, which takes a silent minority of a memory stream, and the missing store of an
    /// unreplicated one, for lost.
    is_released: bool,
}

impl Stream {
    /// The facts as the production code collects them.
    fn group(&self, state: &State, online: u8) -> Group<usize, u8> {
        let answers = |server: usize| online & 1 << server != 0;
        let log = |server: usize| match state.copies[server] {
            Replica::Running(writes) | Replica::Returned(writes) => Some(writes),
            _ => None,
        };
        let reporters = || (0..self.replicas).filter(|server| answers(*server));
        let best = reporters().filter_map(log).max();
        let voter = |server: usize| match state.copies[server] {
            _ if !answers(server) => Voter::Offline,
            Replica::Running(_) => Voter::Sound,
            Replica::Returned(_) => Voter::Returned,
            Replica::Stopped(writes) if best >= Some(writes) => Voter::Vouching,
            Replica::Stopped(_) | Replica::Gone if self.medium == Medium::Memory => Voter::Reset,
            _ => Voter::Missing,
        };
        let voters = Vec::from_iter((0..self.replicas).map(voter));
        let silent = self.replicas - reporters().count();
        let skips_silent = self.is_released && self.medium == Medium::Memory && 2 * silent < self.replicas;
        Group {
            candidates: reporters()
                .map(|id| Candidate { id, log: log(id), is_complete: log(id).is_some() })
                .collect(),
            is_half_enough: true,
            awaits_server: silent > 0 && !skips_silent,
            has_missing_store: voters.contains(&Voter::Missing) && !(self.is_released && self.replicas == 1),
            has_removed_server: false,
            medium: self.medium,
            is_unreplicated: self.replicas == 1,
            rescue: Rescue::No,
            // Only a replica with a log knows the voters.
            voters: best.map(|_| voters).into_iter().collect(),
        }
    }

    fn decide(&self, state: &State, online: u8) -> Option<Outcome> {
        let group = self.group(state, online);
        let is_all = online.count_ones() as usize == self.replicas;
        let Verdict::Continue { from, may_lose } = group.decide() else {
            let can_return = state.copies.iter().any(|copy| matches!(copy, Replica::Detached(_)));
            return (is_all && !can_return && group.decide() != Verdict::Elect)
                .then_some(Outcome::WaitedInVain);
        };
        let kept = group.candidates.iter().find(|own| own.id == from)?.log.unwrap_or(0);
        if state.copies.iter().any(|copy| copy.held() > Some(kept)) {
            Some(Outcome::LeftBehindMore)
        } else if !may_lose && kept < state.writes {
            Some(Outcome::HidLoss)
        } else {
            (!is_all).then_some(Outcome::ContinuedBesideSilence)
        }
    }
}

impl Model for Stream {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { copies: vec![Replica::Running(0); self.replicas], writes: 0, outcome: None }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.outcome.is_some() {
            return;
        }
        for set in 1..1_u8 << self.replicas {
            let mut members = (0..self.replicas).filter(|server| set & 1 << server != 0);
            let is_quorum = 2 * set.count_ones() as usize > self.replicas
                && members.all(|server| matches!(state.copies[server], Replica::Running(_)));
            actions.extend((is_quorum && state.writes < WRITES_MAX).then_some(Action::Write(set)));
            actions.push(Action::Decide(set));
        }
        for (server, copy) in state.copies.iter().enumerate() {
            let next = match (*copy, self.medium) {
                (Replica::Running(writes), Medium::Memory) => vec![Replica::Stopped(writes), Replica::Gone],
                (Replica::Running(_), Medium::Ephemeral) => vec![Replica::Gone],
                (Replica::Running(writes), Medium::Persistent) => vec![Replica::Detached(writes)],
                (Replica::Detached(writes), _) => vec![Replica::Returned(writes)],
                _ => Vec::new(),
            };
            actions.extend(next.into_iter().map(|next| Action::Change(server, next)));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Write(quorum) => {
                next.writes += 1;
                for server in (0..self.replicas).filter(|server| quorum & 1 << server != 0) {
                    next.copies[server] = Replica::Running(next.writes);
                }
            }
            Action::Change(server, copy) => next.copies[server] = copy,
            Action::Decide(online) => next.outcome = Some(self.decide(state, online)?),
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEEPS_MOST, |_, own: &State| own.outcome != Some(Outcome::LeftBehindMore)),
            Property::always(REPORTS_LOSS, |_, own: &State| own.outcome != Some(Outcome::HidLoss)),
            Property::always(HEALS, |_, own: &State| own.outcome != Some(Outcome::WaitedInVain)),
            Property::sometimes(PROVES, |_, own: &State| {
                own.outcome == Some(Outcome::ContinuedBesideSilence)
            }),
        ]
    }
}

const KEEPS_MOST: &str = "no store that can return has more than the new epoch";
const REPORTS_LOSS: &str = "an epoch that is said to lose nothing has every write";
const HEALS: &str = "a stream waits only for a store that can return";
const PROVES: &str = "a clean restart lets a stream continue while a server is down";

fn discoveries(stream: Stream) -> Vec<&'static str> {
    let checker = stream.checker().spawn_bfs().join();
    let names = stream.properties().into_iter().map(|property| property.name);
    names.filter(|name| checker.discovery(name).is_some()).collect()
}

#[test]
fn no_stream_continues_while_a_store_with_more_can_return() {
    for medium in [Medium::Memory, Medium::Ephemeral, Medium::Persistent] {
        for replicas in 1..=5 {
            let stream = Stream { replicas, medium, is_released: false };
            let expected: &[&str] = if medium == Medium::Memory && replicas > 2 { &[PROVES] } else { &[] };
            assert_eq!(discoveries(stream), expected, "{stream:?}");
        }
    }
}

#[test]
fn the_model_finds_the_losses_of_the_released_policy() {
    for (replicas, medium) in [(1, Medium::Persistent), (3, Medium::Memory)] {
        assert!(discoveries(Stream { replicas, medium, is_released: true }).contains(&KEEPS_MOST));
    }
}
