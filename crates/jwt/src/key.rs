//! Kinds of public nkeys.

/// The role of an nkey, which its first letter shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    /// `O`
    Operator,
    /// `A`
    Account,
    /// `U`
    User,
    /// `N`
    Server,
    /// `C`
    Cluster,
    /// `X`: an X25519 key for encryption.
    Curve,
}

impl KeyKind {
    /// The kind of a public key, or `None` if its length, checksum or prefix is wrong. A key that passes is
    /// 56 upper-case letters and digits.
    pub fn of(key: &str) -> Option<Self> {
        nkeys::from_public_key(key).ok()?;
        match key.as_bytes().first()? {
            b'O' => Some(Self::Operator),
            b'A' => Some(Self::Account),
            b'U' => Some(Self::User),
            b'N' => Some(Self::Server),
            b'C' => Some(Self::Cluster),
            b'X' => Some(Self::Curve),
            _ => None,
        }
    }

    /// Whether `key` is a public key of this kind.
    pub fn matches(self, key: &str) -> bool {
        Self::of(key) == Some(self)
    }

    /// The name used in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Account => "account",
            Self::User => "user",
            Self::Server => "server",
            Self::Cluster => "cluster",
            Self::Curve => "curve",
        }
    }
}
