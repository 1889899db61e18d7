//! MQTT 3.1.1, and version 5 in its own module.

mod access;
pub(crate) mod client;
mod cluster;
mod connect;
mod consumers;
mod domains;
mod imports;
mod links;
mod messages;
mod programs;
mod qos;
mod releases;
mod retained;
mod round_trips;
mod sessions;
mod takeovers;
mod version_5;

use serde_json::Value;
use testkit::{Builder, Server, Wire, eventually_ok};

use crate::target;

/// An `mqtt` block. The long timeout is for loaded machines.
fn block(options: &str) -> String {
    format!("mqtt {{ listen: \"127.0.0.1:%MQTT_PORT%\", js_api_timeout: 20s\n{options} }}\n")
}

pub(crate) fn config(options: &str, top: &str) -> String {
    format!("server_name: m\njetstream {{ store_dir: \"%DIR%/js\" }}\n{}{top}", block(options))
}

async fn server(options: &str, top: &str) -> Server {
    Builder::new(&target()).config(config(options, top)).monitoring().start().await
}

/// A server for behaviour that only Myelin has.
async fn myelin(options: &str, top: &str) -> Server {
    let target = testkit::Target::myelin();
    Builder::new(&target).config(config(options, top)).monitoring().start().await
}

/// Sends `$JS.API.<path>` in the global account.
async fn api(server: &Server, path: &str, body: &str) -> Value {
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    wire.ask(&format!("$JS.API.{path}"), "api", "", body).await.unwrap()
}

/// Waits until a field in the state of a stream has this value.
async fn await_state(server: &Server, stream: &str, field: &str, value: u64) {
    eventually_ok(&format!("{stream} has {field} {value}"), async || {
        let info = api(server, &format!("STREAM.INFO.{stream}"), "").await;
        if info["state"][field] == value { Ok(()) } else { Err(info) }
    })
    .await;
}

/// The hash that stands for a client id or server name in the subjects of the MQTT streams.
fn short_hash(name: &str) -> String {
    let digits: Vec<char> = ('0'..='9').chain('A'..='Z').chain('a'..='z').collect();
    let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    digest.as_ref()[..8].iter().map(|byte| digits[usize::from(*byte) % digits.len()]).collect()
}
