//! Evens out one cluster: surveys its streams, starts the plan's first move, waits for it, and pauses.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::monitor::{RebalanceInfo, RebalanceState};
use multiraft::NodeId;

use super::super::decide::assign;
use super::facts::Facts;
use super::history::History;
use super::survey::Survey;
use crate::base::settings::RebalanceSettings;
use crate::catalogue::{Asset, Command, META_GROUP};
use crate::peer::frame::{Body, StreamFrame, StreamSample};
use crate::planning::rebalancing::{self, Kind, Layout, Move, Plan};

/// The time between surveys while there is nothing to do, and while a condition prevents moves.
const IDLE_TIME: Duration = Duration::from_secs(5);
const RETRY_TIME: Duration = Duration::from_secs(1);
/// The time that each stream of the catalogue adds to these, so that surveys take a bounded share of the CPU.
pub(super) const TIME_PER_STREAM: Duration = Duration::from_micros(500);

/// What the meta leader has to do for the driver.
pub(in crate::machines::meta) enum Action {
    Propose(Command),
    Send(NodeId, Body),
}

enum Phase {
    /// The next survey is due at this time.
    Idle(Duration),
    Surveying(Survey),
    Copying {
        current: Move,
        since: Duration,
    },
    /// The pause after a move. Its end is computed on each tick, so that a reload applies at once.
    Pausing {
        bytes: u64,
        started: Duration,
        ended: Duration,
    },
}

impl Default for Phase {
    fn default() -> Self {
        Self::Idle(Duration::ZERO)
    }
}

#[derive(Default)]
pub(super) struct ClusterDriver {
    phase: Phase,
    history: History,
    /// The kind of the last move, until a plan is empty.
    running: Option<Kind>,
    /// The second move of a step whose first one has started.
    second: Option<Move>,
    /// The handover whose result the next survey shows.
    handover: Option<Move>,
    progress: RebalanceInfo,
}

impl ClusterDriver {
    pub(super) fn progress(&self) -> &RebalanceInfo {
        &self.progress
    }

    pub(super) fn receive(&mut self, round: u64, leader: NodeId, samples: &[StreamSample]) {
        if let Phase::Surveying(survey) = &mut self.phase {
            survey.receive(round, leader, samples);
        }
    }

    pub(super) fn tick(&mut self, facts: &Facts<'_>, cluster: &str) -> Vec<Action> {
        let mut actions = Vec::from_iter(self.watch_copy(facts));
        let settings = match facts.settings(cluster) {
            Ok(settings) => settings,
            Err(reason) => {
                self.history.forget_handovers();
                if matches!(self.phase, Phase::Idle(_) | Phase::Surveying(_)) {
                    self.phase = Phase::default();
                }
                match facts.is_paused(cluster) {
                    true => self.report(RebalanceState::Paused, String::new()),
                    false => self.report(RebalanceState::Waiting, reason),
                }
                return actions;
            }
        };
        if settings.is_paused {
            self.report(RebalanceState::Paused, String::new());
        } else if self.progress.state == RebalanceState::Paused && matches!(self.phase, Phase::Idle(_)) {
            self.phase = Phase::default();
        } else if matches!(self.phase, Phase::Copying { .. } | Phase::Pausing { .. }) {
            self.report(RebalanceState::Moving, String::new());
        }
        match std::mem::take(&mut self.phase) {
            Phase::Idle(until) if facts.now >= until => actions.extend(self.begin_survey(facts, cluster)),
            Phase::Pausing { bytes, started, ended }
                if facts.now >= pause_end(settings, bytes, started, ended) =>
            {
                actions.extend(self.begin_survey(facts, cluster));
            }
            Phase::Surveying(survey) if survey.is_over(facts.now) => {
                actions.extend(self.decide(facts, cluster, &survey, settings));
            }
            phase => self.phase = phase,
        }
        actions
    }

    fn report(&mut self, state: RebalanceState, reason: String) {
        (self.progress.state, self.progress.reason) = (state, reason);
    }

    fn count_completed(&mut self, facts: &Facts<'_>, done: &Move) {
        facts.planner.shared.counters.rebalance_moves.fetch_add(1, Relaxed);
        self.progress.completed_moves += 1;
        self.progress.pending_moves = self.progress.pending_moves.saturating_sub(1);
        self.progress.pending_bytes = self.progress.pending_bytes.saturating_sub(done.bytes);
    }

    /// Notices the end of a replica's move, and cancels it if the destination has filled up. Healing cancels it if
    /// the destination stays offline.
    fn watch_copy(&mut self, facts: &Facts<'_>) -> Option<Action> {
        let Phase::Copying { current, since } = self.phase else { return None };
        let asset = facts.planner.catalogue.group(current.group);
        let Some(asset) = asset.filter(|asset| asset.assignment.automatic_move().is_some()) else {
            if asset.is_some_and(|asset| {
                asset.assignment.is_settled && asset.assignment.replica_on(current.to).is_some()
            }) {
                self.count_completed(facts, &current);
            } else {
                self.second = None;
            }
            self.progress.current = None;
            self.phase = Phase::Pausing { bytes: current.bytes, started: since, ended: facts.now };
            return None;
        };
        let is_full = facts.planner.lacks_disk(&asset.config, current.to);
        let reverted = is_full
            .then(|| asset.assignment.revert(|node| facts.planner.catalogue.servers.successor(node)))??;
        tracing::warn!(
            "JetStream stream '{} > {}' stays on its servers, because the disk of server {:?} is full",
            asset.account,
            asset.config.name,
            facts.planner.view.server_name(current.to)
        );
        self.history.ban(current.group, Kind::Replica, current.to, facts.now);
        Some(Action::Propose(assign(asset, reverted)))
    }

    /// Asks the cluster's servers for samples, unless a move of an earlier meta leader is still running.
    fn begin_survey(&mut self, facts: &Facts<'_>, cluster: &str) -> Vec<Action> {
        let running =
            facts.streams_in(cluster).find_map(|asset| Some((asset, asset.assignment.automatic_move()?)));
        if let Some((asset, (from, to))) = running {
            self.follow(facts, asset, Move { kind: Kind::Replica, group: asset.group, from, to, bytes: 0 });
            return Vec::new();
        }
        let survey = Survey::new(facts, cluster);
        let servers = facts.planner.servers_in(cluster);
        let requests = servers.map(|server| Action::Send(server.node, survey.request(facts))).collect();
        self.phase = Phase::Surveying(survey);
        requests
    }

    fn idle(&mut self, facts: &Facts<'_>, time: Duration) {
        let streams = u32::try_from(facts.planner.catalogue.all().len()).unwrap_or(u32::MAX);
        self.phase = Phase::Idle(facts.now + time + TIME_PER_STREAM * streams);
    }

    fn decide(
        &mut self,
        facts: &Facts<'_>,
        cluster: &str,
        survey: &Survey,
        settings: RebalanceSettings,
    ) -> Option<Action> {
        if let Some(done) = self.handover.take().filter(|own| survey.leader(own.group) == Some(own.to)) {
            self.count_completed(facts, &done);
        }
        self.progress.current = None;
        self.history.expire(facts.now);
        let (servers, has_zones) = facts.participants(cluster);
        let bad_disk = servers.iter().find(|server| server.has_bad_disk).map(|server| server.node);
        let layout = match survey.streams(facts, cluster, &self.history) {
            Ok(streams) => Layout::new(servers, streams, has_zones),
            Err(reason) => {
                if !settings.is_paused {
                    self.report(RebalanceState::Waiting, reason);
                }
                self.idle(facts, RETRY_TIME);
                return None;
            }
        };
        let second = self.second.filter(|second| layout.allows(second));
        let ideal =
            bad_disk.map(|node| (node, rebalancing::plan(layout.clone().with_good_disks(), self.running)));
        let plan = rebalancing::plan(layout, self.running);
        let pending = ideal.as_ref().map_or(&plan, |(_, ideal)| ideal);
        (self.progress.pending_moves, self.progress.pending_bytes) =
            (pending.moves.max(second.is_some().into()), pending.bytes);
        self.idle(facts, IDLE_TIME);
        if settings.is_paused {
            return None;
        }
        self.second = None;
        match (second, plan.next, ideal) {
            (Some(second), ..) => self.start(facts, second),
            // A burst of messages, or a short-lived stream, should start no move.
            (None, Some(_), _) if self.progress.state == RebalanceState::Balanced => {
                self.report(RebalanceState::Waiting, "the imbalance has only just appeared".to_owned());
                None
            }
            (None, Some(step), _) => {
                self.second = step.second;
                self.start(facts, step.first)
            }
            (None, None, Some((node, Plan { next: Some(_), .. }))) => Some(self.wait_for_disk(facts, node)),
            (None, None, _) => {
                if self.running.take().is_some() {
                    tracing::info!("JetStream has finished rebalancing cluster {cluster:?}");
                }
                self.report(RebalanceState::Balanced, String::new());
                None
            }
        }
    }

    /// A server measures its disk only when it syncs, so one without streams gets a catalogue entry without effect.
    fn wait_for_disk(&mut self, facts: &Facts<'_>, node: NodeId) -> Action {
        let name = facts.planner.view.server_name(node);
        self.report(RebalanceState::Waiting, format!("the disk of server {name:?} is full or slow"));
        Action::Propose(Command::Reserve { group: META_GROUP })
    }

    fn start(&mut self, facts: &Facts<'_>, next: Move) -> Option<Action> {
        let asset = facts.planner.catalogue.group(next.group)?;
        self.follow(facts, asset, next);
        tracing::info!(
            "JetStream rebalancing moves {} of stream '{} > {}' from server {:?} to {:?}",
            if next.kind == Kind::Leader { "the leader" } else { "a replica" },
            asset.account,
            asset.config.name,
            facts.planner.view.server_name(next.from),
            facts.planner.view.server_name(next.to)
        );
        if next.kind == Kind::Leader {
            return Some(Action::Send(
                next.from,
                Body::Stream(next.group, StreamFrame::Rebalance { to: next.to, only_if_idle: false }),
            ));
        }
        let nodes = asset.assignment.target_nodes().into_iter();
        let nodes: Vec<_> = nodes.map(|node| if node == next.from { next.to } else { node }).collect();
        let mut assignment = facts.planner.retarget(asset, &nodes);
        assignment.origin.iter_mut().for_each(|origin| origin.is_automatic = true);
        Some(Action::Propose(assign(asset, assignment)))
    }

    /// Records a move that is starting or running.
    fn follow(&mut self, facts: &Facts<'_>, asset: &Asset, current: Move) {
        let now = facts.now;
        self.running = Some(current.kind);
        self.progress.current = Some(facts.describe(asset, &current));
        if self.progress.state != RebalanceState::Paused {
            self.report(RebalanceState::Moving, String::new());
        }
        match current.kind {
            Kind::Replica => {
                self.history.ban(current.group, Kind::Replica, current.from, now);
                self.phase = Phase::Copying { current, since: now };
            }
            Kind::Leader => {
                self.history.ban(current.group, Kind::Leader, current.to, now);
                self.handover = Some(current);
                self.phase = Phase::Pausing { bytes: 0, started: now, ended: now };
            }
        }
    }
}

/// The time at which both the interval has passed and the average rate has fallen to its limit.
fn pause_end(settings: RebalanceSettings, bytes: u64, started: Duration, ended: Duration) -> Duration {
    let copy_time = Duration::from_millis(bytes.saturating_mul(1000) / settings.rate_max);
    (ended + settings.interval).max(started + copy_time)
}
