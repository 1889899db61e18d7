//! A cgroup that limits a server's memory, page cache included.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::{Context, Result};

const ROOT: &str = "/sys/fs/cgroup";
static CREATED: AtomicU64 = AtomicU64::new(0);

/// An empty cgroup. Dropping it removes it, so its processes must end first.
pub(crate) struct Cgroup {
    directory: PathBuf,
    pub(crate) limit_bytes: u64,
}

impl Cgroup {
    /// Creates the cgroup as close to that of this process as possible, so that outer limits still apply.
    pub(crate) fn create(limit_bytes: u64) -> Result<Self> {
        let membership = fs::read_to_string("/proc/self/cgroup")?;
        Self::create_in(Path::new(ROOT), &membership, limit_bytes)
            .context("cannot limit the server's memory: run as root or in a delegated cgroup")
    }

    fn create_in(root: &Path, membership: &str, limit_bytes: u64) -> Result<Self> {
        let (parent, limit_file) = parent(root, membership).context("no cgroup has the memory controller")?;
        let directory =
            parent.join(format!("myelin-{}-{}", std::process::id(), CREATED.fetch_add(1, Relaxed)));
        fs::create_dir(&directory).with_context(|| directory.display().to_string())?;
        let cgroup = Self { directory, limit_bytes };
        let path = cgroup.directory.join(limit_file);
        fs::write(&path, cgroup.limit_bytes.to_string()).with_context(|| path.display().to_string())?;
        Ok(cgroup)
    }

    /// The file to which a process writes its id to join.
    pub(crate) fn members_file(&self) -> PathBuf {
        self.directory.join("cgroup.procs")
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // An empty cgroup that stays behind limits nothing.
        let _ = fs::remove_dir(&self.directory);
    }
}

/// The directory for a new cgroup, and the name of its limit.
fn parent(root: &Path, membership: &str) -> Option<(PathBuf, &'static str)> {
    let own = |controller: &str| {
        membership.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then_some(Path::new(path))
        })
    };
    if let Some(path) = own("memory") {
        // A container may have its own cgroup mounted as the root.
        let mut candidates = path.ancestors().map(|path| root.join("memory").join(path));
        return Some((candidates.find(|directory| directory.is_dir())?, "memory.limit_in_bytes"));
    }
    // In version 2, a cgroup with processes cannot pass a controller on to its children.
    let directory = own("")?.ancestors().map(|path| root.join(path)).find(|directory| {
        fs::read_to_string(directory.join("cgroup.subtree_control")).is_ok_and(|text| text.contains("memory"))
    })?;
    Some((directory, "memory.max"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_set_below_the_nearest_cgroup_with_the_memory_controller() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::create_dir_all(root.join("memory/job")).unwrap();
        fs::create_dir_all(root.join("user/shell")).unwrap();
        fs::write(root.join("user/cgroup.subtree_control"), "cpu memory\n").unwrap();
        for (membership, parent, file) in [
            ("5:cpu:/\n4:memory:/job\n0::/\n", "memory/job", "memory.limit_in_bytes"),
            ("0::/user/shell\n", "user", "memory.max"),
        ] {
            let cgroup = Cgroup::create_in(root, membership, 4096).unwrap();
            assert_eq!(cgroup.directory.parent().unwrap(), root.join(parent));
            assert_eq!(fs::read_to_string(cgroup.directory.join(file)).unwrap(), "4096");
        }
        let error = Cgroup::create_in(root, "0::/\n", 4096).err().unwrap();
        assert_eq!(error.to_string(), "no cgroup has the memory controller");
    }
}
