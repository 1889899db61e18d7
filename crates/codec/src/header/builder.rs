//! Builds and edits header blocks. Lines that an edit does not select keep their bytes.

use super::{CRLF, VERSION, VERSION_LINE, fields, lines, split_field, split_line};

/// The block that tells a requester that `subject` has no subscriber.
pub fn no_responders(subject: &[u8]) -> Vec<u8> {
    [VERSION, b" 503\r\nNats-Subject: ", subject, CRLF, CRLF].concat()
}

/// A copy of the block without the headers that `drop` selects, or `None` if it has none of them.
pub fn without(block: &[u8], drop: impl Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    let has_match = fields(block).any(|(name, _)| drop(name));
    has_match.then(|| Builder::filtered(block, 0, |name| !drop(name)).finish())
}

/// Builds a block.
#[derive(Debug)]
pub struct Builder {
    block: Vec<u8>,
}

impl Builder {
    /// An empty block with capacity for `size` more bytes.
    pub fn new(size: usize) -> Self {
        let mut block = Vec::with_capacity(size + VERSION_LINE.len() + CRLF.len());
        block.extend_from_slice(VERSION_LINE);
        Self { block }
    }

    /// Starts a block with the first line of another.
    fn begin(block: &[u8], more: usize) -> Self {
        let version = split_line(block).map_or(block, |(line, _)| line);
        let mut built = Self::new(block.len() + more);
        if version.starts_with(VERSION) && version.ends_with(CRLF) {
            built.block.clear();
            built.block.extend_from_slice(version);
        }
        built
    }

    /// Copies a block, keeping the headers that `keep` selects and the lines without a name.
    pub fn filtered(block: &[u8], more: usize, keep: impl Fn(&[u8]) -> bool) -> Self {
        let mut built = Self::begin(block, more);
        for line in lines(block) {
            if split_field(line).is_none_or(|(name, _)| keep(name)) {
                built.block.extend_from_slice(line);
            }
        }
        built
    }

    /// Copies a block.
    pub fn from(block: &[u8], more: usize) -> Self {
        if !block.starts_with(VERSION_LINE) || !block.ends_with(CRLF) {
            return Self::filtered(block, more, |_| true);
        }
        let mut built = Vec::with_capacity(block.len() + more);
        built.extend_from_slice(&block[..block.len() - CRLF.len()]);
        Self { block: built }
    }

    /// Copies a block and sets one header, which is added if it is missing.
    pub fn with(block: &[u8], name: &[u8], value: &[u8]) -> Self {
        let mut built = Self::begin(block, name.len() + value.len() + 4);
        let mut found = false;
        for line in lines(block) {
            if found || split_field(line).is_none_or(|(known, _)| known != name) {
                built.block.extend_from_slice(line);
                continue;
            }
            found = true;
            // Keep the original spacing after the colon.
            let spaces = usize::from(line[name.len() + 1] == b' ');
            built.block.extend_from_slice(&line[..name.len() + 1 + spaces]);
            built.block.extend_from_slice(value);
            built.block.extend_from_slice(CRLF);
        }
        if !found {
            built.line(name, value);
        }
        built
    }

    /// Adds a line.
    pub fn line(&mut self, name: &[u8], value: &[u8]) -> &mut Self {
        self.block.extend_from_slice(name);
        self.block.extend_from_slice(b": ");
        self.block.extend_from_slice(value);
        self.block.extend_from_slice(CRLF);
        self
    }

    /// Adds a line with a number.
    pub fn number(&mut self, name: &[u8], value: u64) -> &mut Self {
        self.line(name, itoa::Buffer::new().format(value).as_bytes())
    }

    /// Returns the block. A block without headers is empty.
    pub fn finish(mut self) -> Vec<u8> {
        if self.block.len() == VERSION_LINE.len() {
            return Vec::new();
        }
        self.block.extend_from_slice(CRLF);
        self.block
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_responders_names_the_subject() {
        assert_eq!(no_responders(b"foo.bar"), b"NATS/1.0 503\r\nNats-Subject: foo.bar\r\n\r\n");
    }

    #[test]
    fn removing_a_header_keeps_the_other_lines_unchanged() {
        let without = |block: &[u8]| without(block, |name| name == b"A");
        assert_eq!(
            without(b"NATS/1.0 100 x\r\nA: 1\r\nB:A:\r\nno colon\r\nA:2\r\nAA:  3 \r\n\r\n").unwrap(),
            b"NATS/1.0 100 x\r\nB:A:\r\nno colon\r\nAA:  3 \r\n\r\n"
        );
        assert_eq!(without(b"NATS/1.0\r\nA: 1\r\n\r\n").unwrap(), b"");
        assert_eq!((without(b"NATS/1.0\r\n\r\n"), without(b"")), (None, None));
    }

    #[test]
    fn built_block_has_lines_in_order() {
        let mut built = Builder::filtered(b"NATS/1.0\r\nA: 1\r\nB: 2\r\n\r\n", 10, |name| name != b"A");
        built.number(b"C", 3);
        assert_eq!(built.finish(), b"NATS/1.0\r\nB: 2\r\nC: 3\r\n\r\n");
        let mut built = Builder::from(b"NATS/1.0\r\nA:1\r\n\r\n", 10);
        built.line(b"B", b"x");
        assert_eq!(built.finish(), b"NATS/1.0\r\nA:1\r\nB: x\r\n\r\n");
        assert_eq!(Builder::new(0).finish(), b"");
        let with = |block: &[u8]| Builder::with(block, b"A", b"9").finish();
        assert_eq!(
            with(b"NATS/1.0\r\nB:1\r\nA:  2\r\nA: 3\r\n\r\n"),
            b"NATS/1.0\r\nB:1\r\nA: 9\r\nA: 3\r\n\r\n"
        );
        assert_eq!(with(b"NATS/1.0\r\nA:2\r\n\r\n"), b"NATS/1.0\r\nA:9\r\n\r\n");
        assert_eq!(with(b""), b"NATS/1.0\r\nA: 9\r\n\r\n");
    }
}
