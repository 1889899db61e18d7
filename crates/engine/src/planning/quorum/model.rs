//! An exhaustive check of the policy, with `stateright`.
//!
//! Each server has two stores: its first one, and an empty one that may take its name. A step is a *meeting* of any
//! stores that run and reach each other. The others have crashed, are paused or are cut off. The policy has no history,
//! so that covers every order of those faults, also with two processes under one name.
//!
//! Raft is taken to be safe: a majority of an epoch's voters commits an entry and has all earlier ones. A server is taken to
//! hear the others of its meeting before it serves. The simulator tests that, and that discarded copies are set aside.

use std::cmp::Reverse;

use stateright::{Checker, HasDiscoveries, Model, Property};

use super::{Candidate, Group, Medium, PeerCatalogue, Reach, Verdict, Voter};
use crate::catalogue::Rescue;

const SERVERS_MAX: usize = 5;
const EPOCHS_MAX: usize = 3;
const WRITES_MAX: u8 = 2;

/// Server `n` has the stores `2n` and `2n + 1`.
type Store = usize;

/// A set of stores.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Stores(u16);

impl Stores {
    fn has(self, store: Store) -> bool {
        self.0 & 1 << store != 0
    }

    fn iter(self) -> impl Iterator<Item = Store> + Clone {
        (0..2 * SERVERS_MAX).filter(move |store| self.has(*store))
    }

    fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Its subsets of one size.
    fn subsets(self, size: usize) -> impl Iterator<Item = Self> {
        let all = std::iter::successors(Some(self.0), move |last| Some(last.checked_sub(1)? & self.0));
        all.map(Self).filter(move |subset| subset.len() == size)
    }
}

impl FromIterator<Store> for Stores {
    fn from_iter<T: IntoIterator<Item = Store>>(stores: T) -> Self {
        Self(stores.into_iter().fold(0, |set, store| set | 1 << store))
    }
}

/// A prefix of an epoch's committed log. The order is that of the logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Log {
    epoch: u8,
    length: u8,
    /// One bit for each write that it has.
    writes: u8,
    voters: Stores,
}

impl Log {
    fn end(self) -> (u8, u8) {
        (self.epoch, self.length)
    }
}

/// The events that the properties speak about. Each ends its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Event {
    AckedBesideLaterEpoch,
    FoundedUnanswered,
    /// All servers are connected, and the group waits for one of them, or a rescue does not help.
    Stuck,
    /// All servers are connected, and the group waits for an administrator.
    AwaitedStores,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    /// `None` for an empty store.
    stores: [Option<Log>; 2 * SERVERS_MAX],
    /// The whole log of each epoch, in the order of their starts.
    epochs: [Option<Log>; EPOCHS_MAX],
    writes: u8,
    /// The stores that a leader has replaced.
    replacements: u8,
    /// A current store that has heard the others shut down, and has met none of them since.
    witness: Option<Store>,
    event: Option<Event>,
}

impl State {
    /// The log of the epoch that prevails when all servers meet.
    fn latest(&self) -> Log {
        self.epochs.into_iter().flatten().max_by_key(|log| log.epoch).unwrap()
    }

    fn has_lost_writes(&self) -> bool {
        self.latest().writes.count_ones() < u32::from(self.writes)
    }

    /// The same state with the servers in a fixed order, so that the checker skips most of its permutations.
    fn sorted(&self) -> Self {
        let mut order: [usize; SERVERS_MAX] = std::array::from_fn(|server| server);
        let describe = |store: Store| {
            (
                self.epochs.map(|log| log.is_some_and(|log| log.voters.has(store))),
                self.stores[store].map(Log::end),
            )
        };
        order.sort_by_key(|server| Reverse([2 * server, 2 * server + 1].map(describe)));
        let old = |store: Store| 2 * order[store / 2] + store % 2;
        let rename = |log: Log| Log {
            voters: (0..2 * SERVERS_MAX).filter(|new| log.voters.has(old(*new))).collect(),
            ..log
        };
        Self {
            stores: std::array::from_fn(|store| self.stores[old(store)].map(rename)),
            epochs: self.epochs.map(|log| log.map(rename)),
            witness: (0..2 * SERVERS_MAX).find(|store| self.witness == Some(old(*store))),
            ..*self
        }
    }

    fn commit(&mut self, epoch: usize, log: Log, stores: Stores) {
        self.epochs[epoch] = Some(log);
        stores.iter().for_each(|store| self.stores[store] = Some(log));
        self.witness.take_if(|witness| stores.has(*witness));
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    /// A quorum acknowledges a write, and may also reach another store.
    Write {
        epoch: usize,
        quorum: Stores,
        beside: Option<Store>,
    },
    /// A quorum replaces a voter with the other store of its server.
    Replace {
        epoch: usize,
        quorum: Stores,
        voter: Store,
    },
    CatchUp {
        epoch: usize,
        store: Store,
    },
    Witness(Store),
    /// The policy decides from what one store knows. In a stream, the `returned` stores have lost their ids.
    Decide {
        meeting: Stores,
        by: Store,
        returned: bool,
    },
    /// Empty stores meet. Their routes name every server, or only the first.
    Found {
        meeting: Stores,
        has_seed: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Catalogue,
    /// The catalogue with `cluster_id`.
    PinnedCatalogue,
    /// A stream in a cluster whose meta group keeps its quorum.
    Stream,
}

#[derive(Debug, Clone, Copy)]
struct Cluster {
    servers: usize,
    kind: Kind,
    medium: Medium,
    /// The stores that leaders replace in a run.
    replacements_max: u8,
    /// The epochs of a run, including the first.
    epochs_max: usize,
    /// The policy of release 5fd58f9, which trusts a witness and any half, and does not compare epochs.
    is_released: bool,
}

impl Cluster {
    fn new(servers: usize, kind: Kind, medium: Medium, replacements_max: u8) -> Self {
        Self { servers, kind, medium, replacements_max, epochs_max: EPOCHS_MAX, is_released: false }
    }

    /// Every choice of one store for each server, with at most one server absent.
    fn meetings(&self) -> impl Iterator<Item = Stores> {
        let servers = self.servers;
        let choose = move |code: usize| (0..servers).map(move |n| 2 * n + (code >> n & 1));
        (0..1 << servers).flat_map(move |code| {
            let absent = (0..=servers).filter(move |n| code >> n & 1 == 0);
            absent.map(move |absent| choose(code).filter(|store| store / 2 != absent).collect())
        })
    }

    /// Whether this is a stream's copy from before its current epoch.
    fn is_outdated(&self, state: &State, log: Log) -> bool {
        self.kind == Kind::Stream && log.epoch < state.latest().epoch
    }

    /// The facts as the production code collects them, for the voters that the store `by` knows.
    fn group(
        &self,
        state: &State,
        meeting: Stores,
        by: Store,
        returned: bool,
    ) -> Option<Group<Store, (u8, u8)>> {
        let own = state.stores[by]?;
        let log = |store: Store| state.stores[store];
        let voter = |store: Store| match log(store) {
            _ if meeting.has(store ^ 1) => Voter::Missing,
            _ if !meeting.has(store) => Voter::Offline,
            // A stream's replicas have new ids in each epoch.
            _ if self.is_outdated(state, own) => Voter::Reset,
            Some(log) if log.epoch == own.epoch && returned => Voter::Returned,
            Some(log) if log.epoch == own.epoch => Voter::Sound,
            // It has yet to copy this epoch.
            _ => Voter::Damaged,
        };
        let voters = Vec::from_iter(own.voters.iter().map(voter));
        let candidate = |id| Candidate {
            id,
            log: log(id).map(Log::end),
            is_complete: own.voters.has(id) && log(id).is_some(),
        };
        let is_witnessed = state.witness.is_some_and(|witness| meeting.has(witness));
        Some(Group {
            // The last one wins a tie.
            candidates: meeting.iter().filter(|store| *store != by).chain([by]).map(candidate).collect(),
            is_half_enough: self.kind != Kind::PinnedCatalogue,
            awaits_server: meeting.len() < self.servers,
            has_missing_store: voters.contains(&Voter::Missing),
            voters: vec![voters],
            has_removed_server: false,
            medium: if is_witnessed { Medium::Ephemeral } else { self.medium },
            is_unreplicated: false,
            rescue: Rescue::No,
        })
    }

    fn write(&self, mut state: State, epoch: usize, quorum: Stores, beside: Option<Store>) -> Option<State> {
        let log = state.epochs[epoch]?;
        if let Some(other) = beside.and_then(|store| state.stores[store]) {
            // A stream's epoch starts only after the catalogue has recorded which stores are replaced.
            let heard = match self.kind {
                Kind::Stream => PeerCatalogue { epoch: 0, replaced_in: Some(other.epoch.into()) },
                _ => PeerCatalogue { epoch: other.epoch.into(), replaced_in: None },
            };
            let serves = self.is_released || !heard.supersedes(log.epoch.into(), log.epoch.into());
            return serves.then_some(State { event: Some(Event::AckedBesideLaterEpoch), ..state });
        }
        let writes = log.writes | 1 << state.writes;
        state.commit(epoch, Log { length: log.length + 1, writes, ..log }, quorum);
        Some(State { writes: state.writes + 1, ..state })
    }

    fn decide(&self, mut state: State, meeting: Stores, by: Store, returned: bool) -> Option<State> {
        let group = self.group(&state, meeting, by, returned)?;
        let rescued = || Group { rescue: Rescue::IfMajorityLost, ..group.clone() }.decide();
        state.event = match group.decide() {
            Verdict::Continue { from, .. } => return self.begin_epoch(state, meeting, from),
            Verdict::Elect => return None,
            _ if meeting.len() < self.servers => return None,
            Verdict::AwaitStores if matches!(rescued(), Verdict::Continue { .. }) => {
                // Ephemeral stores promise not to return, so they do not heal if every one of them does.
                if !group.has_missing_store && self.is_outdated(&state, state.stores[by]?) {
                    return None;
                }
                Some(Event::AwaitedStores)
            }
            Verdict::AwaitStores | Verdict::AwaitServer => Some(Event::Stuck),
        };
        Some(state)
    }

    fn begin_epoch(&self, mut state: State, meeting: Stores, from: Store) -> Option<State> {
        let at = state.epochs[..self.epochs_max].iter().position(Option::is_none)?;
        let log = Log { epoch: state.latest().epoch + 1, length: 0, voters: meeting, ..state.stores[from]? };
        // The catalogue gives all replicas of a stream new ids. The meta group's others learn of the epoch later.
        state.commit(at, log, if self.kind == Kind::Stream { meeting } else { Stores::from_iter([from]) });
        Some(state)
    }

    fn found(&self, state: State, meeting: Stores, has_seed: bool) -> Option<State> {
        let peers = meeting.len() - 1;
        let (routes, own_routes) = if has_seed { (0, 1) } else { (self.servers - 1, 1) };
        let reach = Reach {
            routes,
            reached: peers.min(routes),
            own_routes: if self.is_released { 0 } else { own_routes },
            peers,
            hears_empty_server: peers > 0,
            has_waited: true,
        };
        let is_unanswered = peers == 0 || peers < routes;
        (reach.is_complete() && is_unanswered)
            .then_some(State { event: Some(Event::FoundedUnanswered), ..state })
    }

    /// The steps of one epoch's Raft group.
    fn raft_actions(&self, state: &State, epoch: usize, log: Log, actions: &mut Vec<Action>) {
        let epoch_of = |store: Store| state.stores[store].map(|own| own.epoch);
        let members =
            Stores::from_iter(log.voters.iter().filter(|store| epoch_of(*store) == Some(log.epoch)));
        let later = (0..2 * self.servers).find(|store| epoch_of(*store) > Some(log.epoch));
        for quorum in members.subsets(self.servers / 2 + 1) {
            let besides = [None].into_iter().filter(|_| state.writes < WRITES_MAX).chain(later.map(Some));
            actions.extend(besides.map(|beside| Action::Write { epoch, quorum, beside }));
            let is_replaceable = |voter: &Store| {
                state.replacements < self.replacements_max
                    && !quorum.has(*voter)
                    && epoch_of(voter ^ 1) <= Some(log.epoch)
            };
            let replaceable = log.voters.iter().filter(is_replaceable);
            actions.extend(replaceable.map(|voter| Action::Replace { epoch, quorum, voter }));
        }
        let behind = log.voters.iter().filter(|store| state.stores[*store].map(Log::end) < Some(log.end()));
        actions.extend(behind.map(|store| Action::CatchUp { epoch, store }));
        if self.is_released
            && self.kind == Kind::Catalogue
            && self.medium == Medium::Persistent
            && state.witness.is_none()
        {
            actions.extend(
                members.iter().filter(|store| state.stores[*store] == Some(log)).map(Action::Witness),
            );
        }
    }
}

impl Model for Cluster {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let voters = Stores::from_iter((0..self.servers).map(|server| 2 * server));
        let mut state = State {
            stores: Default::default(),
            epochs: Default::default(),
            writes: 0,
            replacements: 0,
            witness: None,
            event: None,
        };
        state.commit(0, Log { epoch: 0, length: 0, writes: 0, voters }, voters);
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.event.is_some() {
            return;
        }
        for (epoch, log) in state.epochs.into_iter().flatten().enumerate() {
            self.raft_actions(state, epoch, log, actions);
        }
        for meeting in self.meetings() {
            // The store with the best log decides. The others leave it to that one, or have heard of a later epoch.
            let end = |store: Store| state.stores[store].map(Log::end);
            let best = meeting.iter().filter_map(end).max();
            for by in meeting.iter().filter(|store| best.is_some() && end(*store) == best) {
                let variants =
                    [false, true].into_iter().filter(|returned| !returned || self.kind == Kind::Stream);
                actions.extend(variants.map(|returned| Action::Decide { meeting, by, returned }));
            }
        }
        let empty = Vec::from_iter((0..2 * self.servers).filter(|store| state.stores[*store].is_none()));
        for meeting in (1..=empty.len()).map(|count| Stores::from_iter(empty[..count].iter().copied())) {
            actions.extend([false, true].map(|has_seed| Action::Found { meeting, has_seed }));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        match action {
            Action::Write { epoch, quorum, beside } => return self.write(state, epoch, quorum, beside),
            Action::Decide { meeting, by, returned } => return self.decide(state, meeting, by, returned),
            Action::Found { meeting, has_seed } => return self.found(state, meeting, has_seed),
            Action::Replace { epoch, quorum, voter } => {
                let log = state.epochs[epoch]?;
                let voters = log.voters.iter().map(|own| if own == voter { own ^ 1 } else { own }).collect();
                let stores = quorum.iter().chain([voter ^ 1]).collect();
                state.commit(epoch, Log { length: log.length + 1, voters, ..log }, stores);
                state.replacements += 1;
            }
            Action::CatchUp { epoch, store } => {
                state.commit(epoch, state.epochs[epoch]?, Stores::from_iter([store]));
            }
            Action::Witness(store) => state.witness = Some(store),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_LEADER, |_, state: &State| {
                state.event != Some(Event::AckedBesideLaterEpoch)
            }),
            Property::always(NO_LOSS, |_, state: &State| !state.has_lost_writes()),
            Property::always(HEALS, |_, state: &State| state.event != Some(Event::AwaitedStores)),
            Property::always(HAS_REMEDY, |_, state: &State| state.event != Some(Event::Stuck)),
            Property::always(ONE_CLUSTER, |_, state: &State| state.event != Some(Event::FoundedUnanswered)),
        ]
    }
}

const ONE_LEADER: &str = "nothing is acknowledged within reach of a later epoch";
const NO_LOSS: &str = "the latest epoch has every acknowledged write";
const HEALS: &str = "connected servers need no administrator";
const HAS_REMEDY: &str = "a rescue ends every wait of connected servers";
const ONE_CLUSTER: &str = "no cluster is founded because servers do not answer";

/// Visits every state, and asserts that exactly these properties are violated.
#[track_caller]
fn check(cluster: Cluster, violated: &[&str]) {
    let checker = cluster.checker().symmetry_fn(State::sorted).spawn_dfs().join();
    let states = checker.unique_state_count();
    eprintln!("{cluster:?} has {states} states");
    for Property { name, .. } in cluster.properties() {
        let steps = checker.discovery(name).map(|path| path.into_actions());
        assert_eq!(
            steps.is_some(),
            violated.contains(&name),
            "{cluster:?}, {states} states: {name}: {steps:?}"
        );
    }
}

const KINDS: [Kind; 3] = [Kind::Catalogue, Kind::PinnedCatalogue, Kind::Stream];

/// Volumes lose nothing, but may need an administrator.
fn check_volumes(servers: usize, replacements_max: u8, epochs_max: usize) {
    for kind in KINDS {
        let violated: &[&str] = match (kind, servers) {
            // The remaining half cannot know of an epoch that the missing half has begun, as a stream does.
            (Kind::Catalogue, 2) => &[NO_LOSS],
            (Kind::Catalogue, 4) => &[HEALS, NO_LOSS],
            _ => &[HEALS],
        };
        let cluster = Cluster::new(servers, kind, Medium::Persistent, replacements_max);
        check(Cluster { epochs_max, ..cluster }, violated);
    }
}

/// Ephemeral stores heal, but may lose writes.
fn check_ephemeral(servers: usize, replacements_max: u8, epochs_max: usize) {
    for kind in KINDS {
        let cluster = Cluster::new(servers, kind, Medium::Ephemeral, replacements_max);
        check(Cluster { epochs_max, ..cluster }, &[NO_LOSS]);
    }
}

/// Asserts that a run of the released policy violates the property.
#[track_caller]
fn assert_released_violates(cluster: Cluster, property: &'static str) {
    let checker = Cluster { is_released: true, ..cluster }.checker();
    let finished = checker.finish_when(HasDiscoveries::AllOf([property].into())).spawn_bfs().join();
    finished.assert_any_discovery(property);
}

#[test]
fn two_and_three_servers_on_volumes_keep_the_rules() {
    check_volumes(2, 2, 3);
    check_volumes(3, 3, 2);
}

#[test]
fn three_ephemeral_servers_keep_the_rules() {
    check_ephemeral(3, 1, 3);
}

#[test]
fn five_servers_keep_the_rules() {
    check_volumes(5, 1, 2);
    check_ephemeral(5, 0, 2);
}

#[test]
#[ignore = "long"]
fn long_runs_keep_the_rules() {
    check_ephemeral(3, 3, 3);
    check_volumes(3, 3, 3);
    check_volumes(4, 1, 3);
    check_volumes(5, 1, 3);
    check_volumes(5, 3, 2);
    check_ephemeral(5, 1, 2);
    check_ephemeral(5, 0, 3);
}

#[test]
fn the_model_finds_the_faults_of_the_released_policy() {
    let on_volumes = Cluster::new(3, Kind::Catalogue, Medium::Persistent, 0);
    // Two volumes were only missing, and return together.
    assert_released_violates(on_volumes, ONE_LEADER);
    // Two replaced pods wake up.
    assert_released_violates(Cluster { medium: Medium::Ephemeral, ..on_volumes }, ONE_LEADER);
    // The witness has missed a restart of the others.
    assert_released_violates(on_volumes, NO_LOSS);
    // A seed is replaced.
    assert_released_violates(on_volumes, ONE_CLUSTER);
}
