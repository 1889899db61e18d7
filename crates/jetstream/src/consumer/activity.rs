//! Values that only consumer info uses: the `last_active` times, and positions beyond the last delivery.
//!
//! The leader records them as they happen, and followers derive them from the commands that they apply. They are not
//! part of the committed state: checkpoints and digests leave them out.

use api::jetstream::consumer::DeliverPolicy;
use store::Timestamp;

use super::command::Operation;
use super::state::Cause;
use super::{Consumer, Context};
use crate::ClusterVersion;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Activity {
    pub(super) delivered_at: Option<Timestamp>,
    pub(super) acked_at: Option<Timestamp>,
    /// Consumer info reports at least this as delivered, because a waiting client's search or a purge has passed it.
    pub(super) skipped: u64,
    /// Consumer info reports an ack floor of at least this, because a purge has removed the messages before.
    pub(super) purged_floor: u64,
}

impl Activity {
    /// Records a committed operation. `has_acks` is false for ack policy `none`, which logs its position like an ack.
    pub(super) fn observe(
        &mut self,
        operation: Operation,
        cause: Option<&Cause>,
        at: Timestamp,
        has_acks: bool,
    ) {
        let time = match (operation, cause) {
            (
                Operation::Delivered { .. } | Operation::Redelivered { .. } | Operation::Postponed { .. },
                _,
            ) => &mut self.delivered_at,
            (Operation::Acked { .. } | Operation::AckedUpTo { .. }, _) if has_acks => &mut self.acked_at,
            (Operation::GivenUp { .. }, Some(Cause::Terminated(_))) => &mut self.acked_at,
            (Operation::Skipped { delivered, ack_floor }, _) => {
                (self.skipped, self.purged_floor) = (delivered, ack_floor);
                return;
            }
            _ => return,
        };
        *time = Some(at);
    }
}

impl Consumer {
    /// Reports a new consumer with a start time as just before the first message of its filter, as nats-server does
    /// unless that is the stream's last message.
    pub(crate) fn skip_to_first_match(&mut self, ctx: &Context<'_>) {
        // The consumer's own search meets and reports an unreadable message.
        if self.config.deliver_policy == DeliverPolicy::ByStartTime
            && let Ok(Some(first)) = ctx.store.next(&self.settings.filter, 0)
            && (self.state.delivered.stream + 2..ctx.store.state().last_sequence).contains(&first.sequence)
        {
            self.skip_to(ctx, first.sequence - 1, 0);
        }
    }

    /// Raises the reported positions, and logs them if followers would otherwise report lower ones.
    pub(super) fn skip_to(&mut self, ctx: &Context<'_>, delivered: u64, ack_floor: u64) {
        let activity = &mut self.activity;
        let is_news = delivered > activity.skipped.max(self.state.delivered.stream)
            || ack_floor > activity.purged_floor;
        let (delivered, ack_floor) = (delivered.max(activity.skipped), ack_floor.max(activity.purged_floor));
        (activity.skipped, activity.purged_floor) = (delivered, ack_floor);
        // After a proposed filter, the operation would follow the update that voids it.
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.logged && !leader.refiltering)
            && is_news
            && ctx.facts.replicated
            && ctx.outside.cluster_version() >= ClusterVersion::V3
        {
            leader.record(Operation::Skipped { delivered, ack_floor }, ctx.now());
        }
    }
}
