//! TLS between servers.

use testkit::certs::Authority;
use testkit::{Builder, Client, Cluster, Member, Target};

use super::FILES;
use crate::cluster::settle;
use crate::{reference, target};

fn member(target: &Target, authority: &Authority, options: &str) -> Member {
    let identity = authority.server("node");
    Member::new(target)
        .cluster(&format!("tls {{ {FILES}\n{options} }}"))
        .file("ca.pem", authority.pem())
        .file("server-cert.pem", identity.pem())
        .file("server-key.pem", &identity.key_pem())
}

async fn assert_passes(cluster: &Cluster) {
    for (from, to) in [(0, 1), (1, 0)] {
        let mut publisher = Client::ready(&cluster[from]).await;
        let mut subscriber = Client::ready(&cluster[to]).await;
        subscriber.subscribe("foo", "1").await;
        settle(&mut publisher, &mut subscriber).await;
        publisher.request("foo", "re.ply", "hello").await;
        subscriber.expect("MSG foo 1 re.ply 5\r\nhello\r\n").await;
    }
}

#[tokio::test]
async fn servers_of_one_authority_connect() {
    let authority = Authority::new("ca");
    for options in ["", "verify: true"] {
        let members = vec![member(&target(), &authority, options), member(&target(), &authority, options)];
        let cluster = Cluster::start(members).await;
        assert_passes(&cluster).await;
        let varz = cluster[0].get_json("/varz").await;
        assert_eq!(varz["cluster"]["tls_required"], true, "{varz}");
    }
}

#[tokio::test]
async fn ours_and_the_reference_connect_over_tls() {
    let Some(reference) = reference() else { return };
    let authority = Authority::new("ca");
    for targets in [[target(), reference.clone()], [reference, target()]] {
        let members = targets.iter().map(|target| member(target, &authority, "verify: true")).collect();
        assert_passes(&Cluster::start(members).await).await;
    }
}

#[tokio::test]
async fn servers_of_different_authorities_do_not_connect() {
    let (authority, stranger) = (Authority::new("ca"), Authority::new("stranger"));
    let cluster = Cluster::start_unmeshed(vec![
        member(&target(), &authority, "verify: true"),
        member(&target(), &stranger, "verify: true"),
    ])
    .await;
    cluster[1].await_log("TLS route handshake error").await;
    assert_eq!(cluster[0].get_json("/routez").await["num_routes"], 0);
    assert_eq!(cluster[1].get_json("/routez").await["num_routes"], 0);
}

#[tokio::test]
async fn a_route_without_tls_is_refused() {
    let authority = Authority::new("ca");
    let first = Cluster::start_unmeshed(vec![member(&target(), &authority, "timeout: 0.5")]).await;
    let mut peer = Client::dial(first[0].cluster_addr()).await;
    peer.send("CONNECT {\"verbose\":false}\r\n").await;
    let said = peer.read_until_lost().await;
    assert!(!said.contains("INFO"), "{said:?}");
    assert_eq!(first[0].get_json("/routez").await["num_routes"], 0);
}

#[tokio::test]
async fn a_dialing_server_may_be_told_not_to_verify() {
    let (authority, stranger) = (Authority::new("ca"), Authority::new("stranger"));
    // The accepting side knows both authorities, the dialing side only its own.
    let both = format!("{}{}", authority.pem(), stranger.pem());
    let mut accepting = member(&target(), &authority, "");
    accepting.files.retain(|(name, _)| name != "ca.pem");
    let cluster = Cluster::start_unmeshed(vec![
        accepting.file("ca.pem", &both),
        member(&target(), &stranger, "insecure: true"),
    ])
    .await;
    cluster[1].await_json("/routez", "routes", |routez| routez["num_routes"].as_u64() >= Some(3)).await;
    cluster[1].await_log("solicited routes will not be verified").await;
}

#[tokio::test]
async fn only_pinned_servers_may_connect() {
    let authority = Authority::new("ca");
    let (good, bad) = (authority.server("good"), authority.server("bad"));
    let accepting =
        |pin: &str| member(&target(), &authority, &format!("verify: true, pinned_certs: [\"{pin}\"]"));
    let dialing = |first: &Cluster| {
        Builder::new(&target())
            .config(format!(
                "server_name: dialing\ncluster {{ name: c1, listen: \"127.0.0.1:-1\", routes: [\"nats-route://{}\"], tls {{ {FILES}\nverify: true }} }}",
                first[0].cluster_addr()
            ))
            .file("ca.pem", authority.pem())
            .monitoring()
    };
    let pinned = Cluster::start_unmeshed(vec![accepting(&good.pin())]).await;
    let welcome = dialing(&pinned).identity("server", &good).start().await;
    welcome.await_json("/routez", "routes", |routez| routez["num_routes"].as_u64() >= Some(3)).await;
    let unwelcome = dialing(&pinned).identity("server", &bad).start().await;
    testkit::eventually_ok("the refusal is logged", async || {
        let log = pinned[0].log();
        if log.contains("pinned") || log.contains("handshake error") { Ok(()) } else { Err(log) }
    })
    .await;
    assert_eq!(unwelcome.get_json("/routez").await["num_routes"], 0);
}

#[tokio::test]
async fn gossiped_routes_connect_with_certificates_that_have_only_dns_names() {
    let authority = Authority::new("ca");
    let identity =
        authority.issue(&testkit::certs::Names { common: "node", dns: &["localhost"], ..Default::default() });
    let mut servers: Vec<testkit::Server> = Vec::new();
    for _ in 0..3 {
        let seed = servers
            .first()
            .map(|seed| format!("'nats://localhost:{}'", seed.cluster_addr().port()))
            .unwrap_or_default();
        let config =
            format!("cluster {{ name: c, listen: '127.0.0.1:-1', routes: [{seed}], tls {{ {FILES} }} }}");
        servers.push(
            Builder::new(&target())
                .file("ca.pem", authority.pem())
                .identity("server", &identity)
                .config(config)
                .monitoring()
                .start()
                .await,
        );
    }
    for server in &servers {
        server.await_json("/varz", "a full mesh", |varz| varz["remotes"] == 2).await;
    }
}

#[tokio::test]
async fn a_reload_that_unpins_a_peer_closes_its_routes() {
    let authority = Authority::new("ca");
    let (peer, other) = (authority.server("peer"), authority.server("other").pin());
    let pinned = format!("pinned_certs: [\"{}\"]", peer.pin());
    let dialling = member(&target(), &authority, "")
        .file("server-cert.pem", peer.pem())
        .file("server-key.pem", &peer.key_pem());
    let mut cluster = Cluster::start(vec![member(&target(), &authority, &pinned), dialling]).await;
    let config = std::fs::read_to_string(cluster[0].dir().join("server.conf")).unwrap();
    cluster[0].reload(&config.replace(&peer.pin(), &other)).await.unwrap();
    cluster[0].await_json("/routez", "no routes", |routez| routez["num_routes"] == 0).await;
}
