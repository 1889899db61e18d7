//! The PROXY protocol, with and without TLS.

use serde_json::json;
use testkit::certs::{self, Authority};
use testkit::{Client, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{monitored, target};

const ENABLED: &str = "proxy_protocol: true";
const V1: &[u8] = b"PROXY TCP4 192.0.2.1 192.0.2.2 5000 4222\r\n";
const CONNECT: &[u8] = b"CONNECT {\"verbose\":false,\"protocol\":1}\r\nPING\r\n";

fn v2(command: u8, family: u8, block: &[u8]) -> Vec<u8> {
    [b"\r\n\r\n\0\r\nQUIT\n", &[command, family][..], &(block.len() as u16).to_be_bytes(), block].concat()
}

/// The same source as [`V1`], with an extension of this size.
fn v2_tcp4(padding: u16) -> Vec<u8> {
    let addresses = [192, 0, 2, 1, 192, 0, 2, 2, 0x13, 0x88, 0x10, 0x7e];
    v2(0x21, 0x11, &[&addresses[..], &[4], &padding.to_be_bytes(), &vec![0; padding.into()]].concat())
}

/// The address that monitoring shows for a client.
async fn address(server: &Server, client: &Client) -> String {
    let connz = server.get_json(&format!("/connz?cid={}", client.infos[0]["client_id"])).await;
    format!("{} {}", connz["connections"][0]["ip"].as_str().unwrap(), connz["connections"][0]["port"])
}

#[tokio::test]
async fn the_header_replaces_the_address_and_the_bytes_after_it_are_kept() {
    let server = monitored(ENABLED).await;
    let ip6 = "2001:db8::1".parse::<std::net::Ipv6Addr>().unwrap().octets();
    for (header, expected) in [
        (V1.to_vec(), "192.0.2.1 5000"),
        (b"PROXY TCP6 2001:db8::1 2001:db8::2 5000 4222\r\n".to_vec(), "2001:db8::1 5000"),
        (v2_tcp4(0), "192.0.2.1 5000"),
        (v2_tcp4(3000), "192.0.2.1 5000"),
        (v2(0x21, 0x21, &[&ip6[..], &ip6, &[0x13, 0x88, 0x10, 0x7e]].concat()), "2001:db8::1 5000"),
        (b"PROXY UNKNOWN\r\n".to_vec(), "127.0.0.1 "),
        (v2(0x20, 0, b"ignored"), "127.0.0.1 "),
        (Vec::new(), "127.0.0.1 "),
    ] {
        let bytes = [&header, CONNECT].concat();
        for size in [1, bytes.len()] {
            let mut client = Client::open(server.client_addr()).await;
            assert_eq!(client.info().get("client_ip"), None);
            for part in bytes.chunks(size) {
                client.send(part).await;
            }
            client.expect("PONG\r\n").await;
            client.flush().await;
            let shown = address(&server, &client).await;
            assert!(shown.starts_with(expected), "{shown} for {header:?}");
            assert_eq!(client.info()["client_ip"].as_str(), expected.split(' ').next());
        }
    }
}

#[tokio::test]
async fn an_invalid_header_closes_the_connection() {
    let server = monitored(ENABLED).await;
    let headers = [
        b"PROXY TCP4 192.0.2.1 192.0.2.2 5000\r\n".to_vec(),
        b"PROXY TCP4 2001:db8::1 192.0.2.2 5000 4222\r\n".to_vec(),
        b"PROXY TCP4 192.0.2.1 192.0.2.2 65536 4222\r\n".to_vec(),
        b"PROXY UDP4 192.0.2.1 192.0.2.2 5000 4222\r\n".to_vec(),
        [&b"PROXY UNKNOWN "[..], &[b'x'; 100]].concat(),
        v2(0x31, 0x11, &[0; 12]),
        v2(0x22, 0x11, &[0; 12]),
        v2(0x21, 0x12, &[0; 12]),
        v2(0x21, 0x31, &[0; 216]),
        v2(0x21, 0x11, &[0; 11]),
    ];
    for header in &headers {
        let mut client = Client::open(server.client_addr()).await;
        client.send([header, CONNECT].concat()).await;
        client.expect_closed().await;
    }
    let closed =
        server.await_json("/connz?state=closed", "all", |connz| connz["total"] == headers.len()).await;
    assert!(
        closed["connections"].as_array().unwrap().iter().all(|one| one["reason"] == "Protocol Violation")
    );
}

#[tokio::test]
async fn a_header_is_not_trusted_unless_the_option_is_set() {
    let server = monitored("").await;
    let mut client = Client::open(server.client_addr()).await;
    client.send(V1).await;
    client.expect_fatal("Unknown Protocol Operation").await;
}

#[tokio::test]
async fn an_unfinished_header_times_out() {
    let server = monitored(ENABLED).await;
    let mut client = Client::open(server.client_addr()).await;
    client.send(&V1[..20]).await;
    client.expect_closed().await;
}

#[tokio::test]
async fn the_header_comes_before_tls() {
    let authority = Authority::new("ca");
    let mut cases = vec![
        ("", "", false),
        ("", "allow_non_tls: true", false),
        ("handshake_first: true", "", true),
        ("handshake_first: \"10s\"", "", true),
    ];
    // nats-server takes the header for the start of a handshake, so a client that waits for INFO fails.
    cases.extend(target().is_myelin().then_some(("handshake_first: \"500ms\"", "", false)));
    for (tls, top, is_tls_first) in cases {
        let server =
            super::server(&authority, &format!("timeout: 20\n{tls}"), &format!("{ENABLED}\n{top}")).await;
        for header in [V1.to_vec(), v2_tcp4(200)] {
            let mut stream = TcpStream::connect(server.client_addr()).await.unwrap();
            stream.write_all(&header).await.unwrap();
            let mut line = Vec::new();
            while !is_tls_first && !line.ends_with(b"\n") {
                line.push(testkit::within(testkit::PATIENCE, "INFO", stream.read_u8()).await.unwrap());
            }
            let mut client = Client::over(Box::new(certs::upgrade(stream, &authority, None).await.unwrap()));
            client.connect(json!({})).await;
            client.flush().await;
            assert_eq!(address(&server, &client).await, "192.0.2.1 5000", "{tls} {top}");
        }
    }
}
