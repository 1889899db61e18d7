//! The user and the login method of each kind of login.

use testkit::jwt::{Key, Operator};

use super::*;
use crate::login::service::Service;

#[tokio::test]
async fn a_token_and_an_anonymous_client_have_no_user() {
    let mut server = server("").await;
    let mut client = Client::ready_with(&server, json!({"user": "admin", "pass": "secret"})).await;
    server.reload("stamp: stamped").await.unwrap();
    assert_eq!(own_stamp(&mut client).await, json!({"account": "$G", "login": "none"}));
    server.reload("stamp: stamped\nauthorization { token: secret }").await.unwrap();
    let mut client = Client::ready_with(&server, json!({"auth_token": "secret", "user": "secret"})).await;
    assert_eq!(own_stamp(&mut client).await, json!({"account": "$G", "login": "token"}));
}

#[tokio::test]
async fn configured_users_show_their_proof_and_any_name_stays_text() {
    let (key, odd) = (Key::user(), "a\",\r\nB: =?\u{e9}");
    let users = format!(
        r#"{{user: guest, password: p}}, {{nkey: {}}}, {{user: "a\",\r\nB: =?é", password: p}}"#,
        key.public()
    );
    let server =
        server(&format!("accounts {{ A {{ stamp: stamped, users: [{users}] }} }}\nno_auth_user: guest"))
            .await;
    assert_eq!(own_stamp(&mut Client::ready(&server).await).await, stamp("A", "guest", "none"));
    let mut client = user(&server, odd).await;
    assert_eq!(own_stamp(&mut client).await, stamp("A", odd, "password"));

    // A second CONNECT changes the stamp.
    client.connect(json!({"user": "guest", "pass": "p"})).await;
    assert_eq!(own_stamp(&mut client).await, stamp("A", "guest", "password"));
    let mut client = Client::open(server.client_addr()).await;
    client.connect(json!({"nkey": key.public(), "sig": key.sign_nonce(&client)})).await;
    assert_eq!(own_stamp(&mut client).await, stamp("A", &key.public(), "nkey"));
}

#[tokio::test]
async fn a_callout_login_has_only_the_name_that_the_service_gave() {
    let issuer = Key::account();
    let server = server(&format!(
        "accounts {{ AUTH {{ users: [{{user: auth, password: p}}] }}, A {{ stamp: stamped }} }}
        authorization {{ timeout: 30, auth_callout {{ issuer: {}, account: AUTH, auth_users: [auth] }} }}",
        issuer.public()
    ))
    .await;
    let mut service = Service::new(user(&server, "auth").await, &issuer, None).await;
    let claimed = json!({"user": "admin", "pass": "secret", "headers": true});
    for (name, expected) in
        [("Ann", stamp("A", "Ann", "callout")), ("", json!({"account": "A", "login": "callout"}))]
    {
        let mut client = service.admit(&server, &claimed, &issuer, json!({"aud": "A", "name": name})).await;
        assert_eq!(own_stamp(&mut client).await, expected);
    }
}

#[tokio::test]
async fn tags_of_an_account_jwt_list_the_subjects() {
    let (operator, account, leaf) = (Operator::default(), Key::account(), Key::user());
    let tagged = |tags: Value| operator.account(&account, json!({"nats": {"tags": tags}}));
    let trusted = format!("myelin.dev/stamp-trusted-leafnode:{}", leaf.public().to_lowercase());
    let first = tagged(json!(["myelin.dev/stamp:stamped", "myelin.dev/stamp:%4aobs.>", trusted, "other"]));
    let server = server(&operator.config(r#"{type: full, dir: "%DIR%/jwt"}"#, &[&first])).await;
    let ann = account.issue_user(json!({"name": "Ann", "nats": {"bearer_token": true}}));
    let (mut publisher, mut subscriber) = (ann.connect(&server).await, ann.connect(&server).await);
    subscriber.subscribe(">", "1").await;
    let own = json!({"account": account.public(), "user": ann.key.public(), "name": "Ann", "login": "jwt"});
    assert_eq!(send(&mut publisher, "Jobs.a", &mut subscriber).await, own);
    let detail = server.get_json(&format!("/accountz?acc={}", account.public())).await;
    let shown = json!({"subjects": ["stamped", "Jobs.>"], "trusted_leafnodes": [leaf.public()]});
    assert_eq!(detail["account_detail"]["stamp"], shown);

    let mut system = operator.system_client(&server).await;
    let update = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", account.public());
    for (tags, expected) in [(json!(["myelin.dev/stamp:a..b"]), Value::Null), (json!(["other"]), forgery())] {
        assert_eq!(system.ask(&update, &tagged(tags)).await["data"]["code"], 200);
        testkit::eventually("the connected client follows the new JWT", async || {
            (send(&mut publisher, "Jobs.a", &mut subscriber).await == expected).then_some(())
        })
        .await;
    }
    server.await_log("ignoring tag \"myelin.dev/stamp:a..b\"").await;
}
