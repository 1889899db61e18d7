//! The error of decoding.

/// Why a value cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The input ends inside the value.
    #[error("input is truncated by at least {missing} bytes")]
    Short {
        /// A lower bound of the missing bytes.
        missing: usize,
    },
    /// A number does not fit its type.
    #[error("a number is out of range")]
    OutOfRange,
}
