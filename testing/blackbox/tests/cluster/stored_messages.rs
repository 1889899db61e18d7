//! Consumers whose subscribers are connected to another server of the cluster.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::JetStreamCluster;
use testkit::{Client, Cluster, Member};

use crate::{reference, target};

const ACCOUNTS: &str = "accounts {
    A { jetstream: on, users: [{user: a, password: p}], exports: [{stream: 'push.>'}] }
    B { users: [{user: b, password: p}], imports: [{stream: {account: A, subject: 'push.>'}}] }
}";

async fn request(client: &mut Client, subject: &str, body: Value) {
    client.request(subject, "reply", &body.to_string()).await;
    let reply: Value = serde_json::from_str(&client.message().await.payload).unwrap();
    assert!(reply.get("error").is_none(), "{subject}: {reply}");
}

#[tokio::test]
async fn a_push_consumer_starts_when_its_subscriber_appears_on_another_server() {
    // The stream is always on Myelin: nats-server cannot run JetStream on only one server of a cluster.
    let myelin = testkit::Target::myelin();
    for edge in [Some(target()), reference()].into_iter().flatten() {
        let store = tempfile::tempdir().unwrap();
        let top = format!("{ACCOUNTS}\njetstream {{ store_dir: {:?} }}", store.path());
        let cluster = Cluster::start(vec![
            Member::new(&myelin).top(&top),
            Member::new(&edge).top(&ACCOUNTS.replace("jetstream: on,", "")),
        ])
        .await;
        testkit::eventually("JetStream is ready", async || {
            (cluster[0].get("/healthz").await.status == 200).then_some(())
        })
        .await;
        let mut owner = Client::user(&cluster[0], "a", "p").await;
        owner.subscribe("reply", "1").await;
        request(&mut owner, "$JS.API.STREAM.CREATE.S@1", json!({"name": "S@1", "subjects": ["mail.>"]}))
            .await;
        request(&mut owner, "mail.a@b.ü", json!(1)).await;
        for (name, user, queue) in
            [("plain@", "a", ""), ("@queue", "a", "q"), ("im@port", "b", ""), ("both@", "b", "q")]
        {
            let config = json!({"durable_name": name, "deliver_subject": format!("push.{name}"), "deliver_group": queue});
            request(
                &mut owner,
                &format!("$JS.API.CONSUMER.CREATE.S@1.{name}"),
                json!({"stream_name": "S@1", "config": config}),
            )
            .await;
            let mut subscriber = Client::user(&cluster[1], user, "p").await;
            subscriber.op(&format!("SUB push.{name} {queue} 1")).await;
            let message = subscriber.message().await;
            assert_eq!(message.subject, "mail.a@b.ü", "{name}");
            let ack = message.reply.unwrap();
            assert!(ack.contains(&format!(".S@1.{name}.1.1.1.")) && ack.ends_with(".0"), "{ack}");
        }
    }
}

#[tokio::test]
async fn a_mirror_on_another_server_keeps_subjects_through_an_import() {
    let config = "jetstream { store_dir: '%DIR%/js' }
    accounts {
        A { jetstream: on, users: [{user: a, password: p}]
            exports: [{service: '$JS.API.CONSUMER.>', response_type: stream}, {stream: 'stream.>'}] }
        B { jetstream: on, users: [{user: b, password: p}]
            imports: [{service: {account: A, subject: '$JS.API.CONSUMER.>'}, to: 'a.CONSUMER.>'}
                      {stream: {account: A, subject: 'stream.>'}}] }
    }";
    let cluster =
        JetStreamCluster::start_with(&target(), 2, |at| format!("server_tags: n{at}\n{config}")).await;
    let mut a = JetStream::user(&cluster[0], "a", "p").await;
    let mut b = JetStream::user(&cluster[1], "b", "p").await;
    a.stream(json!({"name": "O@1", "subjects": ["mail.>"], "placement": {"tags": ["n0"]}})).await;
    a.publish_with("mail.a@b", &[("Note", "Nats-Request-Info")], "x").await;
    let mirror = json!({"name": "O@1", "external": {"api": "a", "deliver": "stream"}});
    b.stream(json!({"name": "M", "mirror": mirror, "placement": {"tags": ["n1"]}})).await;
    b.until("STREAM.INFO.M", "it is mirrored", |info| info["state"]["messages"] == 1).await;
    assert_eq!(b.ok("STREAM.MSG.GET.M", json!({"seq": 1})).await["message"]["subject"], "mail.a@b");
}
