//! Counts the messages of a restore point that have not expired yet.

use std::time::Duration;

use codec::header;
use jetstream::snapshot::Entry;
use store::Timestamp;

use crate::error::Error;
use crate::manifest::{Manifest, Segment};
use crate::names::{Object, StreamDir};
use crate::repository::Repository;
use crate::segment;

pub(crate) struct Expiry<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) dir: &'a StreamDir,
    /// The stream's current limit, or zero.
    pub(crate) max_age: Duration,
    pub(crate) now: Timestamp,
}

impl Expiry<'_> {
    /// The count may stop at `enough`. It reads segments, newest first, only if the point's totals leave it open.
    pub(crate) async fn count_live(&self, point: &Manifest, enough: u64) -> Result<u64, Error> {
        let (state, has_ttls) = (&point.state, point.config.allow_msg_ttl);
        if !has_ttls && self.is_within(self.max_age, jetstream::timestamp(state.first_ts)) {
            return Ok(state.messages);
        } else if !has_ttls && !self.is_within(self.max_age, jetstream::timestamp(state.last_ts)) {
            return Ok(0);
        }
        let mut count = 0;
        for segment in point.segments.iter().rev() {
            count += match self.count_in(point, segment).await {
                Err(error) if error.is_unreadable() => segment.messages,
                result => result?,
            };
            if count >= enough {
                break;
            }
        }
        Ok(count)
    }

    async fn count_in(&self, point: &Manifest, segment: &Segment) -> Result<u64, Error> {
        let (_turn, key) = (self.repository.scan_turn().await, self.dir.key(Object::Segment(segment.name)));
        let (frames, _) = self.repository.get(key.clone()).await?;
        let (mut live, mut count) = (point.live.cursor(), 0);
        let unpacked = segment::unpack(&frames, |entry| {
            if self.is_live(&entry, point.config.allow_msg_ttl) {
                count += live.count(entry.sequence..=entry.sequence);
            }
        });
        unpacked.map(|()| count).map_err(|reason| self.repository.damaged(&key, reason))
    }

    fn is_live(&self, message: &Entry, has_ttls: bool) -> bool {
        let stored = Timestamp(message.timestamp);
        let ttl = header::find(&message.headers, b"Nats-TTL").filter(|_| has_ttls);
        let ttl = ttl.and_then(|value| str::from_utf8(value).ok()).unwrap_or_default();
        let nanos = || u64::try_from(api::duration::parse(ttl, &[]).ok()?).ok().map(Duration::from_nanos);
        let limit = ttl.parse().ok().map(Duration::from_secs).or_else(nanos).unwrap_or_default();
        ttl.eq_ignore_ascii_case("never")
            || self.is_within(limit, stored) && self.is_within(self.max_age, stored)
    }

    /// A limit of zero is none.
    fn is_within(&self, limit: Duration, stored: Timestamp) -> bool {
        limit.is_zero() || self.now < stored.saturating_add(limit)
    }
}
