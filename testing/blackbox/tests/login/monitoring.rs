//! Details of JWT users in `/connz`, events and requests, and the secrecy of bearer tokens.

use serde_json::{Value, json};
use testkit::jwt::{Key, Operator, now};

use super::scopes::scoped;
use super::{Tenant, admitted, next_json, refused, user_info};
use crate::{monitored, target};

fn pick(document: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| document[name].clone()).collect()
}

#[tokio::test]
async fn connz_events_and_user_info_describe_the_jwt() {
    let signer = Key::account();
    let tenant = Tenant::start(json!({"name": "shop", "nats": {"signing_keys": [signer.public()]}})).await;
    let account = tenant.account.public();
    let mut system = tenant.operator.system_client(&tenant.server).await;
    system.subscribe(&format!("$SYS.ACCOUNT.{account}.*"), "1").await;
    let nats = json!({"issuer_account": account, "tags": ["team:a"]});
    let user = signer.issue_user(json!({"name": "ann", "exp": now() + 600, "nats": nats}));
    let mut client = user.connect(&tenant.server).await;

    let info = user_info(&mut client).await;
    assert_eq!(pick(&info, &["user_name", "account_name"]), json!(["ann", "shop"]));
    assert!((500..=600).contains(&(info["expires"].as_u64().unwrap() / 1_000_000_000)), "{info}");

    let expected = json!([user.key.public(), account, user.jwt, signer.public(), "shop", ["team:a"]]);
    let path = format!("/connz?cid={}", client.infos[0]["client_id"]);
    let listed = &tenant.server.get_json(&format!("{path}&auth=true")).await["connections"][0];
    assert_eq!(
        pick(listed, &["authorized_user", "account", "jwt", "issuer_key", "name_tag", "tags"]),
        expected
    );
    let without_auth = &tenant.server.get_json(&path).await["connections"][0];
    assert_eq!(pick(without_auth, &["jwt", "issuer_key", "tags"]), json!([null, null, null]));

    drop(client);
    for kind in ["client_connect", "client_disconnect"] {
        let event = next_json(&mut system).await;
        assert_eq!(event["type"], format!("io.nats.server.advisory.v1.{kind}"));
        assert_eq!(
            pick(&event["client"], &["user", "acc", "jwt", "issuer_key", "name_tag", "tags"]),
            expected
        );
    }
    let has_closed = |connz: &Value| connz["num_connections"] == 1;
    let closed = tenant.server.await_json(&format!("{path}&state=closed"), "it has closed", has_closed).await;
    assert_eq!(
        pick(&closed["connections"][0], &["authorized_user", "jwt", "issuer_key", "tags"]),
        json!([null, user.jwt, signer.public(), ["team:a"]])
    );
}

#[tokio::test]
async fn a_shared_import_describes_the_user_but_passes_no_bearer_token() {
    let (operator, provider, consumer) = (Operator::default(), Key::account(), Key::account());
    let export = json!({"subject": "help", "type": "service"});
    let import = json!({"subject": "help", "type": "service", "account": provider.public(), "share": true});
    let exporting = operator.account(&provider, json!({"nats": {"exports": [export]}}));
    let importing = operator.account(&consumer, json!({"name": "shop", "nats": {"imports": [import]}}));
    let server = monitored(&operator.memory_config(&[&exporting, &importing])).await;
    let mut service = provider.issue_user(json!({})).connect(&server).await;
    service.subscribe("help", "1").await;
    for is_bearer in [false, true] {
        let user =
            consumer.issue_user(json!({"name": "ann", "nats": {"tags": ["a"], "bearer_token": is_bearer}}));
        let mut client = user.connect(&server).await;
        client.request("help", "reply", "").await;
        let headers = service.message().await.headers;
        let info: Value = serde_json::from_str(headers.split_once("Nats-Request-Info:").unwrap().1).unwrap();
        let jwt = (!is_bearer || !target().is_myelin()).then_some(&user.jwt);
        let expected = json!([user.key.public(), "ann", ["a"], consumer.public(), jwt]);
        assert_eq!(pick(&info, &["user", "name_tag", "tags", "issuer_key", "jwt"]), expected);
    }
}

#[tokio::test]
async fn bearer_tokens_are_never_shown() {
    let signer = Key::account();
    let tenant =
        Tenant::start_with(Key::account(), scoped(&signer, json!({"bearer_token": true})), "trace: true")
            .await;
    let own = tenant.account.issue_user(json!({"nats": {"bearer_token": true}}));
    let by_scope = signer.issue_scoped_user(&tenant.account, json!({}));
    let early = tenant.account.issue_user(json!({"nbf": now() + 600, "nats": {"bearer_token": true}}));
    let mut system = tenant.operator.system_client(&tenant.server).await;
    system.subscribe(&format!("$SYS.ACCOUNT.{}.CONNECT", tenant.account.public()), "1").await;
    system.subscribe("$SYS.SERVER.*.CLIENT.AUTH.ERR", "2").await;

    let _open = admitted(&tenant.server, |_| json!({"jwt": own.jwt})).await;
    admitted(&tenant.server, |_| json!({"jwt": by_scope.jwt})).await;
    refused(&tenant.server, |_| json!({"jwt": early.jwt})).await;
    let mut shown = tenant.server.get("/connz?auth=true&state=all").await.body;
    assert!(shown.contains(&own.key.public()) && !shown.contains(&own.jwt));
    // nats-server hides only this one, and only in /connz.
    if target().is_myelin() {
        for _ in 0..3 {
            shown += &system.message().await.payload;
        }
        shown += &tenant.server.log();
        for user in [&own, &by_scope, &early] {
            assert!(!shown.contains(user.jwt.rsplit('.').next().unwrap()), "{shown}");
        }
    }
}
