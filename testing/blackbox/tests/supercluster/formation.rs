//! How clusters come to share a meta group, and the cases in which they must not.

use serde_json::{Value, json};
use testkit::{Network, Server, Site};

use super::{
    await_health, await_info, await_one_meta_group, create, leaf_of, publish, site, top, try_request,
};

/// Stops the server and deletes its store.
async fn wipe(server: &mut Server) {
    server.stop().await;
    std::fs::remove_dir_all(server.dir().join("js")).unwrap();
}

async fn restart_with(server: &mut Server, config: &str) {
    if server.is_running() {
        server.stop().await;
    }
    server.write_config(config);
    server.restart().await;
}

/// Restarts the wiped first server of a site without links, and gives it the stream `S` with one message.
async fn populate_alone(network: &mut Network, name: &str) {
    let server = &mut network[name][0];
    restart_with(server, &format!("server_name: {name}-0\n{}", top(""))).await;
    create(server, json!({"name": "S"})).await;
    publish(server, "S", name).await;
}

async fn link(network: &mut Network, name: &str) {
    let config = network.config(name, 0);
    restart_with(&mut network[name][0], &config).await;
    // A start without the listener has given up its port.
    if config.contains("gateway {") {
        network.proxies(name)[0].gateway.forward_to(network[name][0].gateway_addr());
    }
}

async fn wiped(sites: Vec<Site>, names: [&str; 2]) -> Network {
    let mut network = Network::start(sites).await;
    for name in names {
        wipe(&mut network[name][0]).await;
    }
    network
}

async fn wiped_gateways() -> Network {
    wiped(vec![site("east", 1, "").gateway(""), site("west", 1, "").gateway("")], ["east", "west"]).await
}

async fn assert_one_message(server: &Server) {
    assert_eq!(await_info(server, "S", "S is served", |_| true).await["state"]["messages"], 1);
}

#[tokio::test]
async fn a_new_cluster_waits_for_its_gateway_and_joins_the_streams_there() {
    let mut network = wiped_gateways().await;
    link(&mut network, "west").await;
    await_health(&network["west"][0], 503, "no connection to gateway \\\"east\\\"").await;
    populate_alone(&mut network, "east").await;
    link(&mut network, "east").await;
    await_one_meta_group(&network).await;
    assert_one_message(&network["west"][0]).await;
}

#[tokio::test]
async fn of_two_clusters_with_streams_one_serves_and_both_keep_their_data() {
    let mut network = wiped_gateways().await;
    for name in ["east", "west"] {
        populate_alone(&mut network, name).await;
    }
    for name in ["east", "west"] {
        link(&mut network, name).await;
    }
    let mut ids = Vec::new();
    for name in ["east", "west"] {
        let has_id = |jsz: &Value| jsz["meta_cluster"]["cluster_id"].is_string();
        let jsz = network[name][0].await_json("/jsz", "a cluster id", has_id).await;
        ids.push((jsz["meta_cluster"]["cluster_id"].to_string(), name));
    }
    ids.sort();
    let (serving, fenced) = (ids[0].1, ids[1].1);
    await_health(&network[serving][0], 200, "clusters never merge").await;
    await_health(&network[fenced][0], 503, "clusters never merge").await;
    assert_one_message(&network[serving][0]).await;
    // A domain of its own ends the conflict.
    let config = network.config(fenced, 0).replace("jetstream {", "jetstream { domain: own\n");
    restart_with(&mut network[fenced][0], &config).await;
    assert_one_message(&network[fenced][0]).await;
}

#[tokio::test]
async fn a_leafnode_with_streams_never_displaces_its_hub() {
    let leaf = leaf_of(site("edge", 1, "extension_hint: will_extend"), "hub", "");
    let mut network = wiped(vec![site("hub", 1, "").clustered().hub(""), leaf], ["hub", "edge"]).await;
    populate_alone(&mut network, "edge").await;
    link(&mut network, "edge").await;
    // With a route to itself, the empty hub would wait for the rest of its cluster.
    let alone = network.config("hub", 0).replace("routes:", "# routes:");
    restart_with(&mut network["hub"][0], &alone).await;
    await_health(&network["edge"][0], 503, "cannot extend its hub's domain").await;
    assert_eq!(create(&network["hub"][0], json!({"name": "HUB"})).await["cluster"]["name"], "hub");
    let config = network.config("edge", 0).replace("will_extend", "no_extend");
    restart_with(&mut network["edge"][0], &config).await;
    assert_one_message(&network["edge"][0]).await;
    let error = try_request(&network["edge"][0], "app", "$JS.API.STREAM.INFO.HUB", &Value::Null).await;
    assert!(error.unwrap_err().contains("stream not found"));
}

#[tokio::test]
async fn a_server_does_not_replace_its_namesake_in_another_cluster() {
    let sites = vec![site("east", 2, "").gateway(""), site("west", 1, "").gateway("")];
    let mut network = Network::start(sites).await;
    await_one_meta_group(&network).await;
    wipe(&mut network["east"][1]).await;
    let gateway = format!("nats://{}", network.proxies("west")[0].gateway.address());
    let config = format!(
        "server_name: east-1\n{}\ngateway {{ name: north, listen: \"127.0.0.1:-1\", gateways: [{{name: west, url: \"{gateway}\"}}] }}",
        top("")
    );
    let target = network["west"][0].target().clone();
    let north = testkit::Builder::new(&target).config(config).monitoring().start().await;
    await_health(&north, 503, "give each server its own server_name").await;
}
