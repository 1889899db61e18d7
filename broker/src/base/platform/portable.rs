//! The fallbacks for systems other than Linux.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;

use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System, UpdateKind};

/// Makes the store write the file out instead.
pub(crate) fn preallocate(_: BorrowedFd<'_>, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Leaves that to the next sync.
#[allow(clippy::unnecessary_wraps, reason = "it has the signature of the Linux call")]
pub(crate) fn write_out(_: BorrowedFd<'_>, _: Range<u64>) -> io::Result<()> {
    Ok(())
}

/// Leaves that to the system's own read-ahead.
pub(crate) fn prefetch(_: BorrowedFd<'_>, _: Range<u64>) {}

/// Leaves that to the mount options.
pub(crate) fn keep_access_time(_: BorrowedFd<'_>) {}

/// Leaves that to the size of the socket's buffer.
pub(crate) fn limit_unsent(_: &socket2::Socket, _: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Makes the store wait for the read instead.
pub(crate) fn read_cached(_: BorrowedFd<'_>, _: &mut [u8], _: u64) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The machine's memory in bytes.
pub(crate) fn machine_memory() -> u64 {
    match System::new() {
        Ok(mut system) => {
            system.refresh_memory();
            system.total_memory()
        }
        Err(error) => {
            tracing::warn!("Cannot measure the machine's memory: {error}; assuming 1 GiB");
            1 << 30
        }
    }
}

/// The resident memory of this process in bytes.
pub(crate) fn resident_memory() -> Option<u64> {
    let own = Pid::from_u32(std::process::id());
    let system = inspect(ProcessesToUpdate::Some(&[own]), ProcessRefreshKind::nothing().with_memory())?;
    Some(system.process(own)?.memory())
}

/// All resident memory, because other systems do not report anonymous memory separately.
pub(crate) fn anonymous_memory() -> Option<u64> {
    resident_memory()
}

/// The system allocator has no such call.
#[cfg(not(target_os = "linux"))]
pub(crate) fn release_free_memory() {}

/// The id and first argument of each process.
pub(crate) fn processes() -> Vec<(i32, PathBuf)> {
    let system = inspect(ProcessesToUpdate::All, ProcessRefreshKind::nothing().with_cmd(UpdateKind::Always));
    let all = system.iter().flat_map(System::processes);
    all.filter_map(|(pid, process)| Some((pid.as_u32() as i32, process.cmd().first()?.into()))).collect()
}

/// No portable call lists threads.
pub(crate) fn threads() -> Vec<String> {
    Vec::new()
}

/// Only Linux has cgroups.
pub(crate) fn cgroup_memory_limit() -> Option<u64> {
    None
}

fn inspect(processes: ProcessesToUpdate<'_>, details: ProcessRefreshKind) -> Option<System> {
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(processes, false, details.without_tasks());
    Some(system)
}
