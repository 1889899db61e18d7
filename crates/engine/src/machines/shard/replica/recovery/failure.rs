//! Storage failures. An R1 stream that was serving stays readable; a failed replica leaves the work to its peers.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::error::jetstream::ErrorCode;
use jetstream::stream::Input;
use store::disk::Failure;
use store::stream::Damage;

use super::machine::Event;
use crate::base::health::Fault;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::local::condition::StoreCondition;
use crate::runtime::input::Assign;
use crate::storage::raft_log::GroupLog;

/// Maintenance rounds without a repair after which a damaged replica names the remedy.
const UNREPAIRED_ROUNDS: u32 = 20;

impl Replica {
    pub(in crate::machines::shard::replica) fn report_lasting_damage(&self, cx: &mut Context) {
        let rounds = match self.local.condition.needs_wipe() {
            true => self.leadership.watch().leaderless_rounds(),
            false => self.integrity.repair_attempts(),
        };
        if rounds == UNREPAIRED_ROUNDS {
            let reason = format!(
                "no other replica has supplied the damaged data; start the stream's offline servers. Only if that \
                 does not help, request $JS.API.STREAM.RESCUE.{} in its account, which gives that data up",
                self.local.entry.name
            );
            cx.report(&self.local.asset, Fault::Damaged(Damage::somewhere(reason)));
        }
    }

    /// Reacts to what the stream has found out about its store.
    pub(in crate::machines::shard) fn check_health(&mut self, cx: &mut Context) {
        if self.local.condition != StoreCondition::Intact {
            return;
        }
        if self.local.is_replicated() && self.local.stream.view().needs_rebuild() {
            tracing::warn!("{self} is damaged and will be copied from its leader");
            self.local.condition.enter(StoreCondition::Unusable);
            self.await_snapshot(cx);
        } else if let Some(failure) = self.local.stream.failure().cloned() {
            self.fail(cx, &failure);
        } else if self.local.is_replicated()
            && !self.integrity.is_repairing()
            && self.local.stream.view().damaged().is_some()
        {
            self.integrity.advance_repair(&mut self.local, cx);
        }
    }

    pub(in crate::machines::shard) fn fail(&mut self, cx: &mut Context, failure: &Failure) {
        if self.local.failure().is_some() {
            return;
        }
        self.local.condition.enter(StoreCondition::Failed(Arc::clone(&failure.reason)));
        let error = ErrorCode::STREAM_OFFLINE_REASON.because(&failure.reason);
        if self.recovery.is_saving() {
            self.clients.refuse_taken(cx, &error);
        }
        self.recover(cx, Event::Failed);
        if self.local.is_replicated() {
            self.leave_group(cx);
        } else {
            self.local.step(cx, Input::Stop(&failure.reason));
            self.leadership.publish_leader(&self.local, cx);
        }
        cx.report(&self.local.asset, Fault::Failed(failure.clone()));
        if failure.is_shortage && cx.wal.failure().is_none() {
            self.reopen_later(cx);
        } else if failure.is_io && cx.shared.health.is_serving() && !self.local.is_recovering() {
            // A failure during recovery would only repeat, and keep the other streams down too.
            cx.shared.health.require_restart(failure.reason.to_string());
        }
        // A leader's stream answers its waiting publishes with the failure.
        if !self.local.stream.is_leading() {
            self.clients.refuse_waiting(&self.local, cx, &error);
        }
        self.local.recovered(cx);
        self.local.touch(cx);
    }

    /// The log may be as wrong as the data, so the replica gives up its id too.
    pub(in crate::machines::shard) fn discard_copy(&mut self, cx: &mut Context) {
        if self.local.descriptor.is_retired || self.local.failure().is_some() {
            return;
        }
        cx.shared.counters.digest_mismatches.fetch_add(1, Relaxed);
        let damage =
            Damage::somewhere("it differs from the other replicas, and is replaced by their copy".to_owned());
        cx.report(&self.local.asset, Fault::Damaged(damage));
        self.retire(cx);
        self.local.condition.mark_diverged();
    }

    pub(in crate::machines::shard::replica) fn reopen_later(&self, cx: &mut Context) {
        cx.reopens.add(self.reopening(), cx.now.monotonic);
    }

    /// The assignment that opens the replica again, once it has its log.
    pub(in crate::machines::shard::replica) fn reopening(&self) -> Assign {
        Assign {
            account: Arc::clone(&self.local.account),
            entry: Arc::clone(&self.local.entry),
            asset: Arc::clone(&self.local.asset),
            is_suspended: self.local.is_suspended,
            log: GroupLog::default(),
            is_replayed: false,
            draft: None,
            is_recovering: false,
        }
    }
}
