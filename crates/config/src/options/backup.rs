//! The `backup` block of `jetstream`. The `backup` command checks its flags with the same types.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::Secret;

/// S3 allows keys of 1,024 bytes, and the names below the prefix take up to 400.
const PREFIX_BYTES_MAX: usize = 512;
const BUCKET_BYTES_MAX: usize = 255;
const REGION_BYTES_MAX: usize = 64;

/// Continuous backup to object storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// The bucket, and how to reach it.
    pub storage: ObjectStorage,
    /// `key_file`: encryption keys, one per line and newest first.
    pub key_file: Option<String>,
    /// `interval` between two restore points of a changing stream.
    pub interval: Duration,
    /// `retention` of restore points.
    pub retention: Duration,
    /// `exclude`: patterns for `account/stream`.
    pub exclude: Vec<String>,
}

/// An S3 bucket with its credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectStorage {
    /// `url`.
    pub url: BucketUrl,
    /// `endpoint`; `None` is AWS.
    pub endpoint: Option<Endpoint>,
    /// `virtual_hosted`: the bucket is named in the endpoint's host instead of the path.
    pub is_virtual_hosted: bool,
    /// The encryption that uploads ask for.
    pub encryption: Option<ServerSideEncryption>,
    /// `region`.
    pub region: Region,
    /// `ca_file`; `None` is the system's CAs.
    pub ca_file: Option<String>,
    /// The credentials. There is no default, so the cloud's metadata address is never asked for any.
    pub credentials: StorageCredentials,
}

/// Encryption by the S3 server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerSideEncryption {
    /// `server_side_encryption`.
    pub method: String,
    /// `kms_key_id`.
    pub kms_key_id: Option<String>,
}

/// How requests to the bucket are signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageCredentials {
    /// A fixed key.
    AccessKey {
        /// `access_key_id`.
        id: SecretSource,
        /// `secret_access_key`.
        secret: SecretSource,
        /// `session_token`.
        session_token: Option<SecretSource>,
    },
    /// `web_identity`: temporary keys for the token and role that the environment names.
    WebIdentity,
}

/// Where a secret is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretSource {
    /// In the configuration.
    Inline(Secret),
    /// In the file with this path.
    File(String),
}

/// `s3://bucket/prefix`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketUrl {
    /// The bucket's name.
    pub bucket: String,
    /// Empty, or directories without a slash at either end.
    pub prefix: String,
}

impl FromStr for BucketUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        refuse_credentials("url", text)?;
        let invalid = |remedy: &str| Err(format!("invalid backup url {text:?}: {remedy}"));
        let Some(rest) = text.strip_prefix("s3://") else {
            return invalid("use s3://bucket/prefix, and set endpoint for a server other than AWS");
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
        let is_name = |name: &str| is_word(name, "-_.=") && name != "." && name != "..";
        if !is_word(bucket, "-_.") || !is_name(bucket) || bucket.len() > BUCKET_BYTES_MAX {
            invalid("a bucket name consists of letters, digits and -_.")
        } else if prefix.len() > PREFIX_BYTES_MAX {
            invalid(&format!("shorten the prefix to {PREFIX_BYTES_MAX} bytes"))
        } else if !prefix.is_empty() && !prefix.split('/').all(is_name) {
            invalid("each directory of the prefix consists of letters, digits and -_.=, and is not . or ..")
        } else {
            Ok(Self { bucket: bucket.into(), prefix: prefix.into() })
        }
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "s3://{}{slash}{}", self.bucket, self.prefix)
    }
}

/// The HTTP or HTTPS URL of an S3 server, without credentials or a trailing slash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint(String);

impl Endpoint {
    /// The URL of a virtual-hosted bucket. The endpoint may already be that.
    pub fn of_bucket(&self, bucket: &str) -> String {
        let start = format!("://{bucket}.");
        if self.0.contains(&start) { self.0.clone() } else { self.0.replacen("://", &start, 1) }
    }

    /// The URL.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        refuse_credentials("endpoint", text)?;
        let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or_default();
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) =
            authority.rsplit_once(':').filter(|_| !authority.ends_with(']')).unwrap_or((authority, "1"));
        let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_host = address.map_or_else(|| is_word(host, "-_."), |address| is_word(address, ":."));
        let is_port = is_word(port, "") && port.parse::<u16>().is_ok_and(|port| port > 0);
        if is_host && is_port && (path.is_empty() || is_word(path, "-_./")) {
            Ok(Self(text.trim_end_matches('/').into()))
        } else {
            Err(format!("invalid backup endpoint {text:?}: use https://host[:port] or http://host[:port]"))
        }
    }
}

/// The region that requests are signed for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Region(String);

impl Region {
    /// Its name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for Region {
    fn default() -> Self {
        Self("us-east-1".into())
    }
}

impl FromStr for Region {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if is_word(text, "-_") && text.len() <= REGION_BYTES_MAX {
            Ok(Self(text.into()))
        } else {
            Err(format!("invalid backup region {text:?}: use a name such as eu-west-1"))
        }
    }
}

/// Refuses, without showing it, a URL that has a user or a query.
fn refuse_credentials(option: &str, url: &str) -> Result<(), String> {
    if url.contains(['@', '?']) {
        return Err(format!(
            "the backup {option} must not contain credentials or a query; use access_key_id_file and \
             secret_access_key_file"
        ));
    }
    Ok(())
}

fn is_word(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|own| own.is_ascii_alphanumeric() || punctuation.contains(own))
}
