//! The parts of an HTTP URL that a request needs.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use url::{Position, Url};

use super::HttpError;

/// A parsed `http` or `https` URL. Not `Debug`, because it may hold a password.
pub(super) struct Target(Url);

impl Target {
    pub(super) fn parse(url: &str) -> Result<Self, HttpError> {
        Self::new(Url::parse(url))
    }

    /// Resolves the `Location` of a redirect. The credentials of this URL are not inherited.
    pub(super) fn join(&self, location: &str) -> Result<Self, HttpError> {
        Self::new(Self::parse(&self.absolute())?.0.join(location))
    }

    fn new(url: Result<Url, url::ParseError>) -> Result<Self, HttpError> {
        url.ok().filter(|url| matches!(url.scheme(), "http" | "https")).map(Self).ok_or(HttpError::Url)
    }

    pub(super) fn is_https(&self) -> bool {
        self.0.scheme() == "https"
    }

    /// Lower case, and without the brackets of an IPv6 address.
    pub(super) fn host(&self) -> &str {
        self.0.host_str().unwrap_or_default().trim_matches(['[', ']'])
    }

    pub(super) fn port(&self) -> u16 {
        self.0.port_or_known_default().unwrap_or_default()
    }

    /// The value of the `Host` header.
    pub(super) fn authority(&self) -> &str {
        &self.0[Position::BeforeHost..Position::AfterPort]
    }

    /// Path and query.
    pub(super) fn path(&self) -> &str {
        &self.0[Position::BeforePath..Position::AfterQuery]
    }

    /// The URL without credentials and fragment, as a proxy is asked for it.
    pub(super) fn absolute(&self) -> String {
        format!("{}://{}{}", self.0.scheme(), self.authority(), self.path())
    }

    pub(super) fn has_origin_of(&self, other: &Self) -> bool {
        self.0.origin() == other.0.origin()
    }

    /// The user and password in the URL.
    pub(super) fn credentials(&self) -> Option<(String, String)> {
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (user, password) = (self.0.username(), self.0.password());
        (!user.is_empty() || password.is_some()).then(|| (decode(user), decode(password.unwrap_or_default())))
    }

    /// The same as the value of an `Authorization` or `Proxy-Authorization` header.
    pub(super) fn basic_auth(&self) -> Option<String> {
        let (user, password) = self.credentials()?;
        Some(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    }
}

/// The URL without user, password and query, for logs.
pub fn redact(url: &str) -> String {
    match Target::parse(url) {
        Ok(target) => format!("{}://{}{}", target.0.scheme(), target.authority(), target.0.path()),
        Err(_) => "(invalid URL)".to_owned(),
    }
}
