//! Recognises a store that ends with its Kubernetes pod, so that the cluster does not wait for it to return.

use std::path::Path;

/// Whether this process runs in a pod, and the directory is on an `emptyDir`, a tmpfs or the container's own file system.
pub(super) fn ends_with_pod(dir: &Path) -> bool {
    let check = || {
        std::env::var_os("KUBERNETES_SERVICE_HOST")?;
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").ok()?;
        Some(Mount::of(&mounts, &dir.canonicalize().ok()?)?.belongs_to_pod(&mounts))
    };
    check().unwrap_or(false)
}

/// A line of `mountinfo`; see proc_pid_mountinfo(5).
struct Mount<'a> {
    /// The directory of the file system that is mounted.
    root: &'a Path,
    point: &'a Path,
    file_system: &'a str,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (place, source) = line.split_once(" - ")?;
        let mut paths = place.split(' ').skip(3).map(Path::new);
        Some(Self { root: paths.next()?, point: paths.next()?, file_system: source.split(' ').next()? })
    }

    /// The mount that holds a canonical path. Of several at one point, the last one counts.
    fn of(mounts: &'a str, path: &Path) -> Option<Self> {
        let escapes = [("\\", "\\134"), (" ", "\\040"), ("\t", "\\011"), ("\n", "\\012")];
        let path = escapes.iter().fold(path.to_str()?.to_owned(), |path, (from, to)| path.replace(from, to));
        let all = mounts.lines().filter_map(Self::parse);
        all.filter(|mount| Path::new(&path).starts_with(mount.point))
            .max_by_key(|mount| mount.point.as_os_str().len())
    }

    /// An `emptyDir` with `medium: Memory` is a tmpfs of its own, which shows nothing of the kubelet's directory.
    fn belongs_to_pod(&self, mounts: &str) -> bool {
        let is_volume = |dir: &&Path| {
            dir.parent().is_some_and(|parent| parent.ends_with("volumes/kubernetes.io~empty-dir"))
        };
        // A node that runs in a pod may keep persistent volumes in its own `emptyDir`. The kubelet's files are there too.
        let hosts = Mount::of(mounts, Path::new("/etc/hosts"));
        let holds_node = |volume: &Path| hosts.as_ref().is_some_and(|hosts| hosts.root.starts_with(volume));
        self.root.ancestors().find(is_volume).is_some_and(|volume| !holds_node(volume))
            || self.file_system == "tmpfs"
            || self.point == Path::new("/") && self.file_system == "overlay"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
        700 600 0:61 / / rw,relatime master:1 - overlay overlay rw,lowerdir=/a,upperdir=/b\n\
        701 700 8:1 /var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/js /scratch rw - ext4 /dev/sda1 rw\n\
        702 700 8:16 / /data rw - ext4 /dev/sdb rw\n\
        703 700 8:32 / /my\\040data rw - xfs /dev/sdc rw\n\
        704 701 8:48 / /scratch/volume rw - ext4 /dev/sdd rw\n\
        705 700 0:30 /srv/nats /host rw - overlay overlay rw\n\
        706 700 8:1 /pods/2/volumes/kubernetes.io~empty-dir/node/volumes/pvc /nested rw - ext4 /dev/sda1 rw\n\
        707 700 8:1 /pods/2/volumes/kubernetes.io~empty-dir/node/pods/3/etc-hosts /etc/hosts rw - ext4 /dev/sda1 rw\n\
        708 700 8:1 /var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/js/a/b /sub rw - ext4 /dev/sda1 rw\n\
        709 700 0:70 / /memory rw - tmpfs tmpfs rw,size=1024k\n\
        710 700 0:71 /a /memory-sub rw - tmpfs tmpfs rw,size=1024k\n";

    #[test]
    fn only_an_empty_dir_a_tmpfs_and_the_root_of_a_container_end_with_the_pod() {
        let ends = |mounts, path| Mount::of(mounts, Path::new(path)).unwrap().belongs_to_pod(mounts);
        for path in
            ["/scratch/jetstream", "/tmp/nats/jetstream", "/database", "/sub/js", "/memory/js", "/memory-sub"]
        {
            assert!(ends(MOUNTS, path), "{path}");
        }
        for path in ["/data/jetstream", "/my data/jetstream", "/scratch/volume/js", "/host/js", "/nested/js"]
        {
            assert!(!ends(MOUNTS, path), "{path}");
        }
        assert!(!ends("1 0 8:1 / / rw - ext4 /dev/sda1 rw", "/tmp"));
    }
}
