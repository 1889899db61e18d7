//! The interfaces through which `transport::ocsp` takes part in handshakes.

use std::fmt::Debug;
use std::pin::Pin;

use super::{Session, TlsError};

/// Supplies the OCSP staple of one certificate.
pub trait StapleSource: Debug + Send + Sync {
    /// The DER response. `None` if there is none or it has expired.
    fn current(&self) -> Option<Vec<u8>>;

    /// Whether a handshake fails without a staple.
    fn is_required(&self) -> bool;
}

/// A running [`PeerCheck`].
pub type Checking<'a> = Pin<Box<dyn Future<Output = Result<(), TlsError>> + Send + 'a>>;

/// Decides on a peer whose certificate is verified. It must limit its own duration.
pub trait PeerCheck: Debug + Send + Sync {
    /// An error closes the connection.
    fn check<'a>(&'a self, session: &'a Session) -> Checking<'a>;
}
