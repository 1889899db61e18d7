//! Runs with automatic rebalancing. It is paused during audits, which expect streams and leaders to stay in place.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::monitor::RebalanceState;
use engine::RebalanceSettings;

use super::state::Run;
use crate::cluster::Server;
use crate::rule::{Checked, ensure};
use crate::time::{MILLISECOND, SECOND};

/// Longer than servers have to be online before a move starts.
const ONLINE_TIME: u64 = 6 * SECOND;
/// Longer than the time between two surveys of a balanced cluster.
const SURVEY_TIME: u64 = 6 * SECOND;
const BALANCE_TIME: u64 = 60 * SECOND;

impl Run {
    pub(super) fn set_rebalancing(&mut self, is_paused: bool) {
        let Some(interval) = self.rebalance_interval else { return };
        let settings = RebalanceSettings { is_paused, interval, rate_max: 1 << 20 };
        self.cluster.servers.iter_mut().for_each(|server| server.set_rebalance(Some(settings)));
    }

    pub(super) fn enable_rebalancing(&mut self) {
        self.rebalance_interval = Some(Duration::from_millis(self.random.choose([100, 100, 700])));
    }

    /// Creates streams on only some of the servers, and returns as soon as the first of them moves.
    pub(super) fn begin_rebalancing(&mut self, first: usize) -> Checked {
        for offset in 0..self.size() / 2 {
            let index = (first + offset) % self.size();
            self.cluster.servers[index].set_excluded(true);
        }
        self.advance(ONLINE_TIME)?;
        (0..3).for_each(|_| self.clients.create_streams());
        self.advance(100 * MILLISECOND)?;
        self.cluster.servers.iter().for_each(|server| server.set_excluded(false));
        self.work(20)?;
        self.injector().change_conditions(first);
        self.set_rebalancing(false);
        for _ in 0..100 {
            self.advance(10 * MILLISECOND)?;
            let survey = self.survey()?;
            if survey.values().flat_map(|own| &own.images).any(|image| image.status.cluster.desired.is_some())
            {
                self.note("faults during a move", 0);
                break;
            }
        }
        Ok(())
    }

    /// Without faults, rebalancing comes to an end and then moves nothing.
    pub(super) fn finish_rebalancing(&mut self) -> Checked {
        self.set_rebalancing(false);
        let deadline = self.cluster.clock().now + BALANCE_TIME;
        while let Some(unfinished) = self.cluster.servers.iter().find_map(unfinished) {
            ensure!(self.cluster.clock().now < deadline, Stuck, "{unfinished}");
            self.advance(SECOND / 2)?;
        }
        let moves = |run: &Self| -> u64 {
            let engines = run.cluster.servers.iter().filter_map(Server::engine);
            engines.map(|engine| engine.counters().rebalance_moves.load(Relaxed)).sum()
        };
        let before = moves(self);
        self.advance(2 * SURVEY_TIME)?;
        ensure!(moves(self) == before, NeedlessElection, "rebalancing goes on in a balanced cluster");
        self.recover_and_audit()
    }
}

fn unfinished(server: &Server) -> Option<String> {
    let progress = server.engine().and_then(|engine| engine.cluster().rebalance.clone());
    let is_balanced = progress.as_ref().is_some_and(|own| own.state == RebalanceState::Balanced);
    (!is_balanced).then(|| format!("rebalancing on n{}: {progress:?}", server.index))
}
