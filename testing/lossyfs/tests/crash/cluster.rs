//! Three servers with R3 streams lose power at the same moment.

use std::fs::{self, File};
use std::path::Path;

use lossyfs::Mounted;
use testkit::Target;
use testkit::jetstream_cluster::{ACCOUNTS, JetStreamCluster};
use testkit::workload::Workload;

use crate::server::{CAPACITY, ROUNDS_VARIABLE, SEED_VARIABLE, number};

const ROUNDS: u64 = 3;

/// After each outage a different majority restarts first and has to hold every acknowledged write.
pub(crate) fn nothing_acknowledged_is_lost() {
    let seed = number(SEED_VARIABLE).unwrap_or_else(testkit::commit_seed);
    eprintln!("{SEED_VARIABLE}={seed}");
    let target = Target::from_env();
    let disks = [(); 3].map(|()| Mounted::new(CAPACITY).unwrap());
    // Myelin syncs by default. The option makes a run against nats-server comparable.
    let config = |at: usize| {
        format!(
            "jetstream {{ store_dir: {:?}, sync_interval: always }}\n{ACCOUNTS}",
            disks[at].path().join("js")
        )
    };
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut cluster = JetStreamCluster::start_with(&target, 3, config).await;
        let load = Workload::start(&cluster, "file", 3).await;
        disks.iter().for_each(|disk| write_back(disk.path()));
        load.await_progress().await;
        for round in 0..number(ROUNDS_VARIABLE).unwrap_or(ROUNDS) as usize {
            cluster.kill_all().await;
            for (at, disk) in disks.iter().enumerate() {
                eprintln!("round {round}, n{at}: {}", disk.crash(seed.wrapping_add((3 * round + at) as u64)));
            }
            cluster[(round + 1) % 3].restart().await;
            cluster[(round + 2) % 3].restart().await;
            load.await_progress().await;
            cluster[round % 3].restart().await;
            cluster.await_healthy().await;
            load.await_progress().await;
        }
        load.verify(&cluster).await;
    });
}

/// Syncs a tree, as the kernel would have done for a store that is more than a few seconds old. The running
/// server may remove files meanwhile.
fn write_back(path: &Path) {
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        write_back(&entry.path());
    }
    if let Ok(file) = File::open(path) {
        file.sync_all().unwrap();
    }
}
