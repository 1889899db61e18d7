//! Loads the messages of a digest into the page cache, because the digest itself cannot wait.

use jetstream::Reader;
use jetstream::effect::{Effects, Priority};
use store::stream::{Error, Filter, Message, StreamStore};

use super::comparison::{RANGE_BYTES, RANGE_MESSAGES};

/// The unread part of one range of a check.
pub(super) struct Range {
    /// `None` at the end of the stream.
    pub(super) next: Option<u64>,
    messages: u64,
    bytes: u64,
}

impl Range {
    pub(super) fn new(from: u64) -> Self {
        Self { next: Some(from), messages: 0, bytes: 0 }
    }

    pub(super) fn read(&mut self, store: &dyn StreamStore) -> Result<Option<Message>, Error> {
        let Some(next) = self.next.filter(|_| self.messages < RANGE_MESSAGES && self.bytes < RANGE_BYTES)
        else {
            return Ok(None);
        };
        let found = store.next(&Filter::All, next)?;
        self.next = found.as_ref().map(|message| message.sequence + 1);
        Ok(found.inspect(|message| {
            self.messages += 1;
            self.bytes += (message.subject.len() + message.headers.len() + message.payload.len()) as u64;
        }))
    }
}

pub(super) struct Prefetch {
    ranges: Vec<Range>,
    reader: Reader,
}

impl Prefetch {
    pub(super) fn new(starts: impl IntoIterator<Item = u64>) -> Box<Self> {
        Box::new(Self { ranges: starts.into_iter().map(Range::new).collect(), reader: Reader::default() })
    }

    /// Returns true once all ranges are loaded. Errors are left to the digest.
    pub(super) fn advance(&mut self, store: &dyn StreamStore, effects: &mut Effects) -> bool {
        while let Some(range) = self.ranges.last_mut().filter(|_| !self.reader.is_waiting()) {
            let found = self.reader.read(store, effects, Priority::Background, |store| range.read(*store));
            if !matches!(found, Ok(Some(_)) | Err(Error::Cold(_))) {
                self.ranges.pop();
            }
        }
        self.ranges.is_empty()
    }
}
