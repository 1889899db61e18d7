//! Three servers on links that are offered twice their capacity, and an empty server that catches up over them.
//!
//! The tests print their figures before they judge them, so that they also measure nats-server or another build:
//! set `MYELIN_TEST_TARGET=reference` and name the program in `MYELIN_REFERENCE`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, CONFIG, JetStreamCluster};
use testkit::shaped_links::{ShapedLinks, enter_namespace};
use testkit::{Builder, Client, Server};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{interval, timeout};

use crate::target;

/// Stream `number` is led by server `number % 3`, which leaves the servers no reason to move leaders.
const STREAMS: usize = 50;
const PAYLOAD_BYTES: u64 = 16 * 1024;
/// The load runs for both times, and is measured during the second.
const WARM_UP: Duration = Duration::from_secs(3);
const MEASURED: Duration = Duration::from_secs(15);
/// Bound for emptying the queues, and for the catch-up.
const SETTLED_WITHIN: Duration = Duration::from_secs(150);
const USEFUL_MIN: f64 = 0.8;

#[tokio::test]
#[ignore = "long"]
async fn long_links_of_20_megabits_stay_useful_under_overload() {
    overload_and_catch_up(20).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_links_of_200_megabits_stay_useful_under_overload() {
    overload_and_catch_up(200).await;
}

async fn overload_and_catch_up(megabits: u64) {
    // One at a time, because the faster links need most of a small machine.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = TURN.lock().await;
    if !enter_namespace() {
        return;
    }
    let (links, bytes_per_second) = (ShapedLinks::new(3, megabits), megabits * 1_000_000 / 8);
    let mut cluster = start(&links, bytes_per_second).await;
    let mut elections = Elections::watch(&cluster).await;
    let (offered, useful) = overload(&cluster, bytes_per_second).await;
    let drained = time_until_equal(&cluster).await;
    let elections = elections.count().await;
    eprintln!(
        "{megabits} Mbit/s: {elections} elections; the leader took in {:.0} % of the link's rate, and the slower \
         follower stored {:.0} %; replicas equal {} after the load",
        100.0 * offered,
        100.0 * useful,
        describe(drained)
    );

    cluster[2].kill().await;
    std::fs::remove_dir_all(cluster.store_dir(2)).unwrap();
    let before = links.received_bytes(2);
    cluster[2].restart().await;
    let caught_up = time_until_equal(&cluster).await;
    let (copied, carried) = (stored_bytes(&cluster[2]).await, links.received_bytes(2) - before);
    let efficiency = copied as f64 / carried as f64;
    eprintln!(
        "{megabits} Mbit/s: an empty server copied {} of {} MiB in {STREAMS} streams, done {}; {:.0} % of the {} MiB \
         on its links were useful",
        copied >> 20,
        stored_bytes(&cluster[0]).await >> 20,
        describe(caught_up),
        100.0 * efficiency,
        carried >> 20
    );
    assert!(useful < 1.5 && efficiency < 1.5, "the messages were compressed or took another path");
    assert_eq!(elections, 0, "elections without a fault");
    assert!(useful >= USEFUL_MIN && drained.is_some(), "the overloaded links were not useful");
    assert!(efficiency >= USEFUL_MIN && caught_up.is_some(), "the empty server did not catch up efficiently");
}

fn describe(time: Option<Duration>) -> String {
    time.map_or_else(|| format!("not within {SETTLED_WITHIN:?}"), |time| format!("within {time:.1?}"))
}

/// 32 MiB of random text, because nats-server compresses what it replicates.
fn payloads() -> Vec<String> {
    let mut random = routing::random::Random::new(1);
    let mut word = move || format!("{:016x}", random.next_u64());
    (0..2048).map(|_| (0..PAYLOAD_BYTES / 16).map(|_| word()).collect()).collect()
}

/// A cluster whose streams each hold what a link carries in a quarter of a second.
async fn start(links: &ShapedLinks, bytes_per_second: u64) -> JetStreamCluster {
    let mut servers = Vec::new();
    for at in 0..3 {
        let builder = Builder::new(&target()).monitoring();
        servers.push(links.place(at, builder, &format!("{CONFIG}{ACCOUNTS}")).start().await);
    }
    let cluster = JetStreamCluster::of(servers).await;
    let payloads = payloads();
    let mut payloads = payloads.iter().cycle();
    for number in 0..STREAMS {
        let name = format!("S{number}");
        cluster.api(0, &format!("STREAM.CREATE.{name}"), &json!({"name": name, "num_replicas": 3})).await;
        cluster.await_replicas(0, &name).await;
        cluster.move_leader(&name, number % 3).await;
        let mut client = JetStream::connect(&cluster[number % 3]).await;
        // Several messages per round trip, but far fewer than would fill a link's queue.
        for count in (0..bytes_per_second / 4 / PAYLOAD_BYTES).rev() {
            let payload = payloads.next().unwrap();
            if count % 8 == 0 {
                client.publish(&name, payload).await;
            } else {
                client.client.publish(&name, payload).await;
            }
        }
    }
    for number in 0..STREAMS {
        cluster.move_leader(&format!("S{number}"), number % 3).await;
    }
    assert!(time_until_equal(&cluster).await.is_some(), "the replicas are equal before the load");
    cluster
}

/// Publishes to the streams of server 0 at twice the rate of its links. Returns the rate at which it read the
/// messages and the rate at which the slower follower stored them, as fractions of a link's.
async fn overload(cluster: &JetStreamCluster, bytes_per_second: u64) -> (f64, f64) {
    let load = tokio::spawn(publish(cluster[0].client_addr(), payloads(), 2 * bytes_per_second));
    let mut clock = tokio::time::interval_at((Instant::now() + WARM_UP).into(), MEASURED);
    let mut samples = Vec::new();
    for _ in 0..2 {
        clock.tick().await;
        let connz = cluster[0].get_json("/connz").await;
        let read =
            connz["connections"].as_array().unwrap().iter().filter_map(|own| own["in_bytes"].as_u64()).sum();
        samples
            .push((Instant::now(), [read, stored_bytes(&cluster[1]).await, stored_bytes(&cluster[2]).await]));
    }
    load.abort();
    assert!(load.await.is_err_and(|error| error.is_cancelled()), "the publisher was disconnected");
    let capacity = (samples[1].0 - samples[0].0).as_secs_f64() * bytes_per_second as f64;
    let share = |index: usize| samples[1].1[index].saturating_sub(samples[0].1[index]) as f64 / capacity;
    (share(0), share(1).min(share(2)))
}

/// Publishes at a fixed rate without waiting for acks. It falls behind only if the server stops reading.
async fn publish(
    server: std::net::SocketAddr,
    payloads: Vec<String>,
    bytes_per_second: u64,
) -> std::io::Result<()> {
    let (mut acks, mut socket) = TcpStream::connect(server).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut acks, &mut tokio::io::sink()).await });
    socket.write_all(b"CONNECT {\"verbose\":false}\r\nSUB acks 1\r\n").await?;
    let message = |(number, payload)| format!("PUB S{number} acks {PAYLOAD_BYTES}\r\n{payload}\r\n");
    let messages = Vec::from_iter((0..STREAMS).step_by(3).cycle().zip(payloads).map(message));
    let mut pace = interval(Duration::from_secs_f64(PAYLOAD_BYTES as f64 / bytes_per_second as f64));
    for message in messages.iter().cycle() {
        pace.tick().await;
        socket.write_all(message.as_bytes()).await?;
    }
    Ok(())
}

/// The payload bytes in a server's own replicas.
async fn stored_bytes(server: &Server) -> u64 {
    let jsz = server.get_json("/jsz?streams=true").await;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let streams =
        list(&jsz["account_details"]).into_iter().flat_map(|account| list(&account["stream_detail"]));
    streams.filter_map(|stream| stream["state"]["messages"].as_u64()).sum::<u64>() * PAYLOAD_BYTES
}

/// The time until all servers hold the same amount and have stopped growing.
async fn time_until_equal(cluster: &JetStreamCluster) -> Option<Duration> {
    let (started, mut polls, mut earlier) = (Instant::now(), interval(Duration::from_millis(500)), None);
    polls.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let settled = async {
        loop {
            polls.tick().await;
            let mut amounts = BTreeSet::new();
            for server in cluster.servers() {
                amounts.insert(stored_bytes(server).await);
            }
            match earlier {
                Some((time, ref same)) if amounts.len() == 1 && *same == amounts => return time,
                _ => earlier = Some((started.elapsed(), amounts)),
            }
        }
    };
    timeout(SETTLED_WITHIN, settled).await.ok()
}

/// Receives the advisories of new stream leaders and meta leaders on every server.
struct Elections(Vec<Client>);

impl Elections {
    async fn watch(cluster: &JetStreamCluster) -> Self {
        let mut clients = Vec::new();
        for server in cluster.servers() {
            for (mut client, subject) in [
                (Client::ready(server).await, "$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.>"),
                (Client::user(server, "sys", "sys").await, "$JS.EVENT.ADVISORY.DOMAIN.LEADER_ELECTED"),
            ] {
                client.subscribe(subject, "1").await;
                client.flush().await;
                clients.push(client);
            }
        }
        Self(clients)
    }

    async fn count(&mut self) -> usize {
        let mut advisories = BTreeSet::new();
        for client in &mut self.0 {
            let frames = client.drain().await.into_iter().filter(|frame| frame.verb().ends_with("MSG"));
            advisories.extend(frames.map(|frame| frame.message().payload));
        }
        advisories.len()
    }
}
