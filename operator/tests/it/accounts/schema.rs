//! What the API server refuses in accounts, users and the related fields of a NatsCluster.

use ::crd::{NatsAccount, NatsCluster, NatsUser};
use operator::kubernetes::writer::Object;
use serde_json::{Value, json};

use super::cluster;
use crate::jetstream::apply;
use crate::support::objects::with;
use crate::support::world::World;

/// Applies `valid`, and then expects each change of it to be refused with a message that contains the text.
async fn assert_refused<K: Object>(valid: Value, cases: Vec<(Value, &str)>) {
    let world = World::empty().await;
    apply::<K>(&world, "demo", valid.clone()).await.unwrap();
    for (changes, part) in cases {
        let error =
            apply::<K>(&world, "demo", with(valid.clone(), changes.clone())).await.unwrap_err().to_string();
        assert!(error.contains(part), "{changes}: {error}");
    }
    let error = apply::<K>(&world, "a.b", valid).await.unwrap_err().to_string();
    assert!(error.contains("choose a metadata.name"), "{error}");
}

#[tokio::test]
async fn an_account_keeps_its_identity_and_says_who_may_import() {
    let export =
        |more: Value| json!({ "exports": [with(json!({ "type": "Stream", "subject": "a" }), more)] });
    let cases = vec![
        (json!({ "clusterRef": { "name": "other" } }), "clusterRef cannot change"),
        (json!({ "accountName": "A" }), "accountName cannot change"),
        (export(json!({})), "say who may import"),
        (export(json!({ "accounts": [] })), "say who may import"),
        (export(json!({ "public": true, "accounts": [{ "name": "a" }] })), "say who may import"),
        (export(json!({ "public": true, "responseType": "Stream" })), "need type Service"),
    ];
    assert_refused::<NatsAccount>(json!({ "clusterRef": { "name": "demo" } }), cases).await;
}

#[tokio::test]
async fn a_user_keeps_its_account_login_and_secret() {
    let cases = vec![
        (json!({ "accountRef": { "name": "other" } }), "accountRef and auth cannot change"),
        (json!({ "auth": "NKey" }), "accountRef and auth cannot change"),
        (json!({ "publicKey": "U".repeat(56) }), "publicKey needs auth: NKey"),
        (json!({ "publicKey": "U".repeat(56) }), "publicKey cannot change"),
        (json!({ "secretName": "other" }), "secretName cannot change"),
        (json!({ "serviceAccountName": "app" }), "set both or neither"),
        (json!({ "auth": "ServiceAccount", "serviceAccountName": "app", "rotation": {} }), "remove rotation"),
    ];
    assert_refused::<NatsUser>(json!({ "accountRef": { "name": "shop" } }), cases).await;
}

#[tokio::test]
async fn a_cluster_needs_consistent_auth_and_listener_settings() {
    let external =
        json!({ "externalAccess": { "domain": "example.com" }, "clients": { "advertise": "a:1" } });
    let cases = vec![
        (json!({ "auth": { "mode": "Callout" } }), "auth.callout go together"),
        (json!({ "auth": { "mode": "Jwt", "jwt": { "secretName": "s" } } }), "cannot change to or from Jwt"),
        (
            json!({ "auth": { "mode": "None", "allowAnonymous": true, "serviceAccounts": {} } }),
            "Config or Callout",
        ),
        (json!({ "auth": { "mode": "Token" } }), "auth.tokenSecretRef go together"),
        (
            json!({ "auth": { "systemUsers": [{ "name": "a" }] } }),
            "exactly one of passwordSecretRef and publicKey",
        ),
        (json!({ "websocket": {} }), "set websocket.noTls to true"),
        (json!({ "websocket": { "tls": {} } }), "name exactly one source"),
        (json!({ "websocket": { "noTls": true, "port": 4222 } }), "no other listener uses"),
        (external, "remove clients.advertise"),
    ];
    assert_refused::<NatsCluster>(cluster(json!({})), cases).await;
}

#[tokio::test]
async fn links_and_mqtt_need_consistent_settings() {
    let gateway =
        |remote: Value| json!({ "gateway": { "remotes": [with(json!({ "name": "west" }), remote)] } });
    let leaf = |remote: Value| json!({ "leafnodes": { "remotes": [with(json!({ "name": "hub", "clusterRef": { "name": "hub" } }), remote)] } });
    let listener = json!({ "listener": { "tls": { "builtin": {}, "verify": true } } });
    let verified = json!({ "leafnodes": listener, "websocket": { "noTls": true } });
    let secret = || json!({ "name": "s" });
    let open = json!({ "auth": { "mode": "None", "allowAnonymous": true }, "leafnodes": { "listener": {} } });
    let cases = vec![
        (json!({ "gateway": { "noTls": true } }), "set gateway.authSecretRef"),
        (json!({ "gateway": { "tls": {} } }), "name exactly one source"),
        (json!({ "gateway": { "port": 6222 } }), "give gateway.port a number"),
        (gateway(json!({})), "exactly one of clusterRef and urls"),
        (gateway(json!({ "urls": ["nats://user:password@west"] })), "urls[0]"),
        (gateway(json!({ "clusterRef": { "name": "west" }, "caSecretRef": secret() })), "remove caSecretRef"),
        (with(open.clone(), json!({ "leafnodes": {}, "mqtt": {} })), "confirm with mqtt.allowAnonymous"),
        (with(open.clone(), verified), "confirm with leafnodes.listener.allowAnonymous"),
        (gateway(json!({ "urls": ["nats://west"], "port": 1 })), "port applies to a clusterRef"),
        (open, "confirm with leafnodes.listener.allowAnonymous"),
        (
            json!({ "mqtt": {}, "leafnodes": { "listener": { "port": 1883 } } }),
            "give leafnodes.listener.port",
        ),
        (leaf(json!({})), "set account in each"),
        (leaf(json!({ "account": "A", "urls": ["tls://hub"] })), "exactly one of clusterRef and urls"),
        (
            leaf(
                json!({ "account": "A", "authSecretRef": secret(), "nkeySecretRef": { "name": "s", "key": "k" } }),
            ),
            "at most one of",
        ),
        (json!({ "mqtt": {}, "jetstream": { "enabled": false } }), "MQTT stores its sessions in JetStream"),
        (json!({ "mqtt": { "streamReplicas": 3 } }), "exceeds the number of servers"),
        (json!({ "mqtt": { "noAuthUser": "app" } }), "set auth.allowAnonymous"),
    ];
    assert_refused::<NatsCluster>(cluster(json!({})), cases).await;
}
