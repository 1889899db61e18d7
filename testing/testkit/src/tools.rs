//! Programs of others that tests run, where the environment has them.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::target::Target;

/// Path of the command line tool.
const NATS_VARIABLE: &str = "MYELIN_NATS";
/// Directory that `testing/tools/build.sh` prints.
const TOOLS_VARIABLE: &str = "MYELIN_TOOLS";
/// The reason for skipping what needs the command line tool.
pub(crate) const NO_NATS: &str = "the nats CLI is not in MYELIN_TOOLS; see testing/tools/build.sh";

/// The official command line tool: named by `MYELIN_NATS`, in the directory `MYELIN_TOOLS`, beside the reference server,
/// or in the newest directory that `testing/tools/build.sh` has filled. Without it, the test is reported as skipped.
pub fn nats() -> Option<PathBuf> {
    let path = find_nats();
    if path.is_none() {
        crate::skip(NO_NATS);
    }
    path
}

pub(crate) fn find_nats() -> Option<PathBuf> {
    let own = || std::env::var_os(NATS_VARIABLE).map(PathBuf::from);
    let in_tools = || std::env::var_os(TOOLS_VARIABLE).map(|dir| Path::new(&dir).join("nats"));
    let beside_reference = || Some(Target::reference()?.binary.parent()?.join("nats"));
    [own(), in_tools(), beside_reference(), built()].into_iter().flatten().find(|path| path.is_file())
}

/// The directory that the scripts in `testing/tools` fill.
pub(crate) fn cache() -> Option<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.or_else(|| Some(Path::new(&std::env::var_os("HOME")?).join(".cache")))?;
    Some(cache.join("myelin"))
}

/// The tool as the build script left it; nothing is built here.
fn built() -> Option<PathBuf> {
    let entries = std::fs::read_dir(cache()?.join("tools")).ok()?;
    let made = |path: &PathBuf| path.metadata().and_then(|data| data.modified()).ok();
    entries.flatten().map(|entry| entry.path().join("nats")).filter(|path| path.is_file()).max_by_key(made)
}

/// A command of the tool that reads no settings of the user who runs the tests.
pub fn nats_command(tool: &Path, home: &Path) -> Command {
    let mut command = clean_command(tool, home);
    command.arg("--no-context");
    command
}

/// A command that knows nothing of the environment of the tests.
pub(crate) fn clean_command(program: &Path, home: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("HOME", home).env("TZ", "UTC").env("PATH", "/usr/bin:/bin");
    command
}
