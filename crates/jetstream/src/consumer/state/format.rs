//! The version byte that starts each of a consumer's encodings, and the errors of reading one.

use codec::Reader;

/// An encoding, whose versions begin at 1.
#[derive(Debug, PartialEq, Eq)]
pub struct Format {
    pub(crate) name: &'static str,
    pub(crate) version_max: u8,
}

/// A consumer's command, state or handover cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum FormatError {
    /// A newer server wrote it.
    #[error("{} of version {found}, this server reads versions up to {}", format.name, format.version_max)]
    Version { format: &'static Format, found: u8 },
    /// It is truncated or malformed.
    #[error("damaged {} of {size} bytes", format.name)]
    Damaged { format: &'static Format, size: usize },
}

impl Format {
    /// The version of an encoded value, and a reader of the rest.
    pub(crate) fn open<'a>(&'static self, bytes: &'a [u8]) -> Result<(u8, Reader<'a>), FormatError> {
        match *bytes.first().ok_or_else(|| self.damaged(0))? {
            version @ 1.. if version <= self.version_max => Ok((version, Reader::new(&bytes[1..]))),
            found => Err(FormatError::Version { format: self, found }),
        }
    }

    pub(crate) fn damaged(&'static self, size: usize) -> FormatError {
        FormatError::Damaged { format: self, size }
    }
}
