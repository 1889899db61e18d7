//! Byte transport: listeners, sockets, TLS, and read and write buffers.

pub mod address;
pub mod buffer;
pub mod chunks;
pub mod flush;
pub mod http_client;
pub mod outbound;
pub mod read_budget;
pub mod stream;
pub mod tls;

/// Whether a connection stays open after an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// Keep reading.
    Continue,
    /// Close. The reason is already recorded.
    Close,
}
