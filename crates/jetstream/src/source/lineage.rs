//! The earlier streams from which a restored stream descends.
//!
//! A restored stream has a new identity, and uses the sequences after its restore point again. It sends its lineage
//! with its identity, so that a source continues behind the messages that it has, and a mirror notices if it has
//! messages that the restore has undone.

use std::fmt;

use api::jetstream::metadata::LINEAGE;
use api::jetstream::stream::StreamConfig;
use codec::header;
use store::Timestamp;
use store::stream::State;

use super::mark::Position;

/// The header with the origin's lineage, in the response to a source or mirror.
pub const LINEAGE_HEADER: &str = "Myelin-Stream-Lineage";
/// The most earlier streams that a lineage or a source remembers.
pub(super) const ANCESTORS_MAX: usize = 8;

/// As text: `<time> <identity>:<sequence>...`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lineage {
    /// When the stream began to reuse sequences. Zero for a mirror, which keeps those of its origin.
    forked_at: Timestamp,
    /// Newest first, each with the last sequence that it has in common with this stream.
    ancestors: Vec<Position>,
}

impl Lineage {
    /// The lineage in a stream's metadata.
    pub fn of_stream(config: &StreamConfig) -> Option<Self> {
        Self::parse(config.metadata.get(LINEAGE)?)
    }

    /// The lineage of a stream that is restored `now` from the one with this configuration and identity.
    pub fn of_restore(config: &StreamConfig, identity: &str, last_sequence: u64, now: Timestamp) -> Self {
        let mut ancestors = Self::of_stream(config).unwrap_or_default().ancestors;
        ancestors.insert(0, Position { sequence: last_sequence, identity: identity.into() });
        ancestors.truncate(ANCESTORS_MAX);
        Self { forked_at: if config.mirror.is_some() { Timestamp(0) } else { now }, ancestors }
    }

    /// The lineage in the headers of a response; empty if there is none.
    pub(super) fn of_response(headers: &[u8]) -> Self {
        let value = header::find(headers, LINEAGE_HEADER.as_bytes());
        value.and_then(|value| Self::parse(str::from_utf8(value).ok()?)).unwrap_or_default()
    }

    fn parse(text: &str) -> Option<Self> {
        let ancestor = |field: &str| {
            let (identity, sequence) = field.split_once(':')?;
            let position = Position { sequence: sequence.parse().ok()?, identity: identity.into() };
            identity.bytes().all(|byte| byte.is_ascii_alphanumeric()).then_some(position)
        };
        let mut fields = text.split(' ');
        let forked_at = Timestamp(fields.next()?.parse().ok()?);
        Some(Self { forked_at, ancestors: fields.take(ANCESTORS_MAX).map(ancestor).collect::<Option<_>>()? })
    }

    /// The sequence in this stream that corresponds to a position in an ancestor.
    pub(super) fn translate(&self, position: &Position) -> Option<u64> {
        let ancestor = self.ancestors.iter().find(|ancestor| ancestor.identity == position.identity)?;
        Some(position.sequence.min(ancestor.sequence))
    }

    /// The restored last sequence, if a mirror has later messages that are older than the restore. A mirror stores no
    /// identity, but keeps its origin's timestamps.
    pub(super) fn fork_behind(&self, mirror: &State) -> Option<u64> {
        let restored = self.ancestors.first()?.sequence;
        (mirror.last_sequence > restored && mirror.last_timestamp? < self.forked_at).then_some(restored)
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.forked_at.0)?;
        self.ancestors
            .iter()
            .try_for_each(|ancestor| write!(f, " {}:{}", ancestor.identity, ancestor.sequence))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_restores_keep_the_newest_ancestors() {
        let mut config = StreamConfig::default();
        for number in 1..=10 {
            let lineage = Lineage::of_restore(&config, &format!("s{number}"), 10 * number, Timestamp(7));
            config.metadata.insert(LINEAGE.to_owned(), lineage.to_string());
        }
        assert_eq!(config.metadata[LINEAGE], "7 s10:100 s9:90 s8:80 s7:70 s6:60 s5:50 s4:40 s3:30");
        let lineage = Lineage::of_stream(&config).unwrap();
        let at_45 = |identity: &str| lineage.translate(&Position { sequence: 45, identity: identity.into() });
        assert_eq!(["s9", "s3", "s2"].map(at_45), [Some(45), Some(30), None]);
    }

    #[test]
    fn text_that_could_add_a_header_is_no_lineage() {
        for text in ["", "x", "1 a", "1 a:b", "1 a\r\nStatus:503"] {
            assert_eq!(Lineage::parse(text), None, "{text}");
        }
    }
}
