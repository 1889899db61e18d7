//! Converts between MQTT topics and NATS subjects.
//!
//! A level is a token. An empty level is the token `/`, and a dot within a level is `//`. A space is `#20`, and the
//! levels `*` and `>` are `#2A` and `#3E`. No topic name contains `#`, so these escapes collide with none.

const SPACE: &[u8] = b"#20";
const ASTERISK: &[u8] = b"#2A";
const GREATER_THAN: &[u8] = b"#3E";

/// A topic name or filter that has no subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the error texts describe the variants")]
pub enum TopicError {
    #[error("it is empty")]
    Empty,
    #[error("it is not UTF-8")]
    Encoding,
    #[error("it contains a tab, a line break, NUL or DEL")]
    Character,
    #[error("it contains a misplaced wildcard")]
    Wildcard,
}

/// Bytes that mean the same in a topic and a subject, and need no check.
const PLAIN: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = b'!';
    while byte < 0x7f {
        table[byte as usize] = !matches!(byte, b'/' | b'.' | b'+' | b'#' | b'*' | b'>');
        byte += 1;
    }
    table
};

/// Whether `text` consists of plain bytes in non-empty parts.
#[inline]
fn is_simple(text: &[u8], separator: u8) -> bool {
    let mut previous = separator;
    for &byte in text {
        if !PLAIN[usize::from(byte)] && (byte != separator || previous == separator) {
            return false;
        }
        previous = byte;
    }
    previous != separator
}

/// Appends the literal subject of a topic name.
#[inline(always)]
pub fn to_subject(topic: &[u8], out: &mut Vec<u8>) -> Result<(), TopicError> {
    if is_simple(topic, b'/') {
        out.extend(topic.iter().map(|&byte| if byte == b'/' { b'.' } else { byte }));
        return Ok(());
    }
    convert(topic, false, out)
}

/// The subject of a topic filter. A filter that ends in `/#` also matches its [`parent`].
pub fn filter_to_subject(filter: &str) -> Result<String, TopicError> {
    let mut subject = Vec::with_capacity(filter.len());
    convert(filter.as_bytes(), true, &mut subject)?;
    String::from_utf8(subject).map_err(|_| TopicError::Encoding)
}

/// The additional subject that a filter's subject needs: `a/#` matches `a`, but `a.>` does not.
pub fn parent(subject: &str) -> Option<&str> {
    subject.strip_suffix(".>")
}

/// Whether a subscription must not get a matching subject: a leading wildcard does not match `$`.
#[inline]
pub fn is_hidden(filter: &[u8], subject: &[u8]) -> bool {
    subject.first() == Some(&b'$') && filter.first() != Some(&b'$')
}

/// The first control character or noncharacter of a topic name or subject. Some clients disconnect at one.
#[inline]
pub fn disallowed(name: &[u8]) -> Option<char> {
    if name.iter().all(u8::is_ascii_graphic) {
        return None;
    }
    super::fields::disallowed(std::str::from_utf8(name).ok()?)
}

fn convert(topic: &[u8], is_filter: bool, out: &mut Vec<u8>) -> Result<(), TopicError> {
    if topic.is_empty() {
        return Err(TopicError::Empty);
    }
    std::str::from_utf8(topic).map_err(|_| TopicError::Encoding)?;
    let mut levels = topic.split(|byte| *byte == b'/').peekable();
    while let Some(level) = levels.next() {
        let is_last = levels.peek().is_none();
        match level {
            b"" => out.push(b'/'),
            b"+" | b"*" if is_filter => out.push(b'*'),
            b"#" | b">" if is_filter && is_last => out.push(b'>'),
            b"*" => out.extend_from_slice(ASTERISK),
            b">" => out.extend_from_slice(GREATER_THAN),
            _ => {
                for &byte in level {
                    match byte {
                        b'.' => out.extend_from_slice(b"//"),
                        b' ' => out.extend_from_slice(SPACE),
                        b'+' | b'#' => return Err(TopicError::Wildcard),
                        0 | 0x7f => return Err(TopicError::Character),
                        _ if byte.is_ascii_whitespace() => return Err(TopicError::Character),
                        _ => out.push(byte),
                    }
                }
            }
        }
        if !is_last {
            out.push(b'.');
        }
    }
    Ok(())
}

/// The topic name of a subject, converted as it is written.
#[derive(Debug, Clone, Copy)]
pub struct Topic<'a> {
    subject: &'a [u8],
    size: u16,
    is_simple: bool,
}

impl<'a> Topic<'a> {
    /// `None` if the result is not a valid topic name, on which clients would disconnect.
    #[inline(always)]
    pub fn new(subject: &'a [u8]) -> Option<Self> {
        let is_simple = is_simple(subject, b'.');
        let size = if is_simple { subject.len() } else { checked_size(subject)? };
        Some(Self { subject, size: u16::try_from(size).ok()?, is_simple })
    }

    /// Whether it has a [disallowed] character.
    #[inline]
    pub(super) fn has_disallowed(&self) -> bool {
        !self.is_simple && disallowed(self.subject).is_some()
    }

    /// The length in bytes.
    #[inline]
    pub fn size(&self) -> usize {
        usize::from(self.size)
    }

    /// Appends the length and the name.
    #[inline(always)]
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.size.to_be_bytes());
        // A slash or an escape makes a topic shorter than its subject.
        if self.size() == self.subject.len() {
            out.extend(self.subject.iter().map(|&byte| if byte == b'.' { b'/' } else { byte }));
        } else {
            out.extend(unescape(self.subject));
        }
    }
}

fn checked_size(subject: &[u8]) -> Option<usize> {
    let is_valid = std::str::from_utf8(subject).is_ok_and(|text| !text.contains(['+', '\0']))
        && (!subject.contains(&b'#') || subject.split(|byte| *byte == b'.').all(is_canonical));
    Some(unescape(subject).count()).filter(|size| is_valid && *size > 0)
}

/// Whether a level converts to this token. An escaped topic thus has one subject, which permissions can name.
fn is_canonical(mut token: &[u8]) -> bool {
    if matches!(token, b"/" | ASTERISK | GREATER_THAN) {
        return true;
    }
    loop {
        token = match token {
            [] => return true,
            [b'/', b'/', rest @ ..] | [b'#', b'2', b'0', rest @ ..] => rest,
            [b'/' | b'#', ..] => return false,
            [_, rest @ ..] => rest,
        }
    }
}

fn unescape(mut subject: &[u8]) -> impl Iterator<Item = u8> {
    std::iter::from_fn(move || {
        loop {
            let (byte, rest) = match subject {
                [] => return None,
                [b'/', b'/', rest @ ..] => (Some(b'.'), rest),
                [b'/', rest @ ..] => (None, rest),
                [b'.', rest @ ..] => (Some(b'/'), rest),
                [b'#', b'2', b'0', rest @ ..] => (Some(b' '), rest),
                [b'#', b'2', b'A', rest @ ..] => (Some(b'*'), rest),
                [b'#', b'3', b'E', rest @ ..] => (Some(b'>'), rest),
                [byte, rest @ ..] => (Some(*byte), rest),
            };
            subject = rest;
            if byte.is_some() {
                return byte;
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_and_subjects_convert_both_ways() {
        for (topic, subject) in [
            ("a", "a"),
            ("a/b", "a.b"),
            ("/a", "/.a"),
            ("a/", "a./"),
            ("/", "/./"),
            ("a///b", "a././.b"),
            ("a.b/.", "a//b.//"),
            ("/./", "/.//./"),
            ("a*/>b/\u{e9}", "a*.>b.\u{e9}"),
            ("a/Hall lamp", "a.Hall#20lamp"),
            (" /*/>", "#20.#2A.#3E"),
        ] {
            let mut out = Vec::new();
            to_subject(topic.as_bytes(), &mut out).unwrap();
            assert_eq!(out, subject.as_bytes(), "{topic}");
            out.clear();
            Topic::new(subject.as_bytes()).unwrap().write(&mut out);
            assert_eq!((usize::from(out[1]), &out[2..]), (topic.len(), topic.as_bytes()));
        }
    }

    #[test]
    fn wildcards_must_fill_a_level_of_a_filter() {
        assert_eq!(filter_to_subject("+//a/#").as_deref(), Ok("*./.a.>"));
        for filter in ["a+", "+a/b", "#/a", "a#"] {
            assert_eq!(filter_to_subject(filter), Err(TopicError::Wildcard), "{filter}");
        }
        assert_eq!(filter_to_subject("*/>").as_deref(), Ok("*.>"));
        assert_eq!(filter_to_subject(">/a b").as_deref(), Ok("#3E.a#20b"));
        assert_eq!(filter_to_subject("a\r\nPUB"), Err(TopicError::Character));
        assert_eq!(to_subject(b"a/+", &mut Vec::new()), Err(TopicError::Wildcard));
    }

    #[test]
    fn subjects_without_a_valid_topic_are_recognized() {
        for subject in [&b"a.+"[..], b"#", b"a\0", b"\xff", b"/", &[b'a'; 65_536]] {
            assert!(Topic::new(subject).is_none());
        }
    }

    /// Every text of up to `length` pieces.
    fn texts(pieces: &[&str], length: usize) -> Vec<String> {
        let (mut all, mut last) = (Vec::new(), vec![String::new()]);
        for _ in 0..length {
            last = last
                .iter()
                .flat_map(|text| pieces.iter().map(move |piece| [text, *piece].concat()))
                .collect();
            all.extend_from_slice(&last);
        }
        all
    }

    fn topic_of(subject: &[u8]) -> Option<Vec<u8>> {
        let mut packet = Vec::new();
        Topic::new(subject)?.write(&mut packet);
        Some(packet.split_off(2))
    }

    /// The round trip shows that no two topics share a subject.
    #[test]
    fn every_topic_has_a_literal_subject_of_its_own() {
        for topic in texts(&["a", " ", "/", ".", "*", ">", "20", "2A"], 5) {
            let mut subject = Vec::new();
            to_subject(topic.as_bytes(), &mut subject).unwrap();
            assert!(subject::is_literal(&subject), "{topic:?}");
            assert_eq!(topic_of(&subject), Some(topic.clone().into_bytes()));
            let needs_escape =
                topic.contains(' ') || topic.split('/').any(|level| matches!(level, "*" | ">"));
            assert_eq!(subject.contains(&b'#'), needs_escape, "{topic:?}");
        }
    }

    #[test]
    fn no_second_subject_reaches_an_escaped_topic() {
        for text in texts(&["a", ".", "/", "#", "#20", "#2A", "#3E", "#2a", "#41"], 5) {
            let is_escaped = text.contains('#') && subject::is_literal(text.as_bytes());
            let Some(topic) = topic_of(text.as_bytes()).filter(|_| is_escaped) else { continue };
            let mut subject = Vec::new();
            to_subject(&topic, &mut subject).unwrap();
            assert_eq!(subject, text.as_bytes(), "{text:?}");
        }
    }
}
