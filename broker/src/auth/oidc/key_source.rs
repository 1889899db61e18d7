//! Loads an issuer's keys from a file, a JWKS URL or OIDC discovery.
//!
//! All files are read again for each load, because Kubernetes replaces mounted tokens and CA bundles.

use std::io::{self, Read};
use std::time::Duration;

use config::options::{OidcIssuer, Tls};
use pki::oidc::{KeySet, KeySetError};
use serde::Deserialize;

use crate::base::text_file;
use crate::transport::http_client::{HttpClient, HttpError, Limits, redact};
use crate::transport::tls::TlsError;

/// Limit of a discovery document, key set or token file.
const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;

const LIMITS: Limits = Limits { timeout: Duration::from_secs(10), body_bytes_max: DOCUMENT_BYTES_MAX };

#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error("cannot read {option} {path:?}: {source}")]
    File { option: &'static str, path: String, source: io::Error },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("GET {url}: {source}{}", remedy(.source))]
    Http { url: String, source: HttpError },
    #[error("invalid discovery document: {0}")]
    Discovery(#[from] serde_json::Error),
    #[error("the discovery document is for issuer {0:?}: set issuer to that value, or set jwks_url")]
    OtherIssuer(String),
    #[error(
        "the discovery document is shared by all tenants: set issuer to {0:?}, with the ID of your tenant in place of {{tenantid}}"
    )]
    MultiTenant(String),
    #[error("the discovery document's jwks_uri {0:?} does not use https: set jwks_url")]
    Downgrade(String),
    #[error(transparent)]
    Keys(#[from] KeySetError),
    #[error(transparent)]
    Thread(#[from] tokio::task::JoinError),
}

fn remedy(error: &HttpError) -> &'static str {
    if matches!(error, HttpError::Status(401 | 403)) {
        ": set token_file to a token that may read it"
    } else {
        ""
    }
}

/// The options that determine which keys an issuer has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeySource {
    pub(super) issuer: String,
    jwks_url: Option<String>,
    jwks_file: Option<String>,
    ca_file: Option<String>,
    token_file: Option<String>,
}

impl KeySource {
    pub(super) fn new(options: &OidcIssuer) -> Self {
        let OidcIssuer { issuer, jwks_url, jwks_file, ca_file, token_file, .. } = options.clone();
        Self { issuer, jwks_url, jwks_file, ca_file, token_file }
    }

    pub(super) async fn load(&self) -> Result<KeySet, LoadError> {
        if let Some(path) = self.jwks_file.clone() {
            let json = tokio::task::spawn_blocking(move || read("jwks_file", &path)).await??;
            return Ok(KeySet::parse(json.as_bytes())?);
        }
        let source = self.clone();
        let endpoint = tokio::task::spawn_blocking(move || Endpoint::new(&source)).await??;
        let url = match &self.jwks_url {
            Some(url) => url.clone(),
            None => self.discover(&endpoint).await?,
        };
        Ok(KeySet::parse(endpoint.get(&url).await?.as_bytes())?)
    }

    /// OpenID Connect Discovery 1.0, section 4. The result may have another origin than the issuer: Kubernetes
    /// names the API server's own address, and expects the bearer token there too.
    async fn discover(&self, endpoint: &Endpoint) -> Result<String, LoadError> {
        #[derive(Deserialize)]
        struct Document {
            issuer: String,
            jwks_uri: String,
        }
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let document: Document = serde_json::from_str(&endpoint.get(&url).await?)?;
        if document.issuer != self.issuer {
            let named: String = document.issuer.chars().take(256).collect();
            // The `common` and `organizations` endpoints of Microsoft Entra ID.
            let is_template = named.contains("{tenantid}");
            return Err(if is_template {
                LoadError::MultiTenant(named)
            } else {
                LoadError::OtherIssuer(named)
            });
        }
        if self.issuer.starts_with("https://") && !document.jwks_uri.starts_with("https://") {
            return Err(LoadError::Downgrade(redact(&document.jwks_uri)));
        }
        Ok(document.jwks_uri)
    }
}

/// An HTTP client with the issuer's CAs and bearer token.
struct Endpoint {
    client: HttpClient,
    bearer: Option<String>,
}

impl Endpoint {
    fn new(source: &KeySource) -> Result<Self, LoadError> {
        let tls = source.ca_file.clone().map(|file| Tls { ca_file: Some(file), ..Tls::default() });
        let bearer = source.token_file.as_deref().map(|path| read("token_file", path)).transpose()?;
        Ok(Self { client: HttpClient::new(tls.as_ref(), LIMITS)?.with_environment_proxies(), bearer })
    }

    async fn get(&self, url: &str) -> Result<String, LoadError> {
        let response = self.client.get(url, self.bearer.as_deref().map(str::trim)).await;
        response
            .and_then(|response| response.ok())
            .map(|body| text_file::decode(&body))
            .map_err(|source| LoadError::Http { url: redact(url), source })
    }
}

fn read(option: &'static str, path: &str) -> Result<String, LoadError> {
    let mut bytes = Vec::new();
    let length = std::fs::File::open(path)
        .and_then(|file| file.take(DOCUMENT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    let source = match length {
        Ok(length) if length <= DOCUMENT_BYTES_MAX => return Ok(text_file::decode(&bytes)),
        Ok(_) => io::Error::other(format!("the file is larger than {DOCUMENT_BYTES_MAX} bytes")),
        Err(error) => error,
    };
    Err(LoadError::File { option, path: path.to_owned(), source })
}
