//! Decides which segments the next point keeps. The messages outside them are read from the local store, so
//! rewriting a segment is the same as leaving it out.
//!
//! A point rewrites runs of small segments, those that are more than half deleted, and those older than the
//! retention that hold any deleted message.

use std::ops::RangeInclusive;
use std::time::Duration;

use store::Timestamp;

use crate::manifest::Segment;
use crate::sequences::Sequences;

/// Small neighbours are merged once there are this many of a similar size.
const MERGE_SIMILAR: usize = 16;
/// Or once this many fill a segment.
const MERGE_FULL: usize = 4;
/// One point rewrites about this many full segments, so that it is not delayed for long.
const REWRITES_MAX: u64 = 4;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) kept: Vec<Segment>,
    /// When one of them is due for a rewrite, even if the stream does not change.
    pub(crate) rewrite_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    pub(crate) now: Timestamp,
    /// A segment with deleted messages is rewritten at this age. That is how an erased message leaves the bucket.
    pub(crate) retention: Duration,
    pub(crate) segment_bytes: u64,
    /// Segments with this serial were written for the unfinished point. Rewriting them would keep it from finishing.
    pub(crate) serial: u64,
}

pub(crate) fn plan(segments: &[Segment], live: &Sequences, rules: Rules) -> Plan {
    let mut cursor = live.cursor();
    let counted = segments.iter().map(|own| (*own, cursor.count(own.name.first..=own.name.last)));
    let used: Vec<_> = counted.filter(|(_, live)| *live > 0).collect();
    let live_bytes = |(own, live): &(Segment, u64)| {
        (u128::from(own.bytes) * u128::from(*live) / u128::from(own.messages.max(1))) as u64
    };
    let sizes: Vec<_> = used.iter().map(live_bytes).collect();
    let merged = merges(&sizes, rules.segment_bytes);
    // An upload that was interrupted only finishes its work.
    let is_resumed = segments.iter().any(|own| own.name.serial == rules.serial);
    let mut allowance = if is_resumed { 0 } else { REWRITES_MAX * rules.segment_bytes };
    let mut plan = Plan::default();
    for (((segment, live), size), is_merged) in used.into_iter().zip(sizes).zip(merged) {
        let due =
            (live < segment.messages).then(|| Timestamp(segment.name.time).saturating_add(rules.retention));
        let is_wanted = is_merged || 2 * live < segment.messages || due.is_some_and(|due| due <= rules.now);
        if is_wanted && allowance > 0 {
            allowance = allowance.saturating_sub(size);
        } else {
            plan.kept.push(segment);
            plan.rewrite_at = plan.rewrite_at.into_iter().chain(due).min();
        }
    }
    plan
}

/// Marks the neighbours that should become one segment. A byte is rewritten only when its segment at least doubles.
fn merges(sizes: &[u64], segment_bytes: u64) -> Vec<bool> {
    let mut marked = vec![false; sizes.len()];
    let mut start = 0;
    while start < sizes.len() {
        let (mut end, mut total) = (start + 1, sizes[start]);
        while end < sizes.len() && total + sizes[end] <= segment_bytes {
            (end, total) = (end + 1, total + sizes[end]);
        }
        let count_min = if end < sizes.len() { MERGE_FULL } else { MERGE_SIMILAR };
        let is_even = sizes[start..end].iter().all(|size| 2 * size <= total);
        if end - start >= count_min && is_even {
            marked[start..end].fill(true);
            start = end;
        } else {
            start += 1;
        }
    }
    marked
}

/// Live messages between two kept segments.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) range: RangeInclusive<u64>,
    pub(crate) messages: u64,
}

/// The live messages that `segments` do not cover.
pub(crate) fn gaps(segments: &[Segment], live: &Sequences) -> Vec<Gap> {
    let starts = [1].into_iter().chain(segments.iter().map(|own| own.name.last.saturating_add(1)));
    let ends = segments.iter().map(|own| own.name.first.saturating_sub(1)).chain([live.last()]);
    let mut cursor = live.cursor();
    let between = starts.zip(ends).filter(|(first, last)| first <= last);
    let gaps = between.map(|(first, last)| Gap { range: first..=last, messages: cursor.count(first..=last) });
    gaps.filter(|gap| gap.messages > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::SegmentName;

    const RULES: Rules =
        Rules { now: Timestamp(50), retention: Duration::from_nanos(100), segment_bytes: 1000, serial: 9 };

    fn segment(first: u64, last: u64) -> Segment {
        let messages = last - first + 1;
        Segment { name: SegmentName { first, last, serial: 1, time: 0 }, messages, bytes: 100 * messages }
    }

    #[test]
    fn dead_and_mostly_dead_segments_are_left_out() {
        let segments = [segment(1, 10), segment(11, 20), segment(21, 30), segment(31, 40)];
        let live = Sequences::from([17..=20, 22..=45]);
        let plan = plan(&segments, &live, RULES);
        assert_eq!(plan, Plan { kept: segments[2..].to_vec(), rewrite_at: Some(Timestamp(100)) });
        let expected = [Gap { range: 1..=20, messages: 4 }, Gap { range: 41..=45, messages: 5 }];
        assert_eq!(gaps(&plan.kept, &live), expected);
    }

    #[test]
    fn old_segments_with_a_deleted_message_are_rewritten_a_few_at_a_time() {
        let segments: Vec<_> = (0..7).map(|number| segment(10 * number + 1, 10 * number + 10)).collect();
        let mut live = Sequences::default();
        segments.iter().for_each(|own| live.push(&(own.name.first + 1..=own.name.last)));
        let plan = plan(&segments, &live, Rules { now: Timestamp(100), ..RULES });
        assert_eq!(plan, Plan { kept: segments[5..].to_vec(), rewrite_at: Some(Timestamp(100)) });
    }

    #[test]
    fn a_slow_stream_keeps_few_segments_and_rewrites_each_byte_a_few_times() {
        let (mut sizes, mut rewritten, mut longest) = (Vec::new(), 0, 0);
        for _ in 0..20_000 {
            let marked = merges(&sizes, 1 << 20);
            let mut next: Vec<u64> = Vec::new();
            for (position, size) in sizes.iter().enumerate() {
                rewritten += if marked[position] { *size } else { 0 };
                match next.last_mut() {
                    Some(last) if marked[position] && marked[position - 1] => *last += size,
                    _ => next.push(*size),
                }
            }
            next.push(200);
            longest = longest.max(next.len());
            sizes = next;
        }
        assert!(longest <= 40, "{longest} segments");
        assert!(rewritten <= 8 * 20_000 * 200, "{rewritten} bytes");
    }
}
