//! Finds the broker's program, which Cargo does not build for the tests of other packages.

#![allow(clippy::expect_used, reason = "a failure here fails the test")]

use std::env;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

/// The program that `MYELIN_BROKER` names, or else an up-to-date build of this checkout.
pub fn broker() -> PathBuf {
    static PATH: LazyLock<PathBuf> =
        LazyLock::new(|| env::var_os("MYELIN_BROKER").map_or_else(build, PathBuf::from));
    PATH.clone()
}

fn build() -> PathBuf {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tools/broker.sh"));
    let output = command.output().expect("testing/tools/broker.sh starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim_end().into()
}
