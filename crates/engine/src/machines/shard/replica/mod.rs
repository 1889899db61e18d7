//! One stream replica, made of parts that keep their state private.
//!
//! A part works on the [`Local`] copy and never calls the replica. It returns a failure or a decision, and
//! [`Replica`] takes all parts through the change of role or store that follows.
//!
//! | Part | Owns |
//! |---|---|
//! | `log` | Uncommitted bytes, the log of a memory stream, and checkpoints |
//! | `leadership` | What is known of the leader, and the input of `planning::leadership::plan` |
//! | `integrity` | Digest checks and repairs |
//! | `recovery` | The rest of the log of a copy that has left its group, and the fate of its files |
//! | `clients` | Subscriptions, requests, waiting input, read barriers, and pulls that follow a leader change |
//! | `reports` | The status, and the durable consumers that the meta leader records |
//!
//! The methods of [`Replica`] are in `turn` and `role`.

mod clients;
mod integrity;
mod leadership;
mod local;
mod log;
mod recovery;
mod reports;
mod role;
mod turn;

use std::sync::atomic::Ordering::Relaxed;

use multiraft::NodeId;
use store::Timestamp;

use crate::machines::shard::context::Context;
use crate::runtime::input::Assign;
pub(super) use clients::EarlyInput;
use clients::pull_inboxes::PullInboxes;
use clients::replica_reads::ReplicaReads;
use clients::{Clients, Subscriber};
use integrity::Integrity;
pub(super) use integrity::serve_repair;
use leadership::Leadership;
pub(super) use leadership::Occasion;
pub(super) use local::Local;
pub(super) use local::stage::Stage;
use log::{Checkpointer, Log};
use recovery::Recovery;
use reports::durable_reports::DurableReports;
use reports::lost_updates;
use reports::status::Reporter;
pub(super) use role::open::{Retry, Unopened};

pub(super) struct Replica {
    pub(super) local: Local,
    pub(super) log: Log,
    pub(super) checkpoints: Checkpointer,
    pub(super) leadership: Leadership,
    pub(super) integrity: Integrity,
    /// It was opened with messages, or its scrub has begun, and no pass has ended since.
    pub(super) needs_scrub: bool,
    /// The memory of its open block that the shard has counted, by `OpenPart`.
    pub(super) open_bytes: [u64; 2],
    /// When it frees the buffers of a burst.
    shrink_at: Option<Timestamp>,
    pub(super) clients: Clients,
    pub(super) pull_inboxes: PullInboxes,
    replica_reads: ReplicaReads,
    durable_reports: DurableReports,
    recovery: Recovery,
}

impl Replica {
    fn new(local: Local, assign: &Assign) -> Self {
        Self {
            needs_scrub: local.stream.store().state().messages > 0,
            local,
            log: Log::default(),
            checkpoints: Checkpointer::new(assign.log.released.index),
            leadership: Leadership::default(),
            integrity: Integrity::default(),
            open_bytes: [0; 2],
            shrink_at: None,
            clients: Clients::default(),
            pull_inboxes: PullInboxes::default(),
            replica_reads: ReplicaReads::default(),
            durable_reports: DurableReports::default(),
            recovery: Recovery::default(),
        }
    }

    /// False for a healthy idle replica, so that very many of them stay cheap.
    pub(super) fn needs_maintenance(&self) -> bool {
        !self.leadership.watch().is_idle_at(self.local.applied.index)
            || !self.local.is_readable()
            || self.integrity.is_repairing()
            || self.log.retains_entries()
            || self.local.entry.leader().is_none()
            || self.local.entry.answers_for_origin.load(Relaxed)
            || !self.local.asset.assignment.is_settled
            || lost_updates::lost_config(&self.local).is_some()
    }

    /// Does the work of one maintenance round. Returns the number of rounds that it has had no leader.
    pub(super) fn maintain(&mut self, cx: &mut Context) -> u32 {
        self.leadership.end_round(&self.local, cx);
        if self.integrity.is_repairing() {
            self.integrity.retry_repair(&mut self.local, cx);
        }
        if self.integrity.holds_scale_down() {
            self.reconcile(cx);
        }
        self.report_lasting_damage(cx);
        self.log.trim_retained(&self.local, cx);
        self.replica_reads.maintain_mirror_state(&self.local, cx);
        self.subscriber(cx).update_fallback(cx);
        cx.agenda.reports.insert(self.local.group);
        self.leadership.watch().leaderless_rounds()
    }

    pub(super) fn handle_mirror_state(&mut self, cx: &mut Context, from: NodeId, is_current: bool) {
        self.replica_reads.handle_mirror_state(&self.local, cx, from, is_current);
        self.subscriber(cx).update_fallback(cx);
    }

    pub(super) fn reporter(&self) -> Reporter<'_> {
        let Self { local, leadership, integrity, checkpoints, .. } = self;
        Reporter { local, leadership, integrity, checkpoints }
    }

    fn subscriber(&mut self, cx: &Context) -> Subscriber<'_> {
        self.clients.subscriber(&self.local, cx)
    }
}

impl std::fmt::Display for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&self.local, f)
    }
}
