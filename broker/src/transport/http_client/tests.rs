//! Requests to scripted servers on loopback.

use config::options::Certificate;
use parking_lot::Mutex;
use testkit::certs::Authority;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::transport::tls::Acceptor;

const LIMITS: Limits = Limits { timeout: testkit::PATIENCE, body_bytes_max: 8 };
const HELLO: &str = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";

/// Answers one connection per response, and records the requests.
struct Script {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Script {
    async fn start(responses: &[&str], tls: Option<Acceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&requests);
        let responses: Vec<String> = responses.iter().map(ToString::to_string).collect();
        tokio::spawn(async move {
            for response in responses {
                let socket = Socket::new(listener.accept().await.unwrap().0);
                match &tls {
                    None => answer(socket, &response, &seen).await,
                    Some(tls) => {
                        let Ok((stream, _)) = tls.accept(socket).await else { continue };
                        answer(stream, &response, &seen).await;
                    }
                }
            }
        });
        Self { url, requests }
    }

    fn request(&self, index: usize) -> String {
        self.requests.lock()[index].clone()
    }
}

async fn answer(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &str, seen: &Mutex<Vec<String>>) {
    let mut request = String::new();
    while !request.ends_with(if request.starts_with("POST") { "body" } else { "\r\n\r\n" }) {
        request.push(stream.read_u8().await.unwrap().into());
    }
    seen.lock().push(request);
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
}

fn redirect(status: u16, location: &str) -> String {
    format!("HTTP/1.1 {status} Moved\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n")
}

async fn get(response: &str) -> Result<Bytes, HttpError> {
    let server = Script::start(&[response], None).await;
    HttpClient::with_system_roots(LIMITS).get(&server.url, None).await?.ok()
}

#[tokio::test]
async fn bodies_are_complete_and_limited_in_every_framing() {
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n";
    for response in [HELLO, "HTTP/1.0 200 OK\r\n\r\nhello", &format!("{chunked}0\r\n\r\n")] {
        assert_eq!(get(response).await.unwrap(), "hello");
    }
    for response in ["HTTP/1.0 200 OK\r\n\r\n123456789", &format!("{chunked}4\r\nmore\r\n0\r\n\r\n")] {
        assert!(matches!(get(response).await, Err(HttpError::TooLarge(8))), "{response}");
    }
    for response in [&HELLO[..HELLO.len() - 1], chunked, "", "INFO {}\r\n"] {
        assert!(matches!(get(response).await, Err(HttpError::Protocol(_))), "{response}");
    }
    let missing = get("HTTP/1.0 404 Not Found\r\n\r\na page above the limit").await;
    assert!(matches!(missing, Err(HttpError::Status(404))));
}

#[tokio::test]
async fn a_silent_server_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = HttpClient::with_system_roots(Limits { timeout: Duration::from_millis(20), ..LIMITS });
    let response = client.get(&format!("http://{}", listener.local_addr().unwrap()), None).await;
    assert!(matches!(response, Err(HttpError::Timeout(_))));
}

#[tokio::test]
async fn credentials_follow_redirects_only_within_the_origin() {
    for (user, bearer, header) in [("", Some("t"), "Bearer t"), ("a:p%40@", None, "Basic YTpwQA==")] {
        let other = Script::start(&[HELLO], None).await;
        let first = Script::start(&[&redirect(302, "c?d"), &redirect(307, &other.url)], None).await;
        let url = format!("{}/a/b", first.url.replace("//", &format!("//{user}")));
        let response = HttpClient::with_system_roots(LIMITS).get(&url, bearer).await;
        assert_eq!(response.unwrap().body, "hello");
        assert!(first.request(1).starts_with("GET /a/c?d "));
        assert!([0, 1].iter().all(|index| first.request(*index).contains(header)));
        assert!(!other.request(0).contains("Authorization"), "{}", other.request(0));
    }
}

#[tokio::test]
async fn redirects_are_limited_and_keep_a_post_only_for_307_and_308() {
    let client = HttpClient::with_system_roots(LIMITS);
    let server = Script::start(&[&redirect(308, "/b"), &redirect(303, "/c"), HELLO], None).await;
    client.post(&server.url, "text/plain", "body".into()).await.unwrap();
    assert!(server.request(1).starts_with("POST /b ") && server.request(1).contains("text/plain"));
    assert!(server.request(2).starts_with("GET /c "));
    let server = Script::start(&[redirect(301, "/").as_str(); REDIRECTS_MAX + 1], None).await;
    assert!(matches!(client.get(&server.url, None).await, Err(HttpError::Redirects)));
}

#[tokio::test]
async fn https_verifies_both_sides_and_is_never_downgraded() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let authority = Authority::new("test");
    authority.server("server").write(dir.path(), "server");
    std::fs::write(path("ca.pem"), authority.pem()).unwrap();
    std::fs::write(path("other.pem"), Authority::new("other").pem()).unwrap();
    let certificate = Certificate { cert_file: path("server-cert.pem"), key_file: path("server-key.pem") };
    let tls = Tls {
        certificates: vec![certificate],
        ca_file: Some(path("ca.pem")),
        verify: true,
        timeout: testkit::PATIENCE,
        ..Tls::default()
    };
    let plain = Script::start(&[HELLO], None).await;
    let responses = [HELLO, &redirect(302, &plain.url), HELLO];
    let server = Script::start(&responses, Some(Acceptor::new(&tls).unwrap())).await;
    let client = HttpClient::new(Some(&tls), LIMITS).unwrap();
    assert_eq!(client.get(&server.url, None).await.unwrap().body, "hello");
    assert!(matches!(client.get(&server.url, None).await, Err(HttpError::Downgrade)));
    let client = HttpClient::new(Some(&Tls { ca_file: Some(path("other.pem")), ..tls }), LIMITS).unwrap();
    assert!(matches!(client.get(&server.url, None).await, Err(HttpError::Tls(_))));
}

#[test]
fn urls_are_parsed_strictly_and_logged_without_secrets() {
    for url in ["", "/path", "ftp://host/", "http://", "http://host:99999/", "http://a b/"] {
        assert!(Target::parse(url).is_err(), "{url}");
    }
    let target = Target::parse("https://[::1]?a=b").unwrap();
    assert_eq!((target.host(), target.port(), target.path()), ("::1", 443, "/?a=b"));
    assert_eq!(target.join("//other:8/x").unwrap().authority(), "other:8");
    assert_eq!(redact("https://user:secret@host:8/path?token=secret"), "https://host:8/path");
    assert!(matches!(request(&target, Some("Bearer a\r\nX: y"), None), Err(HttpError::Header)));
}
