//! Timeouts that depend on another server. Each is the configured one, or longer if its link or disk is slow.
//!
//! Round trips include the wait behind replication data. An unanswered probe counts with its age so far, as
//! long as other traffic arrives from the peer. Once a leader's server is offline, elections are 2.5 round
//! trips apart. From its second failed election on, a replica doubles its timeout, up to eight times the
//! normal value.

use std::time::Duration;

use multiraft::NodeId;

use crate::base::clock::TICK;
use crate::base::settings::ELECTION_TIMEOUT_DEFAULT;
use crate::runtime::transport::Transport;

/// Round trips in an election timeout. A delay is measured up to 600 ms after it begins, and the timeout has to
/// grow fast enough to stay ahead of a heartbeat that is stuck since then.
const ELECTION_ROUND_TRIPS: u32 = 8;
/// Round trips of silence after which a server is offline.
const SILENCE_ROUND_TRIPS: u32 = 4;
/// Syncs in an election: the candidate's vote, the other votes, and the first entry.
const ELECTION_SYNCS: u32 = 3;
/// Measurements do not raise a timeout beyond this.
const MEASURED_MAX: Duration = Duration::from_secs(30);

/// A duration in ticks, rounded down.
pub(crate) fn ticks(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis() / TICK.as_millis()).unwrap_or(u32::MAX)
}

impl Transport {
    /// The shortest election timeout of the groups that depend on a server.
    pub(crate) fn election_timeout(&self, node: NodeId) -> Duration {
        let delay = self.links.get(node).map_or(Duration::ZERO, |link| link.delay());
        (delay * ELECTION_ROUND_TRIPS).min(MEASURED_MAX).max(self.settings.load().election_timeout)
    }

    /// The time that a server's disk adds to an election.
    pub(crate) fn election_sync_time(&self, node: NodeId) -> Duration {
        let micros = self.cluster.load().servers.get(&node).map_or(0, |server| server.disk.sync_micros);
        (Duration::from_micros(micros) * ELECTION_SYNCS).min(MEASURED_MAX)
    }

    /// The time without a frame after which a server is offline.
    pub(crate) fn silence_timeout(&self, node: NodeId) -> Duration {
        let round_trip = self.links.get(node).map_or(Duration::ZERO, |link| link.round_trip());
        (round_trip * SILENCE_ROUND_TRIPS)
            .min(MEASURED_MAX)
            .max(self.settings.load().election_timeout * 3 / 2)
    }

    /// The longest recent round trip to a server that is online.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        let (view, links) = (self.cluster.load(), self.links.all());
        let online = links.values().filter(|link| view.is_online(link.node));
        online.map(|link| link.round_trip()).max().unwrap_or_default()
    }

    /// Lengthens a wait that suits the default election timeout, in proportion to the longest current one.
    pub(crate) fn stretch(&self, wait: Duration) -> Duration {
        let view = self.cluster.load();
        let online = view.servers.keys().filter(|node| view.is_online(**node));
        let longest = online
            .map(|node| self.election_timeout(*node) + self.election_sync_time(*node))
            .max()
            .unwrap_or(ELECTION_TIMEOUT_DEFAULT);
        wait * ticks(longest) / ticks(ELECTION_TIMEOUT_DEFAULT)
    }
}
