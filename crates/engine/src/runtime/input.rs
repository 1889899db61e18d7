//! The inputs of the machines.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::jetstream::backup::{Create, Created, Info, Restore, Restored};
use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::request::{StreamMove, StreamRequest};
use api::jetstream::stream::{Placement, StreamConfig, StreamInfo};
use budget::Permit;
use bytes::Bytes;
use jetstream::stream::transfer::{Export, ExportError};
use jetstream::{Request, Response, Stream};
use multiraft::{Entry, GroupId, NodeId, Ticket};
use store::disk::Failure;
use store::stream::{CheckpointDone, Error as StoreError};

use crate::base::host::{Now, Outgoing};
use crate::base::mailbox::Weighted;
use crate::base::message::{Ack, Inbound};
use crate::base::wal_batch::Receipt;
use crate::catalogue::Asset;
use crate::directory::{AccountEntry, StreamEntry};
use crate::peer::cluster::GroupStatus;
use crate::peer::frame::{BackupFrame, Flow, Hello, MetaFrame, StreamFrame, Survey};
use crate::peer::link::Link;
use crate::peer::request::ApiRequest;
use crate::storage::discard::Discarded;
use crate::storage::draft::Draft;
use crate::storage::evidence::Evidence;
use crate::storage::layout::Storage;
use crate::storage::raft_log::GroupLog;
use crate::storage::stream_files::{self, Loaded, Source};

/// Receives the result of a request, on the thread of the machine that produced it.
///
/// The error `CLUSTER_NOT_LEADER` promises that the request was not executed, so it may be routed again.
pub(crate) type Respond<T = Response> = Box<dyn FnOnce(&mut Outgoing, Result<T, ApiError>) + Send>;

/// Inspects a stream on its leader.
pub(crate) type Probe = Box<dyn FnOnce(&mut Stream, &mut dyn jetstream::Outside) + Send>;

/// Runs on a shard's thread.
pub(crate) type Inspect = Box<dyn FnOnce(&dyn ShardView) + Send>;

/// Read access to a shard.
pub trait ShardView {
    /// The local replicas, in no particular order.
    fn streams(&self) -> Vec<(&AccountEntry, &Stream)>;
    /// The replication state of the local replicas, by group number.
    fn groups(&self) -> Vec<GroupStatus>;
}

/// Long work that a machine advances a little in each turn.
pub(crate) trait Task: Send {
    /// Returns the monotonic time of the next call, or `None` when finished. On a shard, `stream` is the
    /// task's stream unless that is gone.
    fn poll(&mut self, stream: Option<&mut Stream>, outgoing: &mut Outgoing, now: Now) -> Option<Duration>;
}

pub(crate) enum WalEvent {
    Persisted(Receipt),
    /// The answer to a `Record::Read`. Empty if the entries are unreadable.
    Entries {
        group: GroupId,
        first: u64,
        entries: Vec<Entry>,
    },
    /// The WAL needs the space that the group's entries occupy.
    Reclaim {
        group: GroupId,
    },
    Failed(Failure),
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum PeerEvent {
    Up,
    Down,
    /// It has stopped a leader without a handover.
    StoppedLeader,
    /// The link to it has room for a flow that had to wait.
    Room(Flow),
}

impl PeerEvent {
    pub(crate) fn apply(self, raft: &mut multiraft::Node, node: NodeId) {
        match self {
            Self::Up => raft.peer_up(node),
            Self::Down => raft.peer_down(node),
            Self::StoppedLeader => raft.wake_followers_of(node),
            Self::Room(Flow::Log(group)) => raft.resume(group),
            Self::Room(Flow::Transfer(_)) => {}
        }
    }
}

/// Input for one stream.
pub(crate) enum StreamInput {
    Client(ClientInput),
    Control(ControlInput),
}

impl From<ClientInput> for StreamInput {
    fn from(input: ClientInput) -> Self {
        Self::Client(input)
    }
}

impl From<ControlInput> for StreamInput {
    fn from(input: ControlInput) -> Self {
        Self::Control(input)
    }
}

/// Messages and requests, which a replica may hold back, relay or refuse. `shard::refusal` has the answer to each.
pub(crate) enum ClientInput {
    Publish(Inbound),
    /// Runs on the leader, in order with publishes. Dropped on any other replica.
    Probe(Probe),
    /// A publish found the mailbox full. This is its reply subject.
    Refuse(Bytes),
    Pull(Inbound),
    Ack(Ack),
    /// An ack for a stream that is opening, whose consumers are not known yet.
    EarlyAck(Inbound),
    FlowControl(Inbound),
    DirectGet(Inbound),
    /// A message for the numbered subscription of a mirror or source.
    Sourced(u64, Inbound),
    /// Interest in this watched subject has changed.
    Interest(Bytes),
    Request(Box<Request>, Respond),
    /// A read of the local replica's current state, for monitoring.
    Glance(Box<Request>, Respond),
    StepDown(Box<StepDown>, Respond<()>),
    /// The catalogue has a new configuration.
    Reconfigure,
}

/// Input that the shard handles, also for a stream without an open replica.
pub(crate) enum ControlInput {
    Task(Box<dyn Task>),
    Assign(Box<Assign>),
    /// The answer to a `Record::Reload`.
    Reopen(Box<GroupLog>),
    /// Close the local replica, and delete its files or set them aside.
    Depart(Departure),
    JobDone(Box<JobResult>),
    /// Data that a reader of the stream waits for is in the page cache.
    ReadDone,
    Exported(Box<Exported>),
    /// The WAL has confirmed a write that the replica made on another shard.
    Persisted(Ticket),
    /// Move the replica to the shard with this number, if that is possible soon.
    MoveTo(usize),
    Frame(NodeId, Box<StreamFrame>, Bytes),
}

/// The next chunk of a snapshot, or its end, as a reader thread has read it.
pub(crate) struct Exported {
    pub(crate) to: NodeId,
    pub(crate) pin: u64,
    pub(crate) export: Export,
    pub(crate) chunk: std::thread::Result<Result<Option<Bytes>, ExportError>>,
}

/// Why a replica leaves this server.
pub(crate) enum Departure {
    /// The catalogue alone decides what happens to its files.
    Judged(Evidence),
    /// The stream has settled on other servers; see [`Evidence::after_move`].
    Moved { asset: Arc<Asset>, has_forked: bool },
}

/// The end of a replica's background job.
pub(crate) enum JobResult {
    Checkpoint(Result<CheckpointDone, StoreError>),
    /// Its files were deleted or set aside.
    Discard(Evidence, Discarded),
    /// The opening of its files, which may have panicked.
    Opening(Box<Assign>, std::thread::Result<Box<Loaded>>),
}

/// Tells a shard what the catalogue says about a stream that has, or should have, a local replica.
pub(crate) struct Assign {
    pub(crate) account: Arc<AccountEntry>,
    pub(crate) entry: Arc<StreamEntry>,
    pub(crate) asset: Arc<Asset>,
    /// The replica has lost data, and the catalogue has not replaced its id yet.
    pub(crate) is_suspended: bool,
    pub(crate) log: GroupLog,
    /// Whether `log` is the stream's whole history.
    pub(crate) is_replayed: bool,
    pub(crate) draft: Option<Box<Draft>>,
    /// Recovery waits for this stream.
    pub(crate) is_recovering: bool,
}

impl Assign {
    /// Opens the replica's files on the server `node`.
    pub(crate) fn load(&mut self, storage: &Storage, node: NodeId) -> Box<Loaded> {
        let Self { asset, log, is_replayed, is_suspended, draft, .. } = self;
        let (is_replayed, is_suspended) = (*is_replayed, *is_suspended);
        Box::new(stream_files::load(
            storage,
            node,
            Source { asset, log, is_replayed, is_suspended, draft: draft.take() },
        ))
    }
}

pub(crate) enum ShardInput {
    Stream(GroupId, StreamInput),
    /// A replica from another shard. Only shards know the type.
    Arrival(GroupId, Box<dyn Any + Send>),
    Raft(NodeId, Bytes),
    Wal(WalEvent),
    Peer(NodeId, PeerEvent),
    /// An account, or the whole server, has started or stopped serving.
    ServingChanged,
    /// The volume is nearly full, so streams should compact.
    LowOnSpace,
    /// The volume has become full.
    OutOfSpace,
    /// Responds once earlier input is handled, and the account's commands in flight are applied.
    Settle(Option<Arc<AccountEntry>>, Respond<()>),
    Inspect(Inspect),
    Survey(Survey),
    /// A task has new input.
    Wake,
    /// Transfer all leaderships.
    HandOver,
    /// Tell waiting clients that the server is shutting down, then call back.
    TakeLeave(Box<dyn FnOnce() + Send>),
    Stop,
}

impl ShardInput {
    /// The one group that the input is for.
    pub(crate) fn group(&self) -> Option<GroupId> {
        match self {
            Self::Stream(group, _) | Self::Arrival(group, _) | Self::Wal(WalEvent::Entries { group, .. }) => {
                Some(*group)
            }
            Self::Wal(WalEvent::Reclaim { group }) => Some(*group),
            Self::Peer(_, PeerEvent::Room(flow)) => Some(flow.group()),
            _ => None,
        }
    }
}

impl ClientInput {
    /// Whether it has to see all earlier messages. Pulls, acks and direct gets may overtake those.
    #[inline]
    pub(crate) fn is_ordered(&self) -> bool {
        matches!(
            self,
            Self::Publish(_) | Self::Sourced(..) | Self::Request(..) | Self::Reconfigure | Self::Probe(_)
        )
    }

    /// Whether a former leader passes it to its successor.
    pub(crate) fn is_relayed(&self) -> bool {
        matches!(self, Self::Pull(_) | Self::Ack(_) | Self::DirectGet(_))
    }
}

impl Weighted for ClientInput {
    fn size(&self) -> usize {
        match self {
            Self::Publish(message)
            | Self::Pull(message)
            | Self::EarlyAck(message)
            | Self::FlowControl(message)
            | Self::DirectGet(message)
            | Self::Sourced(_, message) => message.size(),
            Self::Ack(ack) => ack.size(),
            Self::Probe(_)
            | Self::Refuse(_)
            | Self::Interest(_)
            | Self::Request(..)
            | Self::Glance(..)
            | Self::StepDown(..)
            | Self::Reconfigure => 0,
        }
    }
}

impl Weighted for ShardInput {
    fn size(&self) -> usize {
        if let Self::Stream(_, StreamInput::Client(input)) = self { input.size() } else { 0 }
    }
}

/// A requested change to one stream.
pub(crate) enum StreamChange {
    /// With `may_wait`, a lack of online servers gives an answer without a stream instead of an error.
    Create {
        request: Box<StreamRequest>,
        may_wait: bool,
        /// The server that took the request. Its cluster is the default place.
        origin: NodeId,
    },
    Update(Box<StreamRequest>, Vec<Arc<ConsumerConfig>>),
    /// Take over the configuration that the stream has applied, if the catalogue's version is older.
    RestoreConfig {
        group: GroupId,
        config: Arc<StreamConfig>,
        version: u64,
    },
    Delete,
    /// Validate a restore and give it a group. The node is the request's origin.
    Reserve(Box<StreamRequest>, NodeId),
    /// Add a restored stream.
    Adopt(Box<StreamRequest>, Box<Draft>, NodeId),
    /// Replace the replica on the server with this name or peer id.
    EvacuatePeer(String),
    /// The same, but a stream without a quorum gives up an offline replica with its messages.
    RemovePeer(String),
    Move(StreamMove),
    CancelMove,
    Rescue,
}

/// Why a rescue is refused while the meta group has a leader, in nats-server's words.
pub(crate) const LEADER_IS_KNOWN: &str = "raft: leader is known";

/// A request to the meta leader.
pub(crate) enum Change {
    /// Only confirm that this server's catalogue is current.
    Barrier,
    Stream {
        account: Arc<AccountEntry>,
        name: String,
        change: StreamChange,
    },
    PurgeAccount(String),
    /// These name a server by name or peer id.
    RemoveServer(String),
    EvacuateServer {
        server: String,
        is_temporary: bool,
    },
    RescueServer(api::jetstream::request::ServerRescue),
    StepDown(Option<Placement>),
    FinalizeUpgrade,
    ClaimBackup(crate::catalogue::BackupClaim),
}

pub(crate) enum MetaInput {
    /// The response is the stream that the change concerns, if any.
    Change(Box<Change>, Respond<Option<Arc<Asset>>>),
    /// Restart the meta group from this server's catalogue.
    Rescue(Respond<()>),
    Hello {
        server_id: Arc<str>,
        position: u64,
        hello: Box<Hello>,
    },
    Frame(MetaFrame, Bytes),
    Raft(NodeId, Bytes),
    Wal(WalEvent),
    RoutesChanged,
    SettingsChanged,
    WitnessesSaved,
    /// The group has neither files nor a log any more, so another stream may use its number.
    SetAside(GroupId),
    HandOver,
    Stop,
}

impl Weighted for MetaInput {}

pub(crate) enum ApiInput {
    Request(Box<ApiRequest>),
    /// A request that reached a former leader. It waits before it is routed again.
    Retry(Box<ApiRequest>),
    ListItem {
        list: u64,
        name: String,
        info: Result<Box<StreamInfo>, ApiError>,
    },
    /// The copy of a request that another server has taken, for the clients that watch the API.
    Watched(Box<(Inbound, Permit<1>)>),
    Task(Box<dyn Task>),
    /// A leader or the catalogue has changed, or a task has new input.
    Wake,
    Stop,
}

impl Weighted for ApiInput {}

/// A request of the system account about continuous backup.
pub(crate) enum BackupRequest {
    Info(Respond<Info>),
    Create(Create, Respond<Created>),
    Restore(Box<Restore>, Respond<Restored>),
}

impl BackupRequest {
    pub(crate) fn refuse(self, outgoing: &mut Outgoing, error: ApiError) {
        match self {
            Self::Info(respond) => respond(outgoing, Err(error)),
            Self::Create(_, respond) => respond(outgoing, Err(error)),
            Self::Restore(_, respond) => respond(outgoing, Err(error)),
        }
    }
}

pub(crate) enum BackupInput {
    Request(BackupRequest),
    Frame(NodeId, Box<BackupFrame>),
    /// Backs up all streams of the cluster. Dropping the guard signals the end.
    SaveAll(Box<dyn Send>),
    /// The settings have changed, or a future can continue.
    Wake,
    Stop,
}

impl Weighted for BackupInput {}

pub(crate) enum LinkInput {
    /// A mark has arrived.
    Mark(Arc<Link>, u64),
    /// The window has room for queued frames.
    Room(Arc<Link>),
    /// The connection to this server has written its backlog.
    Drained(NodeId),
    /// A connection had no room for a frame that its link holds.
    Refused,
    Stop,
}

impl Weighted for LinkInput {}

/// Responds once every clone has finished.
#[derive(Clone)]
pub(crate) struct Join(Arc<parking_lot::Mutex<Respond<()>>>);

impl Join {
    pub(crate) fn new(respond: Respond<()>) -> Self {
        Self(Arc::new(respond.into()))
    }

    /// A responder that the join waits for. Its result is ignored.
    pub(crate) fn part<T>(&self) -> Respond<T> {
        let join = self.clone();
        Box::new(|outgoing, _| join.finish(outgoing))
    }

    pub(crate) fn finish(self, outgoing: &mut Outgoing) {
        if let Some(respond) = Arc::into_inner(self.0) {
            respond.into_inner()(outgoing, Ok(()));
        }
    }
}

/// A request that a stream's leader hands over.
pub(crate) struct StepDown {
    pub(crate) placement: Option<Placement>,
    /// The consumer that the request names. Its waiting pull requests end instead of moving with the stream.
    pub(crate) consumer: Option<Box<str>>,
}
