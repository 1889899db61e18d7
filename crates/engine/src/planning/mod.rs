//! Decisions about streams that need no I/O: validation, placement, leadership, rebalancing and lost quorums.

pub(crate) mod dead_letter_cycles;
pub(crate) mod leadership;
pub(crate) mod location;
pub(crate) mod placement;
pub(crate) mod quorum;
pub(crate) mod rebalancing;
pub(crate) mod validate;
