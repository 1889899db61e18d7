//! Stands in for cert-manager: its Certificate CRD, and an issuer.

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams};
use operator::objects::certificate::Certificate;
use operator::x509;
use serde_json::json;

use crate::support::until;
use crate::support::world::World;

/// Installs the CRD.
pub(crate) async fn install(world: &World) {
    let name = "certificates.cert-manager.io";
    let schema =
        json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": { "name": name },
        "spec": {
            "group": "cert-manager.io", "scope": "Namespaced",
            "names": { "kind": "Certificate", "plural": "certificates" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
        },
    });
    let api: Api<CustomResourceDefinition> = Api::all(world.client.clone());
    api.patch(name, &PatchParams::apply("cert-manager"), &Patch::Apply(definition)).await.unwrap();
    until("the Certificate CRD", async || world.api::<Certificate>().list(&ListParams::default()).await.ok())
        .await;
}

/// Writes the Secret of every Certificate that has none.
pub(crate) async fn issue(world: &World) {
    for Certificate { spec, .. } in world.api::<Certificate>().list(&ListParams::default()).await.unwrap() {
        if world.api::<Secret>().get_opt(&spec.secret_name).await.unwrap().is_none() {
            let ca = x509::new_authority("internal-ca", Timestamp::now()).unwrap();
            let leaf = x509::issue(&ca, &spec.dns_names, Timestamp::now()).unwrap();
            let entries =
                [("ca.crt", &*ca.certificate), ("tls.crt", &*leaf.certificate), ("tls.key", &*leaf.key)];
            world.secret(&spec.secret_name, &entries).await;
        }
    }
}
