//! The measured operations. They run in this order, on the same stream.

use serde_json::{Value, json};

use super::Dimension::{
    self, Consumers, Messages, PendingAcks, Readers, Schedules, Streams, Subjects, Watchers,
};
use super::copies::FOLLOWER;
use super::row::{Row, row};
use super::setup::{NEVER, PAUSE, RARE, READERS, Setup};
use crate::message::{ACCOUNT, Message, SYSTEM_ACCOUNT};
use crate::time::{SECOND, api_time};

/// The dimensions of the work queue and of the key-value bucket.
const QUEUE: &[Dimension] = &[Messages, PendingAcks];
const BUCKET: &[Dimension] = &[Subjects];
/// Those of the queue with key rules, where subjects stand for keys.
const TENANTS: &[Dimension] = &[Messages, Subjects, PendingAcks];
/// Readers and watchers are consumers too.
const CONSUMERS: &[Dimension] = &[Consumers, Readers, Watchers];
const CONSUMERS_AND_SCHEDULES: &[Dimension] = &[Consumers, Readers, Watchers, Schedules];

const LOADS_STATE: &str = "it loads the state, and recounts runs with deletions";
const DESCRIBES_ALL: &str = "it describes every consumer";
const MOVES_ALL: &str = "it may move every consumer";
const CAPTURES_ALL: &str = "it compares every consumer and schedule with its base";

fn rare(policy: &str) -> Value {
    json!({"filter_subject": "S.rare.*", "deliver_policy": policy})
}

fn from_middle(s: &Setup, filter: &str) -> Value {
    json!({"filter_subject": filter, "deliver_policy": "by_start_time", "opt_start_time": s.middle.1})
}

fn replicate(s: &mut Setup) {
    s.update("placement", Value::Null);
    s.update("num_replicas", 3);
    for digit in 0..10 {
        s.consumer(&format!("lagging{digit}"), from_middle(s, &format!("S.rare.{digit}")));
    }
    // The new replicas build their runs in the background.
    s.bed.run_for(240 * SECOND);
}

fn start(s: &mut Setup) {
    s.bed.start(0);
    s.call("STREAM.INFO.S");
}

fn step_down(s: &mut Setup, path: &str) {
    s.call(path);
    s.expect("CONSUMER.INFO.S.lagging0", Value::Null, "/num_pending", RARE / 2);
    s.fetch("lagging1", 1);
}

fn expect_subject(s: &mut Setup, stream: &str, subject: &str, messages: usize) {
    let (path, pointer) = (format!("STREAM.INFO.{stream}"), format!("/state/subjects/{subject}"));
    s.expect(&path, json!({"subjects_filter": subject}), &pointer, messages);
}

/// Delivers so many messages for the only time, and waits until they are given up.
fn exhaust(s: &mut Setup, count: usize) {
    s.fetch("failing", count);
    s.bed.run_for(2 * SECOND);
    s.expect("CONSUMER.INFO.S.failing", Value::Null, "/num_ack_pending", 0);
}

/// Stores dead letters of the consumer `dying` in `D`.
fn write_dead_letters(s: &mut Setup) {
    s.bed.create_stream("D", 1, json!({"placement": {"tags": ["n0"]}}));
    s.consumer("dying", json!({"filter_subject": "S.device.*", "max_deliver": 1, "ack_wait": SECOND, "dead_letter_subject": "D.a"}));
    s.fetch("dying", s.size(Messages, 50, 10));
    s.bed.run_for(30 * SECOND);
}

fn handle_dead_letters(s: &mut Setup) {
    for action in ["list", "count", "replay", "republish", "discard"] {
        let request = Message::dead_letters(action, "D", json!({"end_seq": u32::MAX, "limit": 2}));
        let ticket = s.bed.send(0, ACCOUNT, request);
        assert_eq!(s.bed.wait(ticket)["count"], 2, "{action}");
    }
}

fn remap_consumer(s: &mut Setup, verb: &str) {
    s.expect_error(&format!("$JS.API.CONSUMER.PEER.{verb}.S.busy"), json!({"peer": "n0"}), 10075);
}

pub(super) const ROWS: &[Row] = &[
    row("a start after a kill", |s| {
        s.bed.kill(0);
        start(s);
    })
    .after(|s| s.publish("S.device.last", &[]))
    .with_checkpoint()
    .grows(&Dimension::ALL, "it loads the state, and reads the WAL"),
    row("INFO", |s| s.call("INFO")),
    row("PROBLEMS", |s| s.call("PROBLEMS")).after(Setup::scrape).grows(CONSUMERS, DESCRIBES_ALL),
    row("a scrape", Setup::scrape).grows(CONSUMERS, DESCRIBES_ALL),
    row("SERVER.DIGEST", |s| {
        assert!(
            s.bed.api(0, SYSTEM_ACCOUNT, &format!("SERVER.DIGEST.{ACCOUNT}.S"), "")["digest"].is_string()
        );
    })
    .grows(&Dimension::ALL, "it reads the whole stream, in steps"),
    row("STREAM.NAMES", |s| s.call("STREAM.NAMES")),
    row("STREAM.LIST", |s| s.call("STREAM.LIST")),
    row("STREAM.CREATE", |s| drop(s.bed.create_stream("other", 1, json!({})))),
    row("STREAM.UPDATE", |s| s.update("description", "changed")),
    row("STREAM.INFO", |s| s.call("STREAM.INFO.S")),
    row("STREAM.INFO with subjects", |s| {
        s.expect("STREAM.INFO.S", json!({"subjects_filter": "S.rare.*"}), "/total", 10)
    }),
    row("STREAM.MSG.GET by sequence", |s| s.expect("STREAM.MSG.GET.S", json!({"seq": 7}), "/message/seq", 7)),
    row("STREAM.MSG.GET by time", |s| drop(s.ask("STREAM.MSG.GET.S", json!({"start_time": s.middle.1})))),
    row("DIRECT.GET of the last", |s| s.receive("DIRECT.GET.S", json!({"last_by_subj": "S.rare.*"}), 1)),
    row("DIRECT.GET of the next", |s| {
        s.receive("DIRECT.GET.S", json!({"seq": 99, "next_by_subj": "S.rare.*"}), 1)
    }),
    row("DIRECT.GET of a batch", |s| {
        s.receive("DIRECT.GET.S", json!({"seq": s.middle.0, "next_by_subj": "S.rare.1", "batch": 3}), 3);
    }),
    row("DIRECT.GET of earlier values", |s| {
        s.receive("DIRECT.GET.S", json!({"multi_last": ["S.rare.*"], "up_to_seq": s.middle.0}), 10);
    }),
    row("CONSUMER.CREATE for all", |s| assert_eq!(s.consumer("all", rare("all")), 10 * RARE)),
    row("CONSUMER.CREATE for the last", |s| assert_eq!(s.consumer("last", rare("last")), 1)),
    row("CONSUMER.CREATE for a watch", |s| assert_eq!(s.consumer("watch", rare("last_per_subject")), 10)),
    row("CONSUMER.CREATE for a subject", |s| {
        assert_eq!(s.consumer("one", from_middle(s, "S.rare.1")), RARE / 2)
    }),
    row("CONSUMER.CREATE for a prefix", |s| {
        assert_eq!(s.consumer("ten", from_middle(s, "S.rare.*")), 5 * RARE)
    }),
    row("CONSUMER.CREATE without a filter", |s| drop(s.consumer("unfiltered", from_middle(s, "")))),
    row("CONSUMER.CREATE for most subjects", |s| drop(s.consumer("most", from_middle(s, "S.device.*"))))
        .grows(&[Messages, Subjects], "it counts the matching subjects, and their messages in one run"),
    row("CONSUMER.CREATE as an update", |s| {
        assert_eq!(s.consumer("one", from_middle(s, "S.rare.2")), RARE / 2)
    }),
    row("CONSUMER.DURABLE.CREATE", |s| {
        let config = json!({
            "durable_name": "pinned", "ack_policy": "explicit", "priority_groups": ["a"], "priority_policy": "pinned_client",
        });
        s.ask("CONSUMER.DURABLE.CREATE.S.pinned", json!({"stream_name": "S", "config": config}));
    }),
    row("CONSUMER.UNPIN", |s| drop(s.ask("CONSUMER.UNPIN.S.pinned", json!({"group": "a"})))),
    row("CONSUMER.INFO", |s| s.call("CONSUMER.INFO.S.busy")),
    row("CONSUMER.NAMES", |s| s.call("CONSUMER.NAMES.S")),
    row("CONSUMER.LIST", |s| s.call("CONSUMER.LIST.S")),
    row("CONSUMER.MSG.NEXT of rare messages", |s| s.fetch("one", RARE / 2)),
    row("CONSUMER.MSG.NEXT", |s| s.fetch("busy", 4)),
    row("an ack", |s| s.answer("+ACK")),
    row("a progress report", |s| s.answer("+WPI")),
    row("a termination", |s| s.answer("+TERM")),
    row("a nak", |s| s.answer("-NAK")),
    row("a redelivery", |s| s.fetch("busy", 1)),
    row("the end of an ack wait", |s| {
        s.bed.run_for(2 * SECOND);
        s.fetch("busy", 1);
        s.expect("CONSUMER.INFO.S.busy", Value::Null, "/num_redelivered", 2);
    })
    .after(|s| s.set_ack_wait(s.age_after_pause()))
    .before(|s| s.set_ack_wait(NEVER)),
    row("a message that reaches max_deliver", |s| exhaust(s, 1))
        .after(|s| {
            s.consumer("failing", json!({"max_deliver": 1, "ack_wait": SECOND, "max_ack_pending": -1}));
            exhaust(s, s.size(PendingAcks, 300, 1));
        })
        .before(|s| s.call("CONSUMER.DELETE.S.failing")),
    row("CONSUMER.PAUSE", |s| {
        drop(s.ask("CONSUMER.PAUSE.S.most", json!({"pause_until": "2040-01-01T00:00:00Z"})))
    }),
    row("CONSUMER.RESET", |s| {
        s.expect("CONSUMER.RESET.S.all", json!({"seq": s.middle.0}), "/num_pending", 5 * RARE)
    }),
    row("CONSUMER.DELETE", |s| s.call("CONSUMER.DELETE.S.most")),
    row("a publish", |s| {
        s.publish("S.new", &[("Nats-Msg-Id", "1"), ("Nats-Expected-Last-Subject-Sequence", "0")])
    }),
    row("a rollup", |s| s.publish("S.rare.9", &[("Nats-Rollup", "sub")])),
    row("an expiry by max_age", |s| {
        s.bed.run_for(2 * SECOND);
        s.expect("STREAM.INFO.S", Value::Null, "/state/first_seq", 2);
    })
    .after(|s| s.update("max_age", s.age_after_pause()))
    .before(|s| s.update("max_age", 0)),
    row("a schedule that fires", |s| {
        s.bed.run_for(2 * SECOND);
        expect_subject(s, "S", "S.fired", 1);
    })
    .after(|s| s.schedule("S.schedule.soon", PAUSE + SECOND)),
    row("an expiry by TTL and its checkpoint", |s| {
        s.publish("S.brief", &[("Nats-TTL", "1s")]);
        s.bed.run_for(2 * SECOND);
        s.checkpoint();
    })
    .with_checkpoint(),
    row("a checkpoint after a new subject, consumer and schedule", |s| {
        let name = format!("at{}", s.bed.now());
        s.consumer(&name, json!({"filter_subject": "S.none"}));
        s.schedule(&format!("S.schedule.{name}"), NEVER);
        s.checkpoint();
    })
    .with_checkpoint(),
    row("a checkpoint after an ack", |s| {
        s.fetch("busy", 1);
        s.answer("+ACK");
        s.checkpoint();
    })
    .with_checkpoint()
    .writes(&[PendingAcks], "it saves the pending acks of each changed consumer"),
    row("STREAM.MSG.DELETE", |s| {
        s.ask("STREAM.MSG.DELETE.S", json!({"seq": s.middle.0, "no_erase": true}));
    }),
    row("the requests for dead letters", handle_dead_letters).after(write_dead_letters).before(|s| {
        s.call("CONSUMER.DELETE.S.dying");
        s.call("STREAM.DELETE.D");
    }),
    row("STREAM.INFO with deletions", |s| drop(s.ask("STREAM.INFO.S", json!({"deleted_details": true})))),
    row("STREAM.PURGE of a subject", |s| {
        s.expect("STREAM.PURGE.S", json!({"filter": "S.rare.8"}), "/purged", RARE)
    })
    .grows(CONSUMERS, MOVES_ALL),
    row("STREAM.PURGE that keeps some", |s| {
        s.expect("STREAM.PURGE.S", json!({"filter": "S.rare.7", "keep": 2}), "/purged", RARE - 2);
    })
    .grows(CONSUMERS, MOVES_ALL),
    row("STREAM.PURGE of the oldest", |s| s.expect("STREAM.PURGE.S", json!({"seq": 5}), "/purged", 3))
        .grows(CONSUMERS, MOVES_ALL),
    row("CONSUMER.INFO after purges", |s| s.call("CONSUMER.INFO.S.busy")),
    row("a publish at max_msgs", |s| s.publish("S.new", &[])).after(|s| s.limit_to("max_msgs", "messages")),
    row("a publish at max_bytes", |s| s.publish("S.new", &[]))
        .after(|s| {
            s.update("max_msgs", -1);
            s.limit_to("max_bytes", "bytes");
        })
        .before(|s| s.update("max_bytes", -1)),
    row("a publish to a work queue", |s| s.publish("Q.job", &[])).after(Setup::fill_queue).only(QUEUE),
    row("a fetch from a work queue", |s| s.receive("CONSUMER.MSG.NEXT.Q.worker", json!({"batch": 2}), 2))
        .only(QUEUE),
    row("an ack in a work queue", |s| s.answer("+ACK")).only(QUEUE).before(|s| s.call("STREAM.DELETE.Q")),
    row("CONSUMER.JOBS.KEYS", |s| s.expect_page("KEYS.J.worker", json!({"limit": 5}), 5))
        .after(Setup::fill_tenants)
        .only(TENANTS),
    row("CONSUMER.JOBS.KEYS of one key", |s| s.expect_page("KEYS.J.worker.large", Value::Null, 1))
        .only(TENANTS),
    row("CONSUMER.JOBS.LIST", |s| s.expect_page("LIST.J.worker", json!({"limit": 10, "start": "1500"}), 10))
        .only(TENANTS),
    row("CONSUMER.JOBS.LIST of a large key", |s| {
        s.expect_page("LIST.J.worker.large", json!({"limit": 10, "state": "waiting"}), 10)
    })
    .only(TENANTS),
    row("CONSUMER.JOBS.LIST of the newest key", |s| s.expect_page("LIST.J.worker.small", Value::Null, 20))
        .only(TENANTS),
    row("CONSUMER.JOBS.INFO by sequence", |s| s.expect_page("INFO.J.worker", json!({"seq": 1501}), 1))
        .only(TENANTS),
    row("CONSUMER.JOBS.INFO by subject", |s| {
        s.expect_page("INFO.J.worker", json!({"subject": "J.large.1000"}), 1)
    })
    .only(TENANTS),
    row("CONSUMER.JOBS.CANCEL of a job", |s| {
        s.expect("CONSUMER.JOBS.CANCEL.J.worker", json!({"seq": 1501}), "/cancelled", 1)
    })
    .only(TENANTS),
    row("CONSUMER.JOBS.CANCEL of a key", |s| {
        s.expect("CONSUMER.JOBS.CANCEL.J.worker.small", json!({"end_seq": u32::MAX}), "/cancelled", 20)
    })
    .only(TENANTS),
    row("a publish under key rules", |s| s.publish("J.large.new", &[])).only(TENANTS),
    row("a fetch under key rules", |s| s.receive("CONSUMER.MSG.NEXT.J.worker", json!({"batch": 2}), 2))
        .only(TENANTS)
        .before(|s| s.call("STREAM.DELETE.J")),
    row("a put that replaces an old value", |s| s.publish("K.1", &[])).after(Setup::fill_bucket).only(BUCKET),
    row("a start that replays puts", |s| {
        s.bed.kill(0);
        s.bed.start(0);
        expect_subject(s, "K", "K.5", 1);
    })
    .after(|s| {
        (0..200).for_each(|step| s.publish(&format!("K.{}", 5 + step * 397 % s.size(Subjects, 790, 0)), &[]))
    })
    .only(BUCKET)
    .on_files()
    .grows(BUCKET, "it loads the state"),
    row("a put of a quiet subject", |s| {
        s.publish("K.quiet", &[]);
        expect_subject(s, "K", "K.quiet", 2);
    })
    .after(|s| {
        s.ask("STREAM.UPDATE.K", s.bucket(2));
        s.publish("K.quiet", &[]);
    })
    .only(BUCKET),
    row("a put that discard_new_per_subject refuses", |s| s.expect_error("K.quiet", Value::Null, 10077))
        .after(|s| {
            let mut config = s.bucket(2);
            config["discard_new_per_subject"] = true.into();
            s.ask("STREAM.UPDATE.K", config);
        })
        .before(|s| drop(s.ask("STREAM.UPDATE.K", s.bucket(1))))
        .only(BUCKET),
    row("a subject delete marker", |s| {
        s.publish("K.3", &[("Nats-TTL", "1s")]);
        s.bed.run_for(3 * SECOND / 2);
        assert!(s.ask("STREAM.MSG.GET.K", json!({"last_by_subj": "K.3"}))["message"]["data"].is_null());
    })
    .only(BUCKET),
    row("STREAM.IMPORT", |s| s.import(s.size(Messages, 300, 0) + 1..s.size(Messages, 300, 0) + 2))
        .after(|s| {
            let metadata = json!({api::jetstream::staging::STAGED: api_time(s.bed.now())});
            s.bed.create_stream("I", 1, json!({"metadata": metadata}));
            s.import(1..s.size(Messages, 300, 0) + 1);
        })
        .before(|s| s.call("STREAM.DELETE.I"))
        .only(&[Messages]),
    row("a clean restart", |s| {
        s.bed.stop(0);
        start(s);
    })
    .with_checkpoint()
    .grows(&Dimension::ALL, LOADS_STATE)
    .writes(CONSUMERS, "the shutdown saves the catalogue, which lists every durable"),
    row("a start", start).after(|s| s.bed.stop(0)).on_files().grows(&Dimension::ALL, LOADS_STATE),
    row("STREAM.LEADER.STEPDOWN", |s| step_down(s, "STREAM.LEADER.STEPDOWN.S"))
        .after(replicate)
        .grows(CONSUMERS, "it starts every consumer"),
    row("CONSUMER.LEADER.STEPDOWN", |s| step_down(s, "CONSUMER.LEADER.STEPDOWN.S.one"))
        .grows(CONSUMERS, "it starts every consumer"),
    row("a scrape of a new leader, for each reader", |s| {
        s.scrape();
        s.operations = s.size(Readers, READERS, 1);
    })
    .grows(&[Messages, Subjects, Consumers, Watchers], "it counts every backlog"),
    row("the memory of a new follower", |s| s.bed.kill(FOLLOWER)).before(|s| {
        s.start_follower();
        s.await_runs();
    }),
    row("a follower catches up from the log", Setup::catch_up).after(Setup::cut_off_follower).long(),
    row("a follower catches up from a snapshot", Setup::catch_up)
        .after(|s| {
            s.cut_off_follower();
            s.checkpoint();
        })
        .long()
        .on_files()
        .grows(&[Consumers, Readers, Watchers, PendingAcks], "it receives every consumer")
        .writes(&[Schedules], "it receives and saves every schedule"),
    row("the memory of a follower", |s| s.bed.kill(FOLLOWER)).before(Setup::start_follower),
    row("BACKUP.CREATE after a publish", |s| {
        s.publish("S.new", &[]);
        s.back_up();
    })
    .after(Setup::enable_backups)
    .on_files()
    .grows(CONSUMERS_AND_SCHEDULES, CAPTURES_ALL),
    row("BACKUP.CREATE after a put", |s| {
        s.publish("K.5", &[]);
        s.back_up();
    })
    .only(BUCKET)
    .on_files(),
    row("BACKUP.CREATE after an ack and a schedule", |s| {
        s.fetch("busy", 1);
        s.answer("+ACK");
        s.schedule("S.schedule.0", NEVER);
        s.back_up();
    })
    .on_files()
    .grows(CONSUMERS_AND_SCHEDULES, CAPTURES_ALL)
    .writes(&[PendingAcks], "it saves the pending acks of each changed consumer"),
    row("BACKUP.RESTORE", |s| {
        let streams = json!([{"account": ACCOUNT, "name": "S", "as": "COPY"}]);
        s.run_job("BACKUP.RESTORE", &json!({"id": "copy", "streams": streams}));
    })
    .before(|s| s.call("STREAM.DELETE.COPY"))
    .on_files()
    .copies(),
    row("BACKUP.INFO", |s| assert!(s.bed.api(0, SYSTEM_ACCOUNT, "BACKUP.INFO", "")["streams"].is_u64()))
        .on_files(),
    row("CONSUMER.PEER.REMOVE", |s| remap_consumer(s, "REMOVE")),
    row("CONSUMER.PEER.EVACUATE", |s| remap_consumer(s, "EVACUATE")),
    row("STREAM.PEER.REMOVE", |s| s.replace_follower(ACCOUNT, "STREAM.PEER.REMOVE.S", "peer"))
        .after(|s| s.update("num_replicas", 2))
        .copies(),
    row("STREAM.PEER.EVACUATE", |s| s.replace_follower(ACCOUNT, "STREAM.PEER.EVACUATE.S", "peer")).copies(),
    row("ACCOUNT.STREAM.MOVE", |s| {
        s.replace_follower(SYSTEM_ACCOUNT, &format!("ACCOUNT.STREAM.MOVE.{ACCOUNT}.S"), "server");
    })
    .copies(),
    row("SERVER.EVACUATE", |s| s.replace_follower(SYSTEM_ACCOUNT, "SERVER.EVACUATE", "peer")).copies(),
    row("STREAM.SNAPSHOT", Setup::take_snapshot).copies(),
    row("an ack with interest retention", |s| s.answer("+ACK")).after(|s| {
        s.call("CONSUMER.DELETE.S.pinned");
        s.consumer("schedules", json!({"filter_subject": "S.schedule.*"}));
        s.update("retention", "interest");
        s.fetch("busy", 1);
    }),
    row("CONSUMER.DELETE with interest retention", |s| s.call("CONSUMER.DELETE.S.brief"))
        .after(|s| drop(s.consumer("brief", json!({"deliver_policy": "new"})))),
    row("STREAM.PURGE of everything", |s| s.call("STREAM.PURGE.S"))
        .grows(CONSUMERS_AND_SCHEDULES, "it moves every consumer, and removes every schedule")
        .grows_in_memory(&[Messages], "it frees every message"),
    row("STREAM.DELETE", |s| s.call("STREAM.DELETE.S")),
    row("STREAM.RESTORE", Setup::restore_snapshot).copies(),
    row("ACCOUNT.PURGE", |s| {
        assert_eq!(s.bed.api(0, SYSTEM_ACCOUNT, &format!("ACCOUNT.PURGE.{ACCOUNT}"), "")["initiated"], true);
    })
    .writes(&[Streams], "it deletes every stream"),
];

#[cfg(test)]
mod tests {
    use engine::ApiOperation as Operation;

    use super::ROWS;

    /// The API operations without a row, and the reason.
    const UNMEASURED: [(&[Operation], &str); 3] = [
        (
            &[Operation::StreamCancelMove, Operation::AccountStreamCancelMove],
            "they only delete the new replicas",
        ),
        (
            &[Operation::StreamRescue, Operation::ServerRescue, Operation::ServerRemove],
            "they follow the loss of a server, and copy like STREAM.PEER.REMOVE",
        ),
        (
            &[Operation::MetaLeaderStepdown, Operation::MetaRescue, Operation::MetaUpgradeFinalize],
            "they concern only the meta group",
        ),
    ];

    #[test]
    fn every_api_operation_has_a_row_or_a_reason() {
        for operation in Operation::ALL {
            let has_row = ROWS.iter().any(|row| row.name.split(' ').next() == Some(operation.name()));
            let has_reason = UNMEASURED.iter().any(|(operations, _)| operations.contains(operation));
            assert!(has_row != has_reason, "{} needs either a row or a reason", operation.name());
        }
    }
}
