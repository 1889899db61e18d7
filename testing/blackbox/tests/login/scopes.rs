//! Scoped signing keys and their permission templates.

use serde_json::{Value, json};
use testkit::jwt::{Key, merged};

use super::{Tenant, admitted, may_publish, may_subscribe, user_refused};

/// Account claims with one scoped signing key.
pub(super) fn scoped(signer: &Key, template: Value) -> Value {
    let template = merged(json!({"subs": -1, "data": -1, "payload": -1}), template);
    let scope = json!({"kind": "user_scope", "key": signer.public(), "role": "app", "template": template});
    json!({"name": "shop", "nats": {"tags": ["region:eu"], "signing_keys": [scope]}})
}

#[tokio::test]
async fn a_template_expands_names_and_tags() {
    let signer = Key::account();
    let allow =
        ["{{account-name()}}.{{name()}}", "team.{{tag(team)}}.{{account-tag(region)}}", "u.{{subject()}}"];
    let template = json!({"pub": {"allow": allow}, "sub": {"allow": ["{{tag(absent)}}"]}, "payload": 4});
    let tenant = Tenant::start(scoped(&signer, template)).await;
    let claims = json!({"name": "ann", "nats": {"tags": ["team:a", "team:b"]}});
    let user = signer.issue_scoped_user(&tenant.account, claims);
    let mut client = user.connect(&tenant.server).await;
    for subject in ["shop.ann", "team.a.eu", "team.b.eu", &format!("u.{}", user.key.public())] {
        assert!(may_publish(&mut client, subject).await, "{subject}");
    }
    assert!(!may_publish(&mut client, "shop.bob").await && !may_publish(&mut client, "team.c.eu").await);
    assert!(!may_subscribe(&mut client, "anything").await);
    client.op("PUB shop.ann 5").await;
    client.expect_fatal("Maximum Payload Violation").await;
}

#[tokio::test]
async fn a_scoped_user_may_bring_no_permissions_and_needs_the_tags_of_deny_rules() {
    let signer = Key::account();
    let tenant = Tenant::start(scoped(&signer, json!({"pub": {"deny": ["team.{{tag(team)}}"]}}))).await;
    let user = |nats: Value| signer.issue_scoped_user(&tenant.account, json!({"nats": nats}));
    user(json!({"tags": ["team:a"]})).connect(&tenant.server).await;
    user_refused(&tenant.server, &user(json!({}))).await;
    for own in [json!({"pub": {"allow": [">"]}}), json!({"subs": -1}), json!({"bearer_token": true})] {
        user_refused(&tenant.server, &user(merged(json!({"tags": ["team:a"]}), own))).await;
    }
}

#[tokio::test]
async fn a_scope_sets_bearer_and_restrictions() {
    let signer = Key::account();
    let tenant = Tenant::start(scoped(&signer, json!({"bearer_token": true}))).await;
    let user = signer.issue_scoped_user(&tenant.account, json!({}));
    admitted(&tenant.server, |_| json!({"jwt": user.jwt})).await;
    for template in [
        json!({"src": ["192.0.2.0/24"]}),
        json!({"allowed_connection_types": ["WEBSOCKET"]}),
        json!({"proxy_required": true}),
    ] {
        tenant.update(scoped(&signer, template)).await;
        user_refused(&tenant.server, &user).await;
    }
}

#[tokio::test]
async fn a_wildcard_in_a_name_or_tag_does_not_widen_a_template() {
    let signer = Key::account();
    let template = json!({"sub": {"allow": ["u.{{name()}}.>", "t.{{tag(team)}}"]}, "subs": -1, "payload": -1, "data": -1});
    let scope = json!({"kind": "user_scope", "key": signer.public(), "template": template});
    let tenant = Tenant::start(json!({"nats": {"signing_keys": [scope]}})).await;
    let user = signer
        .issue_scoped_user(&tenant.account, json!({"name": "*", "nats": {"tags": ["team:>", "team:a"]}}));
    let mut client = user.connect(&tenant.server).await;
    assert!(may_subscribe(&mut client, "t.a").await);
    for subject in ["u.ann.>", "t.b"] {
        assert_eq!(may_subscribe(&mut client, subject).await, !crate::target().is_myelin(), "{subject}");
    }
}
