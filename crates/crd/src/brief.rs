//! Keeps a definition within the annotation in which `kubectl apply` records it.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray,
};

/// Removes the descriptions within `affinity`, which `kubectl explain pod.spec.affinity` has too.
pub(crate) fn shorten(mut definition: CustomResourceDefinition) -> CustomResourceDefinition {
    let versions = definition.spec.versions.iter_mut();
    for schema in versions.filter_map(|version| version.schema.as_mut()?.open_api_v3_schema.as_mut()) {
        shorten_below(schema, false);
    }
    definition
}

fn shorten_below(schema: &mut JSONSchemaProps, is_in_affinity: bool) {
    let item = match &mut schema.items {
        Some(JSONSchemaPropsOrArray::Schema(item)) => Some(("", &mut **item)),
        _ => None,
    };
    let fields = schema.properties.iter_mut().flatten().map(|(name, field)| (name.as_str(), field));
    for (name, child) in fields.chain(item) {
        child.description.take_if(|_| is_in_affinity);
        shorten_below(child, is_in_affinity || name == "affinity");
    }
}
