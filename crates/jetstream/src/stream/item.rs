//! The names of a checkpoint's items, and the feature that each needs.
//!
//! Items hold committed state only, and have their own versions.

use bytes::Bytes;
use store::stream::Items;

/// Followed by the last sequence of a run of message ids.
pub(super) const IDS_PREFIX: &str = "ids/";
/// Followed by the name of a consumer.
pub(super) const CONSUMER_PREFIX: &str = "consumer/";
/// Followed by the number of a page of schedules.
pub(super) const SCHEDULES_PREFIX: &str = "schedules/";

/// The new value of an item. `None` removes it.
pub(crate) type Change = (Item, Option<Bytes>);

#[derive(Debug)]
pub(crate) enum Item {
    /// JSON: for each source, the time of the stream's last message when the source was added, and whether the stream had
    /// removed any. For sources and origins, the messages that removed sources have copied.
    Baselines,
    Config,
    Consumer(Box<str>),
    /// A run of message ids that ends at this sequence, at 32 bytes each: half the SHA-256, the sequence
    /// and the time.
    Ids(u64),
    /// Marks a checkpoint of the first release, which reads message ids from the messages.
    IdsInMessages,
    /// The finished jobs and former filters of a work queue, from cluster version 7 on.
    Jobs,
    Latest,
    /// JSON: the histories of the stream and its origins.
    Lineages,
    /// 8 bytes, little-endian: the log index of the first checkpoint after damage last took messages. Then the
    /// `LostSubjects`, if there are any, from cluster version 7 on.
    Loss,
    Metadata,
    /// JSON: the health counts, and the ids of up to 1,024 replayed dead letters.
    Notes,
    /// The schedules among one range of sequences. Pages replace [`Self::Schedules`], and have the same encoding.
    SchedulePage(u64),
    /// All schedules.
    Schedules,
    Sources,
    /// `version u8 | installing u8 | erasures u64`. Absent until either has been set.
    Transfer,
    UnindexedTtls,
}

impl Item {
    pub(crate) fn name(&self) -> Box<str> {
        match self {
            Self::Baselines => "baselines".into(),
            Self::Config => "config".into(),
            Self::Consumer(name) => format!("{CONSUMER_PREFIX}{name}").into(),
            Self::Ids(last_sequence) => format!("{IDS_PREFIX}{last_sequence:016x}").into(),
            Self::IdsInMessages => "ids".into(),
            Self::Jobs => "jobs".into(),
            Self::Latest => "latest".into(),
            Self::Lineages => "lineages".into(),
            Self::Loss => "loss".into(),
            Self::Metadata => "facts".into(),
            Self::Notes => "notes".into(),
            Self::SchedulePage(number) => format!("{SCHEDULES_PREFIX}{number:016x}").into(),
            Self::Schedules => "schedules".into(),
            Self::Sources => "sources".into(),
            Self::Transfer => "transfer".into(),
            Self::UnindexedTtls => "ttls".into(),
        }
    }

    /// Its value among these items.
    pub(crate) fn find<'a>(&self, items: &'a Items) -> Option<&'a Bytes> {
        items.get(&self.name())
    }
}
