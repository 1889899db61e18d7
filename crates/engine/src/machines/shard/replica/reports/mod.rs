//! What a replica tells clients and the meta leader about itself.

pub(super) mod durable_reports;
pub(super) mod lost_updates;
pub(super) mod status;
