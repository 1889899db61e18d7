//! The lifecycle state of the server.

use std::sync::atomic::{AtomicU8, Ordering};

/// Lifecycle state of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Life {
    /// Not all listeners are open yet.
    Starting = 0,
    /// Serving.
    Running = 1,
    /// Taking no new clients and sending the old ones away.
    LameDuck = 2,
    /// Closing everything.
    Stopping = 3,
}

/// The current state. It only moves forward.
#[derive(Debug, Default)]
pub struct Lifecycle(AtomicU8);

impl Lifecycle {
    /// The current state.
    pub fn get(&self) -> Life {
        match self.0.load(Ordering::Acquire) {
            0 => Life::Starting,
            1 => Life::Running,
            2 => Life::LameDuck,
            _ => Life::Stopping,
        }
    }

    /// Moves on in its life; false if it was there or further already.
    pub fn advance(&self, to: Life) -> bool {
        self.0.fetch_max(to as u8, Ordering::AcqRel) < to as u8
    }
}
