//! Leafnodes that extend their hub's JetStream domain.

use serde_json::{Value, json};
use testkit::{Client, Network};

use super::{
    assert_usable, await_health, await_info, await_one_meta_group, await_settled, create, leaf_of, publish,
    request, site, try_request,
};

#[tokio::test]
async fn a_leafnode_cluster_holds_streams_but_has_no_vote() {
    let edge = leaf_of(site("edge", 3, "domain: d"), "hub", "");
    let network = Network::start(vec![site("hub", 1, "domain: d").clustered().hub(""), edge]).await;
    await_one_meta_group(&network).await;
    let (hub, edge) = (&network["hub"][0], &network["edge"][0]);
    for server in &network["edge"] {
        let meta = &server.get_json("/jsz").await["meta_cluster"];
        assert_eq!((&meta["non_voter"], &meta["quorum_needed"]), (&json!(true), &json!(1)));
    }
    hub.await_json("/jsz", "the leader lists three non-voters", |jsz| {
        let replicas = jsz["meta_cluster"]["replicas"].as_array().into_iter().flatten();
        replicas.filter(|replica| replica["non_voter"] == true).count() == 3
    })
    .await;
    let to_edge = json!({"placement": {"cluster": "edge"}});
    let error = try_request(edge, "sys", "$JS.API.META.LEADER.STEPDOWN", &to_edge).await.unwrap_err();
    assert!(error.contains("no replacement peer"), "{error}");
    assert_usable(hub, "INEDGE", "edge").await;
    assert_usable(edge, "INHUB", "hub").await;
    create(edge, json!({"name": "S", "num_replicas": 3})).await;
    await_settled(hub, "S", "edge").await;

    network.cut("hub", true);
    await_health(edge, 503, "meta leader").await;
    assert_eq!(publish(edge, "S", "one").await["seq"], 1);
    assert_eq!(create(hub, json!({"name": "T"})).await["cluster"]["name"], "hub");
    network.heal();
    await_one_meta_group(&network).await;
    await_info(edge, "T", "the leafnode knows the new stream", |_| true).await;
}

#[tokio::test]
async fn a_stream_moves_to_a_single_leafnode_behind_a_gateway() {
    let edge = leaf_of(site("edge", 1, "extension_hint: will_extend"), "west", "");
    let sites = vec![site("east", 1, "").gateway(""), site("west", 1, "").gateway("").hub(""), edge];
    let network = Network::start(sites).await;
    await_one_meta_group(&network).await;
    let east = &network["east"][0];
    create(east, json!({"name": "S"})).await;
    publish(&network["edge"][0], "S", "one").await;
    // A leafnode without a cluster block is a cluster with its own name.
    let moved = json!({"name": "S", "placement": {"cluster": "edge-0"}});
    request(east, "app", "$JS.API.STREAM.UPDATE.S", moved).await;
    await_settled(east, "S", "edge-0").await;
    assert_eq!(publish(east, "S", "two").await["seq"], 2);
}

#[tokio::test]
async fn a_leafnode_account_without_jetstream_leaves_the_answers_to_the_hub() {
    let top = super::top("extension_hint: will_extend")
        .replace("APP { jetstream: enabled,", "APP { jetstream: enabled }\nLOCAL {");
    let edge = testkit::Site::new("edge", [&super::myelin()])
        .top(&top)
        .leaf_of("hub", "sys:sys@", "account: SYS")
        .leaf_of("hub", "app:app@", "account: LOCAL");
    let network = Network::start(vec![site("hub", 1, "").clustered().hub(""), edge]).await;
    await_one_meta_group(&network).await;
    request(&network["edge"][0], "app", "$JS.API.INFO", Value::Null).await;
    for server in network.servers() {
        for _ in 0..20 {
            try_request(server, "app", "$JS.API.STREAM.NAMES", &Value::Null).await.unwrap();
        }
    }
}

#[tokio::test]
async fn stream_leaders_leave_a_server_whose_remote_is_down() {
    let edge = site("edge", 2, "domain: edge");
    let edge = edge.leaf_of("hub", "app:app@", "account: APP, jetstream_cluster_migrate: true");
    let mut network = Network::start(vec![site("hub", 1, "domain: hub").hub(""), edge]).await;
    create(&network["edge"][0], json!({"name": "S", "num_replicas": 2})).await;
    let info = await_settled(&network["edge"][0], "S", "edge").await;
    let leader = usize::from(info["cluster"]["leader"] == "edge-1");
    let config = network.config("edge", leader).replace("app:app@", "app:wrong@");
    network["edge"][leader].reload(&config).await.unwrap();
    let has_moved = |info: &Value| info["cluster"]["leader"] == format!("edge-{}", 1 - leader);
    await_info(&network["edge"][0], "S", "the leader has moved", has_moved).await;
    assert_eq!(publish(&network["hub"][0], "S", "one").await["seq"], 1);
}

/// The lines that a raw leafnode receives before the one that starts with `last`.
async fn lines_until(leaf: &mut Client, last: &str) -> String {
    let mut lines = String::new();
    loop {
        let line = leaf.next().await.line();
        if line.starts_with(last) {
            return lines;
        }
        lines += &format!("{line}\n");
    }
}

#[tokio::test]
async fn a_system_leafnode_that_does_not_extend_the_domain_can_neither_see_nor_send_replication() {
    let network =
        Network::start(vec![site("east", 1, "").gateway(""), site("west", 1, "").gateway("").hub("")]).await;
    await_one_meta_group(&network).await;
    let open = async |name: &str, extends: bool| {
        let mut leaf = Client::open(network["west"][0].leafnode_addr()).await;
        let connect =
            json!({"user": "sys", "pass": "sys", "name": name, "server_id": name, "myelin_extend": extends});
        leaf.send(format!("CONNECT {connect}\r\nLS+ $NRG.MY.>\r\nLS+ end.{name}\r\n")).await;
        leaf.flush().await;
        leaf
    };
    let (mut outsider, mut member) = (open("outsider", false).await, open("member", true).await);
    assert_usable(&network["east"][0], "S", "west").await;
    outsider.send("LMSG $NRG.MY.forged.all 0\r\n\r\nLMSG end.member 0\r\n\r\n").await;
    let seen = lines_until(&mut member, "LMSG end.member").await;
    assert!(seen.contains("LMSG $NRG.MY.") && !seen.contains("forged"), "{seen}");
    member.send("LMSG end.outsider 0\r\n\r\n").await;
    let seen = lines_until(&mut outsider, "LMSG end.outsider").await;
    assert!(!seen.contains("LMSG $NRG."), "{seen}");
}
