//! `$JS.API.PROBLEMS` within permissions. The simulator covers the rules that need time to pass.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::{Builder, eventually};

use crate::target;

const CONFIG: &str = r#"jetstream { store_dir: "%DIR%/js", domain: hub }
leafnodes { listen: "127.0.0.1:-1" }
accounts {
  A { jetstream: enabled, users: [
    { user: all, password: p }
    { user: some, password: p, permissions: { publish: ["$JS.API.PROBLEMS", "$JS.API.STREAM.INFO.OPEN", "$JS.API.CONSUMER.INFO.OPEN.open"] } }
    { user: most, password: p, permissions: { publish: { deny: ["$JS.API.STREAM.LIST", "$JS.API.CONSUMER.>", "$JS.API.*.*.SECRET"] } } }
  ] }
  B { jetstream: enabled, users: [{ user: other, password: p }] }
}"#;

async fn by_domain(js: &mut JetStream) -> Option<Value> {
    serde_json::from_str(&js.request("$JS.hub.API.PROBLEMS", "", "").await.payload).ok()
}

#[tokio::test]
async fn a_user_sees_the_problems_of_what_it_may_read() {
    if !target().is_myelin() {
        return;
    }
    let server = Builder::new(&target()).config(CONFIG).start().await;
    let mut js = JetStream::user(&server, "all", "p").await;
    for stream in ["OPEN", "SECRET"] {
        js.stream(json!({"name": stream})).await;
        js.publish(stream, "job").await;
        for name in ["open", "secret"] {
            js.consumer(stream, json!({"durable_name": name, "ack_policy": "explicit"})).await;
        }
    }
    for (user, is_complete, count) in
        [("all", true, 4), ("some", false, 1), ("most", false, 0), ("other", true, 0)]
    {
        let mut js = JetStream::user(&server, user, "p").await;
        let answer = js.ok("PROBLEMS", Value::Null).await;
        assert_eq!(by_domain(&mut js).await.unwrap()["totals"], answer["totals"], "{user}");
        let unread = answer["problems"].as_array().unwrap().iter().filter(|own| own["kind"] == "NoReaders");
        assert_eq!((&answer["complete"], unread.count()), (&json!(is_complete), count), "{user}: {answer}");
        assert_eq!(answer.to_string().to_lowercase().contains("secret"), user == "all", "{answer}");
    }
    let remote = format!("leafnodes {{ remotes: [{{ url: \"nats://all:p@{}\" }}] }}", server.leafnode_addr());
    let leaf = Builder::new(&target()).config(remote).start().await;
    let answer =
        eventually("the hub answers", async || by_domain(&mut JetStream::connect(&leaf).await).await).await;
    assert_eq!(json!([answer["complete"], answer["totals"]["streams"]]), json!([false, 0]));
}
