//! Checking and refusing configuration files.

use testkit::{Builder, Client, Finished};

use super::{program, run, usage_error};
use crate::target;

async fn check(text: &str) -> Finished {
    Builder::new(&target()).own_listen().config(text).args(["-t"]).run().await
}

#[tokio::test]
async fn a_valid_file_is_confirmed_with_its_digest() {
    let finished = check("port: 4333\nmax_payload: 1000").await;
    assert_eq!(finished.code, Some(0), "{finished:?}");
    assert!(finished.stdout.is_empty(), "{finished:?}");
    assert!(finished.stderr.starts_with(&format!("{}: configuration file ", program())), "{finished:?}");
    assert!(finished.stderr.contains("server.conf is valid (sha256:"), "{finished:?}");
}

#[tokio::test]
async fn a_reload_can_be_checked_without_a_server() {
    for (next, code, text) in [
        ("port: 4333\nmax_payload: 2000", 0, "next.conf can be reloaded"),
        ("port: 4334", 3, "config reload not supported for Port: old=4333, new=4334"),
        ("port: 4333\nshoe_size: 43", 1, "next.conf:2:1: unknown field"),
        ("port: 4333\ntls { cert_file: absent.pem, key_file: absent.pem }", 1, "absent.pem"),
    ] {
        let builder = Builder::new(&target()).own_listen().config("port: 4333").file("next.conf", next);
        let finished = builder.args(["-t", "--test_reload", "%DIR%/next.conf"]).run().await;
        assert!(finished.code == Some(code) && finished.stderr.contains(text), "{next}: {finished:?}");
    }
    let finished = run(&["--test_reload", "next.conf"]).await;
    assert_eq!(finished.code, Some(usage_error()));
    assert!(finished.stderr.contains("--test_reload can only be used together with -t"), "{finished:?}");
}

#[tokio::test]
async fn checking_needs_a_file() {
    let finished = run(&["-t"]).await;
    assert_eq!(finished.code, Some(usage_error()));
    assert!(
        finished.stderr.contains("must specify [-c, --config] option to check configuration file syntax"),
        "{finished:?}"
    );
}

#[tokio::test]
async fn a_missing_file_is_refused() {
    for args in [vec!["-t", "-c", "/nonexistent/x.conf"], vec!["-c", "/nonexistent/x.conf"]] {
        let finished = run(&args).await;
        assert_eq!(finished.code, Some(1), "{args:?}");
        assert!(
            finished.stderr.to_lowercase().contains("open /nonexistent/x.conf: no such file or directory"),
            "{finished:?}"
        );
    }
}

#[tokio::test]
async fn errors_name_file_line_and_column() {
    let cases = [
        ("port: 4333\nshoe_size: 43", "server.conf:2:1: unknown field \"shoe_size\""),
        ("port: 4333\ncluster {\n  shoe_size: 43\n}", "server.conf:3:3: unknown field \"shoe_size\""),
        ("mappings { a: 'b.{{account-hash-import()}}' }", "function is not available in this context"),
        ("authorization { user: a, password: b, token: c }", "Cannot have a user/pass and token"),
        ("lame_duck_duration: \"10s\"", "invalid lame_duck_duration of 10s, minimum is 30 seconds"),
        ("cluster { name: \"a b\", listen: \"127.0.0.1:-1\" }", "space"),
        ("accounts { $G { users: [{user: a, password: a}] } }", "\"$G\" is a Reserved Account"),
    ];
    for (text, expected) in cases {
        for finished in [check(text).await, Builder::new(&target()).own_listen().config(text).run().await] {
            assert_eq!(finished.code, Some(1), "{text}: {finished:?}");
            assert!(finished.stderr.contains(expected), "{text}: {finished:?}");
        }
    }
}

#[tokio::test]
async fn options_that_contradict_each_other_are_refused_at_start() {
    for (text, expected) in [
        (
            "max_payload: 2MB\nmax_pending: 1MB",
            "max_payload (2097152) cannot be higher than max_pending (1048576)",
        ),
        (
            "accounts { A { users: [{user: a, password: a}] } }\nno_auth_user: x",
            "no_auth_user: \"x\" not present as user or nkey in authorization block or account configuration",
        ),
    ] {
        let finished = Builder::new(&target()).own_listen().config(text).run().await;
        assert_eq!(finished.code, Some(1), "{text}: {finished:?}");
        assert!(finished.stderr.contains(expected), "{text}: {finished:?}");
    }
}

#[tokio::test]
async fn broken_syntax_is_refused() {
    for text in [
        "port: \"4333",
        "cluster { name: a",
        "accounts: [",
        "port: $UNKNOWN_VARIABLE_X",
        "include \"./nope.conf\"",
    ] {
        let finished = check(text).await;
        assert_eq!(finished.code, Some(1), "{text}: {finished:?}");
        assert!(!finished.stderr.is_empty(), "{text}");
    }
}

#[tokio::test]
async fn variables_includes_sizes_and_json_are_understood() {
    let server = Builder::new(&target())
        .config("LIMIT = 3kb\nmax_payload: $LIMIT\nmax_connections: $MYELIN_IT_CONNECTIONS\ninclude './more.conf' // and more\n")
        .file("more.conf", "{\"server_name\": \"json\", \"ping_interval\": \"90s\"} # like JSON")
        .env("MYELIN_IT_CONNECTIONS", "77")
        .monitoring()
        .start()
        .await;
    let varz = server.get_json("/varz").await;
    assert_eq!(varz["max_payload"], 3072);
    assert_eq!(varz["max_connections"], 77);
    assert_eq!(varz["server_name"], "json");
    assert_eq!(varz["ping_interval"], 90_000_000_000_u64);
    Client::ready(&server).await.expect_silence().await;
}

#[tokio::test]
async fn the_digest_shown_is_the_digest_checked() {
    let text = "max_payload: 1000";
    let finished = check(text).await;
    let digest = finished.stderr.split_once("(").unwrap().1.split_once(')').unwrap().0.to_owned();
    let server = Builder::new(&target()).config(text).monitoring().start().await;
    assert_eq!(server.get_json("/varz").await["config_digest"], digest.as_str());
}

#[tokio::test]
async fn both_servers_give_a_file_the_same_digest() {
    let Some(reference) = crate::reference() else { return };
    let text = "port: 4333\nmax_payload: 1k\nserver_tags: [a, \"b:c\"]\nauthorization { users: [{user: a, password: b}], timeout: 1.5 }\ndebug: off";
    let mut digests = Vec::new();
    for target in [target(), reference] {
        let finished = Builder::new(&target).own_listen().config(text).args(["-t"]).run().await;
        digests.push(finished.stderr.split_once("(sha256:").unwrap().1.to_owned());
    }
    assert_eq!(digests[0], digests[1]);
}

#[tokio::test]
async fn a_file_that_asks_for_what_this_version_lacks_is_refused_by_name() {
    if !target().is_myelin() {
        return;
    }
    for (text, name) in [
        ("port: 4333\njetstream { tpm { keys_file: k } }", "tpm"),
        ("tls { cert_store: WindowsCurrentUser }", "cert_store"),
    ] {
        let finished = check(text).await;
        assert_eq!(finished.code, Some(1), "{text}: {finished:?}");
        assert!(finished.stderr.contains("not supported in this version"), "{text}: {finished:?}");
        assert!(finished.stderr.contains(name), "{text}: {finished:?}");
    }
}

#[tokio::test]
async fn an_unsupported_option_is_refused_by_name_with_file_and_line() {
    if !target().is_myelin() {
        return;
    }
    let finished = check("port: 4333\njetstream { tpm { pcr: 1 } }").await;
    assert_eq!(finished.code, Some(1), "{finished:?}");
    assert!(finished.stderr.contains("server.conf:2:13: "), "{finished:?}");
    assert!(finished.stderr.contains("tpm"), "{finished:?}");
    assert!(finished.stderr.contains("not supported in this version"), "{finished:?}");
    // What is switched off asks for nothing.
    let finished = check("port: 4333\njetstream { tpm {} }").await;
    assert_eq!(finished.code, Some(0), "{finished:?}");
}

#[tokio::test]
async fn startup_errors_have_the_words_that_client_suites_look_for() {
    let running = Builder::new(&target()).start().await;
    let taken = Builder::new(&target()).own_listen().config(format!("listen: \"{}\"", running.client_addr()));
    let store_is_file =
        Builder::new(&target()).file("js", "").config("jetstream { store_dir: \"%DIR%/js\" }");
    for (finished, words) in [
        (check("port: : \"x\"").await, "Parse error"),
        (taken.run().await, "Error listening on port"),
        (store_is_file.run().await, "storage directory is not a directory"),
    ] {
        assert!(finished.stderr.contains(words), "{finished:?}");
    }
}

#[tokio::test]
async fn a_malformed_advertised_address_stops_the_start() {
    for block in [
        "client_advertise: \"a:::1\"",
        "cluster { listen: \"127.0.0.1:-1\", advertise: \"a:::1\" }",
        "gateway { name: g, listen: \"127.0.0.1:-1\", advertise: \"a:::1\" }",
        "leafnodes { listen: \"127.0.0.1:-1\", advertise: \"a:::1\" }",
        "websocket { listen: \"127.0.0.1:-1\", no_tls: true, advertise: \"a:::1\" }",
    ] {
        let finished = Builder::new(&target()).config(block).run().await;
        assert_eq!(finished.code, Some(1), "{block}");
        assert!(finished.stderr.contains("a:::1"), "{}", finished.stderr);
    }
}

/// Templates leave port 0 in the route of a server that runs alone.
#[tokio::test]
async fn a_route_to_port_0_is_accepted() {
    let server =
        crate::server("cluster { listen: \"127.0.0.1:0\", routes: [\"nats-route://127.0.0.1:0\"] }").await;
    Client::ready(&server).await.flush().await;
}
