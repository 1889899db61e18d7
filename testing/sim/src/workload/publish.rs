//! Publishes of all kinds, and key-value operations.

use serde_json::json;

use super::clients::{Clients, Request};
use super::configs::{self, BUCKET};
use crate::history::{Batch, FIRED, KEY_HEADER, Published, STAMP, stamp_of};
use crate::message::{Message, text};
use crate::time::{SECOND, api_time};

const LARGE_PADDING: usize = 3000;

impl Clients {
    /// The message of the next operation.
    fn compose(&mut self, subject: String) -> Message {
        let padding = if self.random.one_in(15) { LARGE_PADDING } else { self.random.index(200) };
        Message::new(subject, format!("{}:{}", self.last_operation + 1, "x".repeat(padding)))
    }

    fn record_and_send(
        &mut self,
        name: &str,
        mut message: Message,
        details: Published,
        request: Option<Request>,
    ) -> u64 {
        if let Some(stamp) = stamp_of(&message.body) {
            message.add_header(STAMP, stamp);
        }
        let stream = &self.streams[name];
        let needing = stream.consumers.iter().filter(|(_, consumer)| consumer.will_need(&message.subject));
        let published = Published {
            subject: message.subject.clone(),
            payload: text(&message.body),
            sent_at: self.clock.now,
            floor: stream.last_sequence,
            needed_by: needing.map(|(name, _)| name.clone()).collect(),
            ..details
        };
        let operation = self.send(name, message, request);
        self.stream(name).published.insert(operation, published);
        operation
    }

    /// A plain publish, to see whether the stream works.
    pub(crate) fn probe(&mut self, name: &str) -> u64 {
        let message = self.compose(format!("{name}.probe"));
        self.record_and_send(name, message, Published::default(), Some(Request::Publish))
    }

    pub(crate) fn publish_some(&mut self, name: &str) {
        (0..=self.random.below(4)).for_each(|_| self.publish(name));
    }

    /// Each message nearly fills a block. The index merges its runs after 32 of those.
    pub(crate) fn publish_blocks(&mut self, name: &str) {
        for _ in 0..10 + self.random.below(40) {
            let payload = format!("{}:{}", self.last_operation + 1, "x".repeat(LARGE_PADDING));
            let message = Message::new(configs::subject(name, &mut self.random), payload);
            self.record_and_send(name, message, Published::default(), Some(Request::Publish));
        }
    }

    pub(super) fn publish(&mut self, name: &str) {
        // Clients can publish to a subject with a wildcard token, and streams store it.
        let has_star = self.random.one_in(30);
        let subject = if has_star { format!("{name}.*") } else { configs::subject(name, &mut self.random) };
        let (mut message, mut details) = (self.compose(subject), Published::default());
        if !self.random.one_in(4) {
            message.add_header(KEY_HEADER, self.random.below(3));
        }
        if self.random.one_in(3) {
            message.add_header("Nats-Msg-Id", details.id.insert(self.random.below(8)));
        }
        if self.random.one_in(12) {
            let seconds = 1 + self.random.below(5);
            message.add_header("Nats-TTL", format!("{seconds}s"));
            details.expires = Some(self.clock.now + seconds * SECOND);
        }
        if self.random.one_in(40) && !has_star {
            message.add_header("Nats-Rollup", "sub");
            details.rolls_up = true;
        }
        self.record_and_send(name, message, details, Some(Request::Publish));
    }

    pub(crate) fn publish_schedule(&mut self, name: &str) {
        let subject = format!("{name}.schedule{}", self.random.below(3));
        let due = (self.clock.now / SECOND + self.random.below(4)) * SECOND;
        let mut message = self.compose(subject);
        message.add_header("Nats-Schedule", format!("@at {}", api_time(due)));
        message.add_header("Nats-Schedule-Target", format!("{name}{FIRED}"));
        let details =
            Published { expires: Some(due), is_schedule: true, rolls_up: true, ..Published::default() };
        self.record_and_send(name, message, details, Some(Request::Publish));
    }

    /// Some batches are abandoned without a commit.
    pub(crate) fn publish_batch(&mut self, name: &str) {
        let batch = Batch {
            first: self.last_operation + 1,
            count: 1 + self.random.below(5),
            has_commit: !self.random.one_in(5),
        };
        for position in 1..=batch.count {
            let subject = configs::subject(name, &mut self.random);
            let mut message = self.compose(subject);
            message.add_header("Nats-Batch-Id", batch.first);
            message.add_header("Nats-Batch-Sequence", position);
            let commits = batch.has_commit && position == batch.count;
            if commits {
                message.add_header("Nats-Batch-Commit", 1);
            }
            self.record_and_send(name, message, Published::default(), commits.then_some(Request::Publish));
        }
        self.stream(name).batches.push(batch);
    }

    pub(crate) fn use_bucket(&mut self) {
        for _ in 0..=self.random.below(2) {
            let key = configs::subject(BUCKET, &mut self.random);
            let floor = self.stream(BUCKET).registers.entry(key.clone()).or_default().latest();
            if self.random.one_in(3) {
                let body = json!({"last_by_subj": key});
                if self.stream(BUCKET).config.allow_direct && !self.last_operation.is_multiple_of(3) {
                    self.call(
                        BUCKET,
                        &format!("DIRECT.GET.{BUCKET}"),
                        body,
                        Request::DirectRead { key, floor },
                    );
                } else {
                    self.call(
                        BUCKET,
                        &format!("STREAM.MSG.GET.{BUCKET}"),
                        body,
                        Request::Read { key, floor },
                    );
                }
                continue;
            }
            let expected = floor.saturating_sub(self.random.choose([0, 0, 0, 0, 1, 2]));
            let mut message = self.compose(key.clone());
            message.add_header("Nats-Expected-Last-Subject-Sequence", expected);
            let details = Published { expected: Some(expected), ..Published::default() };
            self.record_and_send(
                BUCKET,
                message,
                details,
                Some(Request::CompareAndSet { key, floor, expected }),
            );
        }
    }
}
