//! The state of all clients.

use std::collections::{BTreeMap, VecDeque};

use serde_json::Value;

use super::configs::{STREAMS, is_plain};
use crate::history::{Existence, Neighbour, StreamHistory, Tenants};
use crate::message::{ACCOUNT, INBOX, Message};
use crate::random::Random;
use crate::time::Clock;

/// The meaning of an answer.
#[derive(Debug, Clone)]
pub(super) enum Request {
    Publish,
    /// `floor` is the key's latest known revision.
    CompareAndSet {
        key: String,
        floor: u64,
        expected: u64,
    },
    Read {
        key: String,
        floor: u64,
    },
    /// A [`Self::Read`] by a direct get.
    DirectRead {
        key: String,
        floor: u64,
    },
    /// A direct get whose answer only has to be a message of the stream.
    DirectGet,
    Pull {
        consumer: String,
    },
    Ack {
        consumer: String,
        sequence: u64,
    },
    Term {
        consumer: String,
        sequence: u64,
    },
    /// A purge or delete, with the sequences that it certainly removes.
    Remove(Vec<u64>),
    /// A creation or deletion.
    Consumer(String, Existence),
    Stream(Existence),
    UpdateStream,
    /// The neighbour publishes this job.
    Job(u64),
    /// The neighbour's worker asks for jobs.
    PullJobs,
    /// The tenants' history has the details.
    Tenants,
    /// Only the fact that it is answered matters.
    Other,
}

/// The streams that take a kind of request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scope {
    Any,
    /// All but the bucket and its copy.
    Plain,
    Only(&'static str),
}

#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) stream: String,
    pub(super) consumer: String,
    pub(super) sequence: u64,
    pub(super) reply: String,
}

pub(crate) struct Outgoing {
    pub(crate) account: &'static str,
    pub(crate) message: Message,
}

pub(crate) struct Clients {
    pub(crate) streams: BTreeMap<String, StreamHistory>,
    /// The last deleted stream of each name. A damaged catalogue can bring it back.
    pub(crate) deleted: BTreeMap<String, StreamHistory>,
    /// Those that were deleted before them. A mirror may still have their messages.
    pub(super) deleted_earlier: Vec<StreamHistory>,
    /// Set while the second account has its streams.
    pub(crate) neighbour: Option<Neighbour>,
    /// Set while that account has the queue of the tenants.
    pub(crate) tenants: Option<Tenants>,
    pub(crate) outbox: Vec<Outgoing>,
    /// The JSON answers since the last audit, by operation.
    pub(crate) answers: BTreeMap<u64, Value>,
    pub(crate) clock: Clock,
    /// The replica counts to choose from.
    pub(crate) replica_counts: Vec<i64>,
    /// The clusters to place streams in. Empty without a super-cluster.
    pub(crate) sites: Vec<&'static str>,
    pub(crate) last_operation: u64,
    pub(crate) acknowledged: u64,
    /// Deliveries of an ordering key that has had another message before.
    pub(crate) key_successors: u64,
    /// The messages that direct gets have returned.
    pub(crate) direct_gets: u64,
    pub(crate) random: Random,
    /// The requests since the last audit, with their streams.
    pub(super) requests: BTreeMap<u64, (String, Request)>,
    pub(super) deliveries: Vec<Delivery>,
    /// The unread messages of each open inbox.
    pub(super) inboxes: BTreeMap<u64, VecDeque<Message>>,
}

impl Clients {
    pub(crate) fn new(random: Random) -> Self {
        Self {
            streams: BTreeMap::new(),
            deleted: BTreeMap::new(),
            deleted_earlier: Vec::new(),
            neighbour: None,
            tenants: None,
            outbox: Vec::new(),
            answers: BTreeMap::new(),
            clock: Clock::default(),
            replica_counts: vec![1],
            sites: Vec::new(),
            last_operation: 0,
            acknowledged: 0,
            key_successors: 0,
            direct_gets: 0,
            random,
            requests: BTreeMap::new(),
            deliveries: Vec::new(),
            inboxes: BTreeMap::new(),
        }
    }

    /// Queues a request for the first existing stream from `STREAMS[first]` on that is in its scope.
    pub(crate) fn act(&mut self, first: usize, scope: Scope, request: fn(&mut Self, &str)) {
        let is_in_scope = |name: &str| match scope {
            Scope::Any => true,
            Scope::Plain => is_plain(name),
            Scope::Only(only) => name == only,
        };
        let mut names = STREAMS.into_iter().cycle().skip(first).take(STREAMS.len());
        match names.find(|name| self.exists(name) && is_in_scope(name)) {
            Some(stream) => request(self, stream),
            None if self.streams.is_empty() => self.create_streams(),
            None => {}
        }
    }

    fn exists(&self, name: &str) -> bool {
        self.streams.get(name).is_some_and(|stream| stream.existence == Existence::Present)
    }

    pub(crate) fn some_stream(&mut self) -> Option<String> {
        let present = self.streams.values().filter(|stream| stream.existence == Existence::Present);
        self.random.pick(present).map(|stream| stream.name.clone())
    }

    pub(super) fn stream(&mut self, name: &str) -> &mut StreamHistory {
        self.streams.get_mut(name).unwrap_or_else(|| panic!("stream {name} has no history"))
    }

    /// Queues a message as the next operation, and returns its number. It asks for an answer if `request` is set.
    pub(super) fn send(&mut self, stream: &str, message: Message, request: Option<Request>) -> u64 {
        self.send_in(ACCOUNT, stream, message, request)
    }

    pub(super) fn send_in(
        &mut self,
        account: &'static str,
        stream: &str,
        mut message: Message,
        request: Option<Request>,
    ) -> u64 {
        self.last_operation += 1;
        if let Some(request) = request {
            message.reply = Some(format!("{INBOX}{}", self.last_operation));
            self.requests.insert(self.last_operation, (stream.to_owned(), request));
        }
        self.outbox.push(Outgoing { account, message });
        self.last_operation
    }

    pub(super) fn call(&mut self, stream: &str, path: &str, body: impl ToString, request: Request) -> u64 {
        self.send(stream, Message::new(format!("$JS.API.{path}"), body), Some(request))
    }

    /// Sends an API request that does not change any stream's contents.
    pub(crate) fn administer(&mut self, account: &'static str, path: &str, body: impl ToString) -> u64 {
        self.send_in(account, "", Message::new(format!("$JS.API.{path}"), body), Some(Request::Other))
    }

    /// An inbox whose messages bypass the history, with its subject. It is open until the next audit.
    pub(crate) fn open_inbox(&mut self) -> (u64, String) {
        self.last_operation += 1;
        self.inboxes.insert(self.last_operation, VecDeque::new());
        (self.last_operation, format!("{INBOX}{}", self.last_operation))
    }

    pub(crate) fn take_message(&mut self, inbox: u64) -> Option<Message> {
        self.inboxes.get_mut(&inbox)?.pop_front()
    }

    /// Queues a message that bypasses the history.
    pub(crate) fn post(&mut self, message: Message) {
        self.send("", message, None);
    }

    /// A request to an intact stream, later than operation `after`, that has no answer.
    /// `dropped` is the number of overdue reads that the server has given up, and counted.
    pub(crate) fn unanswered(&self, after: u64, dropped: u64) -> Option<String> {
        let mut open = self.requests.range(after + 1..).filter(|(operation, (stream, request))| {
            !self.answers.contains_key(operation)
                && !matches!(request, Request::Pull { .. } | Request::Ack { .. } | Request::Term { .. })
                && self
                    .streams
                    .get(stream)
                    .is_some_and(|stream| stream.existence == Existence::Present && !stream.is_damaged)
        });
        let mut excuses = 0..dropped;
        open.find(|(_, (_, request))| {
            !matches!(request, Request::Read { .. } | Request::DirectRead { .. } | Request::DirectGet)
                || excuses.next().is_none()
        })
        .map(|request| format!("{request:?}"))
    }

    /// Forgets finished requests, and frees the names of deleted streams.
    pub(crate) fn end_round(&mut self) {
        for (name, stream) in self.streams.extract_if(.., |_, stream| stream.existence == Existence::Absent) {
            self.deleted_earlier.extend(self.deleted.insert(name, stream));
        }
        self.requests.retain(|_, (stream, request)| {
            matches!(request, Request::Pull { .. }) && self.streams.contains_key(stream)
        });
        self.deliveries.retain(|delivery| self.streams.contains_key(&delivery.stream));
        self.answers.clear();
        self.inboxes.clear();
    }
}
