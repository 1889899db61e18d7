//! Leader changes: clients that are handed over notice nothing, and followers know the activity times.

use std::time::Duration;

use api::jetstream::consumer::{ConsumerConfig, ConsumerInfo};
use api::jetstream::stream::Retention;
use bytes::{Bytes, BytesMut};
use jetstream::consumer::{
    FormatError, HANDOVER_BYTES_MAX, Handover, HandoverWriter, RemoveReason, cancel_handover,
};
use jetstream::effect::{Effect, Effects};
use serde_json::{Value, json};
use store::Timestamp;

use crate::consumer::harness::{Entry, Harness, Replica, START};

const ID: u64 = 7;
const SECOND: Duration = Duration::from_secs(1);
const NOTHING: [&str; 0] = [];

/// A replicated consumer whose leader can change.
struct Group {
    leader: Harness,
    config: ConsumerConfig,
}

impl Group {
    fn new(options: Value) -> Self {
        let mut config = json!({"name": "c", "ack_policy": "explicit", "ack_wait": 3_600_000_000_000u64});
        config["max_waiting"] = json!(1_000_000);
        config.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
        let config = serde_json::from_value(config).unwrap();
        let mut leader = Harness::new(1, Retention::Limits, &config, Vec::new());
        leader.replica.facts.replicated = true;
        Self { leader, config }
    }

    fn publish(&mut self, count: usize, bytes: usize) {
        for _ in 0..count {
            let entry = self.leader.append_entry("s", &vec![b'x'; bytes]);
            self.leader.log.push(entry);
        }
    }

    /// A follower that has applied the whole log.
    fn follower(&mut self) -> Replica {
        let Harness { world, log, .. } = &mut self.leader;
        let mut follower = Replica::new(Retention::Limits, &self.config, &[]);
        follower.facts.replicated = true;
        log.iter().for_each(|entry| follower.apply(world, entry, false));
        follower
    }

    /// Exports and steps down, as the engine does.
    fn export(&mut self) -> Bytes {
        let mut writer = HandoverWriter::new(self.leader.world.now);
        self.leader.with(|consumer, ctx| consumer.export(ctx, ID, &mut writer));
        let mut command = BytesMut::new();
        if self.leader.replica.consumer.on_leader(|leader| leader.take_command(&mut command)) {
            self.leader.log.push(Entry::Command(command.freeze()));
        }
        self.leader.with(|consumer, ctx| consumer.step_down(ctx));
        writer.finish()
    }

    /// Replaces the leader. What the old one has sent stays in the output.
    fn elect(&mut self) {
        self.leader.with(|consumer, ctx| consumer.step_down(ctx));
        let follower = self.follower();
        self.leader.replica.effects = std::mem::replace(&mut self.leader.replica, follower).effects;
        self.leader.with(|consumer, ctx| consumer.lead(ctx));
    }

    fn import(&mut self, handover: &[u8]) {
        for (id, clients) in Handover::decode(handover, self.leader.world.now).unwrap().consumers {
            assert_eq!(id, ID);
            self.leader.with(|consumer, ctx| consumer.import(ctx, clients));
        }
    }

    fn hand_over(&mut self) {
        self.leader.settle();
        let handover = self.export();
        self.elect();
        self.import(&handover);
    }

    fn sent(&mut self) -> Vec<String> {
        self.leader.settle();
        self.leader.effects().into_iter().filter_map(show).collect()
    }

    fn info(&mut self) -> ConsumerInfo {
        self.leader.settle();
        self.leader.with(|consumer, ctx| consumer.info(ctx))
    }
}

/// The receiver, then the delivery count and both sequences or the status, then the other headers.
fn show(effect: Effect) -> Option<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let line = match effect {
        Effect::Deliver(message) => {
            let tokens = Vec::from_iter(text(&message.reply).split('.').skip(4).take(3).map(str::to_owned));
            format!("{} {} {}", text(&message.to), tokens.join("."), text(&message.headers))
        }
        Effect::Send(message) => format!("{} {}", text(&message.subject), text(&message.headers)),
        _ => return None,
    };
    Some(Vec::from_iter(line.replace("NATS/1.0", "").split_whitespace()).join(" "))
}

/// Clients cannot tell whether the leader was replaced, or tried to hand over, between `before` and `after`.
fn assert_unnoticed(options: &Value, before: impl Fn(&mut Group), after: impl Fn(&mut Group)) -> Vec<String> {
    let stay: fn(&mut Group) = |_| {};
    let fail: fn(&mut Group) = |group| {
        let handover = group.export();
        group.leader.apply_all();
        group.leader.with(|consumer, ctx| consumer.lead(ctx));
        group.import(&handover);
    };
    let [stayed, moved, failed] = [stay, Group::hand_over, fail].map(|change| {
        let mut group = Group::new(options.clone());
        before(&mut group);
        group.leader.settle();
        group.leader.advance(SECOND / 2);
        let info = group.info();
        change(&mut group);
        assert_eq!(group.info(), info);
        after(&mut group);
        group.sent()
    });
    assert_eq!(moved, stayed);
    assert_eq!(failed, stayed);
    stayed
}

#[test]
fn pulls_keep_their_order_batch_bytes_expiry_and_heartbeats() {
    for options in [json!({}), json!({"ack_policy": "none", "mem_storage": true})] {
        let before = |group: &mut Group| {
            group.leader.pull("a", r#"{"batch":3}"#);
            group.leader.pull("b", r#"{"batch":9,"max_bytes":2500}"#);
            group.leader.pull("c", r#"{"batch":9,"expires":3000000000,"idle_heartbeat":1200000000}"#);
            group.publish(4, 1_000);
        };
        let after = |group: &mut Group| {
            group.leader.advance(SECOND);
            group.publish(5, 1_000);
            group.leader.advance(SECOND * 3 / 2);
        };
        let sent = assert_unnoticed(&options, before, after);
        for end in ["b 409 Message Size Exceeds MaxBytes", "c 100 Idle Heartbeat", "c 408 Request Timeout"] {
            assert!(sent.iter().any(|line| line.starts_with(end)), "no {end} in {sent:?}");
        }
    }
}

#[test]
fn priorities_and_overflow_thresholds_are_kept() {
    let cases = [("prioritized", r#""priority":5"#), ("overflow", r#""min_pending":3"#)];
    for (policy, condition) in cases {
        let options = json!({"priority_policy": policy, "priority_groups": ["g"]});
        let before = |group: &mut Group| {
            group.leader.pull("spare", &format!(r#"{{"batch":9,"group":"g",{condition}}}"#))
        };
        let after = |group: &mut Group| {
            group.leader.pull("main", r#"{"batch":9,"group":"g"}"#);
            group.publish(2, 1);
        };
        assert_eq!(assert_unnoticed(&options, before, after), ["main 1.1.1", "main 1.2.2"]);
    }
}

#[test]
fn the_pinned_client_stays_pinned_until_its_timeout() {
    let options = json!({"priority_policy": "pinned_client", "priority_groups": ["g"], "priority_timeout": 2_000_000_000});
    let mut group = Group::new(options);
    group.leader.pull("pinned", r#"{"batch":9,"group":"g"}"#);
    group.leader.pull("standby", r#"{"batch":9,"group":"g"}"#);
    group.publish(1, 1);
    let first = group.sent().remove(0);
    group.leader.advance(SECOND);
    let groups = group.info().priority_groups;
    group.hand_over();
    assert_eq!(group.info().priority_groups, groups);
    group.publish(1, 1);
    assert_eq!(group.sent(), [first.replace("1.1.1", "1.2.2")]);
    group.leader.advance(SECOND);
    assert_eq!(group.info().priority_groups[0].pinned_client_id, "");
}

#[test]
fn a_nak_is_not_forgotten() {
    let before = |group: &mut Group| {
        group.publish(2, 1);
        group.leader.pull("a", "2");
        group.leader.settle();
        group.leader.ack(b"$JS.ACK.S.c.1.2.2.0.0", b"-NAK", None);
        group.leader.ack(b"$JS.ACK.S.c.1.1.1.0.0", b"-NAK", None);
    };
    let sent = assert_unnoticed(&json!({}), before, |group| group.leader.pull("b", "2"));
    assert_eq!(sent[2..], ["b 2.2.3", "b 2.1.4"]);
}

fn ordered_push() -> Group {
    let mut group = Group::new(json!({"ack_policy": "none", "mem_storage": true, "deliver_subject": "d",
        "flow_control": true, "idle_heartbeat": 5_000_000_000u64}));
    group.leader.world.interest.insert(b"d".into());
    group.leader.with(|consumer, ctx| consumer.on_leader(|leader| leader.handle_interest(ctx)));
    group
}

#[test]
fn an_ordered_push_consumer_repeats_nothing_and_keeps_its_heartbeat() {
    let mut group = ordered_push();
    group.publish(2, 1);
    group.leader.settle();
    let handover = group.export();
    group.publish(1, 1);
    assert_eq!(group.sent(), ["d 1.1.1", "d 1.2.2"]);
    group.elect();
    group.import(&handover);
    assert_eq!(group.sent(), ["d 1.3.3"]);
    group.leader.advance(4 * SECOND);
    group.hand_over();
    group.leader.advance(SECOND);
    assert_eq!(group.sent(), ["d 100 Idle Heartbeat Nats-Last-Consumer: 3 Nats-Last-Stream: 3"]);
}

#[test]
fn a_push_consumer_continues_although_its_flow_control_response_was_lost() {
    let mut group = ordered_push();
    group.publish(4, 1 << 20);
    assert_eq!(group.sent(), ["d 1.1.1", "d 100 FlowControl Request", "d 1.2.2"]);
    group.hand_over();
    assert_eq!(group.sent(), ["d 1.3.3", "d 100 FlowControl Request", "d 1.4.4"]);
}

#[test]
fn a_pull_keeps_its_remaining_time_on_a_leader_with_another_clock() {
    // The time between export and import by the new leader's clock, and the time left after that.
    for (millis, left) in [(400, 9_600), (3_600_000, 10_000), (-3_600_000, 10_000)] {
        let mut group = Group::new(json!({}));
        group.leader.pull("a", r#"{"batch":1,"expires":10000000000}"#);
        let handover = group.export();
        group.leader.world.now = Timestamp(START + millis * 1_000_000);
        group.elect();
        group.import(&handover);
        group.leader.advance(Duration::from_millis(left - 1));
        assert_eq!(group.sent(), NOTHING);
        group.leader.advance(Duration::from_millis(1));
        assert!(group.sent()[0].starts_with("a 408"));
    }
}

#[test]
fn exported_pulls_go_before_those_that_reach_the_new_leader_first() {
    let mut group = Group::new(json!({}));
    group.leader.pull("exported", "1");
    let handover = group.export();
    group.elect();
    group.leader.pull("new", "1");
    group.import(&handover);
    group.publish(2, 1);
    assert_eq!(group.sent(), ["exported 1.1.1", "new 1.2.2"]);
}

#[test]
fn a_cancelled_handover_ends_its_pulls() {
    let mut group = Group::new(json!({}));
    group.leader.pull("a", "1");
    let handover = group.export();
    assert_eq!(group.sent(), NOTHING);
    cancel_handover(&mut group.leader.replica.effects, &handover).unwrap();
    assert_eq!(group.sent(), ["a 409 Leadership Change"]);
}

#[test]
fn pulls_beyond_the_size_limit_end_with_a_status() {
    const PULLS: usize = 5_000;
    let mut group = Group::new(json!({}));
    (0..PULLS).for_each(|number| group.leader.pull(&format!("{number:01000}"), "1"));
    let handover = group.export();
    assert!((HANDOVER_BYTES_MAX - 1_100..=HANDOVER_BYTES_MAX).contains(&handover.len()));
    group.elect();
    group.import(&handover);
    let ended = group.sent();
    assert!(ended.iter().all(|line| line.ends_with("409 Leadership Change")));
    assert_eq!(ended.len() + group.info().num_waiting as usize, PULLS);
}

/// What an import adds to a pull request of account B.
const IMPORTED: &str = "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"B\",\"reply\":\"inbox\"}\r\n\r\n";

/// Sets whether the client in account B is subscribed, as far as the leader knows.
fn set_subscribed(group: &mut Group, is_subscribed: bool) {
    let interest = &mut group.leader.world.interest;
    interest.retain(|subject| subject != b"B inbox");
    interest.extend(is_subscribed.then(|| b"B inbox".to_vec()));
}

#[test]
fn an_imported_pull_ends_once_its_subscription_has_come_and_gone() {
    // Whether the subscription is visible at the request, at the leader change, at a later check, and for a message.
    for (visible, expected) in [
        ([true, true, true, true], &["_R_.a 1.1.1"][..]),
        ([false, false, false, false], &["_R_.a 1.1.1"]),
        ([true, true, true, false], &[]),
        ([true, false, false, false], &[]),
        ([false, false, true, false], &[]),
    ] {
        let stay: fn(&mut Group) = |_| {};
        for change in [stay, Group::hand_over] {
            let mut group = Group::new(json!({"ack_policy": "none"}));
            set_subscribed(&mut group, visible[0]);
            group.leader.pull_with("_R_.a", IMPORTED, "9");
            group.leader.settle();
            set_subscribed(&mut group, visible[1]);
            change(&mut group);
            set_subscribed(&mut group, visible[2]);
            group.info();
            set_subscribed(&mut group, visible[3]);
            group.publish(1, 1);
            let delivered = Vec::from_iter(group.sent().into_iter().filter(|line| !line.contains(" 408 ")));
            assert_eq!(delivered, expected, "{visible:?}");
        }
    }
}

#[test]
fn a_handover_names_a_requester_only_after_an_import() {
    let export = |reply: &str, headers: &str| {
        let mut group = Group::new(json!({}));
        set_subscribed(&mut group, true);
        group.leader.pull_with(reply, headers, "1");
        group.export()
    };
    let plain = export("_R_.a", "");
    assert_eq!(export("_R_.a", IMPORTED), [&plain[..], b"\x07\x01B\x05inbox\x01"].concat());
    assert_eq!(export("_R_.a", &IMPORTED.replace("inbox", "")), plain);
    // Without an import, the header is the client's own.
    assert_eq!(export("a", IMPORTED), export("a", ""));
}

/// Consumer 7 with a pin, one pull request and one queued redelivery. Servers of different releases exchange this.
const VERSION_1: &str = "0180c0a8ca9a3a01070180c0a8ca9a3a000216704e6f664e574e584d63526b65323642706e475967\
    610180c0a8ca9a3a0180809ed3984104016116704e6f664e574e584d63526b65323642706e47596761000101c0fea8ca9a3a\
    0010c20d000000000501";

#[test]
fn the_encoding_is_stable_and_damage_is_refused() {
    let mut group = Group::new(json!({"priority_policy": "pinned_client", "priority_groups": ["g"]}));
    group.publish(1, 1);
    group.leader.pull("a", r#"{"batch":9,"group":"g","expires":4000,"max_bytes":900}"#);
    group.leader.settle();
    group.leader.ack(b"$JS.ACK.S.c.1.1.1.0.0", b"-NAK", None);
    let handover = group.export();
    assert_eq!(String::from_iter(handover.iter().map(|byte| format!("{byte:02x}"))), VERSION_1);
    let cancel = |bytes: &[u8]| cancel_handover(&mut Effects::default(), bytes);
    // A cut between two records leaves a shorter handover.
    assert_eq!((1..handover.len()).filter(|length| cancel(&handover[..*length]).is_ok()).count(), 4);
    assert!(matches!(cancel(&[2]), Err(FormatError::Version { found: 2, .. })));
    assert_eq!(cancel(&[1, 0, 5, 1]).unwrap_err().to_string(), "damaged consumer handover of 4 bytes");
    assert_eq!(cancel(&[]), Ok(()));
}

#[test]
fn followers_know_the_activity_times_and_report_no_backlog() {
    let mut group = Group::new(json!({}));
    group.publish(10, 1);
    group.leader.advance(SECOND);
    group.leader.pull("a", "1");
    group.leader.settle();
    group.leader.advance(SECOND);
    group.leader.ack(b"$JS.ACK.S.c.1.1.1.0.0", b"+ACK", None);
    let leader = group.info();
    assert!(
        leader.delivered.last_active.is_some() && leader.delivered.last_active < leader.ack_floor.last_active
    );
    group.leader.advance(SECOND);
    let follower = group.follower().with(&mut group.leader.world, |consumer, ctx| consumer.info(ctx));
    assert_eq!((leader.num_pending, follower.num_pending), (9, 0));
    group.elect();
    for other in [follower, group.info()] {
        assert_eq!((&other.delivered, &other.ack_floor), (&leader.delivered, &leader.ack_floor));
    }
}

#[test]
fn the_ack_floor_stays_before_an_exhausted_message_on_every_replica() {
    let mut group = Group::new(json!({"max_deliver": 1}));
    group.publish(3, 1);
    group.leader.pull("a", "2");
    group.leader.settle();
    group.leader.ack(b"$JS.ACK.S.c.1.1.1.0.0", b"+ACK", None);
    group.leader.ack(b"$JS.ACK.S.c.1.2.2.0.0", b"-NAK", None);
    let leader = group.info();
    assert_eq!((leader.ack_floor.stream_seq, leader.num_ack_pending), (1, 0));
    let follower = group.follower().with(&mut group.leader.world, |consumer, ctx| consumer.info(ctx));
    group.elect();
    assert_eq!([follower.ack_floor.stream_seq, group.info().ack_floor.stream_seq], [1, 1]);
}

#[test]
fn a_position_beyond_an_uncommitted_delivery_is_undone_with_it() {
    let mut group = Group::new(json!({"filter_subject": "s", "num_replicas": 3}));
    group.publish(1, 1);
    let leader = &mut group.leader;
    std::sync::Arc::make_mut(&mut leader.replica.facts.config).num_replicas = 3;
    leader.log.push(leader.append_entry("other", b"x"));
    leader.apply_all();
    leader.pull("inbox", "5");
    leader.turn();
    let position = |leader: &mut Harness| {
        let info = leader.with(|consumer, ctx| consumer.info(ctx));
        (info.delivered.stream_seq, info.num_pending)
    };
    assert_eq!(position(leader), (2, 0));
    leader.log.truncate(2);
    leader.with(|consumer, ctx| consumer.step_down(ctx));
    leader.with(|consumer, ctx| consumer.lead(ctx));
    assert_eq!(position(leader), (0, 1));
}

/// The leader sees the first ack before the removal of the second message, and the log has them in the other order.
#[test]
fn a_follower_learns_of_an_ack_all_for_a_message_that_has_expired() {
    let mut group = Group::new(json!({"ack_policy": "all"}));
    group.publish(3, 1);
    group.leader.pull("inbox", "3");
    group.leader.settle();
    let deliveries = group.leader.deliveries();
    group.leader.log.push(Entry::Remove { sequence: 2, reason: RemoveReason::Limits });
    let mut floors_after_ack = |delivery: usize| {
        group.leader.ack(&deliveries[delivery].reply, b"+ACK", Some("confirm"));
        group.leader.settle();
        (group.leader.replica.consumer.ack_floor().stream, group.follower().consumer.ack_floor().stream)
    };
    assert_eq!(floors_after_ack(0), (2, 1), "only the leader's floor has passed the expired message");
    assert_eq!(floors_after_ack(1), (2, 2));
}
