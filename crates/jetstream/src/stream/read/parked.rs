//! The gets of one message that wait for the disk, or behind one that does. They are answered in order.

use std::collections::VecDeque;
use std::task::Poll;

use api::jetstream::request::MsgGet;
use budget::Queue;
use bytes::Bytes;
use store::stream::{Error, Message, StreamStore};

use super::get::find;
use crate::command::{Command, Rollup};
use crate::effect::Effects;
use crate::limits::Limits;
use crate::reader::Reader;
use crate::request::Token;

/// Gets whose data is read at a time. Even the attempt to read from the page cache starts a request to the device, and
/// commits wait behind those.
pub(super) const READS_MAX: usize = 4;
/// A command is compared with this many gets. Later ones can see its effect.
pub(super) const COMPARED_MAX: usize = 1024;

pub(super) type Found = Result<Option<Message>, Error>;

#[derive(Debug)]
pub(super) enum Requester {
    Direct(Bytes),
    Api(Token),
}

#[derive(Debug)]
pub(super) struct Get {
    pub(super) from: Requester,
    pub(super) request: Box<MsgGet>,
}

#[derive(Debug, Default)]
pub(super) struct ParkedGets {
    reading: VecDeque<(Get, Reader)>,
    waiting: Queue<Get>,
}

impl Get {
    /// The memory that it takes. The API has charged its own requests.
    fn size(&self) -> usize {
        let Requester::Direct(reply) = &self.from else { return 0 };
        size_of::<(Self, MsgGet)>()
            + reply.len()
            + self.request.last_by_subj.len()
            + self.request.next_by_subj.len()
    }

    /// Whether a client may have meant the command to follow this get. Removals by limits, expiry and acks do not count.
    fn precedes(&self, command: &Command<'_>) -> bool {
        let MsgGet { seq, last_by_subj, next_by_subj, .. } = &*self.request;
        match command {
            Command::Store(message) => {
                message.traits.rollup != Rollup::None
                    || !last_by_subj.is_empty() && subject::matches(message.subject, last_by_subj.as_bytes())
            }
            Command::Remove { sequence, .. } => sequence == seq || *seq == 0 || !next_by_subj.is_empty(),
            _ => matches!(command, Command::Purge { .. } | Command::Update { .. }),
        }
    }
}

impl ParkedGets {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.reading.is_empty() && self.waiting.is_empty()
    }

    pub(super) fn has_room(&self, limits: &Limits, get: &Get) -> bool {
        self.is_empty() || limits.may_queue(self.waiting.bytes(), get.size())
    }

    /// Returns the get with its result, unless it has to wait.
    pub(super) fn start(
        &mut self,
        store: &dyn StreamStore,
        limits: &Limits,
        effects: &mut Effects,
        mut get: Get,
    ) -> Option<(Get, Found)> {
        let (mut reader, size) = (Reader::default(), get.size());
        match self.is_empty().then(|| find(store, &mut reader, effects, &mut get.request)) {
            None => self.waiting.push_back(get, size, limits.queues()),
            Some(Poll::Pending) => self.reading.push_back((get, reader)),
            Some(Poll::Ready(found)) => return Some((get, found)),
        }
        None
    }

    /// Takes the oldest get if its data is there. Otherwise it starts to read for the next ones.
    pub(super) fn poll(&mut self, store: &dyn StreamStore, effects: &mut Effects) -> Option<(Get, Found)> {
        let (mut get, mut reader) = self.pop()?;
        match (!reader.is_waiting()).then(|| find(store, &mut reader, effects, &mut get.request)) {
            None | Some(Poll::Pending) => self.reading.push_front((get, reader)),
            Some(Poll::Ready(found)) => return Some((get, found)),
        }
        while self.reading.len() < READS_MAX
            && !store.is_step_spent()
            && let Some(mut get) = self.waiting.pop_front()
        {
            let mut reader = Reader::default();
            // It reads again in its turn.
            let _ = find(store, &mut reader, effects, &mut get.request);
            self.reading.push_back((get, reader));
        }
        None
    }

    pub(super) fn pop(&mut self) -> Option<(Get, Reader)> {
        self.reading.pop_front().or_else(|| Some((self.waiting.pop_front()?, Reader::default())))
    }

    /// The number of gets that have to be answered before this command is applied.
    pub(super) fn count_before(&self, command: &Command<'_>) -> usize {
        let gets = self.reading.iter().map(|(get, _)| get).chain(self.waiting.iter());
        gets.zip(1..=COMPARED_MAX)
            .filter(|(get, _)| get.precedes(command))
            .last()
            .map_or(0, |(_, count)| count)
    }
}
