//! What a stream tells of itself.

use api::Time;
use api::jetstream::request::StreamInfoDetails;
use api::jetstream::response::SUBJECTS_LIMIT;
use api::jetstream::stream::{LostMessages, StreamInfo, StreamState};
use store::stream::{Damage, Filter};

use super::Stream;
pub(crate) use crate::clock::api_time;
use crate::outside::Outside;
use crate::request::Response;

/// Deleted sequences listed at most; a longer list is cut.
const DELETED_MAX: usize = 1_000_000;
/// The same for lost sequences, which stand in every info.
const LOST_MAX: usize = 1_000;

impl Stream {
    /// Configuration and state. Members that concern the server (cluster, alternates) are left to the shell.
    pub fn info(&self, outside: &dyn Outside) -> StreamInfo {
        StreamInfo {
            config: (*self.facts.config).clone(),
            created: api_time(self.facts.created()),
            state: StreamState { lost: self.lost_messages(), ..self.api_state() },
            domain: self.facts.domain().unwrap_or_default().to_owned(),
            mirror: self.mirror_info(self.facts.now(outside)),
            sources: self.sources_info(self.facts.now(outside)),
            ts: api_time(self.facts.now(outside)),
            ..StreamInfo::default()
        }
    }

    /// The state as documents carry it, without the lists.
    pub fn api_state(&self) -> StreamState {
        let state = self.store.state();
        StreamState {
            messages: state.messages,
            bytes: state.bytes,
            // A stream that never held anything has no first sequence, unless it began with one.
            first_seq: if self.begun || self.led_with_first_seq || state.last_sequence > 0 {
                state.first_sequence
            } else {
                0
            },
            first_ts: state.first_timestamp.map_or(Time::ZERO, api_time),
            last_seq: state.last_sequence,
            last_ts: state.last_timestamp.map_or(Time::ZERO, api_time),
            num_subjects: state.subjects as i64,
            num_deleted: state.deleted as i64,
            consumer_count: self.consumers.shown() as i64,
            ..StreamState::default()
        }
    }

    /// Remembers what damage has taken, for the info.
    pub(super) fn note_lost(&mut self, damage: &Damage) {
        let (last, room) = (self.store.state().last_sequence, LOST_MAX - self.lost.len());
        let sequences = damage.sequences.clone().into_iter().flatten().take(room);
        self.lost.extend(sequences.filter(|sequence| (1..=last).contains(sequence)));
    }

    /// How large they were is lost with them.
    fn lost_messages(&self) -> Option<LostMessages> {
        (!self.lost.is_empty()).then(|| LostMessages { msgs: self.lost.iter().copied().collect(), bytes: 0 })
    }

    /// Answers `STREAM.INFO`: a page of subjects if they are asked for, and deleted sequences.
    pub(crate) fn info_page(&self, outside: &dyn Outside, request: &StreamInfoDetails) -> Response {
        let mut info = self.info(outside);
        if request.deleted_details {
            let ranges = self.store.deleted(0, DELETED_MAX);
            info.state.deleted = ranges.into_iter().flatten().take(DELETED_MAX).collect();
        }
        let mut subjects = 0u64;
        if !request.subjects_filter.is_empty() {
            let filter = match request.subjects_filter.as_str() {
                ">" => Filter::All,
                pattern => Filter::one(pattern.as_bytes()),
            };
            let offset = u64::try_from(request.offset).unwrap_or(0);
            let page = offset..offset.saturating_add(SUBJECTS_LIMIT.unsigned_abs());
            self.store.for_each_subject(&filter, &mut |subject, state| {
                if page.contains(&subjects) {
                    let name = String::from_utf8_lossy(subject).into_owned();
                    info.state.subjects.insert(name, state.messages);
                }
                subjects += 1;
                true
            });
        }
        Response::StreamPage { info: Box::new(info), subjects }
    }
}
