//! `myelin migrate`: copies an account's JetStream data from a running NATS system into Myelin.
//!
//! The source is read with `STREAM.MSG.GET`, never through a consumer, so reading removes nothing from a work queue
//! or an interest stream. The copies are staged streams, which change only by imports. A copy therefore holds every
//! message that the source still has up to the copy's last sequence, and equal counts mean equal sets.
//!
//! The command keeps no state. Each round compares the two sides again, so it can be killed at any point.
//! `plan`, `verify` and `fence` are pure; `copy` and `driver` make the requests.

mod connection;
mod copy;
mod driver;
mod error;
mod fence;
mod options;
mod plan;
mod reader;
mod snapshot;
mod verify;

use std::io::Write as _;
use std::process::ExitCode;

use options::Options;

/// Runs the command with the arguments after `migrate`.
pub fn run(arguments: &[String]) -> ExitCode {
    let (text, code) = match Options::parse(arguments, |name| std::env::var(name).ok()) {
        Err(usage) if !usage.is_error => {
            error::print(&usage.text);
            return ExitCode::SUCCESS;
        }
        Err(usage) => (usage.text, 2),
        Ok(options) => match execute(&options) {
            Ok(()) => return ExitCode::SUCCESS,
            Err(error) => (format!("error: {error}"), 1),
        },
    };
    // A closed terminal is not an error.
    let _ = writeln!(std::io::stderr(), "{text}");
    ExitCode::from(code)
}

fn execute(options: &Options) -> Result<(), error::Error> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| error::Error::Failed(format!("starting threads: {error}")))?;
    runtime.block_on(Box::pin(driver::run(options)))
}
