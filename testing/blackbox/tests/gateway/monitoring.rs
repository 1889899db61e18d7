//! `/gatewayz`, `/varz` and system requests across the super-cluster.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use testkit::{Client, Network, Site};

use super::{mixed, pairs, two_sites};
use crate::cluster::settle;
use crate::target;

const SYSTEM: &str =
    "accounts { SYS { users: [{user: sys, password: sys}] }, APP { users: [{user: app, password: app}] } }
    system_account: SYS, no_auth_user: app";

fn keys(value: &Value) -> BTreeSet<&str> {
    value.as_object().unwrap().keys().map(String::as_str).collect()
}

#[tokio::test]
async fn gatewayz_shows_the_same_as_nats_server() {
    let network = Network::start(two_sites(&mixed(), SYSTEM, "")).await;
    let mut pages = Vec::new();
    for (near, far) in [("east", "west"), ("west", "east")] {
        let (server, mut subscriber) = (&network[near][0], Client::ready(&network[far][0]).await);
        subscriber.send("SUB t.plain 1\r\nSUB t.work q 2\r\n").await;
        settle(&mut Client::ready(server).await, &mut subscriber).await;
        let is_complete = |page: &Value| {
            page["outbound_gateways"][far]["connection"]["rtt"].is_string()
                && page["inbound_gateways"][far].is_array()
        };
        let page =
            server.await_json("/gatewayz?acc_name=APP&subs=1", "an RTT and an inbound", is_complete).await;
        let outbound = &page["outbound_gateways"][far];
        assert_eq!((&page["name"], &outbound["configured"]), (&json!(near), &json!(true)));
        assert_eq!(page["port"], network.proxies(near)[0].gateway.address().port());
        assert_eq!(outbound["connection"]["name"], subscriber.info()["server_id"]);
        assert!(outbound["connection"]["out_msgs"].as_u64() > Some(0));
        let [account] = &outbound["accounts"].as_array().unwrap()[..] else { panic!("{page}") };
        assert_eq!(
            (&account["interest_mode"], &account["num_queue_subs"]),
            (&json!("Interest-Only"), &json!(1))
        );
        assert!(account["subscriptions_list"].as_array().unwrap().contains(&json!("t.plain")), "{account}");
        assert_eq!(page["inbound_gateways"][far].as_array().unwrap().len(), 1);
        assert_eq!(server.get_json("/gatewayz?gw_name=none").await["inbound_gateways"], json!({}));
        pages.push([page.clone(), outbound.clone(), outbound["connection"].clone(), account.clone()]);
    }
    for (ours, theirs) in pages[0].iter().zip(&pages[1]) {
        assert_eq!(keys(ours), keys(theirs));
    }
}

#[tokio::test]
async fn varz_and_info_name_the_gateway() {
    let network = Network::start(two_sites(&[target(), target()], "", "connect_retries: 3")).await;
    let server = &network["east"][0];
    let gateway = server.get_json("/varz").await["gateway"].take();
    assert_eq!((&gateway["name"], &gateway["connect_retries"]), (&json!("east"), &json!(3)));
    assert_eq!(gateway["port"], server.gateway_addr().port());
    assert_eq!(
        gateway["gateways"][1]["urls"],
        json!([network.proxies("west")[0].gateway.address().to_string()])
    );
    assert_eq!(Client::ready(server).await.info()["cluster"], "east");
}

#[tokio::test]
async fn system_requests_reach_all_clusters() {
    for [ours, other] in pairs() {
        let sites = [Site::new("east", [&ours]), Site::new("west", [&other, &ours])];
        let network = Network::start(sites.map(|site| site.top(SYSTEM).gateway("")).into()).await;
        let mut admin = Client::user(&network["east"][0], "sys", "sys").await;
        let mut subscribers = Vec::new();
        for server in network.servers() {
            let mut subscriber = Client::user(server, "sys", "sys").await;
            subscriber.subscribe("counted", "1").await;
            settle(&mut admin, &mut subscriber).await;
            settle(&mut subscriber, &mut admin).await;
            subscribers.push(subscriber);
        }
        admin.send("SUB inbox 1\r\nPUB $SYS.REQ.SERVER.PING inbox 0\r\n\r\n").await;
        let mut seen = BTreeSet::new();
        for frame in admin.take(3).await {
            let statsz: Value = serde_json::from_slice(frame.payload()).unwrap();
            let gateway = &statsz["statsz"]["gateways"][0];
            assert_eq!(keys(gateway), ["gwid", "inbound_connections", "name", "received", "sent"].into());
            seen.insert(
                format!("{} {} {}", statsz["server"]["name"], statsz["server"]["cluster"], gateway["name"])
                    .replace('"', ""),
            );
            if statsz["server"]["name"] == "east-0" && ours.is_myelin() {
                assert_eq!(statsz["statsz"]["active_servers"], 3);
            }
        }
        assert_eq!(Vec::from_iter(seen), ["east-0 east west", "west-0 west east", "west-1 west east"]);
        admin.request("$SYS.REQ.SERVER.PING.GATEWAYZ", "inbox", r#"{"server_name": "west-1"}"#).await;
        let gatewayz: Value = serde_json::from_str(&admin.message().await.payload).unwrap();
        assert_eq!(keys(&gatewayz["data"]["outbound_gateways"]), ["east"].into());
        // Servers that do not answer within half a second are left out.
        testkit::eventually("all subscribers are counted", async || {
            admin.request("$SYS.DEBUG.SUBSCRIBERS", "inbox", "counted").await;
            (admin.message().await.payload == "3").then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn interest_of_other_clusters_does_not_count_as_subscriptions() {
    let network = Network::start(two_sites(&mixed(), "no_sys_acc: true", "")).await;
    let (east, west) = (&network["east"][0], &network["west"][0]);
    let mut subscriber = Client::ready(west).await;
    subscriber.subscribe("far", "1").await;
    settle(&mut Client::ready(east).await, &mut subscriber).await;
    east.await_json("/varz", "no subscriptions", |varz| varz["subscriptions"] == 0).await;
}
