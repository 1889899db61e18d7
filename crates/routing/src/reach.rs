//! The headers that make a stream act beyond the subject of their message.
//!
//! The search is wider than a stream's parser: it finds a name anywhere in the block. An import removes lines from a
//! block, which in a malformed one can expose a header that the parser would have skipped.

use std::sync::LazyLock;

use memchr::memmem::Finder;

static PREFIX: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"Nats-"));

/// What a header asks of a stream. The subjects are not validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach<'a> {
    /// Remove the messages of all subjects.
    Stream,
    /// Store a message on this subject, or remove its messages.
    Write(&'a [u8]),
    /// Copy the last message of this subject.
    Copy(&'a [u8]),
    /// Compare the last sequence of this subject, which may have wildcards.
    Compare(&'a [u8]),
}

impl<'a> Reach<'a> {
    /// The subject that the header names.
    #[must_use]
    pub fn subject(self) -> Option<&'a [u8]> {
        match self {
            Self::Stream => None,
            Self::Write(subject) | Self::Copy(subject) | Self::Compare(subject) => Some(subject),
        }
    }
}

/// All such headers of a block.
#[inline]
pub fn all(block: &[u8]) -> impl Iterator<Item = Reach<'_>> {
    PREFIX.find_iter(block).filter_map(|at| {
        let rest = &block[at + PREFIX.needle().len()..];
        let value = |name: &[u8]| rest.strip_prefix(name).map(value);
        match rest.first()? {
            b'R' => value(b"Rollup:").filter(|own| !own.eq_ignore_ascii_case(b"sub")).map(|_| Reach::Stream),
            b'S' => (value(b"Schedule-Target:").or_else(|| value(b"Scheduler:")).map(Reach::Write))
                .or_else(|| value(b"Schedule-Source:").map(Reach::Copy)),
            b'E' => value(b"Expected-Last-Subject-Sequence-Subject:").map(Reach::Compare),
            _ => None,
        }
    })
}

/// Whether a block has any such header.
#[inline]
#[must_use]
pub fn is_in(block: &[u8]) -> bool {
    !block.is_empty() && all(block).next().is_some()
}

/// The value at the start of `text`; empty unless CRLF ends it. Its length is limited, so that a line of repeated names
/// is not read to its end for each.
fn value(text: &[u8]) -> &[u8] {
    const BYTES_MAX: usize = 4096;
    let text = &text[..text.len().min(BYTES_MAX)];
    let line =
        memchr::memchr(b'\n', text).and_then(|end| text[..end].strip_suffix(b"\r")).unwrap_or_default();
    &line[line.iter().take_while(|byte| **byte == b' ').count()..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_found_wherever_it_stands() {
        let table: [(&str, &[Reach<'_>]); 8] = [
            ("Nats-Msg-Id: a\r\nNats-Rollup: Sub\r\nNats-Schedule-Rollup: sub\r\n\r\n", &[]),
            ("Nats-Rollup: sub\r\nNats-Rollup: ALL\r\n\r\n", &[Reach::Stream]),
            ("A: b\nNats-Rollup: all\r\n\r\n", &[Reach::Stream]),
            ("Nats-Rollup: sub", &[Reach::Stream]),
            (
                "Nats-Schedule-Target:  a\r\nNats-Schedule-Source:b\r\n",
                &[Reach::Write(b"a"), Reach::Copy(b"b")],
            ),
            ("Nats-Scheduler: a\r\n", &[Reach::Write(b"a")]),
            ("Nats-Scheduler: a\nb\r\n", &[Reach::Write(b"")]),
            ("Nats-Expected-Last-Subject-Sequence-Subject: a.*\r\n", &[Reach::Compare(b"a.*")]),
        ];
        for (lines, expected) in table {
            let block = format!("NATS/1.0\r\n{lines}");
            assert_eq!(Vec::from_iter(all(block.as_bytes())), expected, "{lines:?}");
        }
    }
}
