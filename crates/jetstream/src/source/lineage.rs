//! A stream's history: its identity, and the earlier histories whose messages it has.
//!
//! Within one history a sequence always names the same message. A restore, or a new epoch that may lose messages, uses
//! sequences again, and therefore *branches* into a new history. The lineage is saved with the messages, so a copy
//! that returns still knows its own.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use api::jetstream::metadata::LINEAGE;
use api::jetstream::stream::StreamConfig;
use bytes::Bytes;
use codec::header;
use serde::{Deserialize, Serialize};
use store::Timestamp;
use store::stream::State;

use super::hash;
use super::mark::ANCESTORS_MAX;
use super::origin::{IDENTITY, index_name};
use super::receipt::{CONTINUED_HEADER, SHARED_HEADER};
use crate::facts::StreamFacts;

/// The header with the origin's ancestors, in the response to a source or mirror.
pub const LINEAGE_HEADER: &[u8] = b"Myelin-Stream-Lineage";
const IDENTITY_BYTES_MAX: usize = 64;

/// As text: `<identity>`, and a space before each ancestor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Lineage {
    identity: String,
    /// Newest first.
    ancestors: Vec<Ancestor>,
}

/// An earlier history. As text: `<identity>:<sequence>:<from>:<until>`, and `:<start>:<end>` after a fork.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Ancestor {
    identity: String,
    /// The last sequence that the stream shares with it.
    sequence: u64,
    /// From the last shared message to the branch. A mirror without a lineage needs it. It is [`REFETCHED`] for a mirror.
    undone: Range<Timestamp>,
    /// Both sides of a fork have used these sequences. A reader among them may have followed either.
    contested: Range<u64>,
}

/// The later messages return under the same sequences.
const REFETCHED: Range<Timestamp> = Timestamp(0)..Timestamp(0);

impl Lineage {
    /// The lineage of a stream that has saved none. `emptied` is when it last started again without one, or zero.
    pub fn initial(config: &StreamConfig, created: Timestamp, emptied: i64) -> Self {
        let restored = config.metadata.get(LINEAGE).filter(|_| emptied == 0);
        Self {
            identity: hash::identity(if emptied == 0 { created } else { Timestamp(emptied) }),
            ancestors: restored.and_then(|text| parse_ancestors(text)).unwrap_or_default(),
        }
    }

    /// The history that begins at `began`, and keeps the messages up to `sequence`. `kept_until` is the time of that
    /// state, or `None` for a mirror.
    #[must_use]
    pub fn branch(mut self, began: Timestamp, sequence: u64, kept_until: Option<Timestamp>) -> Self {
        let identity = std::mem::replace(&mut self.identity, hash::identity(began));
        // A founder that crashes repeats its branch.
        if identity == self.identity {
            return self;
        }
        let undone = kept_until.map_or(REFETCHED, |time| time..began);
        for ancestor in &mut self.ancestors {
            if ancestor.sequence > sequence || ancestor.undone == REFETCHED {
                (ancestor.sequence, ancestor.undone) = (ancestor.sequence.min(sequence), undone.clone());
            }
        }
        self.ancestors.insert(0, Ancestor { identity, sequence, undone, contested: 0..0 });
        self.ancestors.truncate(ANCESTORS_MAX);
        self
    }

    /// Records the sequences that the previous history has used twice.
    pub(crate) fn with_contested(mut self, contested: Range<u64>) -> Self {
        if let Some(parent) = self.ancestors.first_mut() {
            parent.contested = contested;
        }
        self
    }

    /// The value of `Nats-Stream-Identity`.
    pub(crate) fn identity(&self) -> &str {
        &self.identity
    }

    /// The value of `_myelin.lineage`; empty if there are no ancestors.
    pub fn ancestors(&self) -> String {
        Vec::from_iter(self.ancestors.iter().map(Ancestor::to_string)).join(" ")
    }

    pub(crate) fn has_ancestors(&self) -> bool {
        !self.ancestors.is_empty()
    }

    /// The header block of a response to a source or mirror. The arguments result from checking its receipt.
    pub(crate) fn headers(&self, shared: Option<u64>, continued: Option<u64>) -> Vec<u8> {
        let mut headers = header::Builder::new(64);
        headers.line(IDENTITY, self.identity.as_bytes());
        if self.has_ancestors() {
            headers.line(LINEAGE_HEADER, self.ancestors().as_bytes());
        }
        if let Some(sequence) = shared {
            headers.number(SHARED_HEADER, sequence);
        }
        if let Some(sequence) = continued {
            headers.number(CONTINUED_HEADER, sequence);
        }
        headers.finish()
    }

    /// `None` if the origin's server is too old to report an identity.
    pub(super) fn of_response(headers: &[u8]) -> Option<Self> {
        let text = |name| str::from_utf8(header::find(headers, name)?).ok();
        let ancestors = text(LINEAGE_HEADER).and_then(parse_ancestors).unwrap_or_default();
        Some(Self { identity: parse_identity(text(IDENTITY)?)?, ancestors })
    }

    /// How far it shares the messages up to `last` of the history with this identity; `None` if that is no ancestor.
    pub(super) fn shared_with_identity(&self, identity: &str, last: u64) -> Option<u64> {
        if identity == self.identity {
            return Some(last);
        }
        let Ancestor { sequence, contested, .. } =
            self.ancestors.iter().find(|own| own.identity == identity)?;
        let certain = if contested.contains(&last) { contested.start.saturating_sub(1) } else { last };
        Some(certain.min(*sequence))
    }

    /// How far it shares the messages up to `last` of another lineage; `None` if they have no history in common.
    pub fn shared_with(&self, other: &Self, last: u64) -> Option<u64> {
        let ancestors = other.ancestors.iter().map(|own| (own.identity.as_str(), own.sequence.min(last)));
        let histories = ancestors.chain([(other.identity(), last)]);
        histories.filter_map(|(identity, last)| self.shared_with_identity(identity, last)).max()
    }

    /// Whether this lineage assigns messages to a common ancestor although they were stored after `other` had branched
    /// from it. That happens when a stream loses its checkpoint, which holds its lineage. The messages then belong to `other`.
    pub fn may_have_forgotten(&self, other: &Self) -> bool {
        self.ancestors.iter().any(|own| {
            let theirs = other.ancestors.iter().find(|theirs| theirs.identity == own.identity);
            theirs
                .is_some_and(|theirs| own.sequence > theirs.sequence && own.undone.start >= theirs.undone.end)
        })
    }

    /// The sequence to which this origin went back, if a mirror has later messages of another history. A stream
    /// that was created again shares nothing with its predecessor, unless it has shown that it has `continued` that far.
    pub(super) fn find_divergence(&self, followed: &Self, last_sequence: u64, continued: u64) -> Option<u64> {
        let [origin, followed] = [self, followed].map(|lineage| lineage.clone().after_refetch());
        Some(origin.shared_with(&followed, last_sequence).unwrap_or(continued))
            .filter(|shared| *shared < last_sequence)
    }

    fn after_refetch(mut self) -> Self {
        let refetched = self.ancestors.iter_mut().filter(|own| own.undone == REFETCHED);
        refetched.for_each(|own| own.sequence = u64::MAX);
        self
    }

    /// The same for a mirror that has stored nothing at cluster version 4, and so has only its timestamps to go by.
    /// Without this, a mirror that an earlier release has stopped would resume after the upgrade.
    pub(super) fn find_unrecorded_divergence(&self, mirror: &State) -> Option<u64> {
        let last = mirror.last_timestamp?;
        let has_undone = |Ancestor { sequence, undone, .. }: &&Ancestor| {
            last < undone.end
                && (mirror.last_sequence > *sequence || (mirror.messages > 0 && last > undone.start))
        };
        self.ancestors.iter().find(has_undone).map(|ancestor| ancestor.sequence)
    }
}

impl fmt::Display for Ancestor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{}", self.identity, self.sequence, self.undone.start.0, self.undone.end.0)?;
        if self.contested.is_empty() {
            Ok(())
        } else {
            write!(f, ":{}:{}", self.contested.start, self.contested.end)
        }
    }
}

impl From<Lineage> for String {
    fn from(lineage: Lineage) -> Self {
        format!("{} {}", lineage.identity, lineage.ancestors()).trim_end().to_owned()
    }
}

impl TryFrom<String> for Lineage {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let (identity, ancestors) = text.split_once(' ').unwrap_or((&text, ""));
        let parts = parse_identity(identity).zip(parse_ancestors(ancestors));
        parts.map(|(identity, ancestors)| Self { identity, ancestors }).ok_or("invalid stream lineage")
    }
}

fn parse_identity(text: &str) -> Option<String> {
    let is_valid = (1..=IDENTITY_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_valid.then(|| text.to_owned())
}

fn parse_ancestors(text: &str) -> Option<Vec<Ancestor>> {
    let ancestor = |text: &str| {
        let fields = Vec::from_iter(text.splitn(6, ':'));
        let ([identity, sequence, from, until], rest) = fields.split_first_chunk()?;
        let contested = match rest {
            [] => 0..0,
            [start, end] => start.parse().ok()?..end.parse().ok()?,
            _ => return None,
        };
        let undone = Timestamp(from.parse().ok()?)..Timestamp(until.parse().ok()?);
        Some(Ancestor {
            identity: parse_identity(identity)?,
            sequence: sequence.parse().ok()?,
            undone,
            contested,
        })
    };
    text.split_terminator(' ').take(ANCESTORS_MAX).map(ancestor).collect()
}

/// The lineages in a stream's committed state. They are empty before cluster version 4.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Lineages {
    /// `None` while the stream has its [`Lineage::initial`].
    pub(crate) own: Option<Box<Lineage>>,
    /// For the mirror or each source, by index name: the history of its newest message.
    pub(crate) origins: BTreeMap<Box<str>, Lineage>,
}

impl Lineages {
    /// The stream's lineage. `emptied` is as for [`Lineage::initial`].
    pub(crate) fn current(&self, facts: &StreamFacts, emptied: i64) -> Lineage {
        let own = self.own.as_deref().cloned();
        own.unwrap_or_else(|| Lineage::initial(&facts.config, facts.created(), emptied))
    }

    /// The stream's lineage, unless its history began with its creation or restore.
    pub(crate) fn after_fault(&self, facts: &StreamFacts) -> Option<&Lineage> {
        self.own.as_deref().filter(|own| own.identity != hash::identity(facts.created()))
    }

    /// Records the lineages of origins, and forgets those that are not configured.
    pub(crate) fn follow(
        &mut self,
        config: &StreamConfig,
        origins: impl IntoIterator<Item = (Box<str>, Lineage)>,
    ) {
        let mut all = std::mem::take(&mut self.origins);
        all.extend(origins);
        let configured = config.mirror.iter().chain(&config.sources).map(index_name);
        self.origins = configured.filter_map(|index| all.remove_entry(index.as_str())).collect();
    }

    /// The checkpoint item, unless there is nothing to save.
    pub(crate) fn encode(&self) -> Option<Bytes> {
        let lineages = Some(self).filter(|own| own.own.is_some() || !own.origins.is_empty())?;
        serde_json::to_vec(lineages).ok().map(Bytes::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn created(time: i64) -> Lineage {
        Lineage::initial(&StreamConfig::default(), Timestamp(time), 0)
    }

    fn branch(from: &Lineage, began: i64, sequence: u64) -> Lineage {
        from.clone().branch(Timestamp(began), sequence, Some(Timestamp(1)))
    }

    #[test]
    fn two_histories_share_the_messages_before_the_earliest_branch_between_them() {
        let root = created(1);
        let (left, right) = (branch(&root, 2, 50), branch(&root, 3, 40));
        let shortened = branch(&left, 4, 10);
        let shared = [&root, &left, &right, &shortened, &created(9)].map(|other| left.shared_with(other, 60));
        assert_eq!(shared, [Some(50), Some(60), Some(40), Some(10), None]);
        assert_eq!(shortened.shared_with(&root, 60), Some(10));
        assert_eq!(branch(&left, 2, 70), left);
    }

    #[test]
    fn a_branch_with_messages_from_after_another_branch_may_have_forgotten_it() {
        let first = branch(&created(1), 20, 5);
        let later = |sequence, last_message| {
            created(1).branch(Timestamp(40), sequence, Some(Timestamp(last_message)))
        };
        assert!(later(9, 30).may_have_forgotten(&first));
        // An old copy that returns has no such messages.
        assert!(!later(9, 10).may_have_forgotten(&first));
        let continued = first.clone().branch(Timestamp(40), 9, Some(Timestamp(30)));
        assert!(!continued.may_have_forgotten(&first));
    }

    #[test]
    fn only_a_reader_among_the_contested_sequences_goes_back_to_the_fork() {
        let text = String::from(branch(&created(1), 2, 50).with_contested(11..21));
        let winner = Lineage::try_from(text).unwrap();
        let shared = [10, 11, 20, 21].map(|last| winner.shared_with(&created(1), last).unwrap());
        assert_eq!(shared, [10, 10, 10, 21]);
    }

    #[test]
    fn a_mirror_stops_if_its_history_is_no_longer_among_the_ancestors() {
        let after = |count: i64| (0..count).fold(created(1), |own, number| branch(&own, 2 + number, 5));
        assert_eq!([8, 9].map(|count| after(count).find_divergence(&created(1), 5, 0)), [None, Some(0)]);
        assert_eq!(Lineage::try_from(String::from(after(9))), Ok(after(9)));
    }

    #[test]
    fn a_mirror_with_messages_follows_an_unrelated_stream_only_as_far_as_that_continues_it() {
        let diverges = |(last, continued)| created(2).find_divergence(&created(1), last, continued);
        assert_eq!([(0, 0), (5, 0), (5, 4), (5, 5)].map(diverges), [None, Some(0), Some(4), None]);
    }

    #[test]
    fn the_metadata_of_an_earlier_release_still_stops_its_mirror() {
        let mut config = StreamConfig::default();
        config.metadata.insert(LINEAGE.to_owned(), "4zXHBLdM:3:100:200".to_owned());
        let origin = Lineage::initial(&config, Timestamp(200), 0);
        let diverges = |(last_sequence, time)| {
            let last_timestamp = Some(Timestamp(time));
            origin.find_unrecorded_divergence(&State {
                messages: 1,
                last_sequence,
                last_timestamp,
                ..State::default()
            })
        };
        assert_eq!([(3, 90), (4, 150), (4, 250)].map(diverges), [None, Some(3), None]);
    }

    #[test]
    fn text_that_could_add_a_header_is_no_lineage() {
        for text in ["", "a x", "a a:1:2", "a a:b:2:3", "a a\r\nStatus:503:1:2", "a\r\nb"] {
            assert!(Lineage::try_from(text.to_owned()).is_err(), "{text}");
        }
    }
}
