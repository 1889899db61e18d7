//! Runs the subcommands of the `myelin` program.

use std::path::Path;

use anyhow::{Context, Result};
use testkit::jetstream_cluster::RECOVERY;
use tokio::process::Command;

/// Returns whether the command has succeeded, and all that it has printed.
pub(crate) async fn run(program: &Path, arguments: &[&str]) -> Result<(bool, String)> {
    let mut command = Command::new(program);
    let output = tokio::time::timeout(RECOVERY, command.args(arguments).kill_on_drop(true).output())
        .await
        .with_context(|| format!("myelin {} hangs", arguments[0]))??;
    let text = [output.stdout, output.stderr].concat();
    Ok((output.status.success(), String::from_utf8_lossy(&text).into_owned()))
}
