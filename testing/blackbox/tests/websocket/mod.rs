//! The WebSocket listener.

mod browser;
mod cluster;
mod compression;
mod console;
mod frames;
mod handshake;
mod origins;
mod tls;

use serde_json::json;
use testkit::websocket::{BINARY, WebSocket, frame};
use testkit::{Client, Server};

use crate::{monitored, target};

const CONNECT: &str = "CONNECT {\"verbose\":false}\r\n";
const BROWSER: &str = "User-Agent: Mozilla/5.0 (X11; Linux x86_64) Firefox/140.0\r\n";

/// A `websocket` block without TLS.
fn block(options: &str) -> String {
    format!("websocket {{ listen: \"127.0.0.1:-1\", no_tls: true\n{options} }}\n")
}

async fn server(options: &str, top: &str) -> Server {
    monitored(&format!("{}{top}", block(options))).await
}

/// A NATS client over WebSocket, after CONNECT.
async fn client(server: &Server, headers: &str) -> Client {
    let mut client = WebSocket::open(server.websocket_addr(), headers).await.client().await;
    client.connect(json!({})).await;
    client
}

/// A connection that shows frames, after CONNECT and the given operations.
async fn connected(server: &Server, headers: &str, operations: &str) -> WebSocket {
    let mut socket = WebSocket::open(server.websocket_addr(), headers).await;
    socket.send(&frame(BINARY, format!("{CONNECT}{operations}PING\r\n").as_bytes())).await;
    socket.read_until("PONG\r\n").await;
    socket
}

/// Requires that invalid input ends the connection. nats-server discards its unsent output then, which mostly
/// includes the close frame.
async fn expect_refusal(socket: &mut WebSocket, status: u16, text: &str) {
    if target().is_myelin() {
        assert_eq!(socket.read_close().await, (Some(status), text.to_owned()));
    }
    while socket.next().await.is_some() {}
}

/// Text that compresses to about three quarters of its size.
fn noise(length: usize) -> String {
    let mut random = routing::random::Random::new(length as u64);
    (0..length).map(|_| char::from(b'0' + random.below(64) as u8)).collect()
}

/// Sends messages of many sizes, far more than the sockets buffer, before the subscriber reads any.
async fn survives_a_backlog(publisher: &mut Client, subscriber: &mut Client) {
    let text = noise(900_000);
    let sizes = [0, 1, 100, 125, 126, 4096, 65_535, 65_536, text.len()].repeat(8);
    subscriber.subscribe("large", "1").await;
    for size in &sizes {
        publisher.publish("large", &text[..*size]).await;
    }
    publisher.flush().await;
    for size in sizes {
        assert!(subscriber.message().await.payload == text[..size], "message of {size} bytes");
    }
}
