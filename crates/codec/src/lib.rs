//! Encodings that several crates share. They are stored and sent to other servers, so their bytes must not change.

pub mod base62;
mod error;
pub mod header;
mod put;
mod reader;
pub mod s2;
pub mod varint;

pub use error::ReadError;
pub use put::Put;
pub use reader::Reader;
