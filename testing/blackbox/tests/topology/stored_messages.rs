//! Consumers whose subscribers are two leafnodes and a gateway away from the stream.

use serde_json::json;
use testkit::jetstream::JetStream;

use super::{accounts, await_interest, chain, login};
use crate::cluster::pairs;

#[tokio::test]
async fn push_and_pull_deliveries_keep_their_subject_and_can_be_acknowledged() {
    for [near, far] in pairs() {
        let top =
            format!("{}\njetstream {{ store_dir: '%DIR%/js', domain: d }}", accounts("jetstream: on", ""));
        let network = chain([&near, &far, &near, &far], &top).await;
        let mut owner = JetStream::user(&network["from"][0], "a", "a").await;
        owner.stream(json!({"name": "S", "subjects": ["mail.>"]})).await;
        owner.publish("mail.a@b", "x").await;
        let push = |name, group| json!({"durable_name": name, "deliver_subject": name, "deliver_group": group, "ack_policy": "explicit"});
        for config in
            [push("plain", ""), push("group", "q"), json!({"durable_name": "pull", "ack_policy": "explicit"})]
        {
            owner.consumer("S", config).await;
        }
        await_interest(&network["to"][0], "a", &mut login(&network["from"][0], "a").await).await;
        let mut client = login(&network["to"][0], "a").await;
        for (name, start) in [
            ("plain", "SUB plain 1\r\n"),
            ("group", "SUB group q 2\r\n"),
            ("pull", "SUB inbox 3\r\nPUB $JS.d.API.CONSUMER.MSG.NEXT.S.pull inbox 1\r\n1\r\n"),
        ] {
            client.send(start).await;
            let message = client.message().await;
            assert_eq!((&*message.subject, &*message.payload), ("mail.a@b", "x"), "{name}");
            let ack = message.reply.unwrap();
            assert!(ack.starts_with("$JS.ACK.") && !ack.contains('@'), "{ack}");
            client.publish(&ack, "").await;
            let is_acknowledged = |info: &serde_json::Value| info["ack_floor"]["stream_seq"] == 1;
            owner
                .until(&format!("CONSUMER.INFO.S.{name}"), "the acknowledgement arrives", is_acknowledged)
                .await;
        }
    }
}
