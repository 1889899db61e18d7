//! The server side of WebSocket (RFC 6455): the HTTP upgrade, frames and close codes.

pub mod close;
pub mod frame;
pub mod upgrade;
