//! A link as the boundary between JetStream domains.

use serde_json::json;
use testkit::Client;
use testkit::jetstream::JetStream;

use super::{
    ACCOUNTS, assert_joined, await_leaves, crossing, hub, pairs, remote, spoke, spoke_config, start,
};

pub(super) fn jetstream(domain: &str) -> String {
    format!(
        "jetstream {{ store_dir: \"%DIR%/js\"\n{domain} }}\n{}",
        ACCOUNTS.replace("A {", "A { jetstream: true\n")
    )
}

#[tokio::test]
async fn each_domain_answers_under_its_own_prefix() {
    for (hub_target, spoke_target) in pairs() {
        let hub = hub(&hub_target, &jetstream("domain: hub"), "", "").await;
        let remotes = [remote(&hub, "a:a@", "account: A"), remote(&hub, "s:s@", "account: SYS")];
        let spoke = start(&spoke_target, spoke_config(&jetstream("domain: edge"), &remotes)).await;
        let links = await_leaves(&hub, 2).await;
        let (mut up, mut down) = (Client::user(&hub, "a", "a").await, Client::user(&spoke, "a", "a").await);
        assert_joined(&mut up, &mut down).await;
        for (server, own) in [(&hub, "hub"), (&spoke, "edge")] {
            let mut js = JetStream::user(server, "a", "a").await;
            for (subject, domain) in
                [("$JS.API.INFO", own), ("$JS.hub.API.INFO", "hub"), ("$JS.edge.API.INFO", "edge")]
            {
                let info: serde_json::Value =
                    serde_json::from_str(&js.request(subject, "", "").await.payload).unwrap();
                assert_eq!(info["domain"], domain, "{subject} at {own}");
            }
        }
        let subjects = ["$JS.API.X", "$KV.bucket.key", "$OBJ.bucket.x", "$JS.other.API.X"];
        assert_eq!(crossing(&mut down, &mut up, &subjects).await, ["$JS.other.API.X"]);
        assert_eq!(crossing(&mut up, &mut down, &subjects).await, ["$JS.other.API.X"]);
        let now = await_leaves(&hub, 2).await;
        let highest = |leaves: &serde_json::Value| leaves[0]["id"].as_u64().max(leaves[1]["id"].as_u64());
        assert_eq!(highest(&now), highest(&links));
    }
}

#[tokio::test]
async fn default_js_domain_sends_the_plain_api_to_the_hub() {
    for (hub_target, spoke_target) in pairs() {
        for (hub_top, domain) in
            [(jetstream("domain: hub"), "hub"), (jetstream("") + "default_js_domain { A: \"\" }", "")]
        {
            let hub = hub(&hub_target, &hub_top, "", "").await;
            let top = format!("{ACCOUNTS}default_js_domain {{ A: \"{domain}\" }}");
            let spoke = spoke(&spoke_target, &top, remote(&hub, "a:a@", "account: A")).await;
            assert_joined(&mut Client::user(&hub, "a", "a").await, &mut Client::user(&spoke, "a", "a").await)
                .await;
            let mut js = JetStream::user(&spoke, "a", "a").await;
            js.stream(json!({"name": "KV_b", "subjects": ["$KV.b.>"], "storage": "memory"})).await;
            // Without a domain, the stream's interest must reach the spoke first.
            assert_joined(&mut Client::user(&hub, "a", "a").await, &mut Client::user(&spoke, "a", "a").await)
                .await;
            assert_eq!(js.publish("$KV.b.key", "value").await, 1, "{domain:?}");
        }
    }
}

#[tokio::test]
async fn an_empty_default_domain_leaves_the_api_to_the_hub_although_the_spoke_has_jetstream() {
    let passes = "default_js_domain { A: \"\" }";
    let hub = hub(&crate::target(), &(jetstream("") + passes), "", "").await;
    let top = format!("{ACCOUNTS}{passes}\njetstream {{ store_dir: \"%DIR%/js\", domain: edge }}");
    let spoke = spoke(&crate::target(), &top, remote(&hub, "a:a@", "account: A")).await;
    assert_joined(&mut Client::user(&hub, "a", "a").await, &mut Client::user(&spoke, "a", "a").await).await;
    JetStream::user(&spoke, "a", "a").await.stream(json!({"name": "S", "storage": "memory"})).await;
}
