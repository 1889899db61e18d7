//! Converts the values that shape pods and Services. Needs the listeners.

use crd::nats_cluster::overlay::{self, CONTAINER};
use serde_json::{Map, Value, json};

use super::draft::Draft;
use super::values;
use crate::objects::identity::Identity;

/// Moves values that the chart accepts in several places to one.
pub(super) fn normalize(draft: &mut Draft) {
    draft.values.fold("statefulSet.merge.spec.template", "podTemplate.merge");
    draft.values.fold("container.merge.resources", "container.resources");
    for mut variable in draft.values.take_list("container.merge.env") {
        let name = variable.as_object_mut().and_then(|members| members.shift_remove("name"));
        let name = name.as_ref().and_then(Value::as_str).unwrap_or_default();
        let mut variables = draft.values.take_map("container.env");
        variables.insert(name.to_owned(), variable);
        *values::at(&mut draft.values.0, "container.env") = variables.into();
    }
}

/// Sets the fields of the pods, Services and the other Kubernetes objects.
pub(super) fn convert(draft: &mut Draft) {
    draft.carry(
        "",
        "",
        &[
            ("global.labels", "commonLabels"),
            ("global.image.pullPolicy", "image.pullPolicy"),
            ("container.image.pullPolicy", "image.pullPolicy"),
        ],
    );
    let secrets = draft.values.take_list("global.image.pullSecretNames");
    if !secrets.is_empty() {
        draft.set("image.pullSecrets", secrets.iter().map(|name| json!({ "name": name })).collect::<Value>());
    }
    let image = "not needed: the servers run the operator's default image unless you set spec.image";
    let reload = "not needed: the operator reloads the servers, and restarts them if an option requires it";
    for (path, text) in [
        ("container.image.tag", image),
        ("container.image.digest", image),
        ("reloader", reload),
        ("podTemplate.configChecksumAnnotation", reload),
    ] {
        if draft.values.take(path).is_some() {
            draft.note(path, text);
        }
    }
    pod(draft);
    container(draft);
    services(draft);
    if draft.values.is_enabled("podDisruptionBudget", true) {
        draft.carry(
            "podDisruptionBudget.merge.spec.",
            "disruption.",
            &[("maxUnavailable", "maxUnavailable")],
        );
    } else {
        draft.set("disruption.mode", "Off");
    }
    if draft.values.is_enabled("serviceAccount", false) {
        draft.carry("serviceAccount.", "serviceAccount.", &[("merge.metadata.annotations", "annotations")]);
    }
    for (section, default, text) in [
        (
            "promExporter",
            false,
            "not needed: each server has /metrics, which the operator's chart can scrape",
        ),
        ("natsBox", true, "not carried over: the operator runs no nats-box"),
    ] {
        if draft.values.get(section).is_some() && draft.values.is_enabled(section, default) {
            draft.values.take(section);
            draft.note(section, text);
        }
    }
}

fn pod(draft: &mut Draft) {
    const SPEC: &str = "podTemplate.merge.spec";
    let by_key = draft.values.take_map("podTemplate.topologySpreadConstraints");
    let constraints = by_key.into_iter().filter(|(_, it)| it.is_object()).map(|(key, mut constraint)| {
        constraint["topologyKey"] = key.into();
        constraint["labelSelector"] = json!({ "matchLabels": Identity::selector_of(&draft.name) });
        if constraint["whenUnsatisfiable"].is_null() {
            constraint["whenUnsatisfiable"] = "DoNotSchedule".into();
        }
        constraint
    });
    let constraints: Vec<Value> = constraints.collect();
    if !constraints.is_empty() {
        draft.set("topologySpreadConstraints", constraints);
    }
    for key in ["affinity.podAffinity", "affinity.podAntiAffinity", "topologySpreadConstraints"] {
        let path = format!("{SPEC}.{key}");
        if draft.values.get(&path).is_some() {
            let text = format!(
                "check its selectors: the pods now have app.kubernetes.io/instance={} and app.kubernetes.io/component=server",
                draft.name
            );
            draft.note(&path, &text);
        }
    }
    draft.carry(
        "podTemplate.merge.metadata.",
        "podTemplate.",
        &[("labels", "labels"), ("annotations", "annotations")],
    );
    draft.carry(
        "podTemplate.merge.spec.",
        "",
        &[
            ("affinity", "affinity"),
            ("nodeSelector", "nodeSelector"),
            ("tolerations", "tolerations"),
            ("topologySpreadConstraints", "topologySpreadConstraints"),
            ("priorityClassName", "priorityClassName"),
            ("runtimeClassName", "runtimeClassName"),
            ("terminationGracePeriodSeconds", "terminationGracePeriodSeconds"),
            ("securityContext", "podSecurityContext"),
            ("imagePullSecrets", "image.pullSecrets"),
            ("serviceAccountName", "serviceAccount.name"),
        ],
    );
    if draft.spec["serviceAccount"]["name"].is_string() {
        draft.set("serviceAccount.create", false);
    }
    let context = &draft.spec["podSecurityContext"];
    if context.is_object() && context["fsGroup"].is_null() {
        draft.set("podSecurityContext.fsGroup", 65_532);
        draft.note(
            &format!("{SPEC}.securityContext"),
            "fsGroup is added, because the server does not run as root",
        );
    }
    for (key, value) in draft.values.take_map(SPEC) {
        match overlay::parse(&Map::from_iter([(key.clone(), value.clone())])) {
            Ok(_) => draft.spec["podTemplate"]["spec"][key] = value,
            Err(error) => draft.note(&format!("{SPEC}.{key}"), &format!("not carried over: {error}")),
        }
    }
}

fn container(draft: &mut Draft) {
    // The chart sets no resources by default, and a NatsCluster does.
    draft.set("resources", json!({}));
    draft.carry(
        "container.",
        "",
        &[
            ("resources.requests", "resources.requests"),
            ("resources.limits", "resources.limits"),
            ("merge.securityContext", "containerSecurityContext"),
        ],
    );
    let mut variables = Vec::new();
    for (name, source) in draft.values.take_map("container.env") {
        if ["GOMEMLIMIT", "GOMAXPROCS", "GOGC"].contains(&name.as_str()) {
            draft.note(
                &format!("container.env.{name}"),
                "not needed: the server follows its container's limits",
            );
        } else if !draft.used_variables.contains(&name) {
            let mut variable = if source.is_object() {
                source
            } else {
                json!({ "value": values::text(&source).unwrap_or_else(|| source.to_string()) })
            };
            variable["name"] = name.into();
            variables.push(variable);
        }
    }
    let mut server = json!({ "name": CONTAINER });
    let lists = ["envFrom", "volumeMounts"]
        .map(|key| (key, draft.values.take_list(&format!("container.merge.{key}"))));
    for (key, list) in lists.into_iter().chain([("env", variables)]).filter(|(_, list)| !list.is_empty()) {
        server[key] = list.into();
    }
    if server != json!({ "name": CONTAINER }) {
        let containers = values::at(&mut draft.spec, "podTemplate.spec.containers");
        *containers =
            [server].into_iter().chain(containers.as_array().into_iter().flatten().cloned()).collect();
    }
}

/// The chart has one Service for all ports. A NatsCluster has one for each listener other than WebSocket.
fn services(draft: &mut Draft) {
    if !draft.values.is_enabled("service", true) {
        return draft.note("service.enabled", "not carried over: a NatsCluster always has a client Service");
    }
    draft.carry(
        "service.merge.",
        "service.",
        &[
            ("spec.type", "type"),
            ("spec.externalTrafficPolicy", "externalTrafficPolicy"),
            ("spec.loadBalancerClass", "loadBalancerClass"),
            ("spec.loadBalancerSourceRanges", "loadBalancerSourceRanges"),
            ("metadata.labels", "labels"),
            ("metadata.annotations", "annotations"),
        ],
    );
    let shared = draft.spec.get("service").cloned().unwrap_or_else(|| json!({}));
    let is_exposed = shared["type"].is_string() && shared["type"] != "ClusterIP";
    let mut listed = draft.values.take_list("service.merge.spec.ports");
    for (listener, field, default_port, is_served) in [
        ("nats", "clients", 4222, true),
        ("websocket", "websocket", 8080, true),
        ("leafnodes", "leafnodes.listener", 7422, true),
        ("mqtt", "mqtt", 1883, true),
        ("gateway", "gateway", 7222, false),
        ("monitor", "monitoring", 8222, false),
    ] {
        let section = field.split('.').fold(&draft.spec, |value, key| &value[key]);
        let exists = section.is_object() || matches!(listener, "nats" | "monitor");
        let (path, port) = (
            format!("service.ports.{listener}"),
            section.get("port").cloned().unwrap_or_else(|| default_port.into()),
        );
        let entry = listed.iter().position(|it| it["port"] == port).map(|at| listed.remove(at));
        if !(draft.values.is_enabled(&path, is_served) || entry.is_some()) || !exists {
            draft.values.take(&path);
            continue;
        }
        if is_exposed && matches!(listener, "nats" | "mqtt") && draft.spec[field]["tls"].is_null() {
            draft.set(&format!("{field}.noTls"), true);
            draft.note(&path, "leaves the cluster without TLS, which noTls confirms");
        }
        if draft.values.get(&format!("{path}.port")) == Some(&port) {
            draft.values.take(&format!("{path}.port"));
        }
        let service = match listener {
            "nats" => "service".to_owned(),
            "websocket" => "websocket".to_owned(),
            _ => format!("{field}.service"),
        };
        if service.contains('.') {
            draft.set(&service, shared.clone());
            draft.note(&path, "has a Service of its own now, and so another address");
        }
        let node_port =
            draft.values.take(&format!("{path}.nodePort")).or_else(|| entry?.get("nodePort").cloned());
        if let Some(node_port) = node_port.filter(|_| is_exposed) {
            draft.set(&format!("{service}.nodePort"), node_port);
            draft.note(&path, "its node port is free only once the chart's Service is gone");
        }
    }
    if !listed.is_empty() {
        draft.note("service.merge.spec.ports", "entries that match no listener's port are not carried over");
    }
    for listener in ["cluster", "profiling"] {
        if draft.values.is_enabled(&format!("service.ports.{listener}"), false) {
            draft.note(&format!("service.ports.{listener}"), "not carried over");
        }
    }
}
