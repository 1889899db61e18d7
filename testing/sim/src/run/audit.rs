//! The end of a round: the cluster must recover by itself, accept writes, and hold what it promised.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::channel;

use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::stream::StreamConfig;

use super::state::{Round, Run};
use super::tenants;
use crate::cluster::{Contents, Image, LEAF, Server};
use crate::history::{Existence, StreamHistory};
use crate::message::ACCOUNT;
use crate::rule::{Checked, ensure, violation};
use crate::time::{Clock, MILLISECOND, SECOND};
use crate::workload::{BUCKET, COPY, Clients};

/// The time that a healed cluster has to converge.
const RECOVERY_TIME: u64 = 40 * SECOND;
const POLL_INTERVAL: u64 = 250 * MILLISECOND;
/// Enough for a request in a healthy cluster.
const ANSWER_TIME: u64 = 20 * MILLISECOND;
/// The longest delay of a request in a healthy cluster: a new stream waits 1.5 s for servers that may be joining.
const DELAY_MAX: u64 = 1600 * MILLISECOND;
/// Four in use and four spare ones.
const SEGMENTS_MAX: usize = 8;
const RECLAIM_TIME: u64 = 3 * SECOND;
/// A leader waits this long before it tries a refused firing again.
const SCHEDULE_RETRY_TIME: u64 = SECOND;

/// A stream of the catalogue, and its replicas with the leader first.
pub(super) struct Replicas {
    config: Arc<StreamConfig>,
    pub(super) images: Vec<Image>,
}

impl Replicas {
    fn contents(&self) -> Option<&Contents> {
        self.images.first().filter(|image| image.is_leading && image.digest.is_some())?.contents.as_ref()
    }

    /// A stream may lack the replicas of `evacuated` servers, down to two.
    fn has_converged(&self, evacuated: &BTreeSet<usize>) -> bool {
        let left = evacuated.iter().filter(|server| self.images.iter().all(|own| own.server != **server));
        let wanted = self.config.num_replicas;
        let fewest = (wanted - left.count() as i64).max(wanted.min(2));
        let is_current = |image: &Image| {
            image.status.problem.is_none()
                && image.status.cluster.desired.is_none()
                && image.digest.is_some()
                && image.contents.is_some()
                && image.config.description == self.config.description
                && image
                    .status
                    .raft
                    .is_some_and(|raft| [raft.last, raft.applied] == [self.images[0].applied; 2])
        };
        self.contents().is_some()
            && (fewest..=wanted).contains(&(self.images.len() as i64))
            && self.images.iter().all(is_current)
    }
}

pub(super) type Survey = BTreeMap<String, Replicas>;

impl Run {
    pub(super) fn recover_and_audit(&mut self) -> Checked {
        self.heal()?;
        if let Some(server) = self.round.removed {
            self.advance(10 * SECOND)?;
            self.wipe(server)?;
        }
        self.await_convergence()?;
        // Delayed requests take effect or expire, once the syncs that began on a slow disk have ended.
        self.advance(self.cluster.busy_for() + DELAY_MAX)?;
        if self.size() == 1
            && let Some(engine) = self.cluster.servers[0].engine()
            && let dropped = engine.counters().dropped_requests.load(Relaxed)
            && let Some(request) = self.clients.unanswered(self.last_excused, dropped)
        {
            return Err(violation!(Stuck, "no answer to {request}"));
        }
        self.close_neighbour()?;
        tenants::close(self)?;
        self.await_small_wals()?;
        self.check_losses()?;
        self.check_progress()?;
        let mut before = self.await_convergence()?;
        if has_overdue_schedule(&self.clients, &before, self.cluster.clock()) {
            // A fault may have refused the firing just before it ended.
            self.advance(SCHEDULE_RETRY_TIME)?;
            before = self.await_convergence()?;
        }
        let mut infos = Vec::new();
        for (name, replicas) in &before {
            for consumer in replicas.contents().iter().flat_map(|contents| contents.consumers.keys()) {
                infos.push((
                    name,
                    self.clients.administer(ACCOUNT, &format!("CONSUMER.INFO.{name}.{consumer}"), ""),
                ));
            }
        }
        self.advance(ANSWER_TIME)?;
        let survey = self.await_convergence()?;
        self.audit_streams(&survey)?;
        self.audit_placement(&survey)?;
        let mut answered = BTreeMap::<_, (&Contents, Vec<ConsumerInfo>)>::new();
        for (name, operation) in infos {
            let contents = survey
                .get(name)
                .and_then(Replicas::contents)
                .filter(|own| Some(*own) == before[name].contents());
            let answer =
                self.clients.answers.remove(&operation).filter(|answer| answer.get("error").is_none());
            if let (Some(contents), Some(answer)) = (contents, answer) {
                let info = serde_json::from_value(answer)
                    .map_err(|error| violation!(Content, "consumer info: {error}"))?;
                answered.entry(name).or_insert((contents, Vec::new())).1.push(info);
            }
        }
        for (name, (contents, infos)) in answered {
            infos
                .iter()
                .try_for_each(|info| self.clients.streams[name].check_pending(info, &infos, contents))?;
        }
        self.audit_servers()?;
        self.check_restore_points(true)?;
        self.clients.end_round();
        self.round = Round { is_quiet: true, allows_loss: true, ..Round::default() };
        self.note("audits", 0);
        Ok(())
    }

    /// Waits until all servers agree on the catalogue and every stream has all its replicas up to date.
    pub(super) fn await_convergence(&mut self) -> Checked<Survey> {
        // A sync that began on a slow disk takes its full time.
        let deadline = self.cluster.clock().now + self.cluster.busy_for() + RECOVERY_TIME;
        loop {
            self.start_all()?;
            self.repeat_interrupted_rescue();
            self.lift_resource_limits();
            self.set_rebalancing(true);
            let problem = match self.meta_problem() {
                Some(problem) => problem,
                None => {
                    let survey = self.survey()?;
                    let Some(problem) = self.meta_problem().or_else(|| self.stream_problem(&survey)) else {
                        return Ok(survey);
                    };
                    problem
                }
            };
            ensure!(self.cluster.clock().now < deadline, Stuck, "{problem}");
            self.advance(POLL_INTERVAL)?;
        }
    }

    pub(super) fn meta_problem(&self) -> Option<String> {
        // A stream whose only copy was wiped may wait for it, until the administrator gives the stream up.
        self.cluster.meta_problem_besides(|problem| {
            let mut harmed = self.clients.streams.values().filter(|stream| stream.is_damaged);
            harmed.any(|stream| problem.contains(&format!("STREAM.RESCUE.{} ", stream.name)))
        })
    }

    fn stream_problem(&mut self, survey: &Survey) -> Option<String> {
        for (name, replicas) in survey {
            let is_damaged =
                self.clients.streams.get(name).map_or(self.is_catalogue_damaged, |stream| stream.is_damaged);
            if is_damaged && self.size() > 1 {
                // Its only copy may be harmed, so the administrator gives it up.
                self.clients.delete_stream(name);
                return Some(format!("{name} cannot be deleted"));
            }
            // The audit wants to read a damaged stream too, unless it may have lost data.
            let must_serve = self.clients.streams.get(name).is_some_and(|stream| !stream.may_lose_data);
            if !is_damaged && !replicas.has_converged(&self.evacuated)
                || must_serve && replicas.contents().is_none()
            {
                let images = Vec::from_iter(replicas.images.iter().map(Image::to_string));
                return Some(format!(
                    "{name} (R{} {:?}): {}",
                    replicas.config.num_replicas,
                    replicas.config.storage,
                    images.join("; ")
                ));
            }
        }
        let newest = |contents: &Contents| {
            contents.messages.values().next_back().map(|message| message.payload.clone())
        };
        let (origin, copy) = self.origin_and_copy(survey)?;
        (newest(origin) != newest(copy)).then(|| format!("{COPY} does not catch up"))
    }

    /// The contents of the bucket and of its copy, if they must agree.
    fn origin_and_copy<'a>(&mut self, survey: &'a Survey) -> Option<(&'a Contents, &'a Contents)> {
        let is_harmed = |stream: &StreamHistory| stream.may_lose_data || stream.is_damaged;
        let has_lost_origin =
            !survey.contains_key(BUCKET) || self.clients.streams.get(BUCKET).is_none_or(is_harmed);
        let copy = self.clients.streams.get_mut(COPY)?;
        copy.is_orphaned |= has_lost_origin || is_harmed(copy);
        survey.get(BUCKET)?.contents().zip(survey.get(COPY)?.contents()).filter(|_| !copy.is_orphaned)
    }

    pub(super) fn survey(&mut self) -> Checked<Survey> {
        let (sender, receiver) = channel();
        self.cluster.request_images(ACCOUNT, true, &sender);
        self.advance(self.cluster.shards_busy_for() + MILLISECOND)?;
        let account = self.cluster.servers[0].engine().and_then(|engine| engine.directory().account(ACCOUNT));
        let entries = account.iter().flat_map(|account| account.sorted());
        let mut survey: Survey = entries
            .map(|entry| (entry.name.to_string(), Replicas { config: entry.config(), images: Vec::new() }))
            .collect();
        for image in receiver.try_iter() {
            self.check_image(&image)?;
            if let Some(Replicas { images, .. }) = survey.get_mut(&image.config.name) {
                images.insert(if image.is_leading { 0 } else { images.len() }, image);
            }
        }
        Ok(survey)
    }

    /// Runs before the probes, which would take the sequences of messages lost at the end of a stream.
    fn check_losses(&mut self) -> Checked {
        for (name, replicas) in self.await_convergence()? {
            // A damaged stream reports its loss when it is next used.
            let stream = self.clients.streams.get(&name).filter(|stream| !stream.is_damaged);
            if let Some((stream, contents)) = stream.zip(replicas.contents()) {
                stream.check_losses(contents, self.clients.clock)?;
            }
        }
        Ok(())
    }

    pub(super) fn writable_streams(&self) -> Vec<String> {
        let account = self.cluster.servers[0].engine().and_then(|engine| engine.directory().account(ACCOUNT));
        let is_listed =
            |name: &String| account.as_ref().is_some_and(|account| account.stream(name.as_bytes()).is_some());
        let present = self.clients.streams.values().filter(|stream| stream.existence == Existence::Present);
        present.map(|stream| stream.name.clone()).filter(|name| name != COPY && is_listed(name)).collect()
    }

    /// Every stream accepts a message, unless it is full. A leader may be handing over just now.
    pub(super) fn check_progress(&mut self) -> Checked {
        let refusing = self.probe_until_accepted(self.writable_streams(), 8)?;
        ensure!(refusing.is_empty(), Stuck, "{refusing:?} accept no messages");
        Ok(())
    }

    /// Probes the streams, and waits twice as long after each attempt. Returns those that have accepted no probe.
    pub(super) fn probe_until_accepted(
        &mut self,
        mut waiting: Vec<String>,
        attempts: u32,
    ) -> Checked<Vec<String>> {
        for attempt in 0..attempts {
            let probes = Vec::from_iter(waiting.drain(..).map(|name| (self.clients.probe(&name), name)));
            self.advance(ANSWER_TIME << attempt)?;
            for (operation, name) in probes {
                let error = self
                    .clients
                    .answers
                    .get(&operation)
                    .map(|answer| answer["error"]["description"].as_str());
                // Without a record of its durables, an emptied interest stream may have lost some. A single server keeps none.
                let is_guarded = self.counts.contains_key("growth from one server") || self.size() == 1;
                let is_legal = |text: &str| {
                    text.starts_with("maximum ") || is_guarded && text.contains("has lost its consumers")
                };
                let works = error.is_some_and(|error| error.is_none_or(is_legal));
                if !works && !self.clients.streams[&name].is_damaged {
                    waiting.push(name);
                }
            }
            if waiting.is_empty() {
                break;
            }
        }
        Ok(waiting)
    }

    fn audit_streams(&mut self, survey: &Survey) -> Checked {
        let may_lose_changes = self.is_catalogue_damaged || self.round.has_lost_majority;
        let streams_max = usize::try_from(self.limits.streams_max).unwrap_or(usize::MAX);
        ensure!(survey.len() <= streams_max, OverLimit, "the account has {} streams", survey.len());
        for (name, replicas) in survey {
            ensure!(
                self.clients.streams.contains_key(name) || self.is_catalogue_damaged,
                Catalogue,
                "{name} is back"
            );
            let stream = self.clients.streams.entry(name.clone()).or_insert_with(|| {
                // The damage that brought it back affects it like every other stream.
                let mut returned = StreamHistory::new((*replicas.config).clone());
                returned.is_damaged = true;
                if let Some(deleted) = self.clients.deleted.remove(name) {
                    // Its deletion has ended every promise, but its messages must still be ones that were published.
                    (returned.published, returned.may_lose_data) = (deleted.published, true);
                }
                returned
            });
            if may_lose_changes {
                stream.update = Some((*replicas.config).clone());
                stream.kept_config = replicas.images.first().map(|image| (*image.config).clone());
            }
            for pair in replicas.images.windows(2) {
                let [left, right] = [&pair[0], &pair[1]]
                    .map(|image| (image.digest, image.contents.as_ref().map(|own| &own.messages)));
                ensure!(left == right, Diverged, "{name}: {} differs from {}", pair[0], pair[1]);
            }
        }
        for (name, stream) in &mut self.clients.streams {
            if may_lose_changes {
                stream.existence = Existence::Unknown;
            }
            stream.keeps_durables = !self.is_catalogue_damaged;
            let replicas = survey.get(name);
            stream.audit_config(replicas.map(|replicas| &*replicas.config))?;
            match replicas.map(Replicas::contents) {
                Some(Some(_)) if name == COPY => {}
                Some(Some(contents)) => {
                    stream.audit(contents, self.clients.clock, self.clients.last_operation)?
                }
                Some(None) => {
                    ensure!(stream.may_lose_data, SilentDamage, "{name} is unavailable without a report")
                }
                None => {}
            }
        }
        self.origin_and_copy(survey)
            .map_or(Ok(()), |(origin, copy)| self.clients.streams[BUCKET].audit_copy(origin, copy))
    }

    /// Each stream is in one cluster, the one that it names, and no leafnode votes in the meta group.
    fn audit_placement(&mut self, survey: &Survey) -> Checked {
        let world = self.cluster.world.lock();
        for (name, Replicas { config, images }) in survey {
            let sites = Vec::from_iter(images.iter().map(|image| world.site(image.server)));
            let wanted =
                config.placement.as_ref().map(|own| own.cluster.as_str()).or_else(|| sites.first().copied());
            ensure!(
                sites.iter().all(|site| Some(*site) == wanted),
                Catalogue,
                "{name} is in {sites:?}, not {wanted:?}"
            );
            *self.counts.entry("streams placed by cluster").or_default() +=
                u64::from(config.placement.is_some());
        }
        for server in self.cluster.servers.iter().filter(|server| world.site(server.index) == LEAF) {
            let is_voter = server.engine().is_some_and(|engine| engine.cluster().is_meta_voter);
            ensure!(!is_voter, Catalogue, "leafnode n{} is a meta voter", server.index);
        }
        Ok(())
    }

    /// Each start begins a segment, so a WAL may need some time to shrink after a series of restarts.
    fn await_small_wals(&mut self) -> Checked {
        let deadline = self.cluster.clock().now + RECLAIM_TIME;
        let oversized = |server: &Server| {
            let mut files = server.disk.files();
            files.retain(|file| file.extension().is_some_and(|extension| extension == "wal"));
            (files.len() > SEGMENTS_MAX).then_some((server.index, files.len()))
        };
        while let Some((server, segments)) = self.cluster.servers.iter().find_map(oversized) {
            ensure!(self.cluster.clock().now < deadline, LogGrows, "n{server} holds {segments} WAL segments");
            self.advance(POLL_INTERVAL)?;
        }
        Ok(())
    }

    fn audit_servers(&mut self) -> Checked {
        for engine in self.cluster.servers.iter().filter_map(Server::engine) {
            if engine.cluster().upgrade.cluster_version > self.version.0 {
                *self.counts.entry("audits after a finalization").or_default() += 1;
            }
            let counters = engine.counters();
            for (what, counter) in [
                ("snapshots installed", &counters.snapshots),
                ("repairs", &counters.repairs),
                ("shed batches", &counters.shed_batches),
                ("rebalancing moves", &counters.rebalance_moves),
            ] {
                *self.counts.entry(what).or_default() += counter.swap(0, Relaxed);
            }
        }
        for server in &mut self.cluster.servers {
            if server.engine().is_some_and(|engine| engine.health().counts().0 == 0) {
                server.keys.iter_mut().for_each(|keys| keys.settle());
            }
        }
        Ok(())
    }
}

fn has_overdue_schedule(clients: &Clients, survey: &Survey, clock: Clock) -> bool {
    survey.iter().any(|(name, replicas)| {
        clients.streams.get(name).zip(replicas.contents()).is_some_and(|(stream, contents)| {
            contents.messages.keys().any(|sequence| stream.is_overdue_schedule(*sequence, clock))
        })
    })
}
