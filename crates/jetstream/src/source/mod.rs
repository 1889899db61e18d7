//! Mirrors and sources: a stream copies the messages of another stream, its origin.
//!
//! The stream's leader creates a push consumer on the origin, subscribes to its deliver subject, and passes each
//! message to the stream once and in order. After any loss it creates another consumer, which starts behind the
//! last accepted message. It needs evidence of the loss: a gap in the deliveries, or the response to a `probe`.
//! A timeout alone never replaces a consumer that can be reached.
//!
//! Flow control is answered only when the earlier messages are stored here. Memory is therefore bounded by the
//! origin's window, and an origin that removes acknowledged messages loses none. The answer names only messages that
//! were delivered, and a delivery counts as a repeat only if it agrees with the last `Receipt`.

mod context;
mod copied;
mod cursor;
mod delivery;
mod flow_control;
pub(crate) mod hash;
mod lineage;
mod machine;
pub(crate) mod mark;
mod message;
mod origin;
mod probe;
pub(crate) mod receipt;
mod retry;
mod rewrite;

pub(crate) use context::Context;
pub use hash::{identity, short as short_hash};
pub(crate) use lineage::Lineages;
pub use lineage::{LINEAGE_HEADER, Lineage};
pub(crate) use machine::Source;
pub use message::Sourced;
pub(crate) use message::{Kind, Outcome, Taken};
pub(crate) use origin::keeps_position;
pub use origin::{PROBE_HEADER, consumer_names, delete_subject, index_name, keep_consumer_names};
pub(crate) use receipt::Receipt;
pub use receipt::SHARED_HEADER;
