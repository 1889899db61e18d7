//! Account servers whose responses are unusual, but which Go's HTTP client accepts.

use std::io::Write;

use flate2::write::GzEncoder;
use serde_json::json;
use testkit::Builder;
use testkit::certs::Authority;
use testkit::jwt::Key;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::{Issuer, is_admitted};
use crate::target;

fn response(headers: &str, body: &[u8]) -> Vec<u8> {
    [format!("HTTP/1.1 200 OK\r\n{headers}\r\n").as_bytes(), body].concat()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    response("Content-Encoding: gzip\r\n", &encoder.finish().unwrap())
}

#[tokio::test]
async fn unusual_responses_are_read_and_incomplete_or_oversized_ones_are_not() {
    let (issuer, authority, keys) = (Issuer::new(), Authority::new("ca"), [(); 7].map(|()| Key::account()));
    let token = |index: usize| issuer.account(&keys[index], json!({}));
    let path = |key: &Key| format!("/a/b/{}", key.public());
    let responses = [
        ("/a/b/".to_owned(), response("", b"")),
        (path(&issuer.operator.system), response("", issuer.operator.system_jwt.as_bytes())),
        (path(&keys[0]), response("", token(0).as_bytes())),
        (path(&keys[1]), response("X-Note: one\r\n two\r\n", token(1).as_bytes())),
        (path(&keys[2]), response(&"X-Note: one\r\n".repeat(120), token(2).as_bytes())),
        (path(&keys[3]), gzip(&token(3))),
        (path(&keys[4]), b"HTTP/1.1 302 Found\r\nLocation: ./../moved\r\n\r\n".to_vec()),
        ("/a/moved".to_owned(), response("", token(4).as_bytes())),
        (path(&keys[5]), response("Content-Length: 9999\r\n", token(5).as_bytes())),
        (path(&keys[6]), gzip(&(token(6) + &"x".repeat(2 << 20)))),
    ];
    let (listener, tls) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), authority.server("a").acceptor());
    let config = format!(
        "operator: \"{}\"\nresolver: \"URL(https://{}/a/b/)\"\nresolver_tls {{ ca_file: \"%DIR%/ca.pem\" }}",
        issuer.operator.jwt,
        listener.local_addr().unwrap()
    );
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(tls.accept(socket).await.unwrap()), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            if let Some((_, bytes)) = responses.iter().find(|(path, _)| head.split(' ').nth(1) == Some(path))
            {
                // The connection ends without `close_notify`.
                stream.write_all(bytes).await.unwrap();
                stream.flush().await.unwrap();
            }
        }
    });
    let server = Builder::new(&target()).config(config).file("ca.pem", authority.pem()).start().await;
    for (index, key) in keys.iter().enumerate() {
        assert_eq!(is_admitted(&server, key).await, index < 5, "account {index}");
    }
}
