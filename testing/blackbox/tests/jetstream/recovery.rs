//! Time that passes while a server stands still, is down, or starts: nothing that was told is lost, what expired is gone, and a start that takes long
//! says so.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};
use testkit::load::{self, Load};
use testkit::{Builder, Server, Signal, eventually, eventually_ok};

use super::files;
use crate::target;

/// How often the log is synced where somebody asked for less than always, and how long a process stands still.
const SYNC_INTERVAL: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_millis(900);
/// Publishes that are acknowledged before a pause, and after it.
const LOAD: usize = 200;
/// Rounds of publishes, acknowledgements and changed filters, each with a restart.
const ROUNDS: u64 = 8;

async fn passed(since: Instant, duration: Duration) {
    eventually("the time passes", async || (since.elapsed() >= duration).then_some(())).await;
}

/// A process that stood still for longer than the interval of its syncs has lost nothing that it
/// acknowledged.
#[tokio::test]
async fn what_was_told_holds_after_a_pause() {
    if !target().is_myelin() {
        // The reference may have messages of a queue again whose acknowledgements it had confirmed.
        return;
    }
    let config = format!(
        "server_name: js\njetstream {{ store_dir: \"%DIR%/js\", sync_interval: \"{}ms\" }}\n",
        SYNC_INTERVAL.as_millis()
    );
    // The pauses are the fault, so they take real time. The two servers spend it together.
    tokio::join!(pause_under_load(CONFIG), pause_under_load(&config));
}

async fn pause_under_load(config: &str) {
    let mut server = Builder::new(&target()).config(config).start().await;
    let mut js = JetStream::connect(&server).await;
    let load = Load::create(&mut js).await;
    for round in 0..2 {
        let clients = load.start(&server, round).await;
        for _ in 0..2 {
            let goal = load.log.acknowledged() + LOAD;
            eventually("there is load", async || (load.log.acknowledged() >= goal).then_some(())).await;
            server.signal(Signal::STOP);
            passed(Instant::now(), PAUSE).await;
            server.signal(Signal::CONT);
        }
        let goal = load.log.acknowledged() + LOAD;
        eventually("the load goes on", async || (load.log.acknowledged() >= goal).then_some(())).await;
        if round == 0 {
            server.kill().await;
        } else {
            server.stop().await;
        }
        load::ended(clients, round).await;
        server.restart().await;
        js = JetStream::connect(&server).await;
        load.check(&mut js).await;
    }
}

/// Files that can be made anew, of either server.
fn remove_indexes(server: &Server) {
    for path in files(&server.dir().join("js")) {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if name.ends_with(".idx") || ["index.db", "thw.db", "sched.db"].contains(&&*name) {
            fs::remove_file(path).unwrap();
        }
    }
}

/// What expires while the server is down is gone after the start and leaves its marker; what lives longer
/// expires in its time.
#[tokio::test]
#[ignore = "long"]
async fn long_messages_expire_whether_the_server_runs_or_not() {
    for kills in [false, true] {
        let mut server = Builder::new(&target()).config(CONFIG).start().await;
        let mut js = JetStream::connect(&server).await;
        let markers = json!({"name": "S", "subjects": ["s.*"], "max_msgs_per_subject": 1,
            "subject_delete_marker_ttl": 60_000_000_000_u64});
        js.stream(markers).await;
        js.stream(json!({"name": "A", "subjects": ["a"], "max_age": 2_000_000_000_u64})).await;
        let published = Instant::now();
        for (subject, ttl) in [("s.down", "2s"), ("s.running", "4s"), ("s.kept", "1h")] {
            js.publish_with(subject, &[("Nats-TTL", ttl)], "x").await;
        }
        js.publish("a", "x").await;
        if kills {
            server.kill().await;
        } else {
            server.stop().await;
        }
        remove_indexes(&server);
        passed(published, Duration::from_millis(2500)).await;
        server.restart().await;
        js = JetStream::connect(&server).await;
        js.until("STREAM.INFO.A", "the old message goes", |info| info["state"]["messages"] == 0).await;
        for (subject, marker) in [("s.down", 4), ("s.running", 5)] {
            let last = json!({"last_by_subj": subject});
            let found = eventually_ok("the marker", async || {
                let answer = js.api("STREAM.MSG.GET.S", &last).await;
                if answer["message"]["seq"] == marker { Ok(answer) } else { Err(answer) }
            })
            .await;
            assert_eq!(found["message"]["data"], Value::Null, "{found}");
        }
        assert!(published.elapsed() >= Duration::from_secs(4), "a message went before its time");
        let state = js.ok("STREAM.INFO.S", json!({"subjects_filter": ">"})).await["state"].clone();
        assert_eq!(state["subjects"], json!({"s.down": 1, "s.running": 1, "s.kept": 1}), "{state}");
    }
}

/// Asks a consumer for everything that it has and acknowledges it, in an order that is not that of the messages.
async fn work_off(js: &mut JetStream, stream: &str, consumer: &str, keep: usize) {
    let mut messages = js.fetch(stream, consumer, 1000).await;
    let kept = messages.len().min(keep);
    let half = messages.len() / 2;
    messages.rotate_left(half);
    for message in messages.iter().skip(kept) {
        js.ack(message).await;
    }
}

/// Filters change, servers restart, and acknowledgements come in any order: a restart shows the same
/// messages, and none is left when nobody needs one.
#[tokio::test]
async fn nothing_is_left_behind_when_everything_was_acknowledged() {
    let mut server = Builder::new(&target()).config(CONFIG).start().await;
    let mut js = JetStream::connect(&server).await;
    for (name, retention) in [("I", "interest"), ("W", "workqueue")] {
        js.stream(json!({"name": name, "subjects": [format!("{name}.*")], "retention": retention})).await;
    }
    let consumer = |name: &str, filter: String, ack: &str| {
        json!({"durable_name": name, "ack_policy": ack, "filter_subject": filter,
            "ack_wait": 1_000_000_000_u64})
    };
    for round in 0..ROUNDS {
        let [one, other] = if round % 2 == 0 { ["a", "b"] } else { ["b", "a"] };
        for (stream, policy) in [("I", "all"), ("W", "explicit")] {
            // Of a queue two filters never overlap, so one goes before the other takes its subject.
            js.consumer(stream, consumer("c", format!("{stream}.c"), "explicit")).await;
            js.consumer(stream, consumer("d", format!("{stream}.{other}"), policy)).await;
            js.consumer(stream, consumer("c", format!("{stream}.{one}"), "explicit")).await;
            for number in 0..30 {
                js.publish(&format!("{stream}.{}", ["a", "b", "c"][number % 3]), "x").await;
            }
            work_off(&mut js, stream, "c", 3).await;
            work_off(&mut js, stream, "d", 2).await;
        }
        let state = async |js: &mut JetStream, stream: &str| {
            let state = js.ok(&format!("STREAM.INFO.{stream}"), json!({"subjects_filter": ">"})).await;
            let state = &state["state"];
            json!([state["messages"], state["first_seq"], state["last_seq"], state["subjects"]])
        };
        let before = [state(&mut js, "I").await, state(&mut js, "W").await];
        if target().is_myelin() && round % 3 == 0 {
            server.kill().await;
        } else {
            server.stop().await;
        }
        server.restart().await;
        js = JetStream::connect(&server).await;
        assert_eq!([state(&mut js, "I").await, state(&mut js, "W").await], before, "round {round}");
    }
    // What was delivered and not acknowledged comes again.
    for name in ["c", "d"] {
        eventually_ok("everything to be acknowledged", async || {
            work_off(&mut js, "I", name, 0).await;
            let info = js.ok(&format!("CONSUMER.INFO.I.{name}"), Value::Null).await;
            let is_done = info["num_pending"] == 0 && info["num_ack_pending"] == 0;
            if is_done { Ok(()) } else { Err(info) }
        })
        .await;
        js.ok(&format!("CONSUMER.DELETE.W.{name}"), Value::Null).await;
    }
    js.until("STREAM.INFO.I", "no message", |info| info["state"]["messages"] == 0).await;
    js.consumer("W", json!({"durable_name": "e", "ack_policy": "explicit"})).await;
    work_off(&mut js, "W", "e", 0).await;
    js.until("STREAM.INFO.W", "no message", |info| info["state"]["messages"] == 0).await;
}

/// During recovery, the health check reports its progress, and stopping the server loses nothing.
#[tokio::test]
async fn a_stream_that_is_slow_to_open_is_reported_while_the_others_serve() {
    if !target().is_myelin() {
        // The files of the reference are others.
        return;
    }
    let config = "server_name: js\njetstream { store_dir: \"%DIR%/js\", cipher: aes, key: \"k\" }\n";
    let mut server = Builder::new(&target()).config(config).monitoring().start().await;
    let mut js = JetStream::connect(&server).await;
    for name in ["A", "B"] {
        js.stream(json!({"name": name, "subjects": [name]})).await;
        js.publish(name, "x").await;
    }
    server.stop().await;
    // Whoever opens a pipe for reading waits until somebody writes: a disk could not be slower.
    let mut blocks = files(&server.dir().join("js/jetstream/streams"));
    blocks.retain(|path| path.extension().is_some_and(|ends| ends == "blk"));
    assert_eq!(blocks.len(), 2, "{blocks:?}");
    blocks.sort();
    let aside = server.dir().join("aside");
    fs::rename(&blocks[0], &aside).unwrap();
    assert!(Command::new("mkfifo").arg(&blocks[0]).status().unwrap().success());
    server.begin_restart();
    server.await_log("Starting http monitor").await;
    server.await_log("JetStream is still recovering: 1 of 2 streams; waiting for '$G > A'").await;
    server.await_log("Server is ready").await;
    assert_eq!(JetStream::connect(&server).await.publish("B", "x").await, 2);
    let health = server.get("/healthz").await;
    assert_eq!(health.status, 503, "{health:?}");
    assert_eq!(health.json()["error"], "JetStream is still recovering: 1 of 2 streams");
    for (query, status) in
        [("account=$G&stream=A", 503), ("account=$G&stream=B", 200), ("js-server-only=true", 200)]
    {
        assert_eq!(server.get(&format!("/healthz?{query}")).await.status, status, "{query}");
    }
    server.kill().await;
    fs::rename(&aside, &blocks[0]).unwrap();
    server.restart().await;
    assert_eq!(server.get("/healthz").await.status, 200);
    js = JetStream::connect(&server).await;
    assert_eq!((js.publish("A", "x").await, js.publish("B", "x").await), (2, 3));
}

/// A publisher that missed its acknowledgement sends again, and the job was done meanwhile.
#[tokio::test]
async fn the_id_of_a_message_that_is_gone_is_known_after_a_restart() {
    let mut server = Builder::new(&target()).config(CONFIG).start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "Q", "subjects": ["q"], "retention": "workqueue"})).await;
    js.consumer("Q", json!({"durable_name": "c", "ack_policy": "explicit"})).await;
    js.publish_with("q", &[("Nats-Msg-Id", "job")], "x").await;
    let job = js.fetch_wait("Q", "c", 1).await.remove(0);
    js.ack(&job).await;
    js.until("STREAM.INFO.Q", "the job is gone", |info| info["state"]["messages"] == 0).await;
    server.stop().await;
    server.restart().await;
    let again = JetStream::connect(&server).await.publish_with("q", &[("Nats-Msg-Id", "job")], "x").await;
    if target().is_myelin() {
        assert_eq!(again, json!({"stream": "Q", "seq": 1, "duplicate": true}));
    } else {
        assert_eq!(again, json!({"stream": "Q", "seq": 2}));
    }
}
