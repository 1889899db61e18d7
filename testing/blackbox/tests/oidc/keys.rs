//! Loading, rotating and caching an issuer's keys.

use std::time::Instant;

use serde_json::json;
use testkit::certs::{Authority, Names};

use super::issuer::{Issuer, Key};
use super::{await_login, await_refusal, builder, config, login, started};

#[tokio::test]
async fn an_unknown_key_id_loads_new_keys_at_a_limited_rate() {
    let (old, new) = (Key::new("old"), Key::new("new"));
    let issuer = Issuer::start(&old, None).await;
    let server = started(builder(&config(&issuer.url, ""))).await;
    let start = Instant::now();
    issuer.state().jwks = new.jwks();
    await_login(&server, &new.token(&issuer.url, &json!({}))).await;
    let withdrawn = old.token(&issuer.url, &json!({}));
    for _ in 0..30 {
        assert!(login(&server, &withdrawn).await.is_none());
    }
    let requests = issuer.state().key_requests as u64;
    assert!(requests <= 2 + start.elapsed().as_secs() / 5, "{requests} requests");
}

#[tokio::test]
async fn cached_keys_outlast_a_broken_issuer_and_a_refresh_withdraws_them() {
    let key = Key::new("a");
    let issuer = Issuer::start(&key, None).await;
    let server = started(builder(&config(&issuer.url, "refresh_interval: \"100ms\""))).await;
    let token = key.token(&issuer.url, &json!({}));
    for (jwks, problem) in [("<html>".into(), "not a JSON Web Key Set"), (" ".repeat(2 << 20), "larger than")]
    {
        issuer.state().jwks = jwks;
        server.await_log(problem).await;
        assert!(login(&server, &token).await.is_some());
    }
    issuer.state().jwks = json!({"keys": []}).to_string();
    await_refusal(&server, &token).await;
}

#[tokio::test]
async fn a_hanging_issuer_delays_neither_the_start_nor_a_refusal() {
    let key = Key::new("a");
    let issuer = Issuer::start(&key, None).await;
    issuer.state().hangs = true;
    let server = builder(&config(&issuer.url, "")).start().await;
    assert!(login(&server, &key.token(&issuer.url, &json!({}))).await.is_none());
    server.await_log("are not available").await;
}

#[tokio::test]
async fn discovery_uses_the_ca_file_and_the_current_bearer_token() {
    let (key, authority) = (Key::new("a"), Authority::new("cluster"));
    let issuer = Issuer::start(&key, Some(&authority)).await;
    issuer.state().bearer = Some("second".into());
    let text = config(
        &issuer.url,
        "ca_file: \"%DIR%/ca.pem\", token_file: \"%DIR%/token\", refresh_interval: \"100ms\"",
    );
    let server =
        builder(&text).file("ca.pem", Authority::new("other").pem()).file("token", "first").start().await;
    let token = key.token(&issuer.url, &json!({}));
    server.await_log("signed by an unknown authority").await;
    server.write_file("ca.pem", authority.pem());
    server.await_log("HTTP status 401: set token_file").await;
    assert!(login(&server, &token).await.is_none());
    server.write_file("token", "second\n");
    await_login(&server, &token).await;
}

#[tokio::test]
async fn a_wrong_discovery_document_is_rejected_and_jwks_url_bypasses_it() {
    let (key, authority) = (Key::new("a"), Authority::new("cluster"));
    let (issuer, plain) = (Issuer::start(&key, Some(&authority)).await, Issuer::start(&key, None).await);
    issuer.state().discovery["jwks_uri"] = format!("{}/keys", plain.url).into();
    let options = "ca_file: \"%DIR%/ca.pem\", refresh_interval: \"100ms\"";
    let mut server = builder(&config(&issuer.url, options)).file("ca.pem", authority.pem()).start().await;
    server.await_log("does not use https").await;
    issuer.state().discovery = json!({"issuer": "other", "jwks_uri": format!("{}/keys", issuer.url)});
    server.await_log("the discovery document is for issuer \"other\"").await;
    let token = key.token(&issuer.url, &json!({}));
    assert!(login(&server, &token).await.is_none());
    server
        .reload(&config(&issuer.url, &format!("{options}, jwks_url: \"{}/keys\"", issuer.url)))
        .await
        .unwrap();
    await_login(&server, &token).await;
}

#[tokio::test]
async fn a_reload_reads_the_key_file_again() {
    let (old, new) = (Key::new("a"), Key::new("a"));
    let text = config("cluster", "jwks_file: \"%DIR%/keys.json\"");
    let server = started(builder(&text).file("keys.json", old.jwks())).await;
    assert!(login(&server, &old.token("cluster", &json!({}))).await.is_some());
    server.write_file("keys.json", &new.jwks());
    server.reload_as_is().await.unwrap();
    await_login(&server, &new.token("cluster", &json!({}))).await;
    assert!(login(&server, &old.token("cluster", &json!({}))).await.is_none());
}

#[tokio::test]
async fn key_and_token_files_are_read_in_any_encoding() {
    let key = Key::new("a");
    let issuer = Issuer::start(&key, None).await;
    issuer.state().bearer = Some("secret".into());
    for (option, text) in [("jwks_file", key.jwks()), ("token_file", "secret\n".to_owned())] {
        for bytes in crate::cli::encodings::encodings(&text) {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, bytes).unwrap();
            let server =
                started(builder(&config(&issuer.url, &format!("{option}: \"{}\"", file.path().display()))))
                    .await;
            await_login(&server, &key.token(&issuer.url, &json!({}))).await;
        }
    }
}

#[tokio::test]
async fn plain_http_a_shared_discovery_document_and_an_unknown_issuer_are_explained() {
    let key = Key::new("a");
    let issuer = Issuer::start(&key, None).await;
    issuer.state().discovery["issuer"] = format!("{}/{{tenantid}}/v2.0", issuer.url).into();
    let server =
        builder(&config(&issuer.url, "token_file: \"%DIR%/token\"")).file("token", "t").start().await;
    assert!(login(&server, &key.token("other", &json!({}))).await.is_none());
    for text in [
        "its keys are fetched over plain HTTP",
        "token_file is sent unencrypted",
        "with the ID of your tenant in place of {tenantid}",
        "the token's issuer \"other\" is not in the oidc list",
    ] {
        server.await_log(text).await;
    }
}

#[tokio::test]
async fn keys_are_fetched_through_a_tunnel_of_the_https_proxy() {
    let (key, authority, url) = (Key::new("a"), Authority::new("ca"), "https://issuer.invalid");
    let identity = authority.issue(&Names { common: "issuer", dns: &["issuer.invalid"], ..Names::default() });
    let issuer = Issuer::start_as(&key, Some(identity)).await;
    issuer.state().discovery = json!({"issuer": url, "jwks_uri": format!("{url}/keys")});
    let proxy = crate::http_proxy::HttpProxy::start(&issuer.url).await;
    let server = builder(&config(url, "ca_file: \"%DIR%/ca.pem\"")).file("ca.pem", authority.pem());
    let server = started(server.env("HTTPS_PROXY", &proxy.url)).await;
    await_login(&server, &key.token(url, &json!({}))).await;
    assert!(proxy.requests()[0].starts_with("CONNECT issuer.invalid:443 "), "{:?}", proxy.requests());
}
