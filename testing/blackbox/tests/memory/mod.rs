//! The memory budget that all purposes and accounts share.

#[path = "../../../bench/src/cgroup.rs"]
mod cgroup;
mod loads;
mod overload;
mod shapes;
mod soak;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{JetStreamCluster, recovers};
use testkit::{Builder, Server, Target, eventually_ok};

use crate::jetstream::resources::flood;
use crate::jetstream::snapshot;
use crate::mqtt::client::{Connect, QOS_1, RETAIN};

const MIB: u64 = 1 << 20;
const ACCOUNTS: &str = "accounts {
    A { jetstream: enabled, users: [{user: a, password: a}] }
    B { jetstream: enabled, users: [{user: b, password: b}] }
    C { jetstream: enabled, users: [{user: c, password: c}] }
    MODEST { jetstream: enabled, users: [{user: modest, password: modest}] }
    $SYS { users: [{user: sys, password: sys}] }
}";

async fn start(limit: &str, options: &str) -> Server {
    let config = format!("jetstream {{ store_dir: \"%DIR%/js\"\n{options} }}\n{ACCOUNTS}");
    Builder::new(&Target::myelin()).config(config).env("GOMEMLIMIT", limit).monitoring().start().await
}

/// A client with the file stream `S`.
async fn tenant(server: &Server, user: &str) -> JetStream {
    let mut js = JetStream::user(server, user, user).await;
    js.stream(json!({"name": "S", "subjects": ["s.>"], "duplicate_window": 3_600_000_000_000_u64})).await;
    js
}

/// The value of the first series whose line starts with `name` and has all these labels.
pub(crate) async fn metric(server: &Server, name: &str, labels: &[&str]) -> u64 {
    let page = server.get("/metrics").await.body;
    let is_wanted = |line: &&str| line.starts_with(name) && labels.iter().all(|label| line.contains(label));
    let line = page.lines().find(is_wanted).unwrap_or_else(|| panic!("no {name} {labels:?} in {page}"));
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

async fn memory(server: &Server, purpose: &str, account: &str) -> u64 {
    metric(server, "myelin_memory_bytes", &[&format!("\"{purpose}\""), &format!("\"{account}\"")]).await
}

/// A subject of 3,000 bytes that shares no long prefix with others.
fn long_subject(number: u64) -> (String, String, String) {
    (format!("s.{number}.{}", "x".repeat(3000)), String::new(), String::new())
}

/// Publishes a multiple of 100 messages with ids, and returns how many were stored.
async fn store_ids(js: &mut JetStream, count: usize) -> usize {
    let (inbox, mut stored) = (js.new_inbox(), 0);
    for first in (0..count).step_by(100) {
        for id in first..first + 100 {
            js.send("s.a", &inbox, &format!("NATS/1.0\r\nNats-Msg-Id: {id}\r\n\r\n"), "").await;
        }
        let acks = js.client.take(100).await;
        stored += acks.iter().filter(|ack| !ack.message().payload.contains("error")).count();
    }
    stored
}

#[tokio::test]
async fn accounts_that_have_filled_the_memory_with_ids_do_not_stop_a_modest_one() {
    // The budget has room for about 45,000 ids.
    let server = start("2MiB", "max_memory_store: 0, max_buffered_size: 8MB").await;
    let mut stored = Vec::new();
    for (user, count) in [("a", 24_000), ("b", 5000), ("c", 1000), ("modest", 300)] {
        stored.push(store_ids(&mut tenant(&server, user).await, count).await);
    }
    let expected = [21_000..23_000, 3000..4200, 500..700, 300..301];
    assert!(stored.iter().zip(expected).all(|(ids, range)| range.contains(ids)), "{stored:?}");
    assert!(memory(&server, "message_ids", "A").await <= stored[0] as u64 * 46);
    let page = server.get("/metrics").await.body;
    let headroom = |account| {
        let series = format!(r#"account="{account}",limit="message_ids",stream_name="S"}} "#);
        page.split_once(&series).and_then(|(_, rest)| rest.lines().next()?.parse::<f64>().ok()).expect(&page)
    };
    assert!(headroom("A") == 0.0 && headroom("MODEST") > 0.2, "{page}");
}

#[tokio::test]
async fn full_indexes_shrink_the_buffers_and_are_listed_in_short_pages() {
    let server = start("64MiB", "").await;
    let mut js = tenant(&server, "a").await;
    assert!(flood(&mut js, long_subject).await.contains("used up the server's memory"));
    let indexes = memory(&server, "indexes", "A").await;
    assert!((10 * MIB..30 * MIB).contains(&indexes), "{indexes}");
    eventually_ok("the buffers shrink", async || {
        let limit = metric(&server, "myelin_client_buffer_limit_bytes", &[]).await;
        if limit < 16 * MIB { Ok(()) } else { Err(limit) }
    })
    .await;

    let (mut listed, mut pages) = (std::collections::BTreeSet::new(), 0);
    let total = js.ok("STREAM.INFO.S", Value::Null).await["state"]["num_subjects"].clone();
    while total != listed.len() {
        let page = js.ok("STREAM.INFO.S", json!({"subjects_filter": ">", "offset": listed.len()})).await;
        let (subjects, before) = (page["state"]["subjects"].as_object().unwrap(), listed.len());
        listed.extend(subjects.keys().cloned());
        assert!(!subjects.is_empty() && listed.len() == before + subjects.len());
        assert!(page["total"] == total && (page["limit"] == subjects.len() || total == listed.len()));
        pages += 1;
    }
    assert!(pages > 2, "{pages} pages");

    let mut modest = tenant(&server, "modest").await;
    for number in 0..300 {
        modest.publish(&format!("s.{number}"), "x").await;
    }
    js.ok("STREAM.PURGE.S", Value::Null).await;
    assert_eq!(memory(&server, "indexes", "A").await, 0);
}

#[tokio::test]
async fn memory_that_is_not_charged_stops_a_large_account() {
    let server = start("64MiB", "").await;
    let (mut large, mut modest) = (tenant(&server, "a").await, tenant(&server, "modest").await);
    for (subject, ..) in (0..400).map(long_subject) {
        large.publish(&subject, "").await;
    }
    let mut subscriber = testkit::Client::user(&server, "b", "b").await;
    for sid in 0..8000 {
        subscriber.op(&format!("SUB {} {sid}", long_subject(sid).0)).await;
    }
    subscriber.flush().await;
    let mut numbers = 400..;
    eventually_ok("a new subject is refused", async || {
        let ack = large.publish_with(&format!("s.{}", numbers.next().unwrap()), &[], "").await;
        if ack["error"]["err_code"] == 10023 { Ok(()) } else { Err(memory(&server, "other", "").await) }
    })
    .await;
    server.reload_as_is().await.unwrap();
    assert!(metric(&server, "myelin_client_buffer_limit_bytes", &[]).await < 16 * MIB);
    for number in 0..300 {
        modest.publish(&format!("s.{number}"), "x").await;
    }
}

#[tokio::test]
async fn the_indexes_of_many_modest_accounts_leave_room_for_other_memory() {
    let users = Vec::from_iter((0..60).map(|number| format!("u{number}")));
    let account =
        |user| format!("{user} {{ jetstream: enabled, users: [{{user: {user}, password: {user}}}] }}\n");
    let config = format!(
        "jetstream {{ store_dir: \"%DIR%/js\" }}\naccounts {{\n{}}}",
        String::from_iter(users.iter().map(account))
    );
    let server =
        Builder::new(&Target::myelin()).config(config).env("GOMEMLIMIT", "64MiB").monitoring().start().await;
    let mut indexes = 0;
    for user in &users {
        let subject = |number| (format!("s.{number}.{}", "x".repeat(800)), String::new(), String::new());
        flood(&mut tenant(&server, user).await, subject).await;
        indexes += memory(&server, "indexes", user).await;
    }
    // The rest of the process takes more than 10 MiB.
    assert!(indexes < 54 * MIB, "{indexes}");
}

#[tokio::test]
async fn followers_are_charged_for_the_pending_acks_that_they_would_take_over() {
    let mut cluster = JetStreamCluster::start(&Target::myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "subjects": ["s.a"], "num_replicas": 3})).await;
    let follower = (cluster.stream_leader(0, "S").await + 1) % 3;
    let mut js = JetStream::connect(&cluster[0]).await;
    assert_eq!(store_ids(&mut js, 500).await, 500);
    js.consumer("S", json!({"durable_name": "c", "ack_policy": "all", "ack_wait": 3_600_000_000_000_u64}))
        .await;
    let batch = js.fetch_wait("S", "c", 500).await;
    let await_charge = async |cluster: &JetStreamCluster, bytes| {
        recovers("the follower's charge", async || {
            let charged = memory(&cluster[follower], "consumers_and_batches", "$G").await;
            if charged == bytes { Ok(()) } else { Err(charged.to_string()) }
        })
        .await;
    };
    await_charge(&cluster, 500 * 96).await;
    cluster[follower].stop().await;
    cluster[follower].restart().await;
    cluster.await_healthy().await;
    await_charge(&cluster, 500 * 96).await;
    JetStream::connect(&cluster[cluster.stream_leader(0, "S").await]).await.ack(&batch[499]).await;
    await_charge(&cluster, 0).await;
}

#[tokio::test]
async fn a_full_stream_is_restored_on_a_server_of_the_same_size_and_refused_on_a_smaller_one() {
    let full = start("4MiB", "max_buffered_size: 8MB").await;
    let mut js = tenant(&full, "a").await;
    flood(&mut js, long_subject).await;
    let copy = snapshot::take(&mut js, "S", json!({})).await;
    for (limit, fits) in [("4MiB", true), ("1MiB", false)] {
        let server = start(limit, "").await;
        // Another account has some of the memory.
        assert_eq!(store_ids(&mut tenant(&server, "b").await, 500).await, 500);
        let answer = snapshot::put(&mut JetStream::user(&server, "a", "a").await, "S", &copy, 1 << 16).await;
        assert_eq!(answer["error"].is_null(), fits, "{answer}");
        assert!(fits || answer.to_string().contains("used up the server's memory"), "{answer}");
    }
}

#[tokio::test]
async fn a_memory_stream_reaches_its_reserved_size_and_replaces_old_messages() {
    let server = start("2MiB", "max_memory_store: 1572864").await;
    let mut js = JetStream::user(&server, "a", "a").await;
    js.stream(json!({"name": "S", "storage": "memory", "max_bytes": 1_500_000})).await;
    // With their indexes, these messages take more than seven eighths of the budget.
    let inbox = js.new_inbox();
    for _ in 0..60 {
        for _ in 0..100 {
            js.send("S", &inbox, "", &"x".repeat(250)).await;
        }
        assert!(js.client.take(100).await.iter().all(|ack| !ack.message().payload.contains("error")));
    }
    assert!(memory(&server, "memory_streams", "A").await > 2 * MIB / 16 * 15 / 8 * 7);
    assert!(js.ok("STREAM.INFO.S", Value::Null).await["state"]["first_seq"].as_u64() > Some(1));
}

#[tokio::test]
async fn accounts_that_fill_the_api_queue_do_not_cost_a_modest_one_its_requests() {
    // Unanswered requests may take 2 MiB, which is about 2,000 small ones.
    let server = start("16MiB", "").await;
    let purge = json!({"filter": format!("s.{}", "x".repeat(10_000))});
    let (mut modest, mut floods) = (tenant(&server, "modest").await, tokio::task::JoinSet::new());
    for user in ["a", "b", "c"] {
        let mut client = testkit::Client::user(&server, user, user).await;
        floods.spawn(async move {
            for _ in 0..40 {
                client.send("PUB $JS.API.INFO unread 0\r\n\r\n".repeat(1000)).await;
                client.flush().await;
            }
        });
    }
    while !floods.is_empty() {
        modest.ok("STREAM.PURGE.S", purge.clone()).await;
        floods.try_join_next().transpose().unwrap();
    }
    assert!(metric(&server, "myelin_jetstream_api_dropped_total", &[]).await > 0);
}

#[tokio::test]
async fn gets_that_wait_in_many_streams_share_one_limit() {
    // The queues may take 2 MiB. Each get takes 3 KB there, and a turn answers three.
    let server = start("16MiB", "max_buffered_size: 64MB").await;
    let mut js = JetStream::user(&server, "a", "a").await;
    let (streams, long) = (["S1", "S2", "S3", "S4"], "r".repeat(3000));
    for name in streams {
        js.stream(json!({"name": name, "allow_direct": true})).await;
        js.publish(name, &"x".repeat(400_000)).await;
    }
    let gets = streams.map(|name| format!("PUB $JS.API.DIRECT.GET.{name}.{name} {long} 0\r\n\r\n")).concat();
    let probe = json!({"last_by_subj": long.repeat(100)}).to_string();
    recovers("a get is refused", async || {
        js.client.send(gets.repeat(300)).await;
        let answer = js.request("$JS.API.DIRECT.GET.S1", "", &probe).await;
        if answer.headers.contains(" 429 ") { Ok(()) } else { Err(answer.headers) }
    })
    .await;
    assert!(memory(&server, "stream_queues", "A").await < 2 * MIB);
    js.ok("STREAM.PURGE.S1", Value::Null).await;
}

#[tokio::test]
async fn a_restore_that_fills_the_queues_is_told_to_wait_for_each_answer() {
    let server = start("16MiB", "").await;
    let mut js = tenant(&server, "a").await;
    let mut noise = StdRng::seed_from_u64(1);
    js.publish("s.a", &String::from_iter((0..8000).map(|_| noise.random::<u64>().to_string()))).await;
    let copy = snapshot::take(&mut js, "S", json!({})).await;
    js.ok("STREAM.DELETE.S", Value::Null).await;
    let (subject, inbox) = (snapshot::offer(&mut js, "S", &copy).await, js.new_inbox());
    let (mut hasty, line) =
        (testkit::Client::user(&server, "a", "a").await, format!("PUB {subject} {inbox} 1\r\n"));
    let chunks = copy.archive[..30_000].iter().flat_map(|byte| [line.as_bytes(), &[*byte], b"\r\n"].concat());
    hasty.send(Vec::from_iter(chunks)).await;
    while !js.client.message().await.payload.contains("wait for the answer to each") {}
    let answer = snapshot::put(&mut JetStream::user(&server, "a", "a").await, "S", &copy, 1 << 20).await;
    assert_eq!(answer["state"]["messages"], 1, "{answer}");
}

#[tokio::test]
async fn streams_do_not_keep_the_message_that_they_read_last() {
    let server = start("64MiB", "").await;
    let mut js = JetStream::user(&server, "a", "a").await;
    for name in (0..80).map(|number| format!("S{number}")) {
        js.stream(json!({"name": name, "allow_direct": true})).await;
        js.publish(&name, &"x".repeat(900_000)).await;
        assert_eq!(
            js.request(&format!("$JS.API.DIRECT.GET.{name}.{name}"), "", "").await.payload.len(),
            900_000
        );
    }
    eventually_ok("the memory is free", async || {
        let bytes = memory(&server, "other", "").await;
        if bytes < 64 * MIB { Ok(()) } else { Err(bytes) }
    })
    .await;
}

#[tokio::test]
async fn no_more_restores_run_than_the_memory_has_room_for() {
    let server = start("16MiB", "").await;
    for (user, expected) in [("a", 3), ("modest", 1)] {
        let mut js = JetStream::user(&server, user, user).await;
        let inbox = js.new_inbox();
        for name in (0..5).map(|number| format!("S{number}")) {
            let request = json!({"config": {"name": name}, "state": {}}).to_string();
            js.send(&format!("$JS.API.STREAM.RESTORE.{name}"), &inbox, "", &request).await;
        }
        let answers = js.client.take(5).await;
        let refused =
            answers.iter().filter(|answer| answer.message().payload.contains("too many concurrent"));
        assert_eq!(5 - refused.count(), expected, "{user}");
    }
}

#[tokio::test]
async fn subscriptions_streams_and_consumers_are_refused_when_they_have_filled_the_memory() {
    let server = start("64MiB", "").await;
    let (mut js, mut hoarder) = (tenant(&server, "a").await, testkit::Client::user(&server, "a", "a").await);
    let subscribe = |number| format!("SUB {} {number}\r\n", long_subject(number).0);
    let mut numbers = 0..;
    while hoarder.drain().await.is_empty() {
        assert!(numbers.start < 100_000, "no subscription was refused");
        hoarder.send(String::from_iter(numbers.by_ref().take(100).map(subscribe))).await;
    }
    server.await_log("Subscription refused: the server is nearly out of memory").await;
    let large = json!({"a": "x".repeat(100_000)});
    for is_stream in [true, false] {
        let mut names = (0..).map(|number| format!("N{number}"));
        recovers("a large configuration is refused", async || {
            let name = names.next().unwrap();
            let config = json!({"name": name, "metadata": large});
            let answer = match is_stream {
                true => js.api(&format!("STREAM.CREATE.{name}"), &config).await,
                false => {
                    js.api(
                        &format!("CONSUMER.CREATE.S.{name}"),
                        &json!({"stream_name": "S", "config": config}),
                    )
                    .await
                }
            };
            if answer["error"]["err_code"] == 10023 { Ok(()) } else { Err(answer["error"].to_string()) }
        })
        .await;
    }
    js.ok("STREAM.UPDATE.S", json!({"name": "S", "subjects": ["s.>"], "max_msgs": 1})).await;
    let mut modest = tenant(&server, "modest").await;
    modest.consumer("S", json!({"durable_name": "c"})).await;
    modest.publish("s.a", "").await;
}

#[tokio::test]
async fn mqtt_filters_are_refused_when_they_have_filled_the_memory() {
    let server = Builder::new(&Target::myelin())
        .config(crate::mqtt::config("", ""))
        .env("GOMEMLIMIT", "64MiB")
        .start()
        .await;
    let mut hoarder = Connect::clean("hoarder").to(&server).await;
    let mut numbers = 0..;
    loop {
        assert!(numbers.start < 50_000, "no filter was refused");
        let topics = Vec::from_iter(numbers.by_ref().take(100).map(|number| format!("{number:02000}")));
        if hoarder
            .subscribe_all(&Vec::from_iter(topics.iter().map(|topic| (&**topic, 0))))
            .await
            .contains(&0x80)
        {
            break;
        }
    }
    server.await_log("the server is nearly out of memory").await;
}

#[tokio::test]
async fn a_burst_of_large_mqtt_messages_stays_within_the_memory() {
    for flags in [QOS_1, QOS_1 | RETAIN] {
        let growth = growth_by_mqtt_burst(flags).await;
        assert!(growth < 128 * MIB, "{growth} bytes with the flags {flags}");
    }
}

async fn growth_by_mqtt_burst(flags: u8) -> u64 {
    let server = Builder::new(&Target::myelin())
        .config(crate::mqtt::config("", ""))
        .env("GOMEMLIMIT", "128MiB")
        .start()
        .await;
    let mut devices = Vec::new();
    for topic in (0..140).map(|number| format!("device{number}")) {
        devices.push((Connect::clean(&topic).to(&server).await, topic));
    }
    let before = server.memory_peak();
    let mut uploads = tokio::task::JoinSet::new();
    for (mut device, topic) in devices {
        uploads.spawn(async move {
            device.publish(flags, &topic, vec![0; 1_000_000]).await;
            device
        });
    }
    uploads.join_all().await;
    server.memory_peak() - before
}
