//! `myelin migrate`: copies an account's JetStream data from a running NATS system into Myelin.
//!
//! The source is read with `STREAM.MSG.GET`, never through a consumer, so reading removes nothing from a work queue
//! or an interest stream. The copies are staged streams, which change only by imports. A copy therefore holds every
//! message that the source still has up to the copy's last sequence, and equal counts mean equal sets.
//!
//! The command keeps no state. Each round compares the two sides again, so it can be killed at any point.
//! `plan`, `admission`, `states`, `verify` and `fence` are pure.

mod admission;
mod connection;
mod consumers;
mod copy;
mod driver;
mod error;
mod fence;
mod inference;
mod options;
mod plan;
mod reader;
mod snapshot;
mod states;
mod verify;

use std::process::ExitCode;

use self::options::Options;
use crate::loader::Loader;

/// Runs the command with the arguments after `migrate`.
pub fn run(arguments: &[String], loader: &dyn Loader) -> ExitCode {
    let options = Options::parse(arguments, |name| std::env::var(name).ok());
    crate::command::run(options, async |options| driver::run(loader, options).await)
}
