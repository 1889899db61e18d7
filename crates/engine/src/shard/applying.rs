//! Gives each stream with a long removal one step per turn.
//!
//! Raft and `Replica::applied` count such an entry as applied already. Checkpoints, digests, backups and a new
//! leader wait until the stream has caught up; anything that cannot wait finishes the entry first.

use jetstream::Stream;

use super::Shard;

impl Shard {
    pub(super) fn continue_applying(&mut self) {
        for group in std::mem::take(&mut self.applying) {
            self.drive(group, Stream::continue_apply);
            let Some(replica) = self.replicas.get_mut(&group) else { continue };
            if replica.stream.is_applying() {
                continue;
            }
            if self.shared.config.clustered && replica.role.is_leader() {
                self.maintenance.usage_changed(group);
            }
            if std::mem::take(&mut replica.awaits_checkpoint) {
                self.begin_checkpoint(group);
            }
        }
    }

    pub(super) fn finish_applying(&mut self, group: u64) {
        if self.replicas.get(&group).is_some_and(|replica| replica.stream.is_applying()) {
            self.drive(group, Stream::finish_apply);
        }
    }
}
