//! `BACKUP.RESTORE`: finds the restore points, and restores the streams that do not exist.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use api::jetstream::backup::{LISTED_MAX, Omitted, Restore, Restored, State};
use backup::{Cluster, ClusterId, Error, Predecessors, Repository, Retry, Selection};
use futures::lock::Mutex;
use futures::{StreamExt as _, stream};
use store::Timestamp;

use super::claims;
use super::context::Context;
use super::mirrors::find_mirrored;
use super::restore::{Obstacle, StreamRestore, Target};
use crate::base::clock::api_time;

const PARALLEL_STREAMS: usize = 8;
/// How long a bootstrap from the newest cluster keeps the restored accounts waiting for missing ones.
const ACCOUNT_WAIT: Duration = Duration::from_mins(4);

/// One restore request. It makes one pass over the remaining streams each time that it is run.
pub(super) struct RestoreJob {
    pub(super) request: Restore,
    pub(super) status: RefCell<Restored>,
    /// `None` until the restore points have been found.
    remaining: RefCell<Option<Vec<Target>>>,
    /// The errors about streams that the named backup has lost.
    lost: RefCell<Vec<String>>,
    /// [`Selection::notes`].
    notes: RefCell<Vec<String>>,
    /// The end of the first pass that missed an account.
    lacks_accounts_since: OnceCell<Duration>,
}

impl RestoreJob {
    pub(super) fn new(request: Restore) -> Self {
        let (status, remaining, lost, notes, lacks_accounts_since) = Default::default();
        Self { request, status, remaining, lost, notes, lacks_accounts_since }
    }

    /// Checks the parts of a request that need no bucket.
    pub(super) fn validate(request: &Restore) -> Result<(), String> {
        if request.time.is_some() && !request.backup.is_empty() {
            return Err(format!("the restore names both a time and backup {:?}; remove one", request.backup));
        }
        if !request.source_cluster_id.is_empty() {
            request.source_cluster_id.parse::<ClusterId>()?;
        }
        let mut names = BTreeSet::new();
        for stream in &request.streams {
            let (account, name) =
                (&stream.account, if stream.copy_as.is_empty() { &stream.name } else { &stream.copy_as });
            if account.is_empty() || stream.name.is_empty() {
                return Err(format!(
                    "cannot restore stream {:?} of account {account:?}; name both the stream and its account",
                    stream.name
                ));
            }
            if !api::jetstream::name::is_valid(name) {
                return Err(format!(
                    "invalid stream name {name:?} in account {account:?}; use a name without white space, slashes, \
                     '.', '*' or '>'"
                ));
            }
            if !names.insert((account, name)) {
                return Err(format!(
                    "stream {name:?} of account {account:?} would be restored twice; remove one"
                ));
            }
        }
        Ok(())
    }

    /// Whether a later request with the same id asks for the same, perhaps with the defaults filled in.
    pub(super) fn matches(&self, request: &Restore) -> bool {
        let (own, status) = (&self.request, self.status.borrow());
        (&own.streams, &own.backup) == (&request.streams, &request.backup)
            && (request.time == own.time || request.time == status.time)
            && [&own.source_cluster_id, &status.source_cluster_id].contains(&&request.source_cluster_id)
    }

    pub(super) async fn run(&self, cx: &Context, large: &Mutex<()>) {
        let targets = match self.remaining.take() {
            Some(targets) => targets,
            None => match self.find_targets(cx).await {
                Ok(targets) => targets,
                Err(error) => {
                    let mut status = self.status.borrow_mut();
                    status.state = State::Failed;
                    return status.message = claims::with_earlier_directory(cx, error).to_string();
                }
            },
        };
        let restore = async |target: Target| {
            let (id, status) = (&self.request.id, &self.status);
            let restore = StreamRestore { cx, id, target: &target, status, large };
            let result = restore.run().await;
            self.status.borrow_mut().streams_done += u64::from(result.is_ok());
            result.err().map(|obstacle| (target, obstacle))
        };
        let results = stream::iter(targets).map(&restore).buffer_unordered(PARALLEL_STREAMS);
        let mut left = results.filter_map(std::future::ready).collect().await;
        self.omit_blocked(cx, &mut left);
        self.conclude(left);
    }

    /// A tenant that has left or has lowered its limits below its usage, or a stream that awaits a person's choice, must
    /// not hold up the recovery of the others.
    fn omit_blocked(&self, cx: &Context, left: &mut Vec<(Target, Obstacle)>) {
        let (mut status, now) = (self.status.borrow_mut(), cx.now().monotonic);
        if !self.request.newest || status.streams_done == 0 {
            return;
        }
        let is_blocked = |(_, obstacle): &(Target, Obstacle)| match obstacle {
            Obstacle::NoAccount => now >= *self.lacks_accounts_since.get_or_init(|| now) + ACCOUNT_WAIT,
            Obstacle::OverQuota(_) | Obstacle::Contested(_) => true,
            _ => false,
        };
        if !left.iter().all(is_blocked) {
            return;
        }
        let mut notes = self.notes.borrow_mut();
        if let Some((Target { account, name, .. }, _)) = left.iter().find(|(own, _)| own.question.is_none()) {
            let note = format!(
                "streams whose account is missing or has no room stay in the bucket, such as {account}/{name}"
            );
            tracing::warn!("JetStream restore {:?}: {note}", self.request.id);
            notes.push(note);
        }
        notes.extend(left.iter().filter_map(|(Target { account, name, question, .. }, _)| {
            Some(format!("left out stream {account}/{name}: {}", question.as_ref()?))
        }));
        // A missing account may be back under another name, which the list lacks.
        status.omitted_more |= left.iter().any(|(_, obstacle)| matches!(obstacle, Obstacle::NoAccount))
            || left.len() + status.omitted.len() > LISTED_MAX;
        for (Target { account, name, point, .. }, _) in left.drain(..).take(LISTED_MAX) {
            let (source_cluster_id, time) = (status.source_cluster_id.clone(), api_time(point.name.time));
            status.omitted.insert(0, Omitted { account, name, source_cluster_id, time });
        }
        status.omitted.truncate(LISTED_MAX);
    }

    /// The search reads objects of every stream, so it repeats only the requests that fail.
    async fn find_targets(&self, cx: &Context) -> Result<Vec<Target>, Error> {
        let (repository, retries) = cx.cluster.repository.with_retries();
        let pause = async |retry: Retry| {
            self.status.borrow_mut().message = retry.error.to_string();
            cx.sleep(cx.retry_delay(retry.failures) / 10).await;
            drop(retry);
        };
        // Dropping the repository ends `retries`.
        let search = async move { self.select_points(cx, &repository).await };
        let (targets, ()) = futures::future::join(search, retries.for_each_concurrent(None, &pause)).await;
        self.status.borrow_mut().message.clear();
        targets
    }

    /// The cluster to restore from, and for a bootstrap the backups whose streams it has to account for.
    async fn find_source(
        &self,
        own: ClusterId,
        repository: &Repository,
    ) -> Result<(Option<ClusterId>, Predecessors), Error> {
        let named = self.request.source_cluster_id.parse().ok();
        if !self.request.bootstrap {
            return Ok((named.or(Some(own)), Predecessors::default()));
        }
        // The newest cluster may have been lost before it had all the streams of an older one.
        let ids = match named {
            _ if self.request.newest => {
                backup::clusters(repository).await?.into_iter().filter(|id| *id != own).collect()
            }
            Some(id) => vec![id],
            None => vec![backup::source_cluster(repository, Some(own)).await?],
        };
        let predecessors = Predecessors::read(repository, &ids).await?;
        let newest = predecessors.last_write().map(|(_, id)| id);
        Ok((named.or(newest).or_else(|| ids.first().copied()), predecessors))
    }

    /// The last write of a cluster that has written after the named source of a bootstrap. It only serves a warning, so
    /// an error must not delay the restore.
    async fn find_newer(&self, cx: &Context, source: &Predecessors) -> Option<(Timestamp, ClusterId)> {
        let (since, source) = source.last_write().filter(|_| !self.request.newest)?;
        let mut others = backup::clusters(&cx.cluster.repository).await.ok()?;
        others.retain(|id| ![source, cx.cluster.id].contains(id));
        let others = Predecessors::read(&cx.cluster.repository, &others).await.ok()?;
        others.last_write().filter(|(time, _)| *time > since)
    }

    async fn select_points(&self, cx: &Context, repository: &Repository) -> Result<Vec<Target>, Error> {
        let (request, now) = (&self.request, cx.now().wall);
        let (Some(id), predecessors) = self.find_source(cx.cluster.id, repository).await? else {
            self.notes.borrow_mut().push(format!("{} has no backup of another cluster", repository.url("")));
            return Ok(Vec::new());
        };
        let cluster = Cluster { repository: repository.clone(), id };
        if !request.bootstrap && request.source_cluster_id.is_empty() {
            claims::check_source(cx, &cluster, request.time.is_none() && request.backup.is_empty()).await?;
        }
        let time = match request.time {
            Some(time) => jetstream::timestamp(time),
            None if request.backup.is_empty() => Selection::LATEST,
            None => cluster.time_of(&request.backup, now).await?,
        };
        let names: Vec<_> =
            request.streams.iter().map(|own| (own.account.as_str(), own.name.as_str())).collect();
        let mut selection = match names.is_empty() {
            true => Selection::all(&cluster, time, now).await?,
            false => Selection::named(&cluster, time, now, &names).await?,
        };
        let time =
            if time == Selection::LATEST { selection.time().map_or(now, |own| own.max(now)) } else { time };
        let lost = if request.backup.is_empty() { Vec::new() } else { selection.take_lost(&cluster) };
        *self.lost.borrow_mut() = lost.iter().map(ToString::to_string).collect();
        let (omitted, omitted_more) = predecessors.omitted(repository, &selection).await?;
        let newer = self.find_newer(cx, &predecessors).await;
        // The caller repeats it, and a new meta leader would then restore the points after a fault.
        let time = selection.is_repeatable().then(|| api_time(time));
        let Selection { points, skipped, notes, mut questions, mirrors, .. } = selection;
        for (number, question) in &questions {
            let (account, name, _) = &points[*number];
            tracing::warn!("JetStream restore {:?}: stream {account}/{name}: {question}", request.id);
        }
        notes.iter().for_each(|note| tracing::warn!("JetStream restore {:?}: {note}", request.id));
        *self.notes.borrow_mut() = notes;
        *self.status.borrow_mut() = Restored {
            source_cluster_id: id.to_string(),
            time,
            data_time: points.iter().map(|(.., point)| point.name.time).max().map(api_time),
            newer_cluster_id: newer.map_or_else(String::new, |(_, id)| id.to_string()),
            newer_time: newer.map(|(time, _)| api_time(time)),
            streams: (points.len() + lost.len()) as u64,
            skipped: skipped.iter().take(LISTED_MAX).map(ToString::to_string).collect(),
            omitted,
            omitted_more,
            ..Restored::default()
        };
        let target = |(number, (account, name, point)): (usize, (String, String, _))| {
            let copy = request.streams.get(number).map(|own| &own.copy_as).filter(|name| !name.is_empty());
            Target {
                account,
                name: copy.cloned().unwrap_or(name),
                is_copy: copy.is_some(),
                point,
                question: questions.remove(&number),
                mirrored: Default::default(),
            }
        };
        let mut targets: Vec<_> = points.into_iter().enumerate().map(target).collect();
        find_mirrored(&mirrors, &mut targets);
        Ok(targets)
    }

    /// Sets the state after a pass. A stream that fails does not keep the others from being restored.
    fn conclude(&self, left: Vec<(Target, Obstacle)>) {
        let (mut existing, mut delays, mut failures) = (Vec::new(), Vec::new(), self.lost.borrow().clone());
        for (Target { account, name, .. }, obstacle) in &left {
            match obstacle {
                Obstacle::Exists => existing.push(format!("{account}/{name}")),
                Obstacle::NoAccount => delays.push(format!(
                    "stream {account}/{name}: its account does not exist, or has no JetStream; add it"
                )),
                Obstacle::Delayed(reason) => delays.push(format!("stream {account}/{name}: {reason}")),
                Obstacle::Contested(question) if self.request.bootstrap => failures.push(format!(
                    "stream {account}/{name}: {question}. Name the source cluster {}; in Kubernetes, create that \
                     NatsRestore before you remove spec.bootstrap",
                    self.status.borrow().source_cluster_id
                )),
                Obstacle::Contested(reason)
                | Obstacle::Failed(reason)
                | Obstacle::NoRoom(reason)
                | Obstacle::OverQuota(reason) => failures.push(format!("stream {account}/{name}: {reason}")),
            }
        }
        let summary = |mut reasons: Vec<String>| {
            reasons.sort();
            match reasons.len() {
                0 => String::new(),
                1 => reasons.swap_remove(0),
                count => format!("{} (and {} more)", reasons[0], count - 1),
            }
        };
        let mut status = self.status.borrow_mut();
        (status.state, status.message) = match () {
            () if !delays.is_empty() => (State::Running, summary(delays)),
            () if !failures.is_empty() => (State::Failed, summary(failures)),
            () if !existing.is_empty() => (State::Waiting, summary(self.notes.borrow().clone())),
            () => (State::Completed, summary(self.notes.borrow().clone())),
        };
        existing.sort();
        existing.truncate(LISTED_MAX);
        (status.existing, status.current, status.bytes, status.bytes_done) = (existing, String::new(), 0, 0);
        *self.remaining.borrow_mut() = Some(left.into_iter().map(|(target, _)| target).collect());
    }
}

#[cfg(test)]
mod tests {
    use api::jetstream::backup::StreamSelection;

    use super::*;

    #[test]
    fn an_error_quotes_the_name_that_is_missing_or_invalid() {
        for (account, name, copy_as, start) in [
            ("A", "", "COPY", r#"cannot restore stream "" of account "A"; name both"#),
            ("", "S", "", r#"cannot restore stream "S" of account ""; name both"#),
            ("A", "S", "a.b", r#"invalid stream name "a.b" in account "A"; use a name without"#),
        ] {
            let stream =
                StreamSelection { account: account.into(), name: name.into(), copy_as: copy_as.into() };
            let error =
                RestoreJob::validate(&Restore { streams: vec![stream], ..Restore::default() }).unwrap_err();
            assert!(error.starts_with(start), "{error}");
        }
    }
}
