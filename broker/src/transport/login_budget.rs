//! One budget for the memory that connections hold before they have logged in: TLS handshakes, WebSocket upgrade
//! requests, and the handshakes of routes, gateways and leafnodes.
//!
//! The first bytes of each connection are free, so ordinary logins succeed while the budget is used up.

use std::io;
use std::sync::LazyLock;

use budget::{Counter, Permit};

use crate::base::memory_limit;

/// Bytes per connection that are not counted.
const FREE_BYTES: usize = 8 * 1024;
/// The budget is one part in this many of the memory limit, and at most `BUDGET_MAX`.
const MEMORY_PART: u64 = 16;
const BUDGET_MAX: u64 = 64 << 20;

/// The budget belongs to the process, like the memory limit.
pub static USED: LazyLock<Counter> = LazyLock::new(Counter::default);

/// The budget has no room.
#[derive(Debug, thiserror::Error)]
#[error("connections that have not logged in hold more than {} bytes", budget())]
pub struct Exhausted;

impl From<Exhausted> for io::Error {
    fn from(error: Exhausted) -> Self {
        Self::new(io::ErrorKind::OutOfMemory, error)
    }
}

/// One connection's part of the budget. Dropping it returns that part.
#[derive(Debug, Default)]
pub struct Charge {
    held: usize,
    /// The part of `held` that is not free.
    permit: Option<Permit<1>>,
}

impl Charge {
    /// Records that the connection holds `bytes` more. After an error, it must be closed.
    pub fn add(&mut self, bytes: usize) -> Result<(), Exhausted> {
        self.raise_to(self.held.saturating_add(bytes))
    }

    /// Records that the connection holds `bytes` in all. After an error, it must be closed.
    pub fn raise_to(&mut self, bytes: usize) -> Result<(), Exhausted> {
        if bytes > self.held.max(FREE_BYTES) {
            self.permit = None;
            self.permit = Some(USED.try_take((bytes - FREE_BYTES) as u64, budget()).ok_or(Exhausted)?);
        }
        self.held = self.held.max(bytes);
        Ok(())
    }
}

fn budget() -> u64 {
    memory_limit::detect().map_or(BUDGET_MAX, |memory| BUDGET_MAX.min(memory / MEMORY_PART))
}
