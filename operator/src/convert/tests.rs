//! Tests of the conversion's defaults, notes and refusals.

use serde_json::{Value, json};

use super::{Conversion, ConvertError, convert};

fn run(values: &Value) -> (Value, Conversion) {
    let conversion = convert(values.to_string(), "demo").unwrap();
    (conversion.objects.last().unwrap()["spec"].clone(), conversion)
}

fn noted(conversion: &Conversion) -> Vec<&str> {
    conversion.notes.iter().map(|note| note.split_once(": ").unwrap().0).collect()
}

#[test]
fn omitted_values_get_the_defaults_of_the_chart() {
    let expected =
        json!({ "replicas": 1, "auth": { "mode": "None", "allowAnonymous": true }, "resources": {} });
    assert_eq!(convert("", "demo").unwrap().objects[0]["spec"], expected);
    let commented = format!("config:\n  patch: []\n{}extraResources: []\n{0}", "# comment\n".repeat(100));
    assert_eq!(convert(&commented, "demo").unwrap().objects[0]["spec"], expected);
    let (spec, _) = run(
        &json!({ "nats": { "config": { "cluster": { "enabled": true }, "jetstream": { "enabled": true } } } }),
    );
    assert_eq!(
        (&spec["replicas"], &spec["jetstream"]),
        (&json!(3), &json!({ "memoryStore": { "maxSize": 0 } }))
    );
}

#[test]
fn the_documents_of_a_file_are_merged() {
    let text = "---\n# a\n---\nconfig: {cluster: {enabled: true, replicas: 3}}\n---\nconfig: {cluster: {replicas: 5}}\n---\n";
    let conversion = convert(text, "demo").unwrap();
    assert_eq!(conversion.objects.last().unwrap()["spec"]["replicas"], 5);
    assert_eq!(noted(&conversion)[0], "---");
    assert!(!noted(&convert("config: {}\n---\n", "demo").unwrap()).contains(&"---"));
}

#[test]
fn values_may_be_in_utf_16_but_in_no_code_page() {
    let text = "config:\r\n  merge:\r\n    authorization: {user: a, password: Büro}\r\n";
    let (expected, marked) = (convert(text, "demo").unwrap().objects, format!("\u{feff}{text}"));
    assert!(expected[0].to_string().contains("Büro"), "{expected:?}");
    for file in [
        Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes)),
        Vec::from_iter(marked.encode_utf16().flat_map(u16::to_be_bytes)),
        Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)),
        marked.into_bytes(),
    ] {
        assert_eq!(convert(file, "demo").unwrap().objects, expected);
    }
    let latin_1 = Vec::from_iter(text.chars().map(|character| u8::try_from(character).unwrap()));
    assert!(matches!(convert(latin_1, "demo"), Err(ConvertError::Encoding(3))));
}

#[test]
fn credentials_that_cannot_be_converted_never_open_the_cluster() {
    let user =
        |more: (&str, Value)| json!({ "users": [{ "user": "a", "password": "hidden", more.0: more.1 }] });
    for config in [
        json!({ "merge": { "00$include": "auth.conf" } }),
        json!({ "merge": { "Authorization": { "token": "hidden" } } }),
        json!({ "merge": { "authorization": { "token": "<< $UNKNOWN >>" } } }),
        json!({ "merge": { "authorization": { "auth_callout": { "issuer": "A" } } } }),
        json!({ "merge": { "authorization": user(("permissions", json!("<< $RULES >>"))) } }),
        json!({ "merge": { "accounts": { "A": user(("permissions", json!({ "publish": { "Deny": "a" } }))) } } }),
        json!({ "merge": { "accounts": { "A": user(("proxy_required", json!(true))) } } }),
        json!({ "patch": [{ "op": "move", "from": "/a", "path": "/authorization" }] }),
    ] {
        let (spec, conversion) = run(&json!({ "config": config }));
        assert!(conversion.problem.as_ref().is_some_and(|it| it.contains("has no user")), "{config}: {spec}");
        assert!(!conversion.notes.is_empty() && !format!("{:?}{spec}", conversion.notes).contains("hidden"));
    }
    let websocket = json!({ "enabled": true, "merge": { "authorization": { "token": "t" } } });
    let (spec, conversion) = run(&json!({ "config": { "websocket": websocket } }));
    assert!(spec["websocket"].is_null() && noted(&conversion).contains(&"config.websocket"));
}

#[test]
fn each_value_is_carried_over_or_noted() {
    let merge = json!({
        "debug": true, "max_payload": "<< 2MB >>", "max_pending": "<< 70M >>", "ping_interval": 30, "colour": "red",
        "http_port": 1, "server_tags": ["<< $ZONE >>"], "mqtt": { "port": 1 }, "cluster": { "compression": "s2_fast" },
    });
    let (spec, conversion) = run(&json!({
        "config": {
            "cluster": { "enabled": true }, "merge": merge, "gateway": { "enabled": false, "port": 1 },
            "jetstream": { "enabled": true, "memoryStore": { "enabled": true } },
        },
        "container": { "resources": { "limits": { "memory": "1Gi" } } },
        "service": { "patch": [{ "op": "add", "path": "/spec/type", "value": "NodePort" }, { "op": "remove", "path": "/a" }] },
        "extraResources": [{ "kind": "ConfigMap" }],
    }));
    assert_eq!(
        spec["clients"],
        json!({ "maxPayload": "2Mi", "maxPending": "70M", "pingInterval": "30s", "noTls": true })
    );
    assert_eq!(spec["additionalConfig"], json!({ "debug": true, "cluster": { "compression": "s2_fast" } }));
    assert_eq!((&spec["service"]["type"], &conversion.problem), (&json!("NodePort"), &None));
    assert_eq!(
        noted(&conversion),
        [
            "config.merge",
            "config.merge.colour",
            "config.merge.http_port",
            "config.merge.server_tags",
            "config.merge.mqtt",
            "service.ports.nats",
            "config.jetstream.memoryStore.maxSize",
            "service.patch",
            "extraResources",
        ]
    );
}

#[test]
fn the_image_version_and_the_reloader_are_noted() {
    let (_, conversion) = run(&json!({
        "container": { "image": { "tag": "2.11.4-alpine", "digest": "sha256:00" } }, "reloader": { "enabled": false },
        "podTemplate": { "configChecksumAnnotation": true },
    }));
    assert_eq!(
        noted(&conversion),
        [
            "config.merge",
            "container.image.tag",
            "container.image.digest",
            "reloader",
            "podTemplate.configChecksumAnnotation"
        ]
    );
}

#[test]
fn jwts_move_to_a_secret() {
    let merge = json!({ "operator": "eyO", "system_account": "AS", "resolver_preload": { "AS": "eyS", "AB": "eyB" } });
    let (spec, conversion) = run(&json!({ "config": { "resolver": { "enabled": true }, "merge": merge } }));
    assert_eq!(
        spec["auth"],
        json!({ "mode": "Jwt", "jwt": { "secretName": "demo-jwts", "resolver": "Full" } })
    );
    assert_eq!(
        conversion.objects[0]["stringData"],
        json!({ "operator.jwt": "eyO", "SYS.jwt": "eyS", "AB.jwt": "eyB" })
    );
    assert_eq!(conversion.notes, ["config.merge.operator: add SYS.creds to the Secret demo-jwts"]);
}

#[test]
fn the_values_of_other_charts_are_refused() {
    for text in ["nats: {jetstream: {enabled: true}}", "auth: {enabled: true}", "[1]"] {
        assert!(matches!(convert(text, "demo"), Err(ConvertError::OtherChart)), "{text}");
    }
    assert!(!convert("password: hidden: [", "demo").unwrap_err().to_string().contains("hidden"));
}

/// Replaces each value of a full file by values of other types.
#[test]
fn values_of_the_wrong_type_cause_no_panic() {
    fn pointers(value: &Value, at: &str) -> Vec<String> {
        let children: Vec<(String, &Value)> = match value {
            Value::Object(members) => members.iter().map(|(key, it)| (key.replace('/', "~1"), it)).collect(),
            Value::Array(items) => {
                items.iter().enumerate().map(|(index, it)| (index.to_string(), it)).collect()
            }
            _ => Vec::new(),
        };
        children
            .iter()
            .flat_map(|(key, it)| pointers(it, &format!("{at}/{key}")))
            .chain([at.to_owned()])
            .collect()
    }
    let values: Value =
        serde_saphyr::from_str(include_str!("../../tests/testdata/chart/values.yaml")).unwrap();
    for pointer in pointers(&values, "").iter().filter(|it| !it.is_empty()) {
        for wrong in [json!("é"), json!([1])] {
            let mut values = values.clone();
            *values.pointer_mut(pointer).unwrap() = wrong;
            assert!(run(&values).0.is_object(), "{pointer}");
        }
    }
}

#[test]
fn a_manifest_that_wraps_values_is_refused() {
    for (version, kind) in
        [("helm.toolkit.fluxcd.io/v2", "HelmRelease"), ("argoproj.io/v1alpha1", "Application")]
    {
        let manifest = json!({ "apiVersion": version, "kind": kind, "spec": { "values": { "config": {} } } });
        let result = convert(manifest.to_string(), "demo");
        assert!(matches!(result, Err(ConvertError::Manifest(named)) if named == kind));
    }
}
