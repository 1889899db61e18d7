//! Counts the messages that each subject has in some blocks of a run, one subject after the other.
//!
//! The run's own counters can only be too high. So if recounting a few subjects accounts for all messages that the blocks
//! have lost, the counters of the others are right. Otherwise every subject is recounted.

use std::collections::BTreeMap;

use crate::stream::SubjectState;
use crate::stream::file::blocks::block::Block;
use crate::stream::file::blocks::changed_subjects::ChangedSubjects;
use crate::stream::file::files::run::Run;
use crate::stream::file::format::postings::{self, Subject, WINDOW_BLOCKS};
use crate::stream::file::format::table::{Cursor, Fault, Pages, pair_key};

/// What a tally counts. The blocks must not change until it ends.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub run: &'a Run,
    pub pages: &'a dyn Pages,
    /// An item for each block of the run, which is `None` if it is not counted. The summaries of the others have to be exact.
    pub blocks: &'a [Option<&'a Block>],
    pub changed: &'a ChangedSubjects,
}

/// A scan of the run's subjects.
#[derive(Debug, Clone, Copy)]
enum Pass {
    /// Recounts the changed subjects, until it has found so many deleted messages. One of the other passes follows.
    FindDeleted(u64),
    /// Visits the run's counters, with the corrections of that pass.
    ReadCounters,
    /// Visits each subject after recounting it.
    Recount,
}

#[derive(Debug)]
pub(super) struct Tally {
    pass: Pass,
    subjects: Cursor,
    postings: Option<Cursor>,
    /// The window of the last counted block.
    last_window: u32,
    /// By the number of the subject.
    corrections: BTreeMap<u32, Option<SubjectState>>,
}

impl Tally {
    pub(super) fn new(Scope { run, pages, blocks, changed }: Scope<'_>) -> Result<Self, Fault> {
        let pairs = blocks.iter().zip(&run.blocks);
        let deleted: Option<u64> =
            pairs.map(|(block, covered)| block.map(|own| u64::from(covered.live - own.live))).sum();
        let pass = match deleted {
            Some(0) => Pass::ReadCounters,
            Some(count) if changed.is_useful() => Pass::FindDeleted(count),
            _ => Pass::Recount,
        };
        Ok(Self {
            subjects: Cursor::new(pages, run.subjects, b"")?,
            pass,
            postings: None,
            last_window: blocks.iter().rposition(Option::is_some).unwrap_or(0) as u32 / WINDOW_BLOCKS,
            corrections: BTreeMap::new(),
        })
    }

    /// Takes the next subject, and visits it if it has messages. Returns the entries that it has read, or `None` at the end.
    pub(super) fn advance(
        &mut self,
        scope: Scope<'_>,
        visit: impl FnOnce(&[u8], SubjectState),
    ) -> Result<Option<usize>, Fault> {
        loop {
            match (self.pass, self.subjects.entry()) {
                (Pass::FindDeleted(0), _) => self.restart(scope, Pass::ReadCounters)?,
                (Pass::FindDeleted(_), None) => self.restart(scope, Pass::Recount)?,
                (_, None) => return Ok(None),
                (_, Some(_)) => return self.take_subject(scope, visit).map(Some),
            }
        }
    }

    fn restart(&mut self, scope: Scope<'_>, pass: Pass) -> Result<(), Fault> {
        (self.pass, self.subjects, self.postings) =
            (pass, Cursor::new(scope.pages, scope.run.subjects, b"")?, None);
        Ok(())
    }

    fn take_subject(
        &mut self,
        scope: Scope<'_>,
        visit: impl FnOnce(&[u8], SubjectState),
    ) -> Result<usize, Fault> {
        let (name, value) = self.subjects.entry().ok_or(Fault::Damaged)?;
        let (Subject { number, state: listed }, mut work) = (Subject::decode(value)?, 1);
        let mut recount = || -> Result<Option<SubjectState>, Fault> {
            let (key, mut state) = (pair_key(number, 0), None);
            let cursor = match &mut self.postings {
                Some(cursor) => cursor,
                None => self.postings.insert(Cursor::new(scope.pages, scope.run.postings, &key)?),
            };
            cursor.find(scope.pages, &key)?;
            postings::take_subject(cursor, scope.pages, number, self.last_window, |posting| {
                let block = scope.blocks[posting.block as usize];
                if let Some(block) = block.filter(|own| !own.dead.contains(posting.slot)) {
                    postings::count(&mut state, block.meta.base, posting);
                }
                work += 1;
            })?;
            Ok(state)
        };
        let state = match &mut self.pass {
            Pass::FindDeleted(left) if scope.changed.contains(name) => {
                let state = recount()?;
                *left -= listed.messages - state.map_or(0, |own| own.messages);
                self.corrections.insert(number, state);
                None
            }
            Pass::FindDeleted(_) => None,
            Pass::ReadCounters => self.corrections.remove(&number).unwrap_or(Some(listed)),
            Pass::Recount => recount()?,
        };
        if let Some(state) = state {
            visit(name, state);
        }
        self.subjects.next(scope.pages).map(|()| work)
    }
}
