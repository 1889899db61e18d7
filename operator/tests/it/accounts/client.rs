//! A minimal NATS client that logs in as an application would.

use k8s_openapi::api::core::v1::Secret;
use operator::nats::login::Login;
use operator::objects::secrets::text;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::server_ip;
use crate::support::PATIENCE;
use crate::support::world::World;

#[derive(Debug)]
pub(super) struct Client(BufReader<TcpStream>);

/// The login in a NatsUser's Secret.
pub(super) async fn login_of(world: &World, secret: &str) -> Login {
    let secret = world.api::<Secret>().get(secret).await.unwrap();
    match text(&secret, "user.nk") {
        Some(seed) => Login::from_seed(&seed).unwrap(),
        None => Login::Password {
            user: text(&secret, "username").unwrap(),
            password: text(&secret, "password").unwrap(),
        },
    }
}

impl Client {
    /// Connects to the first server of `world`. The error is the server's.
    pub(super) async fn connect(world: &World, login: &Login) -> Result<Self, String> {
        let mut client =
            Self(BufReader::new(TcpStream::connect((server_ip(world).await, 4222)).await.unwrap()));
        let info: Value = serde_json::from_str(client.line().await.strip_prefix("INFO ").unwrap()).unwrap();
        let mut options = login.members(info["nonce"].as_str().unwrap_or("unasked")).unwrap();
        options.insert("verbose".to_owned(), false.into());
        client.send(&format!("CONNECT {}\r\n", Value::from(options))).await?;
        Ok(client)
    }

    /// Logs in on the leafnode port of the first server.
    pub(super) async fn leafnode(world: &World, login: &Login) -> Result<Self, String> {
        let mut leaf =
            Self(BufReader::new(TcpStream::connect((server_ip(world).await, 7422)).await.unwrap()));
        let mut options = login.members("unasked").unwrap();
        options.insert("name".to_owned(), operator::credentials::generate().into());
        leaf.write(&format!("CONNECT {}\r\nPING\r\n", Value::from(options))).await;
        loop {
            match leaf.line().await {
                line if line == "PONG" => return Ok(leaf),
                line if line.is_empty() || line.starts_with("-ERR") => return Err(line),
                _ => {}
            }
        }
    }

    /// Asserts that the server refuses a login.
    pub(super) async fn assert_refused(world: &World, login: &Login) {
        assert_eq!(Self::connect(world, login).await.unwrap_err(), "-ERR 'Authorization Violation'");
    }

    /// Sends protocol lines and waits until the server has processed them. The error is the server's.
    pub(super) async fn send(&mut self, lines: &str) -> Result<(), String> {
        self.write(&format!("{lines}PING\r\n")).await;
        loop {
            match self.line().await {
                line if line == "PONG" => return Ok(()),
                line if line.starts_with("INFO ") => {}
                line => return Err(line),
            }
        }
    }

    pub(super) async fn write(&mut self, lines: &str) {
        self.0.write_all(lines.as_bytes()).await.unwrap();
    }

    /// The next line other than a keep-alive; empty once the connection is closed.
    pub(super) async fn line(&mut self) -> String {
        loop {
            let mut line = String::new();
            tokio::time::timeout(PATIENCE, self.0.read_line(&mut line)).await.unwrap().unwrap();
            match line.trim_end() {
                "PING" => self.write("PONG\r\n").await,
                line => return line.to_owned(),
            }
        }
    }

    /// The reply subject and the payload of the next message.
    pub(super) async fn message(&mut self) -> (String, String) {
        let mut head = self.line().await;
        while head.starts_with("INFO ") {
            head = self.line().await;
        }
        let words: Vec<&str> = head.split(' ').collect();
        assert_eq!(words[0], "MSG", "{head}");
        let reply = if words.len() == 5 { words[3] } else { "" };
        (reply.to_owned(), self.line().await)
    }

    /// Sends a JetStream API request and returns the response.
    pub(super) async fn request(&mut self, subject: &str, payload: &str) -> Value {
        self.write(&format!(
            "SUB reply 9\r\nUNSUB 9 1\r\nPUB {subject} reply {}\r\n{payload}\r\n",
            payload.len()
        ))
        .await;
        serde_json::from_str(&self.message().await.1).unwrap()
    }
}
