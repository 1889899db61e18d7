//! Keeps the cluster out of a directory in which a copy of its stores writes. See [`backup::Claim`].
//!
//! Every server checks the claims before it writes or deletes. A writer asks the meta leader for a new claim. A meta
//! leader that finds another writer's claim leaves the directory to that writer, and moves the cluster to a new one.
//! Backups thus need no meta quorum, and two writers share a directory for about one [`period`] at most.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use backup::{Claim, ClusterId, Error};
use futures::FutureExt as _;
use futures::task::AtomicWaker;

use super::context::{ClaimListing, Context};
use super::engine_calls::change;
use crate::catalogue::{BackupClaim, BackupMove};
use crate::peer::frame::BackupFrame;
use crate::runtime::input::Change;

const PERIOD_MAX: Duration = Duration::from_secs(10);
/// Old claims are deleted once there are so many.
const DELETE_BATCH: usize = 16;

/// How long a listing is trusted, and the shortest time between two claims.
fn period(cx: &Context) -> Duration {
    cx.settings.interval.min(PERIOD_MAX)
}

fn own_claim(cx: &Context) -> BackupClaim {
    cx.shared.cluster.load().backup
}

/// Whether the listed claims, or the catalogue, show that the directory is no longer this cluster's.
fn is_contested(cx: &Context, listed: &[Claim]) -> bool {
    let BackupClaim { claim, moved } = own_claim(cx);
    claim.is_contested(listed) || moved.is_some_and(|own| own.to != cx.cluster.id.0)
}

fn request_renewal(cx: &Context) {
    let view = cx.shared.cluster.load_full();
    if let Some(leader) = if cx.shared.config.clustered { view.meta_leader } else { Some(view.node) } {
        cx.send(leader, BackupFrame::RenewClaim);
    }
}

/// Fails unless the server may write to the directory. The meta leader then makes a new claim.
pub(super) async fn before_write(cx: &Context) -> Result<(), Error> {
    check(cx).await?;
    request_renewal(cx);
    Ok(())
}

/// Fails unless the directory is this cluster's, so that the server may delete there.
pub(super) async fn check(cx: &Context) -> Result<(), Error> {
    // The copy of a single volume could never make a claim that gives it away.
    if cx.shared.config.clustered && !cx.was_uncontested.get() && !cx.shared.cluster.load().is_registered {
        let reason = "the server has not joined its cluster since it started, so it may run on a copy of a volume; \
                      its backup continues once it follows a meta leader";
        return Err(Error::Unclaimed(reason.to_owned()));
    }
    let listed = list(cx).await?;
    if is_contested(cx, &listed) {
        request_renewal(cx);
        // This server's catalogue may lag, or the meta leader may be about to move the backup.
        cx.sleep(cx.scan_period()).await;
    }
    if is_contested(cx, &listed) {
        return Err(Error::Unclaimed(format!(
            "{} has a claim that this server does not know, so a copy of the cluster's volumes may write \
                 there; the backup continues once the server follows a meta leader",
            cx.cluster.repository.url(&cx.cluster.id.to_string())
        )));
    }
    cx.was_uncontested.set(true);
    Ok(())
}

async fn list(cx: &Context) -> Result<Rc<[Claim]>, Error> {
    let now = cx.now().monotonic;
    let is_usable = |(began, listing): &(Duration, ClaimListing)| {
        now < *began + period(cx) && !matches!(listing.peek(), Some(Err(_)))
    };
    let recent = cx.claim_listing.take().filter(is_usable);
    let (began, listing) = recent.unwrap_or_else(|| {
        let cluster = cx.cluster.clone();
        let list = async move { cluster.claims().await.map(Rc::from).map_err(|error| error.to_string()) };
        (now, list.boxed_local().shared())
    });
    cx.claim_listing.replace(Some((began, listing.clone())));
    listing.await.map_err(Error::Unclaimed)
}

/// The meta leader's part.
#[derive(Default)]
pub(super) struct Claimant {
    wants_renewal: Cell<bool>,
    wants_check: Cell<bool>,
    /// The monotonic time before which no further check is made on request.
    next_check: Cell<Duration>,
    waker: AtomicWaker,
    problem: RefCell<Option<String>>,
}

impl Claimant {
    pub(super) fn request_renewal(&self) {
        self.wants_renewal.set(true);
        self.waker.wake();
    }

    /// Looks for another writer, which an idle cluster would not notice otherwise.
    pub(super) fn request_check(&self, cx: &Context) {
        let now = cx.now().monotonic;
        if self.next_check.get() <= now {
            self.next_check.set(now + cx.prune_period());
            self.wants_check.set(true);
            self.waker.wake();
        }
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.problem.borrow().clone()
    }

    /// Serves the requests. It never returns.
    pub(super) async fn run(&self, cx: &Context) {
        let mut failures = 0;
        loop {
            let renews = std::future::poll_fn(|task| {
                self.waker.register(task.waker());
                let (renews, checks) = (self.wants_renewal.take(), self.wants_check.take());
                if renews || checks { Poll::Ready(renews) } else { Poll::Pending }
            })
            .await;
            let result = update(cx, renews).await;
            let problem = result.as_ref().err().filter(|_| renews).map(ToString::to_string);
            failures = if problem.is_some() { failures + 1 } else { 0 };
            if let Some(problem) = problem.as_ref().filter(|_| failures == 1) {
                tracing::warn!("JetStream backup: {problem}");
            }
            self.problem.replace(problem);
            let pause = result.ok().flatten();
            if renews && pause.is_none() {
                self.request_renewal();
            }
            match failures {
                0 => cx.sleep(pause.unwrap_or_else(|| period(cx))).await,
                _ => cx.back_off(failures).await,
            }
        }
    }
}

/// Moves the backup if its directory is contested. Otherwise replaces the claim if it `renews`. Returns the time until
/// the next claim, or `None` if this server could not act as the meta leader.
async fn update(cx: &Context, renews: bool) -> Result<Option<Duration>, Error> {
    let listed = cx.cluster.claims().await?;
    // After the barrier, the catalogue has every claim of this cluster that the listing can have.
    if is_contested(cx, &listed) && change(&cx.shared, Change::Barrier).await.is_err() {
        return Ok(None);
    }
    let own = own_claim(cx);
    let claim = Claim { serial: own.claim.serial + 1, token: cx.shared.host.random() };
    if own.moved.is_some_and(|own| own.to != cx.cluster.id.0) {
        return Ok(None);
    } else if own.claim.is_contested(&listed) {
        return Ok(leave(cx, claim).await.then(|| period(cx)));
    }
    cx.was_uncontested.set(true);
    if !renews {
        return Ok(Some(period(cx)));
    }
    // A cluster whose claims never arrive must not count past those of another writer.
    let mut replaced = listed;
    if own.claim.serial > 0 && !replaced.contains(&own.claim) {
        cx.cluster.write_claim(own.claim).await?;
        replaced.push(own.claim);
    }
    if !commit(cx, BackupClaim { claim, ..own }).await {
        return Ok(None);
    }
    cx.cluster.write_claim(claim).await?;
    if replaced.len() >= DELETE_BATCH
        && let Err(error) = cx.cluster.delete_claims(&replaced).await
    {
        // The retention reports a bucket that refuses deletes. Every write lists the claims, so they must not pile up.
        tracing::debug!("JetStream backup: {error}");
        if replaced.len() >= 2 * DELETE_BATCH {
            return Ok(Some(cx.prune_period().max(period(cx))));
        }
    }
    Ok(Some(period(cx)))
}

async fn commit(cx: &Context, next: BackupClaim) -> bool {
    change(&cx.shared, Change::ClaimBackup(next)).await.is_ok() && own_claim(cx) == next
}

/// Every server starts its backup again when it applies this.
async fn leave(cx: &Context, claim: Claim) -> bool {
    // The first half of the id stays, by which the operator tells a move from a cluster on new volumes.
    let from = cx.cluster.id.0;
    let to = from ^ (cx.shared.host.random() >> 32).max(1);
    let moved = Some(BackupMove { from, to, may_be_rollback: !cx.was_uncontested.get() });
    tracing::warn!(
        "JetStream leaves {} to another writer, and continues its backup under the cluster id {}. Either a copy of \
         these volumes has run with the same URL, or they were rolled back. The earlier points stay where they are",
        cx.cluster.repository.url(&cx.cluster.id.to_string()),
        ClusterId(to)
    );
    commit(cx, BackupClaim { claim, moved }).await
}

/// Fails if a restore that names no source could mean another history than the one in this cluster's directory.
/// `is_default` is true if it names no time or backup either.
pub(super) async fn check_source(
    cx: &Context,
    cluster: &backup::Cluster,
    is_default: bool,
) -> Result<(), Error> {
    let url = |id: ClusterId| cluster.repository.url(&id.to_string());
    let listed = cluster.claims().await?;
    if is_contested(cx, &listed) {
        request_renewal(cx);
        return Err(Error::Unclaimed(format!(
            "another writer has claimed {0}, so its newest points may not be this cluster's; to restore from it \
             anyway, name the source cluster id {1} and a time or backup",
            url(cluster.id),
            cluster.id
        )));
    }
    let Some(moved) = own_claim(cx).moved.filter(|own| own.may_be_rollback && is_default) else {
        return Ok(());
    };
    let other = backup::Cluster { repository: cluster.repository.clone(), id: ClusterId(moved.from) };
    if other.lists().await?.is_empty() {
        return Ok(());
    }
    Err(Error::Unclaimed(format!(
        "the backup has two histories, because the volumes were copied or rolled back, so you have to choose: name \
         the source cluster id {} for this cluster's streams, or {} for the other history",
        cluster.id, other.id
    )))
}

/// Adds the directory that the cluster has left to an error about a missing point.
pub(super) fn with_earlier_directory(cx: &Context, error: Error) -> Error {
    match (error, own_claim(cx).moved) {
        (Error::NotFound(text), Some(moved)) => Error::NotFound(format!(
            "{text}. This cluster's earlier points have the source cluster id {}",
            ClusterId(moved.from)
        )),
        (error, _) => error,
    }
}
