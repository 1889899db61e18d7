//! The trait of all response bodies.

use serde::Serialize;

/// Members of a response.
pub trait Body: Default + Serialize {
    /// Type of the response.
    const TYPE: &'static str;
}
