//! The official JavaScript client in headless Chromium. Needs `npm` and `chromium`, or `MYELIN_CHROMIUM`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;
use testkit::{Client, Server};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};

use super::{noise, server};

/// Time for Chromium to start and load the page on a busy machine.
const START_WITHIN: Duration = Duration::from_secs(120);
const PAGE: &str = "<!doctype html><script type=\"module\" src=\"page.js\"></script>";

/// Checks and bundles `testing/browser/page.ts` in a temporary directory.
async fn bundle() -> String {
    let (source, dir) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../browser"), TempDir::new().unwrap());
    for name in ["package.json", "package-lock.json", "tsconfig.json", "page.ts"] {
        std::fs::copy(source.join(name), dir.path().join(name)).unwrap();
    }
    for arguments in [&["ci", "--ignore-scripts", "--no-audit", "--no-fund"][..], &["run", "build"]] {
        let output =
            Command::new("npm").args(arguments).current_dir(&dir).output().await.expect("npm on PATH");
        let text = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "npm {arguments:?}: {}", String::from_utf8_lossy(&text));
    }
    std::fs::read_to_string(dir.path().join("page.js")).unwrap()
}

/// Serves the page, with a cookie that scripts cannot read.
async fn serve(script: String) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let script = script.clone();
            tokio::spawn(async move {
                let (mut stream, mut head) = (BufReader::new(stream), String::new());
                while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
                let (kind, body) =
                    if head.starts_with("GET /page.js") { ("javascript", &*script) } else { ("html", PAGE) };
                let response = format!(
                    "HTTP/1.1 200 OK\r\nContent-Type: text/{kind}; charset=utf-8\r\nConnection: close\r\n\
                     Set-Cookie: session=secret; HttpOnly\r\n\r\n{body}"
                );
                stream.write_all(response.as_bytes()).await
            });
        }
    });
    address
}

/// Opens the page. The browser's console goes to `chromium.log` in the server's directory.
fn open(page: SocketAddr, server: &Server) -> Child {
    let mut command = Command::new(std::env::var_os("MYELIN_CHROMIUM").unwrap_or_else(|| "chromium".into()));
    command.args([
        "--headless",
        "--disable-gpu",
        "--disable-quic",
        "--no-first-run",
        "--enable-logging=stderr",
    ]);
    command.args(["--disable-background-networking", "--disable-component-update", "--disable-sync"]);
    command.args(["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]);
    // Without this, headless Chromium exits once the page has loaded.
    command.arg("--remote-debugging-port=0");
    // Chromium refuses to run its sandbox as root.
    command.args(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
    command.arg(format!("--user-data-dir={}", server.dir().join("profile").display()));
    command.arg(format!("http://{page}/?server=ws://{}", server.websocket_addr()));
    let log = std::fs::File::create(server.dir().join("chromium.log")).unwrap();
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
    command.kill_on_drop(true).spawn().expect("chromium on PATH or in MYELIN_CHROMIUM")
}

#[tokio::test]
#[ignore = "long"]
async fn long_chromium_publishes_subscribes_and_watches_a_bucket() {
    let page = serve(bundle().await).await;
    for compression in [false, true] {
        let options = format!(
            "compression: {compression}, allowed_origins: [\"http://{page}\"], token_cookie: session"
        );
        let top = "jetstream { store_dir: \"%DIR%/store\" }\nauthorization { token: secret, timeout: 60 }";
        let server = server(&options, top).await;
        let mut client = Client::ready_with(&server, json!({"auth_token": "secret"})).await;
        client.subscribe("page.*", "1").await;
        let mut browser = open(page, &server);
        let Some(first) = client.next_within(START_WITHIN).await else {
            let console = std::fs::read_to_string(server.dir().join("chromium.log")).unwrap();
            panic!("the page did not report; browser: {console}\nserver: {}", server.log());
        };
        assert_eq!(first.message().payload, "1 PUT colour=red");

        client.publish("$KV.settings.size", "large").await;
        assert_eq!(client.message().await.payload, "2 PUT size=large");
        client.publish_with_headers("$KV.settings.colour", "NATS/1.0\r\nKV-Operation: DEL\r\n\r\n", "").await;
        assert_eq!(client.message().await.payload, "3 DEL colour=");

        for size in [0, 128, 5000, 900_000] {
            let text = noise(size);
            client.request("echo", "page.echoed", &text).await;
            assert!(client.message().await.payload == text, "{size} bytes, compression {compression}");
        }
        let connz = server.get_json("/connz").await;
        let shown =
            connz["connections"].as_array().unwrap().iter().find(|one| one["name"] == "page").unwrap();
        assert_eq!((&shown["type"], &shown["lang"]), (&json!("websocket"), &json!("nats.ws")));
        browser.kill().await.unwrap();
    }
}
