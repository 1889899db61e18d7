//! Reads the messages that match a list of filters with many concurrent `STREAM.MSG.GET` requests, as a sans-IO
//! state machine.
//!
//! A request returns only the first match from a sequence on, so a reader that waits for it needs a round trip
//! per message. [`Scan`] instead probes many positions at once, spaced by the distance between recent matches. Each
//! reply also shows that the sequences between the probe and its match are empty. This needs no consumer, which
//! would count against the account's limits, and no direct gets, which the streams of nats-server do not allow.

use std::collections::BTreeMap;

use api::jetstream::stream::StoredMessage;

/// The sequences in which to look for a filter's messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) filter: String,
    pub(super) first: u64,
    pub(super) last: u64,
    /// Whether only the newest message is wanted, which one request finds.
    pub(super) is_single: bool,
}

/// A sequence in the range of the cursor with this index. Messages are returned in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) cursor: usize,
    pub(super) sequence: u64,
}

/// The first messages of a scan, without gaps.
#[derive(Debug)]
pub(super) struct Page {
    /// Each message with the index of its cursor.
    pub(super) messages: Vec<(usize, StoredMessage)>,
    /// Where the next page starts; `None` if this is the last.
    pub(super) next: Option<Position>,
}

#[derive(Debug)]
enum Part {
    /// The sequences from the part's position to `last` have not been read.
    Unread {
        last: u64,
    },
    Found(StoredMessage),
}

/// The progress of one page.
#[derive(Debug)]
pub(super) struct Scan<'a> {
    cursors: &'a [Cursor],
    /// Sequences that are known to hold no match have no part.
    parts: BTreeMap<Position, Part>,
    /// The distance between probes. Each range gets one until a match is known, since most have few.
    stride: u64,
}

impl<'a> Scan<'a> {
    pub(super) fn new(cursors: &'a [Cursor]) -> Self {
        let parts = cursors.iter().enumerate().filter(|(_, own)| own.first <= own.last);
        let parts = parts
            .map(|(cursor, own)| (Position { cursor, sequence: own.first }, Part::Unread { last: own.last }));
        Self { cursors, parts: parts.collect(), stride: u64::MAX }
    }

    /// The number of messages before the first unread sequence.
    pub(super) fn ready(&self) -> usize {
        self.parts.values().take_while(|part| matches!(part, Part::Found(_))).count()
    }

    /// The positions to request next, in order. Empty once everything has been read.
    pub(super) fn probes(&self, count_max: usize) -> Vec<Position> {
        let stride = usize::try_from(self.stride).unwrap_or(usize::MAX);
        let unread = self.parts.iter().filter_map(|(start, part)| match part {
            Part::Unread { .. } if self.cursors[start.cursor].is_single => Some((*start, start.sequence)),
            Part::Unread { last } => Some((*start, *last)),
            Part::Found(_) => None,
        });
        let spread = |(start, last): (Position, u64)| {
            (start.sequence..=last).step_by(stride).map(move |sequence| Position { sequence, ..start })
        };
        unread.flat_map(spread).take(count_max).collect()
    }

    /// Takes the replies to some of the probes, in their order.
    pub(super) fn record(&mut self, replies: impl Iterator<Item = (Position, Option<StoredMessage>)>) {
        let (mut distance, mut matches) = (0_u64, 0);
        for (probe, message) in replies {
            if let Some(read) = self.record_one(probe, message) {
                (distance, matches) = (distance.saturating_add(read), matches + 1);
            }
        }
        if matches > 0 {
            // With gaps, closer probes would often return the same message.
            self.stride = if distance == matches { 1 } else { distance.saturating_mul(2) / matches };
        }
    }

    /// Returns the number of sequences that the reply has settled, if it is a new match of a range.
    fn record_one(&mut self, probe: Position, message: Option<StoredMessage>) -> Option<u64> {
        let is_single = self.cursors[probe.cursor].is_single;
        let message = message.filter(|message| message.seq >= probe.sequence);
        let end = message.as_ref().filter(|_| !is_single).map_or(u64::MAX, |message| message.seq);
        let at = |sequence| Position { sequence, ..probe };
        let overlap = |(start, part): (&Position, &Part)| match *part {
            Part::Unread { last } if last >= probe.sequence => Some((start.sequence, last)),
            Part::Unread { .. } | Part::Found(_) => None,
        };
        let settled: Vec<_> = self.parts.range(at(0)..=at(end)).filter_map(overlap).collect();
        for &(first, last) in &settled {
            self.parts.remove(&at(first));
            if first < probe.sequence {
                self.parts.insert(at(first), Part::Unread { last: probe.sequence - 1 });
            }
            if end < last {
                self.parts.insert(at(end + 1), Part::Unread { last });
            }
        }
        let message =
            message.filter(|message| settled.last().is_some_and(|(_, last)| message.seq <= *last))?;
        self.parts.insert(at(message.seq), Part::Found(message));
        (!is_single).then(|| (end - probe.sequence).saturating_add(1))
    }

    /// Returns up to `count_max` messages. Those after an unread sequence are dropped, and read again later.
    pub(super) fn finish(self, count_max: usize) -> Page {
        let mut messages = Vec::new();
        for (position, part) in self.parts {
            match part {
                Part::Found(message) if messages.len() < count_max => {
                    messages.push((position.cursor, message))
                }
                Part::Found(_) | Part::Unread { .. } => return Page { messages, next: Some(position) },
            }
        }
        Page { messages, next: None }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use routing::random::Random;

    use super::*;

    /// Reads `stored` in pages of 512, and returns the numbers of round trips and of requests.
    fn read(stored: &BTreeSet<u64>, last: u64) -> (usize, usize) {
        let mut cursor = [Cursor { filter: String::new(), first: 1, last, is_single: false }];
        let (mut read, mut rounds, mut requests) = (Vec::new(), 0, 0);
        loop {
            let mut scan = Scan::new(&cursor);
            while scan.ready() < 512 && !scan.probes(1).is_empty() {
                let probes = scan.probes(64);
                (rounds, requests) = (rounds + 1, requests + probes.len());
                let message = |seq: &u64| StoredMessage { seq: *seq, ..StoredMessage::default() };
                scan.record(
                    probes.into_iter().map(|at| (at, stored.range(at.sequence..).next().map(message))),
                );
            }
            let page = scan.finish(512);
            read.extend(page.messages.iter().map(|(_, message)| message.seq));
            let Some(next) = page.next else { break };
            cursor[0].first = next.sequence;
        }
        assert!(read.iter().eq(stored.range(..=last)));
        (rounds, requests)
    }

    #[test]
    fn consecutive_messages_need_one_request_each() {
        // The last round trip of a page reads one message more, unless the range ends there.
        assert_eq!(read(&(1..=3000).collect(), 2048), (36, 2048 + 3));
    }

    #[test]
    fn any_spacing_is_read_in_order_with_few_round_trips() {
        let mut random = Random::new(1);
        // The usual and the rare distance between two matches, and how rare that is.
        for (usual, rare, period) in
            [(3, 3, 1), (1000, 1000, 1), (1, 1 << 30, 500), (1, 1000, 10), (5, 50, 3)]
        {
            let mut sequence = 0;
            let next = |_| {
                let distance_max = if random.below(period) == 0 { rare } else { usual };
                sequence += 1 + u64::from(random.below(distance_max));
                sequence
            };
            let stored: BTreeSet<u64> = (0..4000).map(next).collect();
            let (rounds, requests) = read(&stored, sequence - 1);
            assert!(rounds < 4000 / 8 && requests < 4000 * 8, "{usual}, {rare}: {rounds}, {requests}");
        }
    }
}
