//! Streams that fail or are damaged: who is told, and what becomes of those who wait.

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use store::disk::Failure;

use super::{Respond, Shard};
use crate::jetstream::{Report, StreamEntry, Trouble, advise};

impl Shard {
    /// Tells log, health and those who listen to advisories.
    pub(super) fn report(&mut self, stream: &StreamEntry, trouble: Trouble) {
        self.shared.health.report(Report::new(stream.account.account.name(), &stream.name, trouble));
        advise::troubles(&self.shared, &mut self.outgoing);
    }

    /// A stream whose disk failed takes no more changes; the others go on.
    pub(super) fn fail(&mut self, group: u64, failure: &Failure) {
        let Some(hosted) = self.hosted.get_mut(&group).filter(|hosted| hosted.failed.is_none()) else {
            return;
        };
        hosted.failed = Some(Arc::clone(&failure.reason));
        hosted.stream.stop_changes(&mut hosted.effects, &failure.reason);
        let entry = Arc::clone(&hosted.entry);
        self.report(&entry, Trouble::Failed(failure.clone()));
        self.refuse_early(group, &ErrorCode::STREAM_OFFLINE_REASON.because(&failure.reason));
        self.touch(group);
    }

    /// The stream does not lead: whoever has asked it, or waits for it to be made, hears why.
    pub(super) fn refuse_early(&mut self, group: u64, error: &ApiError) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        for respond in hosted.take_early() {
            respond.call(&mut self.outgoing, Err(error.clone()));
        }
    }

    /// Answers for a stream that is not hosted: it did not open, or is deleted.
    pub(super) fn refuse_absent(&mut self, group: u64, respond: Respond) {
        let error = self.unopened.get(&group).cloned().unwrap_or_else(|| ErrorCode::STREAM_NOT_FOUND.into());
        respond.call(&mut self.outgoing, Err(error));
    }

    /// The log has failed, and with it every stream in files.
    pub(super) fn fail_all(&mut self, failure: &Failure) {
        self.log_failed = Some(Arc::clone(&failure.reason));
        // Every shard hears of it, and one speaks for the server.
        if self.number == 0 {
            advise::trouble(
                &self.shared,
                &mut self.outgoing,
                Report::of_log(Trouble::Failed(failure.clone())),
            );
        }
        self.next_change();
        // What is on its way never arrives: streams in memory, and requests, are not held back for it.
        self.unsynced_bytes = 0;
        let durable = self.hosted.values().filter(|hosted| hosted.durable);
        let groups: Vec<u64> = durable.map(|hosted| hosted.entry.group).collect();
        for group in groups {
            self.fail(group, failure);
        }
    }
}
