//! The `jetstream.backup` block, and the files that it names.
//!
//! The files are copied into the configuration Secret. They therefore reach a pod together with the configuration, count
//! towards its hash, and are rolled back with it.

use std::collections::BTreeMap;

use config::lang::{Map, Value};
use crd::jetstream::account::CaFrom;
use crd::nats_cluster::backup::{ACCESS_KEY_ID, Backup, SECRET_ACCESS_KEY, SESSION_TOKEN};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{Api, Client, ResourceExt};

use super::check;
use super::entries::duration;
use crate::cluster::observed::Observed;
use crate::error::Error;
use crate::kubernetes::secrets::{missing, named};
use crate::nats::trust;
use crate::objects::files::FOLDER;
use crate::objects::secrets::text;

/// The largest credential or list of keys.
const SECRET_BYTES_MAX: usize = 16 * 1024;
/// The largest CA bundle. The configuration Secret must stay below 1 MiB.
const CA_BYTES_MAX: usize = 64 * 1024;

/// The content of each file, by the option that names it.
pub type Files = BTreeMap<String, String>;

/// The backup's part of a configuration.
#[derive(Clone, Default)]
pub struct Section {
    /// The block; `None` without a backup.
    pub block: Option<Value>,
    /// The files that it names.
    pub files: Files,
}

/// The section for the spec. If a Secret or ConfigMap is unusable, returns that error beside the section that the
/// servers have, so that the rest of the reconcile goes on. Old credentials are never combined with new settings.
///
/// # Errors
/// If a request fails, or a cluster that is new or bootstrapping lacks an input.
pub async fn current(client: &Client, observed: &Observed<'_>) -> Result<(Section, Option<Error>), Error> {
    let Some(settings) = &observed.cluster.spec.backup else { return Ok(Default::default()) };
    let stored = observed.live.config.as_ref().filter(|_| !observed.cluster.is_bootstrapping());
    match (read(client, &observed.identity.namespace, settings).await, stored) {
        (Ok(files), _) => Ok((Section { block: Some(block(settings, &files)?), files }, None)),
        (Err(error), Some(stored)) if error.stalled_reason().is_some() => {
            let block = check::jetstream_block(&stored.text, "backup");
            let options = block.iter().filter_map(Value::as_map).flat_map(Map::iter);
            let files = options
                .filter_map(|(option, _)| Some((option.clone(), text(&stored.secret, &file_name(option))?)))
                .collect();
            Ok((Section { block, files }, Some(error)))
        }
        (Err(error), _) => Err(error),
    }
}

/// The key of an option's file in the configuration Secret, which is also its name in the pod.
#[must_use]
pub fn file_name(option: &str) -> String {
    format!("backup.{option}")
}

/// The block. Pure.
///
/// # Errors
/// If a duration is invalid.
pub fn block(settings: &Backup, files: &Files) -> Result<Value, Error> {
    let mut block = Value::from([("url", settings.url.as_str())]);
    for (option, text) in [
        ("endpoint", &settings.endpoint),
        ("region", &settings.region),
        ("server_side_encryption", &settings.server_side_encryption),
        ("kms_key_id", &settings.kms_key_id),
    ] {
        if let Some(text) = text {
            block.insert(option, text);
        }
    }
    if settings.virtual_hosted {
        block.insert("virtual_hosted", true);
    }
    for option in files.keys() {
        block.insert(option, format!("{FOLDER}/{}", file_name(option)));
    }
    if settings.workload_identity.is_some() {
        block.insert("web_identity", true);
    }
    block.insert("interval", duration("backup.interval", &settings.interval)?);
    block.insert("retention", duration("backup.retention", &settings.retention)?);
    if !settings.exclude.is_empty() {
        block.insert("exclude", settings.exclude.clone());
    }
    Ok(block)
}

/// Reads the credentials, keys and CA certificates that `spec.backup` names.
async fn read(client: &Client, namespace: &str, settings: &Backup) -> Result<Files, Error> {
    let mut files = Files::new();
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    if let Some(credentials) = &settings.credentials {
        let secret = named(&secrets, &credentials.secret_name).await?;
        files.insert("access_key_id_file".to_owned(), value(&secret, ACCESS_KEY_ID, SECRET_BYTES_MAX)?);
        files.insert(
            "secret_access_key_file".to_owned(),
            value(&secret, SECRET_ACCESS_KEY, SECRET_BYTES_MAX)?,
        );
        if text(&secret, SESSION_TOKEN).is_some() {
            files.insert("session_token_file".to_owned(), value(&secret, SESSION_TOKEN, SECRET_BYTES_MAX)?);
        }
    }
    if let Some(reference) = &settings.key_secret_ref {
        files.insert(
            "key_file".to_owned(),
            value(&named(&secrets, &reference.name).await?, &reference.key, SECRET_BYTES_MAX)?,
        );
    }
    if let Some(from) = &settings.ca_from {
        files.insert("ca_file".to_owned(), authorities(client, namespace, from).await?);
    }
    Ok(files)
}

fn value(secret: &Secret, key: &str, bytes_max: usize) -> Result<String, Error> {
    let name = secret.name_any();
    let text = text(secret, key).ok_or_else(|| missing(&name, key))?;
    match size_problem(&text, key, bytes_max) {
        Some(problem) => Err(Error::BadSecret { name, problem }),
        None => Ok(text),
    }
}

fn size_problem(text: &str, key: &str, bytes_max: usize) -> Option<String> {
    (text.trim().is_empty() || text.len() > bytes_max)
        .then(|| format!("the key `{key}` is empty or larger than {} KiB", bytes_max / 1024))
}

async fn authorities(client: &Client, namespace: &str, from: &CaFrom) -> Result<String, Error> {
    let key = &from.key;
    // A server with an unusable bundle could not restart.
    let problem = |pem: &str| {
        let is_valid = pem.contains("BEGIN CERTIFICATE") && trust::with_roots(Some(pem), None).is_ok();
        (!is_valid).then(|| format!("the key `{key}` holds no PEM certificate"))
    };
    if let Some(reference) = &from.secret {
        let secret = named(&Api::namespaced(client.clone(), namespace), &reference.name).await?;
        let pem = value(&secret, key, CA_BYTES_MAX)?;
        return problem(&pem)
            .map_or(Ok(pem), |problem| Err(Error::BadSecret { name: secret.name_any(), problem }));
    }
    let name = &from.config_map.as_ref().ok_or(Error::Incomplete("backup.caFrom.configMap"))?.name;
    let failure = |problem: String| Error::ConfigMap { name: name.clone(), problem };
    let map = Api::<ConfigMap>::namespaced(client.clone(), namespace).get_opt(name).await?;
    let pem = map.and_then(|map| map.data?.remove(key));
    let pem = pem.ok_or_else(|| failure(format!("it does not exist or has no key `{key}`")))?;
    size_problem(&pem, key, CA_BYTES_MAX).or_else(|| problem(&pem)).map_or(Ok(pem), |it| Err(failure(it)))
}
