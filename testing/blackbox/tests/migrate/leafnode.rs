//! Publishers on either side of the guide's leafnode link, before and after the cutover.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream, is_status};
use testkit::{Network, Site, eventually};

use super::{READY, Run, messages, myelin, old_target, url};

/// Publishes once the stream's interest has crossed the link, and returns the ack.
async fn publish(js: &mut JetStream) -> Value {
    eventually("a stream takes the publish", async || {
        let answer = js.request("A", "", "x").await;
        (!is_status(&answer)).then(|| serde_json::from_str(&answer.payload).unwrap())
    })
    .await
}

#[tokio::test]
async fn publishes_reach_the_source_before_the_cutover_and_the_target_after_it() {
    let old = Site::new("old", [&old_target()]).top(CONFIG).hub("");
    let new = Site::new("new", [&myelin()]).top("jetstream { store_dir: \"%DIR%/js\", domain: myelin }");
    let network = Network::start(vec![old, new.leaf_of("old", "", "")]).await;
    let connect = async |site| JetStream::connect(&network[site][0]).await;
    let mut sides = [connect("old").await, connect("new").await];
    let (from, to) = (url(&network["old"][0]), url(&network["new"][0]));
    sides[0].stream(json!({"name": "A"})).await;
    let mut following = Run::start(&from, &to, &[]);
    following.await_line(READY).await;
    for (js, sequence) in sides.iter_mut().zip([1, 2]) {
        assert_eq!(publish(js).await, json!({"stream": "A", "seq": sequence}));
    }
    Run::start(&from, &to, &["--cutover"]).expect(0).await;
    for (js, sequence) in sides.iter_mut().zip([3, 4]) {
        assert_eq!(publish(js).await, json!({"stream": "A", "domain": "myelin", "seq": sequence}));
    }
    assert_eq!(messages(&mut sides[0], "A").await.len(), 2);
    assert_eq!(messages(&mut sides[1], "A").await.len(), 4);
}
