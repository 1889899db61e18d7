//! A setting that is meant to protect either does, or is an error.

use super::*;
use crate::lang::render;

const MQTT: &str = "jetstream: on, mqtt { port: 1";

#[test]
fn a_protection_without_effect_is_refused_with_its_line_and_remedy() {
    let (user, users) = ("add \"user\"", "list the users there");
    for (text, remedy) in [
        ("authorization { password: p }", user),
        ("websocket { port: 1, no_tls: true, authorization { password: p } }", user),
        (&*format!("{MQTT}, authorization {{ password: p }} }}"), user),
        ("leafnodes { port: 1, authorization { password: p } }", user),
        ("cluster { port: 1, authorization { password: p } }", user),
        ("gateway { name: g, port: 1, authorization { password: p } }", user),
        ("authorization { user: a, password: p, permissions { publish: a } }", users),
        ("authorization { token: t, default_permissions { subscribe { deny: a } } }", users),
        ("authorization { default_permissions { publish: a } }", users),
        ("accounts { A { users: [{user: a}] } }, authorization { permissions { publish: a } }", users),
        ("gateway { name: g, port: 1, authorization { permissions { publish: a } } }", "with leafnodes"),
        ("cluster { port: 1, authorization { proxy_required: true } }", "remove it"),
        ("resolver: MEMORY", "add \"operator\""),
        ("resolver: MEMORY, authorization { users: [{user: a}] }, no_auth_user: a", "add \"operator\""),
        (
            &*format!("resolver_pinned_accounts: {}", jwt::KeyPair::new_account().public_key()),
            "add \"operator\"",
        ),
        ("jetstream { cipher: aes }", "add \"key\""),
        ("tls { cert_file: c, key_file: k, verify: true, ocsp_peer { ca_timeout: 5 } }", "true or false"),
        ("ping_interval: 2M", "unknown unit \"M\""),
    ] {
        let found = errors(&format!("debug: false\n{text}"));
        assert!(
            found.len() == 1 && found[0].starts_with(":2:") && found[0].contains(remedy),
            "{text}: {found:?}"
        );
    }
}

#[test]
fn a_second_authorization_block_cannot_drop_the_login_of_the_first() {
    let after_a_token = |block: &str| format!("authorization {{ token: t }}\nauthorization {{ {block} }}");
    let error = parse(&after_a_token("timeout: 5"), &Nothing).unwrap_err().to_string();
    assert!(error.starts_with(":2:1: ") && error.ends_with("at :1:1: merge the two"), "{error}");
    assert!(options(&after_a_token("user: u, password: p")).is_auth_required());
    assert!(!options(&after_a_token("")).is_auth_required());
}

#[test]
fn no_repeated_key_drops_a_protection() {
    let user = |lines: &str| format!("authorization {{ users: [{{user: u, {lines} }}] }}");
    let tls = |first, second| {
        format!("tls {{ cert_file: c, key_file: k, {first} }}\ntls {{ cert_file: d, key_file: l, {second} }}")
    };
    for (text, is_refused) in [
        ("accounts { A { users: [{user: u}] } }\naccounts { B {} }", true),
        ("accounts { A {} }\naccounts { B {} }", false),
        ("websocket { authorization { token: t } }\nwebsocket { port: 1 }", true),
        ("websocket { port: 2 }\nwebsocket { port: 1, no_tls: true }", false),
        ("websocket { same_origin: true }\nwebsocket { port: 1 }", true),
        ("Authorization { token: t }\nauthorization { timeout: 3 }", true),
        ("authorization { default_permissions { pub: a } }\nauthorization { users: [{user: u}] }", true),
        ("rules { deny: a\ndeny: b }", true),
        (&*user("permissions: {publish: a}\npermissions: {subscribe: b}"), true),
        (&*user("permission: {publish: a}\npermissions: {subscribe: b}"), true),
        (&*user("permissions { publish { deny: a }\npublish { deny: b } }"), true),
        (&*user("permissions { pub { deny: a }\npublish { deny: b } }"), true),
        (&*user("permissions { publish { Deny: a\ndeny: b } }"), true),
        (&*user("permissions { publish: a\npublish: a }"), false),
        (&*user("permissions { PUB: a\npublish: $PUB }"), false),
        ("DENY: a\nA: $DENY\nDENY: b\nserver_tags: [$A, $DENY]", false),
        (&*tls("verify: true", ""), true),
        (&*tls("verify: true", "verify: false"), false),
        (&*tls("", ""), false),
        ("cluster { tls { cert_file: c, key_file: k } }\ncluster { port: 1 }", true),
        ("cluster { permissions { import: a } }\ncluster { port: 1 }", true),
        ("leafnodes { remotes: [{url: 'nats://h', deny_exports: a\ndeny_exports: b}] }", true),
        ("jetstream { key: k }\njetstream { store_dir: d }", true),
        ("jetstream { key: k }\njetstream: enabled", true),
        ("jetstream { key: k }\njetstream: disabled", false),
    ] {
        let found = parse(text, &Nothing)
            .map_or_else(|error| vec![error.to_string()], |_| try_load(text).err().unwrap_or_default());
        assert_eq!(found.len(), usize::from(is_refused), "{text}: {found:?}");
        assert!(found.iter().all(|error| error.ends_with("merge the two")), "{text}: {found:?}");
    }
}

#[test]
fn flags_complete_the_login_of_a_file() {
    for (text, flags) in [
        ("user: u", &["--pass", "p"][..]),
        ("password: p", &["--user", "u"]),
        ("user: a, password: p", &["--user", "u"]),
        ("user: u, password: b", &["--pass", "p"]),
    ] {
        let tree = parse(&format!("authorization {{ {text} }}"), &Nothing).unwrap();
        let overrides = crate::flags::parse_args(flags).unwrap().overrides;
        let found = load_tree(&tree, None, &overrides).unwrap().options.authorization.credentials;
        let expected = Credentials::Single { username: "u".into(), password: Secret::new("p") };
        assert_eq!(found, expected, "{text}");
    }
}

#[test]
fn a_password_flag_needs_a_user() {
    let overrides = crate::flags::parse_args(&["--pass", "p"]).unwrap().overrides;
    let found = crate::load(&Nothing, None, &overrides).unwrap_err();
    assert!(found[0].message.contains("add -user"), "{found:?}");
}

#[test]
fn similar_settings_that_leave_nothing_open_are_accepted() {
    for text in [
        "authorization { PASS: p, users: [{user: a, password: $PASS}] }",
        "leafnodes { port: 1, authorization { PASS: p, users: [{user: a, password: $PASS}] } }",
        "authorization { default_permissions { publish: a }, users: [{user: a, password: p}] }",
        "authorization { user: a, password: p, permissions {} }",
        "cluster { port: 1, authorization { user: a, password: p, proxy_required: false } }",
        "resolver: MEMORY, authorization { token: t }",
        "jetstream { cipher: aes, key: k }",
        "tls { cert_file: c, key_file: k, ocsp_peer { verify: false, ca_timeout: 5 } }",
        "tls { cert_file: c, key_file: k, ocsp_peer {} }",
    ] {
        options(text);
    }
}

#[test]
fn minutes_need_no_quotes() {
    for text in [
        "ping_interval: @",
        "tls { cert_file: c, key_file: k, handshake_first: @ }",
        "TIME: @, write_deadline: $TIME",
        "lame_duck_duration: @",
        "authorization { timeout: @ }",
        "authorization { users: [{user: a, permissions { allow_responses { expires: @ } }}] }",
        "oidc { issuer: 'https://i', audiences: a, clock_skew: @, refresh_interval: @ }",
        "tls { cert_file: c, key_file: k, verify: true, ocsp_peer { verify: true, allowed_clockskew: @ } }",
        "accounts { A { exports: [{service: s, response_threshold: @}] } }",
        "jetstream { sync_interval: @ }",
        &*format!("{MQTT}, consumer_inactive_threshold: @ }}"),
    ] {
        let (plain, quoted) = (text.replace('@', "3m"), options(&text.replace('@', "'180s'")));
        assert_eq!(options(&plain), quoted, "{text}");
    }
    let rendered = render(&parse("ping_interval: 3m, max_payload: 3m", &Nothing).unwrap());
    let limits = options(&rendered).limits;
    assert_eq!((limits.ping_interval, limits.max_payload), (Duration::from_secs(180), 3_000_000));
    assert_eq!(options("ping_interval: 3000000").limits.ping_interval, Duration::from_secs(3_000_000));
}
