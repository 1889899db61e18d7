//! Finds where a newly configured source continues: after the newest stored message that came from it.

use api::jetstream::stream::{StreamConfig, StreamSource};
use store::stream::{Error as StoreError, Filter};

use super::ReplicatedState;
use crate::headers;
use crate::source::index_name;
use crate::source::mark::{self, Mark, Position};

impl ReplicatedState {
    /// Brings the positions in line with the configuration.
    pub(super) fn find_positions(&mut self) -> Result<(), StoreError> {
        let config = &self.facts.config;
        if config.sources.is_empty() && self.positions.is_empty() {
            return Ok(());
        }
        let indexes: Vec<Box<str>> = config.sources.iter().map(|source| index_name(source).into()).collect();
        for index in self.positions.configure(&indexes) {
            let at = indexes.iter().position(|known| *known == index);
            let filter = at.map_or(Filter::All, |at| stored_filter(config, &config.sources[at]));
            if let Some(position) = self.find_position(&index, &filter)? {
                self.positions.set(&index, position);
            }
        }
        Ok(())
    }

    fn find_position(&self, index: &str, filter: &Filter) -> Result<Option<Position>, StoreError> {
        let mut up_to = self.store.state().last_sequence;
        while let Some(sequence) = self.store.last(filter, up_to)? {
            let message = self.store.load(sequence)?;
            let value = message.as_ref().and_then(|message| headers::find(&message.headers, mark::SOURCE));
            if let Some(mark) = value.and_then(Mark::parse).filter(|mark| mark.is_of(index)) {
                return Ok(Some(mark.into()));
            }
            up_to = sequence - 1;
        }
        Ok(None)
    }
}

/// The subjects that messages of a source can have in this stream.
fn stored_filter(config: &StreamConfig, source: &StreamSource) -> Filter {
    let is_transformed = !source.subject_transforms.is_empty() || config.subject_transform.is_some();
    if is_transformed || source.filter_subject.is_empty() {
        Filter::All
    } else {
        Filter::one(source.filter_subject.as_bytes())
    }
}
