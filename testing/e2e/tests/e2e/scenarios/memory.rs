//! Heavy loads on pods with small memory limits. A server may slow down or refuse work, but must not be
//! OOM-killed, and must store messages again afterwards.

use std::fs::File;
use std::io::{Write, stdout};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{READY_LIMIT, World, with_jetstream_cluster};
use crate::client::Client;
use crate::cluster::NatsCluster;
use crate::command;
use crate::stream_load::StreamLoad;
use crate::wait;

const LOAD_LIMIT: Duration = Duration::from_secs(900);
const OBJECT_BYTES: u64 = 400 << 20;
const SLOW_SUBSCRIBERS: usize = 200;
/// Name, `nats bench js pub` options and the messages that must be stored. Only message ids may be refused.
const PUBLISH_LOADS: [(&str, &str, u64); 3] = [
    ("16 KB messages", "--size=16KB --msgs=32000", 32_000),
    ("128 KB messages", "--size=128KB --msgs=4000", 4000),
    ("message ids", "--size=16 --msgs=1000000 --dedup --dedupwindow=1h", 400_000),
];

pub(super) fn survives(world: &World, namespace: &'static str, servers: u8, memory: &str) -> Result<()> {
    with_jetstream_cluster(world, namespace, servers.into(), memory, |cluster| {
        let check = |name: &str, result: Result<()>| {
            cluster.check_no_restarts().and(result).with_context(|| format!("under the load of {name}"))
        };
        for (name, options, stored_min) in PUBLISH_LOADS {
            check(name, publish(cluster, servers, options, stored_min))?;
        }
        check("an object upload", upload(cluster, servers))?;
        check("slow subscribers", slow_subscribers(cluster))?;
        StreamLoad::start(cluster, servers.into())?.verify(servers.into())
    })
}

fn nats(cluster: &NatsCluster<'_>, line: &str, more: &[&str]) -> Result<String> {
    let arguments: Vec<&str> = line.split(' ').chain(["--timeout=60s"]).collect();
    command::run(cluster.nats_at(&cluster.host(0), &arguments).args(more), "", LOAD_LIMIT)?.success()
}

fn publish(cluster: &NatsCluster<'_>, replicas: u8, options: &str, stored_min: u64) -> Result<()> {
    let bench = "bench js pub async bench --create --storage=file --maxbytes=600MB --no-progress";
    let refusal = nats(cluster, &format!("{bench} --replicas={replicas} {options}"), &[]).err();
    let info = wait::until("the stream answers", READY_LIMIT, || {
        nats(cluster, "stream info benchstream --json", &[])
    })?;
    let stored = serde_json::from_str::<Value>(&info)?["state"]["last_seq"].as_u64().unwrap_or(0);
    let outcome = refusal.map_or_else(|| "completed".to_owned(), |error| format!("{error:#}"));
    ensure!(stored >= stored_min, "{stored} messages were stored, expected at least {stored_min}: {outcome}");
    writeln!(stdout(), "{}: {options}: {stored} stored; {outcome}", cluster.namespace)?;
    nats(cluster, "stream rm benchstream --force", &[]).map(drop)
}

fn upload(cluster: &NatsCluster<'_>, replicas: u8) -> Result<()> {
    let path = cluster.kubernetes.scratch_file("object");
    File::create(&path)?.set_len(OBJECT_BYTES)?;
    nats(cluster, &format!("object add uploads --replicas={replicas}"), &[])?;
    nats(cluster, "object put uploads --no-progress --force", &[&path.to_string_lossy()])?;
    nats(cluster, "stream rm OBJ_uploads --force", &[]).map(drop)
}

/// Publishes 64 MB to subscribers that never read.
fn slow_subscribers(cluster: &NatsCluster<'_>) -> Result<()> {
    let (_forward, addresses) = cluster.forward_clients(&[cluster.host(0)])?;
    let subscribe = |_| {
        let mut client = Client::connect(&addresses[0], &cluster.user, &cluster.password)?;
        client.subscribe("slow")?;
        Ok(client)
    };
    let _subscribers = (0..SLOW_SUBSCRIBERS).map(subscribe).collect::<Result<Vec<Client>>>()?;
    nats(cluster, "bench pub slow --size=16KB --msgs=4000 --no-progress", &[]).map(drop)
}
