//! Options of WebSocket, nkeys, operator mode, auth callout, OIDC, OCSP, tracing and rate limits.

use std::time::Duration;

use jwt::{KeyPair, OperatorClaims, UserClaims};

use super::{errors, options};
use crate::options::*;
use crate::{ReloadClass, Secret, diff};

#[track_caller]
fn assert_refused(text: &str, part: &str) {
    let errors = errors(text);
    assert!(errors.iter().any(|error| error.contains(part)), "{text}: {errors:?}");
}

fn operator(change: impl FnOnce(&mut jwt::Operator)) -> (String, String) {
    let key = KeyPair::new_operator();
    let mut claims = OperatorClaims::new(key.public_key());
    change(&mut claims.nats);
    (key.public_key(), claims.encode(&key, 1).unwrap())
}

#[test]
fn the_websocket_block_is_decoded() {
    let block = options(
        "ws { listen: '127.0.0.1:8080', no_tls: true, compress: true, handshake_timeout: 5\n\
         origins: ['https://App.example', 'http://[::1]:81/x'], authorization { token: t, timeout: 0.5 }\n\
         token_cookie: c, headers { X-Frame-Options: DENY } }",
    )
    .websocket
    .unwrap();
    assert_eq!(block.listen.to_string(), "127.0.0.1:8080");
    let origins: Vec<_> =
        block.allowed_origins.iter().map(|origin| (origin.to_string(), origin.port)).collect();
    assert_eq!(origins, [("https://app.example".into(), 443), ("http://[::1]:81".into(), 81)]);
    assert_eq!(block.credentials, Credentials::Token(Secret::new("t")));
    assert_eq!(block.effective_auth_timeout(None), Duration::from_millis(500));
    assert_eq!(block.effective_handshake_timeout(), Duration::from_secs(5));
    assert_eq!((block.compression, block.cookies.token.as_deref()), (true, Some("c")));
    assert_eq!(block.headers["X-Frame-Options"], "DENY");
    assert_eq!(options("websocket { no_tls: true }").websocket, None);
}

#[test]
fn the_origin_of_an_app_is_listed_with_its_scheme() {
    let text = "websocket { port: 1, no_tls: true, origins: ['Capacitor://localhost', 'file://'] }";
    let block = options(text).websocket.unwrap();
    let shown: Vec<_> = block.allowed_origins.iter().map(ToString::to_string).collect();
    assert_eq!(shown, ["capacitor://localhost", "file://"]);
    assert!(block.lists("capacitor://localhost") && block.lists("file://"));
    for origin in ["ionic://localhost", "capacitor://other", "http://localhost", "null"] {
        assert!(!block.lists(origin), "{origin}");
    }
}

#[test]
fn invalid_websocket_blocks_are_refused() {
    assert_refused("websocket { port: 1 }", "websocket requires TLS configuration");
    for (entry, part) in [
        ("origins: 'app.example'", "absolute URLs"),
        ("origins: 'wss://app.example'", "absolute URLs"),
        ("headers { Upgrade: x }", "invalid header \"Upgrade\" not allowed"),
        ("headers { sec-websocket-key: x }", "prefix not allowed"),
        ("headers { A: \"x\\r\\nB: y\" }", "line breaks"),
        ("jwt_cookie: c", "trusted operators or trusted keys"),
        ("no_auth_user: u", "users/nkeys are not defined"),
    ] {
        assert_refused(&format!("websocket {{ port: 1, no_tls: true, {entry} }}"), part);
    }
}

#[test]
fn options_that_could_be_switched_off_still_can() {
    let text =
        "websocket: false, operator: '', resolver: {}, proxies: {}, proxy_protocol: 0, trusted_keys: []";
    assert_eq!(options(text), Options::default());
    let users = options("authorization { auth_callout: {}, users: [{ user: u, nkey: '' }] }").authorization;
    assert_eq!((users.users()[0].is_nkey, users.callout.is_some()), (false, false));
}

#[test]
fn nkey_users_need_one_public_user_key() {
    let pair = KeyPair::new_user();
    let (key, seed) = (pair.public_key(), pair.seed().unwrap());
    let users = |entries: &str| format!("authorization {{ users: [{entries}] }}");
    let user = options(&users(&format!("{{ nkey: {key} }}"))).authorization.users()[0].clone();
    assert_eq!((user.is_nkey, user.username), (true, key.clone()));
    assert_refused(&users(&format!("{{ nkey: {key}, password: p }}")), "do not take usernames or passwords");
    assert_refused(&users(&format!("{{ nkey: {key} }}, {{ nkey: {key} }}")), "Duplicate nkey");
    let refusal = errors(&users(&format!("{{ nkey: {seed} }}"))).join("");
    assert!(refusal.contains("a private key") && !refusal.contains(&seed), "{refusal}");
}

#[test]
fn an_operator_supplies_keys_system_account_and_resolver() {
    let (signer, system) = (KeyPair::new_operator().public_key(), KeyPair::new_account().public_key());
    let (key, token) = operator(|operator| {
        operator.signing_keys.push(signer.clone());
        operator.system_account.clone_from(&system);
        operator.account_server_url = "http://accounts.example/jwt/v1".into();
    });
    let loaded = options(&format!("operator: {token}"));
    assert_eq!(loaded.trust.trusted_keys, [key, signer.clone()]);
    assert_eq!(loaded.system_account_name(), Some(system.as_str()));
    assert_eq!(
        loaded.trust.resolver,
        Some(Resolver::Url(Secret::new("http://accounts.example/jwt/v1/accounts/")))
    );
    assert!(loaded.is_auth_required() && !loaded.has_open_global_account());

    let (_, strict) = operator(|operator| {
        operator.signing_keys.push(signer.clone());
        operator.strict_signing_key_usage = true;
    });
    assert_eq!(options(&format!("operator: {strict}, resolver: MEMORY")).trust.trusted_keys, [signer]);
}

#[test]
fn invalid_operator_setups_are_refused() {
    let (key, token) = operator(|_| {});
    let account = KeyPair::new_account();
    let sentinel = UserClaims::new(KeyPair::new_user().public_key()).encode(&account, 1).unwrap();
    assert_refused("operator: missing.jwt", "error parsing operator JWT");
    assert_refused(&format!("operator: {token}"), "require an account resolver");
    for (entry, part) in [
        ("accounts { A {} }", "do not allow Accounts"),
        ("authorization { users: [{ user: u }] }", "do not allow users"),
        ("resolver_preload { A: x }", "invalid account JWT"),
        ("resolver_pinned_accounts: A", "not a valid public account nkey"),
        (&format!("default_sentinel: {sentinel}"), "must be a bearer token"),
        (&format!("trusted_keys: {}", KeyPair::new_operator().public_key()), "conflicting options"),
    ] {
        assert_refused(&format!("operator: {token}, resolver: MEM, {entry}"), part);
    }
    for (resolver, part) in [
        ("{ type: full, dir: d }", "the system account needs to be specified"),
        ("{ type: full }", "dir has no value"),
        ("{ type: full, dir: d, ttl: '1s' }", "FULL does not accept ttl"),
        ("{ type: cache, dir: d, allow_delete: true }", "CACHE does not accept allow_delete"),
        ("'URL(ftp://a)'", "should be MEM or URL"),
    ] {
        assert_refused(&format!("trusted_keys: {key}, resolver: {resolver}"), part);
    }
    let loaded = options(&format!("trusted_keys: {key}, resolver: 'URL(HTTP://a/B)'"));
    assert_eq!(loaded.trust.resolver, Some(Resolver::Url(Secret::new("http://a/B/"))));
}

#[test]
fn a_callout_needs_an_issuer_users_and_known_accounts() {
    let issuer = KeyPair::new_account().public_key();
    let callout = |rest: &str| format!("authorization {{ auth_callout {{ issuer: {issuer}, {rest} }} }}");
    let loaded = options(&callout("users: [auth]"));
    assert!(loaded.is_auth_required());
    assert_eq!(loaded.authorization.callout.unwrap().account, GLOBAL_ACCOUNT);
    assert_refused(&callout("account: A"), "require authorized users");
    assert_refused(&callout("users: [auth], account: A"), "account \"A\" not found");
    assert_refused(&callout(&format!("users: [auth], xkey: {issuer}")), "valid public xkey");
}

#[test]
fn an_oidc_user_has_a_known_issuer_and_no_password() {
    let issuer = "oidc { issuer: 'https://id.example', audience: myelin }";
    let user = |entry: &str| format!("accounts {{ A {{ users: [{{ user: u, {entry} }}] }} }}");
    let loaded = options(&format!("{issuer}\n{}", user("oidc { claims { groups: ops } }")));
    assert_eq!(loaded.accounts[0].users[0].oidc.as_ref().unwrap().claims["groups"], "ops");
    assert!(options(issuer).is_auth_required());
    assert_refused("oidc { issuer: 'https://id.example' }", "requires \"audiences\"");
    assert_refused(&user("oidc { subject: s }"), "has no issuer");
    for (entry, part) in [
        ("oidc {}", "non-empty \"subject\" or \"claims\""),
        ("oidc { subject: '' }", "non-empty \"subject\" or \"claims\""),
        ("oidc { subject: s }, password: p", "remove its password"),
        ("oidc { subject: s, issuer: other }", "add it to the top-level oidc list"),
    ] {
        assert_refused(&format!("{issuer}\n{}", user(entry)), part);
    }
}

#[test]
fn sampling_and_rate_limits_are_decoded() {
    let account = options(
        "accounts { A { msg_trace { dest: t, sampling: '20%' }, limits { rate_limit { bytes: 1KB } }\n\
         exports: [{ service: s, allow_trace: true, latency { subject: l, sampling: headers } }] } }",
    )
    .accounts
    .remove(0);
    assert_eq!(account.trace, Some(MessageTrace { destination: "t".into(), sampling: 20 }));
    assert_eq!(account.limits.rate_limit, Some(RateLimit { messages: None, bytes: 1024.try_into().ok() }));
    assert_eq!(
        account.exports[0].latency,
        Some(Latency { subject: "l".into(), sampling: Sampling::Headers })
    );
    assert!(account.exports[0].allow_trace);
    assert_refused("accounts { A { msg_trace: 't.*' } }", "Trace destination \"t.*\" is not valid");
    assert_refused("accounts { A { msg_trace { dest: t, sampling: 101 } } }", "should be 1-100");
    assert_refused(
        "accounts { A { exports: [{ stream: s, latency: l }] } }",
        "latency directive on non-service",
    );
}

#[test]
fn ocsp_and_route_compression_are_decoded() {
    let loaded = options(
        "ocsp { mode: always, url: 'http://ca' }, ocsp_cache: false\n\
         tls { cert_file: c, key_file: k, verify: true, ocsp_peer { verify: true, ca_timeout: 0.5 } }\n\
         cluster { compression { mode: s2_auto, rtt_thresholds: [0, '5ms', 0] } }",
    );
    assert_eq!(
        loaded.ocsp,
        Ocsp {
            is_configured: true,
            mode: OcspMode::Always,
            urls: vec!["http://ca".into()],
            ..Ocsp::default()
        }
    );
    assert!(!loaded.ocsp_cache.is_enabled);
    assert_eq!(loaded.tls.unwrap().ocsp_peer.unwrap().ca_timeout, Duration::from_millis(500));
    assert_eq!(loaded.cluster.unwrap().rtt_thresholds, [Duration::ZERO, Duration::from_millis(5)]);
    assert_refused("tls { cert_file: c, key_file: k, ocsp_peer: true }", "requires TLS verify");
    assert_refused("cluster { compression { mode: auto, rtts: ['2ms', '1ms'] } }", "ascending order");
}

#[test]
fn changes_have_their_reload_classes() {
    let (key, _) = operator(|_| {});
    let system = KeyPair::new_account().public_key();
    let websocket = |rest: &str| format!("websocket {{ port: 1, tls {{ key_file: k, cert_file: {rest} }}");
    let resolver =
        |rest: &str| format!("trusted: {key}, system: {system}, resolver {{ type: full, {rest} }}");
    let callout = |rest: &str| format!("authorization {{ auth_callout {{ issuer: {system}, {rest} }} }}");
    for (old, new, path, class) in [
        (websocket("a }"), websocket("b }"), "websocket.tls", ReloadClass::Hot),
        (websocket("a }"), websocket("a }, compress: true"), "websocket", ReloadClass::Restart),
        (websocket("a }"), websocket("a, verify_and_map: true }"), "websocket", ReloadClass::Restart),
        (resolver("dir: a"), resolver("dir: a, limit: 5"), "resolver", ReloadClass::Hot),
        (resolver("dir: a"), resolver("dir: b"), "resolver", ReloadClass::Restart),
        (
            "authorization {}".into(),
            format!("authorization {{ auth_callout {{ issuer: {system}, users: [u] }} }}"),
            "authorization.auth_callout",
            ReloadClass::Restart,
        ),
        (callout("users: [u]"), callout("users: [u, v]"), "authorization.auth_callout", ReloadClass::Hot),
        (
            callout("users: [u]"),
            callout("users: [v], account: '$SYS'"),
            "authorization.auth_callout",
            ReloadClass::Restart,
        ),
    ] {
        let changes = diff(&options(&old), &options(&new));
        let found: Vec<_> = changes.iter().map(|change| (change.path.as_str(), change.class)).collect();
        assert_eq!(found, [(path, class)], "{new}");
    }
}
