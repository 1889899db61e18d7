//! Hot streams spread over the shards.

use serde_json::{Value, json};
use testkit::jetstream_cluster::RECOVERY;
use testkit::{Builder, Server, Target, Wire};

const WINDOW: u64 = 200;

async fn metric(server: &Server, name: &str) -> Vec<f64> {
    let text = server.get("/metrics").await.body;
    text.lines()
        .filter(|line| line.starts_with(name))
        .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
        .collect()
}

/// A server that is configured with this many shards, and the number that it runs.
async fn start(shards: usize) -> (Server, usize) {
    let config = format!("jetstream {{ store_dir: \"%DIR%/js\", shards: {shards} }}\n");
    let server = Builder::new(&Target::myelin()).config(&config).monitoring().start().await;
    let running = metric(&server, "myelin_jetstream_shard_busy_seconds_total").await.len();
    (server, running)
}

#[tokio::test]
async fn the_number_of_shards_is_an_option_with_a_limit() {
    assert_eq!((start(1).await.1, start(3).await.1), (1, 3));
    // A small machine allows fewer.
    assert!((3..=16).contains(&start(1000).await.1));
}

#[tokio::test]
async fn two_hot_streams_on_one_shard_are_separated_and_keep_their_order() {
    let (server, shards) = start(2).await;
    // New streams go to the shards in turn, so the first and the last share one.
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    for number in 0..=shards {
        let config =
            json!({"name": format!("S{number}"), "storage": "memory", "allow_direct": true}).to_string();
        let created =
            wire.ask(&format!("$JS.API.STREAM.CREATE.S{number}"), "api", "", &config).await.unwrap();
        assert_eq!(created["did_create"], true, "{created}");
    }
    let hot = ["S0".to_owned(), format!("S{shards}")];
    let mut sequences = [0, 0];
    let mut round = async || {
        for name in &hot {
            // Batches that nobody receives occupy the shard and no other thread.
            let get = format!("PUB $JS.API.DIRECT.GET.{name} nobody 22\r\n{{\"seq\":1,\"batch\":1000}}\r\n");
            for _ in 0..WINDOW {
                wire.publish(name, name, "", "").await.unwrap();
            }
            wire.send(&get.repeat(20)).await.unwrap();
        }
        for _ in 0..2 * WINDOW {
            let ack: Value = serde_json::from_str(&wire.message().await.unwrap().payload).unwrap();
            let sequence = &mut sequences[usize::from(ack["stream"] == hot[1])];
            *sequence += 1;
            assert_eq!(ack["seq"], *sequence, "{ack}");
        }
    };
    let separate = async {
        while metric(&server, "myelin_jetstream_shard_moves_total").await == [0.0] {
            round().await;
        }
        round().await;
    };
    tokio::time::timeout(2 * RECOVERY, separate).await.expect("no stream has moved");
}
