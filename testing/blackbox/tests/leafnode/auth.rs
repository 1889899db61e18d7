//! Logins of leafnodes with configured users and auth callout.

use serde_json::json;
use testkit::Client;
use testkit::jwt::Key;

use super::{
    ACCOUNTS, VIOLATION, assert_joined, await_leaves, expect_end, hub, pairs, raw_attempt, raw_leaf, remote,
    spoke,
};
use crate::login::service::Service;
use crate::target;

#[tokio::test]
async fn each_kind_of_credentials_selects_its_account() {
    let key = Key::user();
    let (public, seed) = (key.public(), format!("nkey: {}", key.seed()));
    let hashed = format!(
        "user: u, password: \"{}\", account: B",
        bcrypt::hash("p", 4).unwrap().replace("$2b$", "$2a$")
    );
    let cases = [
        (ACCOUNTS.to_owned(), "", "b:b@", "", "B"),
        (format!("{ACCOUNTS}no_auth_user: a"), "", "", "", "A"),
        ("authorization { token: secret }".to_owned(), "", "secret@", "", "$G"),
        (format!("accounts {{ B {{ users: [{{nkey: {public}}}] }} }}"), "", "", &seed, "B"),
        ("accounts { B {} }".to_owned(), "account: B", "", "", "B"),
        (ACCOUNTS.to_owned(), &hashed, "u:p@", "", "B"),
        (ACCOUNTS.to_owned(), &format!("nkey: {public}, account: A"), "", &seed, "A"),
        (
            ACCOUNTS.to_owned(),
            "users: [{user: u, password: p}, {user: v, password: p, account: B}]",
            "v:p@",
            "",
            "B",
        ),
    ];
    for (hub_target, spoke_target) in pairs() {
        for (top, login, user, lines, account) in &cases {
            let hub = hub(&hub_target, top, login, "").await;
            let spoke = spoke(&spoke_target, "", remote(&hub, user, lines)).await;
            assert_eq!(await_leaves(&hub, 1).await[0]["account"], *account, "{top} {login}");
            await_leaves(&spoke, 1).await;
        }
    }
}

#[tokio::test]
async fn a_link_joins_one_account_of_each_server() {
    for (hub_target, spoke_target) in pairs() {
        let hub = hub(&hub_target, ACCOUNTS, "", "").await;
        let spoke = spoke(&spoke_target, ACCOUNTS, remote(&hub, "a:a@", "account: B")).await;
        let mut outsiders = [Client::user(&hub, "b", "b").await, Client::user(&spoke, "a", "a").await];
        for outsider in &mut outsiders {
            outsider.subscribe("settle.*", "1").await;
            outsider.flush().await;
        }
        assert_joined(&mut Client::user(&hub, "a", "a").await, &mut Client::user(&spoke, "b", "b").await)
            .await;
        for outsider in &mut outsiders {
            outsider.expect_silence().await;
        }
    }
}

#[tokio::test]
async fn the_listeners_own_users_exclude_all_others() {
    let key = Key::user();
    for login in [
        "user: u, password: p".to_owned(),
        format!("nkey: {}", key.public()),
        "users: [{user: u, password: p}]".into(),
    ] {
        let hub = hub(&target(), &format!("{ACCOUNTS}no_auth_user: a"), &login, "").await;
        for fields in [
            json!({}),
            json!({"user": "a", "pass": "a"}),
            json!({"user": "u"}),
            json!({"user": "u", "pass": "wrong"}),
            json!({"user": key.public()}),
            json!({"nkey": key.public(), "sig": key.sign("another nonce")}),
        ] {
            expect_end(&mut raw_attempt(&hub, fields).await, VIOLATION).await;
        }
        let mut client = Client::open(hub.client_addr()).await;
        client.send("CONNECT {\"user\":\"u\",\"pass\":\"p\"}\r\n").await;
        client.expect_fatal(VIOLATION).await;
    }
}

#[tokio::test]
async fn connection_types_and_the_account_limit_apply() {
    let accounts = "accounts { A { limits: {max_leafnodes: 1, max_connections: 1}, users: [
        {user: client, password: p, allowed_connection_types: [STANDARD, LEAFNODE_WS]}
        {user: leaf, password: p, allowed_connection_types: [LEAFNODE]}] } }";
    let hub = hub(&target(), accounts, "", "").await;
    expect_end(&mut raw_attempt(&hub, json!({"user": "client", "pass": "p"})).await, VIOLATION).await;
    let _client = Client::user(&hub, "client", "p").await;
    let login = json!({"user": "leaf", "pass": "p"});
    let first = raw_leaf(&hub, login.clone()).await;
    expect_end(&mut raw_attempt(&hub, login.clone()).await, "maximum account active connections exceeded")
        .await;
    drop(first);
    hub.await_json("/accountz?acc=A", "room", |page| page["account_detail"]["leafnode_connections"] == 0)
        .await;
    raw_leaf(&hub, login).await;
}

#[tokio::test]
async fn a_refused_spoke_logs_the_reason_without_its_secret() {
    let hub = hub(&target(), "authorization { token: right }", "", "").await;
    let spoke = spoke(&target(), "", remote(&hub, "hunter2@", "")).await;
    spoke.await_log(VIOLATION).await;
    if hub.target().is_myelin() {
        let shown = [hub.log(), spoke.log(), spoke.get_json("/varz").await.to_string()].concat();
        let closed = hub.get_json("/connz?state=closed&auth=1").await.to_string();
        assert!(!shown.contains("hunter2") && !closed.contains("hunter2"), "{shown}{closed}");
    }
}

#[tokio::test]
async fn auth_callout_decides_about_a_leafnode() {
    let issuer = Key::account();
    let callout = format!(
        "auth_callout {{ issuer: {}, account: A, auth_users: [a], allowed_accounts: [A] }}",
        issuer.public()
    );
    let hub = hub(&target(), &format!("{ACCOUNTS}authorization {{ timeout: 30\n{callout} }}"), "", "").await;
    let mut service = Service::new(Client::user(&hub, "a", "a").await, &issuer, None).await;
    service.client.flush().await;
    let mut leaf = raw_attempt(&hub, json!({"user": "b", "pass": "b"})).await;
    let request = service.next().await;
    let nats = &request.claims["nats"];
    assert_eq!(json!([nats["client_info"]["kind"], nats["connect_opts"]["user"]]), json!(["Leafnode", "b"]));
    service.allow(&request, &issuer, json!({"aud": "B", "nats": {"pub": {"deny": ["closed"]}}})).await;
    let info = leaf.next_info().await;
    assert_eq!(json!([info["remote_account"], info["export"]]), json!(["B", {"deny": ["closed"]}]));

    let mut leaf = raw_attempt(&hub, json!({"user": "b", "pass": "b"})).await;
    let request = service.next().await;
    service.send(&request, request.response(&issuer, json!({"nats": {"error": "no"}}))).await;
    expect_end(&mut leaf, VIOLATION).await;
}
