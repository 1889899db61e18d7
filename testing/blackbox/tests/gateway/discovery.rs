//! Clusters and addresses that the configuration does not list.

use serde_json::{Value, json};
use testkit::{Builder, Network, Server, Site};

use super::{assert_delivers, await_outbound, mixed, outbound_names, pairs};

#[tokio::test]
async fn clusters_that_know_one_seed_form_a_full_mesh() {
    let [ours, theirs] = mixed();
    for (seed, other) in [(&ours, &theirs), (&theirs, &ours)] {
        // `east` and `west` each dial one server of `seed`, so its routes must spread the news.
        let sites = vec![
            Site::new("seed", [seed, other, &ours]).gateway("").gateway_remotes(&[]),
            Site::new("east", [&ours]).gateway("").gateway_remotes(&["seed"]),
            Site::new("west", [&theirs]).gateway("").gateway_remotes(&["seed"]),
        ];
        let network = Network::start_unlinked(sites).await;
        if !ours.is_myelin() {
            // nats-server gossips only to new connections, so clusters that join at once can miss each other.
            for server in &network["seed"] {
                await_outbound(server, &["east", "west"]).await;
            }
            network.cut("seed", false);
        }
        network.await_links().await;
        let gatewayz = await_outbound(&network["east"][0], &["seed", "west"]).await;
        let configured = |name: &str| &gatewayz["outbound_gateways"][name]["configured"];
        assert_eq!((configured("seed"), configured("west")), (&json!(true), &json!(false)));
        assert_delivers(&network["east"][0], &network["west"][0]).await;
        assert_delivers(&network["west"][0], &network["east"][0]).await;
    }
}

#[tokio::test]
async fn a_restarted_server_learns_the_clusters_from_its_routes() {
    for [ours, other] in pairs() {
        let sites = vec![
            Site::new("east", [&ours, &other]).gateway("").gateway_remotes(&[]),
            Site::new("west", [&ours]).gateway(""),
        ];
        let mut network = Network::start(sites).await;
        for index in [0, 1] {
            network["east"][index].kill().await;
            // `west` moves to the other server, and stays there.
            let has_inbound = |gatewayz: &Value| gatewayz["inbound_gateways"]["west"].is_array();
            network["east"][1 - index].await_json("/gatewayz", "an inbound gateway", has_inbound).await;
            network["east"][index].restart().await;
            await_outbound(&network["east"][index], &["west"]).await;
        }
    }
}

#[tokio::test]
async fn a_gateway_fails_over_to_an_address_that_it_learned() {
    for [ours, other] in pairs() {
        let start = async |target, name: &str, more: String| {
            let config = format!("gateway {{ name: {name}, listen: \"127.0.0.1:-1\"\n{more}");
            Builder::new(target).config(config).monitoring().start().await
        };
        let cluster =
            |routes: &str| format!("}}\ncluster {{ listen: \"127.0.0.1:-1\", routes: [{routes}] }}");
        let mut first: Server = start(&other, "west", cluster("")).await;
        let east = start(
            &ours,
            "east",
            format!("gateways: [{{name: west, url: \"nats://{}\"}}] }}", first.gateway_addr()),
        )
        .await;
        await_outbound(&east, &["west"]).await;
        let second = start(&ours, "west", cluster(&format!("\"nats://{}\"", first.cluster_addr()))).await;
        let is_known =
            |varz: &Value| varz["gateway"]["gateways"][0]["urls"].as_array().map(Vec::len) == Some(2);
        east.await_json("/varz", "the second address", is_known).await;
        first.kill().await;
        assert_delivers(&east, &second).await;
    }
}

#[tokio::test]
async fn an_unknown_cluster_can_be_rejected() {
    for [ours, other] in pairs() {
        let sites = vec![
            Site::new("east", [&ours]).gateway("reject_unknown_cluster: true").gateway_remotes(&["west"]),
            Site::new("west", [&other]).gateway(""),
            Site::new("north", [&other]).gateway(""),
        ];
        let network = Network::start_unlinked(sites).await;
        network["north"][0].await_log("Connection to gateway \"east\" rejected").await;
        await_outbound(&network["west"][0], &["east", "north"]).await;
        // By now `west` has gossiped about `north`.
        assert_delivers(&network["east"][0], &network["west"][0]).await;
        let gatewayz = network["east"][0].get_json("/gatewayz").await;
        assert_eq!(outbound_names(&gatewayz), ["west"]);
        assert!(gatewayz["inbound_gateways"]["north"].is_null());
    }
}

#[tokio::test]
async fn a_discovered_cluster_is_forgotten_and_found_again() {
    let ours = testkit::Target::myelin();
    let sites = vec![
        Site::new("east", [&ours]).gateway("connect_retries: 1").gateway_remotes(&[]),
        Site::new("west", [&ours]).gateway(""),
    ];
    let mut network = Network::start(sites).await;
    let dials = network.proxies("west")[0].gateway.accepted();
    network["west"][0].kill().await;
    network["east"][0].await_log("Forgetting gateway \"west\"").await;
    assert_eq!(network.proxies("west")[0].gateway.accepted() - dials, 2);
    network["west"][0].restart().await;
    assert_delivers(&network["east"][0], &network["west"][0]).await;
}
