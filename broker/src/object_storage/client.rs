//! Configures the library's S3 client.

use std::time::Duration;

use config::options::Tls;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{BackoffConfig, RetryConfig};

use super::material::{Credentials, Material, OpenError};
use super::service::Connector;
use crate::transport::http_client::{HttpClient, Limits};

/// The timeout is the longest time without progress.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(30), body_bytes_max: 1 << 30 };
/// The callers retry too, with longer pauses. A request that has stalled is left to them.
const RETRIES: RetryConfig = RetryConfig {
    max_retries: 3,
    retry_timeout: Duration::from_secs(20),
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(200),
        max_backoff: Duration::from_secs(2),
        base: 3.0,
    },
};

pub(super) fn client(material: &Material) -> Result<AmazonS3, OpenError> {
    let storage = &material.storage;
    let http = match &storage.ca_file {
        Some(_) => {
            HttpClient::new(Some(&Tls { ca_file: storage.ca_file.clone(), ..Tls::default() }), LIMITS)?
        }
        None => HttpClient::with_system_roots(LIMITS),
    };
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&storage.url.bucket)
        .with_region(storage.region.as_str())
        .with_retry(RETRIES)
        .with_http_connector(Connector(http.with_environment_proxies()));
    // AWS's certificates do not cover host names with further dots.
    let is_host_name = !storage.url.bucket.contains(|own: char| "._".contains(own) || own.is_uppercase());
    builder = match &storage.endpoint {
        Some(endpoint) => builder.with_endpoint(endpoint.as_str()),
        None => builder.with_virtual_hosted_style_request(is_host_name),
    };
    // Each arm must give the builder complete credentials, or it falls back on the metadata address.
    match &material.credentials {
        Credentials::AccessKey { id, secret, session_token } => {
            builder = builder.with_access_key_id(id.expose()).with_secret_access_key(secret.expose());
            if let Some(token) = session_token {
                builder = builder.with_token(token.expose());
            }
        }
        Credentials::WebIdentity { token_file, role, token_service } => {
            builder = builder
                .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, token_file)
                .with_config(AmazonS3ConfigKey::RoleArn, role);
            if let Some(endpoint) = token_service {
                builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, endpoint.as_str());
            }
        }
    }
    builder.build().map_err(|error| OpenError::Client(error.to_string()))
}
