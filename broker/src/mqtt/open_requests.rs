//! The recent requests of a connection, by the number in their reply subject.
//!
//! A NATS service knows nothing of Response Topic and Correlation Data, so they stay here. A request may get several
//! responses, and is therefore forgotten only when it is old or its room is needed.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::bus::mqtt_memory::Share;

const LIFETIME: Duration = Duration::from_secs(60);
const BYTES_MAX: usize = 256 * 1024;
/// The limit while the server's memory for MQTT is scarce.
const SCARCE_BYTES_MAX: usize = 4 * 1024;

/// Where the responses to a request go.
#[derive(Debug)]
pub(super) struct Request {
    /// The subject of the Response Topic.
    pub(super) subject: Vec<u8>,
    pub(super) correlation: Option<Vec<u8>>,
}

impl Request {
    fn size(&self) -> usize {
        size_of::<(Self, Instant)>() + self.subject.len() + self.correlation.as_ref().map_or(0, Vec::len)
    }
}

/// Requests with their deadlines, oldest first.
#[derive(Debug)]
pub(super) struct OpenRequests {
    requests: VecDeque<(Request, Instant)>,
    /// The number of the oldest.
    first: u64,
    bytes: Share,
}

impl OpenRequests {
    pub(super) const fn new(bytes: Share) -> Self {
        Self { requests: VecDeque::new(), first: 0, bytes }
    }

    /// Returns the request's number.
    pub(super) fn add(&mut self, request: Request, now: Instant) -> u64 {
        let bytes_max = if self.bytes.is_scarce() { SCARCE_BYTES_MAX } else { BYTES_MAX };
        while !self.requests.is_empty() && self.bytes.get() + request.size() > bytes_max {
            self.forget_oldest();
        }
        self.bytes.set(self.bytes.get() + request.size());
        self.requests.push_back((request, now + LIFETIME));
        self.first + self.requests.len() as u64 - 1
    }

    pub(super) fn get(&self, number: u64) -> Option<&Request> {
        let index = usize::try_from(number.checked_sub(self.first)?).ok()?;
        self.requests.get(index).map(|(request, _)| request)
    }

    /// When to call [`Self::expire`]. `None` without requests.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.requests.front().map(|(_, until)| *until)
    }

    pub(super) fn expire(&mut self, now: Instant) {
        while self.deadline().is_some_and(|until| until <= now) {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some((request, _)) = self.requests.pop_front() {
            self.bytes.set(self.bytes.get() - request.size());
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::base::clock;
    use crate::bus::mqtt_memory::Memory;
    use crate::transport::chunks::ChunkPool;

    #[test]
    fn requests_are_forgotten_by_age_and_by_size() {
        let mut open = OpenRequests::new(
            Memory::new(&Default::default(), &Arc::new(ChunkPool::new(usize::MAX))).share(),
        );
        let request = |byte| Request { subject: vec![byte], correlation: Some(vec![0; BYTES_MAX / 3]) };
        let now = clock::now();
        let numbers = [0, 1, 2].map(|byte| open.add(request(byte), now + Duration::from_secs(byte.into())));
        let known = |open: &OpenRequests| numbers.map(|number| open.get(number).map(|own| own.subject[0]));
        assert_eq!(known(&open), [None, Some(1), Some(2)]);
        open.expire(now + LIFETIME + Duration::from_secs(1));
        assert_eq!(known(&open), [None, None, Some(2)]);
        open.expire(now + 2 * LIFETIME);
        assert_eq!((open.deadline(), open.bytes.get()), (None, 0));
    }
}
