//! Messages, requests, queue groups and mappings across real clusters.

use std::time::Duration;

use serde_json::Value;
use testkit::{Client, Network, Server, Site, eventually};

use super::{mixed, pairs, two_sites};
use crate::cluster::settle;

const HEADERS: &str = "NATS/1.0\r\nKey: value\r\n\r\n";
const ACCOUNTS: &str = "accounts {
    APP { users: [{user: app, password: app}]
          imports: [{service: {account: SVC, subject: help}}, {stream: {account: SVC, subject: news}}] }
    SVC { users: [{user: svc, password: svc}], exports: [{service: help}, {stream: news}] } }";

/// Sends requests whose inbox is subscribed in the same write, so that its interest cannot have spread.
async fn assert_requests_are_answered(requester: &mut Client, responder: &mut Client) {
    for _ in 0..5 {
        let inbox = testkit::inbox();
        requester.send(format!("SUB {inbox} in\r\nPUB help {inbox} 1\r\n?\r\n")).await;
        let reply = responder.message().await.reply.unwrap();
        assert!(!reply.starts_with("_GR_"), "{reply}");
        responder.publish(&reply, "!").await;
        requester.expect(format!("MSG {inbox} in 1\r\n!\r\n")).await;
        requester.op("UNSUB in").await;
    }
}

#[tokio::test]
async fn every_server_reaches_every_other_exactly_once() {
    let [ours, theirs] = mixed();
    let sites = [("east", [&ours, &theirs]), ("west", [&theirs, &ours]), ("north", [&ours, &ours])];
    let network =
        Network::start(sites.map(|(name, targets)| Site::new(name, targets).gateway("")).into()).await;
    let (mut publishers, mut subscribers) = (Vec::new(), Vec::new());
    for server in network.servers() {
        publishers.push(Client::ready(server).await);
        let mut subscriber = Client::ready(server).await;
        subscriber.subscribe("all.*", "1").await;
        subscribers.push(subscriber);
    }
    for publisher in &mut publishers {
        for subscriber in &mut subscribers {
            settle(publisher, subscriber).await;
        }
        publisher.publish_with_headers("all.a", HEADERS, "x").await;
        publisher.request("all.b", "re.ply", "y").await;
        for subscriber in &mut subscribers {
            subscriber
                .expect(format!("HMSG all.a 1 24 25\r\n{HEADERS}x\r\nMSG all.b 1 re.ply 1\r\ny\r\n"))
                .await;
        }
    }
    for responder in &mut subscribers {
        responder.subscribe("help", "2").await;
        for requester in &mut publishers {
            settle(requester, responder).await;
            assert_requests_are_answered(requester, responder).await;
        }
        responder.op("UNSUB 2").await;
        responder.expect_silence().await;
    }
}

#[tokio::test]
async fn accounts_are_isolated_and_imports_cross() {
    for targets in pairs() {
        let network = Network::start(two_sites(&targets, ACCOUNTS, "")).await;
        for (near, far) in [("east", "west"), ("west", "east")] {
            let (near, far) = (&network[near][0], &network[far][0]);
            let (mut app, mut service) =
                (Client::user(near, "app", "app").await, Client::user(far, "svc", "svc").await);
            let mut probe = Client::user(near, "svc", "svc").await;
            app.send("SUB private 1\r\nSUB news 2\r\n").await;
            app.flush().await;
            service.subscribe("help", "1").await;
            settle(&mut probe, &mut service).await;
            settle(&mut service, &mut probe).await;
            service.send("PUB private 1\r\na\r\nPUB news 1\r\nb\r\n").await;
            app.expect("MSG news 2 1\r\nb\r\n").await;
            assert_requests_are_answered(&mut app, &mut service).await;
            service.op("UNSUB 1").await;
            service.flush().await;
        }
    }
}

async fn member(server: &Server, publisher: &mut Client) -> Client {
    let mut member = Client::ready(server).await;
    member.queue_subscribe("work", "q", "q").await;
    settle(publisher, &mut member).await;
    member
}

/// Publishes 20 messages, and returns how many each member received.
async fn distribute(publisher: &mut Client, members: &mut [Client]) -> Vec<usize> {
    for member in members.iter_mut() {
        member.subscribe("end", "end").await;
        settle(publisher, member).await;
    }
    publisher.send("PUB work 0\r\n\r\n".repeat(20) + "PUB end 0\r\n\r\n").await;
    let mut counts = Vec::new();
    for member in members {
        let mut count = 0;
        while member.message().await.sid != "end" {
            count += 1;
        }
        member.op("UNSUB end").await;
        counts.push(count);
    }
    counts
}

#[tokio::test]
async fn a_queue_group_prefers_the_local_cluster_and_fails_over() {
    let [ours, theirs] = mixed();
    let sites = vec![
        Site::new("east", [&ours, &theirs]).gateway(""),
        Site::new("west", [&theirs]).gateway(""),
        Site::new("north", [&ours]).gateway(""),
    ];
    let network = Network::start(sites).await;
    for (publishing, other) in [(0, 1), (1, 0)] {
        let mut publisher = Client::ready(&network["east"][publishing]).await;
        let mut members = Vec::new();
        for server in [&network["east"][other], &network["west"][0], &network["north"][0]] {
            members.push(member(server, &mut publisher).await);
        }
        assert_eq!(distribute(&mut publisher, &mut members).await, [20, 0, 0]);
        members[0].op("UNSUB q").await;
        let counts = distribute(&mut publisher, &mut members).await;
        assert_eq!((counts[0], counts[1] + counts[2]), (0, 20));
        members[1].op("UNSUB q").await;
        assert_eq!(distribute(&mut publisher, &mut members).await, [0, 0, 20]);
        members[2].op("UNSUB q").await;
        assert_eq!(distribute(&mut publisher, &mut members).await, [0, 0, 0]);
    }
}

#[tokio::test]
async fn a_request_without_responders_in_any_cluster_gets_a_status() {
    for targets in pairs() {
        let network = Network::start(two_sites(&targets, "", "")).await;
        let mut requester = Client::ready(&network["east"][0]).await;
        requester.subscribe("inbox", "1").await;
        drop(member(&network["west"][0], &mut requester).await);
        let status = eventually("no responders", async || {
            requester.request("work", "inbox", "").await;
            requester.next_within(Duration::from_millis(20)).await
        });
        assert!(status.await.message().headers.starts_with("NATS/1.0 503"));
    }
}

#[tokio::test]
async fn a_mapping_uses_the_destination_of_the_publishers_cluster() {
    let mappings = "mappings { orders: [
        {destination: orders.east, weight: 100%, cluster: east}, {destination: orders.other, weight: 100%} ] }";
    for targets in pairs() {
        let network = Network::start(two_sites(&targets, mappings, "")).await;
        for (from, to, expected) in [("east", "west", "orders.east"), ("west", "east", "orders.other")] {
            let (mut publisher, mut subscriber) =
                (Client::ready(&network[from][0]).await, Client::ready(&network[to][0]).await);
            subscriber.subscribe("orders.*", "1").await;
            settle(&mut publisher, &mut subscriber).await;
            publisher.publish("orders", "").await;
            assert_eq!(subscriber.message().await.subject, expected);
        }
    }
}

#[tokio::test]
async fn a_trace_continues_in_the_other_cluster() {
    for targets in pairs() {
        let network = Network::start(two_sites(&targets, "", "")).await;
        for (near, far) in [("east", "west"), ("west", "east")] {
            let (mut sender, mut receiver) =
                (Client::ready(&network[near][0]).await, Client::ready(&network[far][0]).await);
            sender.subscribe("traces", "1").await;
            receiver.subscribe(far, "1").await;
            settle(&mut sender, &mut receiver).await;
            settle(&mut receiver, &mut sender).await;
            sender.publish_with_headers(far, "NATS/1.0\r\nNats-Trace-Dest: traces\r\n\r\n", "").await;
            receiver.message().await;
            let mut seen = Vec::new();
            for frame in sender.take(2).await {
                let trace: Value = serde_json::from_str(&frame.message().payload).unwrap();
                let kinds = [0, 1].map(|index| trace["events"][index]["kind"].as_u64().unwrap());
                seen.push((trace["server"]["cluster"] == far, kinds));
            }
            seen.sort_unstable();
            // Ingress and egress, where 0 is a client and 2 a gateway.
            assert_eq!(seen, [(false, [0, 2]), (true, [2, 0])]);
        }
    }
}

#[tokio::test]
async fn a_cluster_without_jetstream_uses_the_streams_of_another() {
    let accounts = "accounts { SYS {}, APP { jetstream: enabled, users: [{user: app, password: app}] } }
        system_account: SYS, no_auth_user: app";
    let [ours, theirs] = mixed();
    for (storing, using) in [(&ours, &ours), (&theirs, &ours)] {
        let store =
            Site::new("store", [storing, storing]).top(accounts).top("jetstream { store_dir: \"%DIR%\" }");
        // Each configured gateway URL would count as an expected JetStream peer.
        let sites =
            vec![store.gateway("").gateway_remotes(&[]), Site::new("app", [using]).top(accounts).gateway("")];
        let network = Network::start(sites).await;
        let mut client = Client::ready(&network["app"][0]).await;
        client.subscribe("_INBOX.api.*", "1").await;
        for (subject, body) in [
            ("$JS.API.STREAM.CREATE.S", r#"{"name": "S", "subjects": ["orders.*"], "storage": "memory"}"#),
            (
                "$JS.API.CONSUMER.CREATE.S.C",
                r#"{"stream_name": "S", "config": {"durable_name": "C", "ack_policy": "explicit"}}"#,
            ),
        ] {
            // nats-server routes these requests through the system account, and Myelin does not.
            let site = if storing.kind == using.kind { "app" } else { "store" };
            let mut creator = Client::ready(&network[site][0]).await;
            creator.subscribe(&format!("_INBOX.{}", subject.len()), "1").await;
            eventually(subject, async || {
                creator.request(subject, &format!("_INBOX.{}", subject.len()), body).await;
                let response = creator.next_within(Duration::from_millis(250)).await?;
                response.message().payload.contains("\"created\"").then_some(())
            })
            .await;
        }
        for server in &network["store"] {
            settle(&mut client, &mut Client::ready(server).await).await;
        }
        client.request("orders.new", "_INBOX.api.ack", "one").await;
        assert!(client.message().await.payload.contains("\"seq\":1"));
        client.send("SUB _INBOX.pull 2\r\nPUB $JS.API.CONSUMER.MSG.NEXT.S.C _INBOX.pull 0\r\n\r\n").await;
        let message = client.message().await;
        assert_eq!((message.subject.as_str(), message.payload.as_str()), ("orders.new", "one"));
        client.request(&message.reply.unwrap(), "_INBOX.api.done", "+ACK").await;
        assert_eq!(client.message().await.subject, "_INBOX.api.done");
    }
}
