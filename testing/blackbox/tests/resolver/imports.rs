//! Imports and exports in account JWTs.

use serde_json::{Value, json};
use testkit::jwt::{Key, merged, now};
use testkit::{Client, Server, before_expiry, eventually};

use super::{FULL, Issuer, UPDATE, connect, detail};
use crate::target;

/// An exporter with the stream `events.>` and the service `jobs.*`, and an account that imports both.
struct Pair {
    issuer: Issuer,
    server: Server,
    exporter: Key,
    importer: Key,
}

impl Pair {
    async fn new() -> Self {
        let issuer = Issuer::new();
        Self {
            server: issuer.server(FULL, &[]).await,
            issuer,
            exporter: Key::account(),
            importer: Key::account(),
        }
    }

    /// Pushes the exporter, with `export` merged into both exports and `nats` into its claims.
    async fn export(&self, export: Value, nats: Value) {
        let exports = [("events.>", "stream"), ("jobs.*", "service")]
            .map(|(subject, kind)| merged(json!({"subject": subject, "type": kind}), export.clone()));
        let token = self.issuer.account(&self.exporter, merged(json!({"exports": exports}), nats));
        self.issuer.push(&self.server, &token).await;
    }

    /// The importer's JWT. `activation` is the signer of activation tokens and a patch for their claims.
    fn importer_jwt(&self, activation: Option<(&Key, Value)>) -> String {
        let imports = [("events.>", "stream", "in.>"), ("jobs.*", "service", "out.$1")].map(|(subject, kind, local)| {
            let token = activation.as_ref().map(|(signer, claims)| {
                let nats = json!({"type": "activation", "subject": subject, "kind": kind});
                signer.issue(merged(json!({"sub": self.importer.public(), "nats": nats}), claims.clone()))
            });
            json!({
                "account": self.exporter.public(), "subject": subject, "type": kind, "local_subject": local,
                "token": token.unwrap_or_default(),
            })
        });
        self.issuer.account(&self.importer, json!({"imports": imports}))
    }

    async fn import(&self, activation: Option<(&Key, Value)>) {
        self.issuer.push(&self.server, &self.importer_jwt(activation)).await;
    }

    async fn clients(&self) -> Clients {
        let mut importer = connect(&self.server, &self.importer).await;
        importer.subscribe("in.*", "1").await;
        let mut exporter = connect(&self.server, &self.exporter).await;
        exporter.subscribe("jobs.*", "1").await;
        Clients { exporter, importer }
    }
}

struct Clients {
    exporter: Client,
    importer: Client,
}

/// Whether a message from one client reaches the other, on this subject.
async fn crosses(from: &mut Client, subject: &str, to: &mut Client, arrives_as: &str) -> bool {
    from.publish(subject, "").await;
    from.flush().await;
    let arrived: Vec<_> = to.drain().await.iter().map(|frame| frame.message().subject).collect();
    assert!(arrived.is_empty() || arrived == [arrives_as], "{arrived:?}");
    !arrived.is_empty()
}

impl Clients {
    /// Whether the stream and the service work.
    async fn links(&mut self) -> [bool; 2] {
        [
            crosses(&mut self.exporter, "events.a", &mut self.importer, "in.a").await,
            crosses(&mut self.importer, "out.b", &mut self.exporter, "jobs.b").await,
        ]
    }
}

#[tokio::test]
async fn imports_follow_the_exporters_updates() {
    let pair = Pair::new().await;
    pair.export(json!({}), json!({})).await;
    pair.import(None).await;
    let mut clients = pair.clients().await;
    assert_eq!(clients.links().await, [true; 2]);
    clients.importer.subscribe("reply", "2").await;
    clients.importer.request("out.b", "reply", "").await;
    let reply = clients.exporter.message().await.reply.unwrap();
    clients.exporter.publish(&reply, "done").await;
    assert_eq!(clients.importer.message().await.payload, "done");

    pair.export(json!({}), json!({"exports": []})).await;
    assert_eq!(clients.links().await, [false; 2]);
    let shown = detail(&pair.server, &pair.importer).await;
    assert_eq!(
        (&shown["imports"][0]["subject"], &shown["imports"][0]["invalid"]),
        (&json!("events.>"), &json!(true))
    );
    pair.export(json!({}), json!({})).await;
    assert_eq!(clients.links().await, [true; 2]);
    pair.issuer.push(&pair.server, &pair.issuer.account(&pair.importer, json!({}))).await;
    assert_eq!(clients.links().await, [false; 2]);
}

#[tokio::test]
async fn an_import_starts_when_its_exporter_arrives() {
    let pair = Pair::new().await;
    pair.import(None).await;
    let mut importer = connect(&pair.server, &pair.importer).await;
    importer.subscribe("in.*", "1").await;
    assert_eq!(detail(&pair.server, &pair.importer).await["complete"], false);
    pair.export(json!({}), json!({})).await;
    let mut exporter = connect(&pair.server, &pair.exporter).await;
    assert!(crosses(&mut exporter, "events.a", &mut importer, "in.a").await);
    assert_eq!(detail(&pair.server, &pair.importer).await["complete"], true);
}

#[tokio::test]
async fn a_private_export_needs_an_activation_that_is_not_revoked() {
    let pair = Pair::new().await;
    pair.export(json!({"token_req": true}), json!({})).await;
    pair.import(None).await;
    let mut clients = pair.clients().await;
    assert_eq!(clients.links().await, [false; 2]);
    let issued = now() - 100;
    pair.import(Some((&pair.exporter, json!({"iat": issued})))).await;
    assert_eq!(clients.links().await, [true; 2]);
    pair.export(json!({"token_req": true, "revocations": {pair.importer.public(): issued}}), json!({})).await;
    assert_eq!(clients.links().await, [false; 2]);
    pair.import(Some((&pair.exporter, json!({"iat": issued + 1})))).await;
    if !target().is_myelin() {
        // nats-server restores the stream only for new subscriptions.
        clients = pair.clients().await;
    }
    assert_eq!(clients.links().await, [true; 2]);
}

#[tokio::test]
async fn an_activation_of_the_identity_key_ends_when_the_exporter_requires_signing_keys() {
    if !target().is_myelin() {
        return;
    }
    let (pair, signer) = (Pair::new().await, Key::account());
    let keys =
        |is_strict: bool| json!({"signing_keys": [signer.public()], "strict_signing_key_usage": is_strict});
    let by_signer = json!({"nats": {"issuer_account": pair.exporter.public()}});
    pair.export(json!({"token_req": true}), keys(false)).await;
    pair.import(Some((&pair.exporter, json!({})))).await;
    let mut clients = pair.clients().await;
    clients.exporter = signer.issue_user(by_signer.clone()).connect(&pair.server).await;
    clients.exporter.subscribe("jobs.*", "1").await;
    assert_eq!(clients.links().await, [true; 2]);
    pair.export(json!({"token_req": true}), keys(true)).await;
    assert_eq!(clients.links().await, [false; 2]);
    pair.import(Some((&signer, by_signer))).await;
    assert_eq!(clients.links().await, [true; 2]);

    let without_keys = pair.issuer.account(&pair.exporter, json!({"strict_signing_key_usage": true}));
    let response = pair.issuer.ask(&pair.server, UPDATE, &without_keys).await;
    assert!(response.contains("strict_signing_key_usage needs a signing key"), "{response}");
}

#[tokio::test]
async fn an_activation_ends_with_its_signing_key() {
    let (pair, signer) = (Pair::new().await, Key::account());
    pair.export(json!({"token_req": true}), json!({"signing_keys": [signer.public()]})).await;
    let by_signer = json!({"nats": {"issuer_account": pair.exporter.public()}});
    pair.import(Some((&signer, by_signer.clone()))).await;
    let mut clients = pair.clients().await;
    assert_eq!(clients.links().await, [true; 2]);
    pair.export(json!({"token_req": true}), json!({})).await;
    assert_eq!(clients.links().await, [false; 2]);
    // The importer cannot sign for the exporter.
    pair.import(Some((&pair.importer, by_signer))).await;
    assert_eq!(clients.links().await, [false; 2]);
}

#[tokio::test]
async fn a_scoped_signing_key_activates_no_import() {
    if !target().is_myelin() {
        return;
    }
    let (pair, signer) = (Pair::new().await, Key::account());
    let scope = json!({"kind": "user_scope", "key": signer.public(), "role": "guest", "template": {}});
    pair.export(json!({"token_req": true}), json!({"signing_keys": [scope]})).await;
    pair.import(Some((&signer, json!({"nats": {"issuer_account": pair.exporter.public()}})))).await;
    let mut clients = pair.clients().await;
    assert_eq!(clients.links().await, [false; 2]);
    pair.export(json!({"token_req": true}), json!({"signing_keys": [signer.public()]})).await;
    assert_eq!(clients.links().await, [true; 2]);
    pair.export(json!({"token_req": true}), json!({"signing_keys": [scope]})).await;
    assert_eq!(clients.links().await, [false; 2]);
}

#[tokio::test]
async fn an_activation_expires() {
    let pair = Pair::new().await;
    pair.export(json!({"token_req": true}), json!({})).await;
    pair.import(None).await;
    let mut clients = pair.clients().await;
    before_expiry(async |exp| {
        pair.import(Some((&pair.exporter, json!({"exp": exp})))).await;
        assert_eq!(clients.links().await, [true; 2]);
    })
    .await;
    // nats-server keeps these imports active.
    if target().is_myelin() {
        eventually("the imports end", async || (clients.links().await == [false; 2]).then_some(())).await;
    }
}

/// CVE-2021-3127.
#[tokio::test]
async fn an_activation_for_another_account_or_subject_is_refused() {
    let pair = Pair::new().await;
    for claims in [json!({"sub": Key::account().public()}), json!({"nats": {"subject": "other"}})] {
        let token = pair.importer_jwt(Some((&pair.exporter, claims)));
        let response = pair.issuer.ask_json(&pair.server, UPDATE, &token).await;
        let description = response["error"]["description"].as_str().unwrap();
        assert!(description.starts_with("jwt validation failed - "), "{response}");
    }
}

#[tokio::test]
async fn a_token_position_admits_only_the_importers_own_key() {
    let Pair { issuer, server, exporter, importer } = Pair::new().await;
    let export = json!({"subject": "tenant.*", "type": "stream", "account_token_position": 2});
    issuer.push(&server, &issuer.account(&exporter, json!({"exports": [export]}))).await;
    let (own, other) = (format!("tenant.{}", importer.public()), format!("tenant.{}", exporter.public()));
    let imports = [own.as_str(), &other, "tenant.*"]
        .map(|subject| json!({"account": exporter.public(), "subject": subject, "type": "stream"}));
    issuer.push(&server, &issuer.account(&importer, json!({"imports": imports}))).await;
    let (mut from, mut to) = (connect(&server, &exporter).await, connect(&server, &importer).await);
    to.subscribe(">", "1").await;
    assert!(crosses(&mut from, &own, &mut to, &own).await);
    assert!(!crosses(&mut from, &other, &mut to, &other).await);
}

/// CVE-2020-28466.
#[tokio::test]
async fn an_import_that_closes_a_cycle_is_inactive() {
    let Pair { issuer, server, exporter: first, importer: second } = Pair::new().await;
    let service = json!({"subject": "loop", "type": "service"});
    let claims = |from: Option<&Key>| {
        let import = from.map(|from| merged(service.clone(), json!({"account": from.public()})));
        json!({"exports": [service], "imports": Vec::from_iter(import)})
    };
    issuer.push(&server, &issuer.account(&first, claims(None))).await;
    issuer.push(&server, &issuer.account(&second, claims(Some(&first)))).await;
    let (mut in_first, mut in_second) = (connect(&server, &first).await, connect(&server, &second).await);
    in_first.op("SUB loop 1").await;
    in_first.flush().await;
    issuer.push(&server, &issuer.account(&first, claims(Some(&second)))).await;
    assert_eq!(detail(&server, &first).await["complete"], false);
    assert!(crosses(&mut in_second, "loop", &mut in_first, "loop").await);

    issuer.push(&server, &issuer.account(&second, claims(None))).await;
    in_second.subscribe("loop", "1").await;
    assert!(crosses(&mut in_first, "loop", &mut in_second, "loop").await);
}

#[tokio::test]
async fn latency_and_trace_settings_take_effect() {
    let pair = Pair::new().await;
    let latency = json!({"sampling": 100, "results": "latency"});
    let export = json!({"subject": "jobs.*", "type": "service", "service_latency": latency});
    pair.export(json!({}), json!({"exports": [export], "trace": {"dest": "traces"}})).await;
    pair.import(None).await;
    let Clients { mut exporter, mut importer } = pair.clients().await;
    exporter.subscribe("latency", "2").await;
    exporter.subscribe("traces", "3").await;
    importer.subscribe("reply", "2").await;
    importer.request("out.a", "reply", "").await;
    let reply = exporter.message().await.reply.unwrap();
    exporter.publish(&reply, "").await;
    assert_eq!(exporter.message().await.subject, "latency");
    let sampled = "NATS/1.0\r\ntraceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\r\n\r\n";
    exporter.publish_with_headers("anything", sampled, "").await;
    assert_eq!(exporter.message().await.subject, "traces");
}

#[tokio::test]
async fn an_account_can_import_only_its_own_connz_from_a_system_account_without_exports() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let (server, system) = (issuer.server(FULL, &[]).await, issuer.operator.system.public());
    let import = |owner: &str, local: &str| json!({"type": "service", "account": system, "subject": format!("$SYS.REQ.ACCOUNT.{owner}.CONNZ"), "local_subject": local});
    let imports = [import(&key.public(), "own"), import(&system, "other"), import("*", "any.*")];
    issuer.push(&server, &issuer.account(&key, json!({"imports": imports}))).await;
    let mut client = super::requester(&server, &key).await;
    assert!(client.request("own", "", "").await.payload.contains("num_connections"));
    for subject in ["other".to_owned(), format!("any.{system}")] {
        assert!(client.request(&subject, "", "").await.headers.contains("503"), "{subject}");
    }
}

#[tokio::test]
async fn the_hash_of_an_account_stands_in_mappings_exports_and_imports() {
    let Pair { issuer, server, exporter, importer } = Pair::new().await;
    let own = "events.{{account-hash()}}";
    let nats =
        json!({"exports": [{"subject": own, "type": "stream"}], "mappings": {"in": [{"subject": own}]}});
    issuer.push(&server, &issuer.account(&exporter, nats)).await;
    let import = json!({"account": exporter.public(), "subject": "events.{{account-hash-import()}}", "type": "stream"});
    issuer.push(&server, &issuer.account(&importer, json!({"imports": [import]}))).await;
    let (mut from, mut to) = (connect(&server, &exporter).await, connect(&server, &importer).await);
    to.subscribe("events.*", "1").await;
    from.publish("in", "").await;
    let subject = to.message().await.subject;
    assert_eq!(subject.len(), "events.".len() + 8, "{subject}");
}
