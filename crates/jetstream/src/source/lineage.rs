//! The earlier streams from which a restored stream descends.
//!
//! A restored stream has a new identity, and uses the sequences after its restore point again. It sends its lineage
//! with its identity, so that a source continues behind the messages that it has, and a mirror notices if it has
//! messages that the restore has undone.

use std::fmt;
use std::ops::Range;

use api::jetstream::metadata::LINEAGE;
use api::jetstream::stream::StreamConfig;
use codec::header;
use store::Timestamp;
use store::stream::State;

use super::mark::ANCESTORS_MAX;

/// The header with the origin's lineage, in the response to a source or mirror.
pub const LINEAGE_HEADER: &str = "Myelin-Stream-Lineage";

/// One restore. As text: `<identity>:<sequence>:<from>:<until>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ancestor {
    /// The identity of the stream that was backed up.
    pub identity: String,
    /// The last sequence of the restore point.
    pub sequence: u64,
    /// From the restore point to the restore: no message with such a timestamp was kept.
    pub undone: Range<Timestamp>,
}

/// The ancestors, newest first. As text they are separated by spaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lineage(Vec<Ancestor>);

impl Lineage {
    /// The time that gives a stream its identity, and its lineage. `emptied` is when it lost all its messages, or zero.
    /// After such a loss it has nothing in common with its ancestors.
    pub fn identify(config: &StreamConfig, created: i64, emptied: i64) -> (Timestamp, Option<Self>) {
        if emptied == 0 { (Timestamp(created), Self::of_stream(config)) } else { (Timestamp(emptied), None) }
    }

    /// The lineage in a stream's metadata.
    fn of_stream(config: &StreamConfig) -> Option<Self> {
        Self::parse(config.metadata.get(LINEAGE)?)
    }

    /// The lineage after one more restore.
    #[must_use]
    pub fn with(mut self, ancestor: Ancestor) -> Self {
        self.0.insert(0, ancestor);
        self.0.truncate(ANCESTORS_MAX);
        self
    }

    /// The lineage in the headers of a response; empty if there is none.
    pub(super) fn of_response(headers: &[u8]) -> Self {
        let value = header::find(headers, LINEAGE_HEADER.as_bytes());
        value.and_then(|value| Self::parse(str::from_utf8(value).ok()?)).unwrap_or_default()
    }

    fn parse(text: &str) -> Option<Self> {
        let ancestor = |text: &str| {
            let [identity, sequence, from, until] = *Vec::from_iter(text.splitn(4, ':')) else { return None };
            let undone = Timestamp(from.parse().ok()?)..Timestamp(until.parse().ok()?);
            let ancestor =
                Ancestor { identity: identity.to_owned(), sequence: sequence.parse().ok()?, undone };
            identity.bytes().all(|byte| byte.is_ascii_alphanumeric()).then_some(ancestor)
        };
        text.split(' ').take(ANCESTORS_MAX).map(ancestor).collect::<Option<_>>().map(Self)
    }

    /// The sequence in this stream that corresponds to a position in an ancestor.
    pub(super) fn translate(&self, identity: &str, sequence: u64) -> Option<u64> {
        let ancestor = self.0.iter().find(|ancestor| ancestor.identity == identity)?;
        Some(sequence.min(ancestor.sequence))
    }

    /// The restore that has undone a mirror's last message. A mirror stores no identity, but keeps the timestamps of
    /// its origin's messages. Without messages, its timestamp may be that of a skipped range.
    pub(super) fn find_divergence(&self, mirror: &State) -> Option<&Ancestor> {
        let last = mirror.last_timestamp?;
        self.0.iter().find(|Ancestor { sequence, undone, .. }| {
            last < undone.end
                && (mirror.last_sequence > *sequence || (mirror.messages > 0 && last > undone.start))
        })
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, Ancestor { identity, sequence, undone }) in self.0.iter().enumerate() {
            let separator = if number == 0 { "" } else { " " };
            write!(f, "{separator}{identity}:{sequence}:{}:{}", undone.start.0, undone.end.0)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_restores_keep_the_newest_ancestors() {
        let mut config = StreamConfig::default();
        for number in 1..=10 {
            let (identity, undone) = (format!("s{number}"), Timestamp(6)..Timestamp(7));
            let ancestor = Ancestor { identity, sequence: 10 * number, undone };
            let lineage = Lineage::of_stream(&config).unwrap_or_default().with(ancestor);
            config.metadata.insert(LINEAGE.to_owned(), lineage.to_string());
        }
        assert!(config.metadata[LINEAGE].starts_with("s10:100:6:7 s9:90:6:7 "));
        let lineage = Lineage::of_stream(&config).unwrap();
        let at_45 = |identity: &str| lineage.translate(identity, 45);
        assert_eq!(["s9", "s3", "s2"].map(at_45), [Some(45), Some(30), None]);
    }

    #[test]
    fn text_that_could_add_a_header_is_no_lineage() {
        for text in ["", "x", "a:1:2", "a:b:2:3", "a\r\nStatus:503:1:2"] {
            assert_eq!(Lineage::parse(text), None, "{text}");
        }
    }
}
