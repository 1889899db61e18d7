//! `$JS.API.PROBLEMS` within permissions. The simulator covers the rules that need time to pass.

use serde_json::{Value, json};
use testkit::Builder;
use testkit::jetstream::{CONFIG, JetStream};

use crate::target;

const ACCOUNTS: &str = r#"accounts {
  A { jetstream: enabled, users: [
    { user: all, password: p }
    { user: some, password: p, permissions: { publish: ["$JS.API.PROBLEMS", "$JS.API.STREAM.INFO.OPEN", "$JS.API.CONSUMER.INFO.OPEN.open"] } }
  ] }
  B { jetstream: enabled, users: [{ user: other, password: p }] }
}"#;

#[tokio::test]
async fn a_user_sees_the_problems_of_what_it_may_read() {
    if !target().is_myelin() {
        return;
    }
    let server = Builder::new(&target()).config(format!("{CONFIG}\n{ACCOUNTS}")).start().await;
    let mut js = JetStream::user(&server, "all", "p").await;
    for stream in ["OPEN", "SECRET"] {
        js.stream(json!({"name": stream})).await;
        js.publish(stream, "job").await;
        for name in ["open", "secret"] {
            js.consumer(stream, json!({"durable_name": name, "ack_policy": "explicit"})).await;
        }
    }
    for (user, is_complete, count) in [("all", true, 4), ("some", false, 1), ("other", true, 0)] {
        let answer = JetStream::user(&server, user, "p").await.ok("PROBLEMS", Value::Null).await;
        let unread = answer["problems"].as_array().unwrap().iter().filter(|own| own["kind"] == "NoReaders");
        assert_eq!((&answer["complete"], unread.count()), (&json!(is_complete), count), "{user}: {answer}");
        assert_eq!(answer.to_string().to_lowercase().contains("secret"), user == "all", "{answer}");
    }
}
