//! The size of the cluster and the members of its meta group.

pub mod capacity;
pub mod changes;
pub mod requests;
pub mod scale;
#[cfg(test)]
mod tests;
