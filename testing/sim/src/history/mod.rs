//! What the clients asked for and were told, and the checks that follow from it.
//!
//! Requests overlap, and one without a positive answer may take effect at any time until the next audit. Where a
//! limit may have removed a message, the history asks only whether that was possible. It shares no logic with the
//! state machines that it checks.

mod audit;
mod consumer;
mod default_restore;
mod digests;
mod key_rules;
mod neighbour;
mod ordering;
mod register;
mod removal;
mod restore_points;
mod stream;
mod tenants;

pub(crate) use consumer::{ConsumerHistory, ConsumerKind, Existence};
pub(crate) use digests::Digests;
pub(crate) use key_rules::{KeyRule, Options, Rate};
pub(crate) use neighbour::Neighbour;
pub(crate) use ordering::{KEY_HEADER, KeyOrder};
pub(crate) use restore_points::{Promise, RestorePoints};
pub(crate) use stream::{
    Batch, FIRED, Published, Purge, STAMP, StreamHistory, check_stamp, operation_of, stamp_of,
};
pub(crate) use tenants::{BACKOFF, Call, Tenants};
