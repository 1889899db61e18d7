//! Bounds on the load that clients and retries can cause.

mod backoff;
mod memory;
mod semaphore;
mod share;

pub use backoff::Backoff;
pub use memory::{Memory, Permit, Purpose, Usage};
pub use semaphore::{Holder, Lease, Semaphore};
pub use share::{fits, reserve};
