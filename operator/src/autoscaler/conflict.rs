//! The autoscalers of other controllers. Two autoscalers of one target would undo each other's changes.

use std::collections::HashMap;

use crd::nats_autoscaler::TargetRef;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, ResourceExt};

use crate::context::Context;
use crate::error::Error;

/// The ScaledObjects and HorizontalPodAutoscalers of a namespace, by the name of their target.
#[derive(Default)]
pub struct Others(HashMap<String, Vec<Other>>);

struct Other {
    description: String,
    /// Those of its target.
    api_version: Option<String>,
    kind: String,
}

impl Others {
    /// Lists them.
    ///
    /// # Errors
    /// If the API server does not answer. No target is then scaled.
    pub async fn read(context: &Context, namespace: &str) -> Result<Self, Error> {
        let mut others = Self::default();
        // KEDA comes first, because it also creates a HorizontalPodAutoscaler.
        scaled_objects(context, namespace).await?.iter().for_each(|object| others.add_scaled_object(object));
        let api: Api<HorizontalPodAutoscaler> = Api::namespaced(context.client.clone(), namespace);
        for other in api.list(&ListParams::default()).await? {
            let description = format!("HorizontalPodAutoscaler `{}`", other.name_any());
            let target = other.spec.scale_target_ref;
            let other = Other { description, api_version: target.api_version, kind: target.kind };
            others.0.entry(target.name).or_default().push(other);
        }
        Ok(others)
    }

    fn add_scaled_object(&mut self, object: &DynamicObject) {
        let reference = &object.data["spec"]["scaleTargetRef"];
        // KEDA's default kind is Deployment.
        let text = |field: &str, default| reference[field].as_str().unwrap_or(default).to_owned();
        self.0.entry(text("name", "")).or_default().push(Other {
            description: format!("ScaledObject `{}`", object.name_any()),
            api_version: Some(text("apiVersion", "apps/v1")),
            kind: text("kind", "Deployment"),
        });
    }

    /// Describes one that scales the target.
    #[must_use]
    pub fn find(&self, target: &TargetRef) -> Option<&str> {
        // Without an API version the group is unknown, so it counts as a match.
        let is_same = |other: &&Other| {
            target.is(other.api_version.as_deref().unwrap_or(&target.api_version), &other.kind, &target.name)
        };
        self.0.get(&target.name)?.iter().find(is_same).map(|other| other.description.as_str())
    }
}

/// KEDA's objects; none where KEDA is not installed.
async fn scaled_objects(context: &Context, namespace: &str) -> Result<Vec<DynamicObject>, Error> {
    let kind = GroupVersionKind::gvk("keda.sh", "v1alpha1", "ScaledObject");
    let resource = ApiResource::from_gvk_with_plural(&kind, "scaledobjects");
    let api: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), namespace, &resource);
    match api.list(&ListParams::default()).await {
        Ok(list) => Ok(list.items),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn scales(object: &DynamicObject, target: &TargetRef) -> bool {
        let mut others = Others::default();
        others.add_scaled_object(object);
        others.find(target).is_some()
    }

    fn scaled_object(reference: serde_json::Value) -> DynamicObject {
        serde_json::from_value(json!({
            "apiVersion": "keda.sh/v1alpha1", "kind": "ScaledObject", "metadata": {"name": "k"},
            "spec": {"scaleTargetRef": reference},
        }))
        .unwrap()
    }

    #[test]
    fn a_keda_scaled_object_conflicts_only_on_the_same_target() {
        let target = |kind: &str| TargetRef {
            api_version: "apps/v1".to_owned(),
            kind: kind.to_owned(),
            name: "w".to_owned(),
        };
        assert!(scales(&scaled_object(json!({"name": "w"})), &target("Deployment")));
        assert!(!scales(&scaled_object(json!({"name": "w"})), &target("StatefulSet")));
        assert!(scales(&scaled_object(json!({"name": "w", "kind": "StatefulSet"})), &target("StatefulSet")));
        let rollout = json!({"name": "w", "kind": "Deployment", "apiVersion": "argoproj.io/v1alpha1"});
        assert!(!scales(&scaled_object(rollout), &target("Deployment")), "a kind of another group");
        assert!(!scales(&scaled_object(json!({"name": "other"})), &target("Deployment")));
    }
}
