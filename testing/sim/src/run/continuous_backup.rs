//! Continuous backup under faults: named backups, the restore of a deleted stream from one, and the loss of a disk.

use std::sync::Arc;
use std::time::Duration;

use api::jetstream::backup::{Created, Restored, State};
use api::jetstream::stream::Storage;
use parking_lot::Mutex;
use serde_json::{Value, json};
use store::Timestamp;

use super::setting::Setting;
use super::state::Run;
use crate::cluster::{Backups, BucketConditions, LATE_EFFECT_MAX, ObjectStore};
use crate::history::{Promise, RestorePoints};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, ensure, violation};
use crate::time::{MILLISECOND, SECOND};
use crate::workload::{BUCKET, COPY};

/// The time that a backup or restore has in a healthy cluster.
const JOB_TIME: u64 = 30 * SECOND;

impl Run {
    pub(super) fn enable_backups(&mut self, plant: Option<Plant>) {
        let random = &mut self.random;
        let backups = Backups {
            store: Arc::new(Mutex::new(ObjectStore::new(Random::new(random.next_u64()), plant))),
            states: Some(Arc::default()),
            interval: Duration::from_millis(random.choose([400, 1000, 2000])),
            retention: Duration::from_nanos(random.choose([3, 3, 6]) * LATE_EFFECT_MAX),
            segment_bytes: random.choose([64, 1 << 10, 1 << 16]),
            is_encrypted: random.one_in(4),
        };
        self.restore_points = Some(RestorePoints::new(backups.clone()));
        self.cluster.backups = Some(backups);
    }

    pub(super) fn check_restore_points(&mut self, is_audit: bool) -> Checked {
        let may_lose_any = self.has(Setting::LazySyncs) || self.is_catalogue_damaged;
        let (clock, streams) = (self.cluster.clock(), &self.clients.streams);
        let Some(points) = &mut self.restore_points else { return Ok(()) };
        let harmed = streams.values().filter(|stream| stream.is_damaged || stream.may_lose_data);
        points.harmed.extend(harmed.map(|stream| stream.name.clone()));
        points.check(clock, is_audit)?;
        let is_watched = |name: &str| !may_lose_any && streams.contains_key(name);
        if is_audit { points.check_default_restores(clock, is_watched) } else { Ok(()) }
    }

    /// Runs after an audit, so that the backup holds everything that the clients know.
    pub(super) fn use_backups(&mut self) -> Checked {
        if self.clients.streams.values().any(|stream| stream.is_damaged) || self.is_catalogue_damaged {
            return Ok(());
        }
        let is_saved = |name: &String| self.clients.streams[name].config.storage == Storage::File;
        let can_return = |name: &String| is_saved(name) && self.evacuated.is_empty();
        let name = self.random.pick(self.writable_streams().into_iter().filter(can_return));
        let name = name.filter(|_| self.random.one_in(2));
        if let Some(name) = &name {
            // A backup does not hold the ids of removed messages.
            self.advance(self.clients.streams[name].config.duplicate_window.0.cast_unsigned())?;
        }
        let backup = self.create_backup()?;
        match name {
            Some(name) => self.restore_from_bucket(&name, &backup),
            None if self.size() > 1 => self.lose_a_sole_copy(),
            None => Ok(()),
        }
    }

    /// The recovery deletes a stream that has lost its only copy, so this checks its default restore first: once it has
    /// restarted, and again when the retention has passed.
    fn lose_a_sole_copy(&mut self) -> Checked {
        let survey = self.await_convergence()?;
        let copies = survey.iter().filter_map(|(name, replicas)| match &replicas.images[..] {
            [only] if only.messages > 1 && only.config.storage == Storage::File => Some((name, only.server)),
            _ => None,
        });
        let Some((name, victim)) = self.random.pick(copies) else { return Ok(()) };
        self.wipe(victim)?;
        self.start_all()?;
        self.advance(SECOND)?;
        let retention = self.cluster.backups.as_ref().map_or(0, |own| own.retention.as_nanos() as u64);
        for pause in [3 * SECOND, retention + 3 * SECOND] {
            if name != COPY && self.random.one_in(2) {
                self.clients.probe(name);
            }
            let steps = self.random.choose([0, 0, 30]);
            self.work(steps)?;
            self.advance(pause)?;
            self.check_restore_points(true)?;
        }
        self.recover_and_audit()
    }

    fn create_backup(&mut self) -> Checked<String> {
        self.note("named backups", 0);
        let name = format!("at-{}", self.cluster.clock().now);
        let body = json!({"name": name, "keep_for": self.random.choose([0, 30, 3600]) * SECOND});
        let created: Created = self.await_job("CREATE", &body)?;
        let time = |time: Option<api::Time>| Timestamp(time.unwrap_or_default().unix_nanos() as i64);
        let cluster = created.cluster_id.parse().map_err(|error| violation!(Backup, "{error}"))?;
        let promise = Promise { cluster, time: time(created.time), until: time(created.kept_until) };
        if let Some(points) = &mut self.restore_points {
            points.promises.push(promise);
        }
        Ok(name)
    }

    /// The stream's history continues, so the next audit checks the restored copy.
    fn restore_from_bucket(&mut self, name: &str, backup: &str) -> Checked {
        self.note("restores from the bucket", 0);
        self.call_api(&format!("STREAM.DELETE.{name}"), Value::Null)?;
        self.await_convergence()?;
        self.cluster.set_bucket_conditions(BucketConditions { failures: 10, ..BucketConditions::CALM });
        let body = json!({"id": backup, "backup": backup, "streams": [{"account": ACCOUNT, "name": name}]});
        let restored: Restored = self.await_job("RESTORE", &body)?;
        ensure!(restored.streams_done == 1, Backup, "{restored:?}");
        if let Some(copy) = self.clients.streams.get_mut(COPY) {
            copy.is_orphaned |= name == BUCKET;
        }
        self.recover_and_audit()
    }

    /// Repeats a request until its job has completed.
    fn await_job<T: serde::de::DeserializeOwned>(&mut self, verb: &str, body: &Value) -> Checked<T> {
        let (deadline, mut last) = (self.cluster.clock().now + JOB_TIME, Value::Null);
        while self.cluster.clock().now < deadline {
            let operation = self.clients.administer(SYSTEM_ACCOUNT, &format!("BACKUP.{verb}"), body);
            for _ in 0..40 {
                self.advance(50 * MILLISECOND)?;
                if let Some(answer) = self.clients.answers.remove(&operation) {
                    last = answer;
                    break;
                }
            }
            ensure!(last["state"] != json!(State::Failed), Backup, "BACKUP.{verb} {body}: {last}");
            if last["state"] == json!(State::Completed) {
                return serde_json::from_value(last).map_err(|error| violation!(Backup, "{error}"));
            }
        }
        Err(violation!(Backup, "BACKUP.{verb} {body} does not complete: {last}"))
    }
}
