//! A large backlog of many tenants under key rules, on three servers in the default pod. All rows share one fill.
//!
//! Each job has a subject of its own. A server without key rules has no figures.

use std::ops::Range;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::consume::acknowledge;
use super::fairness::{
    BURST_FACTOR, CONSUMER, KEYS, PULL_TIMEOUT, consumer_info, create, delete, drain, pull_request, rules,
    work_until,
};
use super::{STREAM, Storage, create_stream, fill};
use crate::cases::Settings;
use crate::cases::readings::settle;
use crate::cases::table::{Row, Table, nanoseconds};
use crate::client::STORE_PATIENCE;
use crate::cluster::{Cluster, poll};
use crate::measure::{Measure, Processes, Unit, cpu_time, median, peak_rss};
use crate::pod::Pod;
use crate::server::{Launcher, Server, Setup};
use crate::session::Session;

const PROBES: u64 = 100;
/// No multiple of the sum of the weights, so whole jobs cannot express the shares.
const WORKERS: u32 = 21;
/// Each key with its weight and the time for one of its jobs. The server also counts the commit of a delivery as a
/// worker's time, so shorter jobs would measure that latency.
const WEIGHTED: [(&str, u32, Duration); 3] = [
    ("bronze", 1, Duration::from_millis(1000)),
    ("silver", 2, Duration::from_millis(250)),
    ("gold", 5, Duration::from_millis(500)),
];
/// Each key with its jobs per second. They take no time.
const RATED: [(&str, u32); 2] = [("slow", 5), ("fast", 100)];

struct Rig<'a> {
    cluster: Cluster,
    control: Session,
    settings: &'a Settings,
    /// The sequences that are left when the consumer with rules begins.
    backlog: Range<u64>,
}

/// The key of a job, and when a worker has begun and ended it.
type Attempt = (String, Range<Instant>);

pub(crate) fn run(launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let pod = || {
        let pod = settings.is_confined.then(|| Pod::create(None)).transpose();
        pod.context("--unconfined runs this case without cgroups")
    };
    let setup = Setup::Operator { volume_mebibytes: None };
    let cluster = Cluster::start_in(pod, launcher, setup, |_| String::new())?;
    let control = Session::connect(cluster.target().address)?;
    let mut rig = Rig { cluster, control, settings, backlog: 0..0 };
    rig.measure().with_context(|| rig.cluster.log_tails())
}

fn subject(sequence: u64) -> String {
    format!("bench.{}.{sequence}", sequence % KEYS)
}

fn all_rules() -> String {
    let rated = RATED.map(|(key, rate)| format!("{key} priority=2 rate={rate}/s"));
    let weighted = WEIGHTED.map(|(key, weight, _)| format!("{key} priority=1 weight={weight}"));
    rules(rated.into_iter().chain(weighted).chain(["urgent priority=3".to_owned()]))
}

/// The largest deviation from an expected value, in percent of that value.
fn error_percent(pairs: impl Iterator<Item = (f64, f64)>) -> f64 {
    pairs.map(|(found, expected)| 100.0 * (found / expected - 1.0).abs()).fold(0.0, f64::max)
}

/// Runs the probes one after the other, and returns the longest time.
fn probe(row: &mut Row, once: impl FnMut(u64) -> Result<Duration>) -> Result<f64> {
    let times = (0..PROBES).map(once).map(|time| time.map(nanoseconds)).collect::<Result<Vec<_>>>()?;
    row.add("median", Unit::Nanoseconds, median(&times).context("no probes")?);
    Ok(times.into_iter().fold(0.0, f64::max))
}

impl Rig<'_> {
    fn measure(&mut self) -> Result<Vec<Measure>> {
        create_stream(&mut self.control, self.cluster.target(), Storage::File, "workqueue")?;
        create(&mut self.control, Some(&all_rules()))?;
        if consumer_info(&mut self.control)?["config"]["key_rules"].is_null() {
            return Ok(Vec::new());
        }
        delete(&mut self.control)?;
        // Each of the two consumers takes this many jobs, and the whole backlog remains. Many more subjects would not fit.
        let (mut table, sample) = (Table::default(), self.settings.messages.div_ceil(4));
        self.backlog = 1 + sample..1 + 2 * sample + BURST_FACTOR * self.settings.messages;
        fill(&mut self.control, self.backlog.end - 1, |number| subject(number + 1))?;

        create(&mut self.control, None)?;
        let plain = self.cpu_of(sample, |rig| drain(rig.cluster.target(), &mut rig.control, sample))?;
        table.row("CPU per plain job", Unit::Nanoseconds, |_| Ok(plain))?;
        delete(&mut self.control)?;
        let reading = self.cpu_of(self.backlog.end - self.backlog.start, Self::read_keys)?;
        table.row("lookup by sequence", Unit::Nanoseconds, |row| self.look_up(row, "seq"))?;
        table.row("lookup by subject", Unit::Nanoseconds, |row| self.look_up(row, "subject"))?;
        table.row("CPU per job with rules", Unit::Nanoseconds, |row| {
            let each =
                reading + self.cpu_of(sample, |rig| drain(rig.cluster.target(), &mut rig.control, sample))?;
            row.add("reading its key", Unit::Nanoseconds, reading);
            row.add("times plain", Unit::Factor, each / plain.max(1.0));
            Ok(each)
        })?;
        table.row("urgent job", Unit::Nanoseconds, |row| self.send_urgent_jobs(row))?;
        table.row("percent error", Unit::Factor, |row| self.share_workers(row))?;
        table.row("peak RSS of a server", Unit::Bytes, |_| {
            let peak = |server: &Server| peak_rss(Processes::of([server.process_id()]));
            self.cluster.servers.iter().try_fold(0.0, |most, own| Ok(f64::max(most, peak(own)? as f64)))
        })?;
        Ok(table.measures)
    }

    /// The servers' CPU time for each of so many jobs. They first finish their background work.
    fn cpu_of(&mut self, jobs: u64, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<f64> {
        settle(&self.cluster.servers, self.settings, 5 * self.settings.duration)?;
        let servers = self.cluster.target().process.context("no server process")?;
        let before = cpu_time(servers)?;
        work(self)?;
        Ok(nanoseconds(cpu_time(servers)?.saturating_sub(before)) / jobs as f64)
    }

    /// Creates the consumer with rules, and waits until it knows the key of every job.
    fn read_keys(&mut self) -> Result<()> {
        create(&mut self.control, Some(&all_rules()))?;
        poll(STORE_PATIENCE, || {
            let page = self.control.request(&job_request("KEYS"), r#"{"limit":1}"#)?;
            ensure!(page["complete"] == true, "the leader has not read all keys: {page}");
            Ok(())
        })
    }

    /// Looks up jobs all over the backlog, by this field of the request.
    fn look_up(&mut self, row: &mut Row, field: &str) -> Result<f64> {
        let Range { start, end } = self.backlog;
        probe(row, |number| {
            // The two fields get different jobs, so that neither warms the caches for the other.
            let sequence = start + (2 * number + u64::from(field == "seq")) * (end - start) / (2 * PROBES);
            let job = json!({"seq": sequence, "subject": subject(sequence)});
            let (body, started) = (json!({field: job[field]}).to_string(), Instant::now());
            let page = self.control.request(&job_request("INFO"), &body)?;
            ensure!(page["jobs"][0]["seq"] == sequence, "{body} finds {page}");
            Ok(started.elapsed())
        })
    }

    /// The worker is on another server than the leader. It is busy until the job is stored.
    fn send_urgent_jobs(&mut self, row: &mut Row) -> Result<f64> {
        let mut worker = Session::connect(self.cluster.servers[1].target().address)?;
        worker.set_timeout(PULL_TIMEOUT)?;
        probe(row, |_| {
            self.control.request("bench.urgent.job", "")?;
            work_until(&mut worker, "bench.urgent.job")
        })
    }

    /// Returns the larger of the errors of the shares and of the rates.
    fn share_workers(&mut self, row: &mut Row) -> Result<f64> {
        let (warm_up, duration) = (self.settings.warm_up(), self.settings.duration);
        // No key may run out of jobs, even with all workers.
        let seconds = (warm_up + duration).as_secs_f64() + 2.0;
        let weighted = WEIGHTED.map(|(key, _, time)| (key, f64::from(WORKERS) / time.as_secs_f64()));
        for (key, rate) in RATED.map(|(key, rate)| (key, rate.into())).into_iter().chain(weighted) {
            fill(&mut self.control, (rate * seconds) as u64, |number| format!("bench.{key}.{number}"))?;
        }
        let servers = self.cluster.servers.iter().cycle().take(WORKERS as usize);
        let sessions =
            servers.map(|own| Session::connect(own.target().address)).collect::<Result<Vec<_>>>()?;
        let (began, mut attempts) = (&OnceLock::new(), Vec::new());
        thread::scope(|scope| -> Result<()> {
            let spawn = |session| scope.spawn(move || work(session, began, warm_up + duration));
            for worker in Vec::from_iter(sessions.into_iter().map(spawn)) {
                attempts.extend(worker.join().ok().context("a worker thread panicked")??);
            }
            Ok(())
        })?;

        let start = *began.get().context("no key with a weight has got a worker")? + warm_up;
        let end = start + duration;
        let times_of = |key| attempts.iter().filter(move |(own, _)| own == key).map(|(_, time)| time);
        let overlap =
            |time: &Range<Instant>| time.end.min(end).saturating_duration_since(time.start.max(start));
        let used = WEIGHTED.map(|(key, weight, _)| {
            (times_of(key).map(overlap).sum::<Duration>().as_secs_f64(), f64::from(weight))
        });
        let (time, weights) = used.iter().fold((0.0, 0.0), |sum, own| (sum.0 + own.0, sum.1 + own.1));
        ensure!(time > 0.0, "no key with a weight has had a worker after the warm-up");
        let shares = error_percent(used.into_iter().map(|(own, weight)| (own / time, weight / weights)));
        let rates = error_percent(RATED.into_iter().map(|(key, rate)| {
            let started = times_of(key).filter(|time| (start..end).contains(&time.start)).count();
            (started as f64 / duration.as_secs_f64(), rate.into())
        }));
        row.add("of shares", Unit::Factor, shares);
        row.add("of rates", Unit::Factor, rates);
        Ok(shares.max(rates))
    }
}

fn job_request(action: &str) -> String {
    format!("$JS.API.CONSUMER.JOBS.{action}.{STREAM}.{CONSUMER}")
}

/// Runs one job at a time until `length` after `began`, the start of the first weighted job. On slow servers, the rated
/// keys can occupy all workers before that.
fn work(mut session: Session, began: &OnceLock<Instant>, length: Duration) -> Result<Vec<Attempt>> {
    let (mut attempts, mut sending) = (Vec::new(), Vec::new());
    while began.get().is_none_or(|began| began.elapsed() < length) {
        sending.extend(pull_request(&session, STORE_PATIENCE));
        session.send(&std::mem::take(&mut sending))?;
        let mut key = String::new();
        session.read(|frame| {
            key = std::str::from_utf8(frame.subject)?.split('.').nth(1).unwrap_or_default().to_owned();
            acknowledge(&mut sending, &frame)
        })?;
        let started = Instant::now();
        if let Some(&(_, _, time)) = WEIGHTED.iter().find(|own| own.0 == key) {
            began.get_or_init(|| started);
            thread::sleep(time);
        }
        attempts.push((key, started..Instant::now()));
    }
    session.send(&sending)?;
    Ok(attempts)
}
