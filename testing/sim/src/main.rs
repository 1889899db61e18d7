//! Runs a range of seeds or a script, and prints the failures.

#![allow(clippy::print_stdout, reason = "the program's output")]

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::process::ExitCode;

use sim::cost::Case;
use sim::{Drill, Mark, Outcome, SERVER_COUNTS, Scenario, Script};
use tracing::Level;

const USAGE: &str = "usage: sim [--seeds FROM..TO | --seed SEED | --shrink SEED | --script FILE] \
                     [--servers 1|3|5|6|7|9 | --drill NAME|all] [--costs CASE|NUMBER|pairs|all] [--backups on] \
                     [--log info|debug|trace]";
/// Seeds between progress lines.
const PROGRESS_INTERVAL: u64 = 1000;

struct Arguments {
    seeds: Range<u64>,
    servers: Option<usize>,
    drills: Vec<Drill>,
    costs: Vec<Case>,
    has_backups: bool,
    log: Option<Level>,
    shrinks: bool,
    script_file: Option<String>,
}

impl Arguments {
    fn set(&mut self, flag: &str, value: &str) -> Option<()> {
        match flag {
            "--seed" | "--shrink" => {
                let seed: u64 = value.parse().ok()?;
                (self.seeds, self.shrinks) = (seed..seed.checked_add(1)?, flag == "--shrink");
                self.log = self.log.or_else(|| (!self.shrinks).then_some(Level::INFO));
            }
            "--script" => {
                self.script_file = Some(value.to_owned());
                self.log.get_or_insert(Level::INFO);
            }
            "--seeds" => {
                let (from, to) = value.split_once("..")?;
                self.seeds = Some(from.parse().ok()?..to.parse().ok()?).filter(|seeds| !seeds.is_empty())?;
            }
            "--servers" => {
                self.servers = Some(value.parse().ok().filter(|count| SERVER_COUNTS.contains(count))?)
            }
            "--drill" if value == "all" => self.drills.extend(Drill::ALL),
            "--drill" => self.drills.push(Drill::named(value)?),
            "--costs" if value == "all" => self.costs.extend(Case::all()),
            "--costs" if value == "pairs" => self.costs.extend(Case::pairs()),
            "--costs" => self.costs.push(Case::named(value).or_else(|| numbered_pair(value))?),
            "--backups" if value == "on" => self.has_backups = true,
            "--log" => self.log = Some(value.parse().ok()?),
            _ => return None,
        }
        Some(())
    }
}

/// Any number selects a pair, so that a sample can rotate through them.
fn numbered_pair(number: &str) -> Option<Case> {
    Case::pairs().nth(number.parse::<usize>().ok()? % Case::pairs().count())
}

fn main() -> ExitCode {
    let mut arguments = Arguments {
        seeds: 0..1000,
        servers: None,
        drills: Vec::new(),
        costs: Vec::new(),
        has_backups: false,
        log: None,
        shrinks: false,
        script_file: None,
    };
    let mut words = std::env::args().skip(1);
    while let Some(flag) = words.next() {
        let value = words.next().unwrap_or_default();
        if arguments.set(&flag, &value).is_none() {
            let drills = Vec::from_iter(Drill::ALL.iter().map(|drill| drill.name)).join(", ");
            let cases = Vec::from_iter(Case::all().map(|case| case.to_string())).join(", ");
            eprintln!("invalid argument: {flag} {value}\n{USAGE}\ndrills: {drills}\ncases: {cases}");
            return ExitCode::FAILURE;
        }
    }
    sim::start_log(arguments.log);
    let failed = if let Some(file) = &arguments.script_file {
        run_script(file)
    } else if !arguments.costs.is_empty() {
        print_costs(&arguments.costs)
    } else if arguments.drills.is_empty() {
        run_scenarios(&arguments)
    } else {
        run_drills(&arguments)
    };
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the number of failures.
fn run_scenarios(arguments: &Arguments) -> u64 {
    let (mut done, mut failed, mut totals) = (0_u64, 0, BTreeMap::<_, u64>::new());
    let mut reached = BTreeSet::new();
    for seed in arguments.seeds.clone() {
        let mut scenario = Scenario::new(seed);
        scenario.servers = arguments.servers.unwrap_or(scenario.servers);
        let script = scenario.script(arguments.has_backups);
        let Outcome { violation, counts, marks, .. } = script.run(None);
        counts.into_iter().for_each(|(what, count)| *totals.entry(what).or_default() += count);
        reached.extend(marks);
        if let Some(violation) = violation {
            failed += 1;
            let backups = if arguments.has_backups { " --backups on" } else { "" };
            if arguments.shrinks {
                println!("// {violation}\n{}", script.shrink(violation.rule, None));
                return failed;
            }
            println!("--seed {seed} --servers {}{backups}: {violation}", scenario.servers);
        }
        done += 1;
        if done.is_multiple_of(PROGRESS_INTERVAL) {
            println!("{done} seeds so far, {failed} failed");
        }
    }
    let totals = Vec::from_iter(totals.iter().map(|(what, count)| format!("{count} {what}")));
    println!("{done} seeds, {failed} failed: {}", totals.join(", "));
    if done > 1 {
        print_missed_marks(&reached);
    }
    failed
}

fn print_missed_marks(reached: &BTreeSet<Mark>) {
    match Mark::all() {
        Ok(all) => {
            let missed = Vec::from_iter(all.difference(reached).map(Mark::to_string));
            println!("{} of {} marks were never reached: {}", missed.len(), all.len(), missed.join(" "));
        }
        Err(error) => println!("cannot list the marks without the engine's source files: {error}"),
    }
}

/// Returns the number of failures.
fn run_script(file: &str) -> u64 {
    let script =
        std::fs::read_to_string(file).map_err(|error| error.to_string()).and_then(|text| text.parse());
    let failure = match script {
        Ok(script) => Script::run(&script, None).violation.map(|violation| violation.to_string()),
        Err(error) => Some(error),
    };
    println!("{file}: {}", failure.as_deref().unwrap_or("passed"));
    u64::from(failure.is_some())
}

/// Returns the number of failures.
fn run_drills(arguments: &Arguments) -> u64 {
    let (mut done, mut failed) = (0_u64, 0);
    for drill in &arguments.drills {
        for seed in arguments.seeds.clone() {
            done += 1;
            if let Some(violation) = drill.run(seed) {
                failed += 1;
                println!("--drill {} --seed {seed}: {violation}", drill.name);
            }
        }
    }
    println!("{done} drills, {failed} failed");
    failed
}

/// Returns the number of failures.
fn print_costs(cases: &[Case]) -> u64 {
    let mut failed = 0;
    for case in cases {
        for comparison in case.compare() {
            println!("{case}: {comparison}");
            failed += u64::from(!comparison.passes());
        }
    }
    failed
}
