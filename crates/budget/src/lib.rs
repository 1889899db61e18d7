//! Bounds on the load that clients and retries can cause.

mod backoff;
mod counter;
mod memory;
mod queue;
mod semaphore;
mod share;

pub use backoff::Backoff;
pub use counter::{Counter, Permit};
pub use memory::{Memory, Purpose, Usage};
pub use queue::Queue;
pub use semaphore::{Holder, Lease, Semaphore};
pub use share::{Fill, allowance, fits, reserve};
