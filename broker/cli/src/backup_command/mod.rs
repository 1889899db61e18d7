//! `myelin backup`: `create` and `restore` poll the servers' API, while `list`, `verify` and `export` read the bucket.

mod clock;
mod create;
mod error;
mod export;
mod list;
mod options;
mod reader;
mod restore;
mod servers;
mod storage;
mod verify;

use std::process::ExitCode;

use tokio::signal::unix::{SignalKind, signal};

use self::error::Error;
use self::options::{Action, Options};
use self::restore::Restoration;
use self::servers::Servers;
use crate::loader::Loader;

/// Runs the command with the arguments after `backup`.
pub fn run(arguments: &[String], loader: &dyn Loader) -> ExitCode {
    let options = Options::parse(arguments, |name| std::env::var(name).ok());
    crate::command::run(options, async |options| execute(loader, options).await)
}

async fn execute(loader: &dyn Loader, options: &Options) -> Result<(), Error> {
    match &options.action {
        Action::Create(create) => create::run(&Servers::open(loader, options).await?, create).await,
        Action::Restore(restore) => {
            let servers = Servers::open(loader, options).await?;
            let mut restoration = Restoration::new(&servers, restore);
            match until_interrupted(restoration.run()).await {
                Err(Error::Interrupted) => restoration.cancel("interrupted").await,
                result => result,
            }
        }
        Action::List(list) => list::run(loader, list).await,
        Action::Verify(verify) => verify::run(loader, verify).await,
        Action::Export(export) => until_interrupted(export::run(loader, export)).await,
    }
}

/// Drops `work` at Ctrl-C or SIGTERM, so that it can clean up.
async fn until_interrupted(work: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    let catch = |kind| signal(kind).map_err(|error| Error::Failed(format!("catching signals: {error}")));
    let (mut interrupt, mut terminate) = (catch(SignalKind::interrupt())?, catch(SignalKind::terminate())?);
    tokio::select! {
        result = work => result,
        _ = interrupt.recv() => Err(Error::Interrupted),
        _ = terminate.recv() => Err(Error::Interrupted),
    }
}
