//! The operations that copy the stream `S`: catch-up, moves, backups and restores.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::setup::Setup;
use crate::cluster::{Backups, ObjectStore, Outage, server_name};
use crate::message::{ACCOUNT, Message, SYSTEM_ACCOUNT};
use crate::random::Random;
use crate::testbed::Testbed;
use crate::time::{DAY, SECOND};

/// The follower that falls behind.
pub(super) const FOLLOWER: usize = 2;

impl Setup {
    pub(super) fn start_follower(&mut self) {
        self.bed.start(FOLLOWER);
        self.bed.run_for(10 * SECOND);
    }

    /// Waits until no replica has runs to write or merge. Each checkpoint does a part of that work.
    pub(super) fn await_runs(&mut self) {
        let (sender, results) = std::sync::mpsc::channel();
        let is_done = self.bed.run_until(600 * SECOND, |bed| {
            for engine in bed.cluster.servers.iter().filter_map(|server| server.engine()) {
                let sender = sender.clone();
                engine.inspect(move |shard| {
                    let _ = sender.send(shard.streams().iter().any(|(_, own)| own.store().is_indexing()));
                });
            }
            bed.run_for(5 * SECOND);
            !Vec::from_iter(results.try_iter()).contains(&true)
        });
        assert!(is_done, "the runs are not finished");
    }

    /// Lets a follower miss a few messages.
    pub(super) fn cut_off_follower(&mut self) {
        self.bed.move_leader("S", 0);
        for server in 0..FOLLOWER {
            self.bed.world().break_link(server, FOLLOWER, Outage::Closed);
        }
        self.bed.run_for(10 * SECOND);
        (0..3).for_each(|_| self.publish("S.new", &[]));
    }

    pub(super) fn catch_up(&mut self) {
        let last = self.ask("STREAM.INFO.S", Value::Null)["state"]["last_seq"].as_u64();
        self.bed.world().repair_links();
        let (sender, results) = std::sync::mpsc::channel();
        let has_caught_up = self.bed.run_until(20 * SECOND, |bed| {
            let sender = sender.clone();
            bed.engine(FOLLOWER).inspect(move |shard| {
                for (_, stream) in shard.streams().into_iter().filter(|(_, own)| own.config().name == "S") {
                    let _ =
                        sender.send((!stream.view().is_installing()).then(|| stream.state().last_sequence));
                }
            });
            results.try_iter().any(|own| own == last)
        });
        assert!(has_caught_up, "the follower does not catch up");
    }

    /// Makes a request that takes one of two replicas off its server, and waits for the new one. `field` names that server.
    pub(super) fn replace_follower(&mut self, account: &str, path: &str, field: &str) {
        let old = self.ask("STREAM.INFO.S", Value::Null)["cluster"]["replicas"][0]["name"].take();
        assert!((0..3).any(|server| old == server_name(server)), "the stream has no follower");
        let answer = self.bed.api(0, account, path, json!({field: old}));
        assert!(answer.is_object() && answer["error"].is_null(), "{path}: {answer}");
        let is_replaced = self.bed.run_until(60 * SECOND, |bed| {
            let cluster = bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["cluster"].take();
            let follower = &cluster["replicas"][0];
            follower["current"] == true
                && cluster["replicas"][1].is_null()
                && ![&cluster["leader"], &follower["name"]].contains(&&old)
        });
        assert!(is_replaced, "{path} does not replace {old}");
    }

    /// Restarts the servers with continuous backup, with points only on request, and uploads everything.
    pub(super) fn enable_backups(&mut self) {
        let backups = Backups {
            store: Arc::new(Mutex::new(ObjectStore::new(Random::new(1), None))),
            states: None,
            interval: Duration::from_nanos(DAY),
            retention: Duration::from_nanos(7 * DAY),
            segment_bytes: 1 << 20,
            is_encrypted: false,
        };
        for server in 0..self.bed.cluster.servers.len() {
            self.bed.stop(server);
            self.bed.cluster.servers[server].backups = Some(backups.clone());
            self.bed.start(server);
            self.bed.run_for(3 * SECOND);
        }
        self.bed.move_leader("S", 0);
        // The new leader counts the backlog once.
        self.call("CONSUMER.INFO.S.busy");
        self.back_up();
    }

    pub(super) fn back_up(&mut self) {
        let name = format!("at-{}", self.bed.now());
        self.run_job("BACKUP.CREATE", &json!({"name": name}));
    }

    /// Repeats a request until its job has completed.
    pub(super) fn run_job(&mut self, path: &str, body: &Value) {
        let mut answer = Value::Null;
        let has_ended = self.bed.run_until(60 * SECOND, |bed| {
            answer = bed.api(0, SYSTEM_ACCOUNT, path, body);
            answer["state"] != "running"
        });
        assert!(has_ended && answer["state"] == "completed", "{path}: {answer}");
    }

    pub(super) fn take_snapshot(&mut self) {
        let (ticket, inbox) = self.bed.inbox();
        let head = self.ask("STREAM.SNAPSHOT.S", json!({"deliver_subject": inbox}));
        let has_ended =
            |bed: &mut Testbed| bed.answers(ticket).last().is_some_and(|own| own.message.body.is_empty());
        assert!(self.bed.run_until(10 * SECOND, has_ended), "the snapshot does not end");
        self.snapshot = (head, self.bed.answers(ticket).iter().map(|own| own.message.body.clone()).collect());
    }

    pub(super) fn restore_snapshot(&mut self) {
        let (mut head, chunks) = std::mem::take(&mut self.snapshot);
        head["config"]["num_replicas"] = 1.into();
        let mut answer =
            self.ask("STREAM.RESTORE.S", json!({"config": head["config"], "state": head["state"]}));
        let subject = answer["deliver_subject"].take();
        for body in chunks {
            let chunk = Message { body, ..Message::new(subject.as_str().unwrap_or_default(), "") };
            let ticket = self.bed.send(0, ACCOUNT, chunk);
            answer = self.bed.wait(ticket);
        }
        assert_eq!(answer["state"]["messages"], head["state"]["messages"], "{answer}");
    }
}
