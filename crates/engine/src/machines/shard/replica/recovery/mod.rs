//! What becomes of a copy that cannot continue in its group: it is saved, set aside, deleted or replaced.
//!
//! `machine` decides, with the verdicts of `storage::evidence`, and `driver` carries out its actions. Only this folder
//! changes a replica's [`Recovery`] and `StoreCondition`.

mod driver;
mod failure;
mod install;
mod machine;
mod salvage;
#[cfg(test)]
mod tests;

pub(super) use driver::Outcome;
pub(super) use machine::{AfterSave, Event, Recovery};
pub(super) use salvage::{apply_after_hole, apply_entries};
