//! Configures the library's S3 client.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use config::options::{ObjectStorage, ServerSideEncryption, Tls};
use hyper::header::{HeaderName, HeaderValue};
use md5::{Digest as _, Md5};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{BackoffConfig, ClientOptions, ObjectStoreExt as _, RetryConfig};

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

/// The connections, credentials and options with which requests are made.
pub struct Client {
    pub(super) s3: AmazonS3,
    /// Builds clients that share the connections and the credentials of `s3`.
    builder: AmazonS3Builder,
}

impl Client {
    /// It makes no request. Blocks.
    pub fn new(material: &Material) -> Result<Self, OpenError> {
        let builder = with_credentials(builder(&material.storage)?, &material.credentials);
        let s3 = builder.clone().build()?;
        Ok(Self { builder: builder.with_credentials(Arc::clone(s3.credentials())), s3 })
    }

    /// Stores an object with the `Content-MD5` that Object Lock requires.
    pub(super) async fn put(&self, path: &Path, body: Bytes) -> object_store::Result<()> {
        let digest = HeaderValue::try_from(STANDARD.encode(Md5::digest(&body)));
        let headers = digest.into_iter().map(|digest| (HeaderName::from_static("content-md5"), digest));
        // The library has no headers per request, and this one must be signed.
        let options = ClientOptions::new().with_default_headers(headers.collect());
        let s3 = self.builder.clone().with_client_options(options).build()?;
        s3.put(path, body.into()).await.map(drop)
    }
}

/// The library's `Debug` shows the access key id.
impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl From<object_store::Error> for OpenError {
    fn from(error: object_store::Error) -> Self {
        Self::Client(error.to_string())
    }
}

fn builder(storage: &ObjectStorage) -> Result<AmazonS3Builder, OpenError> {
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
        .with_http_connector(Connector::new(http.with_environment_proxies()));
    if let Some(ServerSideEncryption { method, kms_key_id }) = &storage.encryption {
        builder = builder.with_config("aws_server_side_encryption".parse()?, method);
        if let Some(id) = kms_key_id {
            builder = builder.with_config("aws_sse_kms_key_id".parse()?, id);
        }
    }
    // AWS's certificates do not cover host names with further dots.
    let is_host_name = !storage.url.bucket.contains(|own: char| "._".contains(own) || own.is_uppercase());
    Ok(match &storage.endpoint {
        Some(endpoint) if storage.is_virtual_hosted => builder
            .with_endpoint(endpoint.of_bucket(&storage.url.bucket))
            .with_virtual_hosted_style_request(true),
        Some(endpoint) => builder.with_endpoint(endpoint.as_str()),
        None => builder.with_virtual_hosted_style_request(is_host_name),
    })
}

/// Each arm must give the builder complete credentials, or it falls back on the metadata address.
fn with_credentials(mut builder: AmazonS3Builder, credentials: &Credentials) -> AmazonS3Builder {
    match credentials {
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
        Credentials::PodIdentity { token_file, agent } => {
            builder = builder
                .with_config(AmazonS3ConfigKey::ContainerAuthorizationTokenFile, token_file)
                .with_config(AmazonS3ConfigKey::ContainerCredentialsFullUri, agent.as_str());
        }
    }
    builder
}
