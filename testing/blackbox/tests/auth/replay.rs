//! A replay gives its requester no access that it did not have.

use serde_json::{Value, json};
use testkit::Server;
use testkit::jetstream::{JetStream, headers};

use super::myelin;
use crate::jetstream::replay::{command, request};

const CONFIG: &str = "jetstream { store_dir: '%DIR%/js', domain: hub }
leafnodes { listen: '127.0.0.1:-1' }
accounts {
    A { jetstream: on, exports: [{service: '$JS.API.>'}, {service: 'dead.b'}], users: [
        {user: a, password: p}
        {user: blind, password: p, permissions: {publish: {deny: ['$JS.API.STREAM.MSG.GET.*', '$JS.hub.API.STREAM.MSG.GET.*']}}}
        {user: mute, password: p, permissions: {publish: '$JS.>'}}
        {user: enough, password: p, permissions: {publish: ['$JS.API.STREAM.MSG.*.DEAD', 'S']}}] }
    B { jetstream: on, users: [{user: b, password: p}], imports: [
        {service: {account: A, subject: 'dead.b'}}
        {service: {account: A, subject: '$JS.API.STREAM.MSG.>'}, to: 'a.STREAM.MSG.>'}] }
    C { users: [{user: c, password: p}], imports: [
        {service: {account: A, subject: '$JS.API.STREAM.MSG.DELETE.*'}, to: 'a.STREAM.MSG.DELETE.*'}] } }\n";
const DELETE: &str = "$JS.API.STREAM.MSG.DELETE.DEAD";

/// The accounts A and B run the same application. A's stream `DEAD` has a dead letter of each, A's first.
async fn with_letters() -> (Server, JetStream) {
    let server = Server::start(&myelin(), CONFIG).await;
    let mut root = JetStream::user(&server, "a", "p").await;
    root.stream(json!({"name": "DEAD", "subjects": ["dead.*"]})).await;
    for (user, letters) in [("a", 1), ("b", 2)] {
        let (mut js, subject) = (JetStream::user(&server, user, "p").await, format!("dead.{user}"));
        js.stream(json!({"name": "S"})).await;
        js.consumer(
            "S",
            json!({"durable_name": "w", "ack_policy": "explicit", "dead_letter_subject": subject}),
        )
        .await;
        js.publish("S", user).await;
        let job = js.fetch_wait("S", "w", 1).await.remove(0);
        js.ack_with(&job, "+TERM").await;
        root.until("STREAM.INFO.DEAD", "it has the letter", |info| info["state"]["messages"] == letters)
            .await;
    }
    (server, root)
}

#[tokio::test]
async fn the_letter_of_another_accounts_consumer_stays() {
    let (_server, mut root) = with_letters().await;
    for (action, count) in [("replay", 1), ("republish", 0)] {
        let page = request(&mut root, DELETE, action, json!({"end_seq": 2})).await;
        assert!(
            page["count"] == count && page["kept"].to_string().contains("not from this account's"),
            "{page}"
        );
    }
    assert_eq!(Vec::from_iter(root.fetch("S", "w", 2).await.into_iter().map(|job| job.payload)), ["a"]);
}

#[tokio::test]
async fn the_requester_must_be_able_to_read_the_letter_and_publish_its_job() {
    let (server, mut root) = with_letters().await;
    let (unreadable, unwritable) =
        ("may not send STREAM.MSG.GET.DEAD", "may not publish to its original subject");
    let (in_domain, imported) = ("$JS.hub.API.STREAM.MSG.DELETE.DEAD", "a.STREAM.MSG.DELETE.DEAD");
    let block = headers(&[
        ("Myelin-Publish-Scope", r#"{"allow":[">"],"deny":[]}"#),
        ("Myelin-Dead-Letters", "replay"),
    ]);
    let body = json!({"end_seq": 1}).to_string();
    for (user, subject, expected) in [
        ("blind", DELETE, unreadable),
        ("mute", DELETE, unwritable),
        ("mute", in_domain, unwritable),
        ("b", imported, unwritable),
        ("c", imported, unreadable),
    ] {
        let answer = JetStream::user(&server, user, "p").await.request(subject, &block, &body).await.payload;
        assert!(answer.contains(expected), "{user} on {subject}: {answer}");
    }
    root.client.subscribe("_INBOX.answer", "leaf").await;
    root.client.flush().await;
    for (user, expected) in [("blind", unreadable), ("mute", unwritable)] {
        let (mut leaf, sizes) =
            (super::leafnode(&server, user, "p").await, [block.len(), block.len() + body.len()]);
        leaf.send(format!("HMSG {in_domain} _INBOX.answer {} {}\r\n{block}{body}\r\n", sizes[0], sizes[1]))
            .await;
        let answer = root.client.message().await.payload;
        assert!(answer.contains(expected), "leafnode of {user}: {answer}");
    }
    root.ok("STREAM.UPDATE.S", json!({"name": "S", "subjects": ["private"]})).await;
    for (arguments, expected) in [
        ("replay DEAD --republish", "may publish to every subject"),
        ("replay DEAD", "1 dead letter replayed"),
    ] {
        let login = [("NATS_USER", "enough"), ("NATS_PASSWORD", "p")];
        let output = command(&server, arguments).envs(login).output().await.unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
    }
    assert_eq!(root.ok("CONSUMER.INFO.S.w", Value::Null).await["num_pending"], 1);
}
