//! Takes a server that is cut off out of the Services while a majority of the servers has routes.
//!
//! A readiness probe cannot decide this, because the server does not know whether the others run. The pod template
//! sets the label to `true`, so a pod that starts without the operator gets clients.

use crd::SERVING_LABEL;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Service};

use crate::cluster::observed::Observed;
use crate::cluster::refusals::Refusals;
use crate::context::Context;
use crate::error::Error;
use crate::live::server::{Server, count};

/// Adds the label to the pod template, unless only that would restart the servers.
pub(super) fn label_template(observed: &Observed<'_>, image: &str, wanted: &mut StatefulSet) {
    if template_has_label(observed) || observed.live.image().is_some_and(|live| live != image) {
        let labels = wanted.spec.template.metadata.get_or_insert_default().labels.get_or_insert_default();
        labels.insert(SERVING_LABEL.to_owned(), true.to_string());
    }
}

/// Makes a Service select by the label, once every pod has it.
pub(super) fn select(observed: &Observed<'_>, mut service: Service) -> Service {
    if template_has_label(observed) && pods_have_label(observed) {
        let selector = service.spec.get_or_insert_default().selector.get_or_insert_default();
        selector.insert(SERVING_LABEL.to_owned(), true.to_string());
    }
    service
}

fn template_has_label(observed: &Observed<'_>) -> bool {
    match observed.live.stateful_set.as_ref().and_then(|set| set.spec.template.metadata.as_ref()) {
        Some(template) => template.labels.as_ref().is_some_and(|labels| labels.contains_key(SERVING_LABEL)),
        None => pods_have_label(observed),
    }
}

fn pods_have_label(observed: &Observed<'_>) -> bool {
    observed.live.servers.iter().all(|server| server.is_serving.is_some())
}

/// Updates the pods' labels.
///
/// # Errors
/// If a write fails.
pub async fn apply(context: &Context, observed: &Observed<'_>, refusals: &mut Refusals) -> Result<(), Error> {
    for (Server { pod, uid, .. }, is_serving) in changes(observed) {
        let label = (SERVING_LABEL, Some(is_serving));
        let result = context.writer.label_pod(&observed.identity.namespace, pod, uid, label).await;
        refusals.tolerate::<Pod, _>(pod, result)?;
    }
    Ok(())
}

/// The servers whose label has to change, with its new value.
fn changes<'a>(observed: &'a Observed<'_>) -> Vec<(&'a Server, bool)> {
    let servers = &observed.live.servers;
    let is_connected = |server: &Server| server.report.as_ref().is_some_and(|report| report.routes > 0);
    let has_majority = 2 * count(servers, |it| it.is_ready() && is_connected(it)) > observed.live.size();
    let connected: Vec<_> = servers.iter().filter(|server| is_connected(server)).collect();
    let is_cut_off = |server: &Server| match server.report {
        Some(_) => !is_connected(server),
        // One that fails its probe gets no clients anyway, and must be able to return without the operator.
        None => server.is_ready() && is_lost_to(&connected, &server.name),
    };
    let wanted = servers.iter().map(|server| (server, !has_majority || !is_cut_off(server)));
    wanted.filter(|(server, wanted)| !server.stopping && server.is_serving == Some(!wanted)).collect()
}

/// Whether the `connected` servers confirm the loss of one that does not answer the operator: the meta leader counts it
/// as offline, or, which takes longer, they have routes only to each other.
fn is_lost_to(connected: &[&Server], name: &str) -> bool {
    let leaders =
        connected.iter().filter_map(|server| server.meta().filter(|meta| meta.leader == server.name));
    let mut reports = connected.iter().filter_map(|server| server.report.as_ref());
    leaders.flat_map(|meta| &meta.replicas).any(|peer| peer.name == name && peer.offline)
        || reports.all(|report| usize::try_from(report.peers).is_ok_and(|peers| peers < connected.len()))
}
