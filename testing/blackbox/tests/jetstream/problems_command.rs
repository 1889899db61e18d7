//! `myelin problems`, for the users of one account and of the system account.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster, recovers};
use testkit::{Server, Target};
use tokio::process::Command;

const ACCOUNTS: &str = r#"
accounts {
  A { jetstream: enabled, users: [
    { user: a, password: p }
    { user: narrow, password: p, permissions: { publish: "$JS.API.PROBLEMS" } }
  ] }
  B { jetstream: enabled, users: [{ user: b, password: p }] }
  C { jetstream: enabled, users: [{ user: c, password: p }] }
  $SYS { users: [{ user: sys, password: sys }] }
}
"#;

/// The exit code, standard output and standard error.
async fn run(arguments: &[&str], env: &[(&str, &str)]) -> (i32, String, String) {
    let mut command = Command::new(testkit::broker());
    command.arg("problems").args(arguments).env_clear().envs(env.iter().copied()).kill_on_drop(true);
    let output = command.output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

async fn problems(server: &Server, login: &str, flags: &[&str]) -> (i32, String, String) {
    let url = format!("nats://{login}@{}", server.client_addr());
    run(&[&["--server", &url], flags].concat(), &[]).await
}

/// Gives each account a stream `S`. That of `A` has a warning, and that of `B` a critical problem too.
async fn break_streams(server: &Server, replicas: usize) {
    for (user, jobs) in [("a", 1), ("b", 2), ("c", 0)] {
        let mut js = JetStream::user(server, user, "p").await;
        js.stream(json!({"name": "S", "max_msgs": 1, "num_replicas": replicas})).await;
        js.consumer("S", json!({"durable_name": format!("of-{user}"), "ack_policy": "explicit"})).await;
        for _ in 0..jobs {
            js.publish("S", "job").await;
        }
    }
}

async fn check_accounts(server: &Server) {
    let of_all =
        ["critical RemovedUnread B/S/of-b", "warning NoReaders A/S/of-a", "warning NoReaders B/S/of-b"];
    for (login, code, checked, expected) in [
        ("sys:sys", 1, "3 streams and 3 consumers", &of_all[..]),
        ("a:p", 1, "1 stream and 1 consumer", &["warning NoReaders S/of-a"]),
        ("b:p", 1, "1 stream and 1 consumer", &["critical RemovedUnread S/of-b", "warning NoReaders S/of-b"]),
        ("c:p", 0, "found no problems", &[]),
        ("narrow:p", 1, "0 streams", &["info Unchecked -"]),
    ] {
        // A replica can be behind for a moment.
        recovers(login, async || {
            let (status, out, error) = problems(server, login, &[]).await;
            let rows =
                out.lines().skip(3).map(|row| Vec::from_iter(row.split_whitespace().take(3)).join(" "));
            let is_right = status == code && out.contains(checked) && rows.eq(expected.iter().copied());
            is_right.then_some(()).ok_or_else(|| format!("{status}: {out}{error}"))
        })
        .await;
    }
}

#[tokio::test]
async fn only_a_system_user_sees_all_accounts() {
    let server = Server::start(&Target::myelin(), &format!("{CONFIG}{ACCOUNTS}")).await;
    break_streams(&server, 1).await;
    check_accounts(&server).await;
    for (login, account) in [("sys:sys", json!("B")), ("b:p", Value::Null)] {
        let (code, out, error) = problems(&server, login, &["--json"]).await;
        let answer: Value = serde_json::from_str(&out).unwrap();
        assert_eq!(
            (code, &answer["complete"], &answer["problems"][0]["account"]),
            (1, &json!(true), &account)
        );
        assert!(error.contains("1 critical problem; "), "{error}");
    }
}

#[tokio::test]
async fn every_server_of_a_cluster_answers_for_all_accounts() {
    let mut cluster =
        JetStreamCluster::start_with(&Target::myelin(), 3, |_| format!("{CONFIG}{ACCOUNTS}")).await;
    break_streams(&cluster[0], 3).await;
    for server in cluster.servers() {
        check_accounts(server).await;
    }
    cluster[2].kill().await;
    recovers("the offline server is one problem", async || {
        let (_, out, _) = problems(&cluster[0], "sys:sys", &[]).await;
        out.contains("No contact with n2. Streams with one replica fewer: 3.").then_some(()).ok_or(out)
    })
    .await;
}

#[tokio::test]
async fn names_cannot_control_the_terminal() {
    let server = Server::start(&Target::myelin(), &format!("{CONFIG}{ACCOUNTS}")).await;
    let (mut js, name) = (JetStream::user(&server, "a", "p").await, "S\u{9b}2J");
    js.stream(json!({"name": name, "subjects": ["jobs"], "retention": "workqueue"})).await;
    js.publish("jobs", "job").await;
    for (flags, shown) in [(&[][..], r"S\u{9b}2J"), (&["--json"], r"S\u009b2J")] {
        let (_, out, _) = problems(&server, "a:p", flags).await;
        assert!(out.contains(shown) && !out.contains(name), "{out}");
    }
}

#[tokio::test]
async fn the_login_is_given_as_for_the_nats_cli() {
    let server = Server::start(&Target::myelin(), &format!("{CONFIG}{ACCOUNTS}")).await;
    let address = server.client_addr().to_string();
    let wrong = format!("nats://a:wrong@{address}");
    for (flags, env, code) in [
        (&["-s", &address, "--user", "c", "--password", "p"][..], &[][..], 0),
        (&["-s", &address, "--user", "c"], &[("NATS_USER", "narrow"), ("NATS_PASSWORD", "p")], 0),
        (&["-s", &address, "--password", "p"], &[("NATS_USER", "c"), ("NATS_PASSWORD", "wrong")], 0),
        (&["--user", "c", "--password", "p"], &[("NATS_URL", &*wrong)], 0),
        (&["-s", &wrong], &[("NATS_USER", "c"), ("NATS_PASSWORD", "p")], 1),
    ] {
        let (status, out, error) = run(flags, env).await;
        assert_eq!(status, code, "{flags:?}: {out}{error}");
    }
}
