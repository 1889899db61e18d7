//! The meta leader's pipeline.
//!
//! Each change is decided against an overlay that contains all earlier proposals, so many changes share one
//! sync. Demotion discards the overlay. An answer waits until everything that it depends on has committed, and
//! an answer without a proposal also waits for a read barrier.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::advisory::{Action, DomainLeaderElected};

use super::decide::{Decision, Planner};
use super::presence::Presence;
use super::queue::{Queued, StreamKey, stream_of};
use super::{GROUP, Meta};
use crate::advisory;
use crate::catalogue::{Asset, Catalogue, Command, Node, ReplicaId};
use crate::cluster::peer_id;
use crate::dead_letter_cycles::PendingGuard;
use crate::draft::Draft;
use crate::frame::Survivor;
use crate::input::{Change, Respond};

/// Changes that wait for their commit together.
const IN_FLIGHT_MAX: usize = 256;
/// Ticks for which an evacuated server gets no new replicas.
const EVACUATED_TICKS: u64 = 600;

#[derive(Default)]
pub(super) struct Leader {
    pub(super) overlay: Catalogue,
    proposed: VecDeque<Command>,
    /// Number of this term's proposals that have committed.
    committed: usize,
    answers: VecDeque<Answer>,
    /// The last read barrier requested, and the last one passed.
    barriers: (u64, u64),
    /// Restored streams whose creation is proposed.
    pub(super) drafts: BTreeMap<u64, Box<Draft>>,
    /// Reports of leaderless replicas: the tick, the assignment version and the report.
    pub(super) stranded: BTreeMap<(u64, ReplicaId), (u64, u32, Survivor)>,
    pub(super) presence: Presence,
    /// The tick until which each evacuated server is avoided.
    evacuated: BTreeMap<Node, u64>,
    /// A stepdown that waits for its successor to become a voter, and the tick at which it is given up.
    pub(super) promotion: Option<(Node, u64)>,
}

struct Answer {
    /// The values that `Leader::committed` and the passed barrier must reach.
    after: (usize, u64),
    has_proposed: bool,
    /// The account and stream that it concerns.
    stream: Option<StreamKey>,
    result: Result<Option<Arc<Asset>>, ApiError>,
    advisories: Vec<(Arc<Asset>, Action)>,
    _guard: Option<PendingGuard>,
    respond: Respond<Option<Arc<Asset>>>,
}

impl Leader {
    pub(super) fn take_committed(&mut self) -> Option<Command> {
        self.proposed.pop_front().inspect(|_| self.committed += 1)
    }
}

impl Meta {
    pub(super) fn promote(&mut self) {
        // Only a leader withdraws a refusal, and the one that refused this server is gone.
        self.peers.refusal = None;
        // Barrier tokens must increase from one term to the next.
        let token = self.applied.term << 40;
        self.leader =
            Some(Leader { overlay: self.catalogue.clone(), barriers: (token, token), ..Leader::default() });
        if self.shared.config.clustered {
            tracing::info!("JetStream: this server is now the meta leader");
            self.publish_view();
            let info = self.shared.cluster.load().meta.cluster.clone();
            let body = DomainLeaderElected {
                leader: peer_id(&info.leader),
                replicas: self.shared.cluster.load().with_self(info.replicas),
                cluster: info.name,
                domain: self.shared.domain(),
            };
            advisory::publish_system(
                &self.shared,
                &mut *self.outgoing,
                "ADVISORY.DOMAIN.LEADER_ELECTED",
                body,
            );
        }
    }

    pub(super) fn demote(&mut self) {
        let Some(leader) = self.leader.take() else { return };
        for group in leader.drafts.into_keys() {
            self.orphans.entry(group).or_default();
        }
        for answer in leader.answers {
            // A proposal may still commit under the next leader.
            let code = if answer.has_proposed {
                ErrorCode::CLUSTER_NOT_AVAIL
            } else {
                ErrorCode::CLUSTER_NOT_LEADER
            };
            (answer.respond)(&mut *self.outgoing, Err(code.into()));
        }
    }

    pub(super) fn enqueue(&mut self, change: Box<Change>, respond: Respond<Option<Arc<Asset>>>) {
        if let Some((_, respond)) = self.queue.push((change, respond), self.now.monotonic) {
            respond(&mut *self.outgoing, Err(ErrorCode::INSUFFICIENT_RESOURCES.into()));
        }
    }

    pub(super) fn planner(&self) -> Option<Planner<'_>> {
        let leader = self.leader.as_ref()?;
        let evacuated = leader.evacuated.iter().filter(|(_, until)| **until > self.ticks);
        Some(Planner {
            catalogue: &leader.overlay,
            shared: &self.shared,
            view: self.shared.cluster.load_full(),
            avoided: evacuated.map(|(node, _)| *node).collect(),
            now: self.now.wall.0,
        })
    }

    /// Takes the next change, unless it has to wait for room or for an earlier change to the same stream.
    fn next_change(&mut self) -> Option<Queued> {
        let answers = self.leader.as_ref().map(|leader| &leader.answers);
        // A standalone server is about to elect itself.
        let is_electing = || !self.shared.config.clustered && self.raft.status(GROUP).is_some();
        if answers.map_or_else(is_electing, |answers| answers.len() >= IN_FLIGHT_MAX) {
            return None;
        }
        self.queue.pop(self.now.monotonic, |change| {
            let stream = stream_of(change);
            stream.is_some() && answers.into_iter().flatten().any(|own| own.stream == stream)
        })
    }

    pub(super) fn decide_queued(&mut self) {
        while let Some((change, respond)) = self.next_change() {
            let stream = stream_of(&change);
            if let Change::StepDown(wanted) = &*change {
                let result = self.step_down(wanted.as_ref());
                respond(&mut *self.outgoing, result.map(|()| None));
                continue;
            }
            self.sum_remote_usage();
            match self.planner().map(|planner| planner.decide(*change)) {
                Some(decision) => self.execute(decision, stream, respond),
                None if self.shared.config.clustered => {
                    respond(&mut *self.outgoing, Err(ErrorCode::CLUSTER_NOT_LEADER.into()))
                }
                None => respond(&mut *self.outgoing, Err(ErrorCode::INSUFFICIENT_RESOURCES.into())),
            }
        }
    }

    pub(super) fn execute(
        &mut self,
        decision: Result<Decision, ApiError>,
        stream: Option<StreamKey>,
        respond: Respond<Option<Arc<Asset>>>,
    ) {
        let result = decision.as_ref().map(|decision| decision.asset.clone()).map_err(Clone::clone);
        let Decision { commands, advisories, guard, draft, evacuated, .. } = decision.unwrap_or_default();
        let has_proposed = !commands.is_empty();
        let is_accepted = commands.into_iter().all(|command| self.propose(command));
        let Some(leader) = self.leader.as_mut().filter(|_| is_accepted) else {
            return respond(&mut *self.outgoing, Err(ErrorCode::CLUSTER_NOT_LEADER.into()));
        };
        if let Some(mut draft) = draft {
            draft.is_proposed = true;
            leader.drafts.insert(draft.asset.group, draft);
        }
        leader.evacuated.extend(evacuated.map(|node| (node, self.ticks + EVACUATED_TICKS)));
        if !has_proposed {
            leader.barriers.0 += 1;
            self.raft.read_barrier(GROUP, leader.barriers.0);
        }
        let after = (leader.committed + leader.proposed.len(), leader.barriers.0);
        leader.answers.push_back(Answer {
            after,
            has_proposed,
            stream,
            result,
            advisories,
            _guard: guard,
            respond,
        });
    }

    /// Returns false if this server no longer leads, or is handing over.
    pub(super) fn propose(&mut self, command: Command) -> bool {
        let Some(leader) = &mut self.leader else { return false };
        let is_accepted = self.raft.propose(GROUP, command.encode()).is_ok();
        if is_accepted {
            leader.overlay.apply(command.clone());
            leader.proposed.push_back(command);
        }
        is_accepted
    }

    pub(super) fn barrier_passed(&mut self, token: u64) {
        if let Some(leader) = &mut self.leader {
            leader.barriers.1 = leader.barriers.1.max(token);
        }
        self.answer_ready();
    }

    pub(super) fn answer_ready(&mut self) {
        let Some(Leader { answers, committed, barriers, .. }) = &mut self.leader else { return };
        while let Some(answer) =
            answers.pop_front_if(|answer| answer.after.0 <= *committed && answer.after.1 <= barriers.1)
        {
            for (asset, action) in answer.advisories {
                advisory::stream_action(
                    &self.shared,
                    &mut *self.outgoing,
                    &asset.account,
                    &asset.config.name,
                    action,
                );
            }
            (answer.respond)(&mut *self.outgoing, answer.result);
        }
    }
}
