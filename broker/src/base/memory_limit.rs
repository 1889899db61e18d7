//! The memory limit of this process: the lowest of its cgroup limits (v1 or v2) and `GOMEMLIMIT`.
//!
//! nats-server honours `GOMEMLIMIT`, so existing deployments already set it.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

/// cgroup v1 reports "no limit" as a number close to `i64::MAX`.
const UNLIMITED_FROM: u64 = 1 << 60;

/// The limit in bytes, if there is one. It is read once.
pub fn detect() -> Option<u64> {
    static LIMIT: LazyLock<Option<u64>> = LazyLock::new(|| {
        let membership = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let limits = [of_cgroups(Path::new("/sys/fs/cgroup"), &membership), of_environment()];
        limits.into_iter().flatten().filter(|limit| (1..UNLIMITED_FROM).contains(limit)).min()
    });
    *LIMIT
}

/// The lowest limit of the process's cgroups and their ancestors. A container may have its own cgroup mounted
/// as the root, so missing directories are expected.
fn of_cgroups(root: &Path, membership: &str) -> Option<u64> {
    let of_line = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let (mount, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (root.join("memory"), "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let read =
            |group: &Path| fs::read_to_string(mount.join(group).join(file)).ok()?.trim().parse::<u64>().ok();
        Path::new(path).ancestors().filter_map(read).min()
    };
    membership.lines().filter_map(of_line).min()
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

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("pods/memory.max", "900\n"),
            ("pods/a/memory.max", "500\n"),
            ("pods/a/server/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "300\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        assert_eq!(of_cgroups(root.path(), "0::/pods/a/server\n"), Some(500));
        assert_eq!(of_cgroups(root.path(), "5:cpu:/pods\n4:memory:/docker/not-mounted\n0::/\n"), Some(300));
        assert_eq!(of_cgroups(root.path(), "0::/\n"), None);
    }
}
