//! The message headers that JetStream interprets. [`codec::header`] has the rules for parsing a block.

use codec::header::fields;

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
    /// Present on a dead letter that is on its way to its stream.
    pub(crate) job_durability: Option<&'a [u8]>,
}

pub(crate) const MESSAGE_ID: &[u8] = b"Nats-Msg-Id";
pub(crate) const EXPECTED_PREFIX: &[u8] = b"Nats-Expected-";
pub(crate) const EXPECTED_STREAM: &[u8] = b"Nats-Expected-Stream";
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
        job_durability: None,
    };

    /// Parses a block.
    pub(crate) fn parse(block: &'a [u8]) -> Self {
        let mut known = Self::NONE;
        let mut has_empty = false;
        for (name, value) in fields(block) {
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
        for (name, value) in fields(block) {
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
            EXPECTED_STREAM => &mut self.expected_stream,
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
            crate::durability::HEADER => &mut self.job_durability,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_names_and_first_values_count() {
        let block = b"NATS/1.0\r\nX-Nats-Msg-Id: a\r\nNats-Msg-Id-X: c\r\nnats-msg-id: d\r\nNats-Msg-Id:  b\r\nNats-Msg-Id: e\r\n\r\n";
        assert_eq!(Known::parse(block).message_id, Some(&b"b"[..]));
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
            let block = [b"NATS/1.0\r\n", name, b":\r\n", name, b": 5\r\n\r\n"].concat();
            let mut known = Known::parse(&block);
            assert_eq!(known.field(name), Some(&mut None), "{}", name.escape_ascii());
        }
    }
}
