//! An API request on its way to the server that answers it.

use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::event::ClientInfo;
use api::jetstream::consumer::ConsumerConfig;
use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use super::letter_batch::{BATCH_BYTES, LetterBatch};
use crate::base::message::Inbound;
use crate::directory::AccountEntry;
use crate::directory::quota::RequestPermit;

/// The work that has already been done for a request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) enum Stage {
    #[default]
    New,
    /// The meta leader has confirmed that a catalogue at `Itinerary::meta_index` is recent enough.
    Confirmed,
    /// An update, with the stream's consumers for its validation.
    HasConsumers(Vec<Arc<ConsumerConfig>>),
    /// The catalogue has the stream, and its leader answers.
    Created { name: String },
    /// The catalogue has the update, and the stream's leader applies it and answers.
    Updated {
        name: String,
        #[serde(default)]
        kind: UpdateKind,
    },
    /// The catalogue has the restored stream. Its leader answers once all replicas have a copy.
    Restored { name: String },
    /// The catalogue has deleted the stream. These servers must drop it before the client hears so.
    Deleted { name: String, group: GroupId, remaining: Vec<NodeId> },
    /// The meta leader has proposed to remove this server, and has then stopped leading. The request stays with it.
    RemovalProposed(NodeId),
    /// The catalogue has removed this server. The client hears so once its vote no longer counts.
    ServerRemoved(NodeId),
    /// Another server has answered a `META.RESCUE`, and this one adds its refusal.
    RescueRefused(ApiError),
    /// A page of dead letters, on its way between their stream and those of their jobs.
    DeadLetters(Box<LetterBatch>),
    /// One stream's part of a `STREAM.LIST` or `PROBLEMS` that runs on `node`.
    ListItem { name: String, node: NodeId, list: u64 },
}

/// The response type of a request that updates a stream.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) enum UpdateKind {
    /// An update or a move.
    #[default]
    Update,
    CancelMove,
}

/// The part of a request that travels with it between servers, apart from its message.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Itinerary {
    /// The subject after `$JS.API.`.
    pub(crate) path: String,
    pub(crate) stage: Stage,
    /// A server handles the request only after its catalogue has reached this index.
    pub(crate) meta_index: u64,
    /// Times forwarded in this stage.
    pub(crate) hops: u8,
    /// The server that took the request from its client, once it has been forwarded.
    #[serde(default)]
    pub(crate) origin: Option<NodeId>,
    /// Milliseconds that the request has spent on other servers.
    #[serde(default)]
    pub(crate) age_millis: u64,
    /// The requesting client, if it is connected to another server.
    pub(crate) client: Option<Box<ClientInfo>>,
}

#[derive(Debug)]
pub(crate) struct ApiRequest {
    pub(crate) account: Arc<AccountEntry>,
    pub(crate) itinerary: Itinerary,
    pub(crate) message: Inbound,
    /// The requesting client, if it is connected to this server.
    pub(crate) connection: Option<u64>,
    /// Monotonic time at which it reached this server.
    received: Duration,
    /// Monotonic time at which it began to wait for a leader on this server.
    pub(crate) waiting_since: Option<Duration>,
    /// The stream has no leader, and the local replica answers from its own state.
    pub(crate) is_leaderless: bool,
    pub(crate) permit: Option<RequestPermit>,
    /// Lets the holder of a weak reference see whether the request is still on this server.
    pub(crate) claim: Option<Arc<()>>,
}

impl ApiRequest {
    pub(crate) fn new(
        account: Arc<AccountEntry>,
        itinerary: Itinerary,
        message: Inbound,
        received: Duration,
    ) -> Self {
        Self {
            account,
            itinerary,
            message,
            connection: None,
            received,
            waiting_since: None,
            is_leaderless: false,
            permit: None,
            claim: None,
        }
    }

    /// The time since a server took it from its client, without the time on links.
    pub(crate) fn age(&self, now: Duration) -> Duration {
        now.saturating_sub(self.received).saturating_add(Duration::from_millis(self.itinerary.age_millis))
    }

    /// Whether nothing has been changed for it yet.
    pub(crate) fn is_unstarted(&self) -> bool {
        matches!(
            self.itinerary.stage,
            Stage::New | Stage::Confirmed | Stage::HasConsumers(_) | Stage::ListItem { .. }
        )
    }

    /// The stream that it asks about, if it is the liveness probe of a mirror or source.
    pub(crate) fn probed_stream(&self) -> Option<&str> {
        codec::header::find(&self.message.headers, jetstream::source::PROBE_HEADER)?;
        self.itinerary.path.strip_prefix("CONSUMER.")?.split('.').nth(1)
    }

    /// The action that it names, if it is about a stream's dead letters.
    pub(crate) fn dead_letter_action(&self) -> Option<&[u8]> {
        codec::header::find(&self.message.headers, api::jetstream::dead_letters::HEADER.as_bytes())
    }

    /// The bytes that it is charged for.
    pub(crate) fn size(&self) -> usize {
        self.message.size() + self.dead_letter_action().map_or(0, |_| 2 * BATCH_BYTES)
    }

    /// Whether it asks for an account's problems, or is one stream's part of that.
    pub(crate) fn is_health_check(&self) -> bool {
        self.itinerary.path == "PROBLEMS"
    }

    /// Whether its answer is its only effect.
    pub(crate) fn is_read(&self) -> bool {
        let mut tokens = self.itinerary.path.split('.');
        matches!(self.itinerary.stage, Stage::ListItem { .. })
            || matches!(
                [(); 3].map(|()| tokens.next().unwrap_or_default()),
                ["INFO" | "PROBLEMS", ..]
                    | ["STREAM" | "CONSUMER", "INFO" | "NAMES" | "LIST", _]
                    | ["STREAM", "MSG", "GET"]
                    | ["CONSUMER", "JOBS", "KEYS" | "LIST" | "INFO"]
            )
    }
}
