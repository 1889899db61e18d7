//! Reads the credentials and keys that a backup's options refer to. Errors name files, never their content.

use std::io::{self, Read as _};
use std::sync::Arc;

use backup::Keys;
use config::Secret;
use config::options::{Endpoint, ObjectStorage, SecretSource, StorageCredentials};
use store::crypt::Entropy;

use crate::base::entropy::SystemEntropy;
use crate::base::text_file;
use crate::transport::tls::TlsError;

const FILE_BYTES_MAX: u64 = 1 << 20;
const TOKEN_FILE_VARIABLE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const ROLE_VARIABLE: &str = "AWS_ROLE_ARN";
const TOKEN_SERVICE_VARIABLE: &str = "AWS_ENDPOINT_URL_STS";
const AGENT_VARIABLE: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const AGENT_TOKEN_FILE_VARIABLE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";

/// Why a bucket cannot be used. No request has been made.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file cannot be read.
    #[error("cannot read the backup's {option} file {path:?}: {source}")]
    Read {
        /// What it should hold.
        option: &'static str,
        /// Its path.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// A value is unusable. The text includes the remedy.
    #[error("{0}")]
    Invalid(String),
    /// The CAs do not load.
    #[error("backup: {0}")]
    Tls(#[from] TlsError),
    /// The client or its thread cannot be created.
    #[error("cannot start the backup's S3 client: {0}")]
    Client(String),
}

/// The options of a bucket, with the content of their files.
#[derive(Debug)]
pub struct Material {
    pub(super) storage: ObjectStorage,
    pub(super) credentials: Credentials,
    keys: Vec<Secret>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Credentials {
    AccessKey {
        id: Secret,
        secret: Secret,
        session_token: Option<Secret>,
    },
    /// The client reads the token whenever it renews its keys.
    WebIdentity {
        token_file: String,
        role: String,
        token_service: Option<Endpoint>,
    },
    /// EKS Pod Identity, whose agent exchanges the token for keys.
    PodIdentity {
        token_file: String,
        agent: Endpoint,
    },
}

impl Material {
    /// Reads the files. `env` looks up an environment variable. Blocks.
    pub fn read(
        storage: &ObjectStorage,
        key_file: Option<&str>,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, OpenError> {
        let credentials = match &storage.credentials {
            StorageCredentials::AccessKey { id, secret, session_token } => Credentials::AccessKey {
                id: credential("access_key_id", id)?,
                secret: credential("secret_access_key", secret)?,
                session_token: session_token
                    .as_ref()
                    .map(|own| credential("session_token", own))
                    .transpose()?,
            },
            StorageCredentials::WebIdentity => web_identity(|name| env(name).filter(|own| !own.is_empty()))?,
        };
        let keys = key_file.map(|path| read("key", path)).transpose()?.unwrap_or_default();
        if keys.lines().next().map(str::trim) == Some(Keys::NONE) {
            let (path, word) = (key_file.unwrap_or_default(), Keys::NONE);
            return Err(OpenError::Invalid(format!(
                "the backup's key file {path:?} begins with {word:?}; put a secret key on its first line"
            )));
        }
        Ok(Self {
            storage: storage.clone(),
            credentials,
            keys: keys.lines().map(str::trim).filter(|key| !key.is_empty()).map(Secret::new).collect(),
        })
    }

    /// The encryption keys.
    pub fn keys(&self) -> Arc<Keys> {
        let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
        Arc::new(Keys::new(self.keys.iter().map(|key| key.expose().as_bytes()), &entropy))
    }
}

fn read(option: &'static str, path: &str) -> Result<String, OpenError> {
    let mut bytes = Vec::new();
    let result =
        std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    result.map_err(|source| OpenError::Read { option, path: path.to_owned(), source })?;
    let text = text_file::decode(&bytes);
    let problem = match text.trim() {
        "" => "is empty",
        _ if bytes.len() as u64 > FILE_BYTES_MAX => "is larger than 1 MiB",
        text => return Ok(text.to_owned()),
    };
    Err(OpenError::Invalid(format!(
        "the backup's {option} file {path:?} {problem}; write the {option} into it"
    )))
}

fn credential(option: &'static str, source: &SecretSource) -> Result<Secret, OpenError> {
    let (text, place) = match source {
        SecretSource::Inline(secret) => (secret.expose().trim().to_owned(), String::new()),
        SecretSource::File(path) => (read(option, path)?, format!(" in {path:?}")),
    };
    // The id and the token become HTTP headers. The secret is only hashed.
    let is_allowed =
        |own: char| own.is_ascii_graphic() || (option == "secret_access_key" && !own.is_control());
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err(OpenError::Invalid(format!(
            "the backup's {option}{place} is not one line of printable characters; give only the value"
        )));
    }
    Ok(Secret::new(text))
}

fn web_identity(env: impl Fn(&str) -> Option<String>) -> Result<Credentials, OpenError> {
    let required = |name: &str| {
        env(name).ok_or_else(|| {
            OpenError::Invalid(format!(
                "the backup's web_identity needs the environment variable {name}; set it, or use an access key"
            ))
        })
    };
    let url = |name: &str| {
        let parsed = env(name).map(|url| url.parse::<Endpoint>()).transpose();
        parsed.map_err(|problem| OpenError::Invalid(format!("{name}: {problem}")))
    };
    if env(TOKEN_FILE_VARIABLE).is_none()
        && let Some(agent) = url(AGENT_VARIABLE)?
    {
        let token_file = required(AGENT_TOKEN_FILE_VARIABLE)?;
        read("pod identity token", &token_file)?;
        return Ok(Credentials::PodIdentity { token_file, agent });
    }
    let (token_file, role) = (required(TOKEN_FILE_VARIABLE)?, required(ROLE_VARIABLE)?);
    read("web identity token", &token_file)?;
    Ok(Credentials::WebIdentity { token_file, role, token_service: url(TOKEN_SERVICE_VARIABLE)? })
}

#[cfg(test)]
mod tests {
    use config::options::Region;

    use super::*;

    fn storage(credentials: StorageCredentials) -> ObjectStorage {
        let url = "s3://bucket".parse().unwrap();
        ObjectStorage {
            url,
            endpoint: None,
            region: Region::default(),
            ca_file: None,
            is_virtual_hosted: false,
            encryption: None,
            credentials,
        }
    }

    /// Reads files with these contents. No client is built, so nothing can be sent.
    fn from_files(id: &[u8], secret: &[u8], keys: &[u8]) -> Result<(Credentials, Vec<Secret>), String> {
        let dir = tempfile::tempdir().unwrap();
        let [id, secret, keys] = [("id", id), ("secret", secret), ("keys", keys)].map(|(name, content)| {
            std::fs::write(dir.path().join(name), content).unwrap();
            dir.path().join(name).display().to_string()
        });
        let (id, secret) = (SecretSource::File(id), SecretSource::File(secret));
        let storage = storage(StorageCredentials::AccessKey { id, secret, session_token: None });
        let material = Material::read(&storage, Some(&keys), |_| None).map_err(|error| error.to_string())?;
        assert!(!format!("{material:?}").contains("hunter2"));
        Ok((material.credentials, material.keys))
    }

    #[test]
    fn files_are_read_as_windows_saves_them() {
        let plain = from_files(b"id", b"hunter2", b"new\nhunter2").unwrap();
        assert_eq!(plain.1, ["new", "hunter2"].map(Secret::new));
        let utf16: Vec<u8> = "\u{feff}hunter2\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(
            from_files(b"\xef\xbb\xbfid\r\n", &utf16, b"\xef\xbb\xbfnew\r\n\r\nhunter2\r\n"),
            Ok(plain)
        );
    }

    #[test]
    fn empty_and_malformed_files_are_refused_without_their_content() {
        for (result, expected) in [
            (from_files(b"", b"s", b"k"), "write the access_key_id into it"),
            (from_files(b"i", b"\xef\xbb\xbf\r\n", b"k"), "write the secret_access_key into it"),
            (from_files(b"i", b"s", b"\n \n"), "is empty; write the key into it"),
            (from_files(b"i", b"s", &[b'k'; 2 << 20]), "is larger than 1 MiB"),
            (from_files(b"id = hunter2", b"s", b"k"), "give only the value"),
            (from_files(b"i", b"[default]\nhunter2", b"k"), "give only the value"),
        ] {
            let error = result.unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn web_identity_needs_both_variables_and_a_token() {
        let token = tempfile::NamedTempFile::new().unwrap();
        let read = |unset: &str, value: Option<&str>| {
            let env = |name: &str| match name {
                _ if name == unset => value.map(str::to_owned),
                TOKEN_FILE_VARIABLE => Some(token.path().display().to_string()),
                ROLE_VARIABLE => Some("role".to_owned()),
                _ => None,
            };
            Material::read(&storage(StorageCredentials::WebIdentity), None, env).map_err(|e| e.to_string())
        };
        assert!(read("", None).unwrap_err().contains("is empty"));
        std::fs::write(&token, "token").unwrap();
        assert!(read("", None).is_ok());
        for name in [TOKEN_FILE_VARIABLE, ROLE_VARIABLE] {
            assert!(read(name, None).unwrap_err().contains(name));
            assert!(read(name, Some("")).unwrap_err().contains(name));
        }
    }
}
