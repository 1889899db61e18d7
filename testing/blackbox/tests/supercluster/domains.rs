//! Separate JetStream domains, reached by their `$JS.<domain>.API` prefix.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::recovers;
use testkit::{Network, Server, Site};

use super::{ACCOUNTS, create, leaf_of, myelin, publish, request, site, top, try_request};
use crate::reference;

/// Each side gets a bucket `B` and an object store `O` of its own, and uses the other's through the prefix.
async fn assert_separate(sides: [(&Server, &str); 2]) {
    for (server, domain) in sides {
        create(server, json!({"name": "KV_B", "subjects": ["$KV.B.>"], "allow_direct": true})).await;
        create(server, json!({"name": "OBJ_O", "subjects": ["$OBJ.O.>"]})).await;
        let info = request(server, "app", "$JS.API.INFO", Value::Null).await;
        assert_eq!((&info["domain"], &info["streams"]), (&json!(domain), &json!(2)));
    }
    for ((server, own), (_, domain)) in [(sides[0], sides[1]), (sides[1], sides[0])] {
        let prefix = format!("$JS.{domain}.API");
        assert_eq!(request(server, "app", &format!("{prefix}.INFO"), Value::Null).await["domain"], domain);
        for subject in ["$KV.B.key", "$OBJ.O.M.name"] {
            let ack = publish(server, &format!("{prefix}.{subject}"), own).await;
            assert_eq!((&ack["domain"], &ack["seq"]), (&json!(domain), &json!(1)));
        }
        let consumer =
            json!({"stream_name": "KV_B", "config": {"durable_name": own, "ack_policy": "explicit"}});
        request(server, "app", &format!("{prefix}.CONSUMER.CREATE.KV_B.{own}"), consumer).await;
        let mut js = JetStream::user(server, "app", "app").await;
        for path in ["DIRECT.GET.KV_B.$KV.B.key".to_owned(), format!("CONSUMER.MSG.NEXT.KV_B.{own}")] {
            recovers(&path, async || {
                let got = js.request(&format!("{prefix}.{path}"), "", "").await;
                (got.payload == own).then_some(()).ok_or_else(|| format!("{got:?}"))
            })
            .await;
        }
    }
    // Without a prefix, a put and a get stay in their own domain.
    for (server, domain) in sides {
        assert_eq!(publish(server, "$KV.B.local", &format!("local {domain}")).await["domain"], domain);
    }
    for (server, domain) in sides {
        let mut js = JetStream::user(server, "app", "app").await;
        let got = js.request("$JS.API.DIRECT.GET.KV_B.$KV.B.local", "", "").await;
        assert_eq!(got.payload, format!("local {domain}"));
        assert_eq!(js.ok("STREAM.INFO.KV_B", Value::Null).await["state"]["messages"], 2);
    }
}

#[tokio::test]
async fn a_leafnode_with_its_own_domain_stays_independent() {
    for servers in [1, 2] {
        let edge = leaf_of(site("edge", servers, "domain: edge"), "hub", "");
        let network = Network::start(vec![site("hub", servers, "domain: hub").hub(""), edge]).await;
        assert_separate([(&network["hub"][0], "hub"), (&network["edge"][0], "edge")]).await;
        let purged = request(&network["hub"][0], "sys", "$JS.edge.API.ACCOUNT.PURGE.APP", Value::Null).await;
        assert_eq!(purged["initiated"], true);
        assert_eq!(request(&network["edge"][0], "app", "$JS.API.INFO", Value::Null).await["streams"], 0);
    }
}

#[tokio::test]
async fn gateways_join_separate_domains() {
    let sites = ["east", "west"].map(|name| site(name, 1, &format!("domain: {name}")).gateway(""));
    let network = Network::start(sites.into()).await;
    assert_separate([(&network["east"][0], "east"), (&network["west"][0], "west")]).await;
}

#[tokio::test]
async fn a_server_without_jetstream_passes_no_request_to_another_domain() {
    let west = site("west", 1, "domain: west").gateway("");
    let east = Site::new("east", [&myelin()]).top(ACCOUNTS).gateway("");
    let network = Network::start(vec![east, west]).await;
    let east = &network["east"][0];
    request(east, "app", "$JS.west.API.STREAM.CREATE.S", json!({"name": "S"})).await;
    let mut js = JetStream::user(east, "app", "app").await;
    let answer = js.request("$JS.API.STREAM.DELETE.S", "", "").await;
    assert!(answer.headers.starts_with("NATS/1.0 503"), "{answer:?}");
}

#[tokio::test]
async fn a_leafnode_of_nats_server_keeps_its_own_jetstream() {
    let Some(reference) = reference() else { return };
    let hub = Site::new("hub", [&reference]).top(&top("domain: hub")).hub("");
    let network = Network::start(vec![hub, leaf_of(site("edge", 1, "domain: edge"), "hub", "")]).await;
    assert_separate([(&network["hub"][0], "hub"), (&network["edge"][0], "edge")]).await;
}

#[tokio::test]
async fn a_gateway_to_nats_server_shares_no_request() {
    let Some(reference) = reference() else { return };
    let west = Site::new("west", [&reference; 2]).top(&top("")).gateway("").gateway_remotes(&[]);
    let network = Network::start(vec![site("east", 1, "").gateway(""), west]).await;
    let (east, west) = (&network["east"][0], &network["west"][0]);
    create(west, json!({"name": "WEST"})).await;
    create(east, json!({"name": "EAST"})).await;
    assert_eq!(publish(west, "EAST", "one").await["stream"], "EAST");
    assert_eq!(publish(east, "WEST", "one").await["stream"], "WEST");
    for (server, name) in [(east, "EAST"), (west, "WEST")] {
        let names = try_request(server, "app", "$JS.API.STREAM.NAMES", &Value::Null).await.unwrap();
        assert_eq!(names["streams"], json!([name]));
    }
}
