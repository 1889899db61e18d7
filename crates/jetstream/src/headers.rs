//! Parses the JetStream headers of a message, and builds header blocks.
//!
//! A block is `NATS/1.0`, lines of name and value, and an empty line. Names are case-sensitive, and the first
//! of equal names counts. A malformed block yields the lines that can be found in it.

const VERSION: &[u8] = b"NATS/1.0\r\n";
const VERSION_NAME: &[u8] = b"NATS/1.0";
const END: &[u8] = b"\r\n";

/// The headers that JetStream interprets. An empty value counts as absent, except where noted.
#[derive(Debug, Clone)]
pub(crate) struct Known<'a> {
    pub(crate) message_id: Option<&'a [u8]>,
    pub(crate) expected_stream: Option<&'a [u8]>,
    pub(crate) expected_last: Option<&'a [u8]>,
    pub(crate) expected_last_subject: Option<&'a [u8]>,
    pub(crate) expected_last_subject_filter: Option<&'a [u8]>,
    pub(crate) expected_last_id: Option<&'a [u8]>,
    pub(crate) rollup: Option<&'a [u8]>,
    pub(crate) ttl: Option<&'a [u8]>,
    pub(crate) increment: Option<&'a [u8]>,
    pub(crate) batch_id: Option<&'a [u8]>,
    pub(crate) batch_sequence: Option<&'a [u8]>,
    /// May be empty, which is invalid.
    pub(crate) batch_commit: Option<&'a [u8]>,
    pub(crate) schedule: Option<&'a [u8]>,
    pub(crate) schedule_target: Option<&'a [u8]>,
    pub(crate) schedule_source: Option<&'a [u8]>,
    pub(crate) schedule_ttl: Option<&'a [u8]>,
    pub(crate) schedule_rollup: Option<&'a [u8]>,
    /// May be empty, which is invalid.
    pub(crate) schedule_time_zone: Option<&'a [u8]>,
    pub(crate) schedule_next: Option<&'a [u8]>,
    pub(crate) scheduler: Option<&'a [u8]>,
    pub(crate) source: Option<&'a [u8]>,
    pub(crate) api_level: Option<&'a [u8]>,
    pub(crate) marker_reason: Option<&'a [u8]>,
    pub(crate) kv_operation: Option<&'a [u8]>,
}

pub(crate) const MESSAGE_ID: &[u8] = b"Nats-Msg-Id";
pub(crate) const EXPECTED_PREFIX: &[u8] = b"Nats-Expected-";
pub(crate) const EXPECTED_LAST_ID: &[u8] = b"Nats-Expected-Last-Msg-Id";
pub(crate) const ROLLUP: &[u8] = b"Nats-Rollup";
pub(crate) const TTL: &[u8] = b"Nats-TTL";
pub(crate) const BATCH_COMMIT: &[u8] = b"Nats-Batch-Commit";
pub(crate) const SCHEDULE_PREFIX: &[u8] = b"Nats-Schedule";
pub(crate) const SCHEDULER: &[u8] = b"Nats-Scheduler";
pub(crate) const SCHEDULE_NEXT: &[u8] = b"Nats-Schedule-Next";
/// The value of `Nats-Schedule-Next` that ends a schedule.
pub(crate) const SCHEDULE_END: &[u8] = b"purge";
pub(crate) const API_LEVEL: &[u8] = b"Nats-Required-Api-Level";
pub(crate) const MARKER_REASON: &[u8] = b"Nats-Marker-Reason";

/// The headers whose empty value is reported instead of ignored.
const EMPTY_IS_INVALID: [&[u8]; 2] = [BATCH_COMMIT, b"Nats-Schedule-Time-Zone"];

impl<'a> Known<'a> {
    /// The result for a message without headers.
    pub(crate) const NONE: Self = Self {
        message_id: None,
        expected_stream: None,
        expected_last: None,
        expected_last_subject: None,
        expected_last_subject_filter: None,
        expected_last_id: None,
        rollup: None,
        ttl: None,
        increment: None,
        batch_id: None,
        batch_sequence: None,
        batch_commit: None,
        schedule: None,
        schedule_target: None,
        schedule_source: None,
        schedule_ttl: None,
        schedule_rollup: None,
        schedule_time_zone: None,
        schedule_next: None,
        scheduler: None,
        source: None,
        api_level: None,
        marker_reason: None,
        kv_operation: None,
    };

    /// Parses a block.
    pub(crate) fn parse(block: &'a [u8]) -> Self {
        let mut known = Self::NONE;
        let mut has_empty = false;
        for (name, value) in lines(block) {
            if let Some(field) = known.field(name) {
                field.get_or_insert(value);
                has_empty |= value.is_empty();
            }
        }
        if has_empty {
            known.forget_empty(block);
        }
        known
    }

    /// An empty value hides later headers of the same name, and then counts as absent.
    fn forget_empty(&mut self, block: &[u8]) {
        for (name, value) in lines(block) {
            if value.is_empty()
                && !EMPTY_IS_INVALID.contains(&name)
                && let Some(field) = self.field(name)
            {
                *field = field.filter(|value| !value.is_empty());
            }
        }
    }

    /// The field for a header name.
    fn field(&mut self, name: &[u8]) -> Option<&mut Option<&'a [u8]>> {
        Some(match name {
            b"Nats-Msg-Id" => &mut self.message_id,
            b"Nats-Expected-Stream" => &mut self.expected_stream,
            b"Nats-Expected-Last-Sequence" => &mut self.expected_last,
            b"Nats-Expected-Last-Subject-Sequence" => &mut self.expected_last_subject,
            b"Nats-Expected-Last-Subject-Sequence-Subject" => &mut self.expected_last_subject_filter,
            b"Nats-Expected-Last-Msg-Id" => &mut self.expected_last_id,
            b"Nats-Rollup" => &mut self.rollup,
            b"Nats-TTL" => &mut self.ttl,
            b"Nats-Incr" => &mut self.increment,
            b"Nats-Batch-Id" => &mut self.batch_id,
            b"Nats-Batch-Sequence" => &mut self.batch_sequence,
            b"Nats-Batch-Commit" => &mut self.batch_commit,
            b"Nats-Schedule" => &mut self.schedule,
            b"Nats-Schedule-Target" => &mut self.schedule_target,
            b"Nats-Schedule-Source" => &mut self.schedule_source,
            b"Nats-Schedule-TTL" => &mut self.schedule_ttl,
            b"Nats-Schedule-Rollup" => &mut self.schedule_rollup,
            b"Nats-Schedule-Time-Zone" => &mut self.schedule_time_zone,
            b"Nats-Schedule-Next" => &mut self.schedule_next,
            b"Nats-Scheduler" => &mut self.scheduler,
            b"Nats-Stream-Source" => &mut self.source,
            b"Nats-Required-Api-Level" => &mut self.api_level,
            b"Nats-Marker-Reason" => &mut self.marker_reason,
            b"KV-Operation" => &mut self.kv_operation,
            _ => return None,
        })
    }
}

/// Names and values of a block, in order. Spaces before a value are not part of it.
pub(crate) fn lines(block: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    whole_lines(block).filter_map(split_line)
}

/// Splits a block after its first line.
fn split_version(block: &[u8]) -> (&[u8], &[u8]) {
    block.split_at(memchr::memmem::find(block, END).map_or(block.len(), |at| at + END.len()))
}

/// The non-empty lines after the first, with their line ends.
fn whole_lines(block: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (_, mut rest) = split_version(block);
    std::iter::from_fn(move || {
        loop {
            let (line, after) = rest.split_at(memchr::memmem::find(rest, END)? + END.len());
            rest = after;
            if line != END {
                return Some(line);
            }
        }
    })
}

/// Splits a line into name and value.
fn split_line(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let colon = memchr::memchr(b':', line)?;
    let value = &line[colon + 1..line.len() - END.len()];
    let spaces = value.iter().take_while(|byte| **byte == b' ').count();
    Some((&line[..colon], &value[spaces..]))
}

/// The value of the first header with this name.
pub(crate) fn find<'a>(block: &'a [u8], wanted: &[u8]) -> Option<&'a [u8]> {
    lines(block).find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

/// A copy of the block without the headers that `drop` selects, or `None` if it has none of them.
pub(crate) fn without(block: &[u8], drop: impl Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    let has_match = lines(block).any(|(name, _)| drop(name));
    has_match.then(|| Builder::filtered(block, 0, |name| !drop(name)).finish())
}

/// Builds a block.
#[derive(Debug)]
pub(crate) struct Builder {
    block: Vec<u8>,
}

impl Builder {
    /// An empty block with capacity for `size` more bytes.
    pub(crate) fn new(size: usize) -> Self {
        let mut block = Vec::with_capacity(size + VERSION.len() + END.len());
        block.extend_from_slice(VERSION);
        Self { block }
    }

    /// Starts a block with the first line of another.
    fn begin(block: &[u8], more: usize) -> Self {
        let (version, _) = split_version(block);
        let mut built = Self::new(block.len() + more);
        if version.starts_with(VERSION_NAME) && version.ends_with(END) {
            built.block.clear();
            built.block.extend_from_slice(version);
        }
        built
    }

    /// Copies a block, keeping the headers that `keep` selects and the lines without a name.
    pub(crate) fn filtered(block: &[u8], more: usize, keep: impl Fn(&[u8]) -> bool) -> Self {
        let mut built = Self::begin(block, more);
        for line in whole_lines(block) {
            if split_line(line).is_none_or(|(name, _)| keep(name)) {
                built.block.extend_from_slice(line);
            }
        }
        built
    }

    /// Copies a block.
    pub(crate) fn from(block: &[u8], more: usize) -> Self {
        if !block.starts_with(VERSION) || !block.ends_with(END) {
            return Self::filtered(block, more, |_| true);
        }
        let mut built = Vec::with_capacity(block.len() + more);
        built.extend_from_slice(&block[..block.len() - END.len()]);
        Self { block: built }
    }

    /// Copies a block and sets one header, which is added if it is missing.
    pub(crate) fn with(block: &[u8], name: &[u8], value: &[u8]) -> Self {
        let mut built = Self::begin(block, name.len() + value.len() + 4);
        let mut found = false;
        for line in whole_lines(block) {
            if found || split_line(line).is_none_or(|(known, _)| known != name) {
                built.block.extend_from_slice(line);
                continue;
            }
            found = true;
            // Keep the original spacing after the colon.
            let spaces = usize::from(line[name.len() + 1] == b' ');
            built.block.extend_from_slice(&line[..name.len() + 1 + spaces]);
            built.block.extend_from_slice(value);
            built.block.extend_from_slice(END);
        }
        if !found {
            built.line(name, value);
        }
        built
    }

    /// Adds a line.
    pub(crate) fn line(&mut self, name: &[u8], value: &[u8]) -> &mut Self {
        self.block.extend_from_slice(name);
        self.block.extend_from_slice(b": ");
        self.block.extend_from_slice(value);
        self.block.extend_from_slice(END);
        self
    }

    /// Adds a line with a number.
    pub(crate) fn number(&mut self, name: &[u8], value: u64) -> &mut Self {
        self.line(name, itoa::Buffer::new().format(value).as_bytes())
    }

    /// Returns the block. A block without headers is empty.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        if self.block.len() == VERSION.len() {
            return Vec::new();
        }
        self.block.extend_from_slice(END);
        self.block
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_names_and_first_values_count() {
        let block = b"NATS/1.0\r\nX-Nats-Msg-Id: a\r\nNats-Msg-Id-X: c\r\nnats-msg-id: d\r\nNats-Msg-Id:  b\r\nNats-Msg-Id: e\r\n\r\n";
        assert_eq!(Known::parse(block).message_id, Some(&b"b"[..]));
        assert_eq!(find(block, b"X-Nats-Msg-Id"), Some(&b"a"[..]));
    }

    #[test]
    fn an_empty_value_counts_as_absent_except_for_the_time_zone() {
        let known =
            Known::parse(b"NATS/1.0\r\nNats-TTL: \r\nNats-TTL: 5\r\nNats-Schedule-Time-Zone:\r\n\r\n");
        assert_eq!((known.ttl, known.schedule_time_zone), (None, Some(&b""[..])));
    }

    #[test]
    fn an_empty_value_hides_later_ones() {
        let names: [&[u8]; 22] = [
            b"Nats-Msg-Id",
            b"Nats-Expected-Stream",
            b"Nats-Expected-Last-Sequence",
            b"Nats-Expected-Last-Subject-Sequence",
            b"Nats-Expected-Last-Subject-Sequence-Subject",
            b"Nats-Expected-Last-Msg-Id",
            b"Nats-Rollup",
            b"Nats-TTL",
            b"Nats-Incr",
            b"Nats-Batch-Id",
            b"Nats-Batch-Sequence",
            b"Nats-Schedule",
            b"Nats-Schedule-Target",
            b"Nats-Schedule-Source",
            b"Nats-Schedule-TTL",
            b"Nats-Schedule-Rollup",
            b"Nats-Schedule-Next",
            b"Nats-Scheduler",
            b"Nats-Stream-Source",
            b"Nats-Required-Api-Level",
            b"Nats-Marker-Reason",
            b"KV-Operation",
        ];
        for name in names {
            let block = [VERSION, name, b":\r\n", name, b": 5\r\n\r\n"].concat();
            let mut known = Known::parse(&block);
            assert_eq!(known.field(name), Some(&mut None), "{}", name.escape_ascii());
        }
    }

    #[test]
    fn status_lines_and_malformed_blocks_are_parsed() {
        assert_eq!(lines(b"").count() + lines(b"NATS/1.0").count() + lines(b"NATS/1.0\r\nabc").count(), 0);
        assert_eq!(find(b"NATS/1.0 503\r\nA: 1\r\n\r\n", b"A"), Some(&b"1"[..]));
        assert_eq!(find(b"NATS/1.0\r\nno colon\r\nA:1\r\n", b"A"), Some(&b"1"[..]));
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
