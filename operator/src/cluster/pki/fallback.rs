//! Lets a listener keep its earlier settings until its new certificate is usable, so that other changes go on. Pure.

use crd::nats_cluster::validate::{SpecError, check_encryption};
use crd::{NatsCluster, NatsClusterSpec, annotation};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::{Map, Value, json};

use crate::cluster::observed::Observed;
use crate::error::Error;
use crate::kubernetes::secrets::{absent, missing};
use crate::nats::trust;
use crate::objects::files::{LISTENERS, TlsFiles};
use crate::objects::secrets::text;

/// The value of [`annotation::LISTENERS`]. Each listener's section in the spec has the listener's name.
#[must_use]
pub fn record(spec: &NatsClusterSpec) -> String {
    let mut spec = json!(spec);
    Value::from_iter(LISTENERS.map(|listener| (listener, spec[listener].take()))).to_string()
}

/// The cluster with the recorded settings of each listener that lacks a certificate, if that changes anything.
#[must_use]
pub fn cluster(observed: &Observed<'_>) -> Option<Box<NatsCluster>> {
    let recorded = observed.live.config.as_ref()?.secret.annotations().get(annotation::LISTENERS)?;
    let mut recorded: Map<String, Value> = serde_json::from_str(recorded).ok()?;
    let mut spec = json!(observed.cluster.spec);
    for (files, secret) in &observed.live.certificates {
        if is_needed(files, secret.as_ref()) {
            spec[files.listener] = recorded.remove(files.listener)?;
        }
    }
    let spec = serde_json::from_value(spec).ok().filter(|spec| *spec != observed.cluster.spec)?;
    // A Service that was to leave the cluster with TLS must not do so without.
    let type_ = observed.live.service.as_ref().and_then(|service| service.spec.as_ref()?.type_.as_deref());
    let would_expose = check_encryption(&spec) == Err(SpecError::Unencrypted { listener: "clients" })
        && observed.cluster.spec.clients.tls.is_some()
        && type_.is_none_or(|it| it == "ClusterIP");
    (!would_expose).then(|| Box::new(NatsCluster { spec, ..observed.cluster.clone() }))
}

/// Whether a listener has to wait for cert-manager or the user.
#[must_use]
pub fn is_needed(files: &TlsFiles, secret: Option<&Secret>) -> bool {
    !files.builtin && usable_files(files, secret).is_err()
}

/// A listener's chain, key and CA, if it has one.
///
/// # Errors
/// If a server could not start with them.
pub fn usable_files(files: &TlsFiles, secret: Option<&Secret>) -> Result<Vec<String>, Error> {
    let secret = secret.ok_or_else(|| absent(&files.secret))?;
    let field = |key: &str| text(secret, key).ok_or_else(|| missing(&files.secret, key));
    let (chain, key) = (field(&files.cert_key)?, field(&files.key_key)?);
    let authority = files.ca_key.as_deref().map(field).transpose()?;
    trust::client_config(authority.as_deref(), "", &chain, &key)
        .map_err(|error| Error::BadSecret { name: files.secret.clone(), problem: error.to_string() })?;
    Ok([chain, key].into_iter().chain(authority).collect())
}
