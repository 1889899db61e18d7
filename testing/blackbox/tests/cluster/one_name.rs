//! The only route is one name for all servers, as with a headless Service.

use std::fs;
use std::path::Path;

use tempfile::NamedTempFile;
use testkit::jetstream_cluster::recovers;
use testkit::{Builder, ReservedPort, Server, Target};

/// The default pool, and the route of the system account.
const ROUTES_PER_PEER: usize = 4;

/// Gives the name the loopback addresses of these servers.
fn name(hosts: &Path, servers: &[usize]) {
    fs::write(hosts, String::from_iter(servers.iter().map(|number| format!("127.0.1.{number} nats\n"))))
        .unwrap();
}

async fn start(hosts: &Path, port: &ReservedPort, number: usize) -> Server {
    let port = port.number();
    let config = format!(
        r#"cluster {{ name: c, listen: "127.0.1.{number}:{port}", routes: ["nats://nats:{port}"] }}"#
    );
    Builder::new(&Target::myelin()).config(config).hosts(hosts).monitoring().start().await
}

async fn await_mesh(servers: &[&Server]) {
    for server in servers {
        recovers("the pools are complete", async || {
            let routez = server.get_json("/routez").await;
            let is_complete = routez["num_routes"] == ROUTES_PER_PEER * (servers.len() - 1);
            if is_complete { Ok(()) } else { Err(routez.to_string()) }
        })
        .await;
    }
}

#[tokio::test]
async fn every_pool_is_complete_after_a_start() {
    let hosts = NamedTempFile::new().unwrap();
    name(hosts.path(), &[1, 2, 3]);
    for _ in 0..4 {
        let port = ReservedPort::any();
        let mut servers = Vec::new();
        for number in 1..=3 {
            servers.push(start(hosts.path(), &port, number).await);
        }
        await_mesh(&Vec::from_iter(&servers)).await;
    }
}

#[tokio::test]
async fn a_server_that_has_reached_only_itself_dials_the_name_again() {
    let (port, hosts) = (ReservedPort::any(), NamedTempFile::new().unwrap());
    name(hosts.path(), &[1]);
    let first = start(hosts.path(), &port, 1).await;
    let unchanged = NamedTempFile::new().unwrap();
    name(unchanged.path(), &[2]);
    let second = start(unchanged.path(), &port, 2).await;
    name(hosts.path(), &[2]);
    await_mesh(&[&first, &second]).await;
}

#[tokio::test]
async fn two_groups_join_once_the_name_has_the_addresses_of_both() {
    let (port, files) = (ReservedPort::any(), [(); 2].map(|()| NamedTempFile::new().unwrap()));
    let [west, east] = files.each_ref().map(NamedTempFile::path);
    name(west, &[1, 2]);
    name(east, &[3, 4]);
    let mut servers = Vec::new();
    for (number, hosts) in (1..).zip([west, west, east, east]) {
        servers.push(start(hosts, &port, number).await);
    }
    let servers = Vec::from_iter(&servers);
    await_mesh(&servers[..2]).await;
    await_mesh(&servers[2..]).await;
    name(west, &[1, 2, 3, 4]);
    await_mesh(&servers).await;
}

#[tokio::test]
async fn an_empty_server_that_its_peer_refuses_creates_no_cluster() {
    let (port, hosts) = (ReservedPort::any(), NamedTempFile::new().unwrap());
    name(hosts.path(), &[1, 2]);
    let _of_another_cluster = start(hosts.path(), &port, 1).await;
    let port = port.number();
    let config = format!(
        r#"server_name: empty, jetstream {{ store_dir: "%DIR%/js" }}
        cluster {{ name: other, listen: "127.0.1.2:{port}", routes: ["nats://nats:{port}"] }}"#
    );
    let empty = Builder::new(&Target::myelin()).config(config).hosts(hosts.path()).start().await;
    empty.await_log("reaches 0 of its 1 configured routes").await;
}
