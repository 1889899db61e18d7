//! Encodings that several crates share. They are stored and sent to other servers, so their bytes must not change.

pub mod s2;
