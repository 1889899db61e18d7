//! The calls that differ between Linux and other Unix systems. Tests on Linux run both implementations.
//!
//! Syncs need nothing here: on macOS, the standard library's `sync_data` and `sync_all` are `F_FULLFSYNC`.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;

#[cfg(target_os = "linux")]
pub(crate) use linux::*;
#[cfg(not(target_os = "linux"))]
pub(crate) use portable::*;

/// The socket of the local syslog daemon.
pub(crate) const SYSLOG_SOCKET: &str = if cfg!(target_os = "macos") { "/var/run/syslog" } else { "/dev/log" };

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::fd::AsFd;
    use std::os::unix::fs::MetadataExt;

    use store::disk::os::{Calls, OsDisk};
    use store::disk::{Disk, Open};

    use super::{linux, portable};

    #[test]
    fn both_implementations_measure_memory_in_bytes() {
        const TOUCHED: u64 = 32 << 20;
        let _touched = std::hint::black_box(vec![1u8; TOUCHED as usize]);
        assert_eq!(portable::machine_memory(), linux::machine_memory());
        for resident in [
            linux::resident_memory(),
            linux::anonymous_memory(),
            portable::resident_memory(),
            portable::anonymous_memory(),
        ] {
            assert!((TOUCHED..linux::machine_memory()).contains(&resident.unwrap()), "{resident:?}");
        }
    }

    #[test]
    fn both_implementations_list_this_process() {
        let own = (std::process::id() as i32, std::env::args_os().next().unwrap().into());
        assert!(linux::processes().contains(&own) && portable::processes().contains(&own));
    }

    #[test]
    fn both_implementations_read_a_cached_file_to_its_end() {
        let prefetches = [linux::prefetch, portable::prefetch];
        for (read_cached, prefetch) in [linux::read_cached, portable::read_cached].into_iter().zip(prefetches)
        {
            let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
            let (read_cached, prefetch) = (Some(read_cached), Some(prefetch));
            let disk = OsDisk::with_calls(Calls { read_cached, prefetch, ..Calls::default() });
            let (file, mut buffer) = (disk.open(&path, Open::Write).unwrap(), [0; 6]);
            file.write_at(b"cached", 0).unwrap();
            file.prefetch(2..100);
            assert_eq!((file.read_cached(&mut buffer, 2).unwrap(), &buffer), (Some(4), b"ched\0\0"));
        }
    }

    #[test]
    fn writing_out_succeeds_whether_or_not_a_file_supports_it() {
        let (file, (_, pipe)) = (tempfile::tempfile().unwrap(), std::io::pipe().unwrap());
        std::os::unix::fs::FileExt::write_all_at(&file, &[1; 10_000], 0).unwrap();
        for write_out in [linux::write_out, portable::write_out] {
            write_out(file.as_fd(), 1..9_000).unwrap();
            write_out(pipe.as_fd(), 0..1).unwrap();
        }
    }

    #[test]
    fn only_linux_keeps_the_access_time_of_a_file() {
        let file = tempfile::tempfile().unwrap();
        let is_kept = || rustix::fs::fcntl_getfl(&file).unwrap().contains(rustix::fs::OFlags::NOATIME);
        portable::keep_access_time(file.as_fd());
        assert!(!is_kept());
        linux::keep_access_time(file.as_fd());
        assert!(is_kept());
    }

    #[test]
    fn only_linux_limits_the_unsent_bytes_of_a_socket() {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        linux::limit_unsent(&socket, 4096).unwrap();
        assert!(portable::limit_unsent(&socket, 8192).is_err());
        assert_eq!(socket.tcp_notsent_lowat().unwrap(), 4096);
    }

    #[test]
    fn only_linux_has_thread_lists_and_cgroups() {
        assert!(linux::threads()[0].starts_with(&format!("thread {} [", std::process::id())));
        assert_eq!((portable::threads().len(), portable::cgroup_memory_limit()), (0, None));
    }

    #[test]
    fn both_implementations_allocate_a_sparse_file_and_keep_its_contents() {
        const BYTES: u64 = 300_000;
        for preallocate in [linux::preallocate, portable::preallocate] {
            let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
            let disk = OsDisk::with_calls(Calls { reserve: Some(preallocate), ..Calls::default() });
            let file = disk.open(&path, Open::Write).unwrap();
            file.write_at(b"end", BYTES).unwrap();
            let contents = std::fs::read(&path).unwrap();
            file.allocate(2 * BYTES).unwrap();
            assert!(path.metadata().unwrap().blocks() * 512 > BYTES);
            assert!(std::fs::read(&path).unwrap() == contents);
        }
    }
}
