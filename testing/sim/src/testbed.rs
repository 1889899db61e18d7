//! A cluster with production settings and one client, for tests that script every step.
//!
//! Links, disks and processors are unlimited until a test slows them down through [`Testbed::world`]. Time passes
//! only in the methods that say so. `SIM_LOG=debug` shows the servers' log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{TryRecvError, channel};

use engine::{Config, Engine, Settings};
use parking_lot::MutexGuard;
use serde_json::{Value, json};
use store::disk::fault::FaultDisk;

use crate::cluster::{Cluster, Contents, Image, World, server_name};
use crate::message::{ACCOUNT, INBOX, Message};
use crate::plant::Planted;
use crate::random::Random;
use crate::time::{MILLISECOND, SECOND};

pub(crate) const KIB: usize = 1 << 10;
pub(crate) const MIB: usize = 1 << 20;
const SEGMENT_BYTES: u64 = 4 << 20;
const CAPACITY: u64 = 4 << 30;
/// How long the client waits for an answer, and the testbed for a step of its own.
const TIMEOUT: u64 = 10 * SECOND;
const POLL_INTERVAL: u64 = 50 * MILLISECOND;

/// A message that the client has sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticket(usize);

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) message: Message,
    /// The time since the request was sent.
    pub(crate) latency: u64,
}

impl Answer {
    /// The body, or `null` if that is not JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.message.body).unwrap_or_default()
    }
}

pub(crate) struct Testbed {
    pub(crate) cluster: Cluster,
    /// By ticket, the time of sending and the answers.
    requests: Vec<(u64, Vec<Answer>)>,
}

impl Testbed {
    /// A formed cluster. Each server has one shard, and its name as a tag. Six and nine form a super-cluster.
    #[cfg(test)]
    pub(crate) fn new(servers: usize) -> Self {
        Self::with(servers, 1, |_, _| {})
    }

    /// A formed cluster, with a seed for all delays, and with changes to the configuration of every start.
    pub(crate) fn with(
        servers: usize,
        seed: u64,
        configure: impl Fn(&mut Config, &mut Settings) + 'static,
    ) -> Self {
        Self::form(Cluster::new(Random::new(seed), Planted::default()), servers, configure)
    }

    /// Three servers, of which the first has begun standalone with the R1 stream of this configuration. Such a stream has no
    /// record of its durables.
    #[cfg(test)]
    pub(crate) fn grown_around(name: &str, config: Value) -> Self {
        let mut bed = Self::new(1);
        bed.create_stream(name, 1, config);
        bed.stop(0);
        for server in 1..3 {
            bed.cluster.add_server(false);
            bed.cluster.servers[server].configure = bed.cluster.servers[0].configure.clone();
        }
        (0..3).for_each(|server| bed.start(server));
        bed.run_for(10 * SECOND);
        bed
    }

    /// A formed cluster that backs up continuously.
    pub(crate) fn with_backups(servers: usize, seed: u64, backups: &crate::cluster::Backups) -> Self {
        let mut cluster = Cluster::new(Random::new(seed), Planted::default());
        cluster.backups = Some(backups.clone());
        Self::form(cluster, servers, |_, _| {})
    }

    fn form(
        mut cluster: Cluster,
        servers: usize,
        configure: impl Fn(&mut Config, &mut Settings) + 'static,
    ) -> Self {
        let configure = Arc::new(move |config: &mut Config, settings: &mut Settings| {
            use_production_sizes(config, settings);
            configure(config, settings);
        });
        (0..servers).for_each(|_| cluster.add_server(false));
        for server in &mut cluster.servers {
            server.keys = None;
            server.configure = Some(configure.clone());
            server.set_capacity(CAPACITY);
            server.start().unwrap_or_else(|error| panic!("n{} does not start: {error}", server.index));
        }
        let mut bed = Self { cluster, requests: Vec::new() };
        let has_joined = |engine: &Engine| {
            let view = engine.cluster();
            let online = view.servers.values().filter(|server| server.is_online).count();
            servers == 1 || view.meta_leader.is_some() && view.size == servers && online == servers
        };
        let is_formed =
            |bed: &mut Self| bed.cluster.servers.iter().all(|own| own.engine().is_some_and(has_joined));
        assert!(bed.run_until(TIMEOUT, is_formed), "the cluster does not form");
        bed.run_for(SECOND);
        bed
    }

    /// Links, hardware and clocks. Drop the guard before the next call.
    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.cluster.world.lock()
    }

    pub(crate) fn now(&self) -> u64 {
        self.cluster.clock().now
    }

    pub(crate) fn engine(&self, server: usize) -> &Engine {
        self.cluster.servers[server].engine().unwrap_or_else(|| panic!("n{server} does not serve"))
    }

    pub(crate) fn kill(&mut self, server: usize) {
        self.cluster.servers[server].kill();
    }

    /// Runs until the server has shut down.
    pub(crate) fn stop(&mut self, server: usize) {
        self.cluster.servers[server].process.iter_mut().for_each(|process| process.shut_down());
        let has_ended = |bed: &mut Self| bed.cluster.servers[server].process.is_none();
        assert!(self.run_until(TIMEOUT, has_ended), "n{server} does not stop");
    }

    /// Starts a stopped server, and runs until it serves.
    pub(crate) fn start(&mut self, server: usize) {
        self.cluster.servers[server]
            .start()
            .unwrap_or_else(|error| panic!("n{server} does not start: {error}"));
        let serves = |bed: &mut Self| bed.cluster.servers[server].engine().is_some();
        assert!(self.run_until(TIMEOUT, serves), "n{server} does not serve");
    }

    /// Kills a server and gives it an empty disk. Returns the old one.
    pub(crate) fn wipe(&mut self, server: usize) -> FaultDisk {
        self.kill(server);
        let empty = FaultDisk::new(self.world().random.next_u64());
        std::mem::replace(&mut self.cluster.servers[server].disk, empty)
    }

    /// The conditions that the running servers report as needing an administrator.
    pub(crate) fn problems(&self) -> Vec<String> {
        let engines = self.cluster.servers.iter().filter_map(|server| server.engine());
        engines.flat_map(|engine| engine.cluster().problems.clone()).collect()
    }

    /// Runs until the servers ask for the rescue of a stream, requests it, and runs until the stream has a leader.
    pub(crate) fn rescue_stream(&mut self, stream: &str) {
        let path = format!("STREAM.RESCUE.{stream}");
        let asks = |bed: &mut Self| bed.problems().iter().any(|own| own.contains(&format!("{path} ")));
        assert!(self.run_until(2 * TIMEOUT, asks), "{stream} does not ask for a rescue");
        assert_eq!(self.api(self.first_serving(), ACCOUNT, &path, "")["error"], Value::Null);
        assert!(self.run_until(TIMEOUT, |bed| bed.leader(stream).is_some()), "{stream} is not rescued");
    }

    /// Resizes a server's volume so that `bytes` are free.
    pub(crate) fn leave_free(&mut self, server: usize, bytes: usize) {
        let server = &mut self.cluster.servers[server];
        server.set_capacity(server.disk.used() + bytes as u64);
    }

    pub(crate) fn run_for(&mut self, duration: u64) {
        let deadline = self.now() + duration;
        while self.cluster.run_until(deadline).unwrap_or_else(|violation| panic!("{violation}")) {
            let (now, inbox) = (self.now(), std::mem::take(&mut self.world().client_inbox));
            for message in inbox {
                let ticket = message.to.strip_prefix(INBOX).and_then(|number| number.parse::<usize>().ok());
                if let Some((sent_at, answers)) = ticket.and_then(|ticket| self.requests.get_mut(ticket)) {
                    answers.push(Answer { message, latency: now - *sent_at });
                }
            }
        }
    }

    /// Runs until the condition holds. Returns false if that takes longer than `limit`.
    #[must_use]
    pub(crate) fn run_until(&mut self, limit: u64, mut holds: impl FnMut(&mut Self) -> bool) -> bool {
        let (deadline, mut pause) = (self.now() + limit, MILLISECOND);
        while !holds(self) {
            if self.now() >= deadline {
                return false;
            }
            self.run_for(pause);
            pause = POLL_INTERVAL.min(2 * pause);
        }
        true
    }

    /// A new inbox, whose messages count as answers to the ticket.
    pub(crate) fn inbox(&mut self) -> (Ticket, String) {
        let ticket = self.requests.len();
        self.requests.push((self.now(), Vec::new()));
        (Ticket(ticket), format!("{INBOX}{ticket}"))
    }

    /// Sends a request from a client of server `via`, without waiting.
    pub(crate) fn send(&mut self, via: usize, account: &str, message: Message) -> Ticket {
        let (ticket, inbox) = self.inbox();
        self.world().publish(via, account, Message { reply: Some(inbox), ..message });
        ticket
    }

    /// Publishes so many bytes to `<stream>.data`, without waiting.
    pub(crate) fn publish(&mut self, via: usize, stream: &str, bytes: usize) -> Ticket {
        self.send(via, ACCOUNT, Message::new(format!("{stream}.data"), "x".repeat(bytes)))
    }

    pub(crate) fn answers(&self, ticket: Ticket) -> &[Answer] {
        &self.requests[ticket.0].1
    }

    /// The latency of a publish, if it has been acknowledged without an error.
    pub(crate) fn acked(&self, ticket: Ticket) -> Option<u64> {
        let answer = self.answers(ticket).first()?;
        answer.json()["seq"].as_u64().filter(|sequence| *sequence > 0).map(|_| answer.latency)
    }

    /// Runs until the request is answered. Returns the answer, or `null` after a timeout.
    pub(crate) fn wait(&mut self, ticket: Ticket) -> Value {
        let is_answered = self.run_until(TIMEOUT, |bed| !bed.answers(ticket).is_empty());
        if is_answered { self.answers(ticket)[0].json() } else { Value::Null }
    }

    /// Requests `$JS.API.<path>`, without waiting.
    pub(crate) fn send_api(&mut self, via: usize, account: &str, path: &str, body: impl ToString) -> Ticket {
        self.send(via, account, Message::new(format!("$JS.API.{path}"), body))
    }

    /// Requests `$JS.API.<path>` and waits for the answer.
    pub(crate) fn api(&mut self, via: usize, account: &str, path: &str, body: impl ToString) -> Value {
        let ticket = self.send_api(via, account, path, body);
        self.wait(ticket)
    }

    /// Creates a file stream on `<name>.>`, and waits for it. `fields` add to its configuration or replace parts.
    pub(crate) fn create_stream(&mut self, name: &str, replicas: usize, fields: Value) -> Value {
        let mut config = json!({"name": name, "subjects": [format!("{name}.>")], "storage": "file", "num_replicas": replicas});
        fields.as_object().into_iter().flatten().for_each(|(key, value)| config[key] = value.clone());
        let answer = self.api(self.first_serving(), ACCOUNT, &format!("STREAM.CREATE.{name}"), &config);
        assert!(answer["config"].is_object(), "{name} was not created: {answer}");
        config
    }

    /// Runs until all running servers have described their replicas. A blocked shard may be missing.
    pub(crate) fn images(&mut self, with_contents: bool) -> Vec<Image> {
        let (sender, receiver) = channel();
        for server in &self.cluster.servers {
            if let Some(engine) = server.engine() {
                Image::request(engine, server.index, ACCOUNT, with_contents, sender.clone());
            }
        }
        drop(sender);
        let mut images = Vec::new();
        let _ = self.run_until(TIMEOUT, |_| {
            loop {
                match receiver.try_recv() {
                    Ok(image) => images.push(image),
                    Err(error) => return error == TryRecvError::Disconnected,
                }
            }
        });
        images.sort_by_key(|image| (image.group, image.server));
        images
    }

    /// The replicas of a stream with their messages, by server. Some time passes.
    pub(crate) fn replicas(&mut self, stream: &str) -> BTreeMap<usize, Image> {
        let own = self.images(true).into_iter().filter(|image| image.config.name == stream);
        own.map(|image| (image.server, image)).collect()
    }

    /// The stream and the payloads of each copy that a server has set aside.
    pub(crate) fn set_aside(&self, server: usize) -> Vec<(String, Vec<bytes::Bytes>)> {
        let store = engine::SetAside::new(self.engine(server).config());
        let read = |copy: engine::SetAsideCopy| {
            let (stream, _) = store.open(&copy.id).unwrap_or_else(|error| panic!("{copy}: {error}"));
            let messages = Contents::of(&stream).into_iter().flat_map(|own| own.messages.into_values());
            (copy.stream, messages.map(|message| message.payload).collect())
        };
        self.engine(server).set_aside().into_iter().map(read).collect()
    }

    /// The server that leads a stream in the highest term. Some time passes.
    pub(crate) fn leader(&mut self, stream: &str) -> Option<usize> {
        let leaders =
            self.images(false).into_iter().filter(|own| own.config.name == stream && own.is_leading);
        leaders.max_by_key(|image| image.status.raft.map(|raft| raft.term)).map(|image| image.server)
    }

    /// Runs until `server` leads the stream.
    pub(crate) fn move_leader(&mut self, stream: &str, server: usize) {
        let body = json!({"placement": {"preferred": server_name(server)}});
        let leads = self.run_until(TIMEOUT, |bed| {
            let leads = bed.leader(stream) == Some(server);
            if !leads {
                bed.api(server, ACCOUNT, &format!("STREAM.LEADER.STEPDOWN.{stream}"), &body);
            }
            leads
        });
        assert!(leads, "n{server} does not take over {stream}");
    }

    /// The meta leader that server `via` knows.
    #[cfg(test)]
    pub(crate) fn meta_leader(&self, via: usize) -> Option<usize> {
        let view = self.engine(via).cluster();
        let name = &view.servers.get(&view.meta_leader?)?.name;
        (0..self.cluster.servers.len()).find(|server| server_name(*server) == *name)
    }

    /// A count that grows with each new leader of a stream or of the meta group, while no server restarts.
    pub(crate) fn elections(&self) -> u64 {
        let engines = || self.cluster.servers.iter().filter_map(|server| server.engine());
        let meta_term = engines().filter_map(|engine| Some(engine.cluster().meta.raft?.term)).max();
        engines().map(|engine| engine.counters().elections.load(Relaxed)).chain(meta_term).sum()
    }

    fn first_serving(&self) -> usize {
        self.cluster.servers.iter().position(|server| server.engine().is_some()).unwrap_or(0)
    }
}

/// Replaces the tiny random sizes of the seeded runs.
fn use_production_sizes(config: &mut Config, settings: &mut Settings) {
    let defaults = Config::new("", Arc::clone(&config.disk), config.dir.clone(), config.wal.clone());
    settings.tags = vec![config.server_name.clone()];
    config.shards = defaults.shards;
    config.inflight_bytes_max = defaults.inflight_bytes_max;
    config.append_backlog_bytes = defaults.append_backlog_bytes;
    config.wal.segment_bytes = SEGMENT_BYTES;
    config.checkpoint_bytes = SEGMENT_BYTES / 2;
    (config.block_bytes, config.open_bytes_max) = (SEGMENT_BYTES as u32, u64::MAX);
    config.busy_bytes = defaults.busy_bytes;
    config.recovery_patience = defaults.recovery_patience;
    settings.limits.turn_work = Settings::default().limits.turn_work;
}
