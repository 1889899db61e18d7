//! A checked public account key.

use jwt::KeyKind;

const LENGTH: usize = 56;

/// A public account key with a valid checksum. It has only upper-case letters and digits, so it is safe in
/// file names, URLs and subjects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct AccountKey([u8; LENGTH]);

impl AccountKey {
    pub(super) fn parse(text: &str) -> Option<Self> {
        text.as_bytes().try_into().ok().filter(|_| KeyKind::Account.matches(text)).map(Self)
    }

    pub(super) fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl std::fmt::Display for AccountKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}
