//! Reports tests that cannot run here, in the form that `testing/test.sh` lists at its end.

use std::fs::File;
use std::io::Write;

/// Reports that the calling test, or a part of it, cannot run. With `CI` set, it fails the test instead.
pub fn skip(reason: &str) {
    report(std::thread::current().name().unwrap_or("without a name"), reason);
}

/// Reports a skipped test or check by its name.
pub(crate) fn report(name: &str, reason: &str) {
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(!is_ci, "CI is set, so {name} may not be skipped: {reason}");
    let line = format!("\ntest {name} ... ignored, skipped: {reason}\n");
    // Test runners hide what a passing test prints with `println!`, and nextest all of its output.
    let written = match std::env::var_os("MYELIN_SKIP_LOG") {
        Some(path) => {
            File::options().append(true).open(path).and_then(|mut log| log.write_all(line.as_bytes()))
        }
        None => std::io::stdout().write_all(line.as_bytes()),
    };
    if let Err(error) = written {
        panic!("report a skip: {error}");
    }
}
