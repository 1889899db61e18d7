//! Linux system calls, `/proc` and cgroups.

use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::{fs, io};

use tikv_jemalloc_ctl::{arenas, raw};

/// `OVERLAYFS_SUPER_MAGIC`; see statfs(2).
const OVERLAY_FS: rustix::fs::FsWord = 0x794c_7630;

/// Allocates the first bytes of a file without changing its length.
pub(crate) fn preallocate(file: BorrowedFd<'_>, bytes: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, bytes)?)
}

/// Writes the dirty pages of a range and waits for them. It does nothing where the call is unavailable.
#[allow(unsafe_code, reason = "rustix lacks sync_file_range")]
pub(crate) fn write_out(file: BorrowedFd<'_>, range: Range<u64>) -> io::Result<()> {
    // On overlayfs the call succeeds and writes nothing, because the pages belong to the file underneath.
    if rustix::fs::fstatfs(file).is_ok_and(|system| system.f_type == OVERLAY_FS) {
        return Ok(rustix::fs::fdatasync(file)?);
    }
    let (offset, length) = (range.start.cast_signed(), (range.end - range.start).cast_signed());
    // SAFETY: The call takes no pointer, and the descriptor stays open while it is borrowed.
    let call = |flags| match unsafe { libc::sync_file_range(file.as_raw_fd(), offset, length, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    };
    // The kernel reports a failed write only once, so no such error may be dropped. Without flags the call does no I/O,
    // and fails only if it is unavailable.
    call(libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER)
        .or_else(|error| if call(0).is_ok() { Err(error) } else { Ok(()) })
}

/// Stops reads from updating the file's access time. Linux refuses that for a file of another user, which does no harm.
pub(crate) fn keep_access_time(file: BorrowedFd<'_>) {
    let _ = rustix::fs::fcntl_setfl(file, rustix::fs::OFlags::NOATIME);
}

/// Reads from the page cache, or fails with `WouldBlock`.
pub(crate) fn read_cached(file: BorrowedFd<'_>, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    Ok(rustix::io::preadv2(
        file,
        &mut [io::IoSliceMut::new(buffer)],
        offset,
        rustix::io::ReadWriteFlags::NOWAIT,
    )?)
}

/// Starts loading a range into the page cache. The read that follows reports any error.
pub(crate) fn prefetch(file: BorrowedFd<'_>, range: Range<u64>) {
    // A length of zero would mean the rest of the file.
    if let Some(length) = std::num::NonZero::new(range.end - range.start) {
        let _ = rustix::fs::fadvise(file, range.start, Some(length), rustix::fs::Advice::WillNeed);
    }
}

/// Limits the bytes that a TCP socket takes beyond those in flight.
pub(crate) fn limit_unsent(socket: &socket2::Socket, bytes: u32) -> io::Result<()> {
    socket.set_tcp_notsent_lowat(bytes)
}

/// The machine's memory in bytes.
pub(crate) fn machine_memory() -> u64 {
    let system = rustix::system::sysinfo();
    system.totalram as u64 * u64::from(system.mem_unit)
}

/// The resident memory of this process in bytes.
pub(crate) fn resident_memory() -> Option<u64> {
    resident_and_file_backed().map(|[resident, _]| resident)
}

/// The resident memory that the kernel cannot reclaim without swap.
pub(crate) fn anonymous_memory() -> Option<u64> {
    resident_and_file_backed().map(|[resident, file_backed]| resident.saturating_sub(file_backed))
}

/// Makes the allocator return its free pages to the system now.
#[allow(unsafe_code, reason = "tikv-jemalloc-ctl has no typed access to the options of one arena")]
pub(crate) fn release_free_memory() {
    for arena in 0..arenas::narenas::read().unwrap_or(0) {
        let option = format!("arena.{arena}.dirty_decay_ms\0").into_bytes();
        // A delay of zero purges the arena. One that no thread has used has no options.
        // SAFETY: the option is an `ssize_t`, and may be changed at any time.
        unsafe {
            if let Ok(delay @ 1_isize..) = raw::read(&option) {
                let _ = raw::write(&option, 0_isize).and_then(|()| raw::write(&option, delay));
            }
        }
    }
}

fn resident_and_file_backed() -> Option<[u64; 2]> {
    let statm = fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = statm.split_ascii_whitespace().skip(1).map_while(|field| field.parse::<u64>().ok());
    Some([pages.next()?, pages.next()?].map(|pages| pages * rustix::param::page_size() as u64))
}

/// The id and first argument of each process.
pub(crate) fn processes() -> Vec<(i32, PathBuf)> {
    let read = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let arguments = fs::read(entry.path().join("cmdline")).ok()?;
        Some((pid, String::from_utf8_lossy(&arguments).split('\0').next()?.into()))
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect()
}

/// One line for each thread of this process.
pub(crate) fn threads() -> Vec<String> {
    let describe = |task: fs::DirEntry| {
        // The thread may have ended.
        let status = fs::read_to_string(task.path().join("status")).ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim();
        Some(format!("thread {} [{}]: {}\n", field("Pid:"), field("State:"), field("Name:")))
    };
    fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(describe).collect()
}

/// The memory limit that cgroups (v1 or v2) set for this process.
pub(crate) fn cgroup_memory_limit() -> Option<u64> {
    of_cgroups(Path::new("/sys/fs/cgroup"), &fs::read_to_string("/proc/self/cgroup").ok()?)
}

/// The lowest limit of the process's cgroups and their ancestors. A container may have its own cgroup mounted
/// as the root, so missing directories are expected.
fn of_cgroups(root: &Path, membership: &str) -> Option<u64> {
    let of_line = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let (mount, files): (_, &[&str]) = match controllers {
            "" => (root.to_owned(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (root.join("memory"), &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        let paths = Path::new(path).ancestors().flat_map(|group| files.iter().map(|file| group.join(file)));
        paths.filter_map(|path| fs::read_to_string(mount.join(path)).ok()?.trim().parse::<u64>().ok()).min()
    };
    membership.lines().filter_map(of_line).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("pods/memory.max", "900\n"),
            ("pods/a/memory.max", "500\n"),
            ("pods/a/server/memory.max", "max\n"),
            ("pods/b/memory.high", "400\n"),
            ("memory/memory.limit_in_bytes", "300\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        assert_eq!(of_cgroups(root.path(), "0::/pods/a/server\n"), Some(500));
        assert_eq!(of_cgroups(root.path(), "0::/pods/b\n"), Some(400));
        assert_eq!(of_cgroups(root.path(), "5:cpu:/pods\n4:memory:/docker/not-mounted\n0::/\n"), Some(300));
        assert_eq!(of_cgroups(root.path(), "0::/\n"), None);
    }
}
