//! The built-in CA's Secret, and its replacement without an outage.
//!
//! A rotation has two steps. `Announcing` adds the new CA to every trust bundle while the old one still signs.
//! `Switching` signs with the new CA while the old one is still trusted. A step ends only when every server runs it
//! and the overlap has passed, so no server ever meets a certificate that it does not trust.

use crd::{NatsCluster, annotation};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::runtime::events::EventType;
use serde_json::{Value, json};

use crate::cluster::observed::Observed;
use crate::context::Context;
use crate::error::Error;
use crate::events;
use crate::kubernetes::secrets::not_supplied;
use crate::live::server::count;
use crate::objects::files;
use crate::objects::secrets::{self, text};
use crate::x509::{self, KeyedCertificate};

const NEXT_CERTIFICATE: &str = "next.crt";
const NEXT_KEY: &str = "next.key";
const PREVIOUS_CERTIFICATE: &str = "previous.crt";
/// Annotation on the CA Secret: when the current step began.
const STEP_SINCE: &str = "myelin.dev/rotation-step-since";
/// Remaining validity at which the CA is replaced.
const RENEW_BEFORE: SignedDuration = SignedDuration::from_hours(365 * 24);
/// The default overlap if clients trust the CA.
const CLIENT_OVERLAP: SignedDuration = SignedDuration::from_hours(24);

/// The CA that signs, and all that are trusted.
pub struct Authority {
    /// The signing CA.
    pub signer: KeyedCertificate,
    /// The trusted CAs as PEM, the signer first. It differs at every step, so it identifies the step.
    pub bundle: String,
}

/// A step of a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The new CA is trusted but does not sign yet.
    Announcing,
    /// The new CA signs, and the old one is still trusted.
    Switching,
}

impl Step {
    /// The word in the status.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Announcing => "Announcing",
            Self::Switching => "Switching",
        }
    }
}

/// The step of the running rotation.
#[must_use]
pub fn step(observed: &Observed<'_>) -> Option<Step> {
    observed.live.certificates.iter().find(|(files, _)| files.builtin)?;
    let data = observed.live.authority.as_ref()?.data.as_ref()?;
    [(NEXT_CERTIFICATE, Step::Announcing), (PREVIOUS_CERTIFICATE, Step::Switching)]
        .into_iter()
        .find_map(|(key, step)| data.contains_key(key).then_some(step))
}

/// Reads the CA. Creates it if there is none, and starts a rotation if one is due.
///
/// # Errors
/// If the Secret is incomplete or cannot be written.
pub async fn load(context: &Context, observed: &mut Observed<'_>) -> Result<Authority, Error> {
    let Observed { cluster, identity, now, .. } = *observed;
    let requested = cluster.annotation(annotation::ROTATE_CA_AT);
    let mut secret = match observed.live.authority.clone() {
        Some(secret) => secret,
        None if cluster.spec.supplied_secrets => return Err(not_supplied(&identity.authority())),
        None => {
            let made = x509::new_authority(&identity.name, now)?;
            let mut fresh = secrets::authority(identity, &made.certificate, &made.key);
            fresh
                .annotations_mut()
                .extend(requested.map(|at| (annotation::ROTATE_CA_AT.to_owned(), at.to_owned())));
            context.writer.create(&identity.namespace, &fresh).await?
        }
    };
    let signer =
        KeyedCertificate { certificate: field(&secret, "tls.crt")?, key: field(&secret, "tls.key")? };
    if is_rotation_due(&secret, &signer, requested, now)? && step(observed).is_none() {
        let next = x509::new_authority(&identity.name, now)?;
        let mut change = json!({ "stringData": { NEXT_CERTIFICATE: next.certificate, NEXT_KEY: next.key } });
        change["metadata"]["annotations"][annotation::ROTATE_CA_AT] = json!(requested);
        secret = write(context, &secret, change, now).await?;
        announce(context, cluster, "CaRotationStarted", "added a new CA to the trust bundle").await;
    }
    let others = [NEXT_CERTIFICATE, PREVIOUS_CERTIFICATE].into_iter().filter_map(|key| text(&secret, key));
    let bundle = [signer.certificate.clone()].into_iter().chain(others).collect();
    observed.live.authority = Some(secret);
    Ok(Authority { signer, bundle })
}

/// Whether the user has `requested` a rotation that was not handled yet, or the CA expires soon.
fn is_rotation_due(
    secret: &Secret,
    signer: &KeyedCertificate,
    requested: Option<&str>,
    now: Timestamp,
) -> Result<bool, Error> {
    let handled = secret.annotations().get(annotation::ROTATE_CA_AT).map(String::as_str);
    // A CA that was put there by something else is also renewed by it.
    let is_generated = secret.labels().contains_key(crd::CLUSTER_LABEL);
    Ok((requested.is_some() && requested != handled)
        || (is_generated && x509::read(&signer.certificate)?.not_after < now + RENEW_BEFORE))
}

/// The end of a rotation step.
pub struct Transition {
    /// The merge patch for the CA's Secret.
    change: Value,
    reason: &'static str,
    note: &'static str,
}

/// Plans the end of the current step, if it is complete. `hash` is that of the configuration with this step's certificates.
///
/// # Errors
/// If the Secret is incomplete.
pub fn plan(observed: &Observed<'_>, hash: &str) -> Result<Option<Transition>, Error> {
    let (Some(step), Some(secret)) = (step(observed), &observed.live.authority) else { return Ok(None) };
    let since = secret.annotations().get(STEP_SINCE).and_then(|text| text.parse::<Timestamp>().ok());
    let current = field(secret, "tls.crt")?;
    // Nobody can connect with an expired CA, so waiting would only prolong the outage.
    let has_expired = x509::read(&current)?.not_after < observed.now;
    let is_waiting =
        since.is_some_and(|since| observed.now.duration_since(since) < overlap(observed.cluster, observed));
    let running = count(&observed.live.servers, |server| server.runs(hash));
    if (is_waiting && !has_expired)
        || running < count(&observed.live.servers, |_| true).max(observed.live.size())
    {
        return Ok(None);
    }
    let (change, reason, note) = match step {
        Step::Announcing => {
            let (certificate, key) = (field(secret, NEXT_CERTIFICATE)?, field(secret, NEXT_KEY)?);
            let change = json!({
                "data": { NEXT_CERTIFICATE: null, NEXT_KEY: null },
                "stringData": { "tls.crt": certificate, "tls.key": key, PREVIOUS_CERTIFICATE: current },
            });
            (change, "CaSwitched", "the new CA now signs the server certificates")
        }
        Step::Switching => {
            let change = json!({ "data": { PREVIOUS_CERTIFICATE: null } });
            (change, "CaRotationFinished", "removed the old CA from the trust bundle")
        }
    };
    Ok(Some(Transition { change, reason, note }))
}

/// Ends a rotation step.
///
/// # Errors
/// If the Secret cannot be written.
pub async fn apply(
    context: &Context,
    observed: &Observed<'_>,
    transition: Option<Transition>,
) -> Result<(), Error> {
    let (Some(Transition { change, reason, note }), Some(secret)) = (transition, &observed.live.authority)
    else {
        return Ok(());
    };
    write(context, secret, change, observed.now).await?;
    announce(context, observed.cluster, reason, note).await;
    Ok(())
}

fn overlap(cluster: &NatsCluster, observed: &Observed<'_>) -> SignedDuration {
    let configured =
        cluster.spec.ca_rotation.as_ref().and_then(|rotation| rotation.overlap.as_ref()?.parse().ok());
    let has_clients =
        observed.live.certificates.iter().any(|(files, _)| files.builtin && files.listener != files::ROUTES);
    match configured {
        Some(overlap) => SignedDuration::try_from(overlap).unwrap_or(SignedDuration::MAX),
        None if has_clients => CLIENT_OVERLAP,
        None => SignedDuration::ZERO,
    }
}

async fn write(
    context: &Context,
    secret: &Secret,
    mut change: Value,
    now: Timestamp,
) -> Result<Secret, Error> {
    change["metadata"]["resourceVersion"] = json!(secret.resource_version());
    change["metadata"]["annotations"][STEP_SINCE] = json!(now.to_string());
    context.writer.merge(&secret.namespace().unwrap_or_default(), &secret.name_any(), &change).await
}

async fn announce(context: &Context, cluster: &NatsCluster, reason: &str, note: &str) {
    events::publish(context, cluster, &events::event(EventType::Normal, reason, "RotateCa", note.to_owned()))
        .await;
}

fn field(secret: &Secret, key: &str) -> Result<String, Error> {
    let problem = format!("has no key `{key}`: add it or correct the name");
    text(secret, key).ok_or_else(|| Error::Secret { name: secret.name_any(), problem })
}
