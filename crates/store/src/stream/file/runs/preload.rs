//! Restores blocks and the counters of their subjects from the runs, so that a start need not read the blocks' indexes.
//!
//! A run whose blocks are unchanged costs only its subjects. After deletions, the checkpoint's hints say which
//! postings to read, and spare the blocks' layouts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use hashbrown::HashMap;

use super::read_ahead::ReadAhead;
use super::schedule::Runs;
use super::tally::{Scope, Tally};
use crate::Timestamp;
use crate::stream::file::blocks::block::{Block, Coverage, IndexLocation};
use crate::stream::file::blocks::changed_subjects::ChangedSubjects;
use crate::stream::file::blocks::counters;
use crate::stream::file::files::run::{self, Member, Run, RunFile, is_transient};
use crate::stream::file::files::shared::Shared;
use crate::stream::file::format::journal::Live;
use crate::stream::file::format::meta::BlockMeta;
use crate::stream::file::format::table::Fault;
use crate::stream::{Error, SubjectIndex};

/// The most subjects that are added to the table together.
const BATCH: usize = 1024;

/// What the checkpoint says about the blocks, by number.
pub(crate) struct Recorded<'a> {
    /// The closed blocks whose files are complete. Any other block needs its own index, and leaves its run.
    pub blocks: BTreeMap<u64, BlockMeta>,
    pub dead: &'a HashMap<u64, Vec<RangeInclusive<u64>>>,
    /// The counters that blocks had at some time. Messages never return, so the same number implies the same bytes.
    pub live: HashMap<u64, Live>,
    pub changed_subjects: &'a ChangedSubjects,
    /// The blocks with an unfinished erasure.
    pub erasing: BTreeSet<u64>,
}

#[derive(Default)]
pub(crate) struct Preloaded {
    pub runs: Runs,
    /// The blocks that are counted in the subjects and expiries, by number.
    pub blocks: HashMap<u64, Block>,
    /// The blocks that keep their run, but have to be counted from their own index.
    pub members: HashMap<u64, Member>,
    pub subjects: SubjectIndex,
    pub expiries: BTreeSet<(Timestamp, u64)>,
}

/// Opens the runs with these ids, and deletes those that are incomplete, damaged or of no use.
pub(crate) fn preload(
    shared: &Arc<Shared>,
    mut ids: Vec<u64>,
    recorded: &Recorded<'_>,
) -> Result<Preloaded, Error> {
    // A crash can leave a merged run beside its sources.
    ids.sort_unstable_by(|a, b| b.cmp(a));
    let (mut list, mut preloaded, mut at) = (Vec::new(), Preloaded::default(), 0);
    let (next_id, found) = (ids.first().map_or(0, |id| id + 1), ids.len());
    while let Some(&id) = ids.get(at) {
        let opened = Run::open(shared, id).map(Arc::new);
        let has_header = opened.is_ok();
        match opened.and_then(|run| Ok(preloaded.add(shared, &run, recorded)?.then_some(run))) {
            Ok(Some(run)) => {
                list.push(run);
                at += 1;
                continue;
            }
            Err(fault) => match (is_transient(&fault), fault) {
                (true, Fault::Store(error)) => return Err(error),
                // Some of its subjects may have been counted.
                _ if has_header => (list, preloaded, at) = Default::default(),
                _ => {}
            },
            Ok(None) => {}
        }
        ids.retain(|other| *other != id);
        run::remove(shared, id);
    }
    if list.len() < found {
        // A run that omits messages of this checkpoint must not return beside a later one.
        shared.disk.sync_dir(&shared.dir)?;
    }
    Ok(Preloaded { runs: Runs::new(list, next_id), ..preloaded })
}

impl Preloaded {
    /// Returns false if the run has no block.
    fn add(&mut self, shared: &Arc<Shared>, run: &Arc<Run>, recorded: &Recorded<'_>) -> Result<bool, Fault> {
        let (file, members_before) = (RunFile::open(shared, run.id)?, self.members.len());
        let mut blocks = Vec::with_capacity(run.blocks.len());
        for place in 0..run.blocks.len() as u32 {
            blocks.push(self.restore_block(&file, Member { run: Arc::clone(run), place }, recorded)?);
        }
        if blocks.iter().all(Option::is_none) {
            return Ok(self.members.len() > members_before);
        }
        let counted = Vec::from_iter(blocks.iter().map(Option::as_ref));
        self.count_subjects(Scope {
            run,
            pages: &ReadAhead::new(&file, run.subjects)?,
            blocks: &counted,
            changed: recorded.changed_subjects,
        })?;
        self.blocks.extend(blocks.into_iter().flatten().map(|block| (block.meta.number, block)));
        Ok(true)
    }

    /// Returns the block if this run can count its subjects.
    fn restore_block(
        &mut self,
        file: &RunFile,
        member: Member,
        recorded: &Recorded<'_>,
    ) -> Result<Option<Block>, Fault> {
        let covered = member.run.blocks[member.place as usize];
        let is_free =
            !self.blocks.contains_key(&covered.number) && !self.members.contains_key(&covered.number);
        let block =
            recorded.blocks.get(&covered.number).map(|meta| Block::with_meta(*meta, IndexLocation::File));
        let Some(mut block) = block.filter(|block| is_free && block.is(&covered)) else { return Ok(None) };
        let dead = recorded.dead.get(&covered.number).map_or(&[][..], Vec::as_slice);
        let read_layout = || member.run.layout(file, member.place);
        let layout = (!dead.is_empty() && !block.is_dense()).then(read_layout).transpose()?;
        block.mark_dead(layout.as_ref(), dead);
        block.live = block.count(0..block.meta.slots);
        if block.live > covered.live {
            // The checkpoint is older than the run.
            return Err(Fault::Damaged);
        }
        if block.live == 0
            || !covered.are_summaries_exact(block.live)
            || recorded.erasing.contains(&covered.number)
        {
            self.members.insert(covered.number, member);
            return Ok(None);
        }
        let of_run = Live { messages: covered.live, bytes: covered.live_bytes };
        let mut known = recorded.live.get(&covered.number).into_iter().chain([&of_run]);
        match known.find(|live| live.messages == block.live) {
            Some(live) if !covered.has_ttls => block.live_bytes = live.bytes,
            _ => block.count_live(&layout.map_or_else(read_layout, Ok)?, &mut self.expiries),
        }
        (block.changed, block.coverage) = (false, Coverage::Run(member));
        Ok(Some(block))
    }

    fn count_subjects(&mut self, scope: Scope<'_>) -> Result<(), Fault> {
        let (mut tally, mut is_done) = (Tally::new(scope)?, false);
        let (mut names, mut batch) = (Vec::new(), Vec::new());
        while !is_done {
            let entries = tally.advance(scope, |name, state| {
                batch.push((names.len()..names.len() + name.len(), state));
                names.extend_from_slice(name);
            })?;
            is_done = entries.is_none();
            if is_done || batch.len() == BATCH {
                counters::merge(
                    &mut self.subjects,
                    batch.drain(..).map(|(name, state)| (&names[name], state)),
                );
                names.clear();
            }
        }
        Ok(())
    }
}
