//! The listeners' certificates and the built-in CA.

pub mod ca;
pub mod certificates;
pub mod conditions;
pub mod fallback;
pub mod peers;
