//! WebSocket (RFC 6455): both sides of the HTTP upgrade, frames and close codes.

pub mod client;
pub mod close;
pub mod frame;
pub mod upgrade;
