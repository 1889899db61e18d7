//! Derives a consumer's state from its info and the stream's messages, where the source does not reveal it.
//!
//! The result may repeat or keep a message that was acknowledged, and says so. It never skips an unacknowledged one.

use std::collections::BTreeSet;

use api::Time;
use api::jetstream::consumer::{ConsumerConfig, ConsumerInfo, DeliverPolicy};
use api::jetstream::staging::ImportedConsumer;
use api::jetstream::stream::StoredMessage;

use super::connection::Connection;
use super::error::Error;
use super::snapshot::Snapshot;
use super::{plan, reader};

/// The most messages that one search reads for each filter.
const SEARCHED_MAX: usize = 10_000;

pub(super) struct Inference<'a> {
    pub(super) connection: &'a Connection,
    pub(super) stream: &'a Snapshot,
    pub(super) info: &'a ConsumerInfo,
    pub(super) config: &'a ConsumerConfig,
}

impl Inference<'_> {
    /// Completes a consumer that is at [`plan::position`]. Returns how it will differ from the original.
    pub(super) async fn complete(&self, consumer: &mut ImportedConsumer) -> Result<Vec<String>, Error> {
        let (info, mut lines) = (self.info, Vec::new());
        if plan::has_pending(info) {
            if info.ack_floor.consumer_seq == 0 {
                consumer.stream_seq = self.start(consumer.stream_seq).await?;
            }
            let pending = info.num_ack_pending.unsigned_abs();
            let found = self
                .search(consumer.stream_seq, info.delivered.stream_seq, pending as usize + 1)
                .await?
                .len();
            lines.push(match found as u64 {
                count if count > pending || found > SEARCHED_MAX => {
                    format!("acknowledged messages after sequence {} may be delivered again", consumer.stream_seq)
                }
                count if count < pending => {
                    format!("only {count} of its {pending} unacknowledged messages are stored and match its filter")
                }
                _ => format!("the delivery counts of {pending} unacknowledged messages restart"),
            });
        }
        if plan::may_have_exhausted(info, &self.stream.info) {
            let kept = self
                .search(self.config.opt_start_seq.saturating_sub(1), consumer.stream_seq, usize::MAX)
                .await?;
            if kept.len() > SEARCHED_MAX {
                return Err(Error::Permanent(format!(
                    "more than {SEARCHED_MAX} messages up to sequence {} may have reached max_deliver; let the other \
                     consumers catch up, or remove the failed messages",
                    consumer.stream_seq
                )));
            }
            if !kept.is_empty() && self.stream.consumers.len() > 1 {
                lines.push(format!(
                    "{} messages that may have reached max_deliver stay in the stream",
                    kept.len()
                ));
            }
            let count = u32::try_from(self.config.max_deliver).unwrap_or(1).max(1);
            consumer.exhausted = kept.into_iter().map(|sequence| (sequence, count)).collect();
        }
        Ok(lines)
    }

    /// The position before the first delivery. nats-server reports an ack floor of zero until that is acknowledged.
    async fn start(&self, floor: u64) -> Result<u64, Error> {
        let ConsumerInfo { created, delivered, num_redelivered, .. } = *self.info;
        let start = match (self.config.deliver_policy, self.config.opt_start_time) {
            (DeliverPolicy::ByStartTime, Some(time)) => return self.last_before(floor, time).await,
            (DeliverPolicy::New, _) => self.last_before(floor, created).await?,
            (DeliverPolicy::Last, _) => self.last_before(floor, created).await?.saturating_sub(1).max(floor),
            _ => floor,
        };
        // The creation time may come from another clock, so the later messages must account for every delivery.
        let messages_max = delivered.consumer_seq.saturating_sub(num_redelivered.unsigned_abs()) as usize;
        if start == floor
            || self.search(start, delivered.stream_seq, messages_max).await?.len() >= messages_max
        {
            return Ok(start);
        }
        Err(Error::Permanent(
            "the source does not show where it started; acknowledge or terminate its oldest pending message"
                .to_owned(),
        ))
    }

    /// The last matching message that is older than `time` and not after the last delivery, but at least `floor`.
    async fn last_before(&self, floor: u64, time: Time) -> Result<u64, Error> {
        let mut low = floor;
        for filter in self.filters() {
            let mut high = self.info.delivered.stream_seq;
            while low < high {
                let middle = high - (high - low) / 2;
                match self.next(filter, middle).await? {
                    Some(message) if message.seq <= high && message.time < time => low = message.seq,
                    _ => high = middle - 1,
                }
            }
        }
        Ok(low)
    }

    /// Matching sequences above `after`, up to `last`. It stops when it has `enough`, or more than [`SEARCHED_MAX`].
    async fn search(&self, after: u64, last: u64, enough: usize) -> Result<BTreeSet<u64>, Error> {
        let mut found = BTreeSet::new();
        for filter in self.filters() {
            let mut previous = after;
            while previous < last
                && found.len() < enough.min(SEARCHED_MAX + 1)
                && let Some(message) =
                    self.next(filter, previous + 1).await?.filter(|message| message.seq <= last)
            {
                found.insert(message.seq);
                previous = message.seq;
            }
        }
        Ok(found)
    }

    fn filters(&self) -> impl Iterator<Item = &str> {
        let filters = self.config.filters();
        filters.iter().map(String::as_str).chain(filters.is_empty().then_some(">"))
    }

    async fn next(&self, filter: &str, sequence: u64) -> Result<Option<StoredMessage>, Error> {
        let stream = &self.stream.info;
        self.connection
            .next_message(&stream.config.name, filter, sequence, reader::average_size(&stream.state))
            .await
    }
}
