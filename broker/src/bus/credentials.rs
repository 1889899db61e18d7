//! Credentials that a client presented. They are kept so that a reload can check them again.

use config::Secret;
use protocol::info::ConnectOptions;

/// Credentials from CONNECT.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Presented {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
    pub(crate) token: Option<Secret>,
}

impl std::fmt::Debug for Presented {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Presented").field("user", &self.user).finish_non_exhaustive()
    }
}

impl Presented {
    /// The credentials in a CONNECT.
    pub fn from_connect(connect: &ConnectOptions) -> Self {
        let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        Self {
            user: given(&connect.user),
            password: given(&connect.pass).map(Secret::new),
            token: given(&connect.auth_token).map(Secret::new),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.user.is_none() && self.password.is_none() && self.token.is_none()
    }

    /// The user name it claims, for logs and events.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }
}
