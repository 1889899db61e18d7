//! The `Nats-Stream-Source` header, and the committed source positions that follow from it.
//!
//! Every replica records the header of each stored message, so a new leader continues at the right position even
//! if the messages have been removed.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::stream::{SEQUENCE_MAX, StreamSource};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use codec::header;
use serde::{Deserialize, Serialize};
use store::stream::{Filter, State, StreamStore};

use super::copied::{Copied, Last};
use super::delivery::decimal;
use super::origin::index_name;
use super::receipt::Receipt;

/// Name of the header.
pub(crate) const SOURCE: &[u8] = b"Nats-Stream-Source";

/// Version of the item in a checkpoint.
const VERSION: u8 = 1;
/// The most earlier streams that a lineage or a source remembers.
pub(super) const ANCESTORS_MAX: usize = 8;
/// The most origins for which a stream remembers what removed sources have copied.
const ORIGINS_MAX: usize = 256;
/// The messages and bytes that are read in search of a restored source's last copy.
const SEARCH_MAX: (usize, usize) = (1024, 4 << 20);

/// The parsed header: `<stream> <sequence> <filters> <destinations> <subject> [<identity>]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark<'a> {
    /// Name of the origin, with hashes of its API prefix and configured consumer.
    pub(crate) origin: &'a [u8],
    /// Sequence in the origin.
    pub(crate) sequence: u64,
    filters: &'a [u8],
    destinations: &'a [u8],
    /// Subject in the origin. Older headers lack it.
    pub(crate) subject: Option<&'a [u8]>,
    /// Identity of the origin; empty if unknown.
    identity: &'a [u8],
}

impl<'a> Mark<'a> {
    /// Reads the value of the header.
    pub(crate) fn parse(value: &'a [u8]) -> Option<Self> {
        let mut fields = value.split(|byte| *byte == b' ');
        Some(Self {
            origin: fields.next()?,
            sequence: decimal(fields.next()?).filter(|sequence| *sequence <= SEQUENCE_MAX)?,
            filters: fields.next()?,
            destinations: fields.next()?,
            subject: fields.next(),
            identity: fields.next().unwrap_or_default(),
        })
    }

    /// Whether it names the source with this index name.
    pub(crate) fn is_of(&self, index: &str) -> bool {
        index.split(' ').map(str::as_bytes).eq([self.origin, self.filters, self.destinations])
    }
}

/// The value of the header for a message of a source with this index name.
pub(crate) fn value(index: &str, sequence: u64, subject: &[u8], identity: &str) -> Vec<u8> {
    let (origin, filters) = index.split_once(' ').unwrap_or((index, ""));
    let mut value = Vec::with_capacity(index.len() + subject.len() + identity.len() + 24);
    value.extend_from_slice(origin.as_bytes());
    value.push(b' ');
    value.extend_from_slice(itoa::Buffer::new().format(sequence).as_bytes());
    value.push(b' ');
    value.extend_from_slice(filters.as_bytes());
    value.push(b' ');
    value.extend_from_slice(subject);
    if !identity.is_empty() {
        value.push(b' ');
        value.extend_from_slice(identity.as_bytes());
    }
    value
}

/// The committed position of a source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// Sequence in the origin of the last stored message; zero for none.
    pub(crate) sequence: u64,
    /// Identity of the origin; empty if unknown.
    pub(crate) identity: Box<str>,
    pub(crate) earlier: EarlierOrigins,
}

/// The identities of earlier streams of the origin's name, newest first, each with the last sequence that was read from
/// it. A restore may bring one back.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EarlierOrigins(pub(crate) Vec<(Box<str>, u64)>);

impl EarlierOrigins {
    pub(crate) fn add(&mut self, identity: Box<str>, sequence: u64) {
        if !identity.is_empty() {
            self.0.insert(0, (identity, sequence));
            self.0.truncate(ANCESTORS_MAX);
        }
    }
}

impl From<Mark<'_>> for Position {
    fn from(mark: Mark<'_>) -> Self {
        let identity = String::from_utf8_lossy(mark.identity).into();
        Self { sequence: mark.sequence, identity, ..Self::default() }
    }
}

/// Where a source without a position begins. The default is its origin's first message. A restored or imported stream
/// may have removed all the messages of a source, so there it follows from the stream's state at that time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Baseline {
    /// The time of the stream's last message, in Unix nanoseconds.
    pub(super) last: Option<i64>,
    /// Whether the stream had removed messages.
    pub(super) had_removed: bool,
    /// The messages that the source skips.
    #[serde(default, skip_serializing_if = "Copied::is_empty")]
    pub(super) copied: Copied,
}

impl From<State> for Baseline {
    fn from(stream: State) -> Self {
        let last = stream.last_timestamp.map(|time| time.0);
        Self { last, had_removed: stream.first_sequence > 1, ..Self::default() }
    }
}

/// By index name. An entry under the name of an origin is for the sources that are added later.
pub(crate) type Baselines = BTreeMap<Box<str>, Baseline>;

/// The first field of an index name.
fn origin_of(index: &str) -> &str {
    index.split_once(' ').map_or(index, |(origin, _)| origin)
}

fn is_origin(key: &str) -> bool {
    !key.contains(' ')
}

/// The positions of a stream's sources, by index name.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    known: BTreeMap<Box<str>, Position>,
    baselines: Baselines,
    /// They changed since the last checkpoint.
    dirty: bool,
    scratch: Vec<u8>,
}

impl Positions {
    /// Whether the stream has no sources.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    pub(crate) fn get(&self, index: &str) -> Option<&Position> {
        self.known.get(index)
    }

    pub(crate) fn baselines(&self) -> &Baselines {
        &self.baselines
    }

    /// Records the baselines of configured sources and of origins that have none.
    pub(crate) fn add_baselines(&mut self, baselines: Baselines) {
        let is_needed = |key: &str| is_origin(key) || self.known.contains_key(key);
        for (index, baseline) in baselines.into_iter().filter(|(key, _)| is_needed(key)) {
            self.baselines.entry(index).or_insert(baseline);
            self.dirty = true;
        }
    }

    /// Gives this baseline to the sources that have neither a position nor a baseline.
    pub(crate) fn assume_baseline(&mut self, baseline: &Baseline) {
        let unknown = self.known.iter().filter(|(_, position)| position.sequence == 0);
        self.add_baselines(unknown.map(|(index, _)| (index.clone(), baseline.clone())).collect());
    }

    /// The checkpoint item of the baselines, if there are any.
    pub(crate) fn encode_baselines(&self) -> Option<Bytes> {
        serde_json::to_vec(Some(&self.baselines).filter(|all| !all.is_empty())?).ok().map(Bytes::from)
    }

    /// Records a stored message with this value of the header.
    pub(crate) fn note(&mut self, value: &[u8]) {
        let Some(mark) = Mark::parse(value) else { return };
        self.scratch.clear();
        for part in [mark.origin, b" ", mark.filters, b" ", mark.destinations] {
            self.scratch.extend_from_slice(part);
        }
        let Ok(index) = std::str::from_utf8(&self.scratch) else { return };
        let Some(position) = self.known.get_mut(index) else { return };
        if position.identity.as_bytes() != mark.identity {
            let identity = String::from_utf8_lossy(mark.identity).into();
            position.earlier.add(std::mem::replace(&mut position.identity, identity), position.sequence);
        }
        position.sequence = mark.sequence;
        self.dirty = true;
    }

    /// Passes on what the sources that an update removes have copied. [`Self::configure`] has to follow.
    pub(crate) fn pass_on_copies(
        &mut self,
        (before, after): (&[StreamSource], &[StreamSource]),
        receipts: &BTreeMap<Box<str>, Receipt>,
        store: &dyn StreamStore,
    ) {
        let (before, after) = (by_index(before), by_index(after));
        for (index, source) in before.iter().filter(|(index, _)| !after.contains_key(*index)) {
            self.record_copies(index, source, receipts.get(index), store);
        }
        for (index, source) in after.into_iter().filter(|(index, _)| !before.contains_key(index)) {
            let copied = self.baselines.get(origin_of(&index)).map(|origin| origin.copied.for_source(source));
            if let Some(copied) = copied.filter(|copied| !copied.is_empty()) {
                self.baselines.insert(index, Baseline { copied, ..Baseline::default() });
            }
        }
        let mut origins = 0;
        self.baselines.retain(|key, baseline| {
            if !is_origin(key) {
                return true;
            }
            baseline.copied.forget_start_sequences();
            origins += usize::from(!baseline.copied.is_empty());
            !baseline.copied.is_empty() && origins <= ORIGINS_MAX
        });
    }

    /// Adds the messages of a removed source to the entry of its origin.
    fn record_copies(
        &mut self,
        index: &str,
        source: &StreamSource,
        receipt: Option<&Receipt>,
        store: &dyn StreamStore,
    ) {
        let baseline = self.baselines.remove(index);
        // Neither exists in a log from before cluster version 4, which has to apply as it did then.
        if baseline.is_none() && receipt.is_none() {
            return;
        }
        let copied = &mut self.baselines.entry(origin_of(index).into()).or_default().copied;
        copied.extend(baseline.unwrap_or_default().copied);
        if let Some(Position { sequence, identity, .. }) =
            self.known.get(index).filter(|own| own.sequence > 0)
        {
            let timestamp = receipt.map(|receipt| receipt.timestamp).filter(|time| *time != 0);
            let stored_by = if timestamp.is_none() { time_of_last_copy(store, index) } else { None };
            copied
                .add(source, Last { sequence: *sequence, identity: identity.clone(), timestamp, stored_by });
        }
    }

    /// Keeps only the given sources, and returns those that are new.
    pub(crate) fn configure(&mut self, indexes: &[Box<str>]) -> Vec<Box<str>> {
        let configured: BTreeSet<&Box<str>> = indexes.iter().collect();
        self.known.retain(|index, _| configured.contains(index));
        self.baselines.retain(|key, _| is_origin(key) || configured.contains(key));
        let fresh: Vec<Box<str>> =
            indexes.iter().filter(|index| !self.known.contains_key(*index)).cloned().collect();
        self.known.extend(fresh.iter().map(|index| (index.clone(), Position::default())));
        self.dirty = true;
        fresh
    }

    /// Sets the position that was found for a new source.
    pub(crate) fn set(&mut self, index: &str, position: Position) {
        if let Some(known) = self.known.get_mut(index) {
            *known = position;
            self.dirty = true;
        }
    }

    /// The item for a checkpoint, if it changed. The inner `None` removes it.
    pub(crate) fn changes(&mut self) -> Option<Option<Bytes>> {
        std::mem::take(&mut self.dirty).then(|| self.encode())
    }

    /// The checkpoint item; `None` without sources. The earlier origins come last.
    pub(crate) fn encode(&self) -> Option<Bytes> {
        let mut item = self.encode_current()?;
        for (index, position) in &self.known {
            for (identity, sequence) in position.earlier.0.iter().rev() {
                put_entry(&mut item, index, *sequence, identity);
            }
        }
        Some(item.freeze())
    }

    /// The item without the earlier origins, which is equal on replicas of different releases.
    pub(crate) fn encode_current(&self) -> Option<BytesMut> {
        if self.known.is_empty() {
            return None;
        }
        let mut item = BytesMut::new();
        item.put_u8(VERSION);
        item.put_u32_le(self.known.len() as u32);
        for (index, position) in &self.known {
            put_entry(&mut item, index, position.sequence, &position.identity);
        }
        Some(item)
    }

    /// Reads the item of a checkpoint. False if it cannot be read.
    pub(crate) fn restore(&mut self, mut item: Bytes) -> bool {
        if item.len() < 5 || item.get_u8() != VERSION {
            return false;
        }
        for _ in 0..item.get_u32_le() {
            let Some((index, sequence, identity)) = take_entry(&mut item) else { return false };
            self.known.insert(index, Position { sequence, identity, ..Position::default() });
        }
        while !item.is_empty() {
            let Some((index, sequence, identity)) = take_entry(&mut item) else { return false };
            let Some(position) = self.known.get_mut(&index) else { return false };
            position.earlier.add(identity, sequence);
        }
        true
    }
}

/// When the stream stored its newest message from this source, if that is among its last ones. The time of any later
/// message could cover those of an origin that was recreated in between.
fn time_of_last_copy(store: &dyn StreamStore, index: &str) -> Option<i64> {
    let (mut up_to, (messages_max, mut bytes_left)) = (u64::MAX, SEARCH_MAX);
    for _ in 0..messages_max {
        let message = store.load(store.last(&Filter::All, up_to).ok()??).ok()??;
        if header::find(&message.headers, SOURCE).and_then(Mark::parse).is_some_and(|mark| mark.is_of(index))
        {
            return Some(message.timestamp.0);
        }
        bytes_left = bytes_left.checked_sub(message.headers.len() + message.payload.len())?;
        up_to = message.sequence - 1;
    }
    None
}

/// The sources by index name, without those that have a configured consumer, which keeps a position of its own.
fn by_index(sources: &[StreamSource]) -> BTreeMap<Box<str>, &StreamSource> {
    let own = sources.iter().filter(|source| source.consumer.is_none());
    own.map(|source| (index_name(source).into(), source)).collect()
}

fn put_entry(out: &mut BytesMut, index: &str, sequence: u64, identity: &str) {
    put_text(out, index);
    out.put_u64_le(sequence);
    put_text(out, identity);
}

fn take_entry(item: &mut Bytes) -> Option<(Box<str>, u64, Box<str>)> {
    Some((take_text(item)?, item.try_get_u64_le().ok()?, take_text(item)?))
}

fn put_text(out: &mut BytesMut, text: &str) {
    out.put_u32_le(text.len() as u32);
    out.put_slice(text.as_bytes());
}

fn take_text(item: &mut Bytes) -> Option<Box<str>> {
    if item.len() < 4 {
        return None;
    }
    let length = item.get_u32_le() as usize;
    if item.len() < length {
        return None;
    }
    let text = item.split_to(length);
    std::str::from_utf8(&text).ok().map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_equals_that_of_nats_server_and_parses_back() {
        let text = value("O o.* >", 2, b"o.2", "4zXHBLdM");
        assert_eq!(text, b"O 2 o.* > o.2 4zXHBLdM");
        let mark = Mark::parse(&text).unwrap();
        assert!(mark.is_of("O o.* >") && !mark.is_of("O > >") && !mark.is_of("O"));
        assert_eq!((mark.sequence, mark.subject), (2, Some(&b"o.2"[..])));
        assert_eq!(value("O > >", 1, b"o", ""), b"O 1 > > o");
        for bad in ["", "O", "O x > >", "O 1 >", "O 9223372036854775808 > >"] {
            assert_eq!(Mark::parse(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn positions_follow_stored_messages_of_configured_sources() {
        let mut positions = Positions::default();
        assert_eq!(positions.configure(&["O > >".into(), "P > >".into()]).len(), 2);
        positions.note(b"O 5 > > o id1");
        positions.note(b"Q 9 > > o");
        positions.note(b"O 3 > > o id2");
        positions.note(b"O 4 > > o id3");
        let earlier = EarlierOrigins(vec![("id2".into(), 3), ("id1".into(), 5)]);
        assert_eq!(positions.get("O > >"), Some(&Position { sequence: 4, identity: "id3".into(), earlier }));
        let item = positions.changes().unwrap().unwrap();
        assert_eq!(positions.changes(), None);
        let mut restored = Positions::default();
        assert!(restored.restore(item.clone()));
        assert_eq!(restored.known, positions.known);
        let current = positions.encode_current().unwrap().len();
        let entry_ends = [current, current.midpoint(item.len())];
        for length in 0..item.len() {
            assert_eq!(
                Positions::default().restore(item.slice(..length)),
                entry_ends.contains(&length),
                "{length}"
            );
        }
        assert_eq!(positions.configure(&["P > >".into(), "R > >".into()]), ["R > >".into()]);
        assert_eq!(positions.get("O > >"), None);
    }
}
