//! The reports and other questions that a driver asks of a stream.

use std::ops::Deref;

use api::jetstream::stream::{StreamInfo, StreamState};

use super::{Stream, read};
use crate::effect::Effects;
use crate::headroom::{self, LimitUse};
use crate::limits::Limits;
use crate::outside::Outside;

/// Read access to a stream, from [`Stream::view`].
#[derive(Debug, Clone, Copy)]
pub struct View<'a>(&'a Stream);

impl Stream {
    /// Read access to everything beyond its configuration, store, consumers and role.
    #[inline]
    pub fn view(&self) -> View<'_> {
        View(self)
    }
}

impl Deref for View<'_> {
    type Target = Stream;

    #[inline]
    fn deref(&self) -> &Stream {
        self.0
    }
}

impl View<'_> {
    /// Catalogue version of the committed configuration; zero if no command had one.
    pub fn config_version(&self) -> u64 {
        self.state.config_version
    }

    /// Bytes charged to the account: the stored bytes times the configured replicas.
    pub fn account_bytes(&self) -> u64 {
        self.state().bytes * self.state.replicas() as u64
    }

    /// The memory that a replica takes for its indexes, schedules, message ids and, in a memory stream, its messages.
    pub fn memory_bytes(&self) -> u64 {
        self.state.memory_bytes(self.state.store.overhead()) + self.state.dedupe.bytes()
    }

    /// The nearly full limits of server and account that this stream reports. Only its leader does.
    /// `quorum_full_at` must be current: an idle stream has an old value from [`Setting::QuorumFullAt`](super::Setting::QuorumFullAt).
    pub fn near_limits(&self, limits: &Limits, quorum_full_at: Option<u64>) -> Vec<LimitUse> {
        let own = self.usage.holding().filter(|_| self.leader.is_some());
        own.map(|own| headroom::near_limits(limits, own, quorum_full_at)).unwrap_or_default()
    }

    /// The stream's info. The driver adds the cluster and the alternates.
    pub fn info(&self, outside: &dyn Outside) -> StreamInfo {
        let now = self.facts().now(outside);
        match &self.leader {
            Some(leader) => leader.stream_info(&self.state, &self.health, now),
            None => read::info::stream_info(&self.state, &self.health, now),
        }
    }

    /// The state as the API reports it, without the lists of subjects and of deleted or lost messages.
    pub fn api_state(&self) -> StreamState {
        let mut state = self.committed_api_state();
        if let Some(leader) = &self.leader {
            state.first_seq = leader.first_sequence(&self.state);
        }
        state
    }

    /// Like [`Self::api_state`], but the same on all replicas.
    pub fn committed_api_state(&self) -> StreamState {
        read::info::stream_state(&self.state)
    }

    /// Digest of the configuration, store counters, consumers, message ids, schedules and source positions.
    /// Replicas with the same applied index have the same digest. The engine replaces a replica whose digest differs,
    /// so any change to what it covers, or to how that is encoded, needs a new `DIGEST_VERSION` there.
    pub fn digest(&self) -> u64 {
        self.state.digest()
    }

    /// Whether a burst has left buffers that are empty now. They spare a busy stream its allocations.
    #[inline]
    pub fn has_spare_buffers(&self, effects: &Effects) -> bool {
        effects.queue.is_empty() && effects.queue.capacity() > 0
            || self.leader.as_ref().is_some_and(|leader| leader.has_spare_buffers())
    }

    /// Whether the stream can validate another message now. If not, the driver must hold messages back, because
    /// the stream has no limit for waiting publishes.
    #[inline]
    pub fn takes_messages(&self) -> bool {
        !self.is_applying() && !self.leader.as_ref().is_some_and(|leader| leader.has_waiting_input())
    }

    /// Whether reads have used up this turn's budget.
    pub fn is_turn_spent(&self, limits: &Limits) -> bool {
        self.turn.clients >= limits.server.turn_work
    }

    /// Whether any proposal is not applied yet, or any input waits for one or for a count.
    pub fn has_in_flight(&self) -> bool {
        self.leader
            .as_ref()
            .is_some_and(|leader| leader.has_pending(&self.state) || leader.descriptions.has_single())
    }

    /// Whether a request would have to wait for pending commands.
    pub fn is_unsettled(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.has_pending_changes(&self.state))
    }

    /// Whether [`redeliver_returned`](super::recovery::redeliver_returned) has to follow the replay of the log.
    pub fn has_returned_messages(&self) -> bool {
        !self.health.returned.is_empty()
    }
}
