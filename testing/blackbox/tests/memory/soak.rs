//! Three servers in cgroups of 256 MiB, under a seeded mix of [shapes](super::shapes) that grow until they are refused.
//!
//! No server may die, and all must start again after `kill -9`. `MYELIN_SOAK_SECONDS` sets the length, and
//! `MYELIN_SOAK_SEED` the mix. An optimised `MYELIN_BROKER` fills its memory more often.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use testkit::jetstream_cluster::{JetStreamCluster, recovers};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};

use super::cgroup::Cgroup;
use super::loads::{Tenant, api};
use super::overload::{anonymous_memory, start};
use super::shapes::{self, Shape};
use super::{ACCOUNTS, MIB};

const LIMIT: u64 = 256 * MIB;
const SECOND: Duration = Duration::from_secs(1);
const CLIENTS: usize = 3;
const USERS: [&str; 2] = ["a", "b"];
/// A client leaves a shape after at most so many steps.
const STEPS_MAX: usize = 100;
/// After one refusal in so many, a client deletes a stream, so that other shapes get its memory.
const REFUSALS_PER_DELETION: u32 = 30;
/// The errors for a lack of resources, and for a message that a limit does not admit.
const REFUSALS: [u64; 2] = [10023, 10077];
/// For the start after the kill, and for the work that follows it.
const START_SECONDS: u64 = 300;
const AFTERMATH_SECONDS: u64 = 10;

#[derive(Debug, Default, Clone, Copy)]
struct Steps {
    done: u64,
    refused: u64,
    /// They have timed out, or got another error.
    failed: u64,
}

type Tally = Arc<Mutex<BTreeMap<Shape, Steps>>>;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name)
        .map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}

/// Grows one random shape after the other. From `last_deletion` on, memory is no longer freed.
async fn mix(tenants: Vec<Tenant>, mut random: StdRng, last_deletion: Instant, tally: Tally) {
    let mut turns = interval(SECOND / 5);
    loop {
        turns.tick().await;
        let (shape, tenant) =
            (*shapes::ALL.choose(&mut random).unwrap(), *tenants.choose(&mut random).unwrap());
        for _ in 0..random.random_range(1..=STEPS_MAX) {
            let Err(error) = shape.grow(tenant, &mut random).await else {
                tally.lock().entry(shape).or_default().done += 1;
                continue;
            };
            let answer = serde_json::from_str::<Value>(&error.to_string()).unwrap_or_default();
            if !REFUSALS.iter().any(|code| answer["error"]["err_code"] == *code) {
                eprintln!("{shape:?}: {error}");
                tally.lock().entry(shape).or_default().failed += 1;
                break;
            }
            tally.lock().entry(shape).or_default().refused += 1;
            if Instant::now() < last_deletion && random.random_ratio(1, REFUSALS_PER_DELETION) {
                let path = format!("STREAM.DELETE.{:?}", shapes::ALL.choose(&mut random).unwrap());
                // That stream may not exist.
                let _ = async { api(&mut tenant.connect().await?, &path, &json!({})).await }.await;
            }
            break;
        }
        turns.reset();
    }
}

/// Checks once a second that all servers run, until `is_done`. Returns the most memory that one of them had.
async fn watch(
    cluster: &mut JetStreamCluster,
    phase: &str,
    is_done: impl AsyncFn(&JetStreamCluster, u64) -> bool,
) -> u64 {
    let (mut ticks, mut second, mut peak) = (interval(SECOND), 0, 0);
    loop {
        ticks.tick().await;
        for at in 0..3 {
            let is_running = cluster[at].is_running();
            assert!(is_running, "n{at} has ended {second} s into {phase}; its log: {}", cluster[at].log());
            peak = anonymous_memory(&cluster[at]).max(peak);
        }
        if is_done(cluster, second).await {
            return peak;
        }
        second += 1;
    }
}

async fn is_healthy(cluster: &JetStreamCluster, second: u64) -> bool {
    for server in cluster.servers() {
        let health =
            if server.log().contains("Server is ready") { Some(server.get("/healthz").await) } else { None };
        if health.as_ref().is_none_or(|health| health.status != 200) {
            let health = health.map(|health| health.body);
            assert!(second < START_SECONDS, "a server is not healthy: {health:?}; its log: {}", server.log());
            return false;
        }
    }
    true
}

/// The last sequence of each file stream of a user. Those of a memory stream end with the kill.
async fn last_sequences(tenant: Tenant) -> BTreeMap<String, u64> {
    recovers("all streams are listed", async || {
        let mut wire = tenant.connect().await.map_err(|error| error.to_string())?;
        let mut streams = Vec::new();
        loop {
            let page = api(&mut wire, "STREAM.LIST", &json!({"offset": streams.len()})).await;
            let page = page.map_err(|error| error.to_string())?;
            if page["missing"].is_array() {
                return Err(format!("missing: {}", page["missing"]));
            }
            streams.extend(page["streams"].as_array().into_iter().flatten().cloned());
            if page["total"].as_u64() <= Some(streams.len() as u64) {
                let files = streams.iter().filter(|own| own["config"]["storage"] == "file");
                let last = |own: &Value| {
                    (own["config"]["name"].to_string(), own["state"]["last_seq"].as_u64().unwrap())
                };
                return Ok(files.map(last).collect());
            }
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn long_growing_shapes_kill_no_server_of_256_mib() {
    let (seconds, seed) = (setting("MYELIN_SOAK_SECONDS", 1800), setting("MYELIN_SOAK_SEED", 0));
    let cgroups = match (0..3).map(|_| Cgroup::create(LIMIT)).collect::<Result<Vec<_>, _>>() {
        Ok(cgroups) => cgroups,
        Err(error) => return testkit::skip(&format!("cannot create cgroups: {error:#}")),
    };
    // The memory limits are those that the operator sets.
    let config = format!(
        "jetstream {{ store_dir: \"%DIR%/js\", max_file_store: 3GB, max_memory_store: {}, max_working_memory: {} }}\n\
         mqtt {{ listen: \"127.0.0.1:%MQTT_PORT%\" }}\n{ACCOUNTS}",
        LIMIT / 4,
        LIMIT / 8
    );
    let scripts = tempfile::tempdir().unwrap();
    let mut cluster = start(&cgroups, scripts.path(), &config).await;
    let on_all = |user| cluster.servers().iter().map(move |server| Tenant::new(user, server));
    let tenants = Vec::from_iter(USERS.into_iter().flat_map(on_all));
    let (mut random, mut clients, tally) = (StdRng::seed_from_u64(seed), JoinSet::new(), Tally::default());
    for shape in shapes::ALL {
        let step = shape.grow(tenants[0], &mut random).await;
        step.unwrap_or_else(|error| panic!("{shape:?} does not grow on empty servers: {error}"));
    }
    let last_deletion = Instant::now() + Duration::from_secs(seconds / 5 * 4);
    for _ in 0..CLIENTS {
        clients.spawn(mix(tenants.clone(), StdRng::from_rng(&mut random), last_deletion, Arc::clone(&tally)));
    }
    let peak = watch(&mut cluster, "the mix", async |_, second| second >= seconds).await;
    assert!(clients.try_join_next().is_none(), "a client has panicked");
    let mut before = Vec::new();
    for user in USERS {
        before.push(last_sequences(Tenant::new(user, &cluster[0])).await);
    }
    for at in 0..3 {
        cluster[at].kill().await;
    }
    clients.shutdown().await;
    let tally = tally.lock().clone();
    eprintln!("seed {seed}: peak {} MiB, steps {tally:?}", peak / MIB);

    (0..3).for_each(|at| cluster[at].begin_restart());
    let starting = watch(&mut cluster, "the start", is_healthy).await;
    for (user, before) in USERS.into_iter().zip(before) {
        let after = last_sequences(Tenant::new(user, &cluster[0])).await;
        let lost = Vec::from_iter(before.iter().filter(|(name, last)| after.get(*name) < Some(last)));
        assert!(lost.is_empty(), "streams of {user} have lost messages: {lost:?}");
    }
    let started =
        watch(&mut cluster, "the time after the start", async |_, second| second >= AFTERMATH_SECONDS).await;
    cluster.await_healthy().await;
    eprintln!("peak after the kill: {} MiB", starting.max(started) / MIB);
    assert!(tally.values().any(|steps| steps.refused > 0), "no shape has reached a limit in {seconds} s");
}
