//! The flags that say where the bucket is. The comments on them are their help texts.

use backup::Repository;
use clap::{ArgGroup, Args};
use config::Secret;
use config::options::{ObjectStorage, SecretSource, StorageCredentials};

use super::error::Error;
use crate::loader::Loader;

const KEY_FLAGS: [&str; 3] = ["access_key_id_file", "secret_access_key_file", "session_token_file"];

/// URLs are parsed later, because a usage error would repeat the credentials in one.
#[derive(Args)]
#[command(next_help_heading = "Bucket", group = ArgGroup::new("place").args(["config", "url"]).required(true))]
pub(super) struct Storage {
    /// Take the bucket, credentials and keys from a server's configuration
    #[arg(short, long, value_name = "FILE", conflicts_with_all = KEY_FLAGS)]
    #[arg(conflicts_with_all = ["endpoint", "virtual_hosted", "region", "ca_file", "web_identity"])]
    config: Option<String>,
    /// s3://bucket/prefix
    #[arg(long)]
    url: Option<String>,
    /// The S3 server [default: AWS]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Put the bucket's name in front of the endpoint's host
    #[arg(long)]
    virtual_hosted: bool,
    /// The bucket's region [default: us-east-1]
    #[arg(long)]
    region: Option<String>,
    /// CAs for the endpoint [default: the system's]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// File with the access key id [default: the value of AWS_ACCESS_KEY_ID]
    #[arg(long, value_name = "FILE", requires = "secret_access_key_file")]
    access_key_id_file: Option<String>,
    /// File with the secret access key [default: the value of AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE", requires = "access_key_id_file")]
    secret_access_key_file: Option<String>,
    /// File with a session token [default without key files: the value of AWS_SESSION_TOKEN]
    #[arg(long, value_name = "FILE", requires = "access_key_id_file")]
    session_token_file: Option<String>,
    /// Assume the role AWS_ROLE_ARN with the token in AWS_WEB_IDENTITY_TOKEN_FILE, or use EKS Pod Identity
    #[arg(long, conflicts_with_all = KEY_FLAGS)]
    web_identity: bool,
    /// Encryption keys, one per line
    #[arg(long, value_name = "FILE")]
    key_file: Option<String>,
}

impl Storage {
    /// Reads the files and creates the client.
    pub(super) fn open(&self, loader: &dyn Loader) -> Result<Repository, Error> {
        let env = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let described = match &self.config {
            Some(path) => configured(loader, path),
            None => self.flags(env).map(|storage| (storage, None)),
        };
        let (storage, key_file) = described.map_err(Error::Failed)?;
        loader.repository(&storage, self.key_file.as_deref().or(key_file.as_deref())).map_err(Error::Failed)
    }

    fn flags(&self, env: impl Fn(&str) -> Option<String>) -> Result<ObjectStorage, String> {
        let url = self.url.as_deref().unwrap_or_default().parse()?;
        let endpoint = self.endpoint.as_deref().map(str::parse).transpose()?;
        let region = self.region.as_deref().map(str::parse).transpose()?.unwrap_or_default();
        let sources = match self.access_key_id_file {
            Some(_) => [&self.access_key_id_file, &self.secret_access_key_file, &self.session_token_file]
                .map(|path| path.clone().map(SecretSource::File)),
            None => ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]
                .map(|name| env(name).map(|value| SecretSource::Inline(Secret::new(value)))),
        };
        let credentials = match sources {
            _ if self.web_identity => StorageCredentials::WebIdentity,
            [Some(id), Some(secret), session_token] => {
                StorageCredentials::AccessKey { id, secret, session_token }
            }
            _ => {
                return Err(
                    "the bucket needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use \
                            --access-key-id-file and --secret-access-key-file, or --web-identity"
                        .to_owned(),
                );
            }
        };
        Ok(ObjectStorage {
            url,
            endpoint,
            is_virtual_hosted: self.virtual_hosted,
            encryption: None,
            region,
            ca_file: self.ca_file.clone(),
            credentials,
        })
    }
}

/// The bucket and the key file in a server's configuration.
fn configured(loader: &dyn Loader, path: &str) -> Result<(ObjectStorage, Option<String>), String> {
    let backup =
        loader.server_options(path)?.jetstream.backup.map(|backup| (backup.storage, backup.key_file));
    backup.ok_or_else(|| format!("{path} has no backup block in its jetstream block; add one, or use --url"))
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches as _};

    use super::*;

    /// No client is built, so nothing can be sent.
    fn credentials(flags: &str, variables: &[&str]) -> Result<StorageCredentials, String> {
        let matches = Storage::augment_args(Command::new("test").no_binary_name(true))
            .get_matches_from(flags.split(' '));
        let env = |name: &str| variables.contains(&name).then(|| "value".to_owned());
        Storage::from_arg_matches(&matches).unwrap().flags(env).map(|storage| storage.credentials)
    }

    #[test]
    fn there_are_no_implicit_credentials() {
        for variables in [&[][..], &["AWS_ACCESS_KEY_ID"], &["AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]] {
            assert!(credentials("--url s3://b", variables).unwrap_err().contains("needs credentials"));
        }
    }

    #[test]
    fn key_files_are_not_mixed_with_the_environment() {
        let flags = "--url s3://b --access-key-id-file i --secret-access-key-file s";
        let [id, secret] = ["i", "s"].map(|path| SecretSource::File(path.to_owned()));
        let expected = StorageCredentials::AccessKey { id, secret, session_token: None };
        assert_eq!(credentials(flags, &["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN"]), Ok(expected));
    }
}
