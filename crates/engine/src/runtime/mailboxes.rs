//! The mailboxes of all machines, and which of them gets an input.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use budget::Counter;
use bytes::Bytes;
use multiraft::{GroupId, NodeId};

use crate::base::mailbox::{Locked, Mailbox};
use crate::base::message::Inbound;
use crate::base::queue_pool::QueuePool;
use crate::base::settings::Config;
use crate::base::wal_batch::Owner;
use crate::catalogue::META_GROUP;
use crate::peer::frame::StreamFrame;
use crate::runtime::input::{
    ApiInput, BackupInput, ControlInput, LinkInput, MetaInput, ShardInput, StreamInput, WalEvent,
};
use crate::runtime::shards::Shards;

/// Bytes of other servers' requests that may wait to be shown to the system account. Further ones are not shown.
const WATCHED_BYTES_MAX: u64 = 8 << 20;

pub(crate) struct Mailboxes {
    pub(crate) shards: Arc<Shards>,
    pub(crate) meta: Mailbox<MetaInput>,
    pub(crate) api: Mailbox<ApiInput>,
    pub(crate) link_driver: Arc<Mailbox<LinkInput>>,
    pub(crate) backups: Arc<Mailbox<BackupInput>>,
    /// The API machine has requests that wait for a leader or for the catalogue.
    is_api_waiting: AtomicBool,
    watched_memory: Counter,
}

impl Mailboxes {
    pub(crate) fn new(config: &Config) -> Self {
        let pool = Arc::new(QueuePool::new(config.buffered_bytes_total, config.shards));
        let mailbox = |shard| {
            let mailbox = Mailbox::new(config.buffered_messages_max, config.buffered_bytes_max);
            Arc::new(mailbox.with_turn_bytes((config.inflight_bytes(shard) / 4) as usize).in_pool(&pool))
        };
        Self {
            shards: Arc::new(Shards::new((0..config.shards).map(mailbox).collect())),
            meta: Mailbox::new(0, 0),
            api: Mailbox::new(config.requests_max, 0),
            link_driver: Arc::new(Mailbox::new(0, 0)),
            backups: Arc::new(Mailbox::new(0, 0)),
            is_api_waiting: false.into(),
            watched_memory: Counter::default(),
        }
    }

    /// Locks the mailbox of the group's shard, for one push.
    pub(crate) fn shard(&self, group: GroupId) -> Locked<'_, ShardInput> {
        self.shards.lock(group)
    }

    pub(crate) fn owner(&self, group: GroupId) -> Owner {
        if group == META_GROUP { Owner::Meta } else { Owner::Shard(self.shards.number(group)) }
    }

    /// Queues control input for a stream.
    pub(crate) fn post(&self, group: GroupId, input: impl Into<StreamInput>) {
        self.shard(group).push(ShardInput::Stream(group, input.into()));
    }

    /// Queues a server's frame for a stream.
    pub(crate) fn post_frame(&self, group: GroupId, from: NodeId, frame: StreamFrame, data: Bytes) {
        // A follower needs the inboxes of pull requests only after an election, so they do not wake its shard.
        let is_quiet = matches!(frame, StreamFrame::Inboxes(_));
        let input = ShardInput::Stream(group, ControlInput::Frame(from, Box::new(frame), data).into());
        let mailbox = self.shard(group);
        if is_quiet { mailbox.push_quietly(input) } else { mailbox.push(input) }
    }

    pub(crate) fn post_to_shards(&self, input: impl Fn() -> ShardInput) {
        self.shards.broadcast(|shard| shard.push(input()));
    }

    pub(crate) fn post_wal_event(&self, owner: Owner, event: WalEvent) {
        match owner {
            Owner::Meta => self.meta.push(MetaInput::Wal(event)),
            Owner::Shard(number) => {
                // The group may have moved since the caller looked up its owner.
                let input = ShardInput::Wal(event);
                input
                    .group()
                    .map_or_else(|| self.shards[number].lock(), |group| self.shard(group))
                    .push(input);
            }
        }
    }

    /// Queues the copy of another server's request for the system account, unless too many are queued.
    pub(crate) fn post_watched(&self, copy: Inbound) {
        if let Some(permit) = self.watched_memory.try_take(copy.size() as u64, WATCHED_BYTES_MAX) {
            self.api.lock().push_optional(ApiInput::Watched(Box::new((copy, permit))));
        }
    }

    /// Sets whether the next [`Self::wake_api`] gives the API machine a turn.
    pub(crate) fn set_api_waiting(&self, is_waiting: bool) {
        self.is_api_waiting.store(is_waiting, SeqCst);
    }

    /// Lets waiting API requests retry after a change of a leader or of the catalogue.
    pub(crate) fn wake_api(&self) {
        if self.is_api_waiting.swap(false, SeqCst) {
            self.api.push(ApiInput::Wake);
        }
    }
}
