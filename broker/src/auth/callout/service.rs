//! The settings of a callout service, from the configuration or from an account JWT.

use config::options::AuthCallout;
use jwt::UserClaims;

use crate::auth::operator::Login;

/// The origin of a callout's settings.
#[derive(Debug, Clone, Copy)]
pub(super) enum Service<'a> {
    /// `authorization.auth_callout`.
    Configured(&'a AuthCallout),
    /// The account of the user JWT that the client presented.
    Account(&'a Login<'a>),
}

impl<'a> Service<'a> {
    /// The subject of a request.
    pub(super) fn key(self) -> &'a str {
        match self {
            Self::Configured(callout) => &callout.issuer,
            Self::Account(login) => &login.account.claims.subject,
        }
    }

    pub(super) fn xkey(self) -> Option<&'a str> {
        match self {
            Self::Configured(callout) => callout.xkey.as_deref(),
            Self::Account(login) => {
                Some(login.account.claims.nats.authorization.xkey.as_str()).filter(|key| !key.is_empty())
            }
        }
    }

    /// The user JWT that the client presented.
    pub(super) fn user(self) -> Option<&'a UserClaims> {
        match self {
            Self::Configured(_) => None,
            Self::Account(login) => Some(&login.claims),
        }
    }
}
