//! Bounds on the load that clients and retries can cause.

mod backoff;

pub use backoff::Backoff;
