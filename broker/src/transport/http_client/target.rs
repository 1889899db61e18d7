//! The parts of an HTTP URL that a request needs.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use percent_encoding::percent_decode_str;

use super::HttpError;

/// A parsed `http` or `https` URL. Not `Debug`, because it may hold a password.
pub(super) struct Target {
    pub(super) is_https: bool,
    /// Lower case, and without the brackets of an IPv6 address.
    pub(super) host: String,
    pub(super) port: u16,
    /// Host and port as written, for the `Host` header.
    pub(super) authority: String,
    /// Path and query.
    pub(super) path: String,
    user_info: Option<String>,
}

impl Target {
    pub(super) fn parse(url: &str) -> Result<Self, HttpError> {
        let uri: Uri = url.parse().map_err(|_| HttpError::Url)?;
        let (is_https, default_port) = match uri.scheme_str() {
            Some("http") => (false, 80),
            Some("https") => (true, 443),
            _ => return Err(HttpError::Url),
        };
        let full = uri.authority().filter(|authority| !authority.host().is_empty()).ok_or(HttpError::Url)?;
        let (user_info, authority) = match full.as_str().rsplit_once('@') {
            Some((user_info, authority)) => (Some(user_info.to_owned()), authority),
            None => (None, full.as_str()),
        };
        // `Uri` reports an invalid port as no port.
        let port = match authority.strip_prefix(full.host()) {
            Some("" | ":") => default_port,
            _ => full.port_u16().ok_or(HttpError::Url)?,
        };
        Ok(Self {
            is_https,
            host: full.host().trim_matches(['[', ']']).to_ascii_lowercase(),
            port,
            authority: authority.to_owned(),
            path: uri
                .query()
                .map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path())),
            user_info,
        })
    }

    /// Resolves the `Location` of a redirect. Dot segments are left to the server.
    pub(super) fn join(&self, location: &str) -> Result<Self, HttpError> {
        let (scheme, authority, path) = (self.scheme(), &self.authority, self.path_without_query());
        let is_absolute = location.split(['/', '?', '#']).next().is_some_and(|first| first.contains(':'));
        Self::parse(&match location.as_bytes() {
            _ if is_absolute => location.to_owned(),
            [b'/', b'/', ..] => format!("{scheme}:{location}"),
            [b'/', ..] => format!("{scheme}://{authority}{location}"),
            [b'?', ..] => format!("{scheme}://{authority}{path}{location}"),
            _ => {
                let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
                format!("{scheme}://{authority}{directory}/{location}")
            }
        })
    }

    pub(super) fn has_origin_of(&self, other: &Self) -> bool {
        (self.is_https, &self.host, self.port) == (other.is_https, &other.host, other.port)
    }

    /// The `Authorization` header for a user and password in the URL.
    pub(super) fn basic_auth(&self) -> Option<String> {
        let user_info = self.user_info.as_deref()?;
        let mut credentials: Vec<u8> = percent_decode_str(user_info).collect();
        if !user_info.contains(':') {
            credentials.push(b':');
        }
        Some(format!("Basic {}", STANDARD.encode(credentials)))
    }

    fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }

    fn path_without_query(&self) -> &str {
        self.path.split_once('?').map_or(&self.path, |(path, _)| path)
    }
}

/// The URL without user, password and query, for logs.
pub fn redact(url: &str) -> String {
    match Target::parse(url) {
        Ok(target) => format!("{}://{}{}", target.scheme(), target.authority, target.path_without_query()),
        Err(_) => "(invalid URL)".to_owned(),
    }
}
