//! The active cluster version, and the finalization of an upgrade.
//!
//! Each server times its own run and shows the result in its heartbeats. So the meta leader keeps no timer, no wall
//! clock is involved, and any one server can hold the upgrade.

use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::monitor::{UpgradeInfo, UpgradeState};
use jetstream::ClusterVersion;

use super::context::Context;
use crate::catalogue::{Catalogue, Command, Profile, ServerState};
use crate::peer::cluster::{ClusterView, ServerView};
use crate::peer::frame::Finalization;

/// The monotonic time from which this server agrees to finalize.
pub(super) fn due_at(cx: &Context) -> Option<Duration> {
    cx.shared.settings.load().finalize_upgrade_after.map(|time| cx.started.saturating_add(time))
}

pub(super) fn own_finalization(cx: &Context) -> Finalization {
    match due_at(cx) {
        None => Finalization::Held,
        Some(time) if cx.now.monotonic < time => Finalization::Early,
        Some(_) => Finalization::Due,
    }
}

/// Why a server cannot be a member at the active version.
pub(super) fn refusal(profile: &Profile, active: ClusterVersion) -> Option<String> {
    let (name, supported) = (&profile.name, profile.version());
    (supported < active).then(|| {
        format!("server {name:?} supports cluster version {supported}, but {active} is active; upgrade that server")
    })
}

/// The facts that decide the cluster version.
pub(super) struct Upgrade<'a> {
    pub(super) catalogue: &'a Catalogue,
    pub(super) view: &'a ClusterView,
    /// The highest version that this server supports.
    pub(super) supported: ClusterVersion,
}

impl Upgrade<'_> {
    /// The servers that follow the catalogue. A removed one does for as long as it runs.
    fn members(&self) -> impl Iterator<Item = &ServerView> {
        self.view.servers.iter().filter_map(|(node, server)| {
            let is_member = match self.catalogue.servers.get(*node).map(|record| record.state) {
                None | Some(ServerState::Active) => true,
                Some(ServerState::Removed(_)) => server.is_online,
                Some(ServerState::Replaced) => false,
            };
            is_member.then_some(server)
        })
    }

    fn active_version(&self) -> ClusterVersion {
        match self.catalogue.servers.finalized {
            Some(version) => version,
            // A standalone server does not update the record that it has from a cluster.
            None if self.members().count() == 1 => ClusterVersion::UNFINALIZED_MAX,
            None => {
                let removed = self.members().filter(|server| server.is_removed);
                removed.map(|server| server.version).fold(self.catalogue.cluster_version(), Ord::min)
            }
        }
    }

    /// Names a server that may be unable to follow the latest version. One that is stopping or offline may return
    /// with an older release, whatever its record says.
    fn obstacle(&self) -> Option<String> {
        let mut joining =
            self.catalogue.servers.active().filter(|own| !self.view.servers.contains_key(&own.node));
        if let Some(server) = joining.next() {
            return Some(format!("server {:?} is joining; wait for it", server.profile.name));
        }
        self.members().find_map(|ServerView { name, version, is_online, is_leaving, .. }| {
            if !is_online || *is_leaving {
                return Some(format!("server {name:?} is offline; start or remove it"));
            }
            (*version < self.supported)
                .then(|| format!("server {name:?} supports only cluster version {version}; upgrade it"))
        })
    }

    fn is_finalized(&self) -> bool {
        self.catalogue.servers.finalized == Some(self.supported)
    }

    /// The command that finalizes the upgrade, unless that has happened.
    pub(super) fn finalize(&self) -> Result<Option<Command>, ApiError> {
        if self.is_finalized() {
            return Ok(None);
        }
        let Some(obstacle) = self.obstacle() else {
            return Ok(Some(Command::Finalize(self.supported)));
        };
        let description = format!("the upgrade cannot be finalized: {obstacle}");
        Err(ApiError { description, ..ErrorCode::FEATURE_NOT_SUPPORTED.because("") })
    }

    /// The same without a request.
    pub(super) fn finalize_if_due(&self) -> Option<Command> {
        let is_due = self.members().all(|server| server.finalization == Finalization::Due);
        if is_due { self.finalize().ok()? } else { None }
    }

    pub(super) fn describe(&self) -> UpgradeInfo {
        let find = |wanted| self.members().find(|own| own.finalization == wanted).map(|own| &own.name);
        let (state, reason) = if self.is_finalized() {
            (UpgradeState::Finalized, String::new())
        } else if let Some(obstacle) = self.obstacle() {
            (UpgradeState::Waiting, obstacle)
        } else if let Some(name) = find(Finalization::Held) {
            (UpgradeState::Held, format!("server {name:?} is configured never to finalize"))
        } else if let Some(name) = find(Finalization::Early) {
            (UpgradeState::Pending, format!("server {name:?} has not yet run for the configured time"))
        } else {
            (UpgradeState::Pending, "the meta leader has yet to commit the finalization".to_owned())
        };
        UpgradeInfo {
            cluster_version: self.active_version().0,
            supported_version: self.supported.0,
            state,
            reason,
        }
    }
}
