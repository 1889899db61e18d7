//! Three servers grow to five under a publisher, and even out. nats-server has no rebalancing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::jetstream::headers;
use testkit::jetstream_cluster::{ACCOUNTS, JetStreamCluster, recovers};
use testkit::{Builder, Server, Target, Wire};
use tokio::sync::watch;

const SERVERS: usize = 5;
/// The publisher's pace, which leaves the processor to the servers.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(20);

/// The configuration of the server that follows `earlier`, with routes to those.
fn config(earlier: &[Server], is_paused: bool) -> String {
    let routes =
        Vec::from_iter(earlier.iter().map(|server| format!("nats-route://{}", server.cluster_addr())));
    format!(
        "server_name: n{}\n{ACCOUNTS}\
         cluster {{ name: c1, listen: \"127.0.0.1:%CLUSTER_PORT%\", routes: {routes:?} }}\n\
         jetstream {{ store_dir: \"%DIR%/js\", max_file_store: 256MB\n\
         rebalance {{ paused: {is_paused}, interval: \"100ms\" }} }}\n",
        earlier.len()
    )
}

async fn start_after(earlier: &[Server]) -> Server {
    let target = Target::myelin();
    Builder::new(&target).config(config(earlier, true)).monitoring().start().await
}

/// Publishes with a message id until the message is acknowledged. Returns its sequence.
async fn publish(wire: &mut Option<Wire>, address: SocketAddr, stream: usize, id: &str, body: &str) -> u64 {
    recovers("a publish is acknowledged", async || {
        let mut open = match wire.take() {
            Some(open) => open,
            None => Wire::login(address, None).await.map_err(|error| error.to_string())?,
        };
        let ack = open.request(&format!("S{stream}"), &headers(&[("Nats-Msg-Id", id)]), body).await;
        let ack = ack.map_err(|error| error.to_string())?;
        *wire = Some(open);
        ack["seq"].as_u64().filter(|sequence| *sequence > 0).ok_or_else(|| ack.to_string())
    })
    .await
}

/// Publishes to all streams in turn until `stop` changes. Returns the last sequence of each.
async fn keep_publishing(address: SocketAddr, mut last: Vec<u64>, stop: watch::Receiver<bool>) -> Vec<u64> {
    let (mut wire, mut pace) = (None, tokio::time::interval(PUBLISH_INTERVAL));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !*stop.borrow() {
        for (stream, last) in last.iter_mut().enumerate() {
            pace.tick().await;
            *last += 1;
            let id = last.to_string();
            assert_eq!(publish(&mut wire, address, stream, &id, &id).await, *last, "stream S{stream}");
        }
    }
    last
}

async fn progress(server: &Server) -> Value {
    server.get_json("/jsz").await["meta_cluster"]["rebalance"].take()
}

/// Waits for as long as moves keep completing.
async fn await_balance(server: &Server) {
    let mut last = Value::Null;
    while last["state"] != "balanced" {
        last = recovers("rebalancing advances", async || {
            let now = progress(server).await;
            let has_advanced =
                now["state"] == "balanced" || now["completed_moves"] != last["completed_moves"];
            if has_advanced { Ok(now) } else { Err(now.to_string()) }
        })
        .await;
    }
}

async fn metric(server: &Server, name: &str) -> f64 {
    let (page, name) = (server.get("/metrics").await.body, format!("myelin_jetstream_{name}"));
    page.lines().find(|line| line.starts_with(&name)).unwrap().rsplit(' ').next().unwrap().parse().unwrap()
}

/// Requires that each server is within 10 % of the mean in replicas, bytes and leaders.
async fn await_even(cluster: &JetStreamCluster) {
    recovers("the servers are even", async || {
        let mut loads = BTreeMap::<_, Vec<f64>>::new();
        for server in cluster.servers() {
            let page = server.get_json("/jsz?raft=true").await;
            for key in ["streams", "bytes", "streams_leader"] {
                loads.entry(key).or_default().push(page[key].as_f64().unwrap_or(0.0));
            }
        }
        let is_even = |values: &Vec<f64>| {
            let mean = values.iter().sum::<f64>() / SERVERS as f64;
            values.iter().all(|value| (value - mean).abs() <= mean / 10.0)
        };
        loads.values().all(is_even).then_some(()).ok_or_else(|| format!("{loads:?}"))
    })
    .await;
}

/// `chunks` gives the number of 64 KiB messages that a stream starts with.
async fn grow_and_even_out(streams: usize, chunks: fn(usize) -> u64) {
    let mut servers = Vec::new();
    for _ in 0..3 {
        servers.push(start_after(&servers).await);
    }
    let mut cluster = JetStreamCluster::of(servers).await;
    let (address, mut wire, chunk) = (cluster[0].client_addr(), None, "x".repeat(64 << 10));
    for stream in 0..streams {
        let config = json!({"name": format!("S{stream}"), "num_replicas": 3, "duplicate_window": 3_600_000_000_000_u64});
        cluster.api(0, &format!("STREAM.CREATE.S{stream}"), &config).await;
        for id in 1..=chunks(stream) {
            publish(&mut wire, address, stream, &id.to_string(), &chunk).await;
        }
    }
    let (stop, stopped) = watch::channel(false);
    let publisher = keep_publishing(address, (0..streams).map(chunks).collect(), stopped);
    let grow = async {
        for _ in 3..SERVERS {
            cluster.adopt(start_after(cluster.servers()).await);
        }
        cluster.await_healthy().await;
        recovers("the pending moves are reported", async || {
            let (now, pending) =
                (progress(&cluster[4]).await, metric(&cluster[4], "rebalance_pending_moves").await);
            let is_reported = now["state"] == "paused" && now["pending_bytes"] != 0 && pending > 0.0;
            is_reported.then_some(()).ok_or_else(|| now.to_string())
        })
        .await;
        assert_eq!(cluster[4].get_json("/jsz").await["streams"], 0);
        for at in 0..SERVERS {
            let text = config(&cluster.servers()[..at], false);
            cluster[at].reload(&text).await.unwrap();
        }
        await_balance(&cluster[4]).await;
        await_even(&cluster).await;
        stop.send_replace(true);
    };
    let (last, ()) = tokio::join!(publisher, grow);
    let mut moves = 0.0;
    for server in cluster.servers() {
        moves += metric(server, "rebalance_moves_total").await;
    }
    assert!(moves > 0.0);
    for (stream, last) in last.into_iter().enumerate().map(|(number, last)| (format!("S{number}"), last)) {
        let replicas = cluster.await_replicas(0, &stream).await;
        cluster.assert_same_digest(&stream, &replicas).await;
        let state = cluster.api(0, &format!("STREAM.INFO.{stream}"), &Value::Null).await["state"].take();
        assert_eq!([&state["messages"], &state["last_seq"]], [last; 2], "{stream}");
    }
}

#[tokio::test]
async fn ten_streams_even_out_over_two_new_servers() {
    grow_and_even_out(10, |_| 2).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_sixty_streams_of_different_sizes_even_out_over_two_new_servers() {
    grow_and_even_out(60, |stream| 1 + stream as u64 % 12).await;
}
