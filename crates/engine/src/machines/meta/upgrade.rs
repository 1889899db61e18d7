//! The active cluster version, and the finalization of an upgrade.
//!
//! Each server times its own run and shows the result in its heartbeats. So the meta leader keeps no timer, no wall
//! clock is involved, and any one server can hold the upgrade.
//!
//! Below its minimum version, a server opens no stream, because it would write formats that the store does not yet
//! announce. It stays in the meta group, and finalizes that version as the leader, or else asks the leader to.

use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::monitor::{UpgradeInfo, UpgradeState};
use jetstream::ClusterVersion;

use super::context::Context;
use super::peers::Peers;
use super::raft::MetaGroup;
use crate::base::host::Lane;
use crate::catalogue::{Catalogue, Command, Profile, ServerState};
use crate::peer::cluster::{ClusterView, ServerView};
use crate::peer::frame::{ApiFrame, Body, Finalization};
use crate::peer::request::Itinerary;
use crate::runtime::frames;

/// Ticks after a start at which a server reports that it still waits for its minimum version.
const REPORT_TICKS: u64 = 30;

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

/// Asks another server that leads the meta group for the minimum version, if the catalogue is below it. A leader of the
/// last release grants that once all members are online.
pub(super) fn request_minimum(cx: &mut Context, catalogue: &Catalogue) {
    let (config, view) = (&cx.shared.config, cx.shared.cluster.load());
    let minimum = config.supported_version.minimum();
    if catalogue.cluster_version() < minimum
        && let Some(leader) = view.meta_leader.filter(|node| *node != view.node)
        && let Some(account) = config.system_account.as_deref()
    {
        let itinerary = Itinerary { path: "META.UPGRADE.FINALIZE".to_owned(), ..Itinerary::default() };
        let subject = format!("$JS.API.{}", itinerary.path);
        let frame = ApiFrame::Forward { account: account.into(), itinerary, lengths: [subject.len(), 0, 0] };
        let message = format!(r#"{subject}{{"version":{minimum}}}"#);
        frames::send(
            &cx.shared,
            &mut *cx.outgoing,
            leader,
            Lane::Control,
            Body::Api(frame.into()),
            message.as_bytes(),
        );
    }
}

/// Why this server is still below its minimum version, if that needs an administrator.
pub(super) fn wait_for_minimum(cx: &Context, meta: &MetaGroup, peers: &Peers) -> Option<String> {
    let minimum = cx.shared.config.supported_version.minimum();
    if meta.catalogue.cluster_version() >= minimum || cx.ticks < REPORT_TICKS {
        return None;
    }
    let is_new = meta.catalogue.is_untouched();
    let heard = peers
        .heard()
        .map(|peer| &peer.hello.profile)
        .filter(|own| own.version() < minimum)
        .map(|own| &own.name);
    // The oldest releases exchange no heartbeats with this one. A rescue beside them would split the cluster.
    let unheard = peers.routes.peers.iter().filter(|own| !own.speaks_frames && !is_new).map(|own| &own.name);
    let remedy = match heard.chain(unheard).next() {
        Some(name) => format!(
            "server {name:?} does not support it; upgrade all servers to {} first, or stop all servers and start them \
             with this release",
            ClusterVersion::LAST_RELEASE
        ),
        None if is_new => return None,
        None if meta.view().leader().is_some() => {
            "the meta leader has not granted that; start or remove the servers that are offline".to_owned()
        }
        None => {
            "that takes a majority of the servers; start the others, or rescue the cluster if they are lost"
                .to_owned()
        }
    };
    Some(format!("this server opens no stream until cluster version {minimum} is finalized, and {remedy}"))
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
            cluster_version: self.catalogue.cluster_version().0,
            supported_version: self.supported.0,
            state,
            reason,
        }
    }
}
