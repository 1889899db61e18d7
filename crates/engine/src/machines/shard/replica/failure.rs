//! Storage failures. A failed R1 stream stays readable; a failed replica leaves the work to its peers.

use std::sync::Arc;

use api::error::jetstream::ErrorCode;
use store::disk::Failure;

use super::Replica;
use super::condition::StoreCondition;
use crate::base::health::{Fault, Progress};
use crate::machines::shard::context::Context;
use crate::runtime::input::Assign;
use crate::storage::raft_log::GroupLog;

impl Replica {
    /// Reacts to what the stream has found out about its store.
    pub(in crate::machines::shard) fn check_health(&mut self, cx: &mut Context) {
        if self.condition != StoreCondition::Intact {
            return;
        }
        if self.is_replicated() && self.stream.needs_rebuild() {
            tracing::warn!("{self} is damaged and will be copied from its leader");
            self.condition.enter(StoreCondition::Unusable);
            self.await_snapshot(cx);
        } else if let Some(failure) = self.stream.failure().cloned() {
            self.fail(cx, &failure);
        } else if self.is_replicated() && self.repair_attempts == 0 && self.stream.damaged().is_some() {
            self.advance_repair(cx);
        }
    }

    pub(in crate::machines::shard) fn fail(&mut self, cx: &mut Context, failure: &Failure) {
        if self.failure().is_some() {
            return;
        }
        self.condition.enter(StoreCondition::Failed(Arc::clone(&failure.reason)));
        let error = ErrorCode::STREAM_OFFLINE_REASON.because(&failure.reason);
        if self.salvage.take_saving().is_some() {
            self.requests.refuse_taken(&mut *cx.outgoing, &error);
        }
        if self.is_replicated() {
            self.leave_group(cx);
        } else {
            self.stream.stop_changes(&mut self.effects, &failure.reason);
            self.publish_leader(cx);
        }
        cx.report(&self.asset, Fault::Failed(failure.clone()));
        if failure.is_shortage && cx.wal.failure().is_none() {
            self.reopen_later(cx);
        } else if failure.is_io && cx.shared.health.progress() == Progress::Done {
            // A failure during recovery would only repeat, and keep the other streams down too.
            cx.shared.health.require_restart(failure.reason.to_string());
        }
        self.refuse_early(cx, &error);
        self.recovered(cx);
        self.touch(cx);
    }

    pub(super) fn reopen_later(&self, cx: &mut Context) {
        cx.reopens.add(self.reopening(), cx.now.monotonic);
    }

    /// The assignment that opens the replica again, once it has its log.
    pub(super) fn reopening(&self) -> Assign {
        Assign {
            account: Arc::clone(&self.account),
            entry: Arc::clone(&self.entry),
            asset: Arc::clone(&self.asset),
            is_suspended: self.is_suspended,
            log: GroupLog::default(),
            is_replayed: false,
            draft: None,
            is_recovering: false,
        }
    }
}
