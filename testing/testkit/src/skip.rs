//! Reports tests that cannot run here, in the form that `testing/test.sh` lists at its end.

use std::io::Write;

/// Reports that the calling test, or a part of it, cannot run. With `CI` set, it fails the test instead.
pub fn skip(reason: &str) {
    report(std::thread::current().name().unwrap_or("without a name"), reason);
}

/// Reports a skipped test or check by its name.
pub(crate) fn report(name: &str, reason: &str) {
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(!is_ci, "CI is set, so {name} may not be skipped: {reason}");
    // Unlike `println!`, this bypasses the harness, which hides the output of a test that passes.
    if let Err(error) = writeln!(std::io::stdout().lock(), "\ntest {name} ... ignored, skipped: {reason}") {
        panic!("standard output: {error}");
    }
}
