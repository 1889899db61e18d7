//! Accounts, interest, permissions, delivery plans and the session machines of the broker.
//!
//! **Invariants.** Nothing here opens a socket, reads a clock or waits: the time and the seed of every random choice come in as
//! arguments. What a message needs on its way (interest, plan, pick of a queue member) is decided here; who writes bytes to whom
//! is the shell's business, seen here only as the type parameter `S`, a cheap handle of a connection.

pub mod account;
pub mod deliver;
pub mod domain;
mod leaf_origin;
pub mod leaf_permission;
mod patterns;
pub mod permission;
mod plan;
pub mod random;
pub mod rate_limit;
pub mod reach;
pub mod session;
mod subscription;
pub mod trace;

pub use account::interest::Interest;
pub use account::{Account, imports, interest};
pub use permission::Permissions;
pub use subscription::Subscription;
