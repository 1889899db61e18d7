//! Numbers that are the same in each run of a commit.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The test script derives its value from the commit's hash.
const VARIABLE: &str = "MYELIN_COMMIT_SEED";
const DEFAULT: u64 = 4711;

/// The seed in `MYELIN_COMMIT_SEED`, or a fixed one. It is printed, so a failed test shows it.
pub fn commit_seed() -> u64 {
    let seed = match std::env::var(VARIABLE) {
        Ok(text) => text.parse().unwrap_or_else(|error| panic!("{VARIABLE}={text}: {error}")),
        Err(_) => DEFAULT,
    };
    eprintln!("{VARIABLE}={seed}");
    seed
}

/// A number for a name or an id. No two calls in a process return the same, and the results are not in order.
pub fn unique() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    // An odd factor permutes the numbers.
    NEXT.fetch_add(1, Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
