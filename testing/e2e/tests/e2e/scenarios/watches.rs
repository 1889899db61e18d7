//! The checks that accompany every scenario do fail when they should.

use anyhow::{Context, Result, ensure};

use super::{READY_LIMIT, World, with_jetstream_cluster};
use crate::session::Session;
use crate::status_watch::StatusWatch;
use crate::wait;

pub(super) fn notice_faults(world: &World) -> Result<()> {
    let watch = StatusWatch::start(&world.kubernetes)?;
    with_jetstream_cluster(world, "e2e-watches", 2, "256Mi", |cluster| {
        let error =
            Session::new(cluster)?.request("no.stream", "").err().context("the message was stored")?;
        ensure!(error.to_string().contains("has been Ready through"), "{error:#}");
        wait::until("the warning of two servers is seen", READY_LIMIT, || {
            watch.warnings().find(|line| line.contains("TwoServers")).map(drop).context("there is none")
        })
    })
}
