//! `ocsp_cache`: responses about clients, in memory and on disk.

use serde_json::json;
use testkit::{Builder, eventually};

use super::authority::{Authority, RESPONDER, Service};
use super::{Peer, checking, checking_config};
use crate::target;

async fn good_and_revoked() -> (Authority, Peer, Peer) {
    let authority = Authority::start().await;
    authority.issue("server", &[]);
    authority.issue("good", &[RESPONDER]);
    authority.issue("revoked", &[RESPONDER]);
    authority.state().revoked.push("revoked");
    let (good, revoked) = (Peer::new(&authority, "good"), Peer::new(&authority, "revoked"));
    (authority, good, revoked)
}

#[tokio::test]
async fn responses_are_cached_counted_and_saved() {
    let (authority, good, revoked) = good_and_revoked().await;
    let mut server = checking(&authority, "", "save_interval: 1").await;
    for _ in 0..3 {
        assert!(good.is_served(&server).await && !revoked.is_served(&server).await);
    }
    assert_eq!(authority.state().answered, 2);
    let expected = json!({
        "cache_type": "local", "cache_hits": 4, "cache_misses": 2,
        "cached_responses": 2, "cached_revoked_responses": 1, "cached_good_responses": 1,
    });
    assert_eq!(server.get_json("/varz").await["ocsp_peer_cache"], expected);
    let file = authority.dir().join("cache/cache.json");
    let is_saved = |text: &String| text.contains("CN=good") && text.contains("CN=revoked");
    eventually("the cache is saved", async || std::fs::read_to_string(&file).ok().filter(is_saved)).await;
    server.kill().await;
    authority.state().service = Service::Down;
    server.restart().await;
    assert!(good.is_served(&server).await);
    server.kill().await;
    std::fs::write(&file, "damaged").unwrap();
    server.restart().await;
    assert!(!good.is_served(&server).await);
}

#[tokio::test]
async fn the_cache_file_is_saved_at_shutdown_and_shared_with_nats_server() {
    let other = crate::reference().unwrap_or_else(target);
    for (writer, reader) in [(&other, &target()), (&target(), &other)] {
        let (authority, good, _) = good_and_revoked().await;
        let config = checking_config(&authority, "", "");
        let mut server = Builder::new(writer).config(&config).start().await;
        assert!(good.is_served(&server).await);
        server.stop().await;
        authority.state().service = Service::Down;
        assert!(good.is_served(&Builder::new(reader).config(&config).start().await).await);
    }
}

#[tokio::test]
async fn an_expired_revocation_outweighs_an_unreachable_responder() {
    let (authority, good, revoked) = good_and_revoked().await;
    // The responses are past `nextUpdate`: current with a wide clock skew, expired without it.
    authority.state().lifetime = Some(-60);
    for (preserve, is_served_next) in [(false, true), (true, false)] {
        let cache = format!("preserve_revoked: {preserve}");
        authority.state().service = Service::Up;
        let mut server = checking(&authority, "allowed_clockskew: 600", &cache).await;
        assert!(good.is_served(&server).await && !revoked.is_served(&server).await);
        authority.state().service = Service::Down;
        server.reload(&checking_config(&authority, "allow_when_ca_unreachable: true", &cache)).await.unwrap();
        assert!(good.is_served(&server).await && !revoked.is_served(&server).await);
        assert_eq!(revoked.is_served(&server).await, is_served_next, "{cache}");
    }
}
