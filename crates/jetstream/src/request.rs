//! Requests that a stream answers itself, and its answers, as typed documents. The shell parses and writes the JSON around them.

use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{ConsumerAction, ConsumerConfig, ConsumerInfo};
use api::jetstream::request::{MsgGet, Purge, StreamInfoDetails};
use api::jetstream::response::ConsumerPause;
use api::jetstream::staging::Import;
use api::jetstream::stream::{StoredMessage, StreamConfig, StreamInfo};
use api::{ApiError, Time};
use bytes::Bytes;

/// A purge may not say both what it keeps and where it ends. Clients hear of it before they hear that there is no such stream.
pub fn check_purge(purge: &Purge) -> Result<(), ApiError> {
    if purge.seq > 0 && purge.keep > 0 { Err(ErrorCode::BAD_REQUEST.into()) } else { Ok(()) }
}

/// A request for one message has to name it in one way. Clients hear of it before they hear that there is no such stream.
pub fn check_get(get: &MsgGet) -> Result<(), ApiError> {
    let by_last = !get.last_by_subj.is_empty();
    let by_next = !get.next_by_subj.is_empty();
    let (by_sequence, by_time) = (get.seq > 0, get.start_time.is_some());
    let names_none = !(by_last || by_next || by_sequence || by_time);
    let names_two = (by_sequence && by_time) || (by_last && (by_next || by_sequence || by_time));
    let wants_several = get.batch > 0 || get.max_bytes > 0;
    if names_none || names_two || wants_several { Err(ErrorCode::BAD_REQUEST.into()) } else { Ok(()) }
}

/// Names a request between shell and machine, so that the answer finds its way back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Token(pub u64);

/// A request.
#[derive(Debug)]
pub enum Request {
    /// `STREAM.INFO`. Subjects asked for come from the offset on, one page of them.
    StreamInfo(StreamInfoDetails),
    /// Second half of `STREAM.UPDATE`: the catalogue has accepted this configuration.
    UpdateStream {
        /// The whole configuration.
        config: Box<StreamConfig>,
        /// Its version in the catalogue. Versions up to the stream's current one are ignored; zero always applies.
        version: u64,
    },
    /// `STREAM.PURGE`.
    Purge(Purge),
    /// `STREAM.MSG.DELETE`.
    DeleteMessage {
        /// Which.
        sequence: u64,
        /// Overwrite it on disk.
        erase: bool,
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
    /// `DIRECT.GET`: answered by `Effect::Send` to the reply subject, never by `Reply`. The form with a subject becomes `last_by_subj`.
    DirectGet {
        /// Where the messages go.
        reply: Bytes,
        /// What is wanted.
        request: Box<MsgGet>,
    },
    /// `CONSUMER.CREATE` and its older forms, checked against the subject already.
    CreateConsumer {
        /// The configuration as sent.
        config: Box<ConsumerConfig>,
        /// Create, update, or either.
        action: ConsumerAction,
        /// Refuse what would have to be adjusted.
        pedantic: bool,
    },
    /// `CONSUMER.INFO`.
    ConsumerInfo {
        /// Which.
        consumer: Box<str>,
    },
    /// `CONSUMER.LIST` and `CONSUMER.NAMES`: sorted by name from `offset` on.
    ListConsumers {
        /// Skipped.
        offset: usize,
        /// At most.
        limit: usize,
        /// With their infos, or names only.
        infos: bool,
        /// Those of mirrors and sources of other streams too.
        hidden: bool,
    },
    /// `CONSUMER.DELETE`.
    DeleteConsumer {
        /// Which.
        consumer: Box<str>,
    },
    /// `CONSUMER.PAUSE`; the zero time resumes.
    PauseConsumer {
        /// Which.
        consumer: Box<str>,
        /// Until when.
        until: Time,
    },
    /// `CONSUMER.UNPIN`.
    UnpinConsumer {
        /// Which.
        consumer: Box<str>,
        /// Which group.
        group: Box<str>,
    },
    /// `CONSUMER.RESET`; zero is "to the ack floor".
    ResetConsumer {
        /// Which.
        consumer: Box<str>,
        /// Next sequence to deliver.
        sequence: u64,
    },
}

/// An answer.
#[derive(Debug)]
pub enum Response {
    /// Of `UpdateStream` and `Import`.
    Stream(Box<StreamInfo>),
    /// Of `StreamInfo`.
    StreamPage {
        /// The stream, with the subjects of this page if they were asked for.
        info: Box<StreamInfo>,
        /// Subjects that match, of all pages; zero if none were asked for.
        subjects: u64,
    },
    /// Of `Purge`: how many.
    Purged(u64),
    /// It is done.
    Done,
    /// Of `GetMessage`.
    Message(Box<StoredMessage>),
    /// Of `CreateConsumer` and `ConsumerInfo`.
    Consumer(Box<ConsumerInfo>),
    /// Of `ListConsumers`.
    Consumers {
        /// Of all, not of this page.
        total: usize,
        /// Names of this page.
        names: Vec<String>,
        /// Infos of this page, if asked for.
        infos: Vec<ConsumerInfo>,
    },
    /// Of `PauseConsumer`.
    Paused(ConsumerPause),
    /// Of `ResetConsumer`.
    Reset {
        /// The consumer as it is now.
        info: Box<ConsumerInfo>,
        /// Where it goes on.
        sequence: u64,
    },
}
