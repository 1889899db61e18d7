//! The memory and storage limits that the servers can be given now.
//!
//! All pods share one configuration, so a raised limit waits until every server has the resources behind it.
//! Lowering one restarts the servers, so in a cluster that has run only a change of the spec does that.

use crd::common::{Size, quantity_bytes};
use crd::nats_cluster::jetstream::{JetStream, Volume};
use crd::nats_cluster::sizes::{Sizes, sizes};
use crd::{NatsCluster, NatsClusterSpec};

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
    let requests = || claims.iter().filter_map(|claim| quantity_bytes(&claim.requested));
    let wanted =
        sizes(&with_volume(&cluster.spec, requests().min()), &settings, expansion::capacity(&claims))?;
    let Some(before) = stored(live) else { return Ok(wanted) };
    let mut limits = with_real_memory(cluster, &settings, live, (wanted, before))?;
    // A retained PVC is resized when a scale-up mounts it. Lowering the limit meanwhile would restart every server.
    let resized = |claim: Pvc| match claim.file_system_pending {
        true => Pvc { capacity: Some(claim.requested.clone()), ..claim },
        false => claim,
    };
    let largest = with_volume(&cluster.spec, requests().max());
    let claims: Vec<Pvc> = claims.into_iter().map(resized).collect();
    // An autoresizer has not grown a retained PVC, but will when it fills.
    let capacity = expansion::capacity(&claims).filter(|_| largest.storage == cluster.spec.storage);
    let after_resize = sizes(&largest, &settings, capacity)?;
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

/// The spec with volumes of this size, if something else has expanded them beyond its own.
fn with_volume(spec: &NatsClusterSpec, bytes: Option<i64>) -> NatsClusterSpec {
    let mut spec = spec.clone();
    if let Some((volume, bytes)) = spec.storage.wanted_volume().zip(bytes)
        && quantity_bytes(&volume.size) < Some(bytes)
    {
        spec.storage.volume = Some(Volume { size: bytes.to_string(), ..volume });
    }
    spec
}

/// Fits the `wanted` memory budgets to the smallest pod, whose limit may be outdated or come from a LimitRange.
fn with_real_memory(
    cluster: &NatsCluster,
    settings: &JetStream,
    live: &Resources,
    (wanted, before): (Sizes, Sizes),
) -> Result<Sizes, Error> {
    let declared = server::memory_limit(&stateful_set::resources(cluster));
    let is_declared = declared.is_some() || settings.memory_store.max_size.is_some();
    let held = Sizes {
        memory: if is_declared { before.memory.min(wanted.memory) } else { before.memory },
        working_memory: wanted.working_memory.map(|bytes| bytes.min(before.working_memory.unwrap_or(bytes))),
        ..wanted
    };
    if live.servers.is_empty() {
        return Ok(held);
    }
    let smallest = live.servers.iter().filter_map(|server| server.memory_limit).min();
    let Some(limit) = smallest.filter(|limit| *limit < declared.unwrap_or(i64::MAX)) else {
        return Ok(wanted);
    };
    let mut spec = cluster.spec.clone();
    spec.resources.get_or_insert_default().limits.insert("memory".to_owned(), Size::Bytes(limit));
    // A memoryStore.maxSize that does not fit this pod gives way to the default.
    let real = sizes(&spec, settings, None).or_else(|_| sizes(&spec, &JetStream::default(), None))?;
    let real = Sizes {
        memory: real.memory,
        working_memory: wanted.working_memory.min(real.working_memory),
        ..wanted
    };
    let has_run = cluster.status.as_ref().and_then(|it| it.config.as_ref()?.applied_hash.as_ref()).is_some()
        || live.servers.iter().any(|server| server.jetstream().is_some_and(|it| it.streams > 0));
    let floor = if has_run { held } else { real };
    Ok(Sizes {
        memory: real.memory.max(floor.memory),
        working_memory: real.working_memory.max(floor.working_memory),
        ..wanted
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
        assert_eq!(memory("4Gi", &[("4Gi", GI), large]), (256, 128), "an admission controller set it");
    }

    #[test]
    fn the_storage_limit_follows_volumes_that_something_else_has_expanded() {
        let file = |sizes: [&str; 2], before| {
            let claim = |(ordinal, size): (usize, &str)| Pvc {
                name: format!("js-c-{ordinal}"),
                requested: size.to_owned(),
                capacity: Some(size.to_owned()),
                ..Pvc::default()
            };
            let claims = sizes.into_iter().enumerate().map(claim).collect();
            limits(2, &Resources { claims, ..configured(before * GI) }).file.unwrap() / GI
        };
        assert_eq!(file(["400Gi", "200Gi"], 170), 170);
        assert_eq!(file(["400Gi", "300Gi"], 170), 255);
        assert_eq!(file(["400Gi", "200Gi"], 340), 340, "a scale-up reuses a smaller PVC");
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
