//! Passes the waiting pull requests of a stream to its next leader, after a planned leader change.
//!
//! The old leader exports its consumers' clients when it stops serving, and keeps them until it learns who has won
//! the election. That may be the intended successor, another replica, or itself. It offers them to one leader at a
//! time, so they are imported at most once. Unless a leader confirms the import in time, the requests end with
//! `409 Leadership Change`, as they do in an unplanned change.
//!
//! The old leader also stays subscribed to pulls, acks and direct gets until shortly after the confirmation, and relays
//! them, so that they always have a responder. For the same time, it makes publishers wait on their own servers.
//!
//! Followers take a consumer's `last_active` from the log, and likewise `delivered` and `ack_floor` where a
//! filter or a purge has moved them past the last delivery. These values survive a failover. They are not in
//! checkpoints, so a restart can lose them.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::error::jetstream::ErrorCode;
use bytes::Bytes;
use jetstream::consumer::cancel_handover;
use jetstream::effect::{Effect, Effects};
use multiraft::{GroupId, NodeId};

use super::relay;
use crate::base::host::Lane;
use crate::base::message::Outbound;
use crate::machines::shard::context::{Context, Phase};
use crate::machines::shard::replica::local::Local;
use crate::peer::frame::{HandoverFrame, StreamFrame};
use crate::runtime::input::ClientInput;

/// How long clients wait for a new leader, and again for its confirmation.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The time that all servers get to learn the new leader's subscriptions.
const OVERLAP: Duration = Duration::from_millis(50);

/// The clients that are on their way from or to this replica.
#[derive(Default)]
pub(in crate::machines::shard) struct Handover {
    export: Option<Box<Export>>,
    import: Option<Box<Import>>,
}

/// Clients that this replica has served. Each export is counted in `Counters::handovers`.
struct Export {
    clients: Bytes,
    offer: Offer,
    deadline: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Offer {
    /// Waits for the leader of a later term.
    Due { after_term: u64 },
    /// Waits for the answer of the leader of this term.
    Sent { term: u64 },
    /// The leader on this server has the clients.
    Accepted { by: NodeId },
}

/// Clients that have arrived before this leader serves.
pub(in crate::machines::shard) struct Import {
    pub(crate) clients: Bytes,
    from: NodeId,
    term: u64,
    deadline: Duration,
}

impl Handover {
    /// Whether any clients are on their way.
    pub(crate) fn is_pending(&self) -> bool {
        self.export.is_some() || self.import.is_some()
    }

    pub(crate) fn is_exporting(&self) -> bool {
        self.export.is_some()
    }

    /// The server of the leader that has confirmed the import.
    pub(crate) fn successor(&self) -> Option<NodeId> {
        if let Offer::Accepted { by } = self.export.as_ref()?.offer { Some(by) } else { None }
    }

    fn take_export(&mut self, cx: &Context) -> Option<Box<Export>> {
        self.export.take().inspect(|_| _ = cx.shared.counters.handovers.fetch_sub(1, Relaxed))
    }
}

/// Moves a replica's clients between servers. It never calls the stream.
pub(in crate::machines::shard) struct Courier<'a> {
    pub(super) handover: &'a mut Handover,
    pub(super) group: GroupId,
    pub(super) local: &'a Local,
}

impl Courier<'_> {
    /// Keeps the clients of a leader that stops serving, and begins to relay.
    pub(crate) fn export(&mut self, cx: &mut Context, clients: Bytes) {
        self.cancel_export(cx);
        let offer = Offer::Due { after_term: cx.raft.status(self.group).map_or(0, |status| status.term) };
        self.handover.export =
            Some(Box::new(Export { clients, offer, deadline: cx.now.monotonic + WAIT_MAX }));
        cx.shared.counters.handovers.fetch_add(1, Relaxed);
    }

    /// Passes a pull, an ack or a direct get to the next leader.
    pub(crate) fn forward(&self, cx: &mut Context, to: NodeId, mut input: ClientInput) {
        // This lane never repeats a frame.
        let lane = Lane::Account(&self.local.account.name);
        if let Some((frame, data, reply)) = relay::encode(&mut input)
            && cx.send((self.group, to), lane, frame, &data)
        {
            return reply.mark_forwarded();
        }
        self.local.refuse(cx, input, ErrorCode::CLUSTER_NOT_LEADER);
    }

    /// Gives up the pending clients of a replica that leaves its group.
    pub(crate) fn abandon(&mut self, cx: &mut Context) {
        if let Some(import) = self.handover.import.take() {
            self.answer_offer(cx, import.from, import.term, false);
        }
        // The answer cannot be received any more, and is almost always a confirmation.
        if let Some(export) =
            self.handover.export.as_mut().filter(|export| matches!(export.offer, Offer::Sent { .. }))
        {
            export.clients.clear();
        }
        self.cancel_export(cx);
    }

    /// Returns the pull or ack that the frame has carried, if any.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        frame: HandoverFrame,
        data: Bytes,
    ) -> Option<ClientInput> {
        match frame {
            HandoverFrame::Offer { term } if self.handover.import.is_some() => {
                self.answer_offer(cx, from, term, false);
            }
            HandoverFrame::Offer { term } => {
                let deadline = cx.now.monotonic + WAIT_MAX;
                self.handover.import = Some(Box::new(Import { clients: data, from, term, deadline }));
            }
            HandoverFrame::Answer { term, is_imported } => match &mut self.handover.export {
                Some(export) if export.offer != (Offer::Sent { term }) => {}
                Some(export) if !is_imported => export.offer = Offer::Due { after_term: term },
                Some(export) => {
                    export.clients.clear();
                    export.offer = Offer::Accepted { by: from };
                    export.deadline = cx.now.monotonic + cx.shared.transport.stretch(OVERLAP);
                }
                None => {}
            },
            HandoverFrame::Relay(frame) => return relay::decode(frame, data),
        }
        None
    }

    /// Takes the offered clients, unless the replica `may_start` to serve in their term and there is time left.
    pub(crate) fn take_due_import(&mut self, cx: &Context, may_start: bool) -> Option<Box<Import>> {
        let term = cx.raft.status(self.group).map(|status| status.term);
        self.handover
            .import
            .take_if(|import| !may_start || term != Some(import.term) || cx.now.monotonic >= import.deadline)
    }

    pub(crate) fn answer(&self, cx: &mut Context, import: &Import, is_imported: bool) {
        self.answer_offer(cx, import.from, import.term, is_imported);
    }

    /// Offers the exported clients to a new leader, or gives them up. If this replica leads again, it returns them.
    pub(crate) fn advance_export(&mut self, cx: &mut Context, is_leading: bool) -> Option<Bytes> {
        let export = self.handover.export.as_ref()?;
        if cx.now.monotonic >= export.deadline || cx.phase != Phase::Running {
            self.cancel_export(cx);
        } else if let Offer::Due { after_term } = export.offer {
            if is_leading {
                return self.handover.take_export(cx).map(|export| export.clients);
            }
            self.offer(cx, after_term);
        }
        None
    }

    fn offer(&mut self, cx: &mut Context, after_term: u64) {
        let Some(export) = &mut self.handover.export else { return };
        let Some(status) = cx.raft.status(self.group).filter(|status| status.term > after_term) else {
            return;
        };
        let Some(leader) = status.leader.filter(|peer| *peer != self.local.descriptor.replica.peer()) else {
            return;
        };
        let (to, term) = (leader.node(), status.term);
        (export.offer, export.deadline) = (Offer::Sent { term }, cx.now.monotonic + WAIT_MAX);
        let frame = StreamFrame::Handover(HandoverFrame::Offer { term });
        if !cx.send((self.group, to), Lane::Append, frame, &export.clients) {
            self.cancel_export(cx);
        }
    }

    fn answer_offer(&self, cx: &mut Context, to: NodeId, term: u64, is_imported: bool) {
        let frame = StreamFrame::Handover(HandoverFrame::Answer { term, is_imported });
        // Without an answer, the old leader ends the requests at its deadline.
        cx.send((self.group, to), Lane::Control, frame, &[]);
    }

    /// Ends the export, and the pull requests that are still in it.
    fn cancel_export(&mut self, cx: &mut Context) {
        let Some(export) = self.handover.take_export(cx) else { return };
        let mut effects = Effects::default();
        if let Err(error) = cancel_handover(&mut effects, &export.clients) {
            tracing::warn!("JetStream cannot end the pull requests of group {}: {error}", self.group);
        }
        for effect in effects.queue {
            if let Effect::Send(status) = effect {
                cx.outgoing
                    .send(&self.local.account.name, &Outbound::new(&status.subject, &status.headers, b""));
            }
        }
    }
}
