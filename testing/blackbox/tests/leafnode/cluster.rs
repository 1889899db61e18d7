//! Clustered hubs and spokes, and the discovery of hubs.

use serde_json::json;
use testkit::{Client, Network, Server, Site};

use super::{assert_servers_joined, await_leaves, pairs, raw_leaf, spoke};
use crate::cluster::settle;
use crate::target;

#[tokio::test]
async fn each_subscriber_and_queue_group_of_two_clusters_gets_a_message_once() {
    for (one, other) in pairs() {
        let sites = vec![
            Site::new("hub", [&one, &other]).hub(""),
            Site::new("edge", [&other, &one]).leaf_of("hub", "", ""),
        ];
        let network = Network::start(sites).await;
        let mut subscribers = Vec::new();
        for server in network.servers() {
            let mut client = Client::ready(server).await;
            client.send("SUB data plain\r\nSUB data workers queue\r\nSUB end end\r\n").await;
            subscribers.push(client);
        }
        for server in network.servers() {
            let mut publisher = Client::ready(server).await;
            for subscriber in &mut subscribers {
                settle(&mut publisher, subscriber).await;
            }
            // The marker has no queue group, whose copy could arrive after the plain one.
            publisher.send("PUB data 1\r\nx\r\nPUB end 0\r\n\r\n").await;
            let mut queued = 0;
            for subscriber in &mut subscribers {
                let mut frames = Vec::new();
                while frames.last().is_none_or(|frame: &testkit::Frame| frame.line() != "MSG end end 0") {
                    frames.push(subscriber.next().await);
                }
                frames.extend(subscriber.drain().await);
                let count = |line: &str| frames.iter().filter(|frame| frame.line() == line).count();
                assert_eq!(count("MSG data plain 1"), 1, "{frames:?}");
                queued += count("MSG data queue 1");
            }
            assert_eq!(queued, 1);
            publisher.flush().await;
            for subscriber in &mut subscribers {
                subscriber.drain().await;
            }
        }
    }
}

#[tokio::test]
async fn a_spoke_fails_over_to_a_discovered_hub() {
    for (hub_target, spoke_target) in pairs() {
        let users = "authorization { users: [{user: a}, {user: leaf, password: p}] }\nno_auth_user: a";
        let site = Site::new("hub", [&hub_target, &spoke_target])
            .top(users)
            .hub("authorization { user: leaf, password: p }");
        let mut network = Network::start(vec![site]).await;
        let url =
            |user: &str| format!("url: \"nats://{user}{}\"", network.proxies("hub")[0].leafnode.address());
        let spoke = spoke(&spoke_target, "", url("leaf:p@")).await;
        assert_servers_joined(&network["hub"][1], &spoke).await;
        network["hub"][0].kill().await;
        await_leaves(&network["hub"][1], 1).await;
        assert_servers_joined(&network["hub"][1], &spoke).await;
    }
}

#[tokio::test]
async fn leafnodes_hear_of_hubs_that_leave_and_join() {
    let mut network = Network::start(vec![Site::new("hub", [&target(), &target()]).hub("")]).await;
    let mut leaf = raw_leaf(&network["hub"][0], json!({})).await;
    let mut await_urls = async |count: usize| {
        while leaf.info()["leafnode_urls"].as_array().unwrap().len() != count {
            leaf.next_info().await;
        }
    };
    await_urls(2).await;
    network["hub"][1].kill().await;
    await_urls(1).await;
    network["hub"][1].restart().await;
    await_urls(2).await;
}

#[tokio::test]
async fn isolation_hides_the_interest_of_other_leafnodes() {
    for (hub_target, spoke_target) in pairs() {
        let hub = super::hub(&hub_target, "", "", "").await;
        let mut other = raw_leaf(&hub, json!({})).await;
        other.send("LS+ of.other\r\n").await;
        other.flush().await;
        let mut local = Client::ready(&hub).await;
        local.subscribe("of.hub", "1").await;
        let spoke: Server =
            spoke(&spoke_target, "", super::remote(&hub, "", "request_isolation: true")).await;
        settle(&mut Client::ready(&spoke).await, &mut local).await;
        let subjects = spoke.get_json("/leafz?subs=1").await["leafs"][0]["subscriptions_list"].to_string();
        assert!(subjects.contains("of.hub") && !subjects.contains("of.other"), "{subjects}");
    }
}

#[tokio::test]
async fn a_leafnode_without_a_name_behind_a_route_is_a_last_resort() {
    for (near, far) in pairs().into_iter().chain([(target(), target())]) {
        let hubs = Network::start(vec![Site::new("hub", [&near, &far]).hub("")]).await;
        let mut publisher = Client::ready(&hubs["hub"][0]).await;
        publisher.queue_subscribe("work", "q", "1").await;
        let mut leaf = raw_leaf(&hubs["hub"][1], json!({})).await;
        leaf.send("LS+ work q 100\r\nLS+ ready\r\n").await;
        testkit::eventually("the interest has spread", async || {
            publisher.publish("ready", "").await;
            publisher.flush().await;
            leaf.drain().await.iter().any(|frame| frame.line().starts_with("LMSG ready")).then_some(())
        })
        .await;
        for _ in 0..20 {
            publisher.publish("work", "").await;
        }
        assert_eq!(publisher.drain().await.len(), 20);
    }
}

#[tokio::test]
async fn no_hub_refuses_jetstream_requests_of_an_account_that_has_a_leafnode() {
    let config = |at| {
        let listener = if at == 0 { "leafnodes { listen: \"127.0.0.1:%LEAFNODE_PORT%\" }" } else { "" };
        format!("{}{}{listener}", testkit::jetstream_cluster::CONFIG, super::ACCOUNTS)
    };
    let hubs = testkit::jetstream_cluster::JetStreamCluster::start_with(&target(), 2, config).await;
    let mut leaf = spoke(&target(), "", super::remote(&hubs[0], "a:a@", "")).await;
    let mut client = Client::user(&hubs[1], "a", "a").await;
    settle(&mut client, &mut Client::ready(&leaf).await).await;
    // The API answers in order, so a later refusal in another account shows that the first request got none.
    let mut other = testkit::jetstream::JetStream::user(&hubs[1], "b", "b").await;
    let mut is_refused = async || {
        client.send("SUB reply 9\r\nPUB $JS.API.INFO reply 0\r\n\r\n").await;
        let mut frames = client.drain().await;
        assert_eq!(other.api("INFO", &json!(null)).await["error"]["err_code"], 10039);
        frames.extend(client.drain().await);
        frames.iter().any(|frame| frame.line().starts_with("MSG reply "))
    };
    assert!(!is_refused().await);
    leaf.stop().await;
    testkit::eventually("the request is refused", async || is_refused().await.then_some(())).await;
}
