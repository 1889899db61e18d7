//! What becomes of a copy that cannot continue in its group.

pub(super) mod condition;
mod failure;
mod install;
pub(super) mod salvage;
