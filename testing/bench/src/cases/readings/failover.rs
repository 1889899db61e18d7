//! The leader of an R3 stream is killed while durables, each for one device, stand at the stream's middle.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};

use super::fleet::{Fleet, STREAM};
use super::{connect, cool, create_stream, pod, processes, row_time_max, settle};
use crate::cases::table::{Row, Table, nanoseconds};
use crate::cases::{Settings, probe};
use crate::cluster::{Cluster, NAMES, lead_on, lead_on_first};
use crate::frames::publish;
use crate::measure::{Measure, Unit, disk_read_bytes, peak_rss};
use crate::script::{Goal, Script};
use crate::server::{Launcher, Setup};
use crate::session::{Frame, Session, TimedOut};
use crate::volume::Order;

const DURABLES_MAX: u64 = 1000;
/// A small stream has one durable for this many devices.
const DEVICES_PER_DURABLE_MIN: u64 = 100;
const CREATE_WINDOW: usize = 16;
/// A durable that has not delivered gets another pull after this time, and after each election.
const PULL_INTERVAL: Duration = Duration::from_millis(500);
const READ_SLICE: Duration = Duration::from_millis(20);
const ELECTED: &str = "$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.";

pub(super) fn run(launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let bytes = (settings.readings_mebibytes << 20) / NAMES.len() as u64;
    let mut cluster =
        Cluster::start_in(|| pod(settings, bytes), launcher, Setup::JetStream, |_| String::new())?;
    let (mut fleet, mut table) = (Fleet::new(bytes), Table::default());
    let is_filled = table.row("fill", Unit::PerSecond, |row| {
        fill(&mut cluster, &mut fleet, settings, row).with_context(|| cluster.log_tails())
    })?;
    table.row("failover", Unit::Nanoseconds, |row| {
        ensure!(is_filled, "not run, because the servers did not fill their stores");
        fail_over(&mut cluster, &fleet, settings, row).with_context(|| cluster.log_tails())
    })?;
    for server in &mut cluster.servers {
        server.kill()?;
        server.order_volume(Order::Lift)?;
    }
    Ok(table.measures)
}

/// The devices that have a durable. They are spread evenly, so that their readings are not neighbours in a block.
fn consumed_devices(fleet: &Fleet) -> BTreeSet<u64> {
    let step = (fleet.devices / DURABLES_MAX).max(DEVICES_PER_DURABLE_MIN);
    // The remainder varies the site.
    (0..fleet.devices / step).map(|number| number * step + number % step).collect()
}

fn fill(cluster: &mut Cluster, fleet: &mut Fleet, settings: &Settings, row: &mut Row) -> Result<f64> {
    let mut control = Session::connect(cluster.target().address)?;
    for name in [STREAM].into_iter().chain(probe::STREAMS) {
        create_stream(&mut control, name, NAMES.len())?;
    }
    lead_on_first(&mut control, "STREAM", STREAM)?;
    let (mut session, started) = (connect(&cluster.servers[0], settings)?, Instant::now());
    fleet.fill_older(&mut session)?;
    let older = started.elapsed();
    create_durables(&mut session, fleet)?;
    let started = Instant::now();
    fleet.fill_newer(&mut session)?;
    session.await_replicas()?;
    let rate = fleet.count as f64 / (older + started.elapsed()).as_secs_f64();
    row.add_time("until idle", settle(&cluster.servers, settings, 10 * settings.duration)?);
    row.add_bytes("leader's peak RSS", peak_rss(processes(&cluster.servers[..1]))?);
    cluster.servers.iter_mut().try_for_each(|server| server.order_volume(Order::Limit))?;
    Ok(rate)
}

fn create_durables(session: &mut Session, fleet: &Fleet) -> Result<()> {
    let mut script = Script::default();
    for device in consumed_devices(fleet) {
        // With one pending ack at most, repeated pulls cause no further reads.
        let config = json!({
            "durable_name": format!("D{device}"), "filter_subject": Fleet::subject(device), "deliver_policy": "new",
            "ack_policy": "explicit", "max_ack_pending": 1,
        });
        let request = json!({"stream_name": STREAM, "config": config}).to_string();
        script.push(
            session.inbox(),
            &format!("$JS.API.CONSUMER.CREATE.{STREAM}.D{device}"),
            request.as_bytes(),
        );
    }
    let is_created = |frame: &Frame<'_>| {
        serde_json::from_slice(frame.payload).is_ok_and(|info: Value| info["num_pending"] == 0)
    };
    script.run(session, CREATE_WINDOW, Goal::Count(script.len() as u64), is_created).map(drop)
}

/// The time from the kill until every durable has delivered.
fn fail_over(cluster: &mut Cluster, fleet: &Fleet, settings: &Settings, row: &mut Row) -> Result<f64> {
    let mut session = Session::connect(cluster.servers[1].target().address)?;
    for (name, survivor) in probe::STREAMS.into_iter().zip([1, 2].into_iter().cycle()) {
        lead_on(&mut session, survivor, "STREAM", name)?;
    }
    lead_on_first(&mut session, "STREAM", STREAM)?;
    cool(&cluster.servers, settings)?;
    session.send(format!("SUB {ELECTED}* elections\r\n").as_bytes())?;
    session.round_trip()?;
    session.set_timeout(READ_SLICE)?;
    let survivors = processes(&cluster.servers[1..]);
    let (before, waiting) = (disk_read_bytes(survivors)?, consumed_devices(fleet));
    let mut workers =
        Workers { session, fleet, waiting, deliveries: Vec::new(), elections: [0; 2], inexact: None };
    let mut killed = Instant::now();
    let delivered = probe::beside(cluster.servers[1].target().address, row, |_| {
        killed = Instant::now();
        cluster.servers[0].kill()?;
        workers.pull(row_time_max(settings))
    });
    // A leader that is overwhelmed may lose its stream only now.
    let watched = workers.watch(2 * settings.duration);
    row.add("elections", Unit::Count, workers.elections[0].into());
    row.add("elections of other streams", Unit::Count, workers.elections[1].into());
    row.add("durables without a delivery", Unit::Count, workers.waiting.len() as f64);
    if let Some(first) = workers.deliveries.first() {
        row.add_time("first delivery", *first - killed);
    }
    cluster.servers[1..].iter_mut().try_for_each(|server| server.check_running().context("a survivor"))?;
    row.add_bytes("survivors' disk reads", disk_read_bytes(survivors)? - before);
    row.add_bytes("survivors' peak RSS", peak_rss(survivors)?);
    delivered.and(watched)?;
    let last = *workers.deliveries.last().context("no delivery")?;
    workers.inexact.map_or_else(|| Ok(nanoseconds(last - killed)), Err)
}

/// The clients of all durables, on one connection to a survivor.
struct Workers<'a> {
    session: Session,
    fleet: &'a Fleet,
    /// The devices whose durables have not delivered.
    waiting: BTreeSet<u64>,
    deliveries: Vec<Instant>,
    /// Those of the large stream, and those of the others.
    elections: [u32; 2],
    /// The first delivery with a wrong backlog.
    inexact: Option<anyhow::Error>,
}

impl Workers<'_> {
    /// Pulls until every durable has delivered.
    fn pull(&mut self, patience: Duration) -> Result<()> {
        let request = json!({"batch": 1, "expires": 2 * PULL_INTERVAL.as_nanos() as u64}).to_string();
        let reply = format!("{}.pull", self.session.inbox());
        let started = Instant::now();
        while !self.waiting.is_empty() {
            ensure!(started.elapsed() < patience, TimedOut(patience));
            let pulls = self.waiting.iter().map(|device| {
                publish(
                    &format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.D{device}"),
                    Some(&reply),
                    request.as_bytes(),
                )
            });
            self.session.send(&Vec::from_iter(pulls).concat())?;
            let (sent, elections) = (Instant::now(), self.elections[0]);
            while sent.elapsed() < PULL_INTERVAL && self.elections[0] == elections && !self.waiting.is_empty()
            {
                self.read()?;
            }
        }
        Ok(())
    }

    fn watch(&mut self, time: Duration) -> Result<()> {
        let started = Instant::now();
        while started.elapsed() < time {
            self.read()?;
        }
        Ok(())
    }

    fn read(&mut self) -> Result<()> {
        let read = self.session.read(|frame| {
            if let Some(stream) = frame.subject.strip_prefix(ELECTED.as_bytes()) {
                self.elections[usize::from(stream != STREAM.as_bytes())] += 1;
            } else if frame.status().is_none() {
                let device = Fleet::device_of(&frame)?;
                let mut backlog = self.fleet.positions(device, self.fleet.middle);
                self.fleet.check(&frame, backlog.next().context("a delivery without a backlog")?)?;
                if self.waiting.remove(&device) {
                    self.deliveries.push(Instant::now());
                    // The last token of the ack subject is the rest of the backlog.
                    let (ack, rest) =
                        (String::from_utf8_lossy(frame.reply.unwrap_or_default()), backlog.count());
                    if self.inexact.is_none() && !ack.ends_with(&format!(".{rest}")) {
                        self.inexact = Some(anyhow!("{rest} readings are pending after {ack}"));
                    }
                }
            }
            Ok(())
        });
        match read {
            Err(error) if !error.is::<TimedOut>() => Err(error),
            _ => Ok(()),
        }
    }
}
