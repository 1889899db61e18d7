//! TLS on leafnode connections.

use tempfile::TempDir;
use testkit::Client;
use testkit::certs::{Authority, Names};

use super::link::assert_messages_cross;
use super::{
    ACCOUNTS, assert_servers_joined, await_leaves, hub, hub_config, pairs, remote, spoke, spoke_config,
};
use crate::ocsp::authority::{Authority as Responder, RESPONDER};
use crate::target;

/// A CA, and certificates named `hub` and `edge`.
pub(super) struct Files {
    dir: TempDir,
    pub(super) authority: Authority,
    pins: [String; 2],
}

impl Files {
    pub(super) fn new() -> Self {
        let (dir, authority) = (TempDir::new().unwrap(), Authority::new("ca"));
        let edge = authority.issue(&Names { common: "edge", dns: &["edge.example.net"], ..Names::default() });
        let hub = authority.server("hub");
        std::fs::write(dir.path().join("ca.pem"), authority.pem()).unwrap();
        hub.write(dir.path(), "hub");
        edge.write(dir.path(), "edge");
        Self { dir, authority, pins: [hub.pin(), edge.pin()] }
    }

    /// A `tls` block that presents this certificate, if any.
    pub(super) fn block(&self, name: &str, lines: &str) -> String {
        let dir = self.dir.path().display();
        let own = format!("cert_file: \"{dir}/{name}-cert.pem\"\nkey_file: \"{dir}/{name}-key.pem\"");
        format!(
            "tls {{\nca_file: \"{dir}/ca.pem\"\ntimeout: 30\n{}\n{lines}\n}}",
            if name.is_empty() { "" } else { &own }
        )
    }
}

#[tokio::test]
async fn tls_may_start_before_or_after_info() {
    let files = Files::new();
    for (hub_target, spoke_target) in pairs() {
        for (listener, dialler) in [
            ("", ""),
            ("handshake_first: true", "handshake_first: true"),
            ("handshake_first: 30s", "handshake_first: true"),
            ("handshake_first: 20ms", ""),
        ] {
            let hub = hub(&hub_target, "", "", &files.block("hub", listener)).await;
            let spoke = spoke(&spoke_target, "", remote(&hub, "", &files.block("", dialler))).await;
            assert_messages_cross(&mut Client::ready(&spoke).await, &mut Client::ready(&hub).await).await;
        }
    }
}

#[tokio::test]
async fn a_certificate_maps_to_a_user() {
    let files = Files::new();
    let general = "accounts { B { users: [{user: \"edge.example.net\"}] } }";
    for (hub_target, spoke_target) in pairs() {
        for (top, login) in [(general, ""), (ACCOUNTS, "users: [{user: \"edge.example.net\", account: B}]")] {
            let hub = hub(&hub_target, top, login, &files.block("hub", "verify_and_map: true")).await;
            let stranger = remote(&hub, "edge.example.net:@", &files.block("hub", ""));
            spoke(&spoke_target, "", stranger).await.await_log(super::VIOLATION).await;
            let _spoke = spoke(&spoke_target, "", remote(&hub, "", &files.block("edge", ""))).await;
            assert_eq!(await_leaves(&hub, 1).await[0]["account"], "B");
        }
    }
}

#[tokio::test]
async fn a_spoke_refuses_a_hub_that_it_cannot_verify() {
    let (files, strangers) = (Files::new(), Files::new());
    let (secure, plain) =
        (hub(&target(), "", "", &files.block("hub", "")).await, hub(&target(), "", "", "").await);
    let mut remotes = vec![remote(&secure, "", &strangers.block("", "")), remote(&secure, "", "")];
    if target().is_myelin() {
        remotes.push(remote(
            &secure,
            "",
            &files.block("", &format!("pinned_certs: [\"{}\"]", files.pins[1])),
        ));
        for lines in
            [remote(&plain, "", &files.block("", "")), remote(&plain, "", "").replace("nats:", "tls:")]
        {
            spoke(&target(), "", lines).await.await_log("TLS").await;
        }
    }
    for lines in remotes {
        spoke(&target(), "", lines).await.await_log("TLS leafnode handshake error").await;
    }
    for hub in [secure, plain] {
        assert!(!hub.log().contains("Leafnode connection created for account"), "{}", hub.log());
    }
}

#[tokio::test]
async fn a_reload_keeps_a_tls_link_until_its_key_is_unpinned() {
    let files = Files::new();
    let config = |pin: &str| {
        hub_config("", "", &files.block("hub", &format!("verify: true\npinned_certs: [\"{pin}\"]")))
    };
    let mut hub = super::start(&target(), config(&files.pins[1])).await;
    let remotes = [remote(&hub, "", &files.block("edge", ""))];
    let mut spoke = super::start(&target(), spoke_config("", &remotes)).await;
    let id = await_leaves(&hub, 1).await[0]["id"].take();
    hub.reload(&config(&files.pins[1])).await.unwrap();
    spoke.reload(&spoke_config("", &remotes)).await.unwrap();
    assert_servers_joined(&hub, &spoke).await;
    assert_eq!(await_leaves(&hub, 1).await[0]["id"], id);
    if hub.target().is_myelin() {
        hub.reload(&config(&files.pins[0])).await.unwrap();
        hub.await_log("certificate not pinned").await;
        await_leaves(&hub, 0).await;
    }
}

#[tokio::test]
async fn ocsp_peer_checks_the_spoke_and_the_hub() {
    let responder = Responder::start().await;
    for name in ["good", "revoked"] {
        responder.issue(name, &[RESPONDER]);
    }
    responder.state().revoked.push("revoked");
    let block = |name: &str, lines: &str| {
        format!("tls {{ {}\n{lines}\nocsp_peer {{ verify: true, ca_timeout: 15 }} }}", responder.files(name))
    };
    let top = "ocsp_cache: false";
    for (listener, dialler) in [("good", "good"), ("good", "revoked"), ("revoked", "good")] {
        let hub = hub(&target(), top, "", &block(listener, "verify: true")).await;
        let spoke = spoke(&target(), top, remote(&hub, "", &block(dialler, ""))).await;
        match (listener, dialler) {
            ("revoked", _) => spoke.await_log("server not OCSP valid").await,
            (_, "revoked") => hub.await_log("client not OCSP valid").await,
            _ => assert_servers_joined(&hub, &spoke).await,
        }
    }
}
