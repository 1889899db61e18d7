//! The interface between the engine and its driver.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::event::ClientInfo;
use bytes::Bytes;
use jetstream::effect::Priority;
use store::Timestamp;

use crate::base::message::{Message, Outbound};
use crate::base::wal_batch::Batch;

/// A reading of both clocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Now {
    /// Time since an arbitrary start. Never decreases.
    pub monotonic: Duration,
    /// Wall clock time.
    pub wall: Timestamp,
}

/// How a stream would store a message.
#[derive(Debug)]
pub struct Preview {
    /// The subject after the stream's transform.
    pub subject: Bytes,
    /// The stream has interest retention, and no consumer wants the message.
    pub no_interest: bool,
}

/// Work that waits for the disk.
pub type Job = Box<dyn FnOnce() + Send>;
/// Called when a waiting machine receives input.
pub type Waker = Box<dyn Fn() + Send + Sync>;
/// Called with the subject of a subscription that was added or removed.
pub type InterestObserver = Box<dyn Fn(&[u8]) + Send + Sync>;
/// The host keeps an [`InterestObserver`] at least until this is dropped.
pub type InterestWatch = Box<dyn Any + Send + Sync>;
/// Receives the result of [`Handler::preview`].
pub type PreviewReply = Box<dyn FnOnce(Result<Preview, ApiError>) + Send>;
/// The host's handle for a subscription.
pub type Subscription = Box<dyn Any + Send>;

/// The server that the engine runs in.
pub trait Host: Send + Sync {
    /// Reads the clocks.
    fn now(&self) -> Now;
    /// A random number.
    fn random(&self) -> u64;
    /// Creates a publisher. Each machine has its own.
    fn publisher(&self) -> Box<dyn Publisher>;
    /// Reports every change of the account's interest, on this server and on others.
    fn watch_interest(&self, account: &str, observer: InterestObserver) -> InterestWatch;
    /// Describes a client connection for advisories.
    fn client(&self, id: u64) -> ClientInfo;
    /// The current state of the connections to other servers.
    fn routes(&self) -> Routes;
    /// Whether a leafnode connection of this server or of a linked one is bound to the account.
    fn has_leafnodes(&self, _account: &str) -> bool {
        false
    }
    /// Starts to load an account that a resolver may know.
    fn load_account(&self, _account: &str) {}
    /// Queues a batch for `WalWriter::write`. Batches keep their order.
    fn write_wal(&self, batch: Batch);
    /// Runs `WalWriter::write_in_place` on the calling thread and returns its result. Returns `None` without
    /// writing if the WAL is busy or batches are queued.
    fn write_wal_in_place(&self, batch: &Batch) -> Option<bool>;
    /// Runs a job in the background.
    fn spawn(&self, job: Job);
    /// Runs a job that opens a stream. That can take long, so it should not delay other jobs.
    fn spawn_opening(&self, job: Job) {
        self.spawn(job);
    }
    /// Runs a job that syncs blocks for a commit. It should not queue behind other kinds of jobs.
    fn spawn_sync(&self, job: Job) {
        self.spawn(job);
    }
    /// Runs a job that only reads. It should queue only behind reads of the same priority.
    fn spawn_read(&self, _priority: Priority, job: Job) {
        self.spawn(job);
    }
}

/// Sends messages and frames. Output may be buffered until [`Publisher::flush`].
pub trait Publisher {
    /// Publishes to subscribers on this server and on others.
    fn send(&mut self, account: &str, message: &Outbound<'_>);
    /// Whether any subscription matches the subject. Catch-all handlers do not count.
    fn has_interest(&mut self, account: &str, subject: &[u8]) -> bool;
    /// Whether a subscription names exactly this subject, in the queue group `queue` (none if empty).
    fn has_receiver(&mut self, account: &str, subject: &[u8], queue: &[u8]) -> bool;
    /// Whether a subscription names exactly this subject, in any queue group or none.
    fn has_literal_interest(&mut self, account: &str, subject: &[u8]) -> bool;
    /// Whether a receiver of the subject has so much queued that deliveries should wait.
    fn is_congested(&mut self, _account: &str, _subject: &[u8]) -> bool {
        false
    }
    /// Where the subject has subscribers outside queue groups.
    fn watchers(&mut self, _account: &str, _subject: &[u8]) -> Watchers {
        Watchers::None
    }
    /// Delivers to such subscribers among this server's clients, and to no handler, import or other server.
    fn show(&mut self, _account: &str, _message: &Outbound<'_>) {}
    /// Subscribes a handler. In a queue group, a handler on the publisher's own server is preferred.
    fn subscribe(
        &mut self,
        account: &str,
        subject: &[u8],
        queue: Option<&[u8]>,
        handler: Arc<dyn Handler>,
    ) -> Subscription;
    /// Ends a plain subscription for new messages. Those that other servers have already sent still arrive, until
    /// [`Self::unsubscribe`].
    fn withdraw(&mut self, account: &str, subscription: &Subscription);
    /// Ends a subscription.
    fn unsubscribe(&mut self, account: &str, subscription: Subscription);
    /// Sends the concatenated parts to `Engine::receive_frame` of another server. Frames may be lost,
    /// duplicated or reordered, except on [`Lane::Account`], where they may only be lost. Returns false if the
    /// frame was certainly not sent.
    fn send_frame(&mut self, server_id: &str, lane: Lane<'_>, parts: &[&[u8]]) -> bool;
    /// Writes the buffered appends, snapshots and repairs for a server. Returns the bytes that the network does not take
    /// now, or zero if that is unknown. If there are any, it calls `on_drained` once they are written.
    fn flush_frames(&mut self, _server_id: &str, _on_drained: Waker) -> usize {
        0
    }
    /// Adds messages that were replicated to other servers to the account's statistics.
    fn count_replication(&mut self, _account: &str, _messages: u64, _bytes: u64) {}
    /// A random number for names and jitter.
    fn random(&mut self) -> u64;
    /// A number for a key. A publisher whose `random` a client could predict must override it.
    fn secret(&mut self) -> u64 {
        self.random()
    }
    /// Writes buffered output.
    fn flush(&mut self);
}

/// The result of [`Publisher::watchers`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Watchers {
    /// Nowhere.
    None,
    /// Only among this server's clients.
    Local,
    /// On another Myelin server, and perhaps here too.
    Remote,
}

/// A machine's publisher.
pub(crate) type Outgoing = dyn Publisher;

/// Receives the messages of a subscription on the publishing thread. It never blocks or publishes.
pub trait Handler: Send + Sync {
    /// Returns false if the message has no receiver, so that a requester gets "no responders". `client` is
    /// the local connection that published it.
    fn deliver(&self, message: &Message<'_>, client: Option<u64>) -> bool;

    /// If the handler is a stream, asks it what it would do with the message, and returns its name. `reply` is
    /// dropped if the stream is overloaded or no longer leads.
    fn preview(&self, _message: &Message<'_>, _reply: PreviewReply) -> Option<String> {
        None
    }

    /// Whether publishers should pause, because the handler will soon refuse messages.
    fn is_congested(&self) -> bool {
        false
    }

    /// Whether it needs the stored subject even of a message that came through a service import.
    fn copies_stream(&self) -> bool {
        false
    }

    /// Whether the handler subscribes to more subjects than it serves.
    fn is_catch_all(&self) -> bool {
        false
    }
}

/// The connection that a frame takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane<'a> {
    /// Heartbeats between servers, and the Raft messages that must not wait behind appends.
    Control,
    /// Raft traffic.
    Append,
    /// Snapshots and repairs. Flow control measures them together with [`Lane::Append`], so for a server that
    /// supports it the two lanes should be one connection.
    Bulk,
    /// Within a cluster, in order with the messages of this account.
    Account(&'a str),
}

/// The state of a server's routes, gateways and leafnode remotes.
#[derive(Debug, Clone, Default)]
pub struct Routes {
    /// Name of the cluster.
    pub cluster_name: String,
    /// The name was generated, and may change with every restart.
    pub is_name_generated: bool,
    /// Reachable servers that have JetStream enabled in this server's domain.
    pub peers: Vec<RoutedPeer>,
    /// Number of configured routes, without those that lead to this server.
    pub configured: usize,
    /// How many of them are connected.
    pub reached: usize,
    /// Number of configured routes that lead to this server.
    pub own: usize,
    /// The other clusters that are configured or connected as gateways.
    pub gateways: Vec<Gateway>,
    /// Whether this server extends the domain of a leafnode hub.
    pub extension: Extension,
    /// Accounts whose leafnode remote is down and has `jetstream_cluster_migrate`.
    pub unlinked_accounts: Vec<String>,
}

/// Another cluster of the super-cluster.
#[derive(Debug, Clone)]
pub struct Gateway {
    /// Its name.
    pub name: String,
    /// What is known about it.
    pub state: GatewayState,
}

/// What the server at the other end of a gateway connection has announced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GatewayState {
    /// There is no connection.
    Down,
    /// It runs Myelin's JetStream in this domain.
    SameDomain,
    /// It is nats-server, or has another domain or no JetStream. Other servers of its cluster may differ.
    Unrelated,
}

/// Whether a leafnode belongs to its hub's meta group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Extension {
    /// It does not.
    #[default]
    No,
    /// Its configuration allows that, but it has not reached the hub since it started.
    Undecided,
    /// It does.
    Yes,
}

/// A connected server.
#[derive(Debug, Clone)]
pub struct RoutedPeer {
    /// Its server id, which changes at every start.
    pub server_id: Arc<str>,
    /// Its name.
    pub name: String,
    /// Whether it exchanges frames. nats-server does not.
    pub speaks_frames: bool,
    /// Its cluster, if it is reached through gateways or leafnodes instead of a route.
    pub remote_cluster: Option<String>,
}

/// What a machine waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// Nothing: it has work.
    Ready,
    /// Input, or this monotonic time.
    Until(Duration),
    /// Input.
    Input,
    /// It has stopped for good.
    Finished,
}

/// A part of the engine that works in turns on one thread.
pub trait Machine {
    /// Handles queued input and due timers.
    fn turn(&mut self);
    /// Says when the next turn is due. Input that arrives after this call triggers the waker.
    fn wait(&mut self) -> Wait;
    /// Sets the waker. A driver that polls [`Machine::wait`] needs none.
    fn set_waker(&self, waker: Waker);
    /// Whether a client that was just answered is likely to send its next request at once.
    fn expects_input(&self) -> bool {
        false
    }
}
