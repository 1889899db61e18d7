//! Metrics of leafnodes and gateways.

use testkit::{Client, Network, Server, Site, Target, eventually};

/// The value of the only sample with this name whose line contains `label`.
async fn sample(server: &Server, name: &str, label: &str) -> Option<f64> {
    let body = server.get("/metrics").await.body;
    let mut lines =
        body.lines().filter(|line| line.starts_with(&format!("{name}{{")) && line.contains(label));
    let value = lines.next()?.rsplit_once(' ')?.1.parse().ok();
    assert_eq!(lines.next(), None, "several samples of {name}");
    value
}

async fn await_sample(server: &Server, name: &str, label: &str, expected: f64) {
    eventually(name, async || (sample(server, name, label).await == Some(expected)).then_some(())).await;
}

#[tokio::test]
async fn links_show_their_state_and_traffic() {
    let myelin = Target::myelin();
    let network = Network::start(vec![
        Site::new("east", [&myelin]).gateway("").hub(""),
        Site::new("west", [&myelin]).gateway(""),
        Site::new("edge", [&myelin]).leaf_of("east", "", ""),
    ])
    .await;
    let [east, west, edge] = ["east", "west", "edge"].map(|site| &network[site][0]);
    let mut subscriber = Client::ready(west).await;
    subscriber.send("SUB foo 1\r\n").await;
    eventually("interest", async || edge.get("/leafz?subs=1").await.body.contains("\"foo\"").then_some(()))
        .await;
    let mut publisher = Client::ready(edge).await;
    publisher.send("PUB foo 3\r\nabc\r\n").await;
    subscriber.expect("MSG foo 1 3\r\nabc\r\n").await;

    await_sample(east, "gnatsd_leafz_conn_nodes_total", "", 1.0).await;
    await_sample(east, "gnatsd_leafz_conn_in_bytes", "name=\"edge-0\"", 3.0).await;
    await_sample(east, "gnatsd_gatewayz_outbound_gateway_configured", "\"west\"", 1.0).await;
    await_sample(west, "myelin_gateway_connected", "\"east\"", 1.0).await;
    await_sample(edge, "myelin_leafnode_remote_connected", "account=\"$G\"", 1.0).await;
    let received = sample(west, "gnatsd_gatewayz_inbound_gateway_conn_in_msgs", "\"east\"").await;
    assert!(received >= Some(1.0), "{received:?}");

    network.cut("east", true);
    await_sample(west, "myelin_gateway_connected", "\"east\"", 0.0).await;
    await_sample(edge, "myelin_leafnode_remote_connected", "account=\"$G\"", 0.0).await;
}
