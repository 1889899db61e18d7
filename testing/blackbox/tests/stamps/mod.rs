//! The verified publisher, which only Myelin has. MQTT, OIDC, TLS and backups have their tests in their own modules.

mod clients;
mod imports;
mod links;
mod logins;
mod streams;

use serde_json::{Value, json};
use testkit::{Builder, Client, Message, Server, Target};

pub(crate) const NAME: &str = "Myelin-Publisher";
/// The stamp that a sender makes up.
const FORGED: &str = r#"{"account":"A","user":"admin","login":"password"}"#;

async fn server(config: &str) -> Server {
    Builder::new(&Target::myelin()).config(config).monitoring().start().await
}

/// A client of the user with this name and the password `p`.
async fn user(server: &Server, name: &str) -> Client {
    Client::user(server, name, "p").await
}

async fn subscriber(server: &Server, name: &str, subject: &str) -> Client {
    let mut client = user(server, name).await;
    client.subscribe(subject, "1").await;
    client
}

/// A header block with [`FORGED`].
fn forged() -> String {
    format!("NATS/1.0\r\n{NAME}: {FORGED}\r\nKept: yes\r\n\r\n")
}

fn forgery() -> Value {
    serde_json::from_str(FORGED).unwrap()
}

fn stamp(account: &str, user: &str, login: &str) -> Value {
    json!({"account": account, "user": user, "login": login})
}

/// The only stamp of a block, or null.
pub(crate) fn stamp_in(block: &str) -> Value {
    let found = testkit::jetstream::header(block, NAME);
    assert_eq!(block.to_lowercase().matches("publisher").count(), usize::from(found.is_some()), "{block:?}");
    found.map_or(Value::Null, |text| serde_json::from_str(text).unwrap())
}

fn stamp_of(message: &Message) -> Value {
    stamp_in(&message.headers)
}

/// The stamp with which a forged message arrives.
async fn send(publisher: &mut Client, subject: &str, subscriber: &mut Client) -> Value {
    publisher.publish_with_headers(subject, &forged(), "body").await;
    let message = subscriber.message().await;
    assert!(message.payload == "body" && message.headers.ends_with("\r\n\r\n"), "{message:?}");
    assert!(message.headers.contains("\r\nKept: yes\r\n"), "{message:?}");
    stamp_of(&message)
}

/// The stamp that a client gets on the subject `stamped`.
pub(crate) async fn own_stamp(client: &mut Client) -> Value {
    client.subscribe("stamped", "stamped").await;
    client.publish("stamped", "").await;
    stamp_of(&client.message().await)
}
