//! Takes a replica's parts through the changes of its role, and starts and stops serving.

mod membership;
pub(super) mod open;
mod quarantine;
mod shard_move;
mod succession;

use std::sync::atomic::Ordering::Relaxed;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use bytes::BytesMut;
use jetstream::stream::{Input, restore_durables};
use jetstream::{Request, Stream, Token};

use super::Replica;
use super::local::stage::Stage;
use super::reports::durable_reports::DurableReports;
use super::reports::lost_updates::{lost_config, restore_lost_updates};
use crate::machines::shard::context::Context;

impl Replica {
    pub(in crate::machines::shard) fn role_changed(&mut self, cx: &mut Context, role: multiraft::Role) {
        self.leadership.role_changed(&self.local, cx);
        self.replica_reads.set_mirror_rounds(&self.local, 0);
        match (role, self.local.stage()) {
            (_, Stage::Installing | Stage::Abstaining) => self.leadership.publish_leader(&self.local, cx),
            (multiraft::Role::Leader, _) => {
                self.stop_serving(cx, &ErrorCode::CLUSTER_NOT_AVAIL.into());
                self.set_stage(cx, Stage::Leading);
                self.update_serving(cx);
                if self.local.is_replicated() {
                    cx.shared.counters.elections.fetch_add(1, Relaxed);
                    self.reporter().announce_leader(cx);
                }
            }
            (_, Stage::Starting) if !self.local.is_replicated() => {}
            _ => self.set_stage(cx, Stage::Following),
        }
        self.advance_clients(cx);
        cx.agenda.reports.insert(self.local.group);
    }

    /// Changes the role, with everything that follows from it.
    pub(super) fn set_stage(&mut self, cx: &mut Context, stage: Stage) {
        if !matches!(stage, Stage::Leading | Stage::Draining { .. } | Stage::Starting) {
            self.stop_serving(cx, &ErrorCode::CLUSTER_NOT_AVAIL.into());
            self.clients.refuse_waiting(&self.local, cx, &ErrorCode::CLUSTER_NOT_LEADER.into());
            self.local.recovered(cx);
        }
        if !stage.applies() {
            self.local.finish_applying(cx);
        }
        self.enter_stage(cx, stage);
        self.log.count_uncommitted(&self.local, cx);
        self.subscriber(cx).update(cx);
        self.leadership.publish_leader(&self.local, cx);
        self.local.touch(cx);
    }

    /// Changes the role and the shard's records of it, without calling the stream.
    pub(super) fn enter_stage(&mut self, cx: &mut Context, stage: Stage) {
        if self.local.enter(stage) {
            self.log.end_leadership(cx);
            self.leadership.count(&self.local, cx);
        }
        self.integrity.stage_changed(stage);
        if stage == Stage::Abstaining {
            self.clients.courier(&self.local).abandon(cx);
            self.clients.refuse_waiting(&self.local, cx, &ErrorCode::CLUSTER_NOT_LEADER.into());
        }
        self.clients.update_transferring(&self.local, cx);
    }

    /// Starts or stops serving a stream that this replica leads.
    pub(in crate::machines::shard) fn update_serving(&mut self, cx: &mut Context) {
        let is_enabled = self.local.account.is_enabled();
        // An election already proves that a replicated stream is not outdated.
        let may_be_outdated = !self.local.is_replicated() && !cx.shared.cluster.is_serving();
        let is_held = cx.shared.cluster.load().is_fenced || cx.shared.cluster.is_time_doubtful();
        if !is_enabled || may_be_outdated || is_held {
            let code =
                if is_enabled { ErrorCode::CLUSTER_NOT_LEADER } else { ErrorCode::NOT_ENABLED_FOR_ACCOUNT };
            self.stop_serving(cx, &code.into());
            self.clients.refuse_waiting(&self.local, cx, &code.into());
            self.subscriber(cx).update(cx);
            self.leadership.publish_leader(&self.local, cx);
            return self.local.recovered(cx);
        }
        let is_behind =
            cx.raft.status(self.local.group).is_none_or(|status| status.last > self.local.applied.index);
        if self.local.stream.is_leading() || is_behind || self.local.stream.is_applying() {
            return;
        }
        self.local.drive(cx, Stream::lead);
        if let Some(record) = self.local.asset.durables.clone() {
            self.local.call(cx, |stream, outside, effects| {
                restore_durables(stream, outside, effects, record.by_name.values())
            });
        }
        self.propose_if_full(cx);
        self.advance_clients(cx);
        self.reconfigure(cx);
        // A new stream's first entry is not synced on its own, so it must not carry clients' commands.
        self.propose(cx);
        // An idle stream should not keep the buffer of that entry.
        self.local.effects.proposal = BytesMut::new();
        self.run_effects(cx);
        self.leadership.publish_leader(&self.local, cx);
        self.local.recovered(cx);
        self.clients.end_early_input(cx);
    }

    /// Ends the stream's leadership. Commands in flight may still commit, so their publishers get no answer.
    fn stop_serving(&mut self, cx: &mut Context, error: &ApiError) {
        self.clients.refuse_unconfirmed_gets(&mut self.local, cx);
        if !self.local.stream.is_leading() {
            return;
        }
        self.clients.refuse_waiting(&self.local, cx, &ErrorCode::CLUSTER_NOT_LEADER.into());
        self.clients.refuse_taken(cx, error);
        self.clients.drop_unconfirmed(&mut self.local);
        self.local.call(cx, Stream::follow);
        self.durable_reports = DurableReports::default();
        self.local.effects.take_entry();
        // Clients that hear of the change retry at once, and must not reach this server.
        self.subscriber(cx).update(cx);
        self.run_effects(cx);
        self.local.touch(cx);
    }

    /// Brings the leader's subscriptions and configuration in line with the catalogue.
    pub(super) fn reconfigure(&mut self, cx: &mut Context) {
        self.subscriber(cx).update(cx);
        if !self.local.is_serving() || lost_config(&self.local).is_some() {
            return;
        }
        restore_lost_updates(&self.local, cx);
        let asset = self.local.entry.asset.load_full();
        let (version, applied) = (asset.config_version, self.local.stream.view().config_version());
        // Stores from before replication have no versions.
        if version > applied || applied == 0 && asset.config != *self.local.stream.config() {
            let request = Request::UpdateStream { config: Box::new((*asset.config).clone()), version };
            self.local.step(cx, Input::Request(Token::NoReply, request));
        }
    }
}
