//! The API requests that a stream answers itself, and its responses. The driver decodes and encodes their
//! JSON.

use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{ConsumerAction, ConsumerConfig, ConsumerInfo};
use api::jetstream::job_requests::{Action, Job, KeyReport, Page, Query};
use api::jetstream::request::{MsgGet, Purge, StreamInfoDetails};
use api::jetstream::response::ConsumerPause;
use api::jetstream::staging::Import;
use api::jetstream::stream::{StoredMessage, StreamConfig, StreamInfo};
use api::{ApiError, Time};
use bytes::Bytes;

use crate::dead_letter::{Refusal, Return};

/// Refuses a purge with both `seq` and `keep`. This error takes precedence over "stream not found".
pub fn check_purge(purge: &Purge) -> Result<(), ApiError> {
    if purge.seq > 0 && purge.keep > 0 { Err(ErrorCode::BAD_REQUEST.into()) } else { Ok(()) }
}

/// Refuses a `STREAM.MSG.GET` that does not select exactly one message. This error takes precedence over
/// "stream not found".
pub fn check_get(get: &MsgGet) -> Result<(), ApiError> {
    let by_last = !get.last_by_subj.is_empty();
    let by_next = !get.next_by_subj.is_empty();
    let (by_sequence, by_time) = (get.seq > 0, get.start_time.is_some());
    let names_none = !(by_last || by_next || by_sequence || by_time);
    let names_two = (by_sequence && by_time) || (by_last && (by_next || by_sequence || by_time));
    let wants_several = get.batch > 0 || get.max_bytes > 0;
    if names_none || names_two || wants_several { Err(ErrorCode::BAD_REQUEST.into()) } else { Ok(()) }
}

/// The driver's id for a request, which the response repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Token {
    /// The response goes to the receiver with this number.
    Reply(u64),
    /// The response has no receiver.
    NoReply,
}

/// How much the health of a stream covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthDetail {
    /// The stream itself.
    Own,
    /// Its consumers too. A client's permissions have to be applied to the result.
    Consumers,
}

/// A request about the keys or jobs of a consumer.
#[derive(Debug)]
pub struct JobRequest {
    /// The consumer's name.
    pub consumer: Box<str>,
    /// What it does.
    pub action: Action,
    /// The fairness key to which it is confined.
    pub key: Option<Box<str>>,
    /// Its body, which [`Query::parse`] has checked.
    pub query: Query,
}

impl JobRequest {
    /// Whether only a fair consumer that has read the keys of its jobs can answer it.
    pub(crate) fn needs_keys(&self) -> bool {
        self.key.is_some() || matches!(self.action, Action::Keys | Action::Cancel)
    }
}

/// An API request to a stream.
#[derive(Debug)]
pub enum Request {
    /// `STREAM.INFO`.
    StreamInfo(StreamInfoDetails),
    /// A request whose infos get their health.
    WithHealth(Box<Self>, HealthDetail),
    /// Second half of `STREAM.UPDATE`: the catalogue has accepted this configuration.
    UpdateStream {
        /// The whole configuration.
        config: Box<StreamConfig>,
        /// Its version in the catalogue. Versions up to the stream's current one are ignored; zero always applies.
        version: u64,
    },
    /// The stream's lineage, for the response to a mirror or source.
    Lineage {
        /// The argument of `View::lineage`.
        emptied: i64,
        /// The headers of the reader's request, which name the last message that it has received.
        headers: Bytes,
    },
    /// `STREAM.PURGE`.
    Purge(Purge),
    /// `STREAM.MSG.DELETE`.
    DeleteMessage {
        /// The message's sequence.
        sequence: u64,
        /// Overwrite it on disk.
        erase: bool,
    },
    /// Deletes those of these messages that exist.
    DeleteMessages(Vec<u64>),
    /// Asks for the epoch that a replay to this consumer has to name.
    ReplayEpoch {
        /// The consumer's name.
        consumer: Box<str>,
    },
    /// Takes back the jobs of dead letters.
    ReturnLetters(Box<Return>),
    /// Tells a consumer that the dead letters of a replay are deleted.
    SettleReplay {
        /// The consumer's name.
        consumer: Box<str>,
        /// The letters' replay ids.
        ids: Vec<String>,
    },
    /// Tells a consumer that some of its dead letters were deleted without a replay.
    DismissLetters {
        /// The consumer's name.
        consumer: Box<str>,
        /// The number of letters.
        count: u64,
    },
    /// `STREAM.IMPORT`.
    Import {
        /// The change.
        import: Box<Import>,
        /// The largest message that the server accepts.
        payload_max: usize,
    },
    /// `STREAM.MSG.GET`.
    GetMessage(Box<MsgGet>),
    /// `DIRECT.GET`: answered by `Effect::GetAnswer` to the reply subject, never by `Reply`. The form with a subject becomes `last_by_subj`.
    DirectGet {
        /// The subject that receives the messages.
        reply: Bytes,
        /// The selection of messages.
        request: Box<MsgGet>,
    },
    /// `CONSUMER.CREATE` and its older forms. The driver has checked it against the request's subject.
    CreateConsumer {
        /// The configuration as sent.
        config: Box<ConsumerConfig>,
        /// If `config` keeps options of an existing consumer, the one for the case that an earlier request deletes that.
        if_new: Option<Box<ConsumerConfig>>,
        /// Create, update, or either.
        action: ConsumerAction,
        /// Refuse a configuration that would need adjusting.
        pedantic: bool,
    },
    /// `CONSUMER.INFO`.
    ConsumerInfo {
        /// The consumer's name.
        consumer: Box<str>,
    },
    /// `CONSUMER.LIST` and `CONSUMER.NAMES`: sorted by name from `offset` on.
    ListConsumers {
        /// The number of consumers to skip.
        offset: usize,
        /// The page size.
        limit: usize,
        /// Return infos as well as names.
        infos: bool,
        /// Include the consumers of other streams' mirrors and sources.
        hidden: bool,
    },
    /// `CONSUMER.DELETE`.
    DeleteConsumer {
        /// The consumer's name.
        consumer: Box<str>,
    },
    /// `CONSUMER.PAUSE`; the zero time resumes.
    PauseConsumer {
        /// The consumer's name.
        consumer: Box<str>,
        /// The end of the pause.
        until: Time,
    },
    /// `CONSUMER.UNPIN`.
    UnpinConsumer {
        /// The consumer's name.
        consumer: Box<str>,
        /// The priority group.
        group: Box<str>,
    },
    /// `CONSUMER.JOBS`.
    Jobs(Box<JobRequest>),
    /// `CONSUMER.RESET`.
    ResetConsumer {
        /// The consumer's name.
        consumer: Box<str>,
        /// The next sequence to deliver; zero for the one after the ack floor.
        sequence: u64,
    },
}

/// The response to a successful request.
#[derive(Debug)]
pub enum Response {
    /// Answers `UpdateStream` and `Import`.
    Stream(Box<StreamInfo>),
    /// Answers `StreamInfo`.
    StreamPage {
        /// The stream, with the subjects of this page if they were asked for.
        info: Box<StreamInfo>,
        /// The total number of matching subjects; zero if none were requested.
        subjects: u64,
    },
    /// Answers `Lineage`.
    Lineage {
        /// The identity of the stream's history.
        identity: String,
        /// The header block that reports it, with its ancestors.
        headers: Vec<u8>,
        /// The history never had the message of the receipt. The headers say how far the reader must go back.
        has_gone_back: bool,
    },
    /// Answers `Purge` and `DeleteMessages` with the number of removed messages.
    Purged(u64),
    /// Answers `ReplayEpoch`.
    ReplayEpoch(u64),
    /// Answers `ReturnLetters` for each letter, up to the first that has to wait.
    Returned(Vec<Result<(), Refusal>>),
    /// Answers a request without a result.
    Done,
    /// Answers `GetMessage`.
    Message(Box<StoredMessage>),
    /// Answers `CreateConsumer` and `ConsumerInfo`.
    Consumer(Box<ConsumerInfo>),
    /// Answers `ListConsumers`.
    Consumers {
        /// The number of consumers on all pages.
        total: usize,
        /// Names of this page.
        names: Vec<String>,
        /// Infos of this page, if asked for.
        infos: Vec<ConsumerInfo>,
    },
    /// Answers `PauseConsumer`.
    Paused(ConsumerPause),
    /// Answers `Jobs`.
    Jobs(Box<Page>),
    /// Answers `ResetConsumer`.
    Reset {
        /// The consumer after the reset.
        info: Box<ConsumerInfo>,
        /// The next sequence to deliver.
        sequence: u64,
    },
}

impl Response {
    /// About the size of the parts that grow with the stream.
    pub(crate) fn size(&self) -> usize {
        let text = |text: &String| size_of::<String>() + text.len();
        match self {
            Self::Message(message) => message.hdrs.len() + message.data.len(),
            Self::StreamPage { info, .. } => {
                info.state.subjects.keys().map(text).sum::<usize>() + size_of_val(&info.state.deleted[..])
            }
            Self::Consumers { names, infos, .. } => {
                names.iter().map(text).sum::<usize>() + size_of_val(&infos[..])
            }
            Self::Jobs(page) => page.keys.len() * size_of::<KeyReport>() + page.jobs.len() * size_of::<Job>(),
            _ => 0,
        }
    }
}
