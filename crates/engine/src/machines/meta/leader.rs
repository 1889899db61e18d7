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
use multiraft::NodeId;

use super::context::Context;
use super::decide::{Decision, Planner};
use super::presence::Presence;
use super::queue::{StreamKey, stream_of};
use super::raft::MetaGroup;
use super::reader_cleanup::{self, ReaderCleanup};
use super::rebalancer::{Action as RebalanceAction, Facts, Rebalancer};
use super::stranded::Stranded;
use crate::base::disk_state::DiskTrouble;
use crate::base::host::Lane;
use crate::catalogue::{Asset, Catalogue, Command, META_GROUP};
use crate::peer::cluster::peer_id;
use crate::planning::dead_letter_cycles::PendingGuard;
use crate::runtime::advisory;
use crate::runtime::frames;
use crate::runtime::input::{Change, Respond};
use crate::storage::draft::Draft;

/// Changes that wait for their commit together.
const IN_FLIGHT_MAX: usize = 256;
/// Ticks for which an evacuated server gets no new replicas.
const EVACUATED_TICKS: u64 = 600;

#[derive(Default)]
pub(super) struct Leader {
    overlay: Catalogue,
    proposed: VecDeque<Command>,
    /// Number of this term's proposals that have committed.
    committed: usize,
    answers: VecDeque<Answer>,
    /// The last read barrier requested, and the last one passed.
    barriers: (u64, u64),
    pub(super) stranded: Stranded,
    pub(super) presence: Presence,
    pub(super) disk_trouble: DiskTrouble,
    pub(super) rebalancer: Rebalancer,
    reader_cleanup: ReaderCleanup,
    /// The tick until which each evacuated server is avoided.
    evacuated: BTreeMap<NodeId, u64>,
    /// A stepdown that waits for its successor to become a voter, and the tick at which it is given up.
    pub(super) promotion: Option<(NodeId, u64)>,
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
    pub(super) fn new(group: &MetaGroup) -> Self {
        // Barrier tokens must increase from one term to the next.
        let token = group.applied_term() << 40;
        Self { overlay: group.catalogue.clone(), barriers: (token, token), ..Self::default() }
    }

    /// The catalogue with all proposals applied.
    pub(super) fn overlay(&self) -> &Catalogue {
        &self.overlay
    }

    /// A leader's commits are its own proposals, in order.
    pub(super) fn take_committed(&mut self) -> Option<Command> {
        self.proposed.pop_front().inspect(|_| self.committed += 1)
    }

    /// Refuses the changes that have no answer yet.
    pub(super) fn resign(self, cx: &mut Context) {
        self.reader_cleanup.end(cx);
        for answer in self.answers {
            // A proposal may still commit under the next leader.
            let code = if answer.has_proposed {
                ErrorCode::CLUSTER_NOT_AVAIL
            } else {
                ErrorCode::CLUSTER_NOT_LEADER
            };
            (answer.respond)(&mut *cx.outgoing, Err(code.into()));
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.answers.len() >= IN_FLIGHT_MAX
    }

    /// Whether a change has to wait for the answer to an earlier change of its stream.
    pub(super) fn blocks(&self, change: &Change) -> bool {
        let stream = stream_of(change);
        stream.is_some() && self.answers.iter().any(|own| own.stream == stream)
    }

    pub(super) fn planner<'a>(&'a self, cx: &'a Context) -> Planner<'a> {
        let evacuated = self.evacuated.iter().filter(|(_, until)| **until > cx.ticks);
        Planner {
            catalogue: &self.overlay,
            shared: &cx.shared,
            view: cx.shared.cluster.load_full(),
            avoided: evacuated.map(|(node, _)| *node).collect(),
            ha_assets_max: cx.shared.settings.load().ha_assets_max,
            now: cx.now.wall.0,
        }
    }

    /// Proposes a decision and queues its answer. Returns the restored stream whose creation it has proposed.
    pub(super) fn execute(
        &mut self,
        cx: &mut Context,
        group: &mut MetaGroup,
        decision: Result<Decision, ApiError>,
        stream: Option<StreamKey>,
        respond: Respond<Option<Arc<Asset>>>,
    ) -> Option<Box<Draft>> {
        let result = decision.as_ref().map(|decision| decision.asset.clone()).map_err(Clone::clone);
        let Decision { mut commands, advisories, guard, draft, evacuated, .. } = decision.unwrap_or_default();
        let recorded = evacuated.filter(|it| !it.is_temporary);
        commands.extend(recorded.map(|it| Command::MarkEvacuated { node: it.node }));
        let has_proposed = !commands.is_empty();
        let propose = |command| {
            let abandoned = reader_cleanup::abandon(cx, &self.overlay, &command);
            abandoned.into_iter().chain([command]).all(|command| self.propose(group, command))
        };
        if !commands.into_iter().all(propose) {
            respond(&mut *cx.outgoing, Err(ErrorCode::CLUSTER_NOT_LEADER.into()));
            return None;
        }
        self.evacuated.extend(evacuated.map(|it| (it.node, cx.ticks + EVACUATED_TICKS)));
        if !has_proposed {
            self.barriers.0 += 1;
            group.raft.read_barrier(META_GROUP, self.barriers.0);
        }
        let after = (self.committed + self.proposed.len(), self.barriers.0);
        self.answers.push_back(Answer {
            after,
            has_proposed,
            stream,
            result,
            advisories,
            _guard: guard,
            respond,
        });
        draft
    }

    /// Repeats the requests that delete abandoned consumers.
    pub(super) fn clean_up_readers(&mut self, cx: &mut Context, group: &mut MetaGroup) {
        for command in self.reader_cleanup.advance(cx, &self.overlay) {
            self.propose(group, command);
        }
    }

    /// Advances rebalancing by one tick.
    pub(super) fn rebalance(&mut self, cx: &mut Context, group: &mut MetaGroup) {
        let mut rebalancer = std::mem::take(&mut self.rebalancer);
        let actions = rebalancer.tick(&Facts {
            planner: self.planner(cx),
            presence: &self.presence,
            now: cx.now.monotonic,
            tick: cx.ticks,
        });
        self.rebalancer = rebalancer;
        // The rebalancer finds out by itself if an action had no effect.
        for action in actions {
            match action {
                RebalanceAction::Propose(command) => self.propose(group, command),
                RebalanceAction::Send(node, frame) => {
                    frames::send(&cx.shared, &mut *cx.outgoing, node, Lane::Control, frame, b"")
                }
            };
        }
    }

    /// Returns false if this server no longer leads, or is handing over.
    pub(super) fn propose(&mut self, group: &mut MetaGroup, command: Command) -> bool {
        self.overlay.cluster_version().debug_assert_allows(command.feature());
        let is_accepted = group.raft.propose(META_GROUP, command.encode()).is_ok();
        if is_accepted {
            // Every server acts on the catalogue.
            group.raft.announce_commit(META_GROUP);
            self.overlay.apply(command.clone());
            self.proposed.push_back(command);
        }
        is_accepted
    }

    pub(super) fn barrier_passed(&mut self, cx: &mut Context, token: u64) {
        self.barriers.1 = self.barriers.1.max(token);
        self.answer_ready(cx);
    }

    pub(super) fn answer_ready(&mut self, cx: &mut Context) {
        let Self { answers, committed, barriers, .. } = self;
        while let Some(answer) =
            answers.pop_front_if(|answer| answer.after.0 <= *committed && answer.after.1 <= barriers.1)
        {
            for (asset, action) in answer.advisories {
                advisory::stream_action(
                    &cx.shared,
                    &mut *cx.outgoing,
                    &asset.account,
                    &asset.config.name,
                    action,
                );
            }
            (answer.respond)(&mut *cx.outgoing, answer.result);
        }
    }
}

/// Publishes the advisory of a new leader, whose view is already published.
pub(super) fn announce(cx: &mut Context) {
    let info = cx.shared.cluster.load().meta.cluster.clone();
    let body = DomainLeaderElected {
        leader: peer_id(&info.leader),
        replicas: cx.shared.cluster.load().with_self(info.replicas),
        cluster: info.name,
        domain: cx.shared.domain(),
    };
    advisory::publish_system(&cx.shared, &mut *cx.outgoing, "ADVISORY.DOMAIN.LEADER_ELECTED", body);
}
