//! The server does nothing for a user that the user may not do itself. See `docs/reference/permissions.md`.

mod copies;
mod inboxes;
mod table;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;

/// The number of messages on each subject of a stream.
async fn subjects(js: &mut JetStream, stream: &str) -> Value {
    let mut info = js.ok(&format!("STREAM.INFO.{stream}"), json!({"subjects_filter": ">"})).await;
    info["state"]["subjects"].take()
}
