//! The files of the web console. `testing/browser/console` tests the page itself.

use std::path::{Path, PathBuf};

use testkit::websocket::{WebSocket, request};
use testkit::{Client, Server};

use super::server;
use crate::target;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'none'";
const TOTAL_BYTES_MAX: usize = 500 << 10;

struct Response {
    head: String,
    body: String,
}

impl Response {
    fn status(&self) -> &str {
        self.head.split(' ').nth(1).unwrap()
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

/// Sends a request, and reads until the server closes the connection.
async fn send(server: &Server, method_and_path: &str, headers: &str) -> Response {
    let mut client = Client::dial(server.websocket_addr()).await;
    client.send(&format!("{method_and_path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n")).await;
    let text = client.read_until_lost().await;
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    Response { head: head.to_owned(), body: body.to_owned() }
}

fn files_under(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_under(&path) } else { vec![path] }).collect()
}

/// A server with the console. `None` for nats-server, which has no such option.
async fn with_console() -> Option<Server> {
    let top = "authorization { token: secret }";
    if target().is_myelin() { Some(server("console: true", top).await) } else { None }
}

/// The compiler checks the other direction: that each entry of the table has a file.
#[tokio::test]
async fn every_file_of_the_folder_is_served_without_a_login() {
    let Some(server) = with_console().await else { return };
    let folder = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../../broker/console");
    let mut total = 0;
    for path in files_under(&folder) {
        let name = path.strip_prefix(&folder).unwrap().display();
        let response = send(&server, &format!("GET /console/{name}"), "").await;
        assert_eq!(response.status(), "200", "add {name} to broker/src/client/console/files.rs");
        assert!(response.body == std::fs::read_to_string(&path).unwrap(), "{name} differs");
        assert_eq!(response.header("Content-Length"), Some(&*response.body.len().to_string()));
        let expected = match path.extension().unwrap().to_str().unwrap() {
            "js" => "text/javascript; charset=utf-8".to_owned(),
            "svg" => "image/svg+xml".to_owned(),
            other => format!("text/{other}; charset=utf-8"),
        };
        assert_eq!(response.header("Content-Type"), Some(&*expected), "{name}");
        assert_eq!(response.header("Content-Security-Policy"), Some(POLICY), "{name}");
        assert_eq!(response.header("X-Content-Type-Options"), Some("nosniff"), "{name}");
        total += response.body.len();
    }
    assert!((1..TOTAL_BYTES_MAX).contains(&total), "the console has {total} bytes");
}

#[tokio::test]
async fn a_cached_file_is_not_sent_again() {
    let Some(server) = with_console().await else { return };
    let first = send(&server, "GET /console/main.js", "").await;
    let tag = first.header("ETag").unwrap();
    for listed in [tag.to_owned(), format!("\"other\", W/{tag}")] {
        let again = send(&server, "GET /console/main.js", &format!("If-None-Match: {listed}\r\n")).await;
        assert_eq!((again.status(), again.header("ETag"), &*again.body), ("304", Some(tag), ""));
    }
    let other = send(&server, "GET /console/", &format!("If-None-Match: {tag}\r\n")).await;
    assert_eq!(other.status(), "200");
}

#[tokio::test]
async fn only_the_paths_of_the_table_are_served() {
    let Some(server) = with_console().await else { return };
    for (request, status) in [
        ("GET /console/?query", "200"),
        ("GET /prefix/console/main.js", "200"),
        ("GET /console/missing.js", "404"),
        ("GET /console/nats/", "404"),
        ("GET /console/../Cargo.toml", "404"),
        ("GET /console/nats/../main.js", "404"),
        ("GET /main.js", "400"),
        ("POST /console/", "405"),
    ] {
        assert_eq!(send(&server, request, "").await.status(), status, "{request}");
    }
    for path in ["/", "/console", "/prefix/console"] {
        let response = send(&server, &format!("GET {path}"), "").await;
        assert_eq!((response.status(), response.header("Location")), ("302", Some("console/")), "{path}");
    }
    for path in ["GET /", "GET /console/"] {
        let socket = WebSocket::attempt(server.websocket_addr(), &request("").replace("GET /", path)).await;
        assert_eq!(socket.status(), Some(101), "{path}");
    }
}

#[tokio::test]
async fn the_console_is_off_by_default() {
    let server = server("", "").await;
    for path in ["/", "/console/", "/console/main.js"] {
        assert_eq!(
            send(&server, &format!("GET {path}"), "Connection: close\r\n").await.status(),
            "400",
            "{path}"
        );
    }
}
