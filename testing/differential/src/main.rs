//! Applies seeded sequences of JetStream operations to two sides, and shrinks those on which they differ.
//!
//! It is a client of server processes and links none of their code. `docs/testing.md` describes the method.
//!
//! Infos and deliveries must agree within 20 seconds. All messages are compared at the end, and after each of
//! the two disturbances. Seeds take the modes in turn, and 30 share one set of servers.

#![allow(clippy::print_stdout)]

mod batch;
mod command;
mod comparison;
mod document;
mod exclusions;
mod generator;
mod mode;
mod options;
mod properties;
mod requests;
mod session;
mod shrink;
mod step;
mod traffic;
mod view;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result};
use futures::future::{join_all, try_join_all};
use testkit::Target;

use batch::Setup;
use comparison::{Difference, Outcome};
use options::{Options, USAGE};
use step::Step;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    // All sequences share this task. With tokio's budget per task, the first ones would starve the others.
    match tokio::task::unconstrained(Box::pin(run())).await {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error:#}\n\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

/// Returns the number of sequences that differ.
async fn run() -> Result<usize> {
    let options = Options::parse(std::env::args().skip(1))?;
    let myelin = &Target::myelin();
    let (reference, last_release) = (Target::reference(), Target::named_release());
    let tally = RefCell::new(BTreeMap::new());
    // Sequences often wait for the acks of mirrors and sources, so the modes run side by side too.
    let runs = options.modes.iter().copied().enumerate().map(async |(turn, mode)| {
        let other = if mode.uses_nats_server() {
            reference.as_ref().context("MYELIN_REFERENCE is not set")?
        } else if mode.uses_last_release() {
            last_release.as_ref().context("MYELIN_LAST is not set")?
        } else {
            myelin
        };
        let setup = Setup { mode, myelin, other, patience: options.patience };
        let (names, sequences): (Vec<_>, Vec<_>) = sequences(&options, turn)?.into_iter().unzip();
        let started = Instant::now();
        let outcomes = run_all(setup, &sequences, &options).await;
        for (reason, count) in outcomes.iter().flat_map(|outcome| &outcome.tally) {
            *tally.borrow_mut().entry(*reason).or_insert(0) += count;
        }
        let suspects = Vec::from_iter(
            names.into_iter().zip(outcomes).filter(|(_, outcome)| outcome.difference.is_some()),
        );
        let repeated = investigate(setup, &suspects, &options).await;
        println!(
            "{}: {} sequences in {:.0?}; {repeated} differ, and {} differed only once",
            mode.name(),
            sequences.len(),
            started.elapsed(),
            suspects.len() - repeated
        );
        anyhow::Ok(repeated)
    });
    let failed = try_join_all(runs).await?.into_iter().sum();
    println!("Steps, applied and left out:");
    tally.into_inner().iter().for_each(|(reason, count)| println!("{count:>8} {reason}"));
    Ok(failed)
}

/// The named sequences of the mode that has this turn.
fn sequences(options: &Options, turn: usize) -> Result<Vec<(String, Vec<Step>)>> {
    let Some(path) = &options.replay else {
        let seeds = options.seeds.clone().filter(|seed| seed % options.modes.len() as u64 == turn as u64);
        return Ok(seeds.map(|seed| (format!("seed {seed}"), generator::generate(seed))).collect());
    };
    let text = std::fs::read_to_string(path).with_context(|| path.clone())?;
    let steps: Result<_, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
    Ok(vec![(path.clone(), steps.with_context(|| path.clone())?)])
}

async fn run_all(setup: Setup<'_>, sequences: &[Vec<Step>], options: &Options) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for batch in sequences.chunks(options.parallel) {
        outcomes.extend(Box::pin(setup.run(batch)).await);
    }
    outcomes
}

/// Runs the sequences again and prints their differences. Returns how many differ again: nats-server does much of its
/// work in the background, so a single difference may be a race.
async fn investigate(setup: Setup<'_>, suspects: &[(String, Outcome)], options: &Options) -> usize {
    let sequences = Vec::from_iter(suspects.iter().map(|(_, outcome)| outcome.steps.clone()));
    let mut repeated = Vec::new();
    for ((name, first), second) in suspects.iter().zip(run_all(setup, &sequences, options).await) {
        let (verdict, shown) =
            if second.difference.is_some() { ("FAILED", &second) } else { ("Only once", first) };
        print_difference(&format!("{verdict}: {name} in mode {}", setup.mode.name()), shown, 1);
        repeated.extend(second.difference.map(|difference| (name, difference.kind, second.steps)));
    }
    repeated.sort_by_key(|(_, _, steps)| steps.len());
    join_all(repeated.iter().take(options.shrink).map(async |(name, kind, steps)| {
        let is_same = |outcome: Outcome| outcome.difference.is_some_and(|other| other.kind == *kind);
        let differs =
            async |all: &[Vec<Step>]| run_all(setup, all, options).await.into_iter().map(is_same).collect();
        let shrunk = shrink::shrink(steps.clone(), differs).await;
        for outcome in run_all(setup, &[shrunk], options).await {
            print_difference(&format!("Shrunk: {name}"), &outcome, usize::MAX);
        }
    }))
    .await;
    for (name, _, steps) in repeated.iter().skip(options.shrink) {
        println!("Not shrunk: {name}");
        steps.iter().for_each(|step| println!("  {step}"));
    }
    repeated.len()
}

fn print_difference(title: &str, outcome: &Outcome, steps_max: usize) {
    match &outcome.difference {
        Some(Difference { kind, detail }) => {
            println!("{title}, after {} steps: {kind}: {detail}", outcome.steps.len())
        }
        None => println!("{title}, which does not differ every time"),
    }
    outcome.steps[outcome.steps.len().saturating_sub(steps_max)..]
        .iter()
        .for_each(|step| println!("  {step}"));
}
