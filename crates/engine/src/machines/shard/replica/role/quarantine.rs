//! Takes a replica out of the shard after a panic in its code.
//!
//! Nothing of its state is used any more. To its group this is the same as a crash of the server, and the log and
//! the files stay as a crash would leave them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::SeqCst;

use api::ApiError;
use jetstream::Stream;

use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::local::stage::Stage;
use crate::runtime::input::Assign;
use crate::storage::raft_log::Descriptor;

impl Replica {
    /// Releases everything that the replica holds in the shard, answers its requests with `error`, and drops it.
    /// Returns what reopening it needs.
    pub(crate) fn abandon(mut self: Box<Self>, cx: &mut Context, error: &ApiError) -> Assign {
        // This refunds the stream's memory. Its effects are discarded, and it may well panic again.
        let _ = catch_unwind(AssertUnwindSafe(|| self.local.call(cx, Stream::close)));
        self.clients.refuse_waiting(&self.local, cx, error);
        self.leadership.stop_raft(&self.local, cx);
        self.enter_stage(cx, Stage::Abstaining);
        self.local.set_deadline(cx, None);
        self.clients.unsubscribe(&self.local, cx);
        self.local.account.watched.lock().retain(|_, groups| {
            groups.retain(|group| *group != self.local.group);
            !groups.is_empty()
        });
        self.clients.refuse_taken(cx, error);
        self.local.entry.clear_consumers();
        self.local.entry.answers_for_origin.store(false, SeqCst);
        self.local.entry.is_running.store(false, SeqCst);
        let mut assign = Assign { is_recovering: self.local.is_recovering(), ..self.reopening() };
        if !self.local.is_durable() && !self.local.asset.assignment.is_sole() {
            // It has forgotten its log and its vote.
            assign.log.descriptor = Some(Descriptor { is_retired: true, ..self.local.descriptor.clone() });
        }
        let _ = catch_unwind(AssertUnwindSafe(|| drop(self)));
        assign
    }
}
