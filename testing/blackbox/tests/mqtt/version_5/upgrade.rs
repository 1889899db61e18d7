//! MQTT streams that an earlier release has stored.
//!
//! Commit 08d23c8 wrote `mqtt-sessions.tar.gz`. Its persistent 3.1.1 session `lamp` has the QoS 1 filters `cmnd/lamp/#`,
//! `all` and `$share/g/jobs`, which was an ordinary filter. A message waits for each.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::{Builder, Server, Target};

use super::client::Connect;
use crate::jetstream::old_stores::unpack;
use crate::mqtt::client::{self as old, PUBACK, QOS_1};
use crate::mqtt::{api, block, short_hash};

fn config(store: &tempfile::TempDir, finalize_after: &str) -> String {
    format!(
        "server_name: m\njetstream {{ store_dir: {:?} }}\n{}\
         server_metadata {{ \"myelin.dev/finalize-upgrade-after\": {finalize_after:?} }}",
        store.path(),
        block("")
    )
}

async fn start(store: &tempfile::TempDir) -> Server {
    Builder::new(&Target::myelin()).config(config(store, "never")).monitoring().start().await
}

async fn finalize(server: &mut Server, store: &tempfile::TempDir) {
    server.reload(&config(store, "0s")).await.unwrap();
    server.await_json("/jsz", "it is finalized", |jsz| jsz["upgrade"]["state"] == "finalized").await;
}

#[tokio::test]
async fn a_stored_session_resumes_before_and_after_finalization() {
    for is_finalized in [false, true] {
        let store = unpack("mqtt-sessions.tar.gz");
        let mut server = start(&store).await;
        if is_finalized {
            finalize(&mut server, &store).await;
        }
        let mut lamp = old::Connect::persistent("lamp").to(&server).await;
        assert!(lamp.session_present);
        let mut topics = BTreeSet::new();
        for _ in 0..3 {
            let message = lamp.receive().await;
            lamp.ack(PUBACK, message.id).await;
            topics.insert(message.topic);
        }
        assert_eq!(Vec::from_iter(topics), ["$share/g/jobs", "all", "cmnd/lamp/power"]);
        lamp.unsubscribe("$share/g/jobs").await;
        let request = json!({"last_by_subj": format!("$MQTT.sess.{}", short_hash("lamp"))}).to_string();
        let stored = api(&server, "STREAM.MSG.GET.$MQTT_sess", &request).await;
        let record = STANDARD.decode(stored["message"]["data"].as_str().unwrap()).unwrap();
        let record: Value = serde_json::from_slice(&record).unwrap();
        assert!(record.get("myelin_retired").is_some(), "{record}");
        let mut publisher = old::Connect::clean("p").to(&server).await;
        publisher.publish(QOS_1, "$share/g/jobs", "new").await;
        publisher.publish(QOS_1, "cmnd/lamp", "new").await;
        lamp.consume(QOS_1, "cmnd/lamp", "new").await;
        lamp.expect_silence().await;
    }
}

#[tokio::test]
async fn stored_streams_take_escaped_topics_despite_a_hold() {
    let store = unpack("mqtt-sessions.tar.gz");
    let server = start(&store).await;
    assert_eq!(Connect::new("w").will(QOS_1, "a/*", &[]).refusal(&server).await, None);
    let mut client = old::Connect::persistent("c").to(&server).await;
    assert_eq!(client.subscribe_all(&[("Hall lamp", 1), ("$share/g.h/a", 1)]).await, [1, 1]);
    old::Connect::clean("p").to(&server).await.publish(QOS_1, "Hall lamp", "on").await;
    client.consume(QOS_1, "Hall lamp", "on").await;
}
