//! Auth callout that an account JWT sets up.

use nkeys::XKey;
use serde_json::{Value, json};
use testkit::jwt::{Key, Operator, User, merged, now};
use testkit::{Cluster, Member, Server};

use super::scopes::scoped;
use super::service::{SUBJECT, Service};
use super::{attempt, may_publish, refused, user_info, user_refused};
use crate::{monitored, target};

/// An account with a callout service, an account that it may use, and one that it may not.
struct Accounts {
    operator: Operator,
    auth: Key,
    app: Key,
    /// A scoped signing key of `app`.
    app_signer: Key,
    other: Key,
    service_user: User,
    /// A bearer token that only leads to the callout.
    sentinel: User,
}

impl Accounts {
    fn new() -> Self {
        let auth = Key::account();
        let nothing = json!({"deny": [">"]});
        Self {
            operator: Operator::default(),
            service_user: auth.issue_user(json!({})),
            sentinel: auth.issue_user(
                json!({"name": "sentinel", "nats": {"bearer_token": true, "pub": nothing, "sub": nothing}}),
            ),
            auth,
            app: Key::account(),
            app_signer: Key::account(),
            other: Key::account(),
        }
    }

    fn config(&self, authorization: Value) -> String {
        let defaults =
            json!({"auth_users": [self.service_user.key.public()], "allowed_accounts": [self.app.public()]});
        let auth = json!({"nats": {"authorization": merged(defaults, authorization)}});
        let app = scoped(&self.app_signer, json!({"pub": {"deny": ["{{name()}}"]}}));
        let [auth, app, other] = [(&self.auth, auth), (&self.app, app), (&self.other, json!({}))]
            .map(|(key, claims)| self.operator.account(key, claims));
        self.operator.memory_config(&[&auth, &app, &other]) + "authorization { timeout: 10 }\n"
    }

    async fn service(&self, server: &Server, xkey: Option<XKey>) -> Service {
        Service::new(self.service_user.connect(server).await, &self.auth, xkey).await
    }

    fn fields(&self) -> Value {
        json!({"jwt": self.sentinel.jwt, "auth_token": "t0k"})
    }
}

#[tokio::test]
async fn the_service_places_users_in_its_own_and_in_allowed_accounts() {
    let accounts = Accounts::new();
    let server = monitored(&accounts.config(json!({}))).await;
    let (mut service, fields) = (accounts.service(&server, None).await, accounts.fields());
    let mut client = attempt(&server, |_| fields.clone()).await;
    let request = service.next().await;
    let nats = &request.claims["nats"];
    assert_eq!(request.claims["sub"], accounts.auth.public());
    assert_eq!(nats["connect_opts"], merged(fields.clone(), json!({"protocol": 1})));
    assert_eq!(nats["client_info"]["user"], accounts.sentinel.key.public());
    assert_eq!(nats["client_info"]["name_tag"], "sentinel");
    let no_limits =
        json!({"issuer_account": accounts.app.public(), "subs": null, "data": null, "payload": null});
    service.allow(&request, &accounts.app_signer, json!({"name": "ann", "nats": no_limits})).await;
    client.expect("PONG\r\n").await;
    let info = user_info(&mut client).await;
    assert_eq!((&info["user"], &info["account"]), (&json!("ann"), &json!(accounts.app.public())));
    assert!(!may_publish(&mut client, "ann").await && may_publish(&mut client, "bob").await);

    let mut inside = service.admit(&server, &fields, &accounts.auth, json!({})).await;
    assert!(!may_publish(&mut inside, SUBJECT).await && !may_publish(&mut service.client, SUBJECT).await);
    accounts.app.issue_user(json!({})).connect(&server).await;
    service.client.expect_silence().await;
}

#[tokio::test]
async fn the_service_cannot_exceed_its_authority() {
    let accounts = Accounts::new();
    let server = monitored(&(accounts.config(json!({})).replace("timeout: 10", "timeout: 3"))).await;
    let (mut service, fields) = (accounts.service(&server, None).await, accounts.fields());
    let in_app = json!({"nats": {"issuer_account": accounts.app.public()}});
    service.fail_user(&server, &fields, &accounts.other, json!({})).await;
    service.fail_user(&server, &fields, &accounts.operator.system, json!({})).await;
    service.fail_user(&server, &fields, &accounts.auth, in_app.clone()).await;
    // A scoped key may not sign limits.
    service.fail_user(&server, &fields, &accounts.app_signer, in_app).await;
    let app = &accounts.app;
    service
        .fail(&server, &fields, |request| {
            request.response(app, json!({"nats": {"jwt": request.user(app, json!({}))}}))
        })
        .await;

    // A JWT that the server refuses does not reach the service.
    let unsigned = accounts.auth.issue_user(json!({}));
    refused(&server, |_| json!({"jwt": unsigned.jwt})).await;
    user_refused(&server, &accounts.auth.issue_user(json!({"exp": now() - 10}))).await;
    service.client.expect_silence().await;
}

#[tokio::test]
async fn a_scoped_key_signs_the_user_but_not_the_response() {
    if !target().is_myelin() {
        return;
    }
    let (Accounts { operator, auth, service_user, sentinel, .. }, signer) = (Accounts::new(), Key::account());
    let callout = json!({"nats": {"authorization": {"auth_users": [service_user.key.public()]}}});
    let token = operator.account(&auth, merged(scoped(&signer, json!({})), callout));
    let server = monitored(&(operator.memory_config(&[&token]) + "authorization { timeout: 10 }")).await;
    let mut service = Service::new(service_user.connect(&server).await, &auth, None).await;
    let fields = json!({"jwt": sentinel.jwt});
    let user =
        json!({"nats": {"issuer_account": auth.public(), "subs": null, "data": null, "payload": null}});
    service.admit(&server, &fields, &signer, user.clone()).await;
    service.key = signer.clone();
    service.fail_user(&server, &fields, &signer, user).await;
}

#[tokio::test]
async fn a_default_sentinel_and_an_xkey_work_across_a_route() {
    let (accounts, xkey) = (Accounts::new(), XKey::new());
    let config = accounts.config(json!({"allowed_accounts": ["*"], "xkey": xkey.public_key()}));
    let top = format!("{config}default_sentinel: \"{}\"", accounts.sentinel.jwt);
    let cluster =
        Cluster::start(vec![Member::new(&target()).top(&top), Member::new(&target()).top(&top)]).await;
    let [near, far] = cluster.servers() else { unreachable!() };
    let mut service = accounts.service(far, Some(xkey)).await;
    service.await_interest(&mut accounts.service_user.connect(near).await).await;
    let mut client =
        service.admit(near, &json!({"user": "ann", "pass": "pw"}), &accounts.other, json!({})).await;
    assert_eq!(user_info(&mut client).await["account"], accounts.other.public());
}

#[tokio::test]
async fn the_target_account_can_revoke_users_of_the_service() {
    let accounts = Accounts::new();
    let server = monitored(&accounts.config(json!({}))).await;
    let mut service = accounts.service(&server, None).await;
    let mut client = service.admit(&server, &accounts.fields(), &accounts.app, json!({"name": "ann"})).await;
    let mut system = accounts.operator.system_client(&server).await;
    let subject = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", accounts.app.public());
    let claims = json!({"nats": {"revocations": {"*": now() + 600}}});
    system.ask(&subject, &accounts.operator.account(&accounts.app, claims)).await;
    client.expect_fatal("User Authentication Revoked").await;
    // nats-server does not check revocations when it admits such a user.
    if target().is_myelin() {
        service.fail_user(&server, &accounts.fields(), &accounts.app, json!({})).await;
    }
}

#[tokio::test]
async fn the_identity_key_of_a_strict_account_signs_neither_a_response_nor_its_user() {
    if !target().is_myelin() {
        return;
    }
    let (operator, auth, signer) = (Operator::default(), Key::account(), Key::account());
    let named = json!({"nats": {"issuer_account": auth.public()}});
    let service_user = signer.issue_user(named.clone());
    let sentinel = signer.issue_user(merged(named.clone(), json!({"nats": {"bearer_token": true}})));
    let nats = json!({
        "signing_keys": [signer.public()], "strict_signing_key_usage": true,
        "authorization": {"auth_users": [service_user.key.public()]},
    });
    let trust = operator.memory_config(&[&operator.account(&auth, json!({"nats": nats}))]);
    let server = monitored(&format!("{trust}authorization {{ timeout: 10 }}")).await;
    let mut service = Service::new(service_user.connect(&server).await, &signer, None).await;
    let fields = json!({"jwt": sentinel.jwt});
    service.admit(&server, &fields, &signer, named.clone()).await;
    service.fail_user(&server, &fields, &auth, json!({})).await;
    service.key = auth;
    service.fail_user(&server, &fields, &signer, named).await;
}
