//! The zones of the servers' nodes, and the nodes that a local volume needs but that no longer exist.

use crd::NatsCluster;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use super::pvc::Pvc;
use super::resources::Resources;

const HOSTNAME: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";

/// Fills in the servers' `zone` and the PVCs' `missing_node`, as far as the operator may read them.
///
/// # Errors
/// If a request fails for another reason.
pub async fn read(client: &Client, cluster: &NatsCluster, live: &mut Resources) -> kube::Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    let is_replicated = cluster.jetstream().is_some() && live.servers.len() > 2;
    let key = cluster.zone_tag().map(|it| it.topology_key.as_str()).or_else(|| is_replicated.then_some(ZONE));
    for server in &mut live.servers {
        if let Some((node, key)) = server.node.as_ref().zip(key).filter(|_| !live.are_nodes_forbidden) {
            let found = if_permitted(nodes.get_metadata_opt(node).await)?;
            live.are_nodes_forbidden = found.is_none();
            server.zone = found.flatten().and_then(|node| node.labels().get(key).cloned());
        }
        let claim = live.claims.iter_mut().find(|claim| claim.ordinal() == Some(server.ordinal));
        if let Some(claim) = claim.filter(|_| server.node.is_none() && server.unschedulable.is_some()) {
            claim.missing_node = if_permitted(missing_node(client, claim).await)?.flatten();
        }
    }
    Ok(())
}

fn if_permitted<T>(result: kube::Result<T>) -> kube::Result<Option<T>> {
    match result {
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(None),
        result => result.map(Some),
    }
}

async fn missing_node(client: &Client, claim: &Pvc) -> kube::Result<Option<String>> {
    let Some(name) = &claim.volume else { return Ok(None) };
    let volume = Api::<PersistentVolume>::all(client.clone()).get_opt(name).await?;
    let selected = claim.annotations.get("volume.kubernetes.io/selected-node");
    let Some((key, node)) = volume.and_then(|volume| only_node(volume, selected)) else { return Ok(None) };
    // A host name can differ from the Node's name, and a Node has a CSI driver's label only once that has started.
    let nodes: Api<Node> = Api::all(client.clone());
    let labelled = nodes.list_metadata(&ListParams::default().labels(&format!("{key}={node}"))).await?;
    Ok((labelled.items.is_empty() && nodes.get_metadata_opt(&node).await?.is_none()).then_some(node))
}

/// The label that ties a volume to one node. CSI drivers have their own, whose value is the `selected` node's name.
fn only_node(volume: PersistentVolume, selected: Option<&String>) -> Option<(String, String)> {
    let [term] = volume.spec?.node_affinity?.required?.node_selector_terms.try_into().ok()?;
    term.match_expressions?.into_iter().find_map(|rule| {
        let [value] = rule.values?.try_into().ok()?;
        (rule.operator == "In" && (rule.key == HOSTNAME || Some(&value) == selected))
            .then_some((rule.key, value))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_volume_of_one_node_is_local() {
        let term = |key, operator, values: &[&str]| json!({ "matchExpressions": [{ "key": key, "operator": operator, "values": values }] });
        for (terms, is_local) in [
            (vec![term(HOSTNAME, "In", &["host"])], true),
            (vec![term("csi.example.com/node", "In", &["selected"])], true),
            (vec![term(ZONE, "In", &["east"])], false),
            (vec![term(HOSTNAME, "NotIn", &["host"])], false),
            (vec![term(HOSTNAME, "In", &["host", "other"])], false),
            (vec![term(HOSTNAME, "In", &["host"]), term(HOSTNAME, "In", &["other"])], false),
        ] {
            let volume =
                json!({ "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": terms } } } });
            let found = only_node(serde_json::from_value(volume).unwrap(), Some(&"selected".to_owned()));
            assert_eq!(found.is_some(), is_local, "{terms:?}");
        }
    }
}
