//! Three servers in real cgroups, under a seeded mix of loads, restarts, backups and restores.
//!
//! No server may be killed, and a modest account may get no refusal. `MYELIN_MEMORY_SEEDS=first..end` selects
//! the seeds. An optimised `MYELIN_BROKER` fills its memory sooner, and `MYELIN_MEMORY_SECONDS` shortens the
//! runs for it.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::json;
use testkit::jetstream_cluster::JetStreamCluster;
use testkit::s3::{ACCESS_KEY_ID, BUCKET, S3, SECRET_ACCESS_KEY};
use testkit::{Target, Wire};
use tokio::task::JoinSet;
use tokio::time::interval;

use super::cgroup::Cgroup;
use super::loads::{self, Tenant, api};
use super::{ACCOUNTS, MIB};

const SECOND: Duration = Duration::from_secs(1);
/// Seconds of a run for each 256 MiB of the limit, unless `MYELIN_MEMORY_SECONDS` sets the length of a run.
const SECONDS: u64 = 90;
/// A server is killed this often, and stays down for a fifth of that time.
const RESTART_SECONDS: u64 = 40;
const LOADS: usize = 7;

/// The results of the modest tenant.
#[derive(Debug, Default)]
struct Modest {
    jobs: AtomicU64,
    refusals: Mutex<Vec<String>>,
}

impl Modest {
    /// Works off a queue, ten jobs a second. A restart may cost a request its answer, but none may be refused.
    async fn run(&self, tenant: Tenant) -> io::Result<()> {
        let mut wire = tenant.stream("JOBS", json!({"retention": "workqueue"})).await?;
        loads::consumer(&mut wire, "JOBS", "worker", json!({})).await?;
        let mut ticks = interval(SECOND / 10);
        loop {
            ticks.tick().await;
            let id = testkit::unique();
            let headers = format!("NATS/1.0\r\nNats-Msg-Id: {id}\r\n\r\n");
            let ack = wire.request(&format!("JOBS.{id}"), &headers, &"x".repeat(1000)).await?;
            if ack["error"].is_object() && ack["error"]["err_code"] != 10008 {
                self.refusals.lock().push(ack.to_string());
            }
            wire.publish("$JS.API.CONSUMER.MSG.NEXT.JOBS.worker", "job", "", "1").await?;
            let job = wire.response().await?;
            let reply = job.reply.ok_or_else(|| io::Error::other(job.headers))?;
            wire.send(&format!("PUB {reply} 0\r\n\r\n")).await?;
            self.jobs.fetch_add(1, Relaxed);
        }
    }
}

/// Restores a copy of one stream of this account after the other.
async fn restore(tenant: Tenant, streams: &[(&str, String)]) -> io::Result<()> {
    let mut system: Wire = tenant.connect().await?;
    let mut polls = interval(SECOND);
    for (user, name) in streams {
        let id = format!("Restored{}", testkit::unique());
        let request =
            json!({"id": id, "streams": [{"account": user.to_uppercase(), "name": name, "as": id}]});
        while matches!(
            api(&mut system, "BACKUP.RESTORE", &request).await?["state"].as_str(),
            Some("running" | "waiting")
        ) {
            polls.tick().await;
        }
    }
    Ok(())
}

/// Runs a task on one server after the other, each time until it ends or fails.
async fn repeat<F: Future>(tenants: Vec<Tenant>, task: impl Fn(Tenant) -> F) {
    let mut attempts = interval(SECOND);
    for tenant in tenants.into_iter().cycle() {
        attempts.tick().await;
        task(tenant).await;
        attempts.reset();
    }
}

fn config(s3: &S3) -> String {
    format!(
        "jetstream {{ store_dir: \"%DIR%/js\"\n backup {{ url: \"s3://{BUCKET}/nats\", endpoint: \"{}\", interval: 10s\n \
         access_key_id: \"{ACCESS_KEY_ID}\", secret_access_key: \"{SECRET_ACCESS_KEY}\" }} }}\n\
         mqtt {{ listen: \"127.0.0.1:%MQTT_PORT%\" }}\n{ACCOUNTS}",
        s3.endpoint()
    )
}

/// Starts a server in each cgroup, through a script in the directory `scripts`.
pub(super) async fn start(cgroups: &[Cgroup], scripts: &std::path::Path, config: &str) -> JetStreamCluster {
    let mut cluster = JetStreamCluster::plan(cgroups.len()).await;
    for (at, cgroup) in cgroups.iter().enumerate() {
        // The harness finds the ports file by the program's name.
        let (binary, members) = (scripts.join(format!("{at}/myelin")), cgroup.members_file());
        std::fs::create_dir(binary.parent().unwrap()).unwrap();
        let script = format!("#!/bin/sh\necho $$ > {members:?} && exec {:?} \"$@\"\n", testkit::broker());
        std::fs::write(&binary, script).unwrap();
        std::fs::set_permissions(&binary, PermissionsExt::from_mode(0o700)).unwrap();
        cluster.add(&Target { binary, ..Target::myelin() }, config).await;
    }
    cluster.await_healthy().await;
    cluster
}

/// The memory that the kernel cannot reclaim.
pub(super) fn anonymous_memory(server: &testkit::Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let mut words = status.split_whitespace().skip_while(|word| *word != "RssAnon:");
    words.nth(1).map_or(0, |kib| kib.parse::<u64>().unwrap() << 10)
}

async fn run(seed: u64, limit: u64) {
    let cgroups = match (0..3).map(|_| Cgroup::create(limit)).collect::<Result<Vec<_>, _>>() {
        Ok(cgroups) => cgroups,
        Err(error) => return testkit::skip(&format!("cannot create cgroups: {error:#}")),
    };
    let (Some(s3), scripts) = (S3::start().await, tempfile::tempdir().unwrap()) else { return };
    let mut cluster = start(&cgroups, scripts.path(), &config(&s3)).await;
    let (mut random, mut tasks) = (StdRng::seed_from_u64(seed), JoinSet::new());
    let tenants = |user, random: &mut StdRng| {
        let mut tenants = Vec::from_iter(cluster.servers().iter().map(|server| Tenant::new(user, server)));
        tenants.shuffle(random);
        tenants
    };
    let mut mix = Vec::new();
    for _ in 0..LOADS {
        let (user, load) =
            (*["a", "b", "c"].choose(&mut random).unwrap(), *loads::ALL.choose(&mut random).unwrap());
        tasks.spawn(repeat(tenants(user, &mut random), move |tenant| load.run(tenant)));
        mix.push((user, format!("{load:?}")));
    }
    let what = format!("seed {seed}, {} MiB, {mix:?}", limit / MIB);
    let (system, own) = (tenants("sys", &mut random), tenants("modest", &mut random));
    tasks.spawn(async move { repeat(system, |tenant| restore(tenant, &mix)).await });
    let modest = Arc::new(Modest::default());
    let shared = Arc::clone(&modest);
    tasks.spawn(async move { repeat(own, |tenant| shared.run(tenant)).await });

    let seconds = std::env::var("MYELIN_MEMORY_SECONDS").map(|text| text.parse().unwrap());
    let (mut ticks, mut stopped, mut peak) = (interval(SECOND), None, 0);
    for second in 1..=seconds.unwrap_or(SECONDS * limit / (256 * MIB)) {
        ticks.tick().await;
        for at in (0..3).filter(|at| Some(*at) != stopped) {
            assert!(cluster[at].is_running(), "{what}: n{at} has ended after {second} s");
            peak = anonymous_memory(&cluster[at]).max(peak);
        }
        if second % RESTART_SECONDS == RESTART_SECONDS / 5 * 4 {
            cluster[*stopped.insert(random.random_range(0..3))].kill().await;
        } else if let Some(at) = stopped.take_if(|_| second % RESTART_SECONDS == 0) {
            cluster[at].begin_restart();
        }
    }
    tasks.shutdown().await;
    let [stored, refused] = loads::ANSWERS.each_ref().map(|count| count.swap(0, Relaxed));
    eprintln!("{what}: {stored} stored, {refused} refused, peak {} MiB, {modest:?}", peak / MIB);
    assert!(stored > 0, "{what}: the loads have made no progress");
    assert!(modest.jobs.load(Relaxed) > 0 && modest.refusals.lock().is_empty(), "{what}: {modest:?}");
    stopped.into_iter().for_each(|at| cluster[at].begin_restart());
    for at in 0..3 {
        cluster[at].await_log("Server is ready").await;
    }
    cluster.await_healthy().await;
}

async fn run_seeds(limit: u64) {
    let seeds = std::env::var("MYELIN_MEMORY_SEEDS").unwrap_or_else(|_| "0..20".to_owned());
    let (first, end) = seeds.split_once("..").expect("MYELIN_MEMORY_SEEDS is first..end");
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        run(seed, limit).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn long_overload_kills_no_server_of_256_mib() {
    run_seeds(256 * MIB).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn long_overload_kills_no_server_of_1_gib() {
    run_seeds(1024 * MIB).await;
}
