//! Probes, which tell a slow link from a lost consumer.
//!
//! Silence proves nothing: the consumer's messages may be queued behind other traffic for any length of time, and
//! replacing the consumer would add its whole window to that queue. A probe is a small request without effect. The
//! origin's leader answers it over the same path as the deliveries, so the response arrives after everything that
//! the consumer has sent before.

use api::jetstream::stream::StreamSource;
use bytes::Bytes;

use super::context::{Context, Inboxes};
use super::message::Kind;
use super::origin;

/// The question that the response to a probe settles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// Nothing has arrived in time. If the probe's response arrives first, the consumer or the request was lost.
    Silence,
    /// Heartbeats name a flow control request that was answered. After the probe's response, none can be older
    /// than that answer.
    Stall,
}

#[derive(Debug)]
struct Pending {
    suspicion: Suspicion,
    inbox: u64,
    reply: Bytes,
}

/// The unanswered probe of a source, if it has one.
#[derive(Debug, Default)]
pub(super) struct Probe(Option<Pending>);

impl Probe {
    /// Sends a probe. Those for one silence share a reply subject, so a response counts however late it is.
    pub(super) fn send(
        &mut self,
        ctx: &mut Context<'_>,
        inboxes: &mut Inboxes,
        (kind, config): (Kind, &StreamSource),
        suspicion: Suspicion,
    ) {
        if suspicion == Suspicion::Stall || !self.is_about(suspicion) {
            self.cancel(ctx);
        }
        let pending = self.0.get_or_insert_with(|| {
            let reply = ctx.reply_subject();
            Pending { suspicion, inbox: inboxes.subscribe(ctx, reply.clone()), reply }
        });
        ctx.send(origin::probe(ctx.facts, kind, config, pending.reply.clone()));
    }

    /// Ends the probe if its response has arrived on this subscription. The content of the response is irrelevant.
    pub(super) fn handle_response(&mut self, ctx: &mut Context<'_>, inbox: u64) -> Option<Suspicion> {
        let pending = self.0.take_if(|pending| pending.inbox == inbox)?;
        ctx.unsubscribe(inbox);
        Some(pending.suspicion)
    }

    /// Cancels a probe whose suspicion has proved wrong.
    #[inline]
    pub(super) fn refute(&mut self, ctx: &mut Context<'_>, suspicion: Suspicion) {
        if self.is_about(suspicion) {
            self.cancel(ctx);
        }
    }

    pub(super) fn cancel(&mut self, ctx: &mut Context<'_>) {
        if let Some(pending) = self.0.take() {
            ctx.unsubscribe(pending.inbox);
        }
    }

    fn is_about(&self, suspicion: Suspicion) -> bool {
        self.0.as_ref().is_some_and(|pending| pending.suspicion == suspicion)
    }
}
