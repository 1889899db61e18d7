//! Consumers continue where they were, whether the source reveals their state or only a summary.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream, ack_subject, delivery};
use testkit::jetstream_cluster::JetStreamCluster;
use testkit::{Client, Server};

use super::{
    READY, Run, assert_has, await_messages, durable, fetched, fill, myelin, old_target, sequences, url,
};

/// Without backups, a server shows as little as a cluster of nats-server.
const NO_BACKUPS: &str = "no_auth_user: u
    authorization { users: [{user: u, password: p, permissions: {publish: {deny: '$JS.API.STREAM.SNAPSHOT.*'}}}] }";

#[derive(Debug, Clone, Copy)]
enum Source {
    Standalone(&'static str),
    Cluster,
    Myelin(&'static str),
}

/// A source with the stream `A`, and a standalone target.
struct Sides {
    old: JetStream,
    new: JetStream,
    urls: [String; 2],
    cluster: Option<JetStreamCluster>,
    _servers: Vec<Server>,
}

impl Sides {
    fn migrate(&self, mode: &str) -> Run {
        Run::start(&self.urls[0], &self.urls[1], &[mode, "--replicas", "1"])
    }
}

async fn start(source: Source, retention: &str) -> Sides {
    let (mut servers, mut cluster) = (vec![Server::start(&myelin(), CONFIG).await], None);
    match source {
        Source::Standalone(config) => {
            servers.push(Server::start(&old_target(), &format!("{CONFIG}\n{config}")).await)
        }
        Source::Cluster => cluster = Some(JetStreamCluster::start(&old_target(), 3).await),
        Source::Myelin(config) => {
            servers.push(Server::start(&myelin(), &format!("{CONFIG}\n{config}")).await)
        }
    }
    let (from, to) = (cluster.as_ref().map_or_else(|| &servers[1], |cluster| &cluster[0]), &servers[0]);
    let (mut old, new) = (JetStream::connect(from).await, JetStream::connect(to).await);
    let mut config = json!({"name": "A", "subjects": ["a.>"], "retention": retention});
    if let Some(cluster) = &cluster {
        config["num_replicas"] = 3.into();
        cluster.api(0, "STREAM.CREATE.A", &config).await;
        cluster.await_replicas(0, "A").await;
        catch_up(Some(cluster), 0).await;
    } else {
        old.stream(config).await;
    }
    Sides { old, new, urls: [from, to].map(url), cluster, _servers: servers }
}

/// Waits until every server of a cluster has this many messages, and its subscriptions have reached n0.
///
/// In nats-server, a consumer may take its start from a replica that lags, and an API response travels on another
/// route than the subscriptions of the new stream or consumer.
async fn catch_up(cluster: Option<&JetStreamCluster>, messages: u64) {
    let Some(cluster) = cluster else { return };
    let mut near = Client::ready(&cluster[0]).await;
    for server in cluster.servers() {
        server.await_json("/jsz", "the replica has the messages", |jsz| jsz["messages"] == messages).await;
        crate::cluster::settle(&mut near, &mut Client::ready(server).await).await;
    }
}

/// A cluster of nats-server confirms an ack before the info of the consumer `c` shows it.
async fn await_unacknowledged(js: &mut JetStream, count: u64) {
    js.until("CONSUMER.INFO.A.c", "the ack is applied", |info| info["num_ack_pending"] == count).await;
}

async fn put(js: &mut JetStream, name: &str, fields: Value) {
    let mut config = durable(name);
    config.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    js.consumer("A", config).await;
}

#[tokio::test]
async fn messages_before_a_consumers_start_are_not_replayed() {
    for source in [Source::Standalone(""), Source::Cluster, Source::Myelin("")] {
        let mut sides = start(source, "limits").await;
        let old = &mut sides.old;
        fill(old, "a.x", 3).await;
        catch_up(sides.cluster.as_ref(), 3).await;
        for policy in ["new", "last", "last_per_subject"] {
            put(old, policy, json!({"deliver_policy": policy, "filter_subject": "a.x"})).await;
        }
        let now = old.ok("CONSUMER.INFO.A.new", Value::Null).await["created"].take();
        for (name, filter) in [("time", "a.x"), ("idle", "a.y")] {
            put(
                old,
                name,
                json!({"deliver_policy": "by_start_time", "opt_start_time": now, "filter_subject": filter}),
            )
            .await;
        }
        fill(old, "a.x", 1).await;
        fill(old, "a.y", 2).await;
        catch_up(sides.cluster.as_ref(), 6).await;
        let pending = [("new", &[4][..]), ("time", &[4]), ("last", &[3, 4]), ("last_per_subject", &[3, 4])];
        for (name, expected) in pending {
            let batch = old.fetch_wait("A", name, expected.len()).await;
            assert_eq!(
                Vec::from_iter(batch.iter().map(|message| delivery(message).stream_sequence)),
                expected
            );
        }
        sides.migrate("--cutover").expect(0).await;
        sides.migrate("--verify").expect(0).await;
        for (name, expected) in pending {
            assert_eq!(fetched(&mut sides.new, "A", name).await, expected, "{name} {source:?}");
        }
        assert_eq!(fetched(&mut sides.new, "A", "idle").await, [5, 6]);
        assert_has(&sides.migrate("--verify").expect(1).await, "\"idle\": the position is");
    }
}

#[tokio::test]
async fn a_fair_consumer_keeps_its_waiting_jobs_even_if_the_key_is_removed() {
    for key in ["subject", ""] {
        let mut sides = start(Source::Myelin(""), "interest").await;
        put(&mut sides.old, "c", json!({"fairness_key": "subject"})).await;
        fill(&mut sides.old, "a.x", 3).await;
        let first = sides.old.fetch_wait("A", "c", 1).await;
        sides.old.ack(&first[0]).await;
        put(&mut sides.old, "c", json!({"fairness_key": key})).await;
        sides.migrate("--cutover").expect(0).await;
        assert_eq!(fetched(&mut sides.new, "A", "c").await, [2, 3]);
    }
}

#[tokio::test]
async fn a_message_that_reached_max_deliver_stays_in_an_interest_stream() {
    for source in [Source::Standalone(""), Source::Standalone(NO_BACKUPS), Source::Myelin("")] {
        let mut sides = start(source, "interest").await;
        put(&mut sides.old, "c", json!({"max_deliver": 1})).await;
        fill(&mut sides.old, "a.x", 2).await;
        let batch = sides.old.fetch_wait("A", "c", 2).await;
        sides.old.request(ack_subject(&batch[0]), "", "-NAK").await;
        sides.old.ack(&batch[1]).await;
        assert!(fetched(&mut sides.old, "A", "c").await.is_empty());
        sides.migrate("--cutover").expect(0).await;
        put(&mut sides.new, "c", json!({"max_deliver": 1, "filter_subject": "a.x"})).await;
        assert!(fetched(&mut sides.new, "A", "c").await.is_empty());
        assert_eq!(sequences(&mut sides.new, "A").await, [1]);
    }
}

#[tokio::test]
async fn a_work_queue_keeps_the_copied_jobs_of_a_former_filter() {
    let mut sides = start(Source::Myelin(""), "workqueue").await;
    put(&mut sides.old, "gone", json!({"filter_subject": "a.job"})).await;
    sides.old.ok("CONSUMER.DELETE.A.gone", Value::Null).await;
    sides.old.stream(json!({"name": "COPY", "sources": [{"name": "A"}]})).await;
    fill(&mut sides.old, "a.job", 1).await;
    await_messages(&mut sides.old, "COPY", 1).await;
    let output = sides.migrate("--cutover").expect(0).await;
    assert!(!output.contains("no consumer matches"), "{output}");

    // The subject that has never had a consumer is still drained.
    let new = &mut sides.new;
    for subject in ["a.job", "a.outbox"] {
        fill(new, subject, 1).await;
    }
    await_messages(new, "COPY", 3).await;
    new.until("STREAM.INFO.A", "the outbox is drained", |info| info["state"]["messages"] != 3).await;
    assert_eq!(sequences(new, "A").await, [1, 2]);
}

#[tokio::test]
async fn a_finished_job_of_a_deleted_consumer_does_not_run_again_while_it_waits_for_its_copy() {
    let mut sides = start(Source::Myelin(""), "workqueue").await;
    let old = &mut sides.old;
    put(old, "c", json!({})).await;
    old.stream(json!({"name": "COPY", "sources": [{"name": "A"}], "max_msgs": 1, "discard": "new"})).await;
    fill(old, "a.job", 3).await;
    await_messages(old, "COPY", 1).await;
    for job in old.fetch_wait("A", "c", 2).await {
        old.ack(&job).await;
    }
    old.ok("CONSUMER.DELETE.A.c", Value::Null).await;
    sides.migrate("--cutover").expect(0).await;
    put(&mut sides.new, "c", json!({})).await;
    assert!(sequences(&mut sides.new, "A").await.ends_with(&[2, 3]));
    assert_eq!(fetched(&mut sides.new, "A", "c").await, [3]);
}

#[tokio::test]
async fn former_filters_that_cannot_be_read_stop_the_migration_before_its_fence() {
    let mut sides = start(Source::Myelin(NO_BACKUPS), "workqueue").await;
    put(&mut sides.old, "c", json!({})).await;
    let output = sides.migrate("--dry-run").expect(0).await;
    assert!(!output.contains("warning"), "{output}");

    sides.old.ok("CONSUMER.DELETE.A.c", Value::Null).await;
    for mode in ["--dry-run", "--cutover"] {
        assert_has(
            &sides.migrate(mode).expect(1).await,
            "former filters of this work queue, because the user lacks a permission \
             (Permissions Violation for Publish to \"$JS.API.STREAM.SNAPSHOT.A\")",
        );
    }
    assert_eq!(sides.old.publish("a.job", "x").await, 1);

    // A comparison does not need them.
    let mut following = Run::start(&sides.urls[0], &sides.urls[1], &[]);
    following.await_line(READY).await;
    following.kill().await;
    Run::start(&sides.urls[0], &sides.urls[1], &["--verify"]).expect(0).await;
}

#[tokio::test]
async fn a_dry_run_refuses_a_target_whose_user_may_not_import() {
    let mut sides = start(Source::Standalone(""), "limits").await;
    let target =
        Server::start(&myelin(), &format!("{CONFIG}\n{}", NO_BACKUPS.replace("SNAPSHOT", "IMPORT"))).await;
    sides.urls[1] = url(&target);
    assert_has(&sides.migrate("--dry-run").expect(1).await, "$JS.API.STREAM.IMPORT.A\"; grant that");
}

#[tokio::test]
async fn verify_tells_apart_consumers_with_the_same_info() {
    let mut sides = start(Source::Standalone(""), "limits").await;
    put(&mut sides.old, "c", json!({})).await;
    fill(&mut sides.old, "a.x", 3).await;
    let batch = sides.old.fetch_wait("A", "c", 3).await;
    sides.migrate("--cutover").expect(0).await;
    sides.old.ack(&batch[1]).await;
    sides.new.ack(&batch[2]).await;
    let output = sides.migrate("--verify").expect(1).await;
    assert_has(&output, "message 2 is done on the source and due for delivery 2 on the target");
}

#[tokio::test]
async fn a_dry_run_reports_what_a_summary_does_not_show() {
    let mut sides = start(Source::Cluster, "limits").await;
    fill(&mut sides.old, "a.x", 3).await;
    catch_up(sides.cluster.as_ref(), 3).await;
    put(&mut sides.old, "c", json!({"deliver_policy": "new"})).await;
    fill(&mut sides.old, "a.x", 2).await;
    catch_up(sides.cluster.as_ref(), 5).await;
    let batch = sides.old.fetch_wait("A", "c", 2).await;
    sides.old.ack(&batch[1]).await;
    await_unacknowledged(&mut sides.old, 1).await;
    let output = sides.migrate("--dry-run").expect(0).await;
    // A cluster of Myelin reveals everything.
    assert_eq!(output.contains("warning"), crate::reference().is_some());
    if crate::reference().is_some() {
        assert_has(&output, "acknowledged messages after sequence 3 may be delivered again");
        sides.old.ok("STREAM.MSG.DELETE.A", json!({"seq": 5})).await;
        assert_has(
            &sides.migrate("--dry-run").expect(1).await,
            "acknowledge or terminate its oldest pending message",
        );
    }
    sides.old.ack(&batch[0]).await;
    await_unacknowledged(&mut sides.old, 0).await;
    assert!(!sides.migrate("--cutover").expect(0).await.contains("warning"));
}
