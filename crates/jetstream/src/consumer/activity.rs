//! The times of a consumer's last delivery and acknowledgement, which consumer info reports as `last_active`.
//!
//! The leader records them as they happen, and followers derive them from the commands that they apply. They are not
//! part of the committed state: checkpoints and digests leave them out.

use store::Timestamp;

use super::command::Operation;
use super::state::Cause;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Activity {
    pub(super) delivered_at: Option<Timestamp>,
    pub(super) acked_at: Option<Timestamp>,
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
            _ => return,
        };
        *time = Some(at);
    }
}
