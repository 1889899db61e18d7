//! TLS between clusters, and its reload.

use serde_json::Value;
use testkit::certs::{Authority, Identity, Names};
use testkit::{Network, Site, Target};

use super::{assert_delivers, assert_joined, await_outbound, pairs};
use crate::target;

const FILES: &str =
    r#"cert_file: "%DIR%/cert.pem", key_file: "%DIR%/key.pem", ca_file: "%DIR%/ca.pem", timeout: 5"#;

fn site(name: &str, target: &Target, (authority, identity): (&Authority, &Identity), tls: &str) -> Site {
    let site = Site::new(name, [target]).gateway(&format!("tls {{ {FILES}\n{tls}\n}}"));
    site.file("ca.pem", authority.pem()).file("cert.pem", identity.pem()).file("key.pem", &identity.key_pem())
}

fn inbound_names(gatewayz: &Value) -> Vec<&str> {
    gatewayz["inbound_gateways"].as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect()
}

#[tokio::test]
async fn reloaded_certificates_apply_to_configured_and_discovered_clusters() {
    for [ours, other] in pairs() {
        for remotes in [&["west"][..], &[]] {
            let (old, new) = (Authority::new("old"), Authority::new("new"));
            let own = (&old, &old.server("any"));
            let sites =
                vec![site("east", &ours, own, "").gateway_remotes(remotes), site("west", &other, own, "")];
            let network = Network::start(sites).await;
            let identity = new.server("any");
            for server in network.servers() {
                server.write_file("ca.pem", new.pem());
                server.write_file("cert.pem", identity.pem());
                server.write_file("key.pem", &identity.key_pem());
                server.reload_as_is().await.unwrap();
            }
            let outbound = |gatewayz: &Value| gatewayz["outbound_gateways"]["west"]["connection"].clone();
            let before = outbound(&network["east"][0].get_json("/gatewayz").await);
            assert_eq!(before["tls_version"], "1.3");
            network.cut("west", false);
            let is_new = |gatewayz: &Value| outbound(gatewayz)["cid"].as_u64() > before["cid"].as_u64();
            network["east"][0].await_json("/gatewayz", "a new connection", is_new).await;
            assert_joined(&network).await;
        }
    }
}

#[tokio::test]
async fn a_certificate_of_another_authority_is_refused() {
    let (one, other) = (Authority::new("one"), Authority::new("other"));
    let sites = vec![
        site("east", &target(), (&one, &one.server("east")), ""),
        site("west", &target(), (&one, &other.server("west")), ""),
    ];
    let network = Network::start_unlinked(sites).await;
    network["east"][0].await_log("TLS gateway handshake error").await;
    let gatewayz = await_outbound(&network["east"][0], &[]).await;
    assert_eq!(inbound_names(&gatewayz), [""; 0]);
}

#[tokio::test]
async fn a_remote_can_have_its_own_certificates() {
    let authority = Authority::new("ca");
    let identity = authority.server("any");
    let west = Network::start(vec![site("west", &target(), (&authority, &identity), "")]).await;
    let remote =
        format!("{{name: west, url: \"tls://{}\", tls {{ {FILES} }} }}", west["west"][0].gateway_addr());
    let east = testkit::Builder::new(&target())
        .config(format!("gateway {{ name: east, listen: \"127.0.0.1:-1\", gateways: [{remote}] }}"))
        .file("ca.pem", authority.pem())
        .file("cert.pem", identity.pem())
        .file("key.pem", identity.key_pem());
    assert_delivers(&east.start().await, &west["west"][0]).await;
}

#[tokio::test]
async fn a_reload_closes_only_the_peers_that_are_no_longer_pinned() {
    let authority = Authority::new("ca");
    let [east, west, north] = ["east", "west", "north"].map(|name| authority.server(name));
    let both = format!("\"{}\", \"{}\"", west.pin(), north.pin());
    let mut network = Network::start(vec![
        site("east", &target(), (&authority, &east), &format!("pinned_certs: [{both}]")),
        site("west", &target(), (&authority, &west), ""),
        site("north", &target(), (&authority, &north), ""),
    ])
    .await;
    let before =
        network["east"][0].await_json("/gatewayz", "inbounds", |page| inbound_names(page).len() == 2).await;
    let config = network.config("east", 0).replace(&both, &format!("\"{}\"", west.pin()));
    network["east"][0].reload(&config).await.unwrap();
    await_outbound(&network["east"][0], &["west"]).await;
    let after = network["east"][0]
        .await_json("/gatewayz", "one inbound", |page| inbound_names(page) == ["west"])
        .await;
    for pointer in ["/outbound_gateways/west/connection/cid", "/inbound_gateways/west/0/connection/cid"] {
        assert_eq!(before.pointer(pointer).unwrap(), after.pointer(pointer).unwrap());
    }
}

#[tokio::test]
async fn known_urls_admit_only_certificates_of_configured_hosts() {
    let authority = Authority::new("ca");
    let stranger = authority.issue(&Names { common: "north", dns: &["north.invalid"], ..Names::default() });
    let known = (&authority, &authority.server("any"));
    let mut network = Network::start_unlinked(vec![
        site("east", &target(), known, "verify_cert_and_check_known_urls: true").gateway_remotes(&["west"]),
        site("west", &target(), known, "").gateway_remotes(&["east"]),
        site("north", &target(), (&authority, &stranger), "").gateway_remotes(&["east"]),
    ])
    .await;
    // nats-server compares only DNS names.
    let config = network.config("east", 0).replace("nats://127.0.0.1", "nats://localhost");
    network["east"][0].stop().await;
    network["east"][0].write_config(&config);
    network["east"][0].restart().await;
    network["east"][0].await_log("authentication error").await;
    network["east"][0].await_json("/gatewayz", "one inbound", |page| inbound_names(page) == ["west"]).await;
}

#[tokio::test]
async fn a_mapped_certificate_must_name_the_user() {
    let authority = Authority::new("ca");
    let [east, west, north] = ["east", "west", "north"].map(|name| authority.server(name));
    let mapped = format!("tls {{ {FILES}, verify_and_map: true }}\nauthorization {{ user: \"CN=west\" }}");
    let network = Network::start_unlinked(vec![
        site("east", &target(), (&authority, &east), "").gateway(&mapped),
        site("west", &target(), (&authority, &west), ""),
        site("north", &target(), (&authority, &north), ""),
    ])
    .await;
    network["north"][0].await_log("Authorization Violation").await;
    network["east"][0].await_json("/gatewayz", "one inbound", |page| inbound_names(page) == ["west"]).await;
}
