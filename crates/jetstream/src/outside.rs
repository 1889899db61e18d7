//! The driver's environment. It influences the leader's decisions, but never the result of a command.

use store::Timestamp;

use crate::limits::Limits;
use crate::version::ClusterVersion;

/// Time, interest, randomness and limits, as the driver sees them during one call.
pub trait Outside {
    /// The wall-clock time. It never runs backwards within one process.
    fn now(&self) -> Timestamp;
    /// Whether any subscription in the stream's account matches this literal subject.
    fn has_interest(&self, subject: &[u8]) -> bool;
    /// The same for another account. False if the driver does not know that account.
    fn has_interest_in(&self, _account: &str, _subject: &[u8]) -> bool {
        false
    }
    /// Whether a subscription has exactly this subject and queue group, which is empty for none. Wildcard
    /// subscriptions do not count.
    fn has_receiver(&self, subject: &[u8], group: &[u8]) -> bool;
    /// Whether a receiver of the subject has so much queued that deliveries should wait.
    fn is_congested(&self, _subject: &[u8]) -> bool {
        false
    }
    /// The active cluster version. A leader proposes no command of a later one.
    fn cluster_version(&self) -> ClusterVersion {
        self.limits().cluster_version.get()
    }
    /// The next number of a seeded generator: for names, ids and jitter.
    fn random(&mut self) -> u64;
    /// A number for a key. A driver whose `random` a client could predict must override it.
    fn secret(&mut self) -> u64 {
        self.random()
    }
    /// The active limits of server and account.
    fn limits(&self) -> &Limits;
}
