//! The measured operations. They run in this order, on the same stream.

use serde_json::{Value, json};

use super::Dimension::{self, Consumers, Messages, PendingAcks, Schedules, Subjects};
use super::setup::{RARE, Setup};
use crate::time::SECOND;

pub(super) struct Row {
    /// That of an API operation begins with its subject.
    pub(super) name: &'static str,
    /// It is not measured.
    pub(super) prepare: fn(&mut Setup),
    pub(super) run: fn(&mut Setup),
    /// The dimensions with which its work may grow, and the reason.
    pub(super) grows: (&'static [Dimension], &'static str),
}

const fn row(name: &'static str, run: fn(&mut Setup)) -> Row {
    Row { name, prepare: |_| {}, run, grows: (&[], "") }
}

impl Row {
    const fn after(self, prepare: fn(&mut Setup)) -> Self {
        Self { prepare, ..self }
    }

    const fn grows(self, dimensions: &'static [Dimension], reason: &'static str) -> Self {
        Self { grows: (dimensions, reason), ..self }
    }
}

const DESCRIBES_ALL: &str = "it describes every consumer";
const MOVES_ALL: &str = "it may move every consumer";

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

fn step_down(s: &mut Setup, path: &str) {
    s.call(path);
    s.expect("CONSUMER.INFO.S.lagging0", Value::Null, "/num_pending", RARE / 2);
    s.fetch("lagging1", 1);
}

pub(super) const ROWS: &[Row] = &[
    row("INFO", |s| s.call("INFO")),
    row("PROBLEMS", |s| s.call("PROBLEMS")).after(Setup::scrape).grows(&[Consumers], DESCRIBES_ALL),
    row("a scrape", Setup::scrape).grows(&[Consumers], DESCRIBES_ALL),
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
    row("an expiry and its checkpoint", |s| {
        s.publish("S.brief", &[("Nats-TTL", "1s")]);
        s.bed.run_for(40 * SECOND);
    }),
    row("STREAM.MSG.DELETE", |s| drop(s.ask("STREAM.MSG.DELETE.S", json!({"seq": s.middle.0})))),
    row("STREAM.INFO with deletions", |s| drop(s.ask("STREAM.INFO.S", json!({"deleted_details": true})))),
    row("STREAM.PURGE of a subject", |s| {
        s.expect("STREAM.PURGE.S", json!({"filter": "S.rare.8"}), "/purged", RARE)
    })
    .grows(&[Consumers], MOVES_ALL),
    row("STREAM.PURGE that keeps some", |s| {
        s.expect("STREAM.PURGE.S", json!({"filter": "S.rare.7", "keep": 2}), "/purged", RARE - 2);
    })
    .grows(&[Consumers], MOVES_ALL),
    row("STREAM.PURGE of the oldest", |s| s.expect("STREAM.PURGE.S", json!({"seq": 4}), "/purged", 3))
        .grows(&[Consumers], MOVES_ALL),
    row("CONSUMER.INFO after purges", |s| s.call("CONSUMER.INFO.S.busy")),
    row("a publish at max_msgs", |s| s.publish("S.new", &[])).after(|s| s.limit_to("max_msgs", "messages")),
    row("a publish at max_bytes", |s| s.publish("S.new", &[])).after(|s| {
        s.update("max_msgs", -1);
        s.limit_to("max_bytes", "bytes");
    }),
    row("a start", |s| {
        s.bed.stop(0);
        s.bed.start(0);
        s.call("STREAM.INFO.S");
    })
    .after(|s| s.update("max_bytes", -1))
    .grows(
        &[Messages, Subjects, Consumers, PendingAcks, Schedules],
        "it loads the state, and recounts runs with deletions",
    ),
    row("STREAM.LEADER.STEPDOWN", |s| step_down(s, "STREAM.LEADER.STEPDOWN.S"))
        .after(replicate)
        .grows(&[Consumers], "it starts every consumer"),
    row("CONSUMER.LEADER.STEPDOWN", |s| step_down(s, "CONSUMER.LEADER.STEPDOWN.S.one"))
        .grows(&[Consumers], "it starts every consumer"),
    row("a scrape of a new leader", Setup::scrape)
        .grows(&[Messages, Subjects, Consumers], "it counts every backlog"),
    row("an ack with interest retention", |s| s.answer("+ACK")).after(|s| {
        s.call("CONSUMER.DELETE.S.pinned");
        s.consumer("schedules", json!({"filter_subject": "S.schedule.*"}));
        s.update("retention", "interest");
        s.fetch("busy", 1);
    }),
    row("CONSUMER.DELETE with interest retention", |s| s.call("CONSUMER.DELETE.S.brief"))
        .after(|s| drop(s.consumer("brief", json!({"deliver_policy": "new"})))),
    row("STREAM.PURGE of everything", |s| s.call("STREAM.PURGE.S"))
        .grows(&[Consumers, Schedules], "consumers and schedules follow it"),
    row("STREAM.DELETE", |s| s.call("STREAM.DELETE.S")),
];

#[cfg(test)]
mod tests {
    use super::ROWS;

    /// The API operations without a row, and the reason.
    const UNMEASURED: [(&[&str], &str); 3] = [
        (
            &["STREAM.SNAPSHOT", "STREAM.RESTORE", "STREAM.IMPORT", "SERVER.DIGEST", "BACKUP"],
            "they copy or read the stream",
        ),
        (
            &[
                "STREAM.PEER",
                "CONSUMER.PEER",
                "STREAM.CANCEL_MOVE",
                "STREAM.RESCUE",
                "SERVER.REMOVE",
                "SERVER.EVACUATE",
                "ACCOUNT",
            ],
            "they move or delete whole replicas",
        ),
        (&["META"], "they concern only the meta group"),
    ];

    #[test]
    fn every_api_operation_has_a_row_or_a_reason() {
        let sources = [
            include_str!("../../../../crates/engine/src/machines/api/mod.rs"),
            include_str!("../../../../crates/engine/src/machines/api/cluster.rs"),
        ];
        let arms = sources.iter().flat_map(|source| source.lines()).filter(|line| line.contains("=>"));
        let patterns =
            arms.flat_map(|arm| arm.split("[\"").skip(1)).filter_map(|rest| rest.split(']').next());
        let operations =
            Vec::from_iter(patterns.map(|own| Vec::from_iter(own.split('"').step_by(2)).join(".")));
        assert!(operations.len() > 40, "the API's match arms were not found: {operations:?}");
        for operation in operations {
            let has_row = ROWS.iter().any(|row| row.name.split(' ').next() == Some(&operation));
            let has_reason =
                UNMEASURED.iter().flat_map(|own| own.0).any(|start| operation.starts_with(start));
            assert!(has_row || has_reason, "{operation} needs a row");
        }
    }
}
