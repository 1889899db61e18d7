//! Byte transport: listeners, sockets, TLS, and read and write buffers.

pub mod address;
pub mod buffer;
pub mod chunks;
pub mod compression;
pub mod flush;
mod held;
pub mod http_client;
pub mod input;
pub mod login_budget;
pub mod ocsp;
pub mod outbound;
mod output;
pub mod proxy;
pub mod read_budget;
mod s2;
pub mod stream;
pub mod tls;
pub mod tunnel;
pub mod websocket;

/// Whether a connection stays open after an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// Keep reading.
    Continue,
    /// Close. The reason is already recorded.
    Close,
}
