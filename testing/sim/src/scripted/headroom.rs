//! A limit is reported before it refuses a publish, with the stream that uses most and a remedy that works.

use engine::Settings;
use jetstream::limits::{AccountLimits, TierLimits};
use serde_json::{Value, json};

use super::testbed::{KIB, MIB, Testbed};
use crate::message::{ACCOUNT, Message, NEIGHBOUR};
use crate::time::SECOND;

const LIMIT: u64 = 256 * KIB as u64;

struct Case {
    /// Sets the limit.
    set: fn(&mut Settings, u64),
    storage: &'static str,
    /// A message for a stream, by its number.
    message: fn(&str, u64) -> Message,
    kind: &'static str,
    /// Words of the problem's detail.
    words: [&'static str; 2],
    /// The limit's name in metrics.
    name: &'static str,
    /// The limit refuses the largest stream first.
    spares_small_streams: bool,
}

const FILE_STORE: Case = Case {
    set: |settings, bytes| settings.limits.storage_bytes_max = bytes,
    storage: "file",
    message: |stream, _| Message::new(format!("{stream}.a"), "x".repeat(400)),
    kind: "ServerLimit",
    words: ["server's file storage", "max_file_store"],
    name: "file_streams",
    spares_small_streams: false,
};

const SUBJECTS: Case = Case {
    set: |settings, bytes| settings.limits.memory_budget = bytes,
    message: |stream, number| Message::new(format!("{stream}.{number}.{}", "x".repeat(100)), ""),
    words: ["memory for subjects", "raise the memory limit"],
    name: "indexes",
    spares_small_streams: true,
    ..FILE_STORE
};

const IDS: Case = Case {
    set: |settings, bytes| settings.limits.id_bytes_max = bytes,
    message: |stream, number| {
        let mut message = Message::new(format!("{stream}.a"), "");
        message.add_header("Nats-Msg-Id", number);
        message
    },
    words: ["memory for message ids", "Shorten duplicate_window"],
    name: "message_ids",
    ..SUBJECTS
};

fn limit_account(settings: &mut Settings, bytes: u64) {
    let (memory_bytes_max, storage_bytes_max) = (bytes.cast_signed(), bytes.cast_signed());
    let limits = TierLimits { memory_bytes_max, storage_bytes_max, ..TierLimits::default() };
    let account = settings.accounts.iter_mut().find(|own| own.name == ACCOUNT).unwrap();
    account.limits = Some(AccountLimits::Flat(limits));
}

/// The streams' problems about limits, as `severity kind stream: detail`.
fn problems(bed: &mut Testbed, account: &str) -> Vec<String> {
    let answer = bed.api(0, account, "PROBLEMS", "");
    let fields = |own: &Value| {
        let [severity, kind, stream, detail] =
            ["severity", "kind", "stream", "detail"].map(|field| own[field].as_str().unwrap_or_default());
        (kind.ends_with("Limit") && !stream.is_empty())
            .then(|| format!("{severity} {kind} {stream}: {detail}"))
    };
    answer["problems"].as_array().unwrap().iter().filter_map(fields).collect()
}

impl Case {
    /// Publishes ten messages, and returns whether all were stored.
    fn publish(&self, bed: &mut Testbed, stream: &str, round: u64) -> bool {
        let tickets =
            Vec::from_iter((0..10).map(|at| bed.send(0, ACCOUNT, (self.message)(stream, round * 10 + at))));
        tickets.into_iter().filter(|ticket| bed.wait(*ticket)["seq"].as_u64() > Some(0)).count() == 10
    }

    fn set(&self, bed: &mut Testbed, bytes: u64) {
        for server in 0..3 {
            let mut settings = Settings::clone(&bed.engine(server).settings());
            (self.set)(&mut settings, bytes);
            bed.engine(server).reload(settings);
        }
        bed.run_for(2 * SECOND);
    }

    /// Fills the limit with the stream `LARGE`, and returns its configuration too.
    fn fill(&self) -> (Testbed, Value) {
        let mut bed = Testbed::new(3);
        let fields = json!({"storage": self.storage, "duplicate_window": 3600 * SECOND});
        let [_, config] = ["SMALL", "LARGE"].map(|name| bed.create_stream(name, 3, fields.clone()));
        bed.move_leader("SMALL", 1);
        bed.move_leader("LARGE", 2);
        self.set(&mut bed, LIMIT);
        assert!(self.publish(&mut bed, "SMALL", 0));
        let (mut rounds, mut first_warning) = (0, None);
        while self.publish(&mut bed, "LARGE", rounds) {
            rounds += 1;
            if first_warning.is_none() {
                first_warning =
                    Some((rounds, problems(&mut bed, ACCOUNT))).filter(|(_, all)| !all.is_empty());
            }
            assert!(rounds < 1000, "nothing is refused");
        }
        let (warned, found) = first_warning.expect("a warning");
        assert!((65..90).contains(&(warned * 100 / rounds)), "warned after {warned} of {rounds}");
        let [problem] = &found[..] else { panic!("{found:?}") };
        assert!(problem.starts_with(&format!("warning {} LARGE:", self.kind)), "{problem}");
        assert!(self.words.iter().all(|words| problem.contains(words)), "{problem}");
        (bed, config)
    }

    fn assert_solved(&self, bed: &mut Testbed, round: u64) {
        assert_eq!(problems(bed, ACCOUNT), [""; 0]);
        assert!(self.publish(bed, "LARGE", round));
    }

    fn run(&self) {
        let (mut bed, _) = self.fill();
        let found = problems(&mut bed, ACCOUNT);
        assert!(found[0].starts_with(&format!("critical {} LARGE:", self.kind)), "{found:?}");
        assert_eq!(problems(&mut bed, NEIGHBOUR), [""; 0]);
        let follower = bed.engine(0).directory().accounts().into_iter().find(|own| &*own.name == ACCOUNT);
        let shares = jetstream::headroom::largest(&follower.unwrap().limits.load());
        let share = shares.iter().find(|own| own.limit.name() == self.name).unwrap();
        assert!(&*share.stream == "LARGE" && share.percent >= 90, "{share:?}");
        assert_eq!(found.len(), 1, "a small stream reports nothing before it rejects: {found:?}");
        if self.spares_small_streams {
            assert!(self.publish(&mut bed, "SMALL", 1));
        } else {
            assert!(!self.publish(&mut bed, "SMALL", 1));
            let found = problems(&mut bed, ACCOUNT);
            let start = format!("critical {} SMALL:", self.kind);
            assert!(found.iter().any(|own| own.starts_with(&start)), "{found:?}");
        }
        self.set(&mut bed, 64 * MIB as u64);
        self.assert_solved(&mut bed, 2000);
        self.set(&mut bed, LIMIT);
        assert!(!problems(&mut bed, ACCOUNT).is_empty());
        if self.name != IDS.name {
            bed.api(0, ACCOUNT, "STREAM.PURGE.LARGE", "");
            bed.run_for(2 * SECOND);
            self.assert_solved(&mut bed, 2001);
        }
    }
}

#[test]
fn subjects() {
    SUBJECTS.run();
}

#[test]
fn message_ids() {
    IDS.run();
    let (mut bed, mut config) = IDS.fill();
    config["duplicate_window"] = SECOND.into();
    bed.api(0, ACCOUNT, "STREAM.UPDATE.LARGE", config);
    bed.run_for(3 * SECOND);
    IDS.assert_solved(&mut bed, 2000);
}

#[test]
fn memory_streams() {
    let words = ["memory for memory streams", "max_memory_store"];
    let case =
        Case { storage: "memory", message: FILE_STORE.message, words, name: "memory_streams", ..SUBJECTS };
    case.run();
    Case {
        set: |settings, bytes| settings.limits.memory_bytes_max = bytes,
        spares_small_streams: false,
        ..case
    }
    .run();
}

#[test]
fn file_streams() {
    FILE_STORE.run();
    Case { set: |settings, bytes| settings.limits.indexed_storage_bytes_max = bytes, ..FILE_STORE }.run();
}

#[test]
fn the_storage_of_an_account() {
    let set = |settings: &mut Settings, bytes| limit_account(settings, 3 * bytes);
    let words = ["account's file storage", "max_file"];
    let case = Case { set, kind: "AccountLimit", words, name: "account_storage", ..FILE_STORE };
    case.run();
    // Programs for earlier releases look for it on the account.
    let answer = case.fill().0.api(0, ACCOUNT, "PROBLEMS", "");
    let is_of_account =
        |own: &Value| own["kind"] == "AccountLimit" && own["stream"].as_str().is_none_or(str::is_empty);
    assert!(answer["problems"].as_array().unwrap().iter().any(is_of_account), "{answer}");
    Case {
        storage: "memory",
        words: ["account's memory storage", "max_mem"],
        name: "account_memory",
        ..case
    }
    .run();
}
