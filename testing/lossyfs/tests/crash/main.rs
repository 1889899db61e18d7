//! The mounted file system, and the server on it: killed at random moments under load, with the power lost each time.
//!
//! `MYELIN_LOSSY_ROUNDS` says how often the server is killed. `MYELIN_LOSSY_SEED` repeats the choices of an earlier run,
//! as far as they do not depend on time.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod cluster;
mod files;
mod full;
mod loads;
mod server;

fn with_fuse(test: fn()) {
    match lossyfs::Mounted::new(1 << 20).map(drop) {
        Ok(()) => test(),
        Err(error) => testkit::skip(&format!("no FUSE file system can be mounted: {error}")),
    }
}

#[test]
fn files_that_programs_make_are_seen_by_programs() {
    with_fuse(files::what_programs_make_is_seen_by_programs);
}

#[test]
fn what_is_not_synced_is_lost() {
    with_fuse(files::what_is_not_synced_is_lost);
}

#[test]
fn a_full_disk_refuses_and_loses_nothing() {
    with_fuse(full::a_full_disk_refuses_and_loses_nothing);
}

#[test]
fn nothing_acknowledged_is_lost_with_the_power() {
    with_fuse(server::nothing_acknowledged_is_lost);
}

#[test]
fn a_cluster_survives_power_loss_on_all_servers() {
    with_fuse(cluster::nothing_acknowledged_is_lost);
}

#[test]
fn a_server_that_syncs_once_an_hour_is_caught() {
    with_fuse(server::a_weak_server_is_caught);
}

#[test]
fn a_disk_that_forgets_names_is_caught() {
    with_fuse(server::a_disk_that_forgets_names_is_caught);
}
