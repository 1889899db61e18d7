//! Storage failures. A failed R1 stream stays readable; a failed replica leaves the work to its peers.

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use store::disk::Failure;

use super::Shard;
use crate::advisory;
use crate::catalogue::Asset;
use crate::health::{Fault, Progress, Report};
use crate::input::StreamInput;

impl Shard {
    /// Reports a fault in the server log, in `/healthz` and by advisory.
    pub(super) fn report(&mut self, asset: &Asset, fault: Fault) {
        self.shared.health.report(Report::new(&asset.account, &asset.config.name, fault));
        advisory::new_faults(&self.shared, &mut *self.outgoing);
    }

    /// Reacts to what the stream has found out about its store.
    pub(super) fn check_health(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        if replica.failure.is_some() || replica.needs_wipe {
            return;
        }
        if replica.is_replicated && replica.stream.needs_rebuild() {
            tracing::warn!("{replica} is damaged and will be copied from its leader");
            replica.needs_wipe = true;
            self.await_snapshot(group);
        } else if let Some(failure) = replica.stream.failure().cloned() {
            self.fail(group, &failure);
        } else if replica.is_replicated && replica.repair_attempts == 0 && replica.stream.damaged().is_some()
        {
            self.advance_repair(group);
        }
    }

    pub(super) fn fail(&mut self, group: u64, failure: &Failure) {
        let Some(replica) = self.replicas.get_mut(&group).filter(|replica| replica.failure.is_none()) else {
            return;
        };
        replica.failure = Some(Arc::clone(&failure.reason));
        let asset = Arc::clone(&replica.asset);
        if replica.is_replicated {
            self.leave_group(group);
        } else {
            replica.stream.stop_changes(&mut replica.effects, &failure.reason);
            self.publish_leader(group);
        }
        self.report(&asset, Fault::Failed(failure.clone()));
        if failure.is_shortage && self.wal_failure.is_none() {
            self.reopen_later(group);
        } else if failure.is_io && self.shared.health.progress() == Progress::Done {
            // A failure during recovery would only repeat, and keep the other streams down too.
            self.shared.health.require_restart(failure.reason.to_string());
        }
        self.refuse_early(group, &ErrorCode::STREAM_OFFLINE_REASON.because(&failure.reason));
        self.recovered(group);
        self.touch(group);
    }

    /// Answers the requests that waited for a stream that will not serve.
    pub(super) fn refuse_early(&mut self, group: u64, error: &ApiError) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        for input in std::mem::take(&mut replica.early) {
            if let StreamInput::Request(request, respond) = input
                && let Some(respond) = self.divert_purge(group, &request, respond)
            {
                respond(&mut *self.outgoing, Err(error.clone()));
            }
        }
    }

    pub(super) fn wal_failed(&mut self, failure: &Failure) {
        self.wal_failure = Some(failure.clone());
        // Every shard gets this input, and one speaks for the server.
        if self.number == 0 {
            advisory::fault(
                &self.shared,
                &mut *self.outgoing,
                Report::of_log(Fault::Failed(failure.clone())),
            );
        }
        // These bytes are never confirmed, and must not hold back memory streams and requests.
        self.wal.unsynced_bytes = 0;
        for group in self.groups_where(|replica| replica.is_durable() || replica.is_replicated) {
            self.fail(group, failure);
        }
    }
}
