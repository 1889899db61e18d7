//! The receiving side of a state transfer.
//!
//! Messages change as chunks arrive. Configuration, consumers and the applied index change together with the
//! last chunk. A checkpoint in between holds a mixture of both states and is marked as installing.
//!
//! Removals, messages, consumers, schedules and the index of the message ids take as many steps as they need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use store::stream::{
    Damage, Dropped, Error as StoreError, Filter, Items, MemoryStore, Meter, Recovered, StreamStore,
};

use super::wire::{self, Chunk, Header, Kind};
use super::{InstallError, Malformed, Transfer};
use crate::effect::{Effect, Effects};
use crate::outside::Outside;
use crate::stream::state::{Decoded, Unsaved};
use crate::stream::{Stream, View};

/// The most that a checkpoint record can hold.
const ITEMS_BYTES_MAX: usize = u32::MAX as usize;
/// Subjects that the store prefetches at a time.
const PREFETCH: usize = 32;

/// How far [`Installer::install`] got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Installed {
    /// One step of the chunk's work. The same chunk must be passed again.
    Step,
    /// The whole chunk.
    Chunk,
    /// The last chunk.
    Snapshot,
}

/// A transfer in progress.
#[derive(Debug)]
pub(super) struct Receiving {
    header: Header,
    /// Checksum of the last chunk.
    previous: u64,
    /// End of the last live range.
    reconciled: u64,
    /// Bytes of the current chunk whose ranges are reconciled.
    offset: usize,
    /// Where the removal of the current gap continues.
    gap_cursor: Option<u64>,
    /// The erased messages that no gap has reached yet. `None` if any removed message may have been erased.
    erased: Option<BTreeSet<u64>>,
    /// Number of live messages so far that this replica should already hold.
    expected: u64,
    items: BTreeMap<Box<str>, Vec<u8>>,
    items_bytes: usize,
    /// Those that have moved from `items` into `decoded`.
    decoded_items: Items,
    decoded: Decoded,
}

/// Describes the messages of this replica, so that a sender can leave them out.
pub fn basis(stream: &Stream) -> Bytes {
    let mut out = wire::start(Kind::Basis, 0);
    out.put_u64_le(received_through(stream));
    wire::finish(stream.state.facts.identity.group, out).0
}

/// The last sequence of an empty stream does not count: it can stem from a configured `first_seq`.
fn received_through(stream: &Stream) -> u64 {
    let state = stream.state.store.state();
    if state.messages == 0 { 0 } else { state.last_sequence }
}

impl View<'_> {
    /// True from the first chunk of a snapshot until an install completes, also across restarts. In that
    /// time the replica must not apply entries, lead or serve reads.
    pub fn is_installing(&self) -> bool {
        self.transfer.is_installing
    }
}

/// A replica that receives a snapshot, for the duration of one call.
pub struct Installer<'a> {
    stream: &'a mut Stream,
    outside: &'a mut dyn Outside,
    effects: &'a mut Effects,
}

impl std::fmt::Debug for Installer<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Installer").field("transfer", &self.stream.transfer).finish_non_exhaustive()
    }
}

impl<'a> Installer<'a> {
    /// Continues the transfer that the stream has in progress, if it has one.
    pub fn new(stream: &'a mut Stream, outside: &'a mut dyn Outside, effects: &'a mut Effects) -> Self {
        Self { stream, outside, effects }
    }

    /// Installs the next chunk of a snapshot, or a step of it. A first chunk abandons any transfer in progress
    /// but keeps its messages.
    pub fn install(&mut self, chunk: &[u8]) -> Result<Installed, InstallError> {
        assert!(!self.stream.is_leading(), "a leader cannot install a snapshot");
        let chunk = Chunk::parse(self.stream.state.facts.identity.group, chunk)?;
        if self.stream.view().needs_rebuild() {
            return Err(InstallError::Diverged("it has lost data".to_owned()));
        }
        if self.stream.failure().is_some() {
            return Err(StoreError::Failed { reason: "the stream has failed".to_owned() }.into());
        }
        self.stream.store().meter().limit(self.outside.limits().server.turn_work);
        let installed = self.install_chunk(&chunk);
        self.stream.store().meter().limit(u64::MAX);
        if let Err(InstallError::Store(error)) = &installed {
            self.stream.fail(self.effects, error);
        }
        self.stream.settle(self.outside);
        installed
    }

    fn install_chunk(&mut self, chunk: &Chunk<'_>) -> Result<Installed, InstallError> {
        let mut receiving = if chunk.kind == Kind::Header {
            self.begin_install(Header::parse(chunk.body)?)?
        } else {
            let current =
                self.stream.transfer.receiving.take_if(|receiving| receiving.previous == chunk.previous);
            current.ok_or(InstallError::OutOfOrder)?
        };
        self.stream.state.checkpoints.mark(Unsaved::Entries);
        let installed = match chunk.kind {
            Kind::Header => Installed::Chunk,
            Kind::Ranges if chunk.body.is_empty() => self.end_ranges(&mut receiving)?,
            Kind::Ranges => self.install_ranges(&mut receiving, chunk.body)?,
            Kind::Messages => self.install_messages(&receiving.header, chunk.body)?,
            Kind::Items => receiving.add_items(chunk.body).map(|()| Installed::Chunk)?,
            Kind::End if !receiving.decode_items(&*self.stream.state.store)? => Installed::Step,
            Kind::End => {
                return self.complete_install(*receiving).map(|()| Installed::Snapshot);
            }
            Kind::Basis | Kind::Repair => return Err(Malformed::Content.into()),
        };
        if installed == Installed::Chunk {
            (receiving.previous, receiving.offset) = (chunk.checksum, 0);
        }
        if let Some(abandoned) = self.stream.transfer.receiving.replace(receiving) {
            self.effects.push(Effect::Free(abandoned));
        }
        Ok(installed)
    }

    fn begin_install(&mut self, header: Header) -> Result<Box<Receiving>, InstallError> {
        let (index, applied, held) = (header.index, self.stream.state.applied, received_through(self.stream));
        if index < applied {
            return Err(InstallError::Outdated { index, applied });
        }
        if header.after > held {
            return Err(InstallError::OutOfOrder);
        }
        if header.last_sequence < held {
            let last = header.last_sequence;
            return Err(InstallError::Diverged(format!(
                "it has sequence {held}, the snapshot ends at {last}"
            )));
        }
        self.stream.transfer.is_installing = true;
        self.stream.transfer.is_dirty = true;
        self.stream.state.history.note_content();
        if held == 0 {
            self.stream.state.store.set_last(0, None)?;
        }
        let missed = header.erasures.checked_sub(self.stream.transfer.erasures);
        let is_listed = missed.is_some_and(|missed| missed <= header.erased.len() as u64);
        let (erased, items) = (is_listed.then(|| header.erased.iter().copied().collect()), BTreeMap::new());
        Ok(Box::new(Receiving {
            header,
            previous: 0,
            reconciled: 0,
            offset: 0,
            gap_cursor: None,
            erased,
            expected: 0,
            items,
            items_bytes: 0,
            decoded_items: Items::new(),
            decoded: Decoded::default(),
        }))
    }

    fn install_ranges(&mut self, receiving: &mut Receiving, body: &[u8]) -> Result<Installed, InstallError> {
        let held = self.stream.state.store.state().last_sequence;
        let mut rest = body.get(receiving.offset..).ok_or(Malformed::Content)?;
        while !rest.is_empty() {
            let (first, last) = (wire::get_sequence(&mut rest)?, wire::get_sequence(&mut rest)?);
            if first <= receiving.reconciled || last < first {
                return Err(Malformed::Content.into());
            }
            if !self.remove_gap(receiving, held.min(first - 1))? {
                return Ok(Installed::Step);
            }
            receiving.expected += (held.min(last) + 1).saturating_sub(first);
            (receiving.reconciled, receiving.offset) = (last, body.len() - rest.len());
        }
        Ok(Installed::Chunk)
    }

    /// Removes the messages between the last live range and `up_to`. Returns false if it needs another step.
    fn remove_gap(&mut self, receiving: &mut Receiving, up_to: u64) -> Result<bool, StoreError> {
        let (store, erase) = (&mut self.stream.state.store, receiving.erased.is_none());
        while let Some(erased) = &mut receiving.erased
            && let Some(&sequence) = erased.first().filter(|first| **first <= up_to)
        {
            if store.is_step_spent() {
                return Ok(false);
            }
            erased.remove(&sequence);
            if sequence > receiving.reconciled && store.remove(sequence, true)?.is_some() {
                store.meter().spend(Meter::ITEM);
            }
        }
        if receiving.reconciled == 0 && !erase {
            return self.remove_oldest(receiving, up_to);
        }
        if store.is_step_spent() {
            return Ok(false);
        }
        let mut up_to = receiving.gap_cursor.take().unwrap_or(up_to);
        while up_to > receiving.reconciled
            && let Some(sequence) = store.last(&Filter::All, up_to)?
            && sequence > receiving.reconciled
        {
            store.remove(sequence, erase)?;
            store.meter().spend(Meter::ITEM);
            up_to = sequence - 1;
            if store.is_step_spent() {
                receiving.gap_cursor = Some(up_to);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Like [`Self::remove_gap`], for the gap before the first live range. It drops whole blocks if it can.
    fn remove_oldest(&mut self, receiving: &mut Receiving, up_to: u64) -> Result<bool, StoreError> {
        let store = &mut self.stream.state.store;
        if store.is_step_spent() {
            return Ok(false);
        }
        let last = match store.drop_blocks(up_to)? {
            Dropped::UpTo(last) => last,
            Dropped::Pending => return Ok(false),
            Dropped::NotBefore(end) => {
                let max = store.meter().room_for_items() as usize;
                let found = store.search(&Filter::All, receiving.gap_cursor.unwrap_or(0)..=end, max)?;
                store.meter().spend(found.sequences.len() as u64 * Meter::ITEM);
                found.next.map_or(end, |next| end.min(next.saturating_sub(1)))
            }
        };
        store.purge(last, &mut |_| {})?;
        receiving.gap_cursor = (last < up_to).then_some(last + 1);
        Ok(last >= up_to)
    }

    fn end_ranges(&mut self, receiving: &mut Receiving) -> Result<Installed, InstallError> {
        if !self.remove_gap(receiving, self.stream.state.store.state().last_sequence)? {
            return Ok(Installed::Step);
        }
        let (held, expected) = (self.stream.state.store.state().messages, receiving.expected);
        if held != expected {
            return Err(InstallError::Diverged(format!("it has {held} of {expected} earlier messages")));
        }
        if self.stream.transfer.erasures != receiving.header.erasures {
            self.stream.transfer.erasures = receiving.header.erasures;
            self.stream.transfer.is_dirty = true;
            self.effects.push(Effect::Erased);
        } else if self.stream.state.store.has_garbage() {
            // Free the space of the removed messages for the new ones.
            self.effects.push(Effect::Checkpoint);
        }
        Ok(Installed::Chunk)
    }

    fn install_messages(&mut self, header: &Header, body: &[u8]) -> Result<Installed, InstallError> {
        let messages = wire::messages(body)?;
        if messages.last().is_some_and(|last| last.sequence > header.last_sequence) {
            return Err(Malformed::Content.into());
        }
        let held = self.stream.state.store.state().last_sequence;
        let known = messages.partition_point(|message| message.sequence <= held);
        let store = &mut self.stream.state.store;
        for (number, batch) in messages[known..].chunks(PREFETCH).enumerate() {
            if number > 0 && store.is_step_spent() {
                return Ok(Installed::Step);
            }
            store.expect(&mut batch.iter().map(|message| message.subject));
            for message in batch {
                store.append(*message)?;
                let bytes = (message.headers.len() + message.payload.len()) as u64;
                store.meter().spend(Meter::ITEM + Meter::cost_of_bytes(bytes));
            }
        }
        Ok(Installed::Chunk)
    }

    fn complete_install(&mut self, mut receiving: Receiving) -> Result<(), InstallError> {
        let (header, state) = (receiving.header, self.stream.state.store.state());
        if (state.messages, state.bytes) != (header.messages, header.bytes) {
            return Err(InstallError::Diverged(format!(
                "it has {} messages of {} bytes, the snapshot {} of {}",
                state.messages, state.bytes, header.messages, header.bytes
            )));
        }
        let items: Items = receiving.items.into_iter().map(|(name, value)| (name, value.into())).collect();
        self.stream.state.store.set_last(header.last_sequence, header.last_timestamp)?;
        receiving.decoded_items.extend(items.clone());
        self.stream.state.store.replace_items(receiving.decoded_items);
        let recovered = Recovered { applied: header.index, items, ..Recovered::default() };
        self.reopen(recovered, Some(receiving.decoded), header.erasures)
    }

    /// Ends an install that can never complete, in a rescue. The stream keeps the messages that it has, with
    /// the configuration and consumers from before the install.
    pub fn abandon(&mut self) -> Result<(), InstallError> {
        let damage = vec![Damage::somewhere("its catch-up was interrupted".to_owned())];
        let recovered = Recovered {
            applied: self.stream.state.applied,
            items: self.stream.view().items(),
            damage,
            returned: Vec::new(),
        };
        self.stream.state.store.replace_items(recovered.items.clone());
        self.reopen(recovered, None, self.stream.transfer.erasures)
    }

    /// Reopens the stream on its store as if `recovered` were its checkpoint. `decoded` has the items that it leaves out.
    fn reopen(
        &mut self,
        recovered: Recovered,
        decoded: Option<Decoded>,
        erasures: u64,
    ) -> Result<(), InstallError> {
        // The items say what is lost now.
        self.stream.state.store.lost_subjects_mut().map(std::mem::take);
        let mut ctx = self.stream.context(self.outside, self.effects);
        let (consumers, mut ctx) = ctx.consumers();
        let ids = Vec::from_iter(consumers.iter_with_ids().map(|(id, _)| id));
        let forgotten = Vec::from_iter(ids.into_iter().filter_map(|id| consumers.forget(&mut ctx, id)));
        let store = std::mem::replace(&mut self.stream.state.store, Box::new(MemoryStore::new()));
        let opened = Stream::new(
            self.stream.state.facts.identity.clone(),
            Arc::clone(self.stream.config()),
            store,
            recovered,
        );
        let opened = opened.and_then(|mut new| {
            let adopted = decoded.map_or(Ok(()), |decoded| new.state.adopt(decoded));
            new.transfer.tolerate_damage(adopted).map(|()| new)
        });
        let new = opened.map_err(|error| {
            self.stream.transfer.needs_rebuild = true;
            InstallError::Diverged(error.to_string())
        })?;
        let old = std::mem::replace(self.stream, new);
        self.effects.push(Effect::Free(Box::new((old.state.dedupe, old.state.schedules, forgotten))));
        self.stream.state.facts.replicated = old.state.facts.replicated;
        self.stream.health.stopped = old.health.stopped;
        self.stream.source_ids = old.source_ids;
        if self.stream.view().needs_rebuild() {
            return Err(InstallError::Diverged("a message that its consumers hold is damaged".to_owned()));
        }
        self.stream.transfer = Transfer { erasures, is_dirty: true, ..Transfer::default() };
        self.stream.state.checkpoints.mark(Unsaved::Entries);
        for (id, consumer) in self.stream.state.consumers.iter_with_ids() {
            self.effects.push(Effect::ConsumerAdded(
                consumer.name().into(),
                id,
                Arc::clone(consumer.config()),
            ));
        }
        Ok(())
    }
}

impl Receiving {
    /// Decodes the received items that grow with the stream. Returns false if it needs another step.
    fn decode_items(&mut self, store: &dyn StreamStore) -> Result<bool, Malformed> {
        for prefix in Decoded::PREFIXES {
            while let Some((name, item)) = self.take_first(prefix) {
                // Sharing an item that the store has spares the last step its comparison.
                let item = store.item(&name).filter(|own| *own == item).unwrap_or_else(|| item.into());
                store.meter().spend(self.decoded.add(&name, &item).ok_or(Malformed::Content)?);
                self.decoded_items.insert(name, item);
                if store.is_step_spent() {
                    return Ok(false);
                }
            }
        }
        Ok(self.decoded.ids.index_runs(store.meter()))
    }

    fn take_first(&mut self, prefix: &str) -> Option<(Box<str>, Vec<u8>)> {
        let (name, _) =
            self.items.range(Box::from(prefix)..).next().filter(|(name, _)| name.starts_with(prefix))?;
        self.items.remove_entry(&name.clone())
    }

    fn add_items(&mut self, mut body: &[u8]) -> Result<(), Malformed> {
        self.items_bytes += body.len();
        if self.items_bytes > ITEMS_BYTES_MAX {
            return Err(Malformed::Content);
        }
        while !body.is_empty() {
            let name = str::from_utf8(wire::get_bytes(&mut body)?).map_err(|_| Malformed::Content)?;
            self.items.entry(name.into()).or_default().extend_from_slice(wire::get_bytes(&mut body)?);
        }
        Ok(())
    }
}
