//! Obtains each listener's certificate from the built-in CA or from cert-manager.

use crd::NatsCluster;
use crd::nats_cluster::links::advertised_name;
use crd::nats_cluster::listeners::CertificateSource;
use k8s_openapi::jiff::Timestamp;

use super::ca;
use crate::context::Context;
use crate::error::Error;
use crate::live::resources::Observed;
use crate::objects::certificate::{self, Certificate};
use crate::objects::identity::Identity;
use crate::objects::secrets::{self, text};
use crate::objects::{files, services};
use crate::x509;

/// Issues or requests the certificates and records them in `observed`. Returns the built-in CA's trust bundle, if
/// a listener uses that CA.
///
/// # Errors
/// If a write fails, or cert-manager has not issued a certificate yet.
pub async fn issue(
    context: &Context,
    identity: &Identity,
    cluster: &NatsCluster,
    observed: &mut Observed,
    now: Timestamp,
) -> Result<Option<String>, Error> {
    request(context, identity, cluster, observed).await?;
    if !observed.certificates.iter().any(|(files, _)| files.builtin) {
        return Ok(None);
    }
    let authority = ca::load(context, identity, cluster, observed, now).await?;
    let listeners = files::sources(cluster).zip(&mut observed.certificates);
    for ((listener, source), (files, secret)) in listeners.collect::<Vec<_>>() {
        let names = names(identity, cluster, (listener, source), &context.settings.cluster_domain);
        let field = |key| text(secret.as_ref()?, key);
        let is_current = field("tls.crt").is_some_and(|pem| !x509::needs_renewal(&pem, &names, now))
            && field("ca.crt").as_ref() == Some(&authority.bundle);
        if !files.builtin || is_current {
            continue;
        }
        let issued = x509::issue(&authority.signer, &names, now)?;
        let wanted =
            secrets::certificate(identity, listener, &issued.certificate, &issued.key, &authority.bundle);
        *secret = Some(context.writer.apply(&identity.namespace, &wanted).await?);
    }
    Ok(Some(authority.bundle))
}

/// Applies the cert-manager Certificates, and deletes those that the last status used and the spec does not.
async fn request(
    context: &Context,
    identity: &Identity,
    cluster: &NatsCluster,
    observed: &Observed,
) -> Result<(), Error> {
    let mut pending = None;
    for ((listener, source), (files, secret)) in files::sources(cluster).zip(&observed.certificates) {
        let Some(settings) = source.cert_manager else { continue };
        let names = names(identity, cluster, (listener, source), &context.settings.cluster_domain);
        // The operator and routes present this certificate to a listener that verifies its peers.
        let wanted =
            certificate::build(identity, listener, &settings.issuer_ref, names, files.ca_key.is_some());
        match context.writer.apply(&identity.namespace, &wanted).await {
            Err(Error::Kube(kube::Error::Api(status))) if status.code == 404 => {
                return Err(Error::CertManagerMissing);
            }
            result => result?,
        };
        if secret.is_none() {
            pending.get_or_insert_with(|| files.secret.clone());
        }
    }
    for used in cluster.status.iter().flat_map(|status| &status.certificates) {
        let is_wanted = observed.certificates.iter().any(|(files, _)| files.secret == used.secret);
        if !is_wanted && used.secret == identity.managed_certificate(&used.listener) {
            context.writer.delete::<Certificate>(identity, &used.secret).await?;
        }
    }
    pending.map_or(Ok(()), |name| Err(Error::CertificatePending(name)))
}

/// The DNS names in a listener's certificate.
fn names(
    identity: &Identity,
    cluster: &NatsCluster,
    (listener, source): (&str, CertificateSource<'_>),
    domain: &str,
) -> Vec<String> {
    let (name, namespace, headless) = (&identity.name, &identity.namespace, identity.headless());
    let mut names =
        vec![format!("*.{headless}.{namespace}.svc"), format!("*.{headless}.{namespace}.svc.{domain}")];
    if listener == files::ROUTES {
        return names;
    }
    let dedicated = services::dedicated(cluster).find(|it| it.name == listener);
    let name =
        dedicated.as_ref().map_or_else(|| name.clone(), |_| services::listener_service(name, listener));
    names.extend([
        name.clone(),
        format!("{name}.{namespace}"),
        format!("{name}.{namespace}.svc"),
        format!("{name}.{namespace}.svc.{domain}"),
        "localhost".to_owned(),
    ]);
    if source.cert_manager.is_some_and(|settings| settings.public_names_only) {
        names.clear();
    }
    let advertised = dedicated.as_ref().and_then(|it| advertised_name(it.advertise?)).map(str::to_owned);
    let external = cluster.spec.external_access.iter().filter(|_| dedicated.is_none());
    let external = external.flat_map(|external| [external.domain.clone(), format!("*.{}", external.domain)]);
    for extra in source.dns_names.iter().cloned().chain(external).chain(advertised) {
        if !names.contains(&extra) {
            names.push(extra);
        }
    }
    names
}
