//! Staples of the server's own certificates.

use testkit::jwt::now;
use testkit::{Builder, Server, before_expiry, eventually};

use super::authority::{Authority, MUST_STAPLE, RESPONDER, Service};
use super::stapled;
use crate::target;

fn config(authority: &Authority, name: &str, top: &str) -> String {
    format!("tls {{ {}, handshake_first: true }}\n{top}", authority.files(name))
}

fn builder(authority: &Authority, name: &str, top: &str) -> Builder {
    Builder::new(&target()).config(config(authority, name, top))
}

async fn status(server: &Server) -> String {
    stapled(server.client_addr(), "-tls1_3").await
}

async fn await_status(server: &Server, expected: &str) {
    eventually(expected, async || (status(server).await == expected).then_some(())).await;
}

/// Makes the responder's answers last until that time, in Unix seconds, or a little longer.
fn expire_responses_at(authority: &Authority, expires: u64) {
    authority.state().lifetime = Some(expires.saturating_sub(now()).cast_signed());
}

async fn start_error(builder: Builder) -> String {
    let finished = builder.run().await;
    assert_eq!(finished.code, Some(1), "{finished:?}");
    finished.stderr + &finished.stdout
}

#[tokio::test]
async fn the_mode_and_the_must_staple_extension_decide_on_stapling() {
    let authority = Authority::start().await;
    authority.issue("plain", &[RESPONDER]);
    authority.issue("must", &[RESPONDER, MUST_STAPLE]);
    for (name, top, expected) in [
        ("plain", "", "no staple"),
        ("plain", "ocsp: true", "no staple"),
        ("plain", "ocsp { mode: must }", "no staple"),
        ("plain", "ocsp { mode: always }", "good"),
        ("must", "", "good"),
        ("must", "ocsp { mode: must }", "good"),
        ("must", "ocsp: false", "no staple"),
    ] {
        let server = builder(&authority, name, top).start().await;
        for version in ["-tls1_2", "-tls1_3"] {
            assert_eq!(stapled(server.client_addr(), version).await, expected, "{name}, {top}, {version}");
        }
    }
}

#[tokio::test]
async fn the_monitoring_and_websocket_listeners_staple_too() {
    let authority = Authority::start().await;
    authority.issue("server", &[RESPONDER, MUST_STAPLE]);
    authority.issue("web", &[RESPONDER, MUST_STAPLE]);
    authority.state().unknown.push("web");
    let tls = authority.files("web");
    let top = format!("https: \"127.0.0.1:-1\"\nwebsocket {{ listen: \"127.0.0.1:-1\", tls {{ {tls} }} }}");
    let server = builder(&authority, "server", &top).start().await;
    assert_eq!(stapled(server.monitoring_addr(), "-tls1_3").await, "good");
    assert_eq!(stapled(server.websocket_addr(), "-tls1_3").await, "unknown");
}

#[tokio::test]
async fn configured_responders_are_tried_in_order_with_post_and_get() {
    let (authority, down) = (Authority::start().await, Authority::start().await);
    authority.issue("server", &[MUST_STAPLE]);
    assert!(
        start_error(builder(&authority, "server", "ocsp: true")).await.contains("no available ocsp servers")
    );
    (authority.state().service, down.state().service) = (Service::GetOnly, Service::Down);
    let top = if target().is_myelin() {
        format!("ocsp {{ urls: [\"{}\", \"{}/\"] }}", down.url, authority.url)
    } else {
        // nats-server fails to parse a list.
        format!("ocsp {{ url: \"{}/\" }}", authority.url)
    };
    assert_eq!(status(&builder(&authority, "server", &top).start().await).await, "good");
}

#[tokio::test]
async fn a_start_needs_an_authentic_current_response_that_the_mode_allows() {
    let authority = Authority::start().await;
    authority.issue("server", &[RESPONDER, MUST_STAPLE]);
    authority.issue("delegate", &["extendedKeyUsage=OCSPSigning\n"]);
    authority.issue_by("delegate", "stranger", &["extendedKeyUsage=OCSPSigning\n"]);
    let auto = || builder(&authority, "server", "ocsp: true");
    authority.state().service = Service::Down;
    assert!(start_error(auto()).await.contains("exhausted ocsp servers"));
    authority.state().service = Service::Up;
    authority.state().lifetime = Some(-5);
    assert!(start_error(auto()).await.contains("bad OCSP status update"));
    authority.state().lifetime = None;
    authority.state().signer = Some("stranger");
    assert!(start_error(auto()).await.contains("bad OCSP status update"));
    authority.state().signer = Some("delegate");
    authority.state().revoked.push("server");
    assert!(start_error(builder(&authority, "server", "ocsp { mode: must }")).await.contains("revoked"));
    assert_eq!(status(&auto().start().await).await, "revoked");
}

#[tokio::test]
async fn a_refresh_staples_a_revocation_or_stops_the_server() {
    let authority = Authority::start().await;
    authority.issue("server", &[RESPONDER, MUST_STAPLE]);
    let (auto, mut always) = before_expiry(async |expires| {
        expire_responses_at(&authority, expires);
        let auto = builder(&authority, "server", "ocsp: true").start().await;
        let always = builder(&authority, "server", "ocsp { mode: always }").start().await;
        (auto, always)
    })
    .await;
    authority.state().lifetime = None;
    authority.state().revoked.push("server");
    await_status(&auto, "revoked").await;
    always.await_exit().await;
    assert!(always.log().contains(": revoked"), "{}", always.log());
}

#[tokio::test]
async fn an_expired_staple_fails_handshakes_until_the_responder_returns() {
    let authority = Authority::start().await;
    authority.issue("server", &[RESPONDER, MUST_STAPLE]);
    let server = before_expiry(async |expires| {
        expire_responses_at(&authority, expires);
        builder(&authority, "server", "ocsp: true").start().await
    })
    .await;
    authority.state().service = Service::Down;
    await_status(&server, "no handshake").await;
    authority.state().lifetime = None;
    authority.state().service = Service::Up;
    await_status(&server, "good").await;
}

#[tokio::test]
async fn a_stored_staple_allows_a_restart_without_the_responder() {
    let authority = Authority::start().await;
    authority.issue("server", &[RESPONDER, MUST_STAPLE]);
    let top = format!("store_dir: \"{}/store\"", authority.dir().display());
    // nats-server writes the file where it is available, so its name and format are checked too.
    let writer = crate::reference().unwrap_or_else(target);
    Builder::new(&writer).config(config(&authority, "server", &top)).start().await.stop().await;
    authority.state().service = Service::Down;
    assert_eq!(status(&builder(&authority, "server", &top).start().await).await, "good");
    let file = std::fs::read_dir(authority.dir().join("store/ocsp")).unwrap().next().unwrap().unwrap().path();
    std::fs::write(&file, "damaged").unwrap();
    authority.state().service = Service::Up;
    let mut server = builder(&authority, "server", &top).start().await;
    authority.state().service = Service::Down;
    server.stop().await;
    server.restart().await;
    assert_eq!(status(&server).await, "good");
}

#[tokio::test]
async fn a_reload_changes_the_mode_and_the_certificate() {
    let authority = Authority::start().await;
    authority.issue("first", &[RESPONDER]);
    authority.issue("second", &[RESPONDER, MUST_STAPLE]);
    authority.state().unknown.push("second");
    let mut server = builder(&authority, "first", "").start().await;
    for (name, top, expected) in [
        ("first", "ocsp { mode: always }", "good"),
        ("second", "", "unknown"),
        ("second", "ocsp: false", "no staple"),
    ] {
        server.reload(&config(&authority, name, top)).await.unwrap();
        assert_eq!(status(&server).await, expected, "{name}, {top}");
    }
}

/// nats-server applies such a reload and continues without staples.
#[tokio::test]
async fn a_reload_without_the_responder_keeps_the_staple_or_is_rejected() {
    let authority = Authority::start().await;
    authority.issue("first", &[RESPONDER, MUST_STAPLE]);
    authority.issue("second", &[RESPONDER, MUST_STAPLE]);
    let myelin = testkit::Target::myelin();
    let mut server = Builder::new(&myelin).config(config(&authority, "first", "ocsp: true")).start().await;
    authority.state().service = Service::Down;
    server.reload_as_is().await.unwrap();
    let error = server.reload(&config(&authority, "second", "ocsp: true")).await.unwrap_err();
    assert!(error.contains("second.pem") && error.contains("503"), "{error}");
    assert_eq!(status(&server).await, "good");
}

/// nats-server does not start.
#[tokio::test]
async fn without_an_ocsp_option_the_server_does_not_depend_on_the_responder() {
    let authority = Authority::start().await;
    authority.issue("server", &[RESPONDER, MUST_STAPLE]);
    authority.issue("no-responder", &[MUST_STAPLE]);
    authority.state().service = Service::Down;
    let myelin = testkit::Target::myelin();
    let mut server = Builder::new(&myelin).config(config(&authority, "no-responder", "")).start().await;
    assert_eq!(status(&server).await, "no staple");
    server.reload(&config(&authority, "server", "")).await.unwrap();
    assert_eq!(status(&server).await, "no staple");
    authority.state().service = Service::Up;
    await_status(&server, "good").await;
}

#[tokio::test]
async fn a_responder_may_be_ahead_by_the_allowed_clock_skew() {
    if !target().is_myelin() {
        return;
    }
    let authority = Authority::start().await;
    authority.issue("server", &[RESPONDER, MUST_STAPLE]);
    authority.state().lifetime = Some(3600);
    authority.state().ahead = 120;
    let allowing = |skew| builder(&authority, "server", &format!("ocsp {{ allowed_clockskew: {skew:?} }}"));
    assert!(start_error(allowing("1m")).await.contains("check the clocks"));
    assert!(start_error(allowing("6m")).await.contains("use at most 5m"));
    assert_eq!(status(&allowing("3m").start().await).await, "good");
}
