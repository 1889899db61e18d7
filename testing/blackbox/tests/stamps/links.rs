//! Messages that cross routes, gateways and leafnode connections.

use testkit::jetstream::JetStream;
use testkit::{Member, Network, Site};

use super::*;
use crate::cluster::settle;

/// Account A, with these further lines in its `stamp` block, or without one.
fn accounts(stamp: Option<&str>) -> String {
    let stamp = stamp.map(|lines| format!("stamp {{ subjects: 'jobs.>'\n{lines} }}")).unwrap_or_default();
    format!(
        "accounts {{ A {{ users: [{{user: a, password: p}}, {{user: edge, password: p}}]\n{stamp} }} }}\n"
    )
}

/// The stamps of a forged message on `jobs.a`, of one on `other`, and of a plain one on `jobs.a`.
async fn stamps(from: &Server, to: &Server) -> [Value; 3] {
    let (mut publisher, mut subscriber) = (user(from, "a").await, subscriber(to, "a", "jobs.a").await);
    subscriber.subscribe("other", "2").await;
    settle(&mut publisher, &mut subscriber).await;
    let listed = send(&mut publisher, "jobs.a", &mut subscriber).await;
    let other = send(&mut publisher, "other", &mut subscriber).await;
    publisher.publish("jobs.a", "").await;
    [listed, other, stamp_of(&subscriber.message().await)]
}

fn replaced(user: &str, login: &str) -> [Value; 3] {
    [stamp("A", user, login), Value::Null, stamp("A", user, login)]
}

fn unchanged() -> [Value; 3] {
    [forgery(), forgery(), Value::Null]
}

#[tokio::test]
async fn routes_and_gateways_between_myelin_servers_keep_the_stamp() {
    check_stamp_is_kept(&Target::myelin()).await;
}

async fn check_stamp_is_kept(sender: &Target) {
    let myelin = Target::myelin();
    let site = |name, members: Vec<&Target>| Site::new(name, members).gateway("").top(&accounts(Some("")));
    let network =
        Network::start(vec![site("east", vec![sender, &myelin]), site("west", vec![&myelin])]).await;
    for to in [&network["east"][1], &network["west"][0]] {
        assert_eq!(stamps(&network["east"][0], to).await, replaced("a", "password"));
    }
}

async fn check_links_to(other: Target) {
    let myelin = Target::myelin();
    for is_trusted in [false, true] {
        let trust = if is_trusted {
            "trusted_routes: 'east-*', trusted_gateways: west"
        } else {
            "trusted_leafnodes: '*'"
        };
        let ours = || Member::new(&myelin).top(&accounts(Some(trust)));
        let theirs = || Member::new(&other).top(&accounts(None));
        let expected = |name, login| if is_trusted { unchanged() } else { replaced(name, login) };
        let network = Network::start(vec![Site::of("east", vec![ours(), theirs()])]).await;
        assert_eq!(stamps(&network["east"][1], &network["east"][0]).await, expected("east-1", "route"));
        let sites = [("east", ours()), ("west", theirs())];
        let network =
            Network::start(sites.map(|(name, own)| Site::of(name, vec![own]).gateway("")).into()).await;
        assert_eq!(stamps(&network["west"][0], &network["east"][0]).await, expected("west", "gateway"));
    }
}

#[tokio::test]
async fn messages_of_nats_server_name_its_link_unless_that_is_trusted() {
    let Some(reference) = crate::reference() else { return };
    check_links_to(reference).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_routes_and_gateways_to_the_last_release_keep_the_stamp() {
    let Some(release) = Target::last_release() else { return };
    check_stamp_is_kept(&release).await;
}

async fn hub_and_leaf(hub: &str, leaf: &str, remote: &str) -> Network {
    let myelin = Target::myelin();
    let leaf =
        Site::new("leaf", [&myelin]).top(leaf).leaf_of("hub", "edge:p@", &format!("account: A\n{remote}"));
    Network::start(vec![Site::new("hub", [&myelin]).top(hub).hub(""), leaf]).await
}

#[tokio::test]
async fn a_leafnodes_messages_name_its_user_until_a_reload_trusts_it() {
    let hub = accounts(Some("trusted_leafnodes: other, trusted_routes: '*'"));
    let mut network = hub_and_leaf(&hub, &accounts(None), "").await;
    assert_eq!(stamps(&network["leaf"][0], &network["hub"][0]).await, replaced("edge", "leafnode"));
    let trusting = network.config("hub", 0).replace("trusted_leafnodes: other", "trusted_leafnodes: edge");
    network["hub"][0].reload(&trusting).await.unwrap();
    assert_eq!(stamps(&network["leaf"][0], &network["hub"][0]).await, unchanged());
}

#[tokio::test]
async fn a_hubs_messages_name_the_remote_unless_that_is_trusted() {
    let stamping = accounts(Some(""));
    let network = hub_and_leaf(&stamping, &stamping, "").await;
    let address = network.proxies("hub")[0].leafnode.address().to_string();
    assert_eq!(stamps(&network["hub"][0], &network["leaf"][0]).await, replaced(&address, "leafnode"));
    let network = hub_and_leaf(&stamping, &stamping, "trust_stamps: true").await;
    assert_eq!(stamps(&network["hub"][0], &network["leaf"][0]).await, replaced("a", "password"));
}

#[tokio::test]
async fn a_leafnodes_message_is_stamped_after_mappings_and_never_outgrows_max_payload() {
    let hub = accounts(Some("")).replace("users:", "mappings { in: jobs.a }, users:") + "max_payload: 4096";
    let network = hub_and_leaf(&hub, &accounts(None), "").await;
    let (mut publisher, mut subscriber) =
        (user(&network["leaf"][0], "a").await, subscriber(&network["hub"][0], "a", "jobs.a").await);
    settle(&mut publisher, &mut subscriber).await;
    assert_eq!(send(&mut publisher, "in", &mut subscriber).await, stamp("A", "edge", "leafnode"));
    let body = "x".repeat(4096 - "NATS/1.0\r\nMyelin-Publisher: x\r\n\r\n".len());
    publisher.publish_with_headers("jobs.a", "NATS/1.0\r\nMyelin-Publisher: x\r\n\r\n", &body).await;
    let message = subscriber.message().await;
    assert_eq!((stamp_of(&message), message.payload), (Value::Null, body));
}

#[tokio::test]
async fn a_source_behind_a_leafnode_keeps_its_stamps_only_if_that_is_trusted() {
    let config = |domain: &str, trust| {
        let accounts = accounts(Some(trust)).replace("users:", "jetstream: true, users:");
        format!("{accounts}jetstream {{ store_dir: \"%DIR%/js\", domain: {domain} }}")
    };
    for (trust, expected) in
        [("", stamp("A", "edge", "leafnode")), ("trusted_leafnodes: edge", stamp("A", "a", "password"))]
    {
        let network = hub_and_leaf(&config("hub", trust), &config("leaf", ""), "").await;
        let mut js = JetStream::user(&network["leaf"][0], "a", "p").await;
        js.stream(json!({"name": "S", "subjects": ["jobs.>"]})).await;
        js.publish("jobs.a", "x").await;
        let mut js = JetStream::user(&network["hub"][0], "a", "p").await;
        js.stream(json!({"name": "COPY", "sources": [{"name": "S", "external": {"api": "$JS.leaf.API"}}]}))
            .await;
        assert_eq!(streams::stored(&mut js, "COPY", 1).await, [expected]);
    }
}
