//! `leafnodes`, `gateway` and `mqtt`.

use super::*;
use crate::ReloadClass;

fn assert_errors(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        let errors = errors(text);
        assert!(errors.len() == 1 && errors[0].contains(expected), "{text}: {errors:?}");
    }
}

fn remote(entry: &str) -> LeafRemote {
    options(&format!("accounts {{ A {{}} }}\nleaf {{ remotes: [{{ {entry} }}] }}"))
        .leafnodes
        .remotes
        .remove(0)
}

#[test]
fn a_remote_has_the_defaults_of_nats_server() {
    let remote = remote("url: 'nats-leaf://hub'");
    assert_eq!(remote.urls[0].to_string(), "nats-leaf://hub:7422");
    assert_eq!((remote.account.as_str(), remote.compression.mode), ("$G", Compression::S2Auto));
    assert_eq!((remote.first_info_timeout, remote.migrate_after), (Duration::from_secs(1), None));
}

#[test]
fn a_remote_takes_aliases_and_nested_blocks() {
    let remote = remote(
        "urls: ['WSS://secret@[::1]/edge/', 'ws://b:80'], local: A, deny_import: 'a.>', deny_exports: [b, c]
         js_cluster_migrate { leader_migrate_delay: '5s' }, compression: true, ws_compress: true
         proxy { url: 'https://proxy', username: u, password: p }",
    );
    assert_eq!(format!("{:?}", remote.urls), "[wss://[::1]:7422/edge, ws://b:80]");
    assert_eq!(remote.urls[0].address.username.as_deref(), Some("secret"));
    assert_eq!(
        (remote.deny_imports, remote.deny_exports),
        (vec!["a.>".into()], vec!["b".into(), "c".into()])
    );
    assert_eq!(
        (remote.migrate_after, remote.compression.mode),
        (Some(Duration::from_secs(5)), Compression::S2Auto)
    );
    assert_eq!(remote.proxy.unwrap().url.to_string(), "https://u:xxxxx@proxy:443");
}

#[test]
fn the_path_of_a_creds_file_is_expanded() {
    struct Environment;
    impl Source for Environment {
        fn read(&self, _: &str) -> Result<String, String> {
            Ok("leaf { remotes: [{ url: 'nats://a', creds: '~/${SITE}_1/$SITE/$UNSET.creds' }] }".into())
        }
        fn env(&self, name: &str) -> Option<String> {
            [("HOME", "/home"), ("SITE", "edge")].iter().find(|pair| pair.0 == name).map(|pair| pair.1.into())
        }
    }
    let loaded = crate::load(&Environment, Some("a.conf"), &Overrides::default()).unwrap();
    let path = loaded.options.leafnodes.remotes[0].credentials.as_deref();
    assert_eq!(path, Some("/home/edge_1/edge/$UNSET.creds"));
}

#[test]
fn bad_leafnode_settings_are_refused_without_their_secrets() {
    assert_errors(&[
        ("leaf { remotes: [{ account: '$G' }] }", "remote leafnode has no url"),
        ("leaf { remotes: [{ url: 'nats://token@a:b' }] }", "\"nats://xxxxx@a:b\""),
        ("leaf { remotes: [{ urls: ['ws://a', 'nats://t@b'] }] }", "urls: [ws://a:7422, nats://b:7422]"),
        ("leaf { remotes: [{ url: 'nats://a' }, { url: 'nats://a:7422' }] }", "duplicate remote"),
        ("leaf { remotes: [{ url: 'nats://a', account: B }] }", "cannot find local account \"B\""),
        ("leaf { remotes: [{ url: 'nats://a', nkey: SUBAD }] }", "not a valid seed: a user seed"),
        ("leaf { remotes: [{ url: 'nats://a', deny_exports: 'a..b' }] }", "not a valid subject"),
        ("leaf { remotes: [{ url: 'ws://a', proxy { url: 'socks://p' } }] }", "must be http or https"),
        ("leaf { port: 1, min_version: '2.7.9' }", "at least 2.8.0"),
        ("leaf { port: 1, tls { verify: true } }", "missing 'cert_file'"),
        ("leaf { authorization { user: a, users: [{ user: b }] } }", "single user/pass and a users array"),
        ("leaf { authorization { users: [{ user: b }, { user: b }] } }", "duplicate user \"b\""),
        ("default_js_domain { B: hub }", "non existing account \"B\""),
        ("default_js_domain { '$G': 'a.b' }", "invalid domain name \"a.b\""),
    ]);
}

#[test]
fn a_gateway_names_the_cluster() {
    let options = options(
        "cluster { port: 1 }
         gateway { name: east, port: 2, gateways: [{ name: west, url: 'nats://a:1', urls: ['nats://b:1'] }] }",
    );
    assert_eq!(options.cluster.unwrap().name.as_deref(), Some("east"));
    assert_eq!(options.gateway.unwrap().remotes[0].urls.len(), 2);
    assert_errors(&[
        ("cluster { name: a }\ngateway { name: b, port: 1 }", "cluster name conflicts"),
        ("gateway { port: 1 }", "gateway has no name"),
        ("gateway { name: a }", "has no port specified"),
        ("gateway { name: a, port: 1, gateways: [{ name: b }] }", "gateway \"b\" has no URL"),
        (
            "gateway { name: a, port: 1, authorization { token: t } }",
            "Gateway authorization does not support tokens",
        ),
    ]);
}

#[test]
fn mqtt_needs_jetstream_somewhere() {
    let mqtt = options("jetstream: on\nmqtt { port: 1883, max_inflight: 0, ackwait: '1s' }").mqtt.unwrap();
    assert_eq!((mqtt.max_ack_pending, mqtt.ack_wait), (1024, Duration::from_secs(1)));
    assert!(options("mqtt { port: 1 }\nleaf { remotes: [{ url: 'nats://a' }] }").mqtt.is_some());
    assert_errors(&[
        ("mqtt { port: 1 }", "mqtt requires JetStream"),
        ("mqtt { port: 1 }\ncluster { port: 2 }", "mqtt requires server name"),
        ("jetstream: on\nmqtt { port: 1, max_ack_pending: 65536 }", "invalid value 65536"),
    ]);
}

#[test]
fn options_without_effect_are_accepted_with_a_warning() {
    for text in [
        "accounts { A { jetstream { cluster_traffic: owner } } }",
        "tls { cert_file: c, key_file: k, allow_insecure_cipher_suites: true }",
        "jetstream: on\nmqtt { port: 1, consumer_replicas: 3 }",
    ] {
        assert!(warnings(text)[0].contains("has no effect"), "{text}");
    }
}

#[test]
fn changes_have_their_reload_classes() {
    use ReloadClass::{Hot, Restart};
    let tls = |name: &str| format!("tls {{ cert_file: {name}, key_file: k }}");
    for (block, old, new, expected) in [
        ("leaf", "", "remotes: [{ url: 'nats://a' }]", Some(Hot)),
        ("leaf", "port: 1", "port: 1, authorization { user: a }", Some(Hot)),
        ("leaf", "port: -1", "port: 2", None),
        ("leaf", "port: 1", "port: 2", Some(Restart)),
        ("leaf", "port: 1", &format!("port: 1, {}", tls("a")), Some(Restart)),
        (
            "gateway",
            &format!("name: a, port: -1, {}", tls("a")),
            &format!("name: a, port: 1, {}", tls("b")),
            Some(Hot),
        ),
        ("gateway", "name: a, port: 1", "name: a, port: 1, reject_unknown: true", Some(Restart)),
        ("mqtt", "port: 1", "port: 1, ack_wait: '1s'", Some(Hot)),
        ("mqtt", "port: 1", "port: 1, js_domain: hub", Some(Restart)),
        ("mqtt", "", "port: 1", Some(Restart)),
    ] {
        let [from, to] =
            [old, new].map(|text| options(&format!("server_name: s\njetstream: on\n{block} {{ {text} }}")));
        let class = crate::diff(&from, &to).iter().map(|change| change.class).max();
        assert_eq!(class, expected, "{block}: {old} to {new}");
    }
}
