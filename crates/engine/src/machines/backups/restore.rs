//! Restores one stream from a restore point, through a [`Draft`]. A failure leaves nothing behind.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::backup::Restored;
use api::jetstream::metadata::RESTORE_ID;
use api::jetstream::request::StreamRequest;
use api::jetstream::stream::StreamConfig;
use backup::{Archive, Point};
use futures::lock::Mutex;
use store::Timestamp;

use super::context::Context;
use super::engine_calls::{change, in_background, stream_barrier};
use crate::catalogue::Asset;
use crate::directory::{AccountEntry, StreamEntry};
use crate::planning::dead_letter_cycles;
use crate::runtime::input::{Change, StreamChange};
use crate::storage::draft::Draft;

/// Larger streams are restored one at a time, which bounds memory and the meta leader's disk space.
const SMALL_BYTES_MAX: u64 = 1 << 20;
const SETTLE_POLL: Duration = Duration::from_millis(50);
/// For the errors whose texts are those of nats-server, and name no remedy.
const REMEDIES: [(ErrorCode, &str); 3] = [
    (
        ErrorCode::STORAGE_RESOURCES_EXCEEDED,
        "raise the account's max_file (disk_storage in a JWT) or the server's max_file_store",
    ),
    (ErrorCode::MAXIMUM_STREAMS_LIMIT, "raise the account's max_streams"),
    (
        ErrorCode::STREAM_SUBJECT_OVERLAP,
        "change that stream's subjects, or restore a copy under another name",
    ),
];

/// A stream to restore.
pub(super) struct Target {
    pub(super) account: String,
    /// The name that it gets.
    pub(super) name: String,
    pub(super) is_copy: bool,
    pub(super) point: Point,
    /// Set if a person has to choose between `point` and one from before a fault.
    pub(super) question: Option<String>,
    /// The last sequence and timestamp of its mirrors in this restore. New messages get later sequences.
    pub(super) mirrored: (u64, Timestamp),
}

/// Why a stream is not restored.
pub(super) enum Obstacle {
    Exists,
    /// Its account does not exist, or has no JetStream.
    NoAccount,
    /// It exceeds a limit of its account.
    OverQuota(String),
    /// It exceeds a storage limit, which is not known to be its account's.
    NoRoom(String),
    /// See [`Target::question`].
    Contested(String),
    /// It may pass.
    Delayed(String),
    Failed(String),
}

impl Obstacle {
    /// A lack of servers is only a delay, because those of a new cluster may still be joining.
    fn of_reservation(error: ApiError, replicas: i64) -> Self {
        if !ErrorCode::CLUSTER_NO_PEERS.is(&error) {
            return error.into();
        }
        Self::Delayed(format!(
            "{}; it has num_replicas {replicas}, so start that many servers that match its placement and have space \
             for it, or restore it on a server without a cluster",
            error.description
        ))
    }
}

impl From<ApiError> for Obstacle {
    fn from(error: ApiError) -> Self {
        let delays =
            [ErrorCode::CLUSTER_NOT_LEADER, ErrorCode::CLUSTER_NOT_AVAIL, ErrorCode::CLUSTER_NO_PEERS];
        if ErrorCode::STREAM_NAME_EXIST_RESTORE_FAILED.is(&error) {
            Self::Exists
        } else if delays.iter().any(|code| code.is(&error)) {
            Self::Delayed(error.description)
        } else if let Some((_, remedy)) = REMEDIES.iter().find(|(code, _)| code.is(&error)) {
            let kind = match () {
                () if ErrorCode::MAXIMUM_STREAMS_LIMIT.is(&error) => Self::OverQuota,
                () if ErrorCode::STORAGE_RESOURCES_EXCEEDED.is(&error) => Self::NoRoom,
                () => Self::Failed,
            };
            kind(format!("{}; {remedy}", error.description))
        } else {
            Self::Failed(error.description)
        }
    }
}

impl From<backup::Error> for Obstacle {
    fn from(error: backup::Error) -> Self {
        if may_pass(&error) { Self::Delayed(error.to_string()) } else { Self::Failed(error.to_string()) }
    }
}

/// The bucket has answered the search for the points. If it refuses requests now, the credentials have expired or were
/// revoked, and a reload can bring new ones.
fn may_pass(error: &backup::Error) -> bool {
    matches!(error, backup::Error::Request { .. })
}

/// Whether the account's own limit has no room for a stream of this size, or for its `max_bytes`.
fn exceeds_quota(account: &AccountEntry, config: &StreamConfig, bytes: u64) -> bool {
    let (limits, storage) = (account.limits.load(), config.storage);
    let replicas = usize::try_from(config.num_replicas).unwrap_or(1).max(1);
    // A tier counts one replica of its own streams, and a flat limit every replica of all streams.
    let reservation = |stream: &StreamConfig| match limits.account.is_tiered() {
        _ if stream.storage != storage => 0,
        true if stream.num_replicas != config.num_replicas => 0,
        true => stream.max_bytes.max(0),
        false => stream.max_bytes.max(0).saturating_mul(stream.num_replicas),
    };
    let streams = account.streams.read();
    let reserved = streams
        .values()
        .map(|it| reservation(&it.config()))
        .fold(reservation(config).max(1), i64::saturating_add);
    limits.account_exceeded(storage, replicas, bytes)
        || limits.account.tier(replicas).is_some_and(|tier| (0..reserved).contains(&tier.bytes_max(storage)))
}

pub(super) struct StreamRestore<'a> {
    pub(super) cx: &'a Context,
    pub(super) id: &'a str,
    pub(super) target: &'a Target,
    pub(super) status: &'a RefCell<Restored>,
    /// Held while a large stream is restored.
    pub(super) large: &'a Mutex<()>,
}

impl StreamRestore<'_> {
    /// Succeeds once all replicas have the stream, and it accepts messages.
    pub(super) async fn run(&self) -> Result<(), Obstacle> {
        let Target { account, name, point, question, .. } = self.target;
        self.cx.shared.host.load_account(account);
        let Some(account) = self.cx.shared.directory.account(account) else {
            return Err(Obstacle::NoAccount);
        };
        match (account.stream(name.as_bytes()), question) {
            (Some(existing), _) if self.has_created(&existing) => {
                self.await_replicas(&account).await;
                return Ok(());
            }
            // It asks before anyone deletes the stream to make room.
            (_, Some(question)) => return Err(Obstacle::Contested(question.clone())),
            (Some(_), None) => return Err(Obstacle::Exists),
            (None, None) => {}
        }
        let mut archive = Archive::open(&self.cx.cluster.repository, point).await?;
        let is_large = archive.manifest.segment_bytes() > SMALL_BYTES_MAX;
        let _turn = if is_large { Some(self.large.lock().await) } else { None };
        let request = self.request(&mut archive);
        let (config, bytes) = (request.config.clone(), archive.manifest.state.bytes);
        match self.create(&account, request, archive, is_large).await {
            Err(Obstacle::NoRoom(reason)) if exceeds_quota(&account, &config, bytes) => {
                return Err(Obstacle::OverQuota(reason));
            }
            result => result?,
        }
        tracing::info!("JetStream restored stream '{} > {name}' from {}", account.name, point.dir.as_str());
        self.await_replicas(&account).await;
        Ok(())
    }

    async fn create(
        &self,
        account: &Arc<AccountEntry>,
        request: Box<StreamRequest>,
        archive: Archive,
        is_large: bool,
    ) -> Result<(), Obstacle> {
        let origin = self.cx.shared.cluster.load().node;
        let reserved = self.change(account, StreamChange::Reserve(request.clone(), origin)).await;
        let reserved =
            reserved.map_err(|error| Obstacle::of_reservation(error, request.config.num_replicas))?;
        let asset = reserved.ok_or_else(|| ApiError::from(ErrorCode::CLUSTER_NOT_AVAIL))?;
        let (storage, outside) = (Arc::clone(&self.cx.shared.storage), self.cx.shared.isolated(account));
        // The limit guards against clients' archives. These messages were stored before.
        let open = move || Draft::open(storage, outside, asset, i32::MAX as usize, Vec::new()).map(Box::new);
        let draft = in_background(&self.cx.shared, open).await?;
        let mut draft = self.fill(draft, archive, is_large).await?;
        let consumers = draft.consumer_configs();
        let _guards = dead_letter_cycles::check_restored(account, &draft.asset.config, &consumers)?;
        self.change(account, StreamChange::Adopt(request, draft, origin)).await?;
        Ok(())
    }

    fn has_created(&self, stream: &StreamEntry) -> bool {
        stream.config().metadata.get(RESTORE_ID).is_some_and(|id| id == self.id)
    }

    fn request(&self, archive: &mut Archive) -> Box<StreamRequest> {
        if self.target.is_copy {
            archive.make_copy(&self.target.name);
        } else {
            let (manifest, mut taken) = (&mut archive.manifest, self.target.point.name.time);
            let (sequence, time) = self.target.mirrored;
            if manifest.config.mirror.is_none() && sequence > manifest.state.last_seq {
                (manifest.state.last_seq, taken) = (sequence, taken.max(time));
            }
            manifest.branch(taken, self.cx.now().wall);
        }
        let mut config = archive.manifest.config.clone();
        if !self.cx.shared.config.clustered {
            (config.num_replicas, config.placement) = (1, None);
        }
        config.metadata.insert(RESTORE_ID.to_owned(), self.id.to_owned());
        Box::new(StreamRequest { config, pedantic: false, storage_given: true })
    }

    async fn change(
        &self,
        account: &Arc<AccountEntry>,
        wanted: StreamChange,
    ) -> Result<Option<Arc<Asset>>, ApiError> {
        let (account, name) = (Arc::clone(account), self.target.name.clone());
        change(&self.cx.shared, Change::Stream { account, name, change: wanted }).await
    }

    /// Writes the archive into the draft, and makes that durable. It outwaits a bucket that fails or refuses it.
    async fn fill(
        &self,
        mut draft: Box<Draft>,
        mut archive: Archive,
        is_large: bool,
    ) -> Result<Box<Draft>, Obstacle> {
        let (shared, mut failures) = (&self.cx.shared, 0);
        loop {
            if is_large {
                let mut status = self.status.borrow_mut();
                status.current = format!("{}/{}", self.target.account, self.target.name);
                (status.bytes, status.bytes_done) = (archive.manifest.segment_bytes(), archive.bytes_done);
            }
            match archive.next().await {
                Ok(Some(chunk)) => {
                    if std::mem::take(&mut failures) > 0 {
                        self.status.borrow_mut().message.clear();
                    }
                    let push = move || draft.push(&chunk).map(|()| draft).map_err(|error| error.answer());
                    draft = in_background(shared, push).await?;
                }
                Ok(None) => {
                    let finish = move || draft.finish().map(|()| draft).map_err(|error| error.answer());
                    return Ok(in_background(shared, finish).await?);
                }
                Err(error) if may_pass(&error) => {
                    failures += 1;
                    self.status.borrow_mut().message = error.to_string();
                    self.cx.sleep(self.cx.retry_delay(failures) / 10).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn await_replicas(&self, account: &AccountEntry) {
        let name = self.target.name.as_bytes();
        while account.stream(name).is_some_and(|stream| !stream.asset.load().assignment.is_settled) {
            self.cx.sleep(SETTLE_POLL).await;
        }
        // A stream that stays on this server alone is settled before its shard has subscribed to its subjects.
        if let Some(stream) =
            account.stream(name).filter(|own| own.is_local() && own.config().num_replicas == 1)
            && let Err(error) = stream_barrier(&self.cx.shared, stream.group).await
        {
            tracing::warn!(
                "JetStream cannot query the restored stream '{} > {}': {}",
                account.name,
                stream.name,
                error.description
            );
        }
    }
}
