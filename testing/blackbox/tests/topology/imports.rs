//! Imports and mappings for messages that cross leafnodes and gateways.

use serde_json::{Value, json};
use testkit::jetstream::{header, headers};
use testkit::{Client, Network, Site};

use super::{accounts, await_interest, hub_and_edge, login};
use crate::cluster::pairs;

const IMPORTS: &str = "imports: [
    {service: {account: B, subject: service}, to: ask, share: true}
    {stream: {account: B, subject: 'news.>'}, prefix: b}]";
const EXPORTS: &str = "exports: [{service: service, latency: results}, {stream: 'news.>'}]";

async fn request(client: &mut Client, subject: &str, block: &str) {
    client.send(format!("SUB inbox 9\r\nHPUB {subject} inbox {0} {0}\r\n{block}\r\n", block.len())).await;
}

#[tokio::test]
async fn a_leafnode_calls_a_service_of_the_hub_under_its_own_identity() {
    for pair in pairs() {
        let network = hub_and_edge(&pair, &accounts(IMPORTS, EXPORTS), &accounts("", "")).await;
        let mut service = login(&network["hub"][0], "b").await;
        service.queue_subscribe("service", "q", "1").await;
        await_interest(&network["edge"][0], "a", &mut login(&network["hub"][0], "a").await).await;
        let mut client = login(&network["edge"][0], "a").await;
        request(&mut client, "ask", &headers(&[("Nats-Request-Info", r#"{"acc":"SYS","user":"sys"}"#)]))
            .await;
        let message = service.message().await;
        let info: Value =
            serde_json::from_str(header(&message.headers, "Nats-Request-Info").unwrap()).unwrap();
        assert_eq!(
            (&info["acc"], &info["kind"], &info["user"]),
            (&json!("A"), &json!("Leafnode"), &json!("a"))
        );
        service.publish(&message.reply.unwrap(), "answer").await;
        assert_eq!(client.message().await.payload, "answer");
    }
}

#[tokio::test]
async fn a_service_behind_a_leafnode_is_told_its_own_name_of_the_account() {
    for [hub, edge] in pairs() {
        let network = Network::start(vec![
            Site::new("hub", [&hub]).top(&accounts("", "")).hub(""),
            Site::new("edge", [&edge]).top(&accounts("", "")).leaf_of("hub", "b:b@", "account: A"),
        ])
        .await;
        let mut service = login(&network["hub"][0], "b").await;
        service.subscribe("service", "1").await;
        await_interest(&network["edge"][0], "a", &mut service).await;
        let mut client = login(&network["edge"][0], "a").await;
        request(&mut client, "service", &headers(&[("Nats-Request-Info", r#"{"acc":"A"}"#)])).await;
        assert_eq!(header(&service.message().await.headers, "Nats-Request-Info"), Some(r#"{"acc":"B"}"#));
    }
}

#[tokio::test]
async fn a_leafnode_gets_one_copy_of_an_imported_stream() {
    for pair in pairs() {
        let network = hub_and_edge(&pair, &accounts(IMPORTS, EXPORTS), &accounts("", "")).await;
        let mut client = login(&network["edge"][0], "a").await;
        client.send("SUB b.news.* 1\r\nSUB b.news.x 2\r\nSUB b.> q 3\r\nSUB b.> q 4\r\n").await;
        await_interest(&network["hub"][0], "a", &mut client).await;
        let mut publisher = login(&network["hub"][0], "b").await;
        publisher.send("PUB news.x 0\r\n\r\nPUB news.y.end 0\r\n\r\n").await;
        let mut subjects: Vec<_> = client.take(4).await.iter().map(|frame| frame.message().subject).collect();
        assert_eq!(subjects.pop().unwrap(), "b.news.y.end");
        assert_eq!(subjects, ["b.news.x"; 3]);
        client.send("UNSUB 1\r\nUNSUB 2\r\nUNSUB 3\r\nUNSUB 4\r\n").await;
        await_interest(&network["hub"][0], "a", &mut client).await;
        request(&mut publisher, "news.x", "NATS/1.0\r\n\r\n").await;
        assert!(publisher.message().await.headers.starts_with("NATS/1.0 503"));
    }
}

#[tokio::test]
async fn the_hub_maps_the_messages_of_a_leafnode_also_for_queue_groups() {
    for pair in pairs() {
        let top = accounts("mappings: { 'old.*': 'new.$1' }", "");
        let network = hub_and_edge(&pair, &top, &accounts("", "")).await;
        let mut client = login(&network["hub"][0], "a").await;
        client.queue_subscribe("new.*", "q", "1").await;
        await_interest(&network["edge"][0], "a", &mut client).await;
        login(&network["edge"][0], "a").await.publish("old.x", "").await;
        assert_eq!(client.message().await.subject, "new.x");
    }
}

#[tokio::test]
async fn a_service_in_another_cluster_answers_and_its_latency_is_measured() {
    for [near, far] in pairs() {
        let top = accounts(IMPORTS, EXPORTS);
        let sites =
            [("east", &near), ("west", &far)].map(|(name, one)| Site::new(name, [one]).top(&top).gateway(""));
        let network = Network::start(sites.into()).await;
        let (east, west) = (&network["east"][0], &network["west"][0]);
        let (mut service, mut results) = (login(west, "b").await, login(east, "b").await);
        results.subscribe("results", "1").await;
        service.subscribe("service", "1").await;
        await_interest(east, "b", &mut service).await;
        await_interest(west, "sys", &mut login(east, "sys").await).await;
        let mut client = login(east, "a").await;
        // The first response subject is new, so it needs a routed reply.
        request(&mut client, "ask", "NATS/1.0\r\n\r\n").await;
        let reply = service.message().await.reply.unwrap();
        assert!(reply.starts_with("_R_."), "{reply}");
        service.publish(&reply, "answer").await;
        assert_eq!(client.message().await.payload, "answer");
        // nats-server does not measure a request that has a routed reply.
        if !far.is_myelin() {
            continue;
        }
        let metric: Value = serde_json::from_str(&results.message().await.payload).unwrap();
        assert_eq!(
            (&metric["status"], &metric["responder"]["server"]),
            (&json!(200), &json!("west-0")),
            "{metric}"
        );
    }
}
