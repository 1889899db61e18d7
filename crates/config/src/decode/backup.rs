//! `backup` of `jetstream`.

use std::str::FromStr;
use std::time::Duration;

use api::duration::short_text;

use super::Report;
use crate::field::Field;
use crate::options::{Backup, ObjectStorage, SecretSource, ServerSideEncryption, StorageCredentials};
use crate::schema::Section;
use crate::{Secret, parse_long_duration};

const INTERVAL_DEFAULT: Duration = Duration::from_secs(60);
const INTERVAL_MIN: Duration = Duration::from_secs(10);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
const RETENTION_DEFAULT: Duration = Duration::from_secs(7 * 24 * 3600);
const RETENTION_MIN: Duration = Duration::from_secs(3600);

/// The entries of the block.
struct Block<'a>(Vec<Field<'a>>);

/// Decodes the block. `None` if it has errors.
pub(super) fn decode(field: &Field<'_>, report: &mut Report) -> Option<Backup> {
    let map = field.map(report)?;
    let block = Block(report.fields(Section::JetStreamBackup, map));
    let interval = block.duration("interval", INTERVAL_DEFAULT, report, |interval| {
        (!(INTERVAL_MIN..=INTERVAL_MAX).contains(&interval)).then_some("use 10s to 24h")
    });
    let retention = block.duration("retention", RETENTION_DEFAULT, report, |retention| {
        (retention < RETENTION_MIN.max(2 * interval)).then_some("use at least 1h and two intervals")
    });
    let exclude = block.field("exclude").map(|field| patterns(field, report)).unwrap_or_default();
    let (key_file, ca_file) = (block.text("key_file", report), block.text("ca_file", report));
    if block.field("url").is_none_or(|url| url.value.as_str() == Some("")) {
        report.error(field.position, "backup requires \"url\", such as \"s3://bucket/prefix\"");
    }
    let url = block.parsed("url", report);
    let endpoint = block.parsed("endpoint", report);
    let region = block.parsed("region", report).unwrap_or_default();
    let credentials = block.credentials(report).map_err(|problem| report.error(field.position, problem));
    let is_virtual_hosted = block.flag("virtual_hosted", report);
    let encryption =
        block.encryption(report).map_err(|problem| report.error(field.position, problem)).ok()?;
    let storage = ObjectStorage {
        url: url?,
        endpoint,
        is_virtual_hosted,
        encryption,
        region,
        ca_file,
        credentials: credentials.ok()?,
    };
    Some(Backup { storage, key_file, interval, retention, exclude })
}

impl Block<'_> {
    fn field(&self, name: &str) -> Option<&Field<'_>> {
        self.0.iter().rfind(|field| field.name() == name)
    }

    /// An empty text is the same as none.
    fn text(&self, name: &str, report: &mut Report) -> Option<String> {
        self.field(name)?.optional_string(report)?
    }

    fn flag(&self, name: &str, report: &mut Report) -> bool {
        self.field(name).and_then(|field| field.boolean(report)).unwrap_or_default()
    }

    fn parsed<T: FromStr<Err = String>>(&self, name: &str, report: &mut Report) -> Option<T> {
        let position = &self.field(name)?.value.position;
        self.text(name, report)?.parse().map_err(|problem| report.error(position, problem)).ok()
    }

    /// `check` returns the remedy for a value that is out of range.
    fn duration(
        &self,
        name: &str,
        default: Duration,
        report: &mut Report,
        check: impl Fn(Duration) -> Option<&'static str>,
    ) -> Duration {
        let Some(field) = self.field(name) else { return default };
        let parsed = match field.value.as_duration_text() {
            Some(text) => parse_long_duration(text),
            None => Err("use a duration such as \"1m\"".to_owned()),
        };
        let problem = match parsed.map(|duration| (duration, check(duration))) {
            Ok((duration, None)) => return duration,
            Ok((duration, Some(remedy))) => format!(" of {}: {remedy}", short_text(duration)),
            Err(problem) => format!(": {problem}"),
        };
        report.error(&field.value.position, format!("invalid backup {name}{problem}"));
        default
    }

    fn secret(&self, name: &str, report: &mut Report) -> Result<Option<SecretSource>, String> {
        match (self.text(name, report), self.text(&format!("{name}_file"), report)) {
            (Some(_), Some(_)) => Err(format!("backup has both {name} and {name}_file: remove one")),
            (Some(text), None) => Ok(Some(SecretSource::Inline(Secret::new(text)))),
            (None, file) => Ok(file.map(SecretSource::File)),
        }
    }

    fn encryption(&self, report: &mut Report) -> Result<Option<ServerSideEncryption>, String> {
        let (method, kms_key_id) =
            (self.text("server_side_encryption", report), self.text("kms_key_id", report));
        match (method.as_deref(), &kms_key_id) {
            (None | Some("AES256"), Some(_)) => {
                Err("backup has a kms_key_id: set server_side_encryption to \"aws:kms\"".into())
            }
            (None | Some("AES256" | "aws:kms" | "aws:kms:dsse"), _) => {
                Ok(method.map(|method| ServerSideEncryption { method, kms_key_id }))
            }
            (Some(other), _) => Err(format!(
                "invalid backup server_side_encryption {other:?}: use AES256, aws:kms or aws:kms:dsse"
            )),
        }
    }

    fn credentials(&self, report: &mut Report) -> Result<StorageCredentials, String> {
        let is_web_identity = self.flag("web_identity", report);
        let id = self.secret("access_key_id", report)?;
        let secret = self.secret("secret_access_key", report)?;
        match (is_web_identity, id, secret, self.secret("session_token", report)?) {
            (true, None, None, None) => Ok(StorageCredentials::WebIdentity),
            (true, ..) => Err("backup has both web_identity and an access key: remove one".into()),
            (false, Some(id), Some(secret), session_token) => {
                Ok(StorageCredentials::AccessKey { id, secret, session_token })
            }
            (false, ..) => {
                Err("backup requires credentials, and never asks the cloud's metadata service for \
                                them: set access_key_id_file and secret_access_key_file, or web_identity"
                    .into())
            }
        }
    }
}

fn patterns(field: &Field<'_>, report: &mut Report) -> Vec<String> {
    let patterns = field.strings(report).unwrap_or_default();
    for (pattern, position) in patterns.iter().filter(|(pattern, _)| !pattern.contains('/')) {
        let message =
            format!("invalid backup exclude {pattern:?}: use account/stream, such as \"*/{pattern}\"");
        report.error(position, message);
    }
    patterns.into_iter().map(|(pattern, _)| pattern.to_owned()).collect()
}
