//! Plays a script.

use std::sync::atomic::Ordering::Relaxed;

use super::actions::Play;
use super::generator::Generator;
use super::script::{Script, Step};
use super::setting::Setting;
use super::state::Run;
use crate::message::ACCOUNT;
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::Checked;
use crate::time::MILLISECOND;
use crate::workload::STREAMS;

/// The broker's limit.
const HOLD_MAX: u64 = 1500 * MILLISECOND;

impl Run {
    /// A run with the script's options, and no servers yet.
    pub(super) fn prepare(script: &Script, plant: Option<Plant>) -> Self {
        let mut run = Self::new(script.seed, plant);
        (run.settings, run.final_size) = (script.settings.clone(), script.servers);
        for setting in &script.settings {
            match setting {
                Setting::Backups => run.enable_backups(plant),
                Setting::AccountLimits => (run.limits.streams_max, run.limits.consumers_max) = (3, 3),
                Setting::Rebalancing => run.enable_rebalancing(),
                Setting::OldVersion => run.version = run.version.minimum(),
                Setting::ManyShards => run.cluster.world.lock().shards_max = 16,
                Setting::LazySyncs
                | Setting::Growth
                | Setting::Ephemeral
                | Setting::ShardMoves
                | Setting::Neighbour
                | Setting::Tenants => {}
            }
        }
        run
    }

    pub(super) fn execute(&mut self, script: &Script) -> Checked {
        self.grow_to(if self.has(Setting::Growth) { 1 } else { script.servers })?;
        script.steps.iter().try_for_each(|step| self.play(step))?;
        self.reseed(script.seed);
        self.audit_unless_quiet()?;
        if self.has(Setting::Rebalancing) && self.size() > 1 {
            self.finish_rebalancing()?;
        }
        self.end_with_power_loss()
    }

    /// Sends random requests, without faults.
    pub(super) fn work(&mut self, requests: u64) -> Checked {
        let steps = Generator::requests(
            Random::new(self.random.next_u64()),
            self.size(),
            requests,
            self.has(Setting::Tenants),
        );
        steps.iter().try_for_each(|step| self.play(step))
    }

    fn play(&mut self, step: &Step) -> Checked {
        tracing::info!("at {} us: step {step}", self.cluster.clock().now / 1000);
        self.reseed(step.seed.into());
        if step.action.needs.is_met(self.size(), |setting| self.has(setting)) {
            self.act(step)?;
        }
        if self.timing.one_in(if self.size() == 1 { 2 } else { 6 }) {
            self.sample_digests();
        }
        if step.pause > 0 { self.advance(step.pause) } else { Ok(()) }
    }

    fn act(&mut self, step: &Step) -> Checked {
        let server = step.target % self.size();
        if let Play::Episode(_) = step.action.play {
            self.audit_unless_quiet()?;
        }
        self.round.is_quiet = false;
        match step.action.play {
            Play::Request(scope, request) => {
                self.await_holds()?;
                self.clients.act(step.target, scope, request);
            }
            Play::Machine(inject) => {
                let what = inject(&mut self.injector(), server);
                self.note(what, server);
            }
            Play::Change(change) => {
                let what = change(self, server);
                self.note(what, server);
            }
            Play::Loss(_) if !std::mem::take(&mut self.round.allows_loss) => {}
            Play::Loss(play) | Play::Episode(play) | Play::Control(play) => return play(self, server),
        }
        Ok(())
    }

    /// Half of the requests wait for the end of a planned leader change, as behind a publish that the broker holds.
    fn await_holds(&mut self) -> Checked {
        let (server, deadline) = (self.random.index(self.size()), self.cluster.clock().now + HOLD_MAX);
        let is_held = |run: &Self| {
            let world = run.cluster.world.lock();
            STREAMS.iter().any(|stream| world.is_held(server, ACCOUNT, &format!("{stream}.probe")))
        };
        if self.random.one_in(2) && is_held(self) {
            self.note("held requests", server);
            while self.cluster.clock().now < deadline && is_held(self) {
                self.advance(MILLISECOND)?;
            }
        }
        Ok(())
    }

    /// Makes all further choices independent of how many there have been.
    fn reseed(&mut self, seed: u64) {
        let mut seeds = Random::new(seed);
        let mut world = self.cluster.world.lock();
        for random in [&mut self.random, &mut self.timing, &mut self.clients.random, &mut world.random] {
            *random = Random::new(seeds.next_u64());
        }
    }

    fn audit_unless_quiet(&mut self) -> Checked {
        if self.round.is_quiet { Ok(()) } else { self.recover_and_audit() }
    }

    #[allow(clippy::unnecessary_wraps, reason = "the signature of an action")]
    pub(super) fn create_streams(&mut self, _: usize) -> Checked {
        self.clients.create_streams();
        Ok(())
    }

    /// The single server becomes a cluster.
    pub(super) fn grow(&mut self) -> Checked {
        if self.size() == self.final_size || self.has(Setting::LazySyncs) {
            return Ok(());
        }
        self.note("growth from one server", 0);
        self.round.allows_loss = false;
        // A new cluster begins with the highest version that its servers support.
        self.may_be_finalized |= self.cluster.servers[0].supported_version > self.version;
        self.grow_to(self.final_size)
    }

    /// Everything that the last audit saw must be durable, and so must a message acknowledged just now.
    fn end_with_power_loss(&mut self) -> Checked {
        self.cluster.world.lock().planted.is_ending.store(true, Relaxed);
        self.check_progress()?;
        self.cluster.servers.iter_mut().for_each(|server| server.cut_power());
        if self.random.one_in(2) {
            // The clients are back before the audit.
            self.start_all()?;
            self.advance(20 * MILLISECOND)?;
            for name in self.writable_streams() {
                self.clients.probe(&name);
            }
        }
        self.recover_and_audit()
    }
}
