//! The subjects whose newest message may have been lost to damage.
//!
//! A lost message counts as deleted, so the message before it would pass for its subject's last. This record lets a read
//! fail instead. An entry needs no removal: it stops applying once its subject has a later message, or none.

use std::collections::BTreeMap;

use bytes::Bytes;
use codec::{Put, ReadError, Reader};

use super::Filter;

/// The names that are kept take at most this many bytes. Further losses count as unnamed.
const NAME_BYTES_MAX: usize = 256 << 10;

/// The highest lost sequence of each subject.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LostSubjects {
    named: BTreeMap<Bytes, u64>,
    name_bytes: usize,
    /// The highest lost sequence whose subject is not known; zero for none.
    unnamed: u64,
    /// The same for messages that were lost before they were stored, and so have replaced nothing.
    unapplied: u64,
}

impl LostSubjects {
    /// Whether nothing was lost.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.named.is_empty() && self.unnamed == 0 && self.unapplied == 0
    }

    /// Records the loss of a stored message.
    pub(super) fn note(&mut self, subject: Option<&[u8]>, sequence: u64) {
        let highest = match subject {
            Some(subject) if let Some(highest) = self.named.get_mut(subject) => highest,
            Some(subject) if self.name_bytes + subject.len() <= NAME_BYTES_MAX => {
                self.name_bytes += subject.len();
                self.named.entry(Bytes::copy_from_slice(subject)).or_default()
            }
            _ => &mut self.unnamed,
        };
        *highest = sequence.max(*highest);
    }

    /// Records the loss of a message that was acknowledged, but has never reached the store.
    pub fn note_unapplied(&mut self, sequence: u64) {
        self.unapplied = sequence.max(self.unapplied);
    }

    /// A lost sequence after `found` that may have had a subject of the `pattern`. If each subject `keeps_one` message,
    /// then one that is still there has not been replaced by a stored message.
    pub fn after(&self, pattern: &[u8], found: u64, keeps_one: bool) -> Option<u64> {
        let named = if subject::has_wildcard(pattern) {
            let filter = Filter::one(pattern);
            self.named.iter().filter(|(subject, _)| filter.matches(subject)).map(|(_, lost)| *lost).max()
        } else {
            self.named.get(pattern).copied()
        };
        let unnamed = if keeps_one { 0 } else { self.unnamed };
        Some(named.unwrap_or(0).max(unnamed).max(self.unapplied)).filter(|lost| *lost > found)
    }

    /// Appends the record: the two unnamed sequences, then each subject with its sequence.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.unnamed);
        out.put_varint(self.unapplied);
        for (subject, sequence) in &self.named {
            out.put_string(subject);
            out.put_varint(*sequence);
        }
    }

    /// Adds the losses of an encoded record.
    pub fn merge(&mut self, encoded: &[u8]) -> Result<(), ReadError> {
        let mut reader = Reader::new(encoded);
        self.note(None, reader.varint()?);
        self.note_unapplied(reader.varint()?);
        while !reader.is_empty() {
            let subject = reader.string()?;
            self.note(Some(subject), reader.varint()?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_loss_hides_only_the_earlier_messages_of_its_subject() {
        let mut lost = LostSubjects::default();
        lost.note(Some(b"k.a"), 7);
        assert_eq!([6, 8].map(|found| lost.after(b"k.a", found, false)), [Some(7), None]);
        assert_eq!([&b"k.b"[..], b"k.*", b"x.>"].map(|own| lost.after(own, 6, false)), [None, Some(7), None]);
    }

    #[test]
    fn an_unnamed_loss_hides_all_earlier_messages_that_it_may_have_replaced() {
        let mut lost = LostSubjects::default();
        lost.note(None, 7);
        assert_eq!([false, true].map(|keeps_one| lost.after(b"k", 6, keeps_one)), [Some(7), None]);
        lost.note_unapplied(9);
        assert_eq!(lost.after(b"k", 8, true), Some(9));
    }

    #[test]
    fn losses_beyond_the_limit_are_unnamed_and_all_survive_encoding() {
        let mut lost = LostSubjects::default();
        (1..=300).for_each(|sequence| lost.note(Some(format!("{sequence:1024}").as_bytes()), sequence));
        assert_eq!((lost.named.len(), lost.unnamed), (256, 300));
        let (mut encoded, mut decoded) = (Vec::new(), LostSubjects::default());
        lost.encode(&mut encoded);
        decoded.merge(&encoded).unwrap();
        assert_eq!(decoded, lost);
    }
}
