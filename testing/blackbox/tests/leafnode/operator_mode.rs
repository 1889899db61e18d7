//! Leafnodes with user JWTs.

use serde_json::{Value, json};
use testkit::jwt::{Key, Operator, User, merged, now};
use testkit::{Builder, Client, Network, Server, Site, before_expiry};

use super::{VIOLATION, assert_joined, await_leaves, expect_end, hub, pairs, remote, spoke_config};
use crate::target;

const FULL: &str = "maximum account active connections exceeded";

async fn attempt(hub: &Server, user: &User) -> Client {
    let mut leaf = Client::open(hub.leafnode_addr()).await;
    let fields = merged(json!({"name": user.key.public()}), user.fields(&leaf));
    leaf.send(format!("CONNECT {fields}\r\n")).await;
    leaf
}

async fn admitted(hub: &Server, user: &User) -> Client {
    let mut leaf = attempt(hub, user).await;
    assert_eq!(leaf.next_info().await["connect_info"], true);
    leaf
}

async fn update(hub: &Server, operator: &Operator, account: &Key, claims: Value) {
    let mut system = operator.system_client(hub).await;
    system.subscribe("reply", "1").await;
    let subject = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", account.public());
    system.request(&subject, "reply", &operator.account(account, claims)).await;
    assert!(system.message().await.payload.contains("\"code\":200"));
}

#[tokio::test]
async fn a_creds_file_joins_the_accounts_of_two_operators() {
    for (hub_target, spoke_target) in pairs() {
        let [(operator, account), (own_operator, own_account)] =
            [(); 2].map(|()| (Operator::default(), Key::account()));
        let hub =
            hub(&hub_target, &operator.memory_config(&[&operator.account(&account, json!({}))]), "", "")
                .await;
        let lines = format!("credentials: \"%DIR%/leaf.creds\"\naccount: {}", own_account.public());
        let trust = own_operator.memory_config(&[&own_operator.account(&own_account, json!({}))]);
        let spoke = Builder::new(&spoke_target)
            .file("leaf.creds", account.issue_user(json!({})).creds())
            .config(spoke_config(&trust, &[remote(&hub, "", &lines)]))
            .start()
            .await;
        let mut near = own_account.issue_user(json!({})).connect(&spoke).await;
        assert_joined(&mut account.issue_user(json!({})).connect(&hub).await, &mut near).await;
        assert_eq!(await_leaves(&hub, 1).await[0]["account"], account.public());
    }
}

#[tokio::test]
async fn claims_limit_expire_and_revoke_leafnodes() {
    let (operator, account) = (Operator::default(), Key::account());
    let trust =
        operator.config(r#"{type: full, dir: "%DIR%/jwt"}"#, &[&operator.account(&account, json!({}))]);
    let hub = hub(&target(), &trust, "", "").await;
    let client_only = account.issue_user(json!({"nats": {"allowed_connection_types": ["STANDARD"]}}));
    expect_end(&mut attempt(&hub, &client_only).await, VIOLATION).await;
    let mut brief =
        before_expiry(async |exp| admitted(&hub, &account.issue_user(json!({"exp": exp}))).await).await;
    let last = brief.read_to_end().await.pop().unwrap().line();
    assert!(last.contains("User Authentication Expired"), "{last}");

    let [revoked, kept, newest] = [(); 3].map(|()| account.issue_user(json!({"iat": now() - 100})));
    let (mut first, mut second) = (admitted(&hub, &revoked).await, admitted(&hub, &kept).await);
    update(&hub, &operator, &account, json!({"nats": {"revocations": {revoked.key.public(): now()}}})).await;
    expect_end(&mut first, "User Authentication Revoked").await;
    await_leaves(&hub, 1).await;

    let mut third = admitted(&hub, &newest).await;
    update(&hub, &operator, &account, json!({"nats": {"limits": {"leaf": 1}}})).await;
    if hub.target().is_myelin() {
        expect_end(&mut third, FULL).await;
        second.flush().await;
    }
    expect_end(&mut attempt(&hub, &newest).await, FULL).await;

    before_expiry(async |exp| update(&hub, &operator, &account, json!({"exp": exp})).await).await;
    expect_end(&mut second, "Account Authentication Expired").await;
}

#[tokio::test]
async fn the_leaf_limit_covers_the_cluster() {
    let (operator, account) = (Operator::default(), Key::account());
    let trust =
        operator.memory_config(&[&operator.account(&account, json!({"nats": {"limits": {"leaf": 1}}}))]);
    let network = Network::start(vec![Site::new("east", [&target(), &target()]).top(&trust).hub("")]).await;
    let _loads_the_account = account.issue_user(json!({})).connect(&network["east"][1]).await;
    let mut first = admitted(&network["east"][0], &account.issue_user(json!({}))).await;
    // A login does not wait for the counts of other servers, so the limit takes effect a little later.
    testkit::eventually("the other server refuses a leafnode", async || {
        let mut second = attempt(&network["east"][1], &account.issue_user(json!({}))).await;
        let is_refused = second.next().await.line().contains(FULL);
        drop(second);
        await_leaves(&network["east"][1], 0).await;
        // While both are connected, either may be closed as the one too many.
        if network["east"][0].get_json("/leafz").await["leafnodes"] == 0 {
            first = attempt(&network["east"][0], &account.issue_user(json!({}))).await;
        }
        is_refused.then_some(())
    })
    .await;
    drop(first);
}
