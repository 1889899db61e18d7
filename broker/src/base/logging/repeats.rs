//! Limits repeated lines, so that a flood of one kind leaves room in the log for the others.

use std::hash::BuildHasher as _;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use tracing::callsite::Identifier;

use super::sink::Line;

/// The period to which both limits apply.
pub(super) const PERIOD: Duration = Duration::from_secs(10);
/// Lines with the same text.
const COPIES_MAX: u32 = 100;
/// The lines of one statement in the code. This also bounds the number of texts that are counted.
const STATEMENT_BYTES_MAX: usize = 512 << 10;

/// What has been logged in the current period.
#[derive(Default)]
pub(super) struct Repeats {
    until: Option<Instant>,
    /// By the hash of the text.
    copies: HashMap<u64, u32>,
    bytes: HashMap<Identifier, usize>,
}

impl Repeats {
    /// Counts a line. Returns false if it is over a limit.
    pub(super) fn admit(&mut self, statement: Identifier, line: &Line, now: Instant) -> bool {
        if self.until.is_none_or(|until| until <= now) {
            *self = Self { until: Some(now + PERIOD), ..Self::default() };
        }
        let bytes = self.bytes.entry(statement).or_default();
        if *bytes >= STATEMENT_BYTES_MAX {
            return false;
        }
        let hash = self.copies.hasher().hash_one(&line.message);
        let copies = self.copies.entry(hash).or_default();
        if *copies >= COPIES_MAX {
            return false;
        }
        *copies += 1;
        *bytes += line.bytes();
        true
    }
}
