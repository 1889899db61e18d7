//! The losses of replaced PVCs that NatsClusters report, for the streams that they affect.
//!
//! A resource's own status misses the messages that arrived since its last reconcile.

use std::collections::HashMap;

use crd::NatsCluster;
use crd::nats_cluster::status::Loss;
use kube::ResourceExt;
use kube::core::DeserializeGuard;
use kube::runtime::watcher::Event;
use parking_lot::Mutex;

use crate::connection::dependency::Dependency;

/// The unacknowledged losses of each NatsCluster that has any.
#[derive(Default)]
pub(super) struct VolumeLosses(Mutex<HashMap<Dependency, Vec<Loss>>>);

impl VolumeLosses {
    /// Follows the watch of NatsClusters.
    pub(super) fn update(&self, event: &Event<DeserializeGuard<NatsCluster>>) {
        let (cluster, losses) = match event {
            Event::Apply(cluster) | Event::InitApply(cluster) => {
                (cluster, cluster.0.iter().flat_map(reported).cloned().collect())
            }
            Event::Delete(cluster) => (cluster, Vec::new()),
            Event::Init | Event::InitDone => return,
        };
        let key = Dependency::cluster(&cluster.namespace().unwrap_or_default(), &cluster.name_any());
        if losses.is_empty() {
            self.0.lock().remove(&key);
        } else {
            self.0.lock().insert(key, losses);
        }
    }

    pub(super) fn of(&self, cluster: &Dependency) -> Vec<Loss> {
        self.0.lock().get(cluster).cloned().unwrap_or_default()
    }
}

/// The losses in a cluster's status.
pub(super) fn reported(cluster: &NatsCluster) -> impl Iterator<Item = &Loss> {
    cluster.status.iter().flat_map(|status| &status.volumes).filter_map(|volume| volume.lost.as_ref())
}

/// What a loss means for an unreplicated stream of its server; `None` if the stream had no messages. A resource does
/// not always know its account, so only the names of streams are compared.
pub(super) fn describe(loss: &Loss, stream: &str) -> Option<String> {
    let names = || loss.streams.iter().filter_map(|name| name.rsplit_once('/'));
    let verb = if names().any(|(_, name)| name == stream) {
        "has lost its messages"
    } else if usize::try_from(loss.count).is_ok_and(|count| count > loss.streams.len()) {
        "has lost any messages that it had"
    } else {
        return None;
    };
    Some(format!("stream `{stream}` {verb}, because the PVC of {} was replaced", loss.server))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    #[test]
    fn an_unnamed_stream_is_affected_only_if_the_list_is_incomplete() {
        let (streams, time) = (vec!["APP/a".to_owned()], Time(Timestamp::UNIX_EPOCH));
        let loss = Loss { server: "demo-1".to_owned(), count: 1, streams, time };
        assert!(describe(&loss, "a").is_some() && describe(&loss, "b").is_none());
        assert!(describe(&Loss { count: 6, ..loss }, "b").is_some());
    }
}
