//! An auth callout service that a test drives one request at a time.

use nkeys::XKey;
use serde_json::{Value, json};
use testkit::jwt::{Key, merged, payload};
use testkit::{Client, Server, eventually};

use super::{VIOLATION, attempt};

pub(crate) const SUBJECT: &str = "$SYS.REQ.USER.AUTH";

pub(crate) struct Service {
    pub(crate) client: Client,
    /// Signs responses.
    pub(crate) key: Key,
    /// Set if requests must be encrypted.
    pub(crate) xkey: Option<XKey>,
}

pub(crate) struct Request {
    pub(crate) claims: Value,
    pub(crate) reply: String,
    /// The server's key from the header of an encrypted request.
    pub(crate) server_xkey: Option<XKey>,
    /// The bytes as they were sent.
    pub(crate) body: Vec<u8>,
}

impl Request {
    /// A user JWT for this request.
    pub(crate) fn user(&self, signer: &Key, claims: Value) -> String {
        signer.issue_user(merged(json!({"sub": self.claims["nats"]["user_nkey"]}), claims)).jwt
    }

    /// A response to this request.
    pub(crate) fn response(&self, signer: &Key, claims: Value) -> String {
        let nats = &self.claims["nats"];
        let kind = json!({"type": "authorization_response"});
        signer.issue(merged(
            json!({"sub": nats["user_nkey"], "aud": nats["server_id"]["id"], "nats": kind}),
            claims,
        ))
    }
}

impl Service {
    pub(crate) async fn new(mut client: Client, key: &Key, xkey: Option<XKey>) -> Self {
        client.queue_subscribe(SUBJECT, "auth", "1").await;
        Self { client, key: key.clone(), xkey }
    }

    /// Waits until the server of `probe`, a client of the service's account, knows of the service.
    pub(crate) async fn await_interest(&mut self, probe: &mut Client) {
        // Interest travels in order, so this later subscription implies the service's.
        self.client.subscribe("ready", "2").await;
        eventually("the service's interest arrives", async || {
            probe.send("SUB reply 1\r\nPUB ready reply 0\r\n\r\n").await;
            probe.drain().await.is_empty().then_some(())
        })
        .await;
        self.client.message().await;
    }

    /// Receives a request, and checks its encryption and the server's signature.
    pub(crate) async fn next(&mut self) -> Request {
        let frame = self.client.next().await;
        let (message, line) = (frame.message(), frame.line());
        assert_eq!(message.subject, SUBJECT, "{line}");
        let body = frame.payload()[message.headers.len()..].to_vec();
        let header = message.headers.split_once("Nats-Server-Xkey:");
        let server_xkey = header.map(|(_, key)| XKey::from_public_key(key.trim()).unwrap());
        assert_eq!(server_xkey.is_some(), self.xkey.is_some());
        let opened = self
            .xkey
            .as_ref()
            .zip(server_xkey.as_ref())
            .map(|(own, server)| own.open(&body, server).unwrap());
        let token = String::from_utf8(opened.unwrap_or_else(|| body.clone())).unwrap();
        assert_eq!(
            jwt::AuthorizationRequestClaims::decode(&token).unwrap().issuer,
            payload(&token)["nats"]["server_id"]["id"]
        );
        Request { claims: payload(&token), reply: message.reply.unwrap(), server_xkey, body }
    }

    pub(crate) async fn send(&mut self, request: &Request, body: impl AsRef<[u8]>) {
        let line = format!("PUB {} {}\r\n", request.reply, body.as_ref().len());
        self.client.send([line.as_bytes(), body.as_ref(), b"\r\n"].concat()).await;
    }

    /// Responds with a user that `signer` issues.
    pub(crate) async fn allow(&mut self, request: &Request, signer: &Key, claims: Value) {
        let response = request.response(&self.key, json!({"nats": {"jwt": request.user(signer, claims)}}));
        self.send(request, response).await;
    }

    /// Connects a client, and admits it as a user that `signer` issues.
    pub(crate) async fn admit(
        &mut self,
        server: &Server,
        fields: &Value,
        signer: &Key,
        claims: Value,
    ) -> Client {
        let mut client = attempt(server, |_| fields.clone()).await;
        let request = self.next().await;
        self.allow(&request, signer, claims).await;
        client.expect("PONG\r\n").await;
        client
    }

    /// Connects a client, and requires that this response does not admit it.
    pub(crate) async fn fail(
        &mut self,
        server: &Server,
        fields: &Value,
        response: impl FnOnce(&Request) -> String,
    ) {
        let mut client = attempt(server, |_| fields.clone()).await;
        let request = self.next().await;
        self.send(&request, response(&request)).await;
        client.expect_fatal(VIOLATION).await;
    }

    /// Like [`Self::fail`], for a valid response with a user that `signer` issues.
    pub(crate) async fn fail_user(&mut self, server: &Server, fields: &Value, signer: &Key, claims: Value) {
        let key = self.key.clone();
        let response = |request: &Request| {
            request.response(&key, json!({"nats": {"jwt": request.user(signer, claims)}}))
        };
        self.fail(server, fields, response).await;
    }
}
