//! A scripted server of the cluster `far`, which controls exactly what interest the real servers know.

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use testkit::jwt::merged;
use testkit::{Client, PATIENCE, Server, within};
use tokio::net::TcpListener;

use crate::monitored;

const PEER_ID: &str = "NAFARFARFARFARFARFARFARFARFARFARFARFARFARFARFARFARFARFAR";

/// The listener of `far`.
pub(crate) struct Far(TcpListener);

impl Far {
    pub(crate) async fn listen() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    /// The `gateway` block of the cluster `near`.
    pub(crate) fn block(&self) -> String {
        let url = format!("nats://{}", self.0.local_addr().unwrap());
        format!(
            "gateway {{ name: near, listen: \"127.0.0.1:-1\", gateways: [{{name: far, url: \"{url}\"}}] }}"
        )
    }

    /// A single server of `near`.
    pub(super) async fn near(&self, top: &str) -> Server {
        monitored(&format!("{top}\n{}", self.block())).await
    }

    /// Accepts a connection and sends INFO with these extra fields.
    pub(super) async fn greet(&self, fields: Value) -> Client {
        let (stream, _) = within(PATIENCE, "an outbound gateway connection", self.0.accept()).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut wire = Client::over(Box::new(stream));
        wire.send(info(fields)).await;
        wire
    }

    /// Accepts a server's outbound connection, which carries its messages. Also returns the server's ID.
    pub(crate) async fn accept(&self, fields: Value) -> (Client, String) {
        let mut wire = self.greet(fields).await;
        let line = wire.next().await.line();
        let connect: Value = serde_json::from_str(line.strip_prefix("CONNECT ").unwrap()).unwrap();
        assert_eq!(connect["gateway"], "near");
        wire.flush().await;
        (wire, connect["name"].as_str().unwrap().to_owned())
    }
}

/// Opens an inbound connection to a server, which carries messages to it.
pub(crate) async fn dial(server: &Server) -> Client {
    let mut wire = Client::open(server.gateway_addr()).await;
    wire.send(connect(json!({})) + &info(json!({}))).await;
    wire.flush().await;
    wire
}

pub(super) fn connect(fields: Value) -> String {
    format!("CONNECT {}\r\n", merged(json!({"verbose": false, "name": PEER_ID, "gateway": "far"}), fields))
}

pub(super) fn info(fields: Value) -> String {
    let info = json!({
        "server_id": PEER_ID, "server_name": "far-0", "version": "2.15.1", "proto": 1, "headers": true,
        "max_payload": 1_048_576, "gateway": "far", "gateway_nrp": true, "gateway_iom": true,
    });
    format!("INFO {}\r\n", merged(info, fields))
}

/// Switches an account, given in base64, to interest-only mode with these `RS+` lines.
pub(super) fn switch(account: &str, lines: &str) -> String {
    let command = |number: u8| info(json!({"gateway_cmd": number, "gateway_cmd_payload": account}));
    command(2) + lines + &command(3)
}

/// `$G` in base64.
pub(super) const GLOBAL: &str = "JEc=";

/// The lines that have arrived and name this account, with their payloads.
pub(super) async fn lines(wire: &mut Client, account: &str) -> Vec<String> {
    let frames = wire.drain().await;
    frames
        .iter()
        .filter(|frame| frame.line().split(' ').nth(1) == Some(account))
        .map(|frame| frame.text())
        .collect()
}

/// Waits for the next line that starts with `start`, and skips those before it.
pub(super) async fn await_line(wire: &mut Client, start: &str) -> String {
    loop {
        let text = wire.next().await.text();
        if text.starts_with(start) {
            return text;
        }
    }
}

/// The prefix that routes a reply to one server of a cluster.
pub(super) fn reply_prefix(cluster: &str, server_id: &str) -> String {
    let hash = |name: &str| -> String {
        let digits = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
        Sha256::digest(name)[..6].iter().map(|byte| char::from(digits[usize::from(byte % 62)])).collect()
    };
    format!("_GR_.{}.{}.", hash(cluster), hash(server_id))
}
