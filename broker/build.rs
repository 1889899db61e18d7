//! Finds the commit for `--version`, unless `MYELIN_COMMIT` is set.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=MYELIN_COMMIT");
    // A debug build would compile the server again after every commit.
    if std::env::var("PROFILE").as_deref() != Ok("release") || std::env::var_os("MYELIN_COMMIT").is_some() {
        return;
    }
    let git = |arguments: &[&str]| {
        let output =
            Command::new("git").args(["--git-dir=../.git", "rev-parse"]).args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    if let (Some(commit), Some(log)) = (git(&["--short", "HEAD"]), git(&["--git-path", "logs/HEAD"])) {
        println!("cargo::rerun-if-changed={log}\ncargo::rustc-env=MYELIN_COMMIT={commit}");
    }
}
