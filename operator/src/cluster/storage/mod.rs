//! The servers' PVCs: expansion and replacement.

pub mod expansion;
pub mod recovery;
