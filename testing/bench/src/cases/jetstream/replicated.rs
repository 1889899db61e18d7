//! Cases on three servers: R3 throughput, failover, idle streams and catch-up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::start::create_streams;
use super::{
    JetStream, SIZE, STREAM, SUBJECT, Steady, Storage, create_stream, fairness, keys, named, rest, stored,
};
use crate::cases::Settings;
use crate::client::STORE_PATIENCE;
use crate::cluster::{Cluster, ELECTION_TIMEOUT, poll};
use crate::driver::Driver;
use crate::frames::{payload, publish};
use crate::measure::{Measure, Meter, Target, Unit, cpu_time, memory, memory_at_end, memory_growth};
use crate::script::{Goal, Script};
use crate::server::{Server, Setup};
use crate::session::{Session, TimedOut};

/// Interval between the publishes that probe availability, and so the resolution of an ack gap.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// Message size in the catch-up case.
const CATCH_UP_SIZE: usize = 16 * 1024;

/// One three-server case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replicated {
    /// A single-server load, run on an R3 stream.
    Load(JetStream),
    /// The stream leader gets SIGKILL.
    LeaderKilled,
    /// The same for a stream that has reached its limit.
    FullLeaderKilled,
    /// The stream leader gets SIGSTOP, which leaves its connections open.
    LeaderPaused,
    /// Other threads saturate every core. There should be no election.
    BusyCpu,
    /// Many R3 streams are created and left idle, first on three servers and then on two.
    Streams,
    /// A follower restarts with an empty store.
    CatchUp,
    /// A consumer with 10,000 ordering keys, beside one without a key.
    KeyedFetch,
    /// One worker and then 16 share a consumer with 1,000 ordering keys.
    KeyedWorkers,
    /// The leader gets SIGKILL while a consumer with a header key holds messages back.
    KeyedElection,
    /// A work queue with 10,000 fairness keys, beside one without a key.
    FairCost,
    /// A small tenant's jobs behind a burst, before and after the leader gets SIGKILL.
    FairBurst,
}

impl Replicated {
    /// The configuration that the case needs.
    pub(crate) fn setup(self) -> Setup {
        if let Self::Load(case) = self { case.setup() } else { Setup::JetStream }
    }

    /// Runs the case on a fresh cluster.
    pub(crate) fn run(self, cluster: &mut Cluster, settings: &Settings) -> Result<Vec<Measure>> {
        match self {
            Self::Load(case) => case.run(cluster.target(), settings),
            Self::LeaderKilled => failover(with_empty_stream(cluster)?, settings, Server::kill),
            Self::FullLeaderKilled => failover(with_full_stream(cluster, settings)?, settings, Server::kill),
            Self::LeaderPaused => failover(with_empty_stream(cluster)?, settings, |leader| leader.pause()),
            Self::BusyCpu => busy_cpu(with_empty_stream(cluster)?, settings),
            Self::Streams => streams(cluster, settings),
            Self::CatchUp => catch_up(cluster, settings),
            Self::KeyedFetch => keys::fetch(cluster.target(), settings),
            Self::KeyedWorkers => keys::workers(cluster.target(), settings),
            Self::KeyedElection => keys::election(cluster, settings),
            Self::FairCost => fairness::cost(cluster.target(), settings),
            Self::FairBurst => fairness::burst(cluster, settings),
        }
    }
}

/// Creates the stream, led by the first server.
fn with_empty_stream(cluster: &mut Cluster) -> Result<&mut Cluster> {
    let target = cluster.target();
    create_stream(&mut Session::connect(target.address)?, target, Storage::File, "limits")?;
    Ok(cluster)
}

fn with_full_stream<'a>(cluster: &'a mut Cluster, settings: &Settings) -> Result<&'a mut Cluster> {
    let (target, load) = (cluster.target(), Steady { size: SIZE, window: 1, is_queue: false });
    load.fill(&mut Session::connect(target.address)?, target, settings)?;
    Ok(cluster)
}

fn time(name: &'static str, duration: Duration) -> Measure {
    Measure { name, unit: Unit::Nanoseconds, value: duration.as_nanos() as f64 }
}

/// A client of a follower that publishes at a steady pace without waiting for lost acks.
struct Probe {
    session: Session,
    acks: u64,
    elections: u32,
    last_ack: Option<Instant>,
    longest_gap: Duration,
}

impl Probe {
    /// Publishes through the second server until acks arrive.
    fn start(cluster: &Cluster, settings: &Settings) -> Result<Self> {
        let mut session = Session::connect(cluster.servers[1].target().address)?;
        session.send(
            format!("SUB $JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.{STREAM} elections\r\n").as_bytes(),
        )?;
        session.set_timeout(PROBE_INTERVAL)?;
        let mut probe = Self { session, acks: 0, elections: 0, last_ack: None, longest_gap: Duration::ZERO };
        probe.run("warm-up", settings.warm_up())?;
        Ok(Self { elections: 0, longest_gap: Duration::ZERO, ..probe })
    }

    /// Publishes until acks for this `phase` span `duration`. Late acks of an earlier phase do not count.
    fn run(&mut self, phase: &str, duration: Duration) -> Result<()> {
        let reply = format!("{}.{phase}", self.session.inbox());
        let message = publish(SUBJECT, Some(&reply), &payload(SIZE));
        let (started, mut first_ack) = (Instant::now(), None);
        while first_ack.zip(self.last_ack).is_none_or(|(first, last)| last < first + duration) {
            let silence = self.last_ack.unwrap_or(started).elapsed();
            ensure!(silence < ELECTION_TIMEOUT, "no ack for {silence:?}");
            let sent = Instant::now();
            self.session.send(&message)?;
            let read = self.session.read(|frame| {
                if frame.subject.starts_with(b"$JS.EVENT.") {
                    self.elections += 1;
                } else if frame.subject == reply.as_bytes() && stored(&frame) {
                    let now = Instant::now();
                    first_ack.get_or_insert(now);
                    self.longest_gap = self.longest_gap.max(now - self.last_ack.replace(now).unwrap_or(now));
                    self.acks += 1;
                }
                Ok(())
            });
            match read {
                Err(error) if !error.is::<TimedOut>() => return Err(error),
                _ => thread::sleep(PROBE_INTERVAL.saturating_sub(sent.elapsed())),
            }
        }
        Ok(())
    }

    /// Checks that the stream holds at least as many messages as were acknowledged.
    fn finish(self, cluster: &Cluster) -> Result<Vec<Measure>> {
        let mut control = Session::connect(cluster.servers[1].target().address)?;
        let info = poll(ELECTION_TIMEOUT, || control.request(&format!("$JS.API.STREAM.INFO.{STREAM}"), ""))?;
        ensure!(info["state"]["messages"].as_u64() >= Some(self.acks), "{} acks, but {info}", self.acks);
        let elections = Measure { name: "elections", unit: Unit::Count, value: self.elections.into() };
        Ok(vec![time("longest ack gap", self.longest_gap), elections])
    }
}

fn failover(
    cluster: &mut Cluster,
    settings: &Settings,
    fault: fn(&mut Server) -> Result<()>,
) -> Result<Vec<Measure>> {
    let mut probe = Probe::start(cluster, settings)?;
    let mut worker =
        Driver::start(&[cluster.servers[1].target().address], &format!("worker -stream {STREAM}"))?;
    // The worker's start is not a gap.
    probe.last_ack = None;
    probe.run("consuming", settings.duration / 2)?;
    fault(&mut cluster.servers[0])?;
    probe.run("failover", settings.duration / 2)?;
    let mut measures = probe.finish(cluster)?;
    worker.proceed()?;
    measures.insert(1, time("longest delivery gap", worker.outcome()?.latency_max()?));
    worker.finish()?;
    Ok(measures)
}

fn busy_cpu(cluster: &Cluster, settings: &Settings) -> Result<Vec<Measure>> {
    let mut probe = Probe::start(cluster, settings)?;
    let spinners = 4 * thread::available_parallelism()?.get();
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..spinners {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let result = probe.run("busy", settings.duration * 5);
        done.store(true, Ordering::Relaxed);
        result
    })?;
    probe.finish(cluster)
}

fn streams(cluster: &mut Cluster, settings: &Settings) -> Result<Vec<Measure>> {
    let target = cluster.target();
    let count = settings.replicated_streams;
    let mut session = Session::connect(target.address)?;
    session.set_timeout(ELECTION_TIMEOUT)?;
    let before = target.process.map(memory).transpose()?;
    let meter = Meter::start(target)?;
    create_streams(&mut session, target, 0..count)?;
    let mut measures = named(meter.finish(count)?, "create rate", "create CPU each");
    measures.extend(idle_cpu(target, settings, "idle CPU per second")?);
    measures.extend(memory_growth(target, before, count as usize * target.replicas, "RSS per replica")?);
    measures.extend(memory_at_end(target)?);

    if let Some(mut last) = cluster.servers.pop() {
        last.kill()?;
    }
    // Elections are not idle time: wait until every stream accepts a message again.
    for number in 0..count {
        poll(ELECTION_TIMEOUT, || {
            session.set_timeout(Duration::from_secs(1))?;
            session.request(&format!("bench.{number}.x"), "")
        })?;
    }
    measures.extend(idle_cpu(cluster.target(), settings, "idle CPU per second, one server down")?);
    Ok(measures)
}

/// Lets the servers settle, then measures their CPU time per second.
fn idle_cpu(target: Target, settings: &Settings, name: &'static str) -> Result<Option<Measure>> {
    let Some(process) = target.process else { return Ok(None) };
    thread::sleep(rest(settings));
    let (before, started) = (cpu_time(process)?, Instant::now());
    thread::sleep(rest(settings));
    let spent = cpu_time(process)?.saturating_sub(before);
    Ok(Some(time(name, spent.div_f64(started.elapsed().as_secs_f64()))))
}

fn catch_up(cluster: &mut Cluster, settings: &Settings) -> Result<Vec<Measure>> {
    const FOLLOWER: usize = 2;
    const WINDOW: usize = 256;
    let count = settings.catch_up_mebibytes * (1 << 20) / CATCH_UP_SIZE as u64;
    let mut session = Session::connect(cluster.target().address)?;
    create_stream(&mut session, cluster.target(), Storage::File, "limits")?;
    let mut script = Script::default();
    script.push(session.inbox(), SUBJECT, &payload(CATCH_UP_SIZE));
    script.run(&mut session, WINDOW, Goal::Count(count), stored)?;

    cluster.servers[FOLLOWER].restart_empty()?;
    let (meter, started) = (Meter::start(cluster.target())?, Instant::now());
    // Ask the follower itself: the leader may still report it as current from before the wipe.
    poll(STORE_PATIENCE, || {
        let held = cluster.monitor(FOLLOWER, "/jsz")?["messages"].take();
        ensure!(held == count, "the follower holds {held} of {count} messages");
        Ok(())
    })?;
    let mut measures = vec![time("catch-up", started.elapsed())];
    measures.extend(meter.finish(count)?);
    measures.extend(memory_at_end(cluster.target())?);
    Ok(measures)
}
