//! What is published to a stream of another account, by way of imports.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream, headers};
use testkit::{Client, Server, Target, Topology};

use crate::target;

transcripts! { "imports":
    through_a_service,
    sizes_through_a_service,
    counters_through_a_service,
    fast_batches_through_a_service,
    fast_batches_with_one_answer,
    fast_batches_through_two_services,
    through_an_imported_stream,
}

/// What the import adds to a message counts in no limit; the reference lets it count when the message is one of a batch.
#[tokio::test]
async fn a_batch_is_measured_as_it_was_published() {
    let config = format!(
        "{CONFIG}accounts {{ A {{ jetstream: enabled, users: [{{ user: a, password: p }}], exports: [{{ service: s }}] }}\n\
         B {{ users: [{{ user: b, password: p }}], imports: [{{ service: {{ account: A, subject: s }} }}] }} }}"
    );
    let server = Server::start(&target(), &config).await;
    let batch = [("Nats-Batch-Id", "b"), ("Nats-Batch-Sequence", "1"), ("Nats-Batch-Commit", "1")];
    let mut exporter = JetStream::user(&server, "a", "p").await;
    let size = headers(&batch).len() + 1;
    exporter
        .stream(json!({"name": "S", "subjects": ["s"], "allow_atomic": true, "max_msg_size": size}))
        .await;
    assert_eq!(exporter.publish_with("s", &batch, "x").await["seq"], 1);
    let mut importer = JetStream::user(&server, "b", "p").await;
    let answer = importer.publish_with("s", &batch, "x").await;
    let expected = if target().is_myelin() { json!(null) } else { json!(10054) };
    assert_eq!(answer["error"]["err_code"], expected, "{answer}");
    assert_eq!(importer.publish_with("s", &batch, "xy").await["error"]["err_code"], 10054);
}

#[tokio::test]
async fn an_imported_pull_ends_with_its_requesters_subscription() {
    end_imported_pulls(&target()).await;
}

/// Pulls through an import that renames the subject, and through a chain of two. In a cluster, the first pull outlasts
/// a leader change.
pub(super) async fn end_imported_pulls(target: &Target) {
    let (next, user) =
        ("$JS.API.CONSUMER.MSG.NEXT", |name| format!("users: [{{ user: {name}, password: p }}]"));
    let export = |subject| format!("exports: [{{ service: '{subject}.>', response: stream }}]");
    let import = |from, subject| {
        format!("imports: [{{ service: {{ account: {from}, subject: '{subject}.>' }}, to: 'next.>' }}]")
    };
    let config = format!(
        "{CONFIG}accounts {{ A {{ jetstream: enabled, {}, {} }}\nB {{ {}, {}, {} }}\nC {{ {}, {} }} }}",
        user("a"),
        export(next),
        user("b"),
        import("A", next),
        export("next"),
        user("c"),
        import("B", "next"),
    );
    let server = Server::start(target, &config).await;
    let mut owner = JetStream::user(&server, "a", "p").await;
    owner.stream(json!({"name": "S"})).await;
    owner.consumer("S", json!({"durable_name": "c", "ack_policy": "none"})).await;
    for name in ["b", "c"] {
        let mut importer = JetStream::user(&server, name, "p").await;
        let inbox = format!("pulled.{name}");
        importer.client.subscribe(&inbox, "pulled").await;
        for peer in server.peers() {
            let knows_inbox = |routez: &Value| routez.to_string().contains(&inbox);
            peer.await_json("/routez?subs=1", "the subscription arrives", knows_inbox).await;
        }
        importer.send("next.S.c", &inbox, "", "10").await;
        owner.until("CONSUMER.INFO.S.c", "the pull waits", |info| info["num_waiting"] == 1).await;
        if let (Some(peer), "b") = (server.peers().first(), name) {
            let leader =
                |jsz: &Value| jsz["account_details"][0]["stream_detail"][0]["cluster"]["leader"].clone();
            let before = leader(&peer.get_json("/jsz?acc=A&streams=true").await);
            owner.ok("STREAM.LEADER.STEPDOWN.S", Value::Null).await;
            let has_changed = |jsz: &Value| leader(jsz).is_string() && leader(jsz) != before;
            peer.await_json("/jsz?acc=A&streams=true", "the leader changes", has_changed).await;
            owner.until("CONSUMER.INFO.S.c", "the pull has moved", |info| info["num_waiting"] == 1).await;
        }
        owner.publish("S", "first").await;
        assert_eq!(importer.client.message().await.payload, "first");
        importer.client.op("UNSUB pulled").await;
        importer.client.flush().await;
        if target.topology != Topology::Single {
            // The leader's server learns of it with a delay.
            owner.until("CONSUMER.INFO.S.c", "the pull ends", |info| info["num_waiting"] == 0).await;
        }
        owner.publish("S", "second").await;
        assert_eq!(owner.fetch("S", "c", 1).await.len(), 1, "{name}");
    }
}

#[tokio::test]
async fn an_imported_api_is_also_served_under_the_domain_and_keeps_its_deny_rules() {
    let import = "imports: [{ service: { account: A, subject: '$JS.API.STREAM.INFO.*' } }]";
    let deny = "permissions: { publish: { deny: '$JS.API.STREAM.INFO.>' } }";
    let config = format!(
        "jetstream {{ store_dir: \"%DIR%/js\", domain: hub }}
        accounts {{
            A {{ jetstream: enabled, users: [{{ user: a, password: p }}], exports: [{{ service: '$JS.API.>' }}] }}
            B {{ users: [{{ user: b, password: p }}, {{ user: denied, password: p, {deny} }}], {import} }}
        }}"
    );
    let server = Server::start(&target(), &config).await;
    JetStream::user(&server, "a", "p").await.stream(json!({"name": "S"})).await;
    let mut importer = Client::user(&server, "b", "p").await;
    importer.subscribe("answer", "1").await;
    importer.request("$JS.hub.API.STREAM.INFO.S", "answer", "").await;
    let answer = importer.message().await.payload;
    assert!(answer.contains(r#""name":"S""#), "{answer}");
    let mut denied = Client::user(&server, "denied", "p").await;
    denied.request("$JS.hub.API.STREAM.INFO.S", "answer", "").await;
    assert!(denied.next().await.line().contains("Permissions Violation for Publish"));
}

#[tokio::test]
async fn an_account_without_jetstream_leaves_the_answer_to_its_leafnode() {
    let jetstream = "jetstream { store_dir: \"%DIR%/js\", domain: same }";
    let users = "users: [{ user: a, password: p }]";
    let config = format!(
        "{jetstream}\naccounts {{ A {{ {users} }} }}\ndefault_js_domain {{ A: same }}\nleafnodes {{ listen: \"127.0.0.1:-1\" }}"
    );
    let hub = Server::start(&target(), &config).await;
    let mut client = Client::user(&hub, "a", "p").await;
    client.subscribe("answer.*", "1").await;
    client.request("$JS.API.INFO", "answer.alone", "").await;
    assert!(client.message().await.payload.contains("10039"));
    let remote = format!("{{ url: \"nats://a:p@{}\" }}", hub.leafnode_addr());
    let _leaf = Server::start(&target(), &format!("{jetstream}\nleafnodes {{ remotes: [{remote}] }}")).await;
    hub.await_log("Leafnode connection created").await;
    // Requests are answered in order, so a refusal would come before the leafnode's second answer.
    let mut answers = 0;
    testkit::jetstream_cluster::recovers("the leafnode answers twice", async || {
        client.request("$JS.API.INFO", "answer.linked", "").await;
        for frame in client.drain().await {
            let answer = String::from_utf8_lossy(frame.payload()).into_owned();
            assert!(!answer.contains("10039"), "{answer}");
            answers += 1;
        }
        if answers >= 2 { Ok(()) } else { Err(String::new()) }
    })
    .await;
}
