//! The servers' PVCs: expansion, replacement and lost data.

pub mod conditions;
pub mod expansion;
pub mod losses;
pub mod node_loss;
pub mod recovery;

/// What a reconcile did about the PVCs.
#[derive(Default)]
pub struct Outcome {
    /// The progress of volume expansion; `None` without PVCs.
    pub growth: Option<expansion::Growth>,
    /// The progress of a PVC replacement.
    pub recovering: Option<String>,
}
