//! Every state that clients can give a stream is restored from its backup.

use api::jetstream::consumer::ConsumerAction;
use api::jetstream::stream::{Retention, SEQUENCE_MAX, StreamConfig};
use bytes::Bytes;
use jetstream::effect::{Effect, Effects};
use jetstream::snapshot::Entry;
use jetstream::stream::Input;
use jetstream::stream::backup::Image;
use jetstream::{Publish, Request, Stream, Token};
use serde_json::json;

use crate::snapshot::{NOW, World, config, entries, make, message, pack, restore, state, world};

const SECOND: i64 = 1_000_000_000;

/// The leader of a stream without peers.
struct Original {
    stream: Stream,
    world: World,
    effects: Effects,
}

impl Original {
    fn new(config: StreamConfig) -> Self {
        let mut original =
            Self { stream: restore(config).into_stream(), world: world(), effects: Effects::default() };
        original.stream.lead(&mut original.world, &mut original.effects);
        original.commit();
        original
    }

    fn commit(&mut self) {
        let (index, entry) = (self.stream.applied() + 1, self.effects.proposal.split().freeze());
        self.stream.apply(&mut self.world, &mut self.effects, index, &entry);
        for effect in self.effects.queue.drain(..) {
            assert!(!matches!(effect, Effect::Reply(_, Err(_))), "{effect:?}");
        }
    }

    fn publish(&mut self, subject: &str, headers: &str, payload: &str) {
        let Entry { name: subject, headers, payload, .. } = message(0, subject, headers, payload);
        let publish = Publish { subject, reply: None, headers, payload };
        self.stream.step(&mut self.world, &mut self.effects, Input::Publish(publish));
        self.commit();
    }

    fn request(&mut self, request: Request) {
        self.stream.step(&mut self.world, &mut self.effects, Input::Request(Token::Reply(1), request));
        self.commit();
    }

    fn update(&mut self, config: StreamConfig) {
        self.request(Request::UpdateStream { config: Box::new(config), version: 0 });
    }

    /// Restores a backup, and checks that it has the original's messages.
    fn restored(&mut self, messages: usize) -> Stream {
        let backup = entries(&mut Image::new(&mut self.stream, true).unwrap(), &mut self.stream);
        let config = (**self.stream.config()).clone();
        let mut copy = make(&mut self.world, config, &pack(&backup), 1 << 16).unwrap();
        let again = entries(&mut Image::new(&mut copy, true).unwrap(), &mut copy);
        let [before, after] =
            [backup, again].map(|all| Vec::from_iter(all.into_iter().filter(|entry| entry.sequence > 0)));
        assert_eq!((before.len(), before == after), (messages, true));
        copy
    }
}

#[test]
fn unusual_subjects_and_malformed_headers_are_restored() {
    let transform = serde_json::from_str(r#"{"src":"r.t.*","dest":"{{split(1,-)}}"}"#).unwrap();
    let mut original = Original::new(StreamConfig { subject_transform: Some(transform), ..config() });
    for subject in ["r.*", "r.>", "r.>.a", "r.a\rb", "r.\x0c\0", "r.t.-"] {
        original.publish(subject, "", "x");
    }
    original.publish("r.a", "no header block", "x");
    assert_eq!(original.restored(7).store().load(6).unwrap().unwrap().subject, Bytes::new());
}

#[test]
fn messages_above_lowered_size_limits_are_restored() {
    let mut original = Original::new(config());
    original.publish("r.a", "", &"x".repeat(2 << 20));
    original.update(StreamConfig { max_msg_size: 10, ..config() });
    original.restored(1);
}

#[test]
fn a_batch_that_ends_above_the_last_publishable_sequence_is_restored() {
    let mut original =
        Original::new(StreamConfig { first_seq: SEQUENCE_MAX, allow_atomic: true, ..config() });
    for rest in ["1", "2\r\nNats-Batch-Commit: 1"] {
        original.publish(
            "r.a",
            &format!("NATS/1.0\r\nNats-Batch-Id: b\r\nNats-Batch-Sequence: {rest}\r\n\r\n"),
            "",
        );
    }
    assert_eq!(original.restored(2).state().last_sequence, SEQUENCE_MAX + 1);
}

/// A mirror without TTLs stores these headers and ignores them.
#[test]
fn ttl_headers_count_only_if_the_stream_allows_them_and_they_are_valid() {
    let with_ttl =
        |sequence, ttl| message(sequence, "a", &format!("NATS/1.0\r\nNats-TTL: {ttl}\r\n\r\n"), "");
    let archive = pack(&[state(2, 1, 2, 0), with_ttl(1, "1s"), with_ttl(2, "soon"), Entry::default()]);
    for (allow_msg_ttl, messages) in [(false, 2), (true, 1)] {
        let stream = make(&mut world(), StreamConfig { allow_msg_ttl, ..config() }, &archive, 100).unwrap();
        assert_eq!(stream.state().messages, messages);
    }
}

#[test]
fn consumers_that_an_updated_stream_would_not_admit_are_restored() {
    let mut original = Original::new(StreamConfig { num_replicas: 3, ..config() });
    for consumer in [
        r#"{"durable_name":"a","ack_policy":"explicit","max_ack_pending":500,"num_replicas":3}"#,
        r#"{"durable_name":"b","ack_policy":"explicit","deliver_subject":"out.b"}"#,
    ] {
        let config = serde_json::from_str(consumer).unwrap();
        original.request(Request::CreateConsumer {
            config,
            action: ConsumerAction::Create,
            pedantic: false,
            if_new: None,
        });
    }
    original.update(StreamConfig {
        subjects: vec!["out.>".to_owned()],
        max_consumers: 1,
        consumer_limits: serde_json::from_str(r#"{"max_ack_pending":5}"#).unwrap(),
        ..config()
    });
    let copy = original.restored(0);
    assert_eq!((copy.consumers().count(), copy.consumer("a").unwrap().config().max_ack_pending), (2, 500));
}

/// A work queue admits no overlapping consumers, but an update may remove a filter.
#[test]
fn a_work_queue_whose_consumer_has_lost_its_filter_is_restored() {
    for unfiltered in ["a", "b"] {
        let mut original = Original::new(StreamConfig { retention: Retention::WorkQueue, ..config() });
        for (name, filter, action) in [
            ("a", "r.a", ConsumerAction::Create),
            ("b", "r.b", ConsumerAction::Create),
            (unfiltered, "", ConsumerAction::Update),
        ] {
            let config = json!({"durable_name": name, "ack_policy": "explicit", "filter_subject": filter});
            let config = serde_json::from_value(config).unwrap();
            original.request(Request::CreateConsumer { config, action, pedantic: false, if_new: None });
        }
        original.publish("r.a", "", "job");
        let copy = original.restored(1);
        assert_eq!((copy.config().retention, copy.consumers().count()), (Retention::WorkQueue, 2));
        assert!(copy.consumer(unfiltered).unwrap().config().filters().is_empty());
    }
}

/// When the leader of a stream next has work, in seconds from now.
fn next_timeout(mut stream: Stream) -> Option<i64> {
    stream.lead(&mut world(), &mut Effects::default());
    stream.poll_timeout().map(|due| (due.0 - NOW.0) / SECOND)
}

const HOURLY: &str = "NATS/1.0\r\nNats-Schedule: @every 1h\r\nNats-Schedule-Target: r.job\r\n\r\n";

fn with_schedules() -> StreamConfig {
    StreamConfig { allow_msg_schedules: true, allow_rollup_hdrs: true, ..config() }
}

#[test]
fn a_cancelled_schedule_stays_cancelled_although_the_cancelling_message_is_gone() {
    let mut original = Original::new(with_schedules());
    original.publish("r.plan", HOURLY, "");
    assert_eq!(next_timeout(original.restored(1)), Some(3600));
    original.publish("r.plan", "", "");
    original.request(Request::DeleteMessage { sequence: 2, erase: false });
    assert_eq!(next_timeout(original.restored(1)), None);
}

#[test]
fn a_schedule_in_an_archive_of_nats_server_continues_after_its_last_message() {
    let next = jetstream::api_time(store::Timestamp(NOW.0 + 60 * SECOND));
    let fired = format!("NATS/1.0\r\nNats-Scheduler: r.plan\r\nNats-Schedule-Next: {next}\r\n\r\n");
    let (plan, job) = (message(1, "r.plan", HOURLY, ""), message(2, "r.job", &fired, ""));
    let archive = pack(&[state(2, 1, 2, 0), plan, job, Entry::default()]);
    assert_eq!(next_timeout(make(&mut world(), with_schedules(), &archive, 100).unwrap()), Some(60));
}

#[test]
fn a_leader_continues_from_a_time_far_ahead_unless_that_would_expire_current_messages() {
    let ahead = NOW.0 + 2 * 86_400 * SECOND;
    for first in [ahead, NOW.0] {
        let at = |sequence, timestamp| Entry { timestamp, ..message(sequence, "r.a", "", "") };
        let archive = pack(&[state(2, 1, 2, 0), at(1, first), at(2, ahead), Entry::default()]);
        let config = StreamConfig { max_age: api::duration::Nanos(20 * SECOND), ..config() };
        let mut stream = make(&mut world(), config, &archive, 100).unwrap();
        stream.lead(&mut world(), &mut Effects::default());
        assert_eq!(stream.facts().now(&world()).0, first);
    }
}
