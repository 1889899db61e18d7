//! The memory and storage limits that the servers can be given now.
//!
//! All pods share one configuration, so a raised limit waits until every server has the resources behind it.

use crd::NatsCluster;
use crd::nats_cluster::jetstream::JetStream;
use crd::nats_cluster::sizes::{Sizes, sizes};

use super::check;
use crate::cluster::storage::expansion;
use crate::error::Error;
use crate::live::pvc::Pvc;
use crate::live::resources::Resources;
use crate::live::server;
use crate::objects::stateful_set;

mod stored_default;

/// The limits for the next configuration.
///
/// # Errors
/// If the spec's sizes are invalid.
pub fn current(cluster: &NatsCluster, settings: &JetStream, live: &Resources) -> Result<Sizes, Error> {
    let mut settings = settings.clone();
    settings.memory_store.max_size.take_if(|_| stored_default::is_memory_store_defaulted(cluster));
    let claims = live.claims_in_use(cluster.spec.replicas);
    let mut limits = sizes(&cluster.spec, &settings, expansion::capacity(&claims))?;
    let Some(before) = stored(live) else { return Ok(limits) };
    if has_pods_with_less_memory(cluster, live) {
        limits.memory = limits.memory.min(before.memory);
        limits.working_memory = limits.working_memory.into_iter().chain(before.working_memory).min();
    }
    // A retained PVC is resized when a scale-up mounts it. Lowering the limit meanwhile would restart every server.
    let resized = |claim: Pvc| match claim.file_system_pending {
        true => Pvc { capacity: Some(claim.requested.clone()), ..claim },
        false => claim,
    };
    let claims: Vec<Pvc> = claims.into_iter().map(resized).collect();
    let after_resize = sizes(&cluster.spec, &settings, expansion::capacity(&claims))?;
    limits.file = limits.file.max(before.file.min(after_resize.file));
    Ok(limits)
}

/// The limits in the configuration that was last written.
fn stored(live: &Resources) -> Option<Sizes> {
    let options = check::load(&live.config.as_ref()?.text).ok()?.jetstream;
    let signed = |bytes: Option<u64>| i64::try_from(bytes?).ok();
    Some(Sizes {
        memory: signed(options.max_memory_store)?,
        working_memory: signed(options.max_working_memory),
        file: signed(options.max_file_store),
    })
}

/// Whether a rollout has yet to give some pod the spec's memory limit. An up-to-date pod does not count even if an
/// admission controller lowered its limit, because it would hold the old values forever.
fn has_pods_with_less_memory(cluster: &NatsCluster, live: &Resources) -> bool {
    let wanted = server::memory_limit(&stateful_set::resources(cluster));
    let template = live.stateful_set.as_ref().and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
    let resources = template.and_then(|pod| server::server_container(pod)?.resources.as_ref());
    let revision = live.revision().filter(|_| resources.and_then(server::memory_limit) == wanted);
    live.servers.iter().any(|server| {
        !server.stopping
            && revision.as_ref() != Some(&server.revision)
            && server.memory_limit.is_some_and(|limit| limit < wanted.unwrap_or(i64::MAX))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::live::resources::StoredConfig;
    use crate::live::server::Server;

    const MI: i64 = 1 << 20;
    const GI: i64 = 1 << 30;

    /// The limits of a cluster whose spec asks for 4Gi of memory and 200Gi of storage.
    fn limits(replicas: i32, live: &Resources) -> Sizes {
        let spec = json!({
            "replicas": replicas, "jetstream": {}, "storage": {"volume": {"size": "200Gi"}},
            "resources": {"limits": {"memory": "4Gi"}},
        });
        let cluster = NatsCluster::new("c", serde_json::from_value(spec).unwrap());
        current(&cluster, cluster.jetstream().unwrap(), live).unwrap()
    }

    fn configured(file: i64) -> Resources {
        let text =
            format!("jetstream {{max_memory_store: 64MB, max_working_memory: 32MB, max_file_store: {file}}}");
        let config = StoredConfig { text, ..StoredConfig::default() };
        Resources { config: Some(config), ..Resources::default() }
    }

    #[test]
    fn memory_budgets_rise_only_after_the_last_small_pod_is_replaced() {
        let memory = |template: &str, pods: &[(&str, i64)]| {
            let container = json!({"name": "nats", "resources": {"limits": {"memory": template}}});
            let set = json!({
                "spec": {"selector": {}, "template": {"spec": {"containers": [container]}}},
                "status": {"replicas": 2, "updateRevision": template},
            });
            let server = |(revision, limit): &(&str, i64)| Server {
                revision: (*revision).to_owned(),
                memory_limit: Some(*limit),
                ..Server::default()
            };
            let live = Resources {
                stateful_set: serde_json::from_value(set).unwrap(),
                servers: pods.iter().map(server).collect(),
                ..configured(GI)
            };
            let limits = limits(2, &live);
            (limits.memory / MI, limits.working_memory.unwrap() / MI)
        };
        let (small, large) = (("256Mi", 256 * MI), ("4Gi", 4 * GI));
        assert_eq!(memory("256Mi", &[small, small]), (64, 32));
        assert_eq!(memory("4Gi", &[small, large]), (64, 32));
        assert_eq!(memory("4Gi", &[large, large]), (1024, 512));
        assert_eq!(memory("4Gi", &[("4Gi", GI), large]), (1024, 512), "an admission controller set it");
    }

    #[test]
    fn a_retained_pvc_neither_holds_back_nor_lowers_the_storage_limit() {
        let claim = |ordinal: i32, capacity: &str| Pvc {
            name: format!("js-c-{ordinal}"),
            requested: "200Gi".to_owned(),
            capacity: Some(capacity.to_owned()),
            file_system_pending: capacity != "200Gi",
            ..Pvc::default()
        };
        let file = |replicas, before| {
            let claims = vec![claim(0, "200Gi"), claim(1, "100Gi")];
            limits(replicas, &Resources { claims, ..configured(before * GI) }).file.unwrap() / GI
        };
        assert_eq!(file(1, 85), 170, "the second PVC is unused");
        assert_eq!(file(2, 170), 170, "a scale-up is about to resize it");
        assert_eq!(file(2, 85), 85, "a running server waits for its resize");
    }
}
