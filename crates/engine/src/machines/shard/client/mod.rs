//! What becomes of client input that a replica does not handle at once: its queue, and its refusal.

pub(super) mod direct_get;
mod pull_timer;
mod refusal;
pub(super) mod waiting;
