//! Finds out what the oldest blocks hold of each subject, so that a purge can drop them unread.

use std::sync::Arc;

use super::tally::{Scope, Tally};
use crate::stream::file::blocks::Blocks;
use crate::stream::file::blocks::block::Block;
use crate::stream::file::files::run::Run;
use crate::stream::file::format::table::Fault;
use crate::stream::{SubjectId, SubjectIndex, SubjectState};

/// Scanning a run costs less than removing the messages of one in this many of its blocks.
const RUN_PARTS: usize = 32;
/// The counters of all subjects change in one step, so a store with more removes each message instead.
const SUBJECTS_MAX: usize = 1 << 18;
/// Decoding a subject and finding it in the table costs as much as this many index entries.
const SUBJECT_COST: usize = 8;

/// The store's first blocks, which belong to one run.
#[derive(Debug)]
pub(crate) struct Prefix {
    run: Arc<Run>,
    /// The place and the live messages of each.
    pub blocks: Vec<(u32, u32)>,
    /// The messages of each subject in them, so far.
    pub counts: Vec<(SubjectId, u64)>,
    tally: Option<Tally>,
}

impl Prefix {
    /// The blocks up to a sequence that can be counted together. It continues `earlier` if they are unchanged.
    pub(crate) fn find(
        blocks: &Blocks,
        subjects: &SubjectIndex,
        up_to: u64,
        earlier: Option<Box<Self>>,
    ) -> Option<Box<Self>> {
        let run = &blocks.list.front()?.member().filter(|_| subjects.len() <= SUBJECTS_MAX)?.run;
        let countable = |block: &Block| {
            let place = block.member().filter(|member| member.run.id == run.id)?.place;
            let covered = &run.blocks[place as usize];
            (block.meta.last <= up_to && !covered.has_ttls && covered.are_summaries_exact(block.live))
                .then_some((place, block.live))
        };
        let blocks = Vec::from_iter(blocks.list.iter().map_while(countable));
        earlier.filter(|own| own.run.id == run.id && own.blocks == blocks).or_else(|| {
            let is_worthwhile = blocks.len() * RUN_PARTS >= run.blocks.len();
            is_worthwhile
                .then(|| Box::new(Self { run: Arc::clone(run), blocks, counts: Vec::new(), tally: None }))
        })
    }

    /// Counts for one step of the store's meter, and returns whether it is done. `None` if the run cannot be read.
    pub(crate) fn advance(&mut self, blocks: &Blocks, subjects: &SubjectIndex) -> Option<bool> {
        let mut by_place = vec![None; self.run.blocks.len()];
        self.blocks
            .iter()
            .zip(blocks.list.iter())
            .for_each(|((place, _), block)| by_place[*place as usize] = Some(block));
        let pages = &blocks.uncached_pages(&self.run);
        let scope = Scope { run: &self.run, pages, blocks: &by_place, changed: &blocks.changed_subjects };
        let mut add = |name: &[u8], state: SubjectState| {
            // A start fills the table in the order of the runs.
            let next = self.counts.last().and_then(|(last, _)| subjects.id_after(*last, name));
            self.counts.extend(next.or_else(|| subjects.id(name)).map(|id| (id, state.messages)));
        };
        let count = || -> Result<bool, Fault> {
            let tally = match &mut self.tally {
                Some(tally) => tally,
                None => self.tally.insert(Tally::new(scope)?),
            };
            while let Some(entries) = tally.advance(scope, &mut add)? {
                blocks.meter.charge(entries + SUBJECT_COST);
                if blocks.meter.is_step_spent() {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        blocks.waiting(count).inspect_err(|fault| self.run.note_fault(&blocks.shared, fault)).ok()
    }
}
