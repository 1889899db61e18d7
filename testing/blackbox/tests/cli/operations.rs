//! The health check command, syslog, feature flags, and certificate checks in `-t`.

use serde_json::json;
use testkit::jetstream::{JetStream, ack_subject};
use testkit::{Builder, PATIENCE, within};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, UdpSocket, UnixListener};
use tokio::process::{Child, Command};

use crate::{monitored, target};

#[tokio::test]
async fn healthcheck_succeeds_only_for_status_200() {
    let server = monitored("").await;
    for (scheme, path, code, text) in [
        ("http", "", 0, r#""status":"ok""#),
        ("http", "/healthz?stream=S", 1, "400"),
        ("ftp", "", 1, "expected a URL"),
    ] {
        let url = format!("{scheme}://{}{path}", server.monitoring_addr());
        let output = Command::new(testkit::broker()).args(["healthcheck", &url]).output().await.unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && printed.contains(text), "{url}: {printed}");
    }
}

#[tokio::test]
async fn help_and_the_store_directory_have_the_same_flags_everywhere() {
    let server = testkit::jetstream::server(&testkit::Target::myelin()).await;
    let store = server.dir().join("js");
    let store = store.to_str().unwrap();
    for (arguments, text) in [
        (&["healthcheck", "--help"][..], "healthcheck exits with 0"),
        (&["--store-dir", store, "--version"], "Myelin"),
        (&["--store_dir", store, "--version"], "Myelin"),
        (&["set-aside", "list", "--store-dir", store], "Copies set aside: 0"),
        (&["set-aside", "list", "--store_dir", store], "Copies set aside: 0"),
        (&["dead-letters", "--help"], "-s, --server"),
        (&["--help"], "jobs --help"),
        (&["jobs", "--help"], "cancel"),
        (&["jobs", "cancel", "--help"], "-s, --server"),
        (&["backup", "create", "--help"], "--password"),
        (&["migrate", "--help"], "--from-user"),
    ] {
        let output = Command::new(testkit::broker()).args(arguments).output().await.unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() && printed.contains(text), "{arguments:?}: {printed}");
    }
}

#[tokio::test]
async fn the_config_check_loads_certificates() {
    let tls = "tls { cert_file: absent.pem, key_file: absent.key }";
    for config in [tls.to_owned(), format!("cluster {{ listen: '127.0.0.1:-1', {tls} }}")] {
        let finished = Builder::new(&target()).config(config).args(["-t"]).run().await;
        assert_eq!(finished.code, Some(1));
        assert!(finished.stderr.contains("absent.pem"), "{}", finished.stderr);
    }
}

fn log_to(url: &str) -> Child {
    Command::new(target().binary)
        .args(["-a", "127.0.0.1", "-p", "-1", "-r", url])
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

#[tokio::test]
async fn syslog_works_over_udp_tcp_and_unix_sockets() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let unix = UnixListener::bind(&path).unwrap();
    let servers = [
        format!("udp://{}", udp.local_addr().unwrap()),
        format!("tcp://{}", tcp.local_addr().unwrap()),
        format!("unix://{}", path.display()),
    ]
    .map(|url| log_to(&url));
    let lines = within(PATIENCE, "the first log lines", async {
        let mut datagram = Vec::with_capacity(1024);
        udp.recv_buf(&mut datagram).await.unwrap();
        [
            String::from_utf8(datagram).unwrap(),
            BufReader::new(tcp.accept().await.unwrap().0).lines().next_line().await.unwrap().unwrap(),
            BufReader::new(unix.accept().await.unwrap().0).lines().next_line().await.unwrap().unwrap(),
        ]
    })
    .await;
    for (line, server) in lines.iter().zip(&servers) {
        assert!(
            line.starts_with("<29>") && line.contains(&format!("[{}]: Starting", server.id().unwrap())),
            "{line}"
        );
    }
}

#[tokio::test]
async fn the_v2_feature_flag_adds_domain_and_account_to_ack_subjects() {
    let server =
        monitored("feature_flags { js_ack_fc_v2: true }\njetstream { store_dir: '%DIR%/js', domain: hub }")
            .await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S"})).await;
    js.consumer("S", json!({"durable_name": "C", "ack_policy": "explicit"})).await;
    js.publish("S", "x").await;
    let message = js.fetch("S", "C", 1).await.remove(0);
    assert!(ack_subject(&message).starts_with("$JS.ACK.hub.szMpdrwD.S.C.1.1.1."), "{message:?}");
    js.ack(&message).await;
    js.until("CONSUMER.INFO.S.C", "the ack counts", |info| info["ack_floor"]["stream_seq"] == 1).await;
}
