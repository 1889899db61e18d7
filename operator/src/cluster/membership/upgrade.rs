//! Reports the cluster version. Pure. The servers finalize an upgrade themselves, as their configuration says.

use api::monitor::UpgradeState;
use crd::nats_cluster::status::UpgradeStatus;

use crate::live::server::Server;

const PENDING: &str = "Pending";
const WAITING: &str = "Waiting";

/// The report of the most advanced server, and among those of the meta leader.
#[must_use]
pub fn status(servers: &[Server]) -> Option<UpgradeStatus> {
    let reports = servers.iter().filter_map(|server| {
        let is_leader = server.meta().is_some_and(|meta| meta.leader == server.name);
        Some((server.jetstream()?.upgrade.as_ref()?, is_leader))
    });
    let (report, _) =
        reports.max_by_key(|(it, is_leader)| (it.supported_version, it.cluster_version, *is_leader))?;
    let state = match report.state {
        UpgradeState::Finalized => "Finalized",
        UpgradeState::Pending => PENDING,
        UpgradeState::Held => "Held",
        UpgradeState::Waiting => WAITING,
    };
    Some(UpgradeStatus {
        cluster_version: report.cluster_version.into(),
        supported_version: report.supported_version.into(),
        state: state.to_owned(),
        message: report.reason.clone(),
    })
}

/// Whether the status can change by itself. No watch reports that.
#[must_use]
pub fn is_in_progress(status: &UpgradeStatus) -> bool {
    status.state == PENDING || status.state == WAITING
}
