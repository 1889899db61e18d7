//! The rows on one server. Those that remove readings come last.

use std::slice;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::bucket::Bucket;
use super::fleet::{Fleet, SITES, STREAM};
use super::{connect, cool, create_stream, pod, processes, row_time_max, settle, stream_state};
use crate::cases::table::{Row, Table, nanoseconds};
use crate::cases::{Settings, probe};
use crate::client::STORE_PATIENCE;
use crate::frames::publish;
use crate::measure::{
    Measure, Processes, Unit, call_read_bytes, cpu_time, disk_read_bytes, memory, peak_rss,
};
use crate::ports::free_addresses;
use crate::server::{Launcher, Server, Setup, Stop};
use crate::session::{Session, TimedOut};
use crate::store::{disk_space, evict, file_count, largest_stream};
use crate::volume::Order;

/// The large bucket has a key for this many bytes of readings: a million at 20 GiB.
const BYTES_PER_KEY: u64 = (20 << 30) / 1_000_000;
const SMALL_BUCKET_KEYS_MAX: u64 = 1000;
/// Enough for some dozen ticks of the CPU's clock.
const PUTS_MAX: u64 = 2000;
/// Between two attempts to reach a server that starts.
const PAUSE: Duration = Duration::from_millis(5);
/// Each row has subjects of its own, so that it finds nothing of them in the server's cache.
const CONSUMED_SITE: u64 = 3;
const CONSUMED_DEVICE: u64 = 21;
const READ_DEVICE: u64 = 47;
const PURGED_DEVICE: u64 = 79;

/// Runs a row, and returns its main figure.
type Work = fn(&mut Rig<'_>, &mut Row) -> Result<f64>;

const ROWS: [(&str, Unit, Work); 12] = [
    ("start, clean", Unit::Nanoseconds, |rig, row| rig.start(row, Stop::Clean)),
    ("store", Unit::Bytes, |rig, row| rig.store(row)),
    ("idle", Unit::Bytes, |rig, row| rig.idle(row)),
    ("device consumer", Unit::Nanoseconds, |rig, row| rig.device_consumer(row)),
    ("site consumer", Unit::Nanoseconds, |rig, row| rig.site_consumer(row)),
    ("read device", Unit::Nanoseconds, |rig, row| rig.read_device(row)),
    ("put", Unit::Nanoseconds, |rig, row| rig.put(row)),
    ("put CPU", Unit::Nanoseconds, |rig, row| rig.put_cpu(row)),
    ("start, killed", Unit::Nanoseconds, |rig, row| rig.start(row, Stop::Kill)),
    ("purge device", Unit::Nanoseconds, |rig, row| rig.purge_device(row)),
    ("purge half", Unit::Nanoseconds, |rig, row| rig.purge_half(row)),
    ("purge all", Unit::Nanoseconds, |rig, row| rig.purge_all(row)),
];

struct Rig<'a> {
    server: Server,
    settings: &'a Settings,
    fleet: Fleet,
    /// The timestamp of the reading at the fleet's middle.
    middle_time: Value,
    large: Bucket,
    small: Bucket,
    puts: u64,
    is_device_purged: bool,
}

pub(super) fn run(launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let bytes = settings.readings_mebibytes << 20;
    let (pod, keys) = (pod(settings, bytes)?, bytes / BYTES_PER_KEY);
    let mut rig = Rig {
        server: Server::start_in(pod, launcher, Setup::JetStream, free_addresses(1)?[0], "")?,
        settings,
        fleet: Fleet::new(bytes),
        middle_time: Value::Null,
        large: Bucket::new("LARGE", keys),
        small: Bucket::new("SMALL", keys.min(SMALL_BUCKET_KEYS_MAX)),
        puts: PUTS_MAX.min(keys / 2),
        is_device_purged: false,
    };
    let mut table = Table::default();
    let mut is_sound = table.row("fill", Unit::PerSecond, |row| rig.explained(row, Rig::fill))?;
    let mut is_usable = is_sound;
    for (name, unit, work) in ROWS {
        is_sound = table.row(name, unit, |row| {
            ensure!(is_usable, "not run, because the server did not fill or recover its store");
            if !is_sound {
                rig.recover().inspect_err(|_| is_usable = false).context("after the previous row")?;
            }
            rig.explained(row, work)
        })?;
    }
    // Neither a clean stop nor the removal of the files is measured.
    rig.server.kill()?;
    rig.server.order_volume(Order::Lift)?;
    Ok(table.measures)
}

impl Rig<'_> {
    /// Runs a row, and adds the server's fate to its error.
    fn explained(
        &mut self,
        row: &mut Row,
        work: impl FnOnce(&mut Self, &mut Row) -> Result<f64>,
    ) -> Result<f64> {
        work(self, row).map_err(|error| match self.server.check_running() {
            Ok(()) => error.context(format!("server log: {}", self.server.log_tail())),
            Err(ended) => ended.context(format!("{error:#}")),
        })
    }

    fn session(&self) -> Result<Session> {
        connect(&self.server, self.settings)
    }

    fn process(&self) -> Processes {
        processes(slice::from_ref(&self.server))
    }

    fn fill(&mut self, row: &mut Row) -> Result<f64> {
        let mut session = self.session()?;
        for name in [STREAM].into_iter().chain(probe::STREAMS) {
            create_stream(&mut session, name, 1)?;
        }
        let started = Instant::now();
        self.fleet.fill_older(&mut session)?;
        self.middle_time = self.fleet.fill_newer(&mut session)?;
        let rate = self.fleet.count as f64 / started.elapsed().as_secs_f64();
        self.large.fill(&mut session)?;
        self.small.fill(&mut session)?;
        let settled = settle(slice::from_ref(&self.server), self.settings, 20 * self.settings.duration)?;
        row.add_time("until idle", settled);
        row.add_bytes("peak RSS", peak_rss(self.process())?);
        self.server.order_volume(Order::Limit)?;
        Ok(rate)
    }

    /// Replaces a server that may still be busy with a row that was given up.
    fn recover(&mut self) -> Result<()> {
        self.server.kill()?;
        self.server.order_volume(Order::Lift)?;
        let started = self.server.start_again(None)?;
        let state = self.await_start(started, STORE_PATIENCE, |session| stream_state(session, STREAM))?;
        self.fleet.count = state["last_seq"].as_u64().context("a stream without a last sequence")?;
        self.server.order_volume(Order::Limit)
    }

    /// Repeats a request until the starting server answers it without an error.
    fn await_start(
        &mut self,
        started: Instant,
        patience: Duration,
        request: impl Fn(&mut Session) -> Result<Value>,
    ) -> Result<Value> {
        loop {
            let answer = Session::connect(self.server.target().address).and_then(|mut session| {
                session.set_timeout(patience.saturating_sub(started.elapsed()).max(PAUSE))?;
                request(&mut session)
            });
            let Err(error) = answer else { return answer };
            self.server.check_running()?;
            if started.elapsed() >= patience {
                return Err(error.context(TimedOut(patience)));
            }
            thread::sleep(PAUSE);
        }
    }

    /// The time from the start of the process to the ack of the next reading.
    fn start(&mut self, row: &mut Row, stop: Stop) -> Result<f64> {
        let patience = row_time_max(self.settings);
        if stop == Stop::Kill {
            // Leaves recent messages to recover.
            let mut session = self.session()?;
            self.fleet.publish(&mut session, self.fleet.devices)?;
        }
        self.server.stop(stop, patience)?;
        evict(&self.server.store())?;
        self.server.order_volume(Order::Remount)?;
        let position = self.fleet.count;
        let (subject, reading) =
            (Fleet::subject(position % self.fleet.devices), self.fleet.payload(position));
        let started = self.server.start_again(None)?;
        let ack = self.await_start(started, patience, |session| session.request(&subject, &reading))?;
        let elapsed = started.elapsed();
        row.add_time("CPU", cpu_time(self.process())?);
        row.add_bytes("disk reads", disk_read_bytes(self.process())?);
        row.add_bytes("peak RSS", peak_rss(self.process())?);
        self.fleet.count += 1;
        ensure!(ack["seq"] == self.fleet.count, "instead of sequence {}: {ack}", self.fleet.count);
        let state = stream_state(&mut self.session()?, STREAM)?;
        ensure!(
            state["messages"] == self.fleet.count && state["num_subjects"] == self.fleet.devices,
            "{state}"
        );
        Ok(nanoseconds(elapsed))
    }

    /// The space of all files.
    fn store(&self, row: &mut Row) -> Result<f64> {
        let store = self.server.store();
        let stream = largest_stream(&store)?;
        let percent = |bytes| 100.0 * bytes as f64 / stream.blocks as f64;
        row.add("files", Unit::Count, file_count(&store)? as f64);
        row.add_bytes("blocks of the readings", stream.blocks);
        row.add("their indexes, percent", Unit::Factor, percent(stream.indexes + stream.runs));
        row.add("their runs alone, percent", Unit::Factor, percent(stream.runs));
        Ok(disk_space(&store)? as f64)
    }

    /// The RSS of the started server, and the latency against which that of the other rows can be judged.
    fn idle(&self, row: &mut Row) -> Result<f64> {
        self.measure(row, self.settings.duration, |_| Ok(1))?;
        Ok(memory(self.process())?.rss as f64)
    }

    /// Runs an operation on cold files, beside publishes to other streams that go on for `aftermath`. The operation
    /// returns the number of its messages. Returns its time.
    fn measure(
        &self,
        row: &mut Row,
        aftermath: Duration,
        work: impl FnOnce(&mut Session) -> Result<u64>,
    ) -> Result<f64> {
        cool(slice::from_ref(&self.server), self.settings)?;
        let (mut session, process) = (self.session()?, self.process());
        probe::beside(self.server.target().address, row, |row| {
            let (disk, calls, started) =
                (disk_read_bytes(process)?, call_read_bytes(process)?, Instant::now());
            let count = work(&mut session)?;
            let elapsed = started.elapsed();
            thread::sleep(aftermath);
            let each = if count == 1 { "" } else { " each" };
            row.add_bytes(&format!("disk reads{each}"), (disk_read_bytes(process)? - disk) / count.max(1));
            row.add_bytes(&format!("read calls{each}"), (call_read_bytes(process)? - calls) / count.max(1));
            row.add_bytes("peak RSS", peak_rss(process)?);
            Ok(nanoseconds(elapsed))
        })
    }

    fn device_consumer(&self, row: &mut Row) -> Result<f64> {
        let pending = self.fleet.positions(CONSUMED_DEVICE, self.fleet.middle).count();
        self.consumer_from_middle(row, "DEVICE", &Fleet::subject(CONSUMED_DEVICE), pending)
    }

    fn site_consumer(&self, row: &mut Row) -> Result<f64> {
        let devices = (CONSUMED_SITE..self.fleet.devices).step_by(SITES as usize);
        let pending = devices.flat_map(|device| self.fleet.positions(device, self.fleet.middle)).count();
        self.consumer_from_middle(row, "SITE", &Fleet::site(CONSUMED_SITE), pending)
    }

    fn consumer_from_middle(&self, row: &mut Row, name: &str, filter: &str, pending: usize) -> Result<f64> {
        let config = json!({
            "filter_subject": filter, "deliver_policy": "by_start_time", "opt_start_time": self.middle_time,
        });
        let time = self.measure(row, Duration::ZERO, |session| {
            create_consumer(session, name, config, pending).map(|()| 1)
        })?;
        self.delete_consumer(name).map(|()| time)
    }

    fn delete_consumer(&self, name: &str) -> Result<()> {
        self.session()?.request(&format!("$JS.API.CONSUMER.DELETE.{STREAM}.{name}"), "").map(drop)
    }

    /// The time to create a consumer for one device, and to receive all its readings.
    fn read_device(&self, row: &mut Row) -> Result<f64> {
        const NAME: &str = "READER";
        let positions = Vec::from_iter(self.fleet.positions(READ_DEVICE, 0));
        let patience = row_time_max(self.settings);
        let time = self.measure(row, Duration::ZERO, |session| {
            let (started, mut expected) = (Instant::now(), positions.iter());
            create_consumer(
                session,
                NAME,
                json!({"filter_subject": Fleet::subject(READ_DEVICE)}),
                positions.len(),
            )?;
            let (reply, pull) = (format!("{}.pull", session.inbox()), json!({"batch": positions.len()}));
            let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{NAME}");
            session.send(&publish(&subject, Some(&reply), pull.to_string().as_bytes()))?;
            while expected.len() > 0 {
                ensure!(started.elapsed() < patience, TimedOut(patience));
                session.read(|frame| {
                    self.fleet.check(&frame, *expected.next().context("a message too many")?)
                })?;
            }
            Ok(positions.len() as u64)
        })?;
        self.delete_consumer(NAME).map(|()| time)
    }

    /// The mean time of a put into the large bucket.
    fn put(&self, row: &mut Row) -> Result<f64> {
        let (done, mut count) = (self.large.puts(&mut self.session()?)?, 0);
        let time = self.measure(row, Duration::ZERO, |session| {
            count = self.large.put(session, done..done + self.puts, 2 * self.settings.duration)?;
            Ok(count)
        })?;
        self.large.check(&mut self.session()?, done + count)?;
        Ok(time / count as f64)
    }

    /// The CPU time of such a put. This needs a row without the publishes to other streams.
    fn put_cpu(&self, row: &mut Row) -> Result<f64> {
        let large = self.cpu_per_put(&self.large)?;
        let small = self.cpu_per_put(&self.small)?;
        row.add("small bucket", Unit::Nanoseconds, small);
        Ok(large)
    }

    fn cpu_per_put(&self, bucket: &Bucket) -> Result<f64> {
        let done = bucket.puts(&mut self.session()?)?;
        cool(slice::from_ref(&self.server), self.settings)?;
        let (mut session, before) = (self.session()?, cpu_time(self.process())?);
        let count = bucket.put(&mut session, done..done + self.puts, 2 * self.settings.duration)?;
        let spent = cpu_time(self.process())?.saturating_sub(before);
        bucket.check(&mut session, done + count)?;
        Ok(nanoseconds(spent) / count as f64)
    }

    fn purge_device(&mut self, row: &mut Row) -> Result<f64> {
        let (filter, count) =
            (Fleet::subject(PURGED_DEVICE), self.fleet.positions(PURGED_DEVICE, 0).count() as u64);
        let (time, state) = self.purge(row, &json!({"filter": filter}), count)?;
        let is_right =
            state["messages"] == self.fleet.count - count && state["num_subjects"] == self.fleet.devices - 1;
        ensure!(is_right, "after a purge of {count} of {} readings: {state}", self.fleet.count);
        self.is_device_purged = true;
        Ok(time)
    }

    fn purge_half(&self, row: &mut Row) -> Result<f64> {
        let Fleet { count, middle, .. } = self.fleet;
        let (time, state) = self.purge(row, &json!({"seq": middle + 1}), 1)?;
        let least = count - middle - self.fleet.positions(PURGED_DEVICE, middle).count() as u64;
        // A purge of the device that has failed may have removed any part of its readings.
        let left = least..=if self.is_device_purged { least } else { count - middle };
        let is_right = state["messages"].as_u64().is_some_and(|messages| left.contains(&messages))
            && state["first_seq"].as_u64() > Some(middle);
        ensure!(is_right, "{left:?} readings after sequence {middle} should be left: {state}");
        Ok(time)
    }

    fn purge_all(&self, row: &mut Row) -> Result<f64> {
        let (time, state) = self.purge(row, &json!({}), 1)?;
        ensure!(state["messages"] == 0 && state["last_seq"] == self.fleet.count, "{state}");
        Ok(time)
    }

    /// Returns the time to the answer, and the stream's state afterwards. The bytes read are divided by `parts`.
    fn purge(&self, row: &mut Row, request: &Value, parts: u64) -> Result<(f64, Value)> {
        let (before, mut answer) = (stream_state(&mut self.session()?, STREAM)?, Value::Null);
        // A server may remove the files after it has answered.
        let time = self.measure(row, self.settings.duration / 3, |session| {
            answer = session.request(&format!("$JS.API.STREAM.PURGE.{STREAM}"), &request.to_string())?;
            Ok(parts)
        })?;
        let after = stream_state(&mut self.session()?, STREAM)?;
        let total = answer["purged"].as_u64().zip(after["messages"].as_u64()).map(|(gone, left)| gone + left);
        ensure!(total == before["messages"].as_u64(), "{answer} turned {before} into {after}");
        Ok((time, after))
    }
}

/// Creates a durable, whose first info must have the exact backlog.
fn create_consumer(session: &mut Session, name: &str, mut config: Value, pending: usize) -> Result<()> {
    config["durable_name"] = name.into();
    config["ack_policy"] = "none".into();
    let request = json!({"stream_name": STREAM, "config": config}).to_string();
    let info = session.request(&format!("$JS.API.CONSUMER.CREATE.{STREAM}.{name}"), &request)?;
    ensure!(info["num_pending"] == pending, "{pending} readings are pending: {info}");
    Ok(())
}
