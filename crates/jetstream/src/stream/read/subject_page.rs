//! A page of `subjects_filter`. It counts all matching subjects, which can take many steps.

use api::jetstream::request::StreamInfoDetails;
use api::jetstream::response::SUBJECTS_LIMIT;
use api::jetstream::stream::StreamState;
use store::stream::{Filter, StreamStore};

use crate::limits::Limits;

/// A page may take one part in this many of the free memory, because the answer copies it twice.
const PAGE_PART: u64 = 8;
/// Bytes that a page may take however short memory is.
const PAGE_BYTES_MIN: u64 = 1 << 20;
/// Memory per subject of a page, besides its name.
const ENTRY_BYTES: u64 = 64;
/// The work of adding a subject to the page, in the unit of the store's meter.
const ENTRY_WORK: usize = 3;
/// The subjects that are examined at a time. A request gets so many at once, whatever else its stream has to do.
const SUBJECTS_AT_ONCE: usize = 1024;

/// The rest of a page.
#[derive(Debug)]
pub(super) struct SubjectPage {
    filter: Filter,
    offset: u64,
    /// The first subject that has not been examined.
    next: Vec<u8>,
    /// The memory that the page takes, and may take.
    pub(super) bytes: u64,
    bytes_max: u64,
}

impl SubjectPage {
    /// `None` if the request asks for no subjects.
    pub(super) fn new(request: &StreamInfoDetails, limits: &Limits) -> Option<Self> {
        let filter = match request.subjects_filter.as_str() {
            "" => return None,
            ">" => Filter::All,
            pattern => Filter::one(pattern.as_bytes()),
        };
        let free = limits.server_usage.memory.free(limits.server.memory_budget);
        let (offset, bytes_max) =
            (u64::try_from(request.offset).unwrap_or(0), (free / PAGE_PART).max(PAGE_BYTES_MIN));
        Some(Self { filter, offset, next: Vec::new(), bytes: 0, bytes_max })
    }

    /// Examines the next subjects, and adds the matching ones to `total`. Returns the rest, if any.
    pub(super) fn advance(
        mut self,
        store: &dyn StreamStore,
        state: &mut StreamState,
        total: &mut u64,
    ) -> Option<Self> {
        let page = self.offset..self.offset.saturating_add(SUBJECTS_LIMIT.unsigned_abs());
        let next = store.for_each_subject_from(
            &self.filter,
            &self.next,
            SUBJECTS_AT_ONCE,
            &mut |subject, messages| {
                if page.contains(total) && self.bytes < self.bytes_max {
                    self.bytes += subject.len() as u64 + ENTRY_BYTES;
                    state.subjects.insert(String::from_utf8_lossy(subject).into_owned(), messages);
                    store.meter().charge(ENTRY_WORK);
                }
                *total += 1;
                true
            },
        );
        Some(Self { next: next?, ..self })
    }
}
