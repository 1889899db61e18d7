//! The memory limit of this process: the lowest of its cgroup limits (v1 or v2) and `GOMEMLIMIT`.
//!
//! nats-server honours `GOMEMLIMIT`, so existing deployments already set it.
//!
//! With a cgroup limit or `GOMEMLIMIT` of 64 MiB or more, the server also counts the memory that nothing has
//! charged, ten times a second.

use std::sync::LazyLock;

use super::platform;

/// cgroup v1 reports "no limit" as a number close to `i64::MAX`.
const UNLIMITED_FROM: u64 = 1 << 60;
/// The smallest limit that the process as a whole can keep. Under a lower one, only charged memory is limited.
const MEASURED_LIMIT_MIN: u64 = 64 << 20;

/// The limit in bytes, if there is one. It is read once.
pub fn detect() -> Option<u64> {
    static LIMIT: LazyLock<Option<u64>> = LazyLock::new(|| {
        let limits = [platform::cgroup_memory_limit(), of_environment()];
        limits.into_iter().flatten().filter(|limit| (1..UNLIMITED_FROM).contains(limit)).min()
    });
    *LIMIT
}

/// The size of the process, if it has a limit that it can keep.
pub fn measure() -> Option<u64> {
    (detect()? >= MEASURED_LIMIT_MIN).then(|| platform::anonymous_memory().unwrap_or(0))
}

fn of_environment() -> Option<u64> {
    let text = std::env::var("GOMEMLIMIT").ok().filter(|text| !text.is_empty() && text != "off")?;
    let limit = parse_go_size(&text);
    if limit.is_none() {
        tracing::warn!("Ignoring GOMEMLIMIT={text:?}: use a whole number of B, KiB, MiB, GiB or TiB");
    }
    limit
}

fn parse_go_size(text: &str) -> Option<u64> {
    let units = [("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40), ("B", 0), ("", 0)];
    let (number, shift) = units.iter().find_map(|(unit, shift)| Some((text.strip_suffix(unit)?, shift)))?;
    number.parse::<u64>().ok()?.checked_mul(1 << shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_the_go_syntax() {
        for (text, bytes) in [("7", 7), ("7B", 7), ("256MiB", 256 << 20), ("2TiB", 2 << 40)] {
            assert_eq!(parse_go_size(text), Some(bytes));
        }
        for text in ["1GB", "1Gi", "1.5GiB", "-1", "MiB", "99999999999TiB"] {
            assert_eq!(parse_go_size(text), None, "{text}");
        }
    }
}
