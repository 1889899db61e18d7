//! The modes of the command. Each is a sequence of rounds over the selected streams.
//!
//! Eight streams are copied at a time, with 128 reads or about 16 MiB in flight per side.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::jetstream::client;
use api::jetstream::staging;
use api::jetstream::stream::StreamConfig;
use futures::StreamExt as _;
use parking_lot::Mutex;
use serde_json::Value;

use super::connection::Connection;
use super::copy::Pair;
use super::error::{Error, report};
use super::options::{Mode, Options, Selection};
use super::plan::{self, Renames, Step};
use super::snapshot::Snapshot;
use super::{admission, consumers, fence, verify};
use crate::command::print;
use crate::loader::Loader;

/// Streams that are worked on at the same time.
const STREAMS_AT_ONCE: usize = 8;
/// Between rounds, following pauses as long as the round took, within these bounds.
const FOLLOW_PAUSE: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(10)];
const CUTOVER_PAUSE: Duration = Duration::from_millis(200);
const STATUS_EVERY: Duration = Duration::from_secs(5);
const NO_STREAMS: &str = "the source has no stream to copy; check its account and domain";
const STILL_FENCED: &str = "some streams are still fenced; run --rollback";

/// What a round does beyond copying.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Depth {
    /// Nothing.
    Follow,
    /// Compares the messages that were not compared yet.
    Compare,
    /// Also fences the source, copies positions and compares everything.
    Exact,
}

/// The state of a stream after a round.
struct Outcome {
    source: Snapshot,
    is_active: bool,
    /// Sequences by which the copy was behind when the round began.
    lag: u64,
    differences: Vec<String>,
}

/// The results of one task for each stream.
struct Round<T> {
    done: BTreeMap<String, T>,
    errors: Vec<String>,
    /// One of the errors would occur in the next round too.
    is_hopeless: bool,
}

struct Migration<'a> {
    options: &'a Options,
    source: Connection,
    target: Connection,
    /// The target's JetStream domain.
    domain: String,
    /// The source's streams that have origins, by name, as last seen.
    readers: Mutex<BTreeMap<String, StreamConfig>>,
    /// For each stream, the sequence up to which this process has compared its messages.
    verified: Mutex<BTreeMap<String, u64>>,
    /// Streams that were seen to be reset. Once a source has passed its copy, nothing else may show that.
    reset: Mutex<BTreeSet<String>>,
    /// The last warnings about the consumers of each stream.
    warned: Mutex<BTreeMap<String, Vec<String>>>,
}

pub(super) async fn run(loader: &dyn Loader, options: &Options) -> Result<(), Error> {
    let source = Connection::open(loader, &options.from, "source").await?;
    if options.mode == Mode::Rollback {
        rollback(&source, selected(&source, &options.selection).await?).await?;
        print("The source takes publishes again. Messages published to the target are not copied back.");
        return Ok(());
    }
    let target = Connection::open(loader, &options.to, "target").await?;
    if !target.is_myelin() {
        return Err(Error::Failed("the target (--to) is not a Myelin server".to_owned()));
    }
    let domain = target.account().await?.domain;
    let (readers, verified, reset, warned) = Default::default();
    let migration = Migration { options, source, target, domain, readers, verified, reset, warned };
    if options.mode == Mode::Verify {
        return migration.verify().await;
    }
    migration.check().await?;
    match options.mode {
        Mode::Follow => migration.follow().await,
        Mode::Cutover => migration.cut_over().await,
        _ => print_done("Dry run: nothing prevents the migration, and nothing was changed."),
    }
}

fn print_done(text: &str) -> Result<(), Error> {
    print(text);
    Ok(())
}

async fn selected(side: &Connection, selection: &Selection) -> Result<BTreeSet<String>, Error> {
    Ok(side.stream_names().await?.into_iter().filter(|name| selection.includes(name)).collect())
}

/// Runs a task for each stream. A task returns `None` for a stream that is gone.
async fn for_each<T>(
    names: impl IntoIterator<Item = String>,
    task: impl AsyncFn(&str) -> Result<Option<T>, Error>,
) -> Round<T> {
    let task = &task;
    let tasks = names.into_iter().map(|name| Box::pin(async move { (task(&name).await, name) }));
    let results: Vec<_> = futures::stream::iter(tasks).buffer_unordered(STREAMS_AT_ONCE).collect().await;
    let mut round = Round { done: BTreeMap::new(), errors: Vec::new(), is_hopeless: false };
    for (result, name) in results {
        match result {
            Ok(value) => round.done.extend(value.map(|value| (name, value))),
            Err(error) => {
                round.is_hopeless |= error.is_permanent();
                round.errors.push(format!("{name}: {error}"));
            }
        }
    }
    round.errors.sort();
    round
}

fn named<'a>(name: &'a str, lines: &'a [String]) -> impl Iterator<Item = String> + 'a {
    lines.iter().map(move |line| format!("{name}: {line}"))
}

fn differences(round: &Round<Outcome>) -> Vec<String> {
    round.done.iter().flat_map(|(name, outcome)| named(name, &outcome.differences)).collect()
}

fn totals<'a>(streams: impl Iterator<Item = &'a Snapshot>) -> String {
    let [streams, messages, consumers] = streams.fold([0; 3], |[streams, messages, consumers], stream| {
        [streams + 1, messages + stream.info.state.messages, consumers + stream.consumers.len() as u64]
    });
    format!("{streams} streams, {messages} messages, {consumers} consumers")
}

/// Replaces a source stream's configuration, if `change` returns one.
async fn reconfigure(
    source: &Connection,
    name: &str,
    change: fn(&Value) -> Option<Value>,
) -> Result<(), Error> {
    match source.stream_info(name).await?.and_then(|info| change(&info["config"])) {
        Some(config) => source.command(client::update_stream(name, &config)).await,
        None => Ok(()),
    }
}

async fn rollback(source: &Connection, names: BTreeSet<String>) -> Result<(), Error> {
    let reopen = async |name: &str| reconfigure(source, name, fence::unfenced).await.map(Some);
    // A wildcard subject may overlap a placeholder that only the first pass removes.
    for_each(names.clone(), &reopen).await;
    report(STILL_FENCED, for_each(names, &reopen).await.errors)
}

impl Migration<'_> {
    fn pair<'a>(&'a self, name: &'a str) -> Pair<'a> {
        Pair { source: &self.source, target: &self.target, name }
    }

    /// Reads the copy, then the source, which is the order that [`plan::step`] needs.
    async fn observe(&self, name: &str) -> Result<Option<(Snapshot, Option<Snapshot>)>, Error> {
        let copy = self.target.snapshot(name).await?;
        let Some(source) = self.source.snapshot(name).await? else { return Ok(None) };
        let mut readers = self.readers.lock();
        readers.remove(name);
        readers.extend(source.has_origins().then(|| (name.to_owned(), source.info.config.clone())));
        Ok(Some((source, copy)))
    }

    /// Unless `is_exact`, the consumers have only their positions.
    async fn wanted_consumers(&self, source: &Snapshot, is_exact: bool) -> Result<consumers::Wanted, Error> {
        let name = &source.info.config.name;
        let (mut wanted, warnings) = match is_exact {
            true => consumers::read(&self.source, source, self.options.mode != Mode::Verify).await?,
            false => (consumers::Wanted::positions(source), Vec::new()),
        };
        if self.warned.lock().insert(name.clone(), warnings.clone()).as_ref() != Some(&warnings) {
            named(name, &warnings).for_each(|line| print(&format!("warning: {line}")));
        }
        let renames = Renames { readers: &self.readers.lock(), domain: &self.domain };
        wanted.consumers = plan::consumers(name, wanted.consumers, &self.options.selection, &renames);
        Ok(wanted)
    }

    /// Prints the plan, and fails if anything prevents it.
    async fn check(&self) -> Result<(), Error> {
        let selection = &self.options.selection;
        let names = selected(&self.source, selection).await?;
        if names.is_empty() {
            return Err(Error::Permanent(NO_STREAMS.to_owned()));
        }
        let others = self.target.stream_names().await?.into_iter().filter(|name| !names.contains(name));
        let others = Vec::from_iter(others);
        // Either side may be electing a leader just now.
        let read_others =
            async || for_each(others.clone(), async |name| self.target.stream(name).await).await;
        let others = self.retry("cannot read the target", read_others).await?;
        let read_both = async || for_each(names.clone(), async |name| self.observe(name).await).await;
        let seen = self.retry("cannot read the streams", read_both).await?;
        let is_orphan = |other: &Snapshot| other.is_staged() && selection.includes(&other.info.config.name);
        for (name, _) in others.done.iter().filter(|(_, other)| is_orphan(other)) {
            let verb = if self.options.prune { "delete" } else { "keep staged until --prune deletes it" };
            print(&format!("{name}: {verb} (a copy of a stream that the source does not have)"));
        }
        let others = others.done.into_values().filter(|other| !(self.options.prune && is_orphan(other)));
        let others = Vec::from_iter(others.map(|other| other.info.config));
        let target = plan::Target { cluster: self.target.cluster(), account: self.target.account().await? };
        report("cannot migrate", self.print_plan(&seen.done, &target, &others))?;
        // Following copies no unfinished messages, so they do not prevent it.
        let open = seen.done.iter().filter(|(_, (_, copy))| {
            self.options.mode != Mode::Follow && copy.as_ref().is_none_or(Snapshot::is_staged)
        });
        let open = Vec::from_iter(open.map(|(name, _)| name.clone()));
        let read = async |name: &str| {
            plan::check_cutover(&seen.done[name].0).map_err(Error::Permanent)?;
            self.wanted_consumers(&seen.done[name].0, true).await?;
            consumers::check_import_permission(&self.pair(name)).await.map(Some)
        };
        self.retry("cannot migrate", async || for_each(open.clone(), &read).await).await.map(drop)
    }

    /// Prints the step for each source and its copy, and returns the obstacles. `others` are the target's other streams.
    fn print_plan(
        &self,
        seen: &BTreeMap<String, (Snapshot, Option<Snapshot>)>,
        target: &plan::Target,
        others: &[StreamConfig],
    ) -> Vec<String> {
        let selection = &self.options.selection;
        let active = seen.values().filter_map(|(_, copy)| copy.as_ref().filter(|copy| !copy.is_staged()));
        let kept = others.iter().chain(active.map(|copy| &copy.info.config));
        let mut account = admission::Account::new(&target.account, kept);
        let renames = Renames { readers: &self.readers.lock(), domain: &self.domain };
        let (taken, mut new, mut problems) = (plan::TakenSubjects::of(others), Vec::new(), Vec::new());
        for (name, (source, copy)) in seen {
            let (config, state) = (plan::active_config(source, selection), &source.info.state);
            let step = plan::step(source, copy.as_ref(), self.options.prune).and_then(|step| {
                if step != Step::Done {
                    plan::obstacle(&config, target, &taken).map_or(Ok(()), Err)?;
                    let consumers = plan::consumers(name, plan::positions(source), selection, &renames);
                    let staged = plan::staged_config(source, selection);
                    account.admit(&staged, consumers.values().map(|own| &own.config))?;
                }
                Ok(step)
            });
            let verb = match &step {
                Ok(Step::Create) => "copy",
                Ok(Step::Resume) => "resume",
                Ok(Step::Recreate) => "copy again",
                Ok(Step::Done) => "already active",
                Err(_) => "refused",
            };
            let (messages, bytes, consumers) = (state.messages, state.bytes, source.consumers.len());
            print(&format!("{name}: {verb} ({messages} messages, {bytes} bytes, {consumers} consumers)"));
            let mut warnings = plan::warnings(source, selection);
            warnings.extend(account.warning(&config, consumers));
            named(name, &warnings).for_each(|line| print(&format!("warning: {line}")));
            if source.is_fenced && step != Ok(Step::Done) {
                print(&format!(
                    "warning: {name}: it takes no publishes until --cutover or --rollback completes"
                ));
            }
            new.extend((step == Ok(Step::Create)).then_some((config, bytes)));
            problems.extend(step.err().map(|reason| format!("{name}: {reason}")));
        }
        problems.extend(plan::exceeded_limits(&new, &target.account));
        problems
    }

    async fn round(&self, depth: Depth) -> Round<Outcome> {
        let names = match self.prune().await {
            Ok(names) => names,
            Err(error) => {
                return Round {
                    done: BTreeMap::new(),
                    errors: vec![error.to_string()],
                    is_hopeless: error.is_permanent(),
                };
            }
        };
        for_each(names, async |name| self.update(name, depth).await).await
    }

    /// With `--prune`, deletes the staged copies of deleted streams. Returns the names of the source's streams.
    async fn prune(&self) -> Result<BTreeSet<String>, Error> {
        let copies = match self.options.prune {
            true => selected(&self.target, &self.options.selection).await?,
            false => BTreeSet::new(),
        };
        let names = selected(&self.source, &self.options.selection).await?;
        if names.is_empty() {
            return Err(Error::Permanent(NO_STREAMS.to_owned()));
        }
        for name in copies.difference(&names) {
            let copy = self.target.stream_info(name).await?;
            if copy.is_some_and(|copy| copy["config"]["metadata"][staging::STAGED].is_string())
                && self.source.stream_info(name).await?.is_none()
            {
                self.target.command(client::delete_stream(name)).await?;
                print(&format!("{name}: deleted on the source, so its copy is deleted too"));
            }
        }
        Ok(names)
    }

    /// Without `--prune`, refuses a reset stream for as long as its staged copy exists.
    fn check_reset(&self, source: &Snapshot, copy: Option<&Snapshot>) -> Result<(), Error> {
        let (name, mut reset) = (&source.info.config.name, self.reset.lock());
        match copy.filter(|copy| copy.is_staged() && !self.options.prune) {
            None => _ = reset.remove(name),
            Some(copy) => {
                reset.extend(plan::is_reset(&source.info.state, &copy.info.state).then(|| name.clone()))
            }
        }
        if reset.contains(name) { Err(Error::Permanent(plan::WAS_RESET.to_owned())) } else { Ok(()) }
    }

    /// One round for one stream.
    async fn update(&self, name: &str, depth: Depth) -> Result<Option<Outcome>, Error> {
        let Some((mut source, copy)) = self.observe(name).await? else { return Ok(None) };
        self.check_reset(&source, copy.as_ref())?;
        let step = plan::step(&source, copy.as_ref(), self.options.prune).map_err(Error::Permanent)?;
        // A fence means that a cutover is under way, and a following process must not disturb it.
        if step == Step::Done || depth == Depth::Follow && source.is_fenced {
            return Ok(Some(Outcome {
                source,
                is_active: step == Step::Done,
                lag: 0,
                differences: Vec::new(),
            }));
        }
        let (pair, is_exact) = (self.pair(name), depth == Depth::Exact);
        let config = plan::staged_config(&source, &self.options.selection);
        let mut copy = self.stage(&config, copy, step).await?;
        let lag = source.info.state.last_seq.saturating_sub(copy.info.state.last_seq);
        if is_exact && !source.is_closed() {
            reconfigure(&self.source, name, fence::fenced).await?;
        }
        copy.info.state = pair.copy_messages(&mut source.info, copy.info.state, is_exact).await?;
        let consumers::Wanted { consumers, job_record } = self.wanted_consumers(&source, is_exact).await?;
        pair.copy_consumers(&consumers, &copy, is_exact).await?;
        if let Some(record) = job_record {
            self.target.import(name, &staging::Import::JobRecord(record)).await?;
        }
        let mut differences = if depth == Depth::Follow { Vec::new() } else { self.compare(&source).await? };
        if is_exact {
            differences.extend(plan::check_cutover(&source).err());
            let copy = self.target.snapshot(name).await?.unwrap_or_default();
            differences.extend(verify::stream(&source, &config, &consumers, &copy));
            differences.extend(consumers::compare(&pair, &consumers, &copy).await?);
        }
        Ok(Some(Outcome { source, is_active: false, lag, differences }))
    }

    /// Makes sure that a staged copy with this configuration exists.
    async fn stage(
        &self,
        config: &StreamConfig,
        copy: Option<Snapshot>,
        step: Step,
    ) -> Result<Snapshot, Error> {
        let name = &config.name;
        if let Some(copy) = copy.filter(|_| step == Step::Resume) {
            if copy.info.config != *config {
                self.target.command(client::update_stream(name, config)).await?;
            }
            return Ok(copy);
        }
        self.verified.lock().remove(name);
        if step == Step::Recreate {
            print(&format!("{name}: recreated or reset on the source, so it is copied again"));
            self.target.command(client::delete_stream(name)).await?;
        }
        let info = self.target.request(client::create_stream(name, config)).await?;
        Ok(Snapshot { info, ..Snapshot::default() })
    }

    async fn compare(&self, source: &Snapshot) -> Result<Vec<String>, Error> {
        let name = &source.info.config.name;
        let mut verified = self.verified.lock().get(name).copied().unwrap_or(0);
        let result = self.pair(name).compare_messages(&source.info.state, &mut verified).await;
        self.verified.lock().insert(name.clone(), verified);
        result
    }

    /// Copies until another process has activated every copy.
    async fn follow(&self) -> Result<(), Error> {
        let (mut errors, mut status, mut reported) = (Vec::new(), (String::new(), false), Instant::now());
        loop {
            let began = Instant::now();
            let round = self.round(Depth::Follow).await;
            let new = round.errors.iter().filter(|line| !errors.contains(*line));
            new.for_each(|line| print(&format!("retrying: {line}")));
            let is_clean = round.errors.is_empty() && !round.done.is_empty();
            if is_clean && round.done.values().all(|outcome| outcome.is_active) {
                return print_done("Every copy is active, so there is nothing to follow.");
            }
            let totals = totals(round.done.values().map(|outcome| &outcome.source));
            if is_clean != status.1 || totals != status.0 && reported.elapsed() >= STATUS_EVERY {
                let lag: u64 = round.done.values().map(|outcome| outcome.lag).sum();
                let state = if is_clean { "Ready for the cutover" } else { "Not ready" };
                print(&format!("{state}: {totals}; the last round covered {lag} sequences."));
                (status, reported) = ((totals, is_clean), Instant::now());
            }
            errors = round.errors;
            tokio::time::sleep(began.elapsed().clamp(FOLLOW_PAUSE[0], FOLLOW_PAUSE[1])).await;
        }
    }

    async fn cut_over(&self) -> Result<(), Error> {
        print("Catching up and comparing messages. The source still takes publishes.");
        // The second round covers what arrived during the first, which may take hours.
        let mut active = BTreeSet::new();
        for _ in 0..2 {
            let round = self.retry("cannot catch up", async || self.round(Depth::Compare).await).await?;
            report("copies differ; delete them on the target and run again", differences(&round))?;
            active.extend(
                round.done.into_iter().filter(|(_, outcome)| outcome.is_active).map(|(name, _)| name),
            );
        }
        print("Fencing the source. Publishers get no acks until they reach the target.");
        let settled = match self.settle().await {
            Ok(settled) => settled,
            Err(error) => {
                print(&format!("Cutover failed: {error}"));
                let names = selected(&self.source, &self.options.selection).await;
                let names = names.map_err(|error| Error::Failed(format!("{error}; {STILL_FENCED}")))?;
                rollback(&self.source, &names - &active).await?;
                return Err(Error::Failed(
                    "the cutover was undone, and the source takes publishes again".to_owned(),
                ));
            }
        };
        let staged = settled.values().filter(|outcome| !outcome.is_active);
        print(&format!("Verified {}.", totals(staged.map(|outcome| &outcome.source))));
        // Origins come first, so that mirrors and sources find them.
        for has_origins in [false, true] {
            let is_due =
                |outcome: &Outcome| !outcome.is_active && outcome.source.has_origins() == has_origins;
            let names = settled.iter().filter(|(_, outcome)| is_due(outcome)).map(|(name, _)| name.clone());
            let activate = async |name: &str| {
                let config = plan::activation(&settled[name].source, &self.options.selection);
                self.target.command(client::update_stream(name, &config)).await.map(Some)
            };
            let title = "some copies are not active yet; run --cutover again";
            self.retry(title, async || for_each(names.clone(), &activate).await).await?;
        }
        self.confirm(&settled).await?;
        print_done("Cutover complete. Point the clients at the target.")
    }

    /// Repeats a round until it has no errors or a permanent one, for the timeout after the first error.
    async fn retry<T>(&self, title: &str, round: impl AsyncFn() -> Round<T>) -> Result<Round<T>, Error> {
        let mut deadline = None;
        loop {
            let mut round = round().await;
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + self.options.timeout);
            if round.errors.is_empty() || round.is_hopeless || Instant::now() >= deadline {
                return report(title, std::mem::take(&mut round.errors)).map(|()| round);
            }
            tokio::time::sleep(FOLLOW_PAUSE[0]).await;
        }
    }

    /// Repeats exact rounds until two in a row see the same fenced source, and the copies equal it.
    ///
    /// Nothing moved between the two, so the copies are consistent with each other, as origins and sources must be.
    async fn settle(&self) -> Result<BTreeMap<String, Outcome>, Error> {
        let (mut before, mut rounds) = (BTreeMap::new(), 0);
        let deadline = Instant::now() + self.options.timeout;
        loop {
            let round = self.round(Depth::Exact).await;
            if round.is_hopeless {
                return report("cannot copy the fenced source", round.errors).map(|()| round.done);
            }
            let staged = round.done.iter().filter(|(_, outcome)| !outcome.is_active);
            let seen = staged.map(|(name, outcome)| {
                (name.clone(), outcome.source.is_closed().then(|| verify::activity(&outcome.source)))
            });
            let seen = BTreeMap::from_iter(seen);
            let busy = seen.iter().filter(|(name, now)| now.is_none() || before.get(*name) != Some(*now));
            let advice = "it is still changing; stop its consumers, schedules and external origins";
            let busy = Vec::from_iter(busy.map(|(name, _)| format!("{name}: {advice}")));
            let problems = [round.errors.clone(), busy, differences(&round)].concat();
            rounds += 1;
            // One round sets the fence, and two must agree, however long they take.
            if problems.is_empty() || rounds >= 3 && Instant::now() >= deadline {
                return report("the source did not settle in time", problems).map(|()| round.done);
            }
            before = seen;
            tokio::time::sleep(CUTOVER_PAUSE).await;
        }
    }

    /// Checks that the source has stored nothing since it was verified.
    async fn confirm(&self, settled: &BTreeMap<String, Outcome>) -> Result<(), Error> {
        let names = selected(&self.source, &self.options.selection).await?;
        let read = async || for_each(names.clone(), async |name| self.source.stream(name).await).await;
        let round =
            self.retry("the copies are active, but the source cannot be read; run --verify", read).await?;
        let is_changed = |(name, now): &(&String, &Snapshot)| {
            let last = settled.get(*name).map(|outcome| outcome.source.info.state.last_seq);
            !now.is_closed()
                || last.is_none_or(|last| last != now.info.state.last_seq && !now.writes_itself())
        };
        let changed = round.done.iter().filter(is_changed);
        let lines = changed.map(|(name, _)| format!("{name}: it may hold messages that the target lacks"));
        report("the copies are active, but a client reconfigured the source; run --verify", lines.collect())
    }

    async fn verify(&self) -> Result<(), Error> {
        let selection = &self.options.selection;
        let names = selected(&self.source, selection).await?;
        let seen = for_each(names, async |name| self.observe(name).await).await;
        let compare = async |name: &str| {
            let (source, Some(copy)) = &seen.done[name] else {
                return Ok(Some(vec!["the stream is missing on the target".to_owned()]));
            };
            let wanted = if copy.is_staged() { plan::staged_config } else { plan::active_config };
            let consumers = self.wanted_consumers(source, true).await?.consumers;
            let mut lines = verify::stream(source, &wanted(source, selection), &consumers, copy);
            lines.extend(consumers::compare(&self.pair(name), &consumers, copy).await?);
            lines.extend(self.compare(source).await?);
            Ok(Some(lines))
        };
        let compared = for_each(seen.done.keys().cloned(), compare).await;
        let lines = compared.done.iter().flat_map(|(name, lines)| named(name, lines)).collect();
        report("the two sides differ", [seen.errors.clone(), compared.errors, lines].concat())?;
        print_done(&format!("Verified {}.", totals(seen.done.values().map(|(source, _)| source))))
    }
}
