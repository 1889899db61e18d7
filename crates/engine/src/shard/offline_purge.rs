//! Purges an R1 stream whose log cannot be replayed because the disk is full.
//!
//! A normal purge would follow the entries that do not fit. Instead the stream is reopened, replays its log
//! without storing the messages, purges the rest, and takes a checkpoint that covers the whole log. Nothing is
//! lost if that fails: the old checkpoint and the log remain.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::request::Purge;
use jetstream::stream::check_purgeable;
use jetstream::{Request, Response};
use multiraft::Position;

use super::Shard;
use crate::input::Respond;

/// Purges that may wait for one stream.
const WAITING_MAX: usize = 1024;

impl Shard {
    /// Takes over a purge of an R1 stream that waits to be reopened. Returns the responder of any other request.
    pub(super) fn divert_purge(
        &mut self,
        group: u64,
        request: &Request,
        respond: Respond,
    ) -> Option<Respond> {
        let asset = self.reopens.asset(group).filter(|asset| asset.assignment.is_sole());
        let (Request::Purge(purge), Some(asset)) = (request, asset) else { return Some(respond) };
        let waiting = self.reopens.purges.get(&group).map_or(0, Vec::len);
        match check_purgeable(&asset.config).and_then(|()| check_complete(purge)) {
            Err(error) => respond(&mut *self.outgoing, Err(error)),
            Ok(()) if waiting >= WAITING_MAX => {
                respond(&mut *self.outgoing, Err(ErrorCode::STREAM_TOO_MANY_REQUESTS.into()));
            }
            Ok(()) => {
                self.reopens.purges.entry(group).or_default().push(respond);
                self.reopens.due = Some(self.now.monotonic);
            }
        }
        None
    }

    /// Applies the salvaged log up to `end` and the waiting purges. Returns false if the stream has failed again.
    pub(super) fn purge_salvage(&mut self, group: u64, end: Position) -> bool {
        let Some(replica) = self.replicas.get_mut(&group) else { return false };
        replica.stream.discard_messages();
        let mut purged = 0;
        let is_done = self.apply_salvage(group, end, |stream, outside, effects| {
            stream.purge_discarded(outside, effects).map(|count| purged = count)
        });
        if is_done {
            for respond in self.reopens.purges.remove(&group).unwrap_or_default() {
                respond(&mut *self.outgoing, Ok(Response::Purged(std::mem::take(&mut purged))));
            }
        }
        is_done
    }

    /// Answers the waiting purges with an error.
    pub(super) fn refuse_purges(&mut self, group: u64, error: &ApiError) {
        for respond in self.reopens.purges.remove(&group).unwrap_or_default() {
            respond(&mut *self.outgoing, Err(error.clone()));
        }
    }
}

fn check_complete(purge: &Purge) -> Result<(), ApiError> {
    if matches!(purge.filter.as_str(), "" | ">") && purge.seq == 0 && purge.keep == 0 {
        return Ok(());
    }
    Err(ErrorCode::STREAM_OFFLINE_REASON.because(
        "the stream is waiting for disk space or file descriptors; free some, or purge it without filter, seq \
         and keep",
    ))
}
