//! A planned leader change: the leader drains, Raft transfers the leadership, and the clients follow.

use api::ApiError;
use bytes::Bytes;
use jetstream::Stream;
use jetstream::stream::Input;
use multiraft::NodeId;

use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::leadership::Occasion;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::local::stage::Stage;
use crate::peer::cluster::Succession;
use crate::peer::frame::HandoverFrame;
use crate::planning::leadership::Reason;
use crate::runtime::input::StepDown;

impl Replica {
    /// Starts a handover if the leadership plan calls for one.
    pub(crate) fn review_leadership(&mut self, cx: &mut Context, occasion: Occasion) -> Option<Reason> {
        let (reason, to) = self.leadership.review(&self.local, &self.integrity, cx, occasion)?;
        self.set_stage(cx, Stage::Draining { since: cx.now.monotonic, to });
        Some(reason)
    }

    /// Starts a requested handover. For an R1 stream it succeeds without effect.
    pub(crate) fn step_down(&mut self, cx: &mut Context, request: &StepDown) -> Result<(), ApiError> {
        let succession = Succession::Requested(request.placement.as_ref());
        if let Some(to) = self.leadership.place(&self.local, &self.integrity, cx, succession)? {
            self.set_stage(cx, Stage::Draining { since: cx.now.monotonic, to });
        }
        if let (Some(name), Stage::Draining { .. }) = (&request.consumer, self.local.stage()) {
            self.local.step(cx, Input::ExcludePulls(name));
        }
        Ok(())
    }

    /// Transfers the leadership once the leader has drained, and resumes it if the transfer has failed.
    pub(crate) fn advance_handover(&mut self, cx: &mut Context) {
        self.advance_clients(cx);
        // Reads leave no work behind, and must not keep a leader from draining.
        if matches!(self.local.stage(), Stage::Draining { .. }) && self.local.is_touched() {
            self.finish_turn(cx);
        }
        let Stage::Draining { since, to } = self.local.stage() else {
            let status =
                cx.raft.status(self.local.group).filter(|_| self.local.stage() == Stage::Transferring);
            if status.is_some_and(|status| status.role == multiraft::Role::Leader && !status.is_transferring)
            {
                self.set_stage(cx, Stage::Leading);
            }
            return;
        };
        if self.clients.is_drained(&self.local, cx, since) {
            // Clients should hear at once that nobody will serve them.
            if !loses_quorum_with_this_server(&self.local, cx) {
                let clients = self.local.call(cx, Stream::export_handover);
                self.clients.courier(&self.local).export(cx, clients);
                self.pull_inboxes.hand_over(cx, &self.local.asset);
            }
            self.propose(cx);
            // Proposing may have failed the replica.
            if self.local.stage().is_leader() {
                self.set_stage(cx, Stage::Transferring);
                cx.raft.transfer(self.local.group, Some(to.peer()));
            }
        }
    }

    pub(crate) fn handle_handover_frame(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        frame: HandoverFrame,
        data: Bytes,
    ) {
        if let Some(input) = self.clients.courier(&self.local).receive(cx, from, frame, data) {
            self.handle(cx, input);
        }
        self.advance_clients(cx);
    }

    /// Imports, sends or gives up the pending clients, as far as the state of the group allows.
    pub(crate) fn advance_clients(&mut self, cx: &mut Context) {
        if !self.clients.handover().is_pending() {
            return;
        }
        let is_leading = self.local.stream.is_leading();
        // Followers learn of a leader before its first entry commits, and only then does it take up its role.
        let may_start = !is_leading && matches!(self.local.stage(), Stage::Following | Stage::Leading);
        if let Some(import) = self.clients.courier(&self.local).take_due_import(cx, may_start) {
            let is_imported = is_leading && self.import_clients(cx, &import.clients);
            if is_imported {
                self.subscriber(cx).update(cx);
            }
            self.clients.courier(&self.local).answer(cx, &import, is_imported);
        }
        let (was_exporting, is_leading) =
            (self.clients.handover().is_exporting(), self.local.stream.is_leading());
        if let Some(clients) = self.clients.courier(&self.local).advance_export(cx, is_leading) {
            self.import_clients(cx, &clients);
        } else if !is_leading {
            // A server that stops waits for the handover, and has no later turn for this input.
            self.resume(cx, &mut cx.mailbox.turn_bytes());
        }
        if was_exporting && !self.clients.handover().is_exporting() {
            self.subscriber(cx).update(cx);
        }
        self.clients.update_transferring(&self.local, cx);
    }

    /// Returns false if the clients cannot be read.
    fn import_clients(&mut self, cx: &mut Context, clients: &[u8]) -> bool {
        let result =
            self.local.call(cx, |stream, outside, effects| stream.import_handover(outside, effects, clients));
        self.pull_inboxes.take_over(&self.local.stream);
        self.local.touch(cx);
        result.inspect_err(|error| tracing::warn!("{self} cannot take over pull requests: {error}")).is_ok()
    }
}

/// Whether this server is about to stop, and the other voters that are online are no majority.
fn loses_quorum_with_this_server(local: &Local, cx: &Context) -> bool {
    let view = cx.shared.cluster.load();
    let stays = |node: &NodeId| *node != view.node && view.is_online(*node);
    cx.shared.cluster.is_leaving()
        && cx.raft.membership(local.group).is_some_and(|members| {
            let staying = members.voters.iter().map(|peer| peer.node()).filter(stays);
            staying.count() * 2 <= members.voters.len()
        })
}
